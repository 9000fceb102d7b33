//! `Entrance`: how the members of a double barrier wait for each other, in one session.

use std::future::{self, pending};
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::try_join_all;
use futures::{FutureExt, StreamExt};
use tokio::task::coop::unconstrained;
use znode::__private::{ClientInternals, Mutex, read_after_sync};
use znode::{
    Client, CreateMode, ErrorKind, EventType, OneshotWatcher, Op, Outcome, Reply, SessionId, Stat,
    State, StateStream, Version, WatchedEvent, Zxid,
};

use super::inside::Inside;
use super::member::Member;
use crate::error::RecipeError;
use crate::support::debug::debug_fields;
use crate::support::per_session::SessionState;
use crate::support::recipe_span::RecipeSpan;
use crate::support::retry::{ConflictBackoff, empty_if_no_node, races};

/// The name of the node that a member creates once enough members are present.
pub(super) const READY: &str = "ready";

/// A double barrier in one session.
pub(super) struct Entrance {
    pub(super) client: Client,
    pub(super) path: Arc<str>,
    count: usize,
    pub(super) early_departures: Arc<EarlyDepartures>,
    /// The sessions in which this handle and its clones may have members.
    sessions: Arc<Mutex<Vec<SessionId>>>,
}

debug_fields!(Entrance: path);

/// Counts how often members of one handle and its clones have left while others may have been
/// inside.
#[derive(Debug, Default)]
pub(super) struct EarlyDepartures {
    total: AtomicU64,
    /// Those after which a member has arrived and entered, so that their round is over. The entry
    /// of a member that had arrived before proves nothing: it may belong to the same round.
    settled: AtomicU64,
}

impl EarlyDepartures {
    pub(super) fn add(&self) {
        self.total.fetch_add(1, Ordering::Relaxed);
    }

    fn are_settled(&self) -> bool {
        self.total.load(Ordering::Relaxed) <= self.settled.load(Ordering::Relaxed)
    }
}

impl Entrance {
    pub(super) fn new(client: &Client, path: Arc<str>, count: usize) -> Self {
        // Without compression, because the client also reads nodes of other applications. It could
        // not decompress their data.
        let client = client.without_deadline().without_compression();
        Self { client, path, count, early_departures: Arc::default(), sessions: Arc::default() }
    }

    pub(super) async fn enter(self: Arc<Self>) -> Result<Inside, RecipeError> {
        znode::path::validate(&self.path).map_err(RecipeError::invalid_path)?;
        let mut member = Member::new(&self);
        self.enter_in_span(&mut member).await?;
        Ok(Inside::new(self, member))
    }

    /// Waits for at most `remaining` to enter, and then for at most the caller's whole `timeout` to
    /// delete the node.
    pub(super) async fn enter_within(
        self: Arc<Self>,
        remaining: Duration,
        timeout: Duration,
    ) -> Result<Inside, RecipeError> {
        znode::path::validate(&self.path).map_err(RecipeError::invalid_path)?;
        let runtime = self.client.runtime();
        let mut member = Member::new(&self);

        let entered = runtime.timeout(remaining, self.enter_in_span(&mut member)).await;
        if let Ok(entered) = entered {
            entered?;
            return Ok(Inside::new(self, member));
        }

        // If the deletion times out, too, it continues in the background.
        let error = match runtime.timeout(timeout, member.delete_node()).await {
            Ok(Err(error)) => error,
            Ok(Ok(())) | Err(_) => self.timed_out(timeout),
        };
        Err(error.unknown_if(member.may_have_opened))
    }

    pub(super) fn timed_out(&self, timeout: Duration) -> RecipeError {
        RecipeError::timeout(&self.path, "enough members to enter", timeout)
    }

    async fn enter_in_span(&self, member: &mut Member) -> Result<(), RecipeError> {
        RecipeSpan::begin("enter", &self.path).run(pin!(self.create_and_wait(member))).await
    }

