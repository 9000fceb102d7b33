//! `Plan`: which parts are assigned to a member, which ones it holds, and which ones it waits for.
//! From this it decides which locks the member requests next, which requests it cancels,
//! and which parts are recalled.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;

use super::assignment::{Division, Members};

/// All parts of a partitioner, and the state of each for this member.
#[derive(Debug, Default)]
pub(super) struct Plan {
    parts: BTreeSet<Arc<str>>,
    /// The parts that the most recent division has assigned to this member.
    assigned: BTreeSet<Arc<str>>,
    /// The parts whose locks this member holds, whether they are assigned to it or not.
    held: BTreeSet<Arc<str>>,
    /// The held parts that are not assigned to this member any more, but that no other member has
    /// requested yet. A dead member never does.
    kept: BTreeSet<Arc<str>>,
    /// The parts whose locks this member waits for. None of them is held.
    requested: BTreeSet<Arc<str>>,
    /// The assigned parts that are neither held nor requested. The member's task asks for this set
    /// and the next one after each grant, so they are stored, and not computed from all parts.
    missing: BTreeSet<Arc<str>>,
    /// The requested parts that are not assigned any more.
    unneeded: BTreeSet<Arc<str>>,
}

impl Plan {
    /// Creates the plan of a member that has no parts, and to which none are assigned.
    pub(super) fn new(parts: BTreeSet<Arc<str>>) -> Self {
        Self { parts, ..Self::default() }
    }

    pub(super) fn assigned(&self) -> &BTreeSet<Arc<str>> {
        &self.assigned
    }

    #[cfg(test)]
    pub(super) fn held(&self) -> &BTreeSet<Arc<str>> {
        &self.held
    }

    pub(super) fn kept(&self) -> &BTreeSet<Arc<str>> {
        &self.kept
    }

    /// Returns whether the member should release the part, if it holds it.
    pub(super) fn is_recalled(&self, part: &str) -> bool {
        !self.assigned.contains(part) && !self.kept.contains(part)
    }

    /// Divides the parts again among these members. If the member's own node is not in the list,
    /// the member keeps its parts: another client has deleted the node, and it will be
    /// recreated.
    pub(super) fn divide(&mut self, division: Division, members: &Members, node: &str) {
        let Some(index) = members.index_of(node) else { return };
        let assigned = division.assigned_parts(&self.parts, members, index);

        // A recalled part stays recalled, unless it is assigned to this member again.
        let unassigned = self.held.difference(&assigned);
        self.kept = unassigned.filter(|part| !self.is_recalled(part)).map(Arc::clone).collect();
        self.assign(assigned);
    }

    fn assign(&mut self, assigned: BTreeSet<Arc<str>>) {
        let not_held = assigned.difference(&self.held);
        self.missing = not_held.filter(|part| !self.requested.contains(*part)).cloned().collect();
        self.unneeded = self.requested.difference(&assigned).cloned().collect();
        self.assigned = assigned;
    }

    /// Recalls a part if it is kept. An assigned part is never recalled.
    pub(super) fn recall(&mut self, part: &str) {
        self.kept.remove(part);
    }

    /// Records that no parts are assigned to this member any more, and recalls all that it holds.
    pub(super) fn clear_assignment(&mut self) {
        self.assign(BTreeSet::new());
        self.kept.clear();
    }

    /// Returns whether this member lacks a part: the part is assigned to it, but it neither holds
    /// the part's lock nor waits for it.
    pub(super) fn needs_lock(&self) -> bool {
        !self.missing.is_empty()
    }

    /// Returns the parts whose locks must be requested now, and records that they are.
    pub(super) fn request_locks(&mut self) -> Vec<Arc<str>> {
        let missing = Vec::from_iter(mem::take(&mut self.missing));
        self.requested.extend(missing.iter().map(Arc::clone));
        missing
    }

    /// Returns the parts whose locks are not needed any more, and records that the member stops
    /// waiting for them.
    pub(super) fn cancel_unneeded(&mut self) -> Vec<Arc<str>> {
        let unneeded = Vec::from_iter(mem::take(&mut self.unneeded));
        for part in &unneeded {
            self.requested.remove(part);
        }
        unneeded
    }

    /// Records that the member has acquired the lock of a part. Returns `false` if the part is not
    /// assigned to the member any more, or if the member already holds it.
    pub(super) fn grant(&mut self, part: &Arc<str>) -> bool {
        self.requested.remove(part);
        self.missing.remove(part);
        self.unneeded.remove(part);
        self.assigned.contains(part) && self.held.insert(Arc::clone(part))
    }

    /// Records that the lock of a part was released.
    pub(super) fn record_release(&mut self, part: &str) {
        self.kept.remove(part);
        if let Some(part) = self.held.take(part)
            && self.assigned.contains(&part)
        {
            self.missing.insert(part);
        }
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
        Releases(usize, usize),
        LosesAssignment(usize),
    }

    fn step() -> impl Strategy<Value = Step> {
        let member = 0..3_usize;
        prop_oneof![
            2 => (member.clone(), btree_set(0..3_usize, 0..=3))
                .prop_map(|(member, others)| Step::Sees(member, others)),
            4 => member.clone().prop_map(Step::Acts),
            2 => (member.clone(), 0..5_usize)
                .prop_map(|(member, part)| Step::Releases(member, part)),
            1 => member.prop_map(Step::LosesAssignment),
        ]
    }

