//! The leadership under which work runs: shows it to other tasks, and keeps the node of a strict
//! leader while blocking work may still run. Such work cannot be dropped with its future.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use znode::SessionHold;

use crate::guard::validity::Validity;
use crate::guard::{Guard, LostReason};
use crate::node::queue_node::QueueNode;
use crate::support::debug::debug_fields;
use crate::support::runtime::AbortOnDrop;

/// The guard of a leader while its work runs.
///
/// If this value is dropped, the leadership ends at once. But the node of a strict leader stays
/// until all [`Claim`]s were dropped, at most until the guard's deadline.
pub(super) struct Tenure {
    /// `None` after [`end`](Self::end).
    guard: Option<Guard>,
    claim: Claim,
}

/// A part of each `Term`. It keeps the node of a leader whose work was dropped.
#[derive(Debug, Clone, Default)]
pub(super) struct Claim(Arc<Mutex<Option<KeptNode>>>);

/// The node of a claim, its session, and the task that drops all of this at the deadline.
type KeptNode = (QueueNode, SessionHold, AbortOnDrop<()>);

/// The leaderships under which the clones of a selector run work. There can be several, because
/// lost ones stay until their futures are polled again.
#[derive(Clone, Default)]
pub(super) struct Leaderships(Arc<Mutex<Vec<Weak<Validity>>>>);

debug_fields!(Leaderships: );

impl Leaderships {
    /// Adds the leadership of `guard`, until the returned value is dropped.
    pub(super) fn add(&self, guard: &Guard) -> Arc<Validity> {
        let validity = Arc::new(guard.validity().clone());
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|earlier| earlier.strong_count() > 0);
        all.push(Arc::downgrade(&validity));
        validity
    }

    pub(super) fn is_any_held(&self) -> bool {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().filter_map(Weak::upgrade).any(|validity| validity.state().is_held())
    }
}

impl Tenure {
    pub(super) fn new(guard: Guard) -> Self {
        Self { guard: Some(guard), claim: Claim::default() }
    }

    pub(super) fn guard(&self) -> &Guard {
        self.guard.as_ref().expect("only `end` takes the guard")
    }

    pub(super) fn claim(&self) -> Claim {
        self.claim.clone()
    }

    /// Returns the guard, after the work has finished.
    pub(super) fn end(mut self) -> Guard {
        self.guard.take().expect("only `end` takes the guard")
    }
}

impl Drop for Tenure {
    fn drop(&mut self) {
        let is_claimed = Arc::strong_count(&self.claim.0) > 1;
        let guard = self.guard.take().filter(|guard| is_claimed && guard.validity().is_strict());
        let Some(guard) = guard else { return };
        let validity = guard.validity().clone();
        let runtime = guard.runtime();
        let hold = validity.client().hold_session();
        let (node, _) = guard.disarm();
        let promised = validity.verdict().promised();
        let deadline = match validity.verdict().decided() {
            Some(LostReason::Deleted | LostReason::SessionExpired) => None,
            Some(LostReason::Overdue) => promised,
            // The servers still keep the session, also after a refused identity.
            _ => promised.max(Some(validity.deadline())),
        };
        let Some(deadline) = deadline else { return };
        // Locked first, because the deadline may have passed already.
        let mut kept = self.claim.0.lock().unwrap_or_else(PoisonError::into_inner);
        let claim = Arc::downgrade(&self.claim.0);
        let expiry = runtime.clone().spawn_owned(async move {
            runtime.sleep_until(deadline).await;
            if let Some(claim) = claim.upgrade() {
                drop(claim.lock().unwrap_or_else(PoisonError::into_inner).take());
            }
        });
        *kept = Some((node, hold, expiry));
    }
}
