//! Finds the requests with which a program recovers from a fault, and chooses among the second
//! faults at them.

use std::collections::BTreeMap;

use znode::__private::Random;

use super::fault_kind::{FaultKind, Target};

/// The number of requests of one recovery that get second faults. Later ones mostly repeat the
/// program's usual work.
const REQUESTS_MAX: usize = 8;

/// A request that a program has sent in a run.
#[derive(Debug, Clone)]
pub(super) struct Sent {
    pub(super) client: usize,
    pub(super) number: usize,
    /// The result of [`shape`].
    pub(super) shape: String,
    pub(super) request_kind: RequestKind,
    pub(super) phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// A request that opens, resumes or closes a session, or restores its watches or identities.
    /// The client repeats it by itself.
    Session,
    Read,
    Write,
}

/// How a request relates to the first fault of its run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The request is sent before the fault, or into a network that has failed.
    Before,
    AfterOwnFault,
    AfterOthersFault,
}

/// A possible run with two faults.
#[derive(Debug)]
pub(super) struct Pair {
    pub(super) targets: [Target; 2],
    /// The shapes of the request that gets the second fault, and of its client's previous one.
    shapes: [String; 2],
}

impl Sent {
    /// Returns the name of the operation, such as `get_data`.
    pub(super) fn operation(&self) -> &str {
        self.shape.split_once(' ').map_or(&self.shape, |(operation, _paths)| operation)
    }
}

/// Returns a request's description without the numbers and GUIDs in its paths, which differ between
/// runs and between the rounds of a loop.
pub(super) fn shape(description: &str) -> String {
    let mut shape = String::new();
    for part in description.split_inclusive(['/', '-', '_', ' ']) {
        // Words have the letters of hexadecimal digits, too, so a part without a digit stays.
        if part.contains(|c: char| c.is_ascii_digit()) {
            shape.extend(part.chars().filter(|c| !c.is_ascii_hexdigit()));
        } else {
            shape.push_str(part);
        }
    }
    shape
}

/// Returns the pairs that begin with the fault `first`, whose run has sent the requests `faulty`.
pub(super) fn pairs(
    first: Target,
    baseline: &[Sent],
    faulty: &[Sent],
    in_any_program: bool,
) -> Vec<Pair> {
    let mut recovery = recovery_requests(baseline, faulty, in_any_program);
    recovery.truncate(REQUESTS_MAX);

    let mut pairs = Vec::new();
    for (before, sent) in recovery {
        for kind in second_faults(before.request_kind, sent.request_kind) {
            let second = Target { kind, client: sent.client, number: sent.number };
            let shapes = [before.shape.clone(), sent.shape.clone()];
            pairs.push(Pair { targets: [first, second], shapes });
        }
    }
    pairs
}

/// Returns the requests of a recovery, each after its client's previous request. The recovery
/// consists of the requests that the `baseline` run lacks, each with the next one.
fn recovery_requests<'a>(
    baseline: &[Sent],
    faulty: &'a [Sent],
    in_any_program: bool,
) -> Vec<(&'a Sent, &'a Sent)> {
    let mut unmatched = BTreeMap::<_, usize>::new();
    for sent in baseline {
        *unmatched.entry((sent.client, &sent.shape)).or_default() += 1;
    }

    let mut previous = BTreeMap::new();
    let mut recovery = Vec::new();
    for sent in faulty {
        // Each request of the baseline matches only one, so a retry counts as new.
        let count = unmatched.entry((sent.client, &sent.shape)).or_default();
        let is_new = *count == 0;
        *count = count.saturating_sub(1);

        let Some((before, was_new)) = previous.insert(sent.client, (sent, is_new)) else {
            // A client's first request is its handshake, which gets no second fault.
            continue;
        };

        let may_fail = match sent.phase {
            Phase::Before => false,
            Phase::AfterOwnFault => true,
            Phase::AfterOthersFault => in_any_program,
        };
        let is_recovery = is_new || was_new;
        // The client repeats the requests for its session by itself.
        if may_fail && is_recovery && sent.request_kind != RequestKind::Session {
            recovery.push((before, sent));
        }
    }
    recovery
}

