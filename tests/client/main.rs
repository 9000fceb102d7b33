//! Black-box tests of the client. Each test starts its own `TestingServer`, or uses the server that
//! `ZNODE_TEST_CONNECT=host:port` names (Apache ZooKeeper).
//!
//! | files | contents |
//! |---|---|
//! | `fixture`, `routes` | the server that all tests use, and host names that lead to it |
//! | `drop_everywhere`, `cancel` | futures that are dropped at each of their awaits |
//! | `connect`, `close`, `expiry` | how a session starts and ends |
//! | `config` | options from a configuration or the environment |
//! | `diagnosis` | errors and logs when the client cannot connect, or its chroot is missing |
//! | `create`, `nodes`, `multi`, `acl`, `multi_read`, `errors`, `order` | requests, in order |
//! | `oneshot`, `unwatch`, `persistent`, `restored` | watches, also across a reconnect |
//! | `follow`, `deadline` | streams that follow a node; replies that come too late |
//! | `stats`, `tapped` | what a client reports about its own work |
//! | `reconnect`, `outcome`, `chroot` | lost connections, lost replies, and clients with a chroot |
//! | `script`, `hostile` | a server that the test scripts, and servers that reply wrongly |
//! | `unusual_replies` | rare replies, and results that do not fit their request |
//! | `broken_environment` | runtimes, transports and logins that fail; only on our server |
//! | `interference` | what happens between the requests of one call; only on our server |
//! | `sizes` | the estimated size of a transaction; only on our server |
//! | `owned_nodes` | the limit on a session's ephemeral nodes; only on our server |
//! | `regressions` | bugs of other clients |
//! | `hosts`, `supervised` | which server the client uses, and one handle across sessions |
//! | `started` | a supervisor that starts before its server; only on our server |
//! | `supervised_refusals` | refused registrations; parents and servers that have changed |
//! | `supervised_resumed` | nodes that a supervisor finds in a resumed session |
//! | `missing_operations` | servers that do not know an operation |
//! | `older_replies` | replies that only Apache's servers send, most of them before 3.9 |
//! | `paths`, `tree` | whole paths and subtrees, quotas |
//! | `default_acl`, `copies` | the ACLs of new nodes, and of copied ones |
//! | `keys` | node names for arbitrary keys |
//! | `proven` | writes that are proven after a lost reply |
//! | `unproven` | writes whose outcome stays unknown; only on our server |
//! | `sweeper` | nodes whose deletion is refused; only on our server |
//! | `transact` | transactions that are repeated after a conflict |
//! | `features` | compressed data, and values of the user's own types |
//! | `conversions` | tokens, versions and errors as other types |
//! | `paused` | long times on a paused clock; only on our server |
//! | `replaced` | sessions that servers keep longer than their clients; only on our server |
//! | `batches` | requests of many tasks in one write; only on our server |
//! | `slow_link` | replies that are large for their connection |
//! | `slow_names` | host names whose lookup takes long; only on our server |
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test and names its line")]

mod drop_everywhere;
mod fixture;
mod routes;
mod script;

mod acl;
mod advice;
mod batches;
mod broken_environment;
mod cancel;
mod chroot;
mod close;
mod config;
mod connect;
mod conversions;
mod copies;
mod create;
mod deadline;
mod default_acl;
mod diagnosis;
mod errors;
mod expiry;
mod features;
mod follow;
mod hostile;
mod hosts;
mod identities;
mod interference;
mod keys;
mod large_copies;
mod missing_operations;
mod multi;
mod multi_read;
mod nodes;
mod older_replies;
mod oneshot;
mod order;
mod outcome;
mod owned_nodes;
mod paths;
mod paused;
mod persistent;
mod proven;
mod reconnect;
mod regressions;
mod replaced;
mod restored;
mod server_lists;
mod sizes;
mod slow_link;
mod slow_names;
mod started;
mod stats;
mod supervised;
mod supervised_refusals;
mod supervised_resumed;
mod sweeper;
mod tapped;
mod transact;
mod tree;
mod unknown_keys;
mod unproven;
mod unusual_replies;
mod unwatch;