    /// Creates the member's node, and waits until enough members are present.
    async fn create_and_wait(&self, member: &mut Member) -> Result<(), RecipeError> {
        self.delete_earlier_members().await?;

        let mut retries = races();
        // This member's entry settles only the departures from before its arrival.
        let departures = self.early_departures.total.load(Ordering::Relaxed);
        loop {
            let is_created = member.create_node().await?;
            if is_created && self.wait_for_others(member).await? {
                self.early_departures.settled.fetch_max(departures, Ordering::Relaxed);
                return Ok(());
            }

            // Another client has deleted this member's node, for example a clean-up job. Enter
            // again with a new node.
            let lost = RecipeError::lost(
                &self.path,
                "cannot enter the barrier: another client repeatedly deletes this member's node",
            );
            retries.pause(&self.client, lost).await?;
            member.rename();
        }
    }

    /// Deletes the members of this handle's earlier sessions. The servers can keep a session for
    /// longer than its client, and a member that enters again would then be counted twice.
    async fn delete_earlier_members(&self) -> Result<(), RecipeError> {
        let client = &self.client;
        let mut earlier = self.sessions.lock().clone();
        earlier.retain(|id| *id != client.session_id() && *id != SessionId::NONE);

        if !earlier.is_empty() {
            let children = self.children().await?;
            let paths = self.member_paths(&members(&children));
            let stats = self.read_stats(&paths).await?;
            for (path, stat) in paths.iter().zip(stats) {
                let is_earlier = stat.is_some_and(|stat| earlier.contains(&stat.ephemeral_owner));
                if is_earlier
                    && let Err(error) = client.delete_guaranteed(path).await
                    && error.kind() != ErrorKind::NoNode
                {
                    return Err(self.failed(error));
                }
            }
        }

        // The earlier sessions have no members now. Remember the current session, once.
        let mut sessions = self.sessions.lock();
        sessions.retain(|id| !earlier.contains(id) && *id != client.session_id());
        sessions.push(client.session_id());
        Ok(())
    }

    pub(super) fn ready_path(&self) -> String {
        znode::path::join(&self.path, READY)
    }

    fn member_paths(&self, members: &[&str]) -> Vec<String> {
        members.iter().map(|name| znode::path::join(&self.path, name)).collect()
    }

    /// Waits until enough members are present. Returns `false` if this member's node does not exist
    /// any more.
    async fn wait_for_others(&self, member: &mut Member) -> Result<bool, RecipeError> {
        let mut backoff = ConflictBackoff::new();
        // A watcher that has not fired is kept until the next one is set, so that no event is lost
        // between the two.
        let mut previous_watcher = None;
        loop {
            // The stream begins with the current state. Skip it, so that only changes follow.
            let mut states = self.client.states();
            let _current_state = states.next().await;

            // Only a write of `ready` that is newer than this member's node opens its round.
            let (ready, mut watcher, listing) = self.read_ready_and_list().await?;
            let opened_at = ready.as_ref().map(|stat| stat.mzxid);
            if opened_at.is_some_and(|zxid| zxid > member.czxid()) {
                return Ok(true);
            }
            if previous_watcher.take().is_some_and(has_seen_opening) {
                return Ok(true);
            }

            let children = match listing.await {
                Ok(children) => children,
                // This call retries, and reports an error that stays.
                Err(_) => self.children().await?,
            };
            let members = members(&children);
            if !members.contains(&member.name()) {
                return Ok(false);
            }
            let has_enough_members = self.has_enough_members(&members, opened_at).await?;

            // Kazoo's members delete the `ready` node as soon as they leave, so this event can be
            // the only sign that it was created. If that happened while the connection was down,
            // there is no event, so check again after a reconnect.
            let event = tokio::select! {
                biased;
                event = &mut watcher => Some(event),
                () = reconnected(&mut states) => None,
                changed = self.until_changed(member), if !has_enough_members => {
                    changed?;
                    None
                }
                // The count is valid only if `ready` has not changed since it was read.
                () = future::ready(()), if has_enough_members => {
                    if self.write_ready(member, ready.as_ref()).await? {
                        return Ok(true);
                    }
                    // Another member may open the round during the backoff.
                    tokio::select! {
                        biased;
                        event = &mut watcher => Some(event),
                        () = backoff.next(&self.client) => None,
                    }
                }
            };
            let Some(event) = event else {
                previous_watcher = Some(watcher);
                continue;
            };

            // After any other event, such as the deletion of an old `ready`, check again.
            if opens_round(&event.map_err(|error| self.failed(error))?) {
                return Ok(true);
            }
        }
    }

