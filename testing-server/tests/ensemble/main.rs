//! Tests with ensembles of processes: our servers, Apache's, and both together are killed, stopped
//! and replaced while clients write.
//!
//! | files | contents |
//! |---|---|
//! | `processes`, `words` | servers as processes, and their replies to four-letter words |
//! | `load`, `judge` | clients that write, and checks that all servers agree on the result |
//! | `false_alarms` | digest mismatches that Apache's servers cause although all data is right |
//! | `reconfig` | members of both kinds that join and leave |
//! | `apache` | reconfiguration and read-only servers of Apache's |
//! | `like_apache` | the test setting of that name, beside Apache's servers |
//! | `mixed`, `rolling` | ensembles of both kinds, and a change from one kind to the other |
//! | `stopped` | a leader that is stopped and resumed |
//! | `one_holder` | default locks on Apache's servers, in splits of the network and when the leader fails |
//! | `outage` | an outage of all servers that lasts longer than a session |
//! | `late_write` | a write that waits in a stopped server while its session moves |
//! | `lost_disk` | servers that lose their disks |
//! | `hostile` | invalid messages at the ports for other servers, and damaged files |
//! | `suites` | other test suites, while leaders are killed |
//! | `service` | a supervised member of a group while its servers are restarted and replaced |
//! | `history` | recorded histories of what clients read and wrote, and their check |
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test and names its line")]

mod false_alarms;
mod judge;
mod load;
mod processes;
mod words;

mod apache;
mod history;
mod hostile;
mod late_write;
mod like_apache;
mod lost_disk;
mod mixed;
mod one_holder;
mod outage;
mod pipeline;
mod reconfig;
mod rolling;
mod secured;
mod service;
mod stopped;
mod suites;
