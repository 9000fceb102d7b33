//! The errors of the recipes: `LockError` for locks, `RecipeError` for all others.

mod lock;
mod lost_reason;
mod recipe;

pub use lock::{LockError, LockErrorKind};
pub use lost_reason::LostReason;
pub use recipe::{RecipeError, RecipeErrorKind};
