//! Compares the records of items with the history: each item is put once, leaves its queue only for
//! a reason, and is delivered in order.

use std::collections::BTreeMap;
use std::time::Duration;

use znode::Zxid;
use znode_recipes::Layout;

use super::calls::Effect;
use super::exemptions::Exemption;
use super::history::{END_OF_TIME, History, Incarnation, counts_between};
use super::items::{
    DeliveryRecord, DeliveryState, ItemRecord, Observations, claim_path, item_id, item_index,
    receipt_subpath,
};
use super::queues::{DEAD, NEXT, QUEUE, SHARDED, SHARDS_MAX, SIMPLE};
use super::swarm::{Order, Recipe};
use super::views::{is_compressed, text};
use super::{POLL, Run, locked, server_path};
use crate::SECOND;

/// For how long a worker may use a list of the items.
const LIST_AGE_MAX: Duration = Duration::from_secs(2);
/// After how many items a worker has noticed that the other workers have left.
const ITEMS_UNTIL_ALONE: usize = 12;

/// The nodes in the history, by queue and by the index of their item.
type ItemNodes<'a> = BTreeMap<(&'static str, usize), Vec<Incarnation<'a>>>;

struct Audit<'a> {
    run: &'a Run,
    history: &'a History,
    observed: &'a Observations,
    nodes: ItemNodes<'a>,
}

pub(super) fn audit(run: &Run, history: &History) {
    let observed = locked(&run.observed.items);
    let audit = Audit { run, history, observed: &observed, nodes: find_item_nodes(run, history) };

    for (item, record) in observed.items.iter().enumerate() {
        audit.check_item(item, record);
    }
    audit.check_simple_queue();
    audit.check_shard_count();
}

/// Finds the nodes of all items.
///
/// Promise (views): an item is compressed exactly if the view of its queue is.
fn find_item_nodes<'a>(run: &Run, history: &'a History) -> ItemNodes<'a> {
    let mut nodes = ItemNodes::new();
    for queue in [QUEUE, SHARDED, SIMPLE, NEXT, DEAD] {
        for stored in history.incarnations(&server_path(&format!("{queue}/"))) {
            let Some(item) = item_index(&text(stored.node)) else { continue };
            let view = run.swarm.views.at(stored.path());
            assert!(
                is_compressed(stored.node) == view.is_compressed,
                "an item of {queue} lacks its compression"
            );

            let earlier: &mut Vec<_> = nodes.entry((queue, item)).or_default();
            match earlier.last_mut() {
                // A cancelled call has put the item back. Both nodes count as one.
                Some(last)
                    if queue == SIMPLE
                        && last.path() == stored.path()
                        && !last.is_force_deleted =>
                {
                    *last = Incarnation { node: last.node, ..stored };
                }
                _ => earlier.push(stored),
            }
        }
    }
    nodes
}