    /// Returns whether enough of these members are present for a round. `opened_at` is the last
    /// transaction that has let members enter.
    ///
    /// After this member has left early, older members are still inside its previous round. If it
    /// counted them, it would stay one round ahead of them from then on.
    async fn has_enough_members(
        &self,
        members: &[&str],
        opened_at: Option<Zxid>,
    ) -> Result<bool, RecipeError> {
        if members.len() < self.count {
            return Ok(false);
        }
        if self.early_departures.are_settled() {
            return Ok(true);
        }
        let Some(opened_at) = opened_at else { return Ok(true) };

        // Count only the members that have arrived since the previous round was opened.
        let paths = self.member_paths(members);
        let stats = self.read_stats(&paths).await?;
        let arrived = stats.iter().flatten().filter(|stat| stat.czxid > opened_at).count();
        Ok(arrived >= self.count)
    }

    async fn read_stats(&self, paths: &[String]) -> Result<Vec<Option<Stat>>, RecipeError> {
        let client = &self.client;
        let stats = paths.iter().map(|path| client.retry_idempotent(move || client.exists(path)));
        try_join_all(stats).await.map_err(|error| self.failed(error))
    }

    /// Returns the metadata of the `ready` node, if it exists, a watcher for its next change, and
    /// the request for a list of the children. That request follows the watch, so the watch reports
    /// everything that happens after the list.
    async fn read_ready_and_list(
        &self,
    ) -> Result<(Option<Stat>, OneshotWatcher, Reply<Vec<String>>), RecipeError> {
        let client = &self.client;
        let ready = self.ready_path();
        let mut listing = None;
        let attempt = || {
            let read = client.exists_watched(&ready);
            listing = Some(client.get_children(&self.path));
            read
        };

        let read = client.retry_idempotent(attempt).await;
        let (stat, watcher) = read.map_err(|error| self.failed(error))?;
        Ok((stat, watcher, listing.expect("each attempt requests a list")))
    }

    /// Waits until the node of a waiting member is deleted or written. Without that node, the other
    /// members would not count this one, and no write of `ready` might ever come.
    async fn until_changed(&self, member: &Member) -> Result<(), RecipeError> {
        let client = &self.client;
        match client.retry_idempotent(|| client.get_data_watched(member.path())).await {
            Ok((_, _, watcher)) => watcher.await.map(drop).map_err(|error| self.failed(error)),
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(()),
            Err(error) => Err(self.failed(error)),
        }
    }

    pub(super) async fn children(&self) -> Result<Vec<String>, RecipeError> {
        let listed = self.client.retry_idempotent(|| self.client.get_children(&self.path)).await;
        empty_if_no_node(listed).map_err(|error| self.failed(error))
    }

