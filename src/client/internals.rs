//! What the recipes and the framework need of a client, beyond its public methods.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::futures::Notified;
use tokio::time::Instant;

use crate::client::Client;
use crate::framework::guid::uuid;
use crate::io::rt::task::Runtime;
use crate::io::shared::cleanups::Undoing;
use crate::io::shared::holders::Holder;
use crate::io::shared::last_step::SessionHold;
use crate::session::{Ending, contact_interval, report_delay, trust_period};
use crate::types::acl::Acl;
use crate::types::state::{StateChange, StateListener};

/// The methods of a [`Client`] that only the packages of this project use.
pub trait ClientInternals {
    /// Returns the runtime of the client, which provides all tasks and timers, and the clock.
    fn runtime(&self) -> &Runtime;

    /// Returns whether the end of the client's runtime has ended the session.
    fn has_runtime_ended(&self) -> bool;

    /// Returns a clone for a task that no value of the application owns, such as a deletion after a
    /// drop. It keeps the session open, but does not count as a handle of the application: if the
    /// client has its own thread, the drop of the application's last handle waits for such tasks.
    #[must_use]
    fn for_background(&self) -> Self;

    /// Returns the value of type `T` that all handles of this session share. The value must not
    /// keep a `Client` for longer than the application does, or the session would never be closed.
    fn session_local<T: Default + Send + Sync + 'static>(&self) -> Arc<T>;

    /// Returns the default ACL that the application has chosen, or else the open one.
    fn acl_of_new_nodes(&self) -> &[Acl];

    /// Records that a recipe creates nodes with the default ACL, so that a later `add_auth` does
    /// not stop it.
    fn retain_default_acl(&self);

    /// Returns a random number. It is no secret, because it follows from the client's seed.
    fn random(&self) -> u64;

    /// Returns a version 4 UUID of such numbers, for unique names like those of Curator.
    fn guid(&self) -> String;

    /// Returns the maximum number of bytes of a request.
    fn request_len_max(&self) -> usize;

    /// Returns the timeout that [`Client::with_deadline`] has set.
    fn request_timeout(&self) -> Option<Duration>;

    /// Returns a client with all settings of this one, for the session of `other`.
    #[must_use]
    fn in_session_of(&self, other: &Self) -> Self;

    /// Informs `listener` of each later change of the session's state, until the listener is
    /// dropped. This costs less than a stream of the [states](Client::states).
    fn on_state_change(&self, listener: &Arc<impl StateListener + 'static>);

    /// Returns the longest time that a server waits before it reports to the leader that this
    /// client is alive.
    fn report_delay(&self) -> Duration;

    /// Returns the newest change of the session's state, and a time. If no further reply arrives
    /// until this time, the current connection counts as broken.
    fn liveness(&self) -> (StateChange, Instant);

    /// Returns the send time of the newest request that has a reply.
    fn answered_at(&self) -> Instant;

    /// Returns a future that resolves after the next suspension of the machine. A suspension makes
    /// all times of the session earlier, so timers for them are too late.
    fn resumed(&self) -> Notified<'_>;

    /// Advances the session's clock as a suspension of the machine does, for tests.
    fn simulate_suspension(&self, duration: Duration);

    /// Sets whether the client leaves a silent server early enough to extend
    /// [`session_valid_until`](Client::session_valid_until) at another one.
    fn set_urgent(&self, is_urgent: bool);

    /// Keeps the session in contact with the leader, as long as the returned value exists.
    fn keep_leader_contact(&self) -> Holder;

    /// Returns until when the session outlasts a split of the network that has begun since the
    /// leader's newest reply.
    fn trusted_until(&self) -> Instant;

    /// Returns whether a holder would have sent `count` `sync`s since the leader's newest reply.
    fn has_missed_contacts(&self, count: u32) -> bool;

    /// Returns whether [`close`](Client::close) was called.
    fn is_closing(&self) -> bool;

    /// Makes `close` and `detach` wait until the returned value is dropped. A listener can still
    /// call this when it learns that the session [is closing](Self::is_closing).
    fn begin_undo(&self) -> Undoing;

    /// Keeps the end of the runtime from closing the session, as long as the returned value exists.
    fn hold_session(&self) -> SessionHold;

    /// Returns whether the server would end the session if it got an unknown operation. ClickHouse
    /// Keeper does.
    fn ends_with_connection(&self) -> bool;
}

impl ClientInternals for Client {
    fn runtime(&self) -> &Runtime {
        &self.handle.runtime
    }

    fn has_runtime_ended(&self) -> bool {
        self.shared().ending() == Some(Ending::RuntimeEnded)
    }

    fn for_background(&self) -> Self {
        self.with_owner(None)
    }

    fn session_local<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        self.shared().locals.get()
    }

    fn retain_default_acl(&self) {
        if self.default_acl.chosen().is_none() {
            self.shared().creates_open_nodes.get_or_init(|| true);
        }
    }

    fn acl_of_new_nodes(&self) -> &[Acl] {
        self.default_acl.or_open()
    }

    fn random(&self) -> u64 {
        self.shared().random()
    }

    fn guid(&self) -> String {
        uuid(self.random(), self.random())
    }

    fn request_len_max(&self) -> usize {
        self.shared().request_len_max
    }

    fn request_timeout(&self) -> Option<Duration> {
        self.deadline
    }

    fn in_session_of(&self, other: &Self) -> Self {
        Self { handle: Arc::clone(&other.handle), ..self.clone() }
    }

    fn on_state_change(&self, listener: &Arc<impl StateListener + 'static>) {
        let listener = Arc::downgrade(listener);
        self.shared().add_state_listener(listener);
    }

    fn report_delay(&self) -> Duration {
        report_delay(self.shared().tick, self.session_timeout())
    }

    fn liveness(&self) -> (StateChange, Instant) {
        (self.shared().change(), self.shared().live_until())
    }

    fn answered_at(&self) -> Instant {
        self.shared().answered_at()
    }

    fn resumed(&self) -> Notified<'_> {
        self.shared().resumed.notified()
    }

    fn simulate_suspension(&self, duration: Duration) {
        self.shared().simulate_suspension(duration);
    }

    fn set_urgent(&self, is_urgent: bool) {
        self.shared().submissions.set_urgent(is_urgent);
    }

    fn keep_leader_contact(&self) -> Holder {
        let (holder, is_first) = self.shared().holders.add();
        if is_first {
            self.shared().submissions.begin_holding();
        }
        holder
    }

    fn trusted_until(&self) -> Instant {
        self.shared().leader_contact() + trust_period(self.shared().tick, self.session_timeout())
    }

    fn has_missed_contacts(&self, count: u32) -> bool {
        let interval = contact_interval(self.session_timeout());
        self.runtime().now() >= self.shared().leader_contact() + interval * count
    }

    fn is_closing(&self) -> bool {
        self.shared().is_closing()
    }

    fn begin_undo(&self) -> Undoing {
        Undoing::begin(self.runtime().begin_cleanup(), &self.session_local())
    }

    fn hold_session(&self) -> SessionHold {
        self.shared().hold(self.owner())
    }

    fn ends_with_connection(&self) -> bool {
        self.shared().established().ends_with_connection()
    }
}
