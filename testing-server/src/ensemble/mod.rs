//! An ensemble: several servers, each with a copy of the same tree.
//!
//! | module | content |
//! |---|---|
//! | [`quorum`] | the members of an ensemble and the rules for a quorum; parser and formatter |
//! | [`election`] | leader election |
//! | [`zab`] | ZooKeeper's atomic broadcast, for leaders and learners |
//! | [`peer`] | one member of the ensemble: its role, its links to other servers, its commits |
//!
//! A *link* is a connection between two servers. A *learner* is a follower or an observer.

pub(crate) mod election;
pub(crate) mod peer;
pub(crate) mod quorum;
pub(crate) mod zab;
