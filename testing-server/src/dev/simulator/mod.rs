//! Simulates ensembles of servers and their clients. Time, networks and disks are simulated, so a
//! minute covers faults that would take years to occur.
//!
//! | module | what it contains |
//! |---|---|
//! | [`world`] | the servers, and the queue of events |
//! | [`network`] | the links between servers and with clients |
//! | [`faults`] | random faults and their end |
//! | [`disk`] | the disk of a server, and what it keeps after a crash |
//! | [`client`], [`requests`] | clients that check every reply, and what they send |
//! | [`transcript`], [`scenarios`] | messages as text, and recorded scenarios |
//! | [`reconfigurations`] | tests of changes of the members |
//! | [`late_writes`] | clients that lose their connections and look for their writes |
//! | [`lost_disk`] | tests of a server that restarts without its data |
//! | [`limits`] | tests of requests that are too large for the protocol between servers |
//! | [`elections`] | tests of servers that end before they follow the new leader |
//! | [`idle_leader`] | tests of leaders that accept no clients |
//! | [`read_only`] | tests of servers that leave the read-only mode |
//! | [`moved_sessions`] | tests of sessions that move while their requests are in progress |
//! | [`oracle`], [`checker`] | the rules that must always hold, and the checks after each step |
//!
//! The servers run their real state machines. Only sockets, files and clocks are simulated. A seed
//! determines the whole run, so every run can be repeated exactly.

mod checker;
mod client;
mod disk;
mod elections;
mod faults;
mod idle_leader;
mod late_writes;
mod limits;
mod lost_disk;
mod moved_sessions;
mod network;
mod oracle;
mod read_only;
mod reconfigurations;
mod requests;
mod scenarios;
mod tests;
mod transcript;
mod world;
