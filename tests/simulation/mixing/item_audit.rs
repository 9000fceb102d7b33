//! Compares the notes on items with the history: each item is put once, leaves its queue only for a
//! reason, and is taken in its turn.

use std::collections::BTreeMap;
use std::time::Duration;

use znode::Zxid;
use znode_recipes::Layout;

use super::calls::Effect;
use super::exemptions::Excuse;
use super::history::{History, Life, counts};
use super::items::{Delivered, Noted, Notes, State, claim_path, id, number, receipt};
use super::queues::{DEAD, NEXT, QUEUE, SHARDED, SHARDS_MAX, SIMPLE};
use super::swarm::{Order, Recipe};
use super::views::{is_compressed, text};
use super::{POLL, Run, locked, rooted};
use crate::SECOND;

/// For how long a worker may use a list of the items.
const LIST_AGE_MAX: Duration = Duration::from_secs(2);
/// After how many items a worker has noticed that its rivals have left.
const ITEMS_UNTIL_ALONE: usize = 12;

struct Audit<'a> {
    run: &'a Run,
    history: &'a History,
    notes: &'a Notes,
    /// The nodes of each item in each queue.
    nodes: BTreeMap<(&'static str, usize), Vec<Life<'a>>>,
}

pub(super) fn audit(run: &Run, history: &History) {
    let (notes, mut nodes) = (&*locked(&run.notes.items), BTreeMap::<_, Vec<_>>::new());
    for queue in [QUEUE, SHARDED, SIMPLE, NEXT, DEAD] {
        for life in history.lives(&rooted(&format!("{queue}/"))) {
            let Some(item) = number(&text(life.node)) else { continue };
            let is_due = run.swarm.views.at(&life.node.path).is_compressed;
            assert!(is_compressed(life.node) == is_due, "an item of {queue} lacks its compression");
            nodes.entry((queue, item)).or_default().push(life);
        }
    }
    let audit = Audit { run, history, notes, nodes };
    for (item, noted) in notes.items.iter().enumerate() {
        if [Some(item), noted.source].into_iter().flatten().any(|it| audit.is_put_twice(it)) {
            continue;
        }
        let times = audit.all(noted.queue, item).len();
        if times > 0 || !noted.source.is_some_and(|source| audit.is_unproven(source, noted.effect))
        {
            noted.effect.check(times, "a call that puts an item");
        }
        if item >= notes.inherited {
            audit.check_put(item, noted);
        }
        if let Some(life) = audit.node(item).filter(|_| matches!(noted.queue, QUEUE | SHARDED)) {
            audit.check_removal(item, noted, life);
            if item >= notes.inherited {
                audit.check_attempts(item, noted, life);
            }
            noted.deliveries.iter().for_each(|delivered| audit.check_turn(item, life, delivered));
        }
    }
    audit.check_simple_queue();
    let shards = history.children(&rooted(SHARDED));
    let most = counts(&shards, Zxid::ZERO, Zxid(i64::MAX)).max().unwrap();
    // A producer recreates a shard that it knows.
    let is_deleted = |shard: &Life<'_>| run.excuses(Excuse::Item, &shard.node.path, shard.span());
    let leaders = rooted(&format!("{SHARDED}-leaders/*"));
    let last = shards.iter().map(Life::created).max().unwrap_or_default();
    assert!(
        most <= SHARDS_MAX
            || shards.iter().any(is_deleted)
            || run.excuses(Excuse::LockNode, &leaders, ..last),
        "a queue has too many shards"
    );
}

impl<'a> Audit<'a> {
    fn all(&self, queue: &'static str, item: usize) -> &[Life<'a>] {
        self.nodes.get(&(queue, item)).map_or(&[], Vec::as_slice)
    }