    fn node(member: usize) -> String {
        format!("{member}-{member}")
    }

    /// The three members of the tests, and the wait queue of each lock, with its holder first.
    struct Model {
        plans: [Plan; 3],
        queues: BTreeMap<Arc<str>, Vec<usize>>,
    }

    impl Model {
        fn new() -> Self {
            let parts: BTreeSet<Arc<str>> = (0..5).map(|part| format!("{part}").into()).collect();
            let queues = parts.iter().map(|part| (Arc::clone(part), Vec::new())).collect();
            Self { plans: [(); 3].map(|()| Plan::new(parts.clone())), queues }
        }

        fn sees(&mut self, member: usize, others: &BTreeSet<usize>) {
            let members = Members::from_names(others.iter().map(|member| node(*member)).collect());
            let before = self.plans[member].assigned().clone();
            self.plans[member].divide(Division::RoundRobin, &members, &node(member));
            if !others.contains(&member) {
                assert_eq!(before, *self.plans[member].assigned());
            }
        }

        /// Lets a member request and give up locks, as the allocator does.
        fn acts(&mut self, member: usize) {
            let plan = &mut self.plans[member];
            for part in plan.cancel_unneeded() {
                let queue = self.queues.get_mut(&part).unwrap();
                let index = queue
                    .iter()
                    .position(|contender| *contender == member)
                    .expect("it was in the queue");
                queue.remove(index);
            }
            for part in plan.request_locks() {
                let queue = self.queues.get_mut(&part).unwrap();
                assert!(!queue.contains(&member), "it is in the queue already");
                queue.push(member);
            }
            assert!(!plan.needs_lock());
            for (part, queue) in &mut self.queues {
                if queue.first() == Some(&member) && !plan.held().contains(part) {
                    assert!(plan.grant(part), "the plan should have released it");
                }
                if queue[..] != [member] {
                    plan.recall(part);
                }
            }
        }

        fn releases(&mut self, member: usize, part: &str) {
            if self.plans[member].held().contains(part) {
                self.plans[member].record_release(part);
                assert_eq!(self.queues.get_mut(part).unwrap().remove(0), member);
            }
        }

        /// Gives all members the complete list of members, and lets them release all parts that are
        /// recalled.
        fn settles(&mut self) {
            let all = BTreeSet::from([0, 1, 2]);
            (0..3).for_each(|member| self.sees(member, &all));
            for _ in 0..4 {
                for member in 0..3 {
                    for part in self.plans[member].held().clone() {
                        if self.plans[member].is_recalled(&part) {
                            self.releases(member, &part);
                        }
                    }
                    self.acts(member);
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
            let mut model = Model::new();
            for step in steps {
                match step {
                    Step::Sees(member, others) => model.sees(member, &others),
                    Step::Acts(member) => model.acts(member),
                    Step::Releases(member, part) => model.releases(member, &part.to_string()),
                    Step::LosesAssignment(member) => model.plans[member].clear_assignment(),
                }
                let held = model.plans.iter().map(|plan| plan.held().len()).sum::<usize>();
                let all: BTreeSet<_> =
                    model.plans.iter().flat_map(|plan| plan.held().clone()).collect();
                prop_assert_eq!(held, all.len(), "two members hold a part");

                for plan in &model.plans {
                    let missing = &(&plan.assigned - &plan.held) - &plan.requested;
                    prop_assert_eq!(&plan.missing, &missing);
                    prop_assert_eq!(&plan.unneeded, &(&plan.requested - &plan.assigned));
                }
            }
            model.settles();
            let held = model.plans.each_ref().map(|plan| plan.held().len());
            prop_assert_eq!(held, [2, 2, 1]);
        }
    }

    #[test]
    fn plan_rejects_unneeded_locks() {
        let part: Arc<str> = "a".into();
        let mut plan = Plan::new(BTreeSet::from([Arc::clone(&part)]));
        let alone = Members::from_names(vec!["1-1".into()]);
        plan.divide(Division::RoundRobin, &alone, "1-1");
        assert_eq!(plan.request_locks(), ["a".into()]);
        assert!(plan.request_locks().is_empty() && plan.cancel_unneeded().is_empty());
        plan.clear_assignment();
        assert!(!plan.grant(&part));
        plan.divide(Division::RoundRobin, &alone, "1-1");
        assert!(plan.needs_lock());
        assert!(plan.grant(&part) && !plan.grant(&part));
        assert!(!plan.is_recalled("a") && !plan.needs_lock());
    }

    #[test]
    fn only_an_assignment_to_this_member_undoes_a_recall() {
        let part: Arc<str> = "a".into();
        let mut plan = Plan::new(BTreeSet::from([Arc::clone(&part)]));
        let divide = |plan: &mut Plan, members: &[usize]| {
            let members = Members::from_names(members.iter().copied().map(node).collect());
            plan.divide(Division::RoundRobin, &members, &node(2));
        };
        divide(&mut plan, &[2]);
        assert!(plan.grant(&part));

        for other in [0, 1] {
            divide(&mut plan, &[other, 2]);
            assert!(!plan.is_recalled("a") && plan.kept().contains("a"));
        }

        plan.recall("a");
        divide(&mut plan, &[0, 2]);
        assert!(plan.is_recalled("a") && plan.kept().is_empty());

        divide(&mut plan, &[2]);
        plan.recall("a");
        assert!(!plan.is_recalled("a") && plan.kept().is_empty());
    }
}
