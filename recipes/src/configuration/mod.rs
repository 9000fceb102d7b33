//! Settings that one client publishes and many follow, in versions that can be rolled out in stages
//! and rolled back.
//!
//! Start with [`Configuration`].
//!
//! - A publisher gives it [`Settings`], and chooses with a [`Rollout`] which members get them.
//! - A member has a [`Subscription`], which yields [`PublishedSettings`]. See also [`Latest`].
//!
//! With the `serde` feature, settings can have any type that serde can convert; see `Json<T>`.

mod follower;
mod format;
#[cfg(feature = "serde")]
mod json;
mod publish;
mod publisher;
mod rollout;
mod settings;
mod store;
mod subscription;
mod subscription_state;
mod version_index;
mod visible_version;

#[cfg(feature = "serde")]
pub use json::Json;
pub use publish::Configuration;
pub use rollout::Rollout;
pub use settings::Settings;
pub use subscription::{Latest, PublishedSettings, Subscription};
