//! Skips instances for a while after repeated errors. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use znode::Zxid;

use super::instance::ServiceInstance;

/// The default number of errors after which an instance is skipped.
const ERRORS_MAX: u32 = 2;
/// The default time for which an instance is skipped.
const TIME: Duration = Duration::from_secs(30);

/// The instances of a service that have failed recently, and how often each has failed.
#[derive(Debug)]
pub(super) struct DownInstances {
    errors_max: u32,
    time: Duration,
    /// The failing instances by the names of their nodes.
    failing: BTreeMap<String, ErrorCount>,
}

#[derive(Debug)]
struct ErrorCount {
    /// The registration to which the errors belong: the transaction that has created the instance's
    /// node.
    registration: Zxid,
    errors: u32,
    /// The time of the most recent error that was counted.
    since: Instant,
}

/// An instance of a service, and its weight in the choice of the next instance.
pub(super) type WeightedInstance<'a> = (&'a Arc<ServiceInstance>, u32);

impl Default for DownInstances {
    fn default() -> Self {
        Self::new(ERRORS_MAX, TIME)
    }
}

impl DownInstances {
    /// Creates an empty list. An instance is skipped for `time` after `errors_max` errors. Two
    /// errors that are further apart than `time` are not added up.
    pub(super) fn new(errors_max: u32, time: Duration) -> Self {
        Self { errors_max, time, failing: BTreeMap::new() }
    }

    /// Counts an error of an instance. If the instance has registered again, the errors of its
    /// former registration do not count any more.
    pub(super) fn note(&mut self, instance: &ServiceInstance, now: Instant) {
        let (errors_max, time) = (self.errors_max, self.time);
        self.failing.retain(|_, failing| now.duration_since(failing.since) < time);
        let registration = instance.origin.czxid;
        let new = || ErrorCount { registration, errors: 0, since: now };
        let failing = self.failing.entry(instance.origin.node.clone()).or_insert_with(new);
        if failing.registration < registration {
            *failing = new();
        }
        if failing.registration > registration {
            return;
        }
        // Requests that were under way when the instance was first skipped fail for the same
        // reason, so they do not prolong the time for which it is skipped.
        if failing.errors < errors_max {
            failing.since = now;
        }
        failing.errors = failing.errors.saturating_add(1);
    }

    /// Returns the instances from which the next one is chosen: those that are not skipped. If all
    /// are skipped, returns all. They have probably failed for a common reason, and a single one
    /// could not serve all requests when that has passed.
    pub(super) fn candidates<'a>(
        &self,
        instances: impl Iterator<Item = WeightedInstance<'a>>,
        now: Instant,
    ) -> Vec<WeightedInstance<'a>> {
        let (down, up): (Vec<_>, Vec<_>) = instances.partition(|(it, _)| self.is_down(it, now));
        if up.is_empty() { down } else { up }
    }

    pub(super) fn is_down(&self, instance: &ServiceInstance, now: Instant) -> bool {
        self.failing.get(&instance.origin.node).is_some_and(|failing| {
            failing.registration == instance.origin.czxid
                && failing.errors >= self.errors_max
                && now.duration_since(failing.since) < self.time
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::instance::Origin;
    use crate::support::runtime::now;

    fn registered(id: &str, czxid: i64) -> Arc<ServiceInstance> {
        let instance = ServiceInstance::new("billing", id);
        let origin = Origin { node: id.to_owned(), czxid: Zxid(czxid) };
        Arc::new(ServiceInstance { origin, ..instance })
    }

    /// Returns the ids of the instances from which the next one is chosen.
    fn candidates(down: &DownInstances, all: &[&Arc<ServiceInstance>], now: Instant) -> String {
        let candidates = down.candidates(all.iter().map(|it| (*it, 1)), now);
        candidates.iter().map(|(it, _)| it.id.as_str()).collect()
    }

    #[test]
    fn instance_is_skipped_for_30_s_after_two_errors_within_30_s() {
        let (mut down, start) = (DownInstances::default(), now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let (a, b) = (registered("a", 1), registered("b", 2));
        down.note(&a, at(0));
        assert_eq!(candidates(&down, &[&a, &b], at(0)), "ab");
        // The first is forgotten by then.
        down.note(&a, at(30));
        assert_eq!(candidates(&down, &[&a, &b], at(30)), "ab");
        down.note(&a, at(59));
        down.note(&a, at(70));
        assert_eq!(candidates(&down, &[&a, &b], at(88)), "b");
        assert_eq!(candidates(&down, &[&a, &b], at(89)), "ab");
        // The count begins again.
        down.note(&a, at(89));
        assert_eq!(candidates(&down, &[&a, &b], at(89)), "ab");
        assert_eq!(down.failing.len(), 1);
    }

    #[test]
    fn new_registration_clears_the_errors_of_an_instance() {
        let (mut down, now) = (DownInstances::default(), now());
        let (before, after, other) = (registered("a", 1), registered("a", 3), registered("b", 2));
        down.note(&before, now);
        down.note(&before, now);
        assert_eq!(candidates(&down, &[&before, &other], now), "b");
        assert_eq!(candidates(&down, &[&after, &other], now), "ab");
        down.note(&after, now);
        // A request to the former registration has failed late.
        down.note(&before, now);
        assert_eq!(candidates(&down, &[&after, &other], now), "ab");
        down.note(&after, now);
        assert_eq!(candidates(&down, &[&after, &other], now), "b");
    }

    #[test]
    fn all_instances_are_candidates_if_all_are_skipped() {
        let mut down = DownInstances::default();
        let first = registered("a", 1);
        let second = registered("b", 2);
        let now = now();
        for failing in [&first, &first, &first, &second, &second] {
            down.note(failing, now);
        }
        assert_eq!(candidates(&down, &[&first, &second], now), "ab");
        assert_eq!(candidates(&down, &[], now), "");
    }
}
