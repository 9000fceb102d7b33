//! Publishing settings to many clients, in versions that can be rolled out in stages and rolled
//! back.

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
#[expect(deprecated, reason = "the former name still works")]
pub use subscription::Release;
pub use subscription::{Latest, PublishedSettings, Subscription};
