//! Single requests and their order: nodes, transactions, ACLs, sizes and errors.

mod acl;
mod batches;
mod cancel;
mod chroot;
mod conversions;
mod create;
mod deadline;
mod default_acl;
mod errors;
mod features;
mod keys;
mod multi;
mod multi_read;
mod nodes;
mod order;
mod owned_nodes;
mod sizes;
