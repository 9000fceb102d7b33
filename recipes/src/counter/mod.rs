//! Numbers and values that several clients change: counters, values with a stream of changes, and
//! unique ids.

mod cached;
mod cell;
mod contention;
mod ids;
mod number;
mod store;
mod value;
mod values;

pub use cached::CachedCounter;
pub use ids::UniqueIds;
pub use number::{Counter, Number};
pub use value::AtomicValue;
pub use values::Values;
