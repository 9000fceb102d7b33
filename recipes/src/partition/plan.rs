//! `Plan`: which parts are assigned to a member, which ones it holds, and which ones it waits for.
//! From this it decides which locks the member requests and gives up next.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::assignment::{Division, Members};

/// All parts of a partitioner, and the state of each for this member.
#[derive(Debug)]
pub(super) struct Plan {
    parts: BTreeSet<Arc<str>>,
    /// The parts that the most recent division has assigned to this member.
    due: BTreeSet<Arc<str>>,
    /// The parts whose locks this member holds, whether they are assigned to it or not.
    held: BTreeSet<Arc<str>>,
    /// The parts whose locks this member waits for. None of them is held.
    sought: BTreeSet<Arc<str>>,
}

impl Plan {
    /// Creates the plan of a member that has no parts, and to which none are assigned.
    pub(super) fn new(parts: BTreeSet<Arc<str>>) -> Self {
        let nothing = BTreeSet::new;
        Self { parts, due: nothing(), held: nothing(), sought: nothing() }
    }

    pub(super) fn due(&self) -> &BTreeSet<Arc<str>> {
        &self.due
    }

    #[cfg(test)]
    pub(super) fn held(&self) -> &BTreeSet<Arc<str>> {
        &self.held
    }

    pub(super) fn is_assigned(&self, part: &str) -> bool {
        self.due.contains(part)
    }

    /// Divides the parts again among these members. If the member's own node is not in the list,
    /// the member keeps its parts: another client has deleted the node, and it will be created
    /// again.
    pub(super) fn divide(&mut self, division: Division, members: &Members, node: &str) {
        if let Some(place) = members.place(node) {
            self.due = division.due(&self.parts, members, place);
        }
    }

    /// Records that no parts are assigned to this member any more.
    pub(super) fn clear_assignment(&mut self) {
        self.due.clear();
    }

    /// Returns whether this member lacks a part: the part is assigned to it, but it neither holds
    /// the part's lock nor waits for it.
    pub(super) fn needs_lock(&self) -> bool {
        self.due.iter().any(|part| self.is_missing(part))
    }

    fn is_missing(&self, part: &str) -> bool {
        !self.held.contains(part) && !self.sought.contains(part)
    }

    /// Returns the parts whose locks must be requested now, and records that they are.
    pub(super) fn request_locks(&mut self) -> Vec<Arc<str>> {
        let lacking = self.due.iter().filter(|part| self.is_missing(part));
        let lacking: Vec<_> = lacking.map(Arc::clone).collect();
        self.sought.extend(lacking.iter().map(Arc::clone));
        lacking
    }

    /// Returns the parts whose locks are not needed any more, and records that the member stops
    /// waiting for them.
    pub(super) fn give_up(&mut self) -> Vec<Arc<str>> {
        let sought = std::mem::take(&mut self.sought);
        let (kept, given_up) = sought.into_iter().partition(|part| self.due.contains(part));
        self.sought = kept;
        Vec::from_iter::<BTreeSet<_>>(given_up)
    }

    /// Records that the member has acquired the lock of a part. Returns `false` if the part is not
    /// assigned to the member any more, or if the member already holds it.
    pub(super) fn grant(&mut self, part: &Arc<str>) -> bool {
        self.sought.remove(part);
        self.due.contains(part) && self.held.insert(Arc::clone(part))
    }

