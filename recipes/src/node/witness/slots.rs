//! Limits the number of a session's witnesses. If all slots are taken, the witness that has been
//! idle for the longest time is deleted to make room.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Semaphore;
use znode::__private::ClientInternals;
use znode::Client;

/// The maximum number of witnesses of a session's recipes. Their paths are a small part of what a
/// session may own, and this many handles can change their nodes in one round trip each.
const WITNESSES_MAX: usize = 256;

/// The right to have one witness. Only tasks have slots or wait for them, so the fair queues of the
/// semaphores never wait for a future that is not polled.
pub(super) struct Slot {
    slots: Arc<Slots>,
    is_recalled: bool,
}

struct Slots {
    free: Semaphore,
    /// Has a permit for each waiting task for which no slot was recalled yet.
    recalls: Semaphore,
    /// The number of tasks that have a slot or wait for one.
    tasks: AtomicUsize,
}

impl Slot {
    /// Waits for a slot.
    ///
    /// # Cancel safety
    /// Not cancel safe. The future is dropped only with the runtime of the session.
    pub(super) async fn acquire(client: &Client) -> Self {
        let slots = client.session_local::<Slots>();
        if slots.tasks.fetch_add(1, Ordering::SeqCst) >= WITNESSES_MAX {
            // All slots are taken, so ask one of their tasks to give up its slot.
            slots.recalls.add_permits(1);
        }

        take_permit(&slots.free).await;
        Self { slots, is_recalled: false }
    }

    /// Waits until another handle needs this slot. The caller must then drop it.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub(super) async fn recalled(&mut self) {
        take_permit(&self.slots.recalls).await;
        self.is_recalled = true;
    }

    /// Recalls this slot if another handle needs one, and no witness is idle.
    pub(super) fn offer(&mut self) {
        if !self.is_recalled
            && let Ok(recall) = self.slots.recalls.try_acquire()
        {
            recall.forget();
            self.is_recalled = true;
        }
    }

    pub(super) fn is_recalled(&self) -> bool {
        self.is_recalled
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        // A waiting task gets this slot, so no other one has to be recalled for it.
        self.offer();
        self.slots.tasks.fetch_sub(1, Ordering::SeqCst);
        self.slots.free.add_permits(1);
    }
}

impl Default for Slots {
    fn default() -> Self {
        Self {
            free: Semaphore::new(WITNESSES_MAX),
            recalls: Semaphore::new(0),
            tasks: AtomicUsize::new(0),
        }
    }
}

async fn take_permit(semaphore: &Semaphore) {
    semaphore.acquire().await.expect("the semaphores are never closed").forget();
}
