//! The order in which an instance of a `ColdStandby` tries the jobs. Sans-IO.

use std::collections::VecDeque;

/// Chooses the next job to try, in all searches of one session.
#[derive(Debug, Default)]
pub(super) struct JobOrder {
    /// The name of the job that was acquired last.
    last_job: String,
    /// The names of the jobs that the current search has not tried yet, the next one first.
    untried: VecDeque<String>,
    /// The number of jobs that were tried in this session, since the last search that found none.
    tries: u64,
}

impl JobOrder {
    /// Begins a search of the jobs with these sorted names.
    pub(super) fn begin_search(&mut self, names: Vec<String>) {
        // Round-robin: begin after the job that was acquired last, so that each job has its turn.
        let start = names.partition_point(|name| *name <= self.last_job);
        self.untried = names.into();
        self.untried.rotate_left(start);
    }

    /// Returns the name of the next job to try, or `None` if this search has tried all.
    pub(super) fn next_job(&mut self) -> Option<String> {
        let Some(name) = self.untried.pop_front() else {
            self.tries = 0;
            return None;
        };
        self.tries += 1;
        Some(name)
    }

    /// Records that another instance has the job that was tried last.
    ///
    /// Instances that start together, or that one event wakes, all try the same job first. If they
    /// went on in the same order, they would race for each further job, too. So they go on at
    /// random places.
    pub(super) fn record_taken(&mut self, random: impl FnOnce() -> u64) {
        if self.tries == 1 && !self.untried.is_empty() {
            let place = random() % self.untried.len() as u64;
            self.untried.rotate_left(usize::try_from(place).unwrap_or_default());
        }
    }

    /// Records that this instance has acquired a job, which ends the search.
    pub(super) fn record_acquired(&mut self, name: String) {
        self.last_job = name;
        self.untried = VecDeque::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the jobs that a search tries, up to the first one that is `free`.
    fn search(order: &mut JobOrder, free: &str, random: u64) -> String {
        order.begin_search("abcde".chars().map(String::from).collect());
        let mut tried = String::new();
        while let Some(name) = order.next_job() {
            tried.push_str(&name);
            if free.contains(&name) {
                order.record_acquired(name);
                break;
            }
            order.record_taken(|| random);
        }
        tried
    }

    #[test]
    fn lone_instance_takes_the_jobs_in_the_order_of_their_names() {
        let mut order = JobOrder::default();
        let tried: String = (0..7).map(|random| search(&mut order, "abcde", random)).collect();
        assert_eq!(tried, "abcdeab");
    }

    #[test]
    fn search_goes_on_at_a_random_place_and_still_tries_each_job() {
        for (random, tried) in [(0, "abcde"), (1, "acdeb"), (2, "adebc"), (7, "aebcd")] {
            assert_eq!(search(&mut JobOrder::default(), "", random), tried);
        }
    }

    #[test]
    fn search_after_an_acquisition_makes_no_jump() {
        let mut order = JobOrder::default();
        order.begin_search(Vec::new());
        assert_eq!(order.next_job(), None);

        assert_eq!(search(&mut order, "d", 2), "ad");
        assert_eq!(search(&mut order, "", 2), "eabcd");
    }

    #[test]
    fn search_after_a_fruitless_one_goes_on_at_a_random_place() {
        let mut order = JobOrder::default();
        assert_eq!(search(&mut order, "", 0), "abcde");
        assert_eq!(search(&mut order, "", 2), "adebc");
        assert_eq!(search(&mut order, "e", 3), "ae");
    }
}
