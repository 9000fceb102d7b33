//! Partitioners: they divide named parts among the members of a group, so that each part has one
//! holder at a time.
//!
//! Start with [`Partitioner`], the counterpart of kazoo's `SetPartitioner`. Its [`Division`] says
//! how the parts are divided. A member has a [`Share`], which contains each [`Part`] that it holds.
//!
//! - [`ShareEvents`] is the stream that yields each [`ShareEvent`].
//! - [`ShareStates`] is the stream that yields each [`ShareState`].

mod agreement;
mod allocator;
mod assignment;
mod events;
mod part;
mod participation;
mod partitioner;
mod plan;
mod retakes;
mod share;
mod signature;
mod state;

pub use assignment::Division;
pub use events::{ShareEvent, ShareEvents};
pub use part::Part;
pub use partitioner::Partitioner;
pub use share::{Share, ShareState, ShareStates};