/// The checks. A parameter `stored` is the node of the item in question.
impl Audit<'_> {
    /// Makes all checks of one item.
    ///
    /// Promise (outcome): an item is put at most once, and as the result of its call says.
    fn check_item(&self, item: usize, record: &ItemRecord) {
        if self.is_exempt_duplicate(item)
            || record.source.is_some_and(|source| self.is_exempt_duplicate(source))
        {
            return;
        }

        let times_put = self.nodes_in(record.queue, item).len();
        let may_be_missing = times_put == 0
            && record.source.is_some_and(|source| self.is_ack_unproven(source, record.effect));
        if !may_be_missing {
            record.effect.check(times_put, "a call that puts an item");
        }

        // The history lacks a part of the life of an item that comes from a backup.
        let is_inherited = item < self.observed.inherited;
        if !is_inherited {
            self.check_put(item, record);
        }

        // Only these two queues have deliveries.
        if !matches!(record.queue, QUEUE | SHARDED) {
            return;
        }
        let Some(stored) = self.node(item) else { return };
        self.check_receipts(item, record, stored);
        self.check_removal(item, record, stored);
        if !is_inherited {
            self.check_attempts(item, record, stored);
        }
        for delivery in &record.deliveries {
            self.check_order(item, stored, delivery);
            if delivery.state == DeliveryState::NackRefused {
                self.check_refused_nack(item, stored, delivery);
            }
        }
    }

    /// Promise (outcome): a `nack` that reports no effect has not replaced its claim by a delay, or
    /// after the last attempt by a dead letter.
    fn check_refused_nack(&self, item: usize, stored: Incarnation<'_>, delivery: &DeliveryRecord) {
        let queue = self.observed.items[item].queue;
        let own_claim = self.claims(queue, stored).into_iter().find(|claim| {
            claim.node.stat.ephemeral_owner == delivery.session && claim.exists_at(delivery.zxid)
        });
        let Some(claim) = own_claim else { return };

        let replacements = if self.run.swarm.queues.attempts_max == Some(delivery.attempts) {
            self.nodes_in(DEAD, item).to_vec()
        } else {
            self.history.incarnations(&format!("{}-delay", claim.path()))
        };
        let is_replaced = replacements.iter().any(|node| Some(node.created()) == claim.deleted);
        assert!(
            !is_replaced || self.has_lost_claim(queue, stored),
            "a nack was refused, but has taken effect"
        );
    }

    /// Promise (recipe): `put_all` and `ack_and_put` are atomic, and `put` waits while a queue with
    /// a capacity is full.
    fn check_put(&self, item: usize, record: &ItemRecord) {
        let stored = self.node(item);
        let first_stored = self.node(record.first_of_batch);
        let is_atomic =
            stored.map(|node| node.created()) == first_stored.map(|node| node.created());
        assert!(is_atomic, "the items of one call were not put in one transaction");

        let Some(stored) = stored else { return };
        if let Some(source) = record.source {
            let source = self.node(source).unwrap();
            assert!(
                source.deleted == Some(stored.created()) || self.is_path_force_deleted(source),
                "ack_and_put has put an item, and not removed its own"
            );
        } else if record.queue == QUEUE
            && let Some(capacity) = self.run.swarm.queues.capacity
        {
            let all: Vec<_> = self.items(QUEUE).map(|(_, node)| node).collect();
            let mut counts = counts_between(&all, record.put_start.zxid, stored.created());
            let had_room = counts.any(|count| count < capacity);
            assert!(had_room, "an item was put into a queue that was full during the whole call");
        }
    }

    /// Promise (outcome): `ack_with` writes at most once, as its result says, and in the
    /// transaction that removes the item.
    fn check_receipts(&self, item: usize, record: &ItemRecord, stored: Incarnation<'_>) {
        for (index, delivery) in record.deliveries.iter().enumerate() {
            let DeliveryState::Acknowledged { effect, has_receipt: true } = delivery.state else {
                continue;
            };
            let writes = self.history.writes(&server_path(&receipt_subpath(self.run, item, index)));

            let may_be_missing = writes.is_empty() && self.is_ack_unproven(item, effect);
            if !may_be_missing {
                let creations = writes.iter().filter(|write| write.node.is_some()).count();
                effect.check(creations, "ack_with");
            }

            let is_atomic =
                writes.first().is_none_or(|write| self.is_removed_at(stored, write.zxid));
            assert!(is_atomic, "ack_with has written, and not removed its item");
        }
    }

    /// Promise (outcome; cancel safety): a successful acknowledgement removes its item. No item
    /// disappears unless it is acknowledged, moved to the dead letters, or removed on purpose.
    fn check_removal(&self, item: usize, record: &ItemRecord, stored: Incarnation<'_>) {
        let dead_letters = self.nodes_in(DEAD, item);
        let is_moved =
            dead_letters.iter().all(|letter| self.is_removed_at(stored, letter.created()));
        assert!(is_moved, "a dead letter was not moved in one transaction");

        let mut acks = Vec::new();
        for delivery in &record.deliveries {
            if let DeliveryState::Acknowledged { effect, .. } = delivery.state {
                acks.push(effect);
            }
        }
        let successful_acks = acks.iter().filter(|effect| **effect == Effect::Applied).count();
        let removals = usize::from(stored.deleted.is_some());
        assert!(
            successful_acks + dead_letters.len() <= removals
                || self.has_lost_claim(record.queue, stored),
            "a removal has succeeded without an effect"
        );

        let has_reason = acks.iter().any(|effect| *effect != Effect::NotApplied)
            || !dead_letters.is_empty()
            || self
                .observed
                .removals
                .get(&(record.queue, item_id(item)))
                .is_some_and(|calls| *calls > 0)
            || stored.is_force_deleted;
        // An item that has the name of one that the operator has deleted can be removed instead.
        assert!(
            has_reason || stored.deleted.is_none() || self.is_path_force_deleted(stored),
            "an item of {} is lost",
            record.queue
        );
    }

    /// Promise (cancel safety): only deliveries count as attempts, and workers that have died with
    /// a claim. Promise (recipe): an item becomes a dead letter after its last attempt, and no
    /// sooner.
    fn check_attempts(&self, item: usize, record: &ItemRecord, stored: Incarnation<'_>) {
        // Lazy, because an exemption is counted when it is found.
        let is_exempt =
            || self.has_lost_claim(record.queue, stored) || self.is_path_force_deleted(stored);

        let mut claims_of_dead_workers = self.claims(record.queue, stored);
        claims_of_dead_workers.retain(|claim| {
            !self.observed.surviving_sessions.contains(&claim.node.stat.ephemeral_owner)
        });
        let released = DeliveryState::Released { is_confirmed: true };
        let unreleased = record.deliveries.iter().filter(|delivery| delivery.state != released);
        let possible_attempts = unreleased.clone().count() + claims_of_dead_workers.len();
        let counted = unreleased.map(|delivery| delivery.attempts as usize).max();
        assert!(
            counted <= Some(possible_attempts) || is_exempt(),
            "an item has more attempts than deliveries"
        );

        let Some(attempts_max) = self.run.swarm.queues.attempts_max else { return };
        let is_dead_letter = !self.nodes_in(DEAD, item).is_empty();
        if is_dead_letter {
            let is_exhausted = possible_attempts >= attempts_max as usize;
            assert!(is_exhausted || is_exempt(), "a dead letter had attempts left");
        } else {
            let has_failed_last_attempt = record.deliveries.iter().any(|delivery| {
                delivery.attempts == attempts_max
                    && matches!(delivery.state, DeliveryState::Returned { latest: Some(_), .. })
            });
            assert!(!has_failed_last_attempt || is_exempt(), "a dead letter was not moved");
        }
    }

    /// Promise (recipe): a delivery overtakes no item that the worker must have known to be free.
    /// Priorities and delays always count, the order of arrival only with a single consumer.
    fn check_order(&self, item: usize, stored: Incarnation<'_>, delivery: &DeliveryRecord) {
        let order = self.run.swarm.queues.order;
        let record = &self.observed.items[item];
        let is_ordered = self.has_one_consumer(record.queue)
            || matches!(order, Order::ByPriority | Order::Delayed);
        if !is_ordered {
            return;
        }

        for (other, other_stored) in self.items(record.queue) {
            let other_record = &self.observed.items[other];
            let is_ahead = if order == Order::Delayed {
                // A delay begins at some time during its call, so compare the safe ends.
                let earliest_due = record.put_start.time + record.delay;
                let other_latest_due =
                    other_record.put_succeeded_at.map(|at| at + other_record.delay);
                other_latest_due.is_some_and(|due| due < earliest_due)
            } else {
                (other_record.priority, other_stored.created(), other)
                    < (record.priority, stored.created(), item)
            };
            // Each list that shows this item also shows the older ones.
            let is_known = other_stored.created() <= stored.created().max(delivery.take_start.zxid);

            // Different shards have different parents, and no order between them.
            if is_ahead
                && is_known
                && other >= self.observed.inherited
                && !self.is_exempt_duplicate(other)
                && other_stored.parent() == stored.parent()
                && other_stored.exists_at(delivery.zxid)
            {
                self.check_overtaken(other_record, other_stored, stored, delivery);
            }
        }
    }

    /// Checks that the item of `record` was claimed or delayed when a later one got its `delivery`.
    fn check_overtaken(
        &self,
        record: &ItemRecord,
        overtaken: Incarnation<'_>,
        overtaker: Incarnation<'_>,
        delivery: &DeliveryRecord,
    ) {
        // Lazy, because an exemption is counted when it is found.
        let is_exempt = || {
            self.had_other_consumer(overtaken)
                || self.is_path_force_deleted(overtaker)
                || self.had_undeletable_claims(record.queue, overtaken)
        };

        let mut claims = self.claims(record.queue, overtaken);
        claims.retain(|claim| claim.created() <= delivery.zxid);
        assert!(
            !claims.is_empty() || is_exempt(),
            "{} has overtaken {}, which no worker had taken",
            overtaker.name(),
            overtaken.name()
        );

        // The time that a worker may need to notice the end of a delay.
        let slack = if self.has_one_consumer(record.queue) && self.run.truth.is_fault_free() {
            POLL
        } else {
            LIST_AGE_MAX + SECOND + self.run.truth.clock_error()
        };
        let earlier_deliveries: Vec<_> =
            record.deliveries.iter().filter(|earlier| earlier.zxid <= delivery.zxid).collect();
        let are_delays_over = earlier_deliveries.iter().all(|earlier| match earlier.state {
            DeliveryState::Returned { latest: Some(end), .. } => {
                end + slack < delivery.take_start.time
            }
            _ => false,
        });
        // A claim without a delivery belongs to a call that was dropped, or has ended.
        let was_free = claims.len() == earlier_deliveries.len() && are_delays_over;
        assert!(!was_free || is_exempt(), "an item has overtaken one whose delay was over");
    }

    /// Promise (outcome): a simple queue returns each item at most once, and loses one only to a
    /// fault, in a call that was cancelled or has an unknown outcome. Promise (recipe): it keeps
    /// the order with a single consumer, and in kazoo's layout.
    fn check_simple_queue(&self) {
        let mut nodes = Vec::new();
        let mut lost = 0;
        for (item, stored) in self.items(SIMPLE) {
            if self.is_exempt_duplicate(item) {
                continue;
            }
            let takes = self.observed.items[item].takes;
            let is_removed = stored.deleted.is_some();
            assert!(takes <= usize::from(is_removed), "an item was taken twice");

            if stored.is_force_deleted {
                continue;
            }
            if is_removed && takes == 0 {
                lost += 1;
            }
            nodes.push(stored);
        }
        let possible_losses =
            if self.run.truth.is_fault_free() { 0 } else { self.observed.possible_losses };
        assert!(lost <= possible_losses, "an item of the simple queue is lost");

        let is_ordered = self.has_one_consumer(SIMPLE) || self.run.swarm.layout() == Layout::Kazoo;
        if !is_ordered {
            return;
        }
        nodes.sort_by_key(Incarnation::created);
        for pair in nodes.windows(2) {
            let older = pair[0];
            let newer = pair[1];
            // An item can be overtaken while a cancelled call has it.
            let first_removal = self
                .history
                .incarnations(older.path())
                .into_iter()
                .find(|node| node.created() == older.created())
                .unwrap();
            assert!(
                first_removal.span().end() <= newer.span().end()
                    || self.had_other_consumer(older)
                    || self.is_path_force_deleted(newer),
                "the items of the simple queue were not taken in the order in which they were put"
            );
        }
    }

    /// Promise (recipe): a sharded queue never has more shards than its maximum.
    fn check_shard_count(&self) {
        let shards = self.history.children(&server_path(SHARDED));
        let most_shards = counts_between(&shards, Zxid::ZERO, END_OF_TIME).max().unwrap();
        if most_shards <= SHARDS_MAX {
            return;
        }

        // A producer recreates a shard that it knows.
        if shards
            .iter()
            .any(|shard| self.run.is_exempt(Exemption::Item, shard.path(), shard.span()))
        {
            return;
        }
        // The leader adds the shards, and there can be two leaders if the node of one is deleted.
        let leaders = server_path(&format!("{SHARDED}-leaders/*"));
        let last_added = shards.iter().map(Incarnation::created).max().unwrap_or_default();
        let is_exempt = self.run.is_exempt(Exemption::LockNode, &leaders, ..last_added);
        assert!(is_exempt, "a queue has too many shards");
    }
}

