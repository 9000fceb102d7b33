//! Checks and encodes the requests of all operations, and puts them into the queue of the session.

use std::borrow::Cow;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::client::Client;
use crate::client::reply::{Call, DecodeFn, Reply};
use crate::client::watcher::{Claim, OneshotWatcher, PendingWatcher, PersistentWatcher};
use crate::error::Error;
use crate::io::event_queue::{Keep, event_queue};
use crate::io::observer::RequestSummary;
use crate::io::submissions::NotQueued;
use crate::io::timer::Timer;
use crate::io::watchers::{SlotKind, WatcherSlot};
use crate::proto::{Decode, OpCode, RequestHeader};
use crate::session::{Registration, Want, WatchEffect, WatcherId};
use crate::types::event::WatchUpdate;
use crate::types::path;

/// The number of bytes of the header that precedes the record of each request.
const HEADER_LEN: usize = <RequestHeader as Decode<'_>>::MIN_LEN;

impl Client {
    /// Queues the request of an operation on a node, without a watch. `encode` gets the path as the
    /// server knows it, with the chroot.
    pub(super) fn on_path<T>(
        &self,
        op: OpCode,
        name: &'static str,
        path: &str,
        encode: impl FnOnce(Cow<'_, str>, &mut Vec<u8>),
        decode: DecodeFn<T>,
    ) -> Reply<T> {
        match path::validate(path) {
            Ok(()) => {
                let full = self.chroot.full(path);
                self.call(op, name, Some(path), WatchEffect::None, |out| encode(full, out), decode)
            }
            Err(invalid) => Reply::refused(Error::invalid_path(name, invalid)),
        }
    }

    /// Queues the request of any operation that creates no watcher.
    pub(super) fn call<T>(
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
    pub(super) fn watching<T>(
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
        let (claim, registration) = self.claim(path, want);
        let (kind, armed) = match want {
            Want::Data | Want::Existence | Want::Children => {
                let (sender, receiver) = oneshot::channel();
                (
                    SlotKind::Oneshot(sender),
                    PendingWatcher::Oneshot(OneshotWatcher::new(claim, receiver)),
                )
            }
            Want::Persistent | Want::PersistentRecursive => {
                let (sender, updates) = event_queue(Keep::Oldest, WatchUpdate::Lagged);
                let watcher = PersistentWatcher::new(claim, updates);
                (SlotKind::Persistent(sender), PendingWatcher::Persistent(watcher))
            }
        };
        let full = self.chroot.full(path);
        let slot = (registration.watcher, WatcherSlot { chroot: self.chroot.clone(), kind });
        let call = Call { armed: Some(armed), ..Call::new(self, name, Some(path)) };
        let watch = WatchEffect::Register(registration);
        self.submit(op, call, watch, Some(slot), |_, out| encode(full, out), decode)
    }

    fn claim(&self, path: &str, want: Want) -> (Claim, Registration) {
        let watcher = self.shared().next_watcher();
        let claim = Claim { handle: Arc::clone(&self.handle), id: watcher, is_spent: false };
        (claim, Registration { path: self.chroot.full(path).into(), want, watcher })
    }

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
        let note = RequestSummary::of(shared, call.op, call.path.as_deref());
        let len_max = shared.request_len_max.saturating_sub(HEADER_LEN);
        let encode = |out: &mut Vec<u8>| encode(&call, out);
        match shared.submissions.request(op, watch, slot, len_max, note, encode) {
            Ok(answer) => {
                Reply::waiting(answer, call, decode, Timer::after(self.runtime(), self.deadline))
            }
            Err(not_taken) => {
                let error = call.name(match not_taken {
                    NotQueued::Ended(ending) => Error::ended(call.op, ending),
                    NotQueued::TooLarge(len) => Error::too_large(call.op, len, len_max),
                });
                call.fail(&error);
                Reply::refused(error)
            }
        }
    }
}