/// Returns the second faults for a request, without those that have the same effect as another one.
fn second_faults(before: RequestKind, request_kind: RequestKind) -> Vec<FaultKind> {
    let mut faults = vec![FaultKind::LostRequest];
    // A read whose reply is lost is a lost request.
    if request_kind == RequestKind::Write {
        faults.push(FaultKind::LostReply);
    }
    // A crash leaves other data than an earlier crash only after a write.
    if before == RequestKind::Write {
        faults.push(FaultKind::Crash);
    }
    faults
}

/// Returns at most `limit` pairs, with the simplest faults first. Pairs with the same kinds of
/// faults and the same shapes are similar, and each such group gets a run before any gets another.
pub(super) fn choose(mut pairs: Vec<Pair>, limit: usize, random: &mut Random) -> Vec<[Target; 2]> {
    // The sample of a seed must not depend on the order in which the first faults were tried.
    pairs.sort_by_key(|pair| pair.targets[0]);
    random.shuffle(&mut pairs);

    // The rank of a pair is its position in its group.
    let mut groups = BTreeMap::<_, usize>::new();
    let mut ranked = Vec::new();
    for Pair { targets, shapes } in &pairs {
        let kinds = targets.map(|target| target.kind);
        let count = groups.entry((kinds, shapes)).or_default();
        *count += 1;
        ranked.push((*count, *targets));
    }
    // The sort is stable, so the seed decides among the pairs of one rank.
    ranked.sort_by_key(|(rank, _)| *rank);

    let mut chosen: Vec<_> = ranked.into_iter().take(limit).map(|(_, targets)| targets).collect();
    chosen.sort_unstable();
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Target = Target { kind: FaultKind::LostRequest, client: 0, number: 2 };

    /// Returns the requests of a client, of which those from `FIRST` on follow a fault.
    fn run(requests: &[&str], phase: Phase) -> Vec<Sent> {
        let sent = requests.iter().zip(1..).map(|(description, number)| {
            let request_kind = match description.split(' ').next() {
                Some("connect") => RequestKind::Session,
                Some("exists") => RequestKind::Read,
                _ => RequestKind::Write,
            };
            let phase = if number > FIRST.number { phase } else { Phase::Before };
            Sent { client: 0, number, shape: shape(description), request_kind, phase }
        });
        sent.collect()
    }

    fn seconds(phase: Phase, in_any: bool) -> Vec<String> {
        let baseline = ["connect", "create /a", "create /b", "create /c"];
        let faulty =
            ["connect", "create /a", "connect", "exists /a", "create /a", "create /b", "create /c"];
        let pairs = pairs(FIRST, &run(&baseline, Phase::Before), &run(&faulty, phase), in_any);
        pairs.iter().map(|pair| pair.targets[1].to_string()).collect()
    }

    #[test]
    fn recovery_is_the_new_requests_and_the_next_one() {
        let expected = [
            "lost-request.0.4",
            "lost-request.0.5",
            "lost-reply.0.5",
            "lost-request.0.6",
            "lost-reply.0.6",
            "crash.0.6",
        ];
        assert_eq!(seconds(Phase::AfterOwnFault, false), expected);
        assert_eq!(seconds(Phase::AfterOthersFault, true), expected);
        assert!(seconds(Phase::AfterOthersFault, false).is_empty());
    }

    #[test]
    fn numbers_in_paths_are_no_part_of_a_shape() {
        assert_eq!(shape("delete /a/3f2a-lock-0000000001"), shape("delete /a/b7-lock-0000000012"));
        assert_ne!(shape("delete /a"), shape("delete /b"));
    }

    #[test]
    fn rare_pair_is_chosen_before_a_second_one_of_a_loop() {
        let pair = |number, shape: &str| Pair {
            targets: [FIRST, Target { number, ..FIRST }],
            shapes: ["connect".to_owned(), shape.to_owned()],
        };
        let pairs = (3..100).map(|number| pair(number, "create /n")).chain([pair(100, "delete /")]);
        let chosen = choose(pairs.collect(), 2, &mut Random::new(1));
        assert_eq!((chosen.len(), chosen[1][1].number), (2, 100));
    }
}
