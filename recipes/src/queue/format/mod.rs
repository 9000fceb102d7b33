//! The stored format of queues: their paths, and the names and data of their items.

pub(super) mod batch;
pub(super) mod names;
pub(super) mod paths;
pub(super) mod payload;
