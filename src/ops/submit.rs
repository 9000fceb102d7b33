//! Checks and encodes the requests of all operations, and puts them into the queue of the session.

use std::borrow::Cow;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::client::reply::{Call, DecodeFn, Reply};
use crate::client::watcher::{Claim, OneshotWatcher, PendingWatcher, PersistentWatcher};
use crate::error::Error;
use crate::io::event_queue::{Keep, event_queue};
use crate::io::report::observer::RequestSummary;
use crate::io::rt::timer::Timer;
use crate::io::submissions::NotQueued;
use crate::io::watchers::{SlotKind, WatcherSlot};
use crate::proto::requests::ReadRequest;
use crate::proto::{Decode, JutePut, OpCode, RequestHeader};
use crate::session::{Registration, Want, WatchEffect, WatcherId};
use crate::types::event::WatchUpdate;
use crate::types::path;

/// The number of bytes of the header that precedes the record of each request.
const HEADER_LEN: usize = <RequestHeader as Decode<'_>>::MIN_LEN;

impl Client {
    /// Queues the request of an operation on a node, without a watch. `encode` gets the path as the
    /// server knows it, with the chroot.
    pub(super) fn submit_at_path<T>(
        &self,
        op: OpCode,
        name: &'static str,
        path: &str,
        encode: impl FnOnce(Cow<'_, str>, &mut Vec<u8>),
        decode: DecodeFn<T>,
    ) -> Reply<T> {
        if let Err(invalid) = path::validate(path) {
            return Reply::refused(Error::invalid_path(name, invalid));
        }

        let full_path = self.chroot.full(path);
        self.submit_simple(
            op,
            name,
            Some(path),
            WatchEffect::None,
            |out| encode(full_path, out),
            decode,
        )
    }

    /// Queues a read of a node that could set a watch, but sets none.
    pub(super) fn submit_read<T>(
        &self,
        op: OpCode,
        name: &'static str,
        path: &str,
        decode: DecodeFn<T>,
    ) -> Reply<T> {
        self.submit_at_path(
            op,
            name,
            path,
            |path, out| out.put(&ReadRequest { path, watch: false }),
            decode,
        )
    }

    /// Queues the request of any operation that creates no watcher.
    pub(super) fn submit_simple<T>(
        &self,
        op: OpCode,
        name: &'static str,
        path: Option<&str>,
        watch: WatchEffect,
        encode: impl FnOnce(&mut Vec<u8>),
        decode: DecodeFn<T>,
    ) -> Reply<T> {
        let call = Call::new(self, name, path);
        self.submit(op, call, watch, None, |_, out| encode(out), decode)
    }

    /// Queues the request of an operation that sets a watch, together with its watcher.
    pub(super) fn submit_with_watcher<T>(
        &self,
        op: OpCode,
        name: &'static str,
        path: &str,
        want: Want,
        encode: impl FnOnce(Cow<'_, str>, &mut Vec<u8>),
        decode: DecodeFn<T>,
    ) -> Reply<T> {
        if let Err(invalid) = path::validate(path) {
            return Reply::refused(Error::invalid_path(name, invalid));
        }

        // The session's task gets the sender of the events. The call keeps the watcher, and hands
        // it to the caller with the reply.
        let (claim, registration) = self.claim(path, want);
        let (kind, watcher) = match want {
            Want::Data | Want::Existence | Want::Children => {
                let (sender, receiver) = oneshot::channel();
                let watcher = OneshotWatcher::new(claim, receiver);
                (SlotKind::Oneshot(sender), PendingWatcher::Oneshot(watcher))
            }
            Want::Persistent | Want::PersistentRecursive => {
                let (sender, updates) = event_queue(Keep::Oldest, WatchUpdate::Lagged);
                let watcher = PersistentWatcher::new(claim, updates);
                (SlotKind::Persistent(sender), PendingWatcher::Persistent(watcher))
            }
        };

        let full_path = self.chroot.full(path);
        let slot = (registration.watcher, WatcherSlot { chroot: self.chroot.clone(), kind });
        let call = Call { armed: Some(watcher), ..Call::new(self, name, Some(path)) };
        let watch = WatchEffect::Register(registration);
        self.submit(op, call, watch, Some(slot), |_, out| encode(full_path, out), decode)
    }

    /// Allocates the id of a new watcher. Returns the value that owns this id, and the registration
    /// for the session.
    fn claim(&self, path: &str, want: Want) -> (Claim, Registration) {
        let watcher = self.shared().next_watcher();
        let claim = Claim { handle: Arc::clone(&self.handle), id: watcher, is_spent: false };
        (claim, Registration { path: self.chroot.full(path).into(), want, watcher })
    }

    /// Encodes a request into the session's queue, which fixes its position among all requests.
    pub(super) fn submit<T>(
        &self,
        op: OpCode,
        call: Call,
        watch: WatchEffect,
        slot: Option<(WatcherId, WatcherSlot)>,
        encode: impl FnOnce(&Call, &mut Vec<u8>),
        decode: DecodeFn<T>,
    ) -> Reply<T> {
        let shared = self.shared();
        let summary = RequestSummary::of(shared, call.op, call.path.as_deref());
        let len_max = shared.request_len_max.saturating_sub(HEADER_LEN);

        let queued =
            shared.submissions.request(op, watch, slot, len_max, summary, |out| encode(&call, out));
        match queued {
            Ok(receiver) => {
                let deadline = Timer::after(self.runtime(), self.deadline);
                Reply::waiting(receiver, call, decode, deadline)
            }
            Err(not_queued) => {
                let error = match not_queued {
                    NotQueued::Ended(ending) => Error::ended(call.op, ending),
                    NotQueued::TooLarge(len) => Error::too_large(call.op, len, len_max),
                };
                let error = call.name(error);
                call.fail(&error);
                Reply::refused(error)
            }
        }
    }
}
