//! Connections to servers: lookups, sockets, frames and probes.

pub(super) mod accepted;
pub(super) mod attempt;
pub(super) mod dial;
pub(super) mod framing;
pub(super) mod link;
pub(super) mod liveness_probes;
pub(crate) mod lookups;
pub(crate) mod probe;
pub(crate) mod staggered;
pub(super) mod system_resolver;
pub(crate) mod tcp;
pub(crate) mod transport;