    /// Returns the node of an item in the queue into which it was put.
    fn node(&self, item: usize) -> Option<Life<'a>> {
        self.all(self.notes.items[item].queue, item).first().copied()
    }

    fn items(&self, queue: &'static str) -> impl Iterator<Item = (usize, Life<'a>)> {
        self.nodes.range((queue, 0)..(queue, usize::MAX)).map(|(key, lives)| (key.1, lives[0]))
    }

    /// Returns the claims to an item.
    fn claims(&self, queue: &str, item: Life<'_>) -> Vec<Life<'a>> {
        let path = claim_path(queue, &item.node.path);
        let mut claims = self.history.lives(&path);
        claims.retain(|claim| {
            claim.node.path == path && claim.deleted.is_none_or(|at| at > item.created())
        });
        claims
    }

    /// Returns whether an item was put again, after the operator had deleted a witness.
    fn is_put_twice(&self, item: usize) -> bool {
        let noted = &self.notes.items[item];
        let lives = self.all(noted.queue, item);
        let Some(last) = lives.iter().map(Life::created).max() else { return false };
        let witness = rooted(&format!("{}*-witness", noted.queue));
        lives.len() > 1 && self.run.excuses(Excuse::Witness, &witness, noted.asked.seen..last)
    }

    /// Returns whether the operator has deleted a claim or a delay of an item during its life.
    fn has_lost_claim(&self, queue: &str, life: Life<'_>) -> bool {
        let nodes = format!("{}*", claim_path(queue, &life.node.path));
        self.run.excuses(Excuse::Claim, &nodes, life.created()..)
    }

    /// Returns whether the operator has deleted an item, or an earlier one with its name.
    fn is_replaced(&self, life: Life<'_>) -> bool {
        self.run.excuses(Excuse::Item, &life.node.path, ..=*life.span().end())
    }

    /// Returns whether a successful acknowledgement proves nothing. After a lost reply, a worker
    /// takes the absence of its claim and of the item for its own work.
    fn is_unproven(&self, item: usize, effect: Effect) -> bool {
        let queue = self.notes.items[item].queue;
        effect == Effect::Done
            && self.node(item).is_some_and(|life| self.has_lost_claim(queue, life))
    }

    /// Returns whether the operator has removed items while an overtaken one was waiting, or one of
    /// the items shortly before it.
    fn has_other_consumer(&self, overtaken: Life<'_>) -> bool {
        let mut before = self.history.children(overtaken.parent());
        before.retain(|life| !life.is_forced && life.created() < overtaken.created());
        before.sort_by_key(Life::created);
        let since = before.iter().nth_back(ITEMS_UNTIL_ALONE).map_or(Zxid::ZERO, Life::created);
        let items = format!("{}/*", overtaken.parent());
        self.run.excuses(Excuse::Consumer, &items, since..=*overtaken.span().end())
    }

    fn has_one_worker(&self, queue: &str) -> bool {
        let recipe = match queue {
            QUEUE => Recipe::Queue,
            SHARDED => Recipe::ShardedQueue,
            _ => Recipe::SimpleQueue,
        };
        let tasks = self.run.swarm.recipes.iter().filter(|other| **other == recipe).count();
        // A client that removes items counts as a consumer.
        let has_removals = self.notes.removed.iter().any(|(from, _)| *from == queue);
        self.run.swarm.queues.has_one_worker && tasks == 1 && !has_removals
    }

    fn check_put(&self, item: usize, noted: &Noted) {
        let (life, first) = (self.node(item), self.node(noted.batch));
        let is_together = life.map(|it| it.created()) == first.map(|it| it.created());
        assert!(is_together, "the items of one call were not put in one transaction");
        let Some(life) = life else { return };
        if let Some(source) = noted.source {
            let source = self.node(source).unwrap();
            assert!(
                source.deleted == Some(life.created()) || self.is_replaced(source),
                "ack_and_put has put an item, and not removed its own"
            );
        } else if let (QUEUE, Some(capacity)) = (noted.queue, self.run.swarm.queues.capacity) {
            let all: Vec<_> = self.items(QUEUE).map(|(_, life)| life).collect();
            let had_room = counts(&all, noted.asked.seen, life.created()).any(|it| it < capacity);
            assert!(had_room, "an item was put into a queue that was full during the whole call");
        }
    }

    fn check_removal(&self, item: usize, noted: &Noted, life: Life<'_>) {
        // If the operator has deleted the queue, another item can have the same name.
        let removes = |zxid| {
            let mut of_name = self.history.writes(&life.node.path).iter();
            Some(zxid) == life.deleted
                || of_name.any(|it| it.zxid == zxid && it.node.is_none()) && self.is_replaced(life)
        };
        let (mut may_be_acknowledged, mut acknowledged) = (false, 0);
        for (index, delivered) in noted.deliveries.iter().enumerate() {
            let State::Acknowledged { effect, has_receipt } = delivered.state else { continue };
            may_be_acknowledged |= effect != Effect::Refused;
            acknowledged += usize::from(effect == Effect::Done);
            if has_receipt {
                let writes = self.history.writes(&rooted(&receipt(self.run, item, index)));
                if !(writes.is_empty() && self.is_unproven(item, effect)) {
                    effect.check(writes.iter().filter(|it| it.node.is_some()).count(), "ack_with");
                }
                let is_together = writes.first().is_none_or(|it| removes(it.zxid));
                assert!(is_together, "ack_with has written, and not removed its item");
            }
        }
        let letters = self.all(DEAD, item);
        let is_moved = letters.iter().all(|letter| removes(letter.created()));
        assert!(is_moved, "a dead letter was not moved in one transaction");
        let removals = usize::from(life.deleted.is_some());
        assert!(
            acknowledged + letters.len() <= removals || self.has_lost_claim(noted.queue, life),
            "a removal has succeeded without an effect"
        );
        // An item that has the name of one that the operator has deleted can be removed instead.
        let has_reason = may_be_acknowledged
            || !letters.is_empty()
            || self.notes.removed.contains(&(noted.queue, id(item)))
            || life.is_forced;
        assert!(
            has_reason || life.deleted.is_none() || self.is_replaced(life),
            "an item of {} is lost",
            noted.queue
        );
    }

    /// Only deliveries count as attempts, and workers that have died with a claim.
    fn check_attempts(&self, item: usize, noted: &Noted, life: Life<'_>) {
        let is_excused = || self.has_lost_claim(noted.queue, life) || self.is_replaced(life);
        let has_died =
            |claim: &&Life<'_>| !self.notes.survivors.contains(&claim.node.stat.ephemeral_owner);
        let most =
            noted.deliveries.len() + self.claims(noted.queue, life).iter().filter(has_died).count();
        let counted = noted.deliveries.iter().map(|it| it.attempts as usize).max();
        assert!(counted <= Some(most) || is_excused(), "an item has more attempts than deliveries");
        let Some(attempts_max) = self.run.swarm.queues.attempts_max else { return };
        let is_dead = !self.all(DEAD, item).is_empty();
        assert!(
            !is_dead || most >= attempts_max as usize || is_excused(),
            "a dead letter had attempts left"
        );
        let is_last = |it: &Delivered| {
            it.attempts == attempts_max
                && matches!(it.state, State::Returned { latest: Some(_), .. })
        };
        assert!(
            is_dead || !noted.deliveries.iter().any(is_last) || is_excused(),
            "a dead letter was not moved"
        );
    }

    /// Checks that a delivery has overtaken no item that the worker must have known to be free.
    fn check_turn(&self, item: usize, own: Life<'_>, delivered: &Delivered) {
        let (order, items) = (self.run.swarm.queues.order, &self.notes.items);
        let (noted, is_alone) = (&items[item], self.has_one_worker(items[item].queue));
        let is_exact = is_alone || matches!(order, Order::ByPriority | Order::Delayed);
        if !is_exact {
            return;
        }
        for (other, life) in self.items(noted.queue) {
            let rival = &items[other];
            let is_before = match order {
                Order::Delayed => {
                    rival.answered.is_some_and(|at| at + rival.delay < noted.asked.at + noted.delay)
                }
                _ => {
                    (rival.priority, life.created(), other) < (noted.priority, own.created(), item)
                }
            };
            let is_known = life.created() <= own.created().max(delivered.asked.seen);
            if is_before
                && is_known
                && other >= self.notes.inherited
                && !self.is_put_twice(other)
                && life.parent() == own.parent()
                && life.exists_at(delivered.zxid)
            {
                self.check_overtaken(rival, life, own, delivered);
            }
        }
    }

    /// Checks that an item was claimed or delayed when a later one was delivered.
    fn check_overtaken(&self, noted: &Noted, life: Life<'_>, own: Life<'_>, later: &Delivered) {
        let is_excused = || self.has_other_consumer(life) || self.is_replaced(own);
        let claims = self.claims(noted.queue, life);
        let claims = claims.iter().filter(|claim| claim.created() <= later.zxid).count();
        assert!(claims > 0 || is_excused(), "an item has overtaken one that no worker had taken");
        let is_prompt = self.has_one_worker(noted.queue) && self.run.facts.is_calm();
        let slack =
            if is_prompt { POLL } else { LIST_AGE_MAX + SECOND + self.run.facts.clock_error() };
        let is_over = |it: &&Delivered| match it.state {
            State::Returned { latest: Some(end), .. } => end + slack < later.asked.at,
            _ => false,
        };
        let earlier: Vec<_> = noted.deliveries.iter().filter(|it| it.zxid <= later.zxid).collect();
        // A claim without a delivery belongs to a call that was dropped, or has ended.
        let is_free = claims == earlier.len() && earlier.iter().all(is_over);
        assert!(!is_free || is_excused(), "an item has overtaken one whose delay was over");
    }

    fn check_simple_queue(&self) {
        let (mut taken, mut lost) = (Vec::new(), 0);
        for (item, life) in self.items(SIMPLE) {
            if self.is_put_twice(item) {
                continue;
            }
            let takes = self.notes.items[item].takes;
            assert!(takes <= usize::from(life.deleted.is_some()), "an item was taken twice");
            if !life.is_forced {
                lost += i32::from(takes == 0 && life.deleted.is_some());
                taken.push(life);
            }
        }
        assert!(lost <= self.notes.losses_max, "an item of the simple queue is lost");
        taken.sort_by_key(Life::created);
        let is_exact = self.has_one_worker(SIMPLE) || self.run.swarm.layout() == Layout::Kazoo;
        for pair in taken.windows(2).filter(|_| is_exact) {
            assert!(
                pair[0].span().end() <= pair[1].span().end()
                    || self.has_other_consumer(pair[0])
                    || self.is_replaced(pair[1]),
                "the items of the simple queue were not taken in the order in which they were put"
            );
        }
    }
}