    /// Reports to the other members that enough members are present: creates the `ready` node, or
    /// writes to it if it is left from an earlier round. Returns `false` if the write may not have
    /// taken effect. The caller must then count the members again before it tries again, since some
    /// may have left.
    ///
    /// Only the first write after `seen` succeeds, and opens the round for this member, too. A
    /// second one would let a member pass that has left since, and waits for the next round.
    async fn write_ready(
        &self,
        member: &mut Member,
        seen: Option<&Stat>,
    ) -> Result<bool, RecipeError> {
        let client = &self.client;
        let ready = self.ready_path();
        let write = match seen {
            Some(stat) => Op::set_data(&ready, "", stat.version),
            None => Op::create(&ready, "", CreateMode::Persistent),
        };

        // A timeout can drop this future while the write is in flight.
        let had_opened = mem::replace(&mut member.may_have_opened, true);
        // Without this member's node, the count may be that of a barrier that was deleted since.
        let Err(error) = client.multi([Op::check(member.path(), Version::ANY), write]).await else {
            return Ok(true);
        };
        member.may_have_opened = had_opened || error.outcome() == Outcome::Unknown;

        match error.kind() {
            // Another member has written first, which opens the round for this member, too.
            ErrorKind::NodeExists | ErrorKind::BadVersion => Ok(true),
            // If the session ends before a server replies again, the round may have been opened.
            _ if error.outcome() == Outcome::Unknown => {
                let read = read_after_sync(client, &ready, || client.exists(&ready)).await;
                let stat = read.map_err(|error| self.failed(error).but_unknown())?;
                Ok(stat.is_some_and(|stat| stat.mzxid > member.czxid()))
            }
            // `NoNode` can also mean that all nodes of the barrier were deleted, including this
            // member's.
            ErrorKind::ConnectionLoss | ErrorKind::Overloaded | ErrorKind::NoNode => Ok(false),
            _ => Err(self.failed(error)),
        }
    }

    pub(super) fn failed(&self, error: znode::Error) -> RecipeError {
        RecipeError::client(&self.path, error)
    }
}

impl SessionState for Entrance {
    type Error = RecipeError;

    fn client(&self) -> &Client {
        &self.client
    }

    fn path(&self) -> &str {
        &self.path
    }

    fn in_session(&self, client: &Client) -> Self {
        Self {
            early_departures: Arc::clone(&self.early_departures),
            sessions: Arc::clone(&self.sessions),
            ..Self::new(client, Arc::clone(&self.path), self.count)
        }
    }
}

/// Returns whether this event reports a write of the `ready` node.
fn opens_round(event: &WatchedEvent) -> bool {
    matches!(event.kind, EventType::NodeCreated | EventType::NodeDataChanged)
}

/// Returns whether a watcher of the `ready` node has already received an event that opens a round.
fn has_seen_opening(watcher: OneshotWatcher) -> bool {
    // Without `unconstrained`, a task that has used up its budget would not see the event.
    matches!(unconstrained(watcher).now_or_never(), Some(Ok(event)) if opens_round(&event))
}

/// Waits until the client is connected again. Waits forever if the session ends.
async fn reconnected(states: &mut StateStream) {
    while let Some(change) = states.next().await {
        if change.state == State::Connected {
            return;
        }
    }
    // The session is over, which the watch reports.
    pending::<()>().await;
}

/// Returns the names of those children that are members of the barrier.
pub(super) fn members(children: &[String]) -> Vec<&str> {
    children.iter().map(String::as_str).filter(|name| is_member(name)).collect()
}

/// Returns whether a child with this name is a member, and not the `ready` node or a foreign node.
/// The names of members are UUIDs, in kazoo without hyphens.
fn is_member(name: &str) -> bool {
    let digits = name.bytes().filter(u8::is_ascii_hexdigit).count();
    digits == 32 && matches!((name.len(), name.matches('-').count()), (32, 0) | (36, 4))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_children_whose_name_is_a_uuid_count_as_members() {
        assert!(is_member("0f8fad5b-d9cb-469f-a165-70867728950e"));
        assert!(is_member("0f8fad5bd9cb469fa16570867728950e"));
        for other in [READY, "", "notes", "0f8fad5b-d9cb-469f-a165-70867728950"] {
            assert!(!is_member(other), "{other}");
        }
    }
}
