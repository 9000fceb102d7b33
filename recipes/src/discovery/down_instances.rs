//! Skips instances for a while after repeated errors. This file is sans-IO.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use znode::Zxid;

use super::instance::ServiceInstance;

/// The default number of errors after which an instance is skipped.
const ERRORS_MAX: u32 = 2;
/// The default time for which an instance is skipped.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The instances of a service that have failed recently, and how often each has failed.
#[derive(Debug)]
pub(super) struct DownInstances {
    errors_max: u32,
    timeout: Duration,
    /// The failing instances by the names of their nodes.
    failing: BTreeMap<String, ErrorCount>,
}

#[derive(Debug, Clone, Copy)]
struct ErrorCount {
    /// The registration to which the errors belong: the `czxid` of the instance's node.
    registration: Zxid,
    errors: u32,
    /// The time of the most recent error that was counted.
    last_error_at: Instant,
}

/// An instance of a service, and its weight in the choice of the next instance.
pub(super) type WeightedInstance<'a> = (&'a Arc<ServiceInstance>, u32);

impl Default for DownInstances {
    fn default() -> Self {
        Self::new(ERRORS_MAX, TIMEOUT)
    }
}

impl DownInstances {
    /// Creates an empty list. An instance is skipped for `timeout` after `errors_max` errors. Two
    /// errors that are farther apart than `timeout` are not added up.
    pub(super) fn new(errors_max: u32, timeout: Duration) -> Self {
        Self { errors_max, timeout, failing: BTreeMap::new() }
    }

    /// Counts an error of an instance. If the instance has registered again, the errors of its
    /// former registration do not count any more.
    pub(super) fn record_error(&mut self, instance: &ServiceInstance, now: Instant) {
        self.failing.retain(|_, count| now.duration_since(count.last_error_at) < self.timeout);

        let registration = instance.origin.czxid;
        let no_errors = ErrorCount { registration, errors: 0, last_error_at: now };
        let count = self.failing.entry(instance.origin.node.clone()).or_insert(no_errors);
        if count.registration < registration {
            // The instance has registered again.
            *count = no_errors;
        } else if count.registration > registration {
            // A request to a former registration has failed late.
            return;
        }

        // Requests that were in flight when the instance was first skipped fail for the same
        // reason, so they do not prolong the time for which it is skipped.
        if count.errors < self.errors_max {
            count.last_error_at = now;
        }
        count.errors = count.errors.saturating_add(1);
    }

    /// Returns the instances from which the next one is chosen: those that are not skipped. If all
    /// are skipped, returns all. They have probably failed for a common reason, and a single one
    /// could not serve all requests when that has passed.
    pub(super) fn candidates<'a>(
        &self,
        instances: impl Iterator<Item = WeightedInstance<'a>>,
        now: Instant,
    ) -> Vec<WeightedInstance<'a>> {
        let (down, up): (Vec<_>, Vec<_>) =
            instances.partition(|(instance, _)| self.is_down(instance, now));
        if up.is_empty() { down } else { up }
    }

    pub(super) fn is_down(&self, instance: &ServiceInstance, now: Instant) -> bool {
        self.failing.get(&instance.origin.node).is_some_and(|failing| {
            failing.registration == instance.origin.czxid
                && failing.errors >= self.errors_max
                && now.duration_since(failing.last_error_at) < self.timeout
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
        let candidates = down.candidates(all.iter().map(|instance| (*instance, 1)), now);
        candidates.iter().map(|(instance, _)| instance.id.as_str()).collect()
    }

    #[test]
    fn instance_is_skipped_for_30_s_after_two_errors_within_30_s() {
        let (mut down, start) = (DownInstances::default(), now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let (a, b) = (registered("a", 1), registered("b", 2));
        down.record_error(&a, at(0));
        assert_eq!(candidates(&down, &[&a, &b], at(0)), "ab");
        // The first is forgotten by then.
        down.record_error(&a, at(30));
        assert_eq!(candidates(&down, &[&a, &b], at(30)), "ab");
        down.record_error(&a, at(59));
        down.record_error(&a, at(70));
        assert_eq!(candidates(&down, &[&a, &b], at(88)), "b");
        assert_eq!(candidates(&down, &[&a, &b], at(89)), "ab");
        // The count begins again.
        down.record_error(&a, at(89));
        assert_eq!(candidates(&down, &[&a, &b], at(89)), "ab");
        assert_eq!(down.failing.len(), 1);
    }

    #[test]
    fn new_registration_clears_the_errors_of_an_instance() {
        let (mut down, now) = (DownInstances::default(), now());
        let (before, after, other) = (registered("a", 1), registered("a", 3), registered("b", 2));
        down.record_error(&before, now);
        down.record_error(&before, now);
        assert_eq!(candidates(&down, &[&before, &other], now), "b");
        assert_eq!(candidates(&down, &[&after, &other], now), "ab");
        down.record_error(&after, now);
        // A request to the former registration has failed late.
        down.record_error(&before, now);
        assert_eq!(candidates(&down, &[&after, &other], now), "ab");
        down.record_error(&after, now);
        assert_eq!(candidates(&down, &[&after, &other], now), "b");
    }

    #[test]
    fn all_instances_are_candidates_if_all_are_skipped() {
        let mut down = DownInstances::default();
        let first = registered("a", 1);
        let second = registered("b", 2);
        let now = now();
        for failing in [&first, &first, &first, &second, &second] {
            down.record_error(failing, now);
        }
        assert_eq!(candidates(&down, &[&first, &second], now), "ab");
        assert_eq!(candidates(&down, &[], now), "");
    }
}
