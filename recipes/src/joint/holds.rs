//! What a commit waits for, and other calls then wait behind: room in queues, and turns at counters.
//!
//! While a commit waits, other transactions change what its closure has read. If it waited again
//! after each conflict, it would never win. So it keeps its holds for one further attempt.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use znode::__private::Mutex;

use super::parts::Parts;
use crate::counter::Offering;
use crate::error::RecipeError;
use crate::queue::{Reservation, Room};
use crate::support::in_task::ScopedTask;
use crate::support::runtime::Runtime;

/// How long a transaction keeps its holds while it runs its closure, or waits for a further queue.
const HOLD_TIME: Duration = Duration::from_secs(1);

pub(super) struct Holds {
    rooms: Vec<Room>,
    /// One for each room, or none.
    reservations: Vec<Reservation>,
    /// By the paths of the counters.
    pub(super) offerings: BTreeMap<String, Offering>,
}

/// The holds of a commit that has failed. They lapse, because the closure may be slow, and the
/// caller may not be polled.
pub(super) struct KeptHolds {
    holds: Arc<Mutex<Option<Holds>>>,
    _lapse: ScopedTask,
}

impl Holds {
    /// Returns those of the `kept` holds that `parts` need first. A transaction must not wait for one
    /// hold while it has a later one in the common order.
    pub(super) fn for_parts(parts: &Parts, acknowledged: Option<&str>, kept: Option<Self>) -> Self {
        let rooms = parts.rooms(acknowledged);
        let size = |room: &Room| (room.path().to_owned(), room.items);
        let fitting = kept.filter(|kept| kept.rooms.iter().map(size).eq(rooms.iter().map(size)));
        let Some(mut kept) = fitting else {
            return Self { rooms, reservations: Vec::new(), offerings: BTreeMap::new() };
        };

        // The first counter may have to wait for a new turn.
        let first = parts.additions.first_key_value();
        kept.offerings.retain(|path, _| first.is_some_and(|(first, _)| first == path));
        for (offering, addition) in kept.offerings.values_mut().zip(parts.additions.values()) {
            offering.repeat_with(addition);
        }
        kept
    }

    /// Waits until all queues have admitted their items.
    ///
    /// A full queue's workers may need the room that this transaction has in another queue. So it
    /// keeps that room only for a time, and then waits for the full queue first. The time doubles,
    /// so that the transaction also succeeds if all queues are nearly always full.
    pub(super) async fn enter_rooms(&mut self, runtime: &Runtime) -> Result<(), RecipeError> {
        let mut first = 0;
        let mut hold_time = HOLD_TIME;
        while self.reservations.len() < self.rooms.len() {
            let next = (first + self.reservations.len()) % self.rooms.len();
            let entering = self.rooms[next].enter();
            if self.reservations.is_empty() {
                self.reservations.push(entering.await?);
            } else if let Ok(reservation) = runtime.timeout(hold_time, entering).await {
                self.reservations.push(reservation?);
            } else {
                self.reservations.clear();
                first = next;
                hold_time = hold_time.saturating_mul(2);
            }
        }
        Ok(())
    }

    /// Keeps the holds for the next attempt. Returns `None` if there are none.
    pub(super) fn keep(self, runtime: &Runtime) -> Option<KeptHolds> {
        if self.reservations.is_empty() && self.offerings.is_empty() {
            return None;
        }

        let holds = Arc::new(Mutex::new(Some(self)));
        let lapsing = Arc::clone(&holds);
        let clock = runtime.clone();
        let lapse = ScopedTask::spawn(runtime, async move {
            clock.sleep(HOLD_TIME).await;
            drop(take(&lapsing));
        });
        Some(KeptHolds { holds, _lapse: lapse })
    }
}

impl KeptHolds {
    /// Returns the holds, unless they have lapsed.
    pub(super) fn take(self) -> Option<Holds> {
        take(&self.holds)
    }
}

fn take(holds: &Mutex<Option<Holds>>) -> Option<Holds> {
    holds.lock().take()
}