    /// Records that the lock of a part was released.
    pub(super) fn record_release(&mut self, part: &str) {
        self.held.remove(part);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    /// A step of one of the three members in the tests. Each member has its own list of members.
    #[derive(Debug, Clone)]
    enum Step {
        Sees(usize, BTreeSet<usize>),
        Acts(usize),
        LetsGo(usize, usize),
        Resigns(usize),
    }

    fn step() -> impl Strategy<Value = Step> {
        let who = 0..3_usize;
        prop_oneof![
            2 => (who.clone(), btree_set(0..3_usize, 0..=3))
                .prop_map(|(who, others)| Step::Sees(who, others)),
            4 => who.clone().prop_map(Step::Acts),
            2 => (who.clone(), 0..5_usize).prop_map(|(who, part)| Step::LetsGo(who, part)),
            1 => who.prop_map(Step::Resigns),
        ]
    }

    fn node(who: usize) -> String {
        format!("{who}-{who}")
    }

    /// The three members of the tests, and the queue for each lock, with its holder first.
    struct Table {
        plans: [Plan; 3],
        queues: BTreeMap<Arc<str>, Vec<usize>>,
    }

    impl Table {
        fn new() -> Self {
            let parts: BTreeSet<Arc<str>> = (0..5).map(|part| format!("{part}").into()).collect();
            let queues = parts.iter().map(|part| (Arc::clone(part), Vec::new())).collect();
            Self { plans: [(); 3].map(|()| Plan::new(parts.clone())), queues }
        }

        fn sees(&mut self, who: usize, others: &BTreeSet<usize>) {
            let members = Members::of(others.iter().map(|who| node(*who)).collect());
            let before = self.plans[who].due().clone();
            self.plans[who].divide(Division::RoundRobin, &members, &node(who));
            if !others.contains(&who) {
                assert_eq!(before, *self.plans[who].due());
            }
        }

        /// Lets a member request and give up locks, as the allocator does.
        fn acts(&mut self, who: usize) {
            let plan = &mut self.plans[who];
            for part in plan.give_up() {
                let queue = self.queues.get_mut(&part).unwrap();
                let place = queue.iter().position(|one| *one == who).expect("it was in the queue");
                queue.remove(place);
            }
            for part in plan.request_locks() {
                let queue = self.queues.get_mut(&part).unwrap();
                assert!(!queue.contains(&who), "it is in the queue already");
                queue.push(who);
            }
            assert!(!plan.needs_lock());
            for (part, queue) in &mut self.queues {
                if queue.first() == Some(&who) && !plan.held().contains(part) {
                    assert!(plan.grant(part), "the plan should have released it");
                }
            }
        }

        fn lets_go(&mut self, who: usize, part: &str) {
            if self.plans[who].held().contains(part) {
                self.plans[who].record_release(part);
                assert_eq!(self.queues.get_mut(part).unwrap().remove(0), who);
            }
        }

        /// Gives all members the complete list of members, and lets them release all parts that are
        /// not assigned to them.
        fn settles(&mut self) {
            let all = BTreeSet::from([0, 1, 2]);
            (0..3).for_each(|who| self.sees(who, &all));
            for _ in 0..3 {
                for who in 0..3 {
                    let held = self.plans[who].held().clone();
                    for part in held.difference(&self.plans[who].due().clone()) {
                        self.lets_go(who, part);
                    }
                    self.acts(who);
                }
            }
        }
    }

    proptest! {
        /// In the end, every part has a holder.
        #[test]
        fn no_part_ever_has_two_holders(
            steps in vec(step(), 0..60),
        ) {
            let mut table = Table::new();
            for step in steps {
                match step {
                    Step::Sees(who, others) => table.sees(who, &others),
                    Step::Acts(who) => table.acts(who),
                    Step::LetsGo(who, part) => table.lets_go(who, &part.to_string()),
                    Step::Resigns(who) => table.plans[who].clear_assignment(),
                }
                let held = table.plans.iter().map(|plan| plan.held().len()).sum::<usize>();
                let all: BTreeSet<_> =
                    table.plans.iter().flat_map(|plan| plan.held().clone()).collect();
                prop_assert_eq!(held, all.len(), "two members hold a part");
            }
            table.settles();
            let held = table.plans.each_ref().map(|plan| plan.held().len());
            prop_assert_eq!(held, [2, 2, 1]);
        }
    }

    #[test]
    fn plan_rejects_unneeded_locks() {
        let part: Arc<str> = "a".into();
        let mut plan = Plan::new(BTreeSet::from([Arc::clone(&part)]));
        let alone = Members::of(vec!["1-1".into()]);
        plan.divide(Division::RoundRobin, &alone, "1-1");
        assert_eq!(plan.request_locks(), ["a".into()]);
        assert!(plan.request_locks().is_empty() && plan.give_up().is_empty());
        plan.clear_assignment();
        assert!(!plan.grant(&part));
        plan.divide(Division::RoundRobin, &alone, "1-1");
        assert!(plan.needs_lock());
        assert!(plan.grant(&part) && !plan.grant(&part));
        assert!(plan.is_assigned("a") && !plan.needs_lock());
    }
}
