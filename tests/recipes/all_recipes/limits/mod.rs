//! Recipes at ZooKeeper's limits: the size of a transaction or a reply, the number of a session's
//! nodes, and the highest sequence number.

mod large_transactions;
mod listings;
mod owned_nodes;
mod rollover;