/// Queries.
impl<'a> Audit<'a> {
    /// Returns the nodes that an item has had in a queue.
    fn nodes_in(&self, queue: &'static str, item: usize) -> &[Incarnation<'a>] {
        self.nodes.get(&(queue, item)).map_or(&[], Vec::as_slice)
    }

    /// Returns the node of an item in the queue into which it was put.
    fn node(&self, item: usize) -> Option<Incarnation<'a>> {
        self.nodes_in(self.observed.items[item].queue, item).first().copied()
    }

    /// Returns each item that has been in a queue, with its node.
    fn items(&self, queue: &'static str) -> impl Iterator<Item = (usize, Incarnation<'a>)> {
        let entries = self.nodes.range((queue, 0)..(queue, usize::MAX));
        entries.map(|((_, item), nodes)| (*item, nodes[0]))
    }

    /// Returns the claims to an item, without those to earlier items of the same name.
    fn claims(&self, queue: &str, stored: Incarnation<'_>) -> Vec<Incarnation<'a>> {
        let path = claim_path(queue, stored.path());
        let mut claims = self.history.incarnations(&path);
        claims.retain(|claim| {
            claim.path() == path && claim.deleted.is_none_or(|deleted| deleted > stored.created())
        });
        claims
    }

    /// Returns whether the transaction `zxid` has removed an item.
    fn is_removed_at(&self, stored: Incarnation<'_>, zxid: Zxid) -> bool {
        if stored.deleted == Some(zxid) {
            return true;
        }
        // If the operator has deleted the queue, another item can have the same name.
        let writes = self.history.writes(stored.path());
        let deletes_same_name =
            writes.iter().any(|write| write.zxid == zxid && write.node.is_none());
        deletes_same_name && self.is_path_force_deleted(stored)
    }

    fn has_one_consumer(&self, queue: &str) -> bool {
        let recipe = match queue {
            QUEUE => Recipe::Queue,
            SHARDED => Recipe::ShardedQueue,
            _ => Recipe::SimpleQueue,
        };
        // A recipe that was drawn twice runs in two tasks.
        let tasks = self.run.swarm.recipes.iter().filter(|drawn| **drawn == recipe).count();
        // A client that removes items counts as a consumer.
        let has_removals = self.observed.removals.keys().any(|(subpath, _)| *subpath == queue);
        self.run.swarm.queues.has_one_worker && tasks == 1 && !has_removals
    }
}

