//! ZooKeeper's atomic broadcast (Zab). A quorum of servers agrees on one order of all writes, even
//! if the leader changes.
//!
//! | module | content |
//! |---|---|
//! | [`packet`], [`stream`] | the packets between a leader and a learner |
//! | [`history`] | the transaction history of one server |
//! | [`leader`] | the leader's side: discovery, synchronization, broadcast |
//! | [`learner`] | the same phases for followers and observers |
//!
//! The tree contains only committed transactions. A transaction that is only logged stays in the
//! history until a leader with a quorum has committed it. So a server that must discard
//! transactions only needs to truncate its log, and a snapshot never contains a transaction that
//! could still be discarded (ZOOKEEPER-1549, 4837).
//!
//! A packet is sent on one server and received on another, so no call connects the two sides. Each
//! [`Kind`](packet::Kind) of packet links to the method that receives it. A write of a follower's
//! client takes these steps:
//!
//! 1. The follower sends a `Request`: [`forward`](learner::LearnerRole::forward).
//! 2. The leader prepares a transaction: [`on_request`](leader::LeaderRole::on_request). It starts
//!    to log it, and sends a `Proposal`: [`propose`](leader::Proposer::propose).
//! 3. Each follower starts to log it: [`on_proposal`](learner::LearnerRole::on_proposal). When its
//!    disk has it, it sends an `Ack`: [`on_persisted`](learner::LearnerRole::on_persisted).
//! 4. When the disks of a quorum have it, the leader sends a `Commit`:
//!    [`commit_acked`](leader::LeaderRole::commit_acked).
//! 5. The follower applies the transaction, and replies to its client:
//!    [`apply_committed`](learner::LearnerRole::apply_committed).

pub(crate) mod history;
pub(crate) mod leader;
pub(crate) mod learner;
pub(crate) mod packet;
pub(crate) mod stream;
