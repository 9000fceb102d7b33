//! Describes faults to readers who do not know their names.

use super::records::Lane;
use crate::testing::simulation::Fault;

/// Returns the effect of a fault, followed by its name.
pub(super) fn describe(fault: &Fault) -> String {
    let effect = match fault {
        Fault::Kill(id) => format!("server {id} is killed"),
        Fault::Restart(id) => format!("server {id} restarts"),
        Fault::Pause(id) => format!("server {id} is paused"),
        Fault::Resume(id) => format!("server {id} resumes"),
        Fault::Cut(from, to) => format!("no message from servers {from:?} reaches servers {to:?}"),
        Fault::Release(from, to) => {
            format!("messages from servers {from:?} reach servers {to:?} again")
        }
        Fault::SlowServers(one, other, by) => {
            format!("messages between servers {one} and {other} take {by:?} to arrive")
        }
        Fault::HealServers => "all messages between servers arrive again".to_owned(),
        Fault::SetClock(id, by_ms) => format!("the clock of server {id} moves by {by_ms} ms"),
        Fault::Expire(client) => format!("the leader expires the session of client {client}"),
        Fault::CutLink(client) => format!("the connection of client {client} breaks"),
        Fault::CutAtRequest(client, number) => {
            format!("the connection of client {client} breaks at message {number} from the client")
        }
        Fault::CutAtReply(client, number) => {
            format!("the connection of client {client} breaks at message {number} to the client")
        }
        Fault::RefuseLink(client) => format!("client {client} cannot connect to any server"),
        Fault::StallLink(client) => format!("no data passes between client {client} and servers"),
        Fault::DeafenLink(client) => format!("no data from servers reaches client {client}"),
        Fault::MuteLink(client) => format!("no data from client {client} reaches a server"),
        Fault::SlowLink(client, by) => {
            format!("data between client {client} and servers takes {by:?} to arrive")
        }
        Fault::MendLink(client) => format!("the link of client {client} works again"),
        Fault::MendAll => "all servers and links work again".to_owned(),
        Fault::PauseClient(client) => format!("the program of client {client} is paused"),
        Fault::ResumeClient(client) => format!("the program of client {client} resumes"),
        Fault::LoseReply(id, _) => format!("server {id} will lose a reply"),
        Fault::Delete(path) => format!("an operator deletes {path}"),
        // If there is such a node, the fault has become a `Delete` before it is recorded.
        Fault::DeleteBelow(path, _) => format!("an operator finds no node to delete below {path}"),
        Fault::Wipe(id) => format!("server {id} loses its data"),
        Fault::WipeAll => "all servers lose their data".to_owned(),
        Fault::Backup => "an operator makes a backup".to_owned(),
        Fault::Restore => "an operator restores the backup on all servers".to_owned(),
        Fault::Leave(id) => format!("server {id} leaves the ensemble"),
        Fault::Join(id) => format!("server {id} joins the ensemble"),
        Fault::FreezeServerOf(client) => {
            format!("the server of client {client} freezes at the client's next write")
        }
        Fault::ThawServerOf(client) => {
            format!("the frozen server of client {client} continues, and executes old requests")
        }
    };
    format!("{effect} ({fault})")
}

/// Returns the lanes of the servers and clients that a fault affects.
pub(super) fn lanes(fault: &Fault) -> Vec<Lane> {
    match fault {
        Fault::Kill(id)
        | Fault::Restart(id)
        | Fault::Pause(id)
        | Fault::Resume(id)
        | Fault::LoseReply(id, _)
        | Fault::Wipe(id)
        | Fault::Leave(id)
        | Fault::Join(id)
        | Fault::SetClock(id, _) => vec![Lane::Server(*id)],
        Fault::SlowServers(one, other, _) => vec![Lane::Server(*one), Lane::Server(*other)],
        Fault::Cut(from, to) | Fault::Release(from, to) => {
            from.iter().chain(to).map(|id| Lane::Server(*id)).collect()
        }
        Fault::Expire(client)
        | Fault::CutLink(client)
        | Fault::CutAtRequest(client, _)
        | Fault::CutAtReply(client, _)
        | Fault::RefuseLink(client)
        | Fault::StallLink(client)
        | Fault::DeafenLink(client)
        | Fault::MuteLink(client)
        | Fault::SlowLink(client, _)
        | Fault::PauseClient(client)
        | Fault::ResumeClient(client)
        | Fault::FreezeServerOf(client)
        | Fault::ThawServerOf(client)
        | Fault::MendLink(client) => vec![Lane::Client(*client)],
        Fault::HealServers
        | Fault::MendAll
        | Fault::Delete(_)
        | Fault::DeleteBelow(..)
        | Fault::WipeAll
        | Fault::Backup
        | Fault::Restore => vec![Lane::System],
    }
}

/// Returns whether a fault lasts until it is repaired.
pub(super) fn lasts(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Kill(_)
            | Fault::Pause(_)
            | Fault::Cut(..)
            | Fault::SlowServers(..)
            | Fault::RefuseLink(_)
            | Fault::StallLink(_)
            | Fault::DeafenLink(_)
            | Fault::MuteLink(_)
            | Fault::SlowLink(..)
            | Fault::PauseClient(_)
            | Fault::Leave(_)
            | Fault::FreezeServerOf(_)
    )
}