/// Exemptions.
impl Audit<'_> {
    /// Returns whether an item was put again, after the operator had deleted a witness.
    fn is_exempt_duplicate(&self, item: usize) -> bool {
        let record = &self.observed.items[item];
        let nodes = self.nodes_in(record.queue, item);
        let Some(last_put) = nodes.iter().map(Incarnation::created).max() else { return false };
        let witnesses = server_path(&format!("{}*-witness", record.queue));
        nodes.len() > 1
            && self.run.is_exempt(Exemption::Witness, &witnesses, record.put_start.zxid..last_put)
    }

    /// Returns whether the operator has deleted a claim or a delay of an item since it was put.
    fn has_lost_claim(&self, queue: &str, stored: Incarnation<'_>) -> bool {
        let claim_nodes = format!("{}*", claim_path(queue, stored.path()));
        self.run.is_exempt(Exemption::Claim, &claim_nodes, stored.created()..)
    }

    /// Returns whether the operator has deleted an item, or an earlier one with its name.
    fn is_path_force_deleted(&self, stored: Incarnation<'_>) -> bool {
        self.run.is_exempt(Exemption::Item, stored.path(), ..=*stored.span().end())
    }

    /// Returns whether a successful acknowledgement proves nothing. After a lost reply, a worker
    /// takes the absence of its claim and of the item for its own work.
    fn is_ack_unproven(&self, item: usize, effect: Effect) -> bool {
        let queue = self.observed.items[item].queue;
        effect == Effect::Applied
            && self.node(item).is_some_and(|stored| self.has_lost_claim(queue, stored))
    }

    /// Returns whether the operator has forbidden to delete the claims beside that of an item. The
    /// effects outlast the faults of a run, so the time does not matter.
    fn had_undeletable_claims(&self, queue: &str, stored: Incarnation<'_>) -> bool {
        let claims = claim_path(queue, stored.parent());
        let had_ban = self.run.truth.had_deletion_ban(&claims, Duration::ZERO);
        self.run.is_exempt_if(Exemption::Permission, had_ban)
    }

    /// Returns whether the operator has removed items while an overtaken one was waiting, or one of
    /// the items shortly before it.
    fn had_other_consumer(&self, overtaken: Incarnation<'_>) -> bool {
        let mut older = self.history.children(overtaken.parent());
        older.retain(|item| !item.is_force_deleted && item.created() < overtaken.created());
        older.sort_by_key(Incarnation::created);
        let since =
            older.iter().nth_back(ITEMS_UNTIL_ALONE).map_or(Zxid::ZERO, Incarnation::created);

        let items = format!("{}/*", overtaken.parent());
        self.run.is_exempt(Exemption::Consumer, &items, since..=*overtaken.span().end())
    }
}
