//! Compares two servers with a stream, and finds the shortest stream for which they differ.

use std::collections::BTreeMap;
use std::fmt;
use std::thread;
use std::time::{SystemTime, UNIX_EPOCH};

use super::drive::{SILENT, Side, Transcript, play};
use super::plan::{Action, ROOT};

/// How often a stream may be repeated to remove actions, and then to remove requests.
const TRIES_MAX: usize = 300;

/// The two servers that are compared.
pub(crate) struct Pair {
    theirs: String,
    ours: String,
    /// The number of the last run. It makes the root of each run unique.
    runs: u64,
    /// How many replies, events and ends of connections were compared.
    compared: usize,
    /// How often each error was returned.
    errors: BTreeMap<String, usize>,
}

/// The first difference between two transcripts.
#[derive(Clone)]
pub(crate) struct Difference {
    /// The index of the action. The end of the stream has the index after the last action.
    at: usize,
    theirs: Vec<String>,
    ours: Vec<String>,
}

/// A short stream that still shows a difference.
pub(crate) struct Shrunk {
    actions: Vec<Action>,
    difference: Difference,
}

impl Pair {
    #[expect(clippy::disallowed_methods, reason = "names must differ from those of earlier runs")]
    pub(crate) fn new(theirs: String, ours: String) -> Self {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        Self {
            theirs,
            ours,
            runs: u64::try_from(since_1970.as_micros()).unwrap(),
            compared: 0,
            errors: BTreeMap::new(),
        }
    }

    /// Sends a stream to both servers, and returns the first difference.
    pub(crate) fn compare(&mut self, actions: &[Action]) -> Option<Difference> {
        self.runs += 1;
        let root = root(self.runs);
        let (theirs, ours) = thread::scope(|scope| {
            let theirs = scope.spawn(|| play(Side::Apache, &self.theirs, &root, actions));
            let ours = play(Side::Ours, &self.ours, &root, actions);
            (theirs.join().unwrap(), ours)
        });
        for line in theirs.iter().flatten() {
            self.compared += 1;
            let error = line.split(" error ").nth(1).and_then(|rest| rest.split(' ').next());
            if let Some(error) = error {
                *self.errors.entry(error.to_owned()).or_default() += 1;
            }
        }
        difference(theirs, ours)
    }

    /// Removes all actions after the difference, and then the actions and requests without which
    /// there is still a difference.
    pub(crate) fn shrink(&mut self, actions: &[Action], difference: &Difference) -> Shrunk {
        let actions = actions[..actions.len().min(difference.at + 1)].to_vec();
        let mut shortest = Shrunk { actions, difference: difference.clone() };
        // Each repetition would wait for the missing frame again.
        if difference.theirs.iter().chain(&difference.ours).any(|line| line.ends_with(SILENT)) {
            return shortest;
        }
        let mut tries = TRIES_MAX;
        self.remove_chunks(&mut shortest, &mut tries, |actions| {
            let count = actions.len();
            Some((actions, count))
        });
        tries = TRIES_MAX;
        for at in (0..shortest.actions.len()).rev() {
            self.remove_chunks(&mut shortest, &mut tries, |actions| {
                actions.get_mut(at)?.kind.removable()
            });
        }
        shortest
    }

    /// Removes ever smaller chunks from a list in the stream, if a difference remains. `list`
    /// returns that list, and how many of its first items may be removed.
    fn remove_chunks<T>(
        &mut self,
        shortest: &mut Shrunk,
        tries: &mut usize,
        list: impl Fn(&mut Vec<Action>) -> Option<(&mut Vec<T>, usize)>,
    ) {
        let mut chunk = list(&mut shortest.actions).map_or(0, |(_, count)| count.div_ceil(2));
        let mut at = 0;
        while chunk > 0 && *tries > 0 {
            let mut actions = shortest.actions.clone();
            let Some((items, count)) = list(&mut actions) else { return };
            items.drain(at.min(count)..(at + chunk).min(count));
            if at >= count || items.is_empty() {
                (chunk, at) = (chunk / 2, 0);
                continue;
            }
            *tries -= 1;
            match self.compare(&actions) {
                Some(difference) => {
                    actions.truncate(difference.at + 1);
                    *shortest = Shrunk { actions, difference };
                }
                None => at += chunk,
            }
        }
    }
}

/// Returns the node below which a run creates its nodes.
pub(crate) fn root(run: u64) -> String {
    let width = ROOT.len() - 2;
    format!("/d{:0width$x}", run & 0xfff_ffff_ffff)
}

fn difference(theirs: Transcript, ours: Transcript) -> Option<Difference> {
    let pairs = theirs.into_iter().zip(ours).enumerate();
    let mut different = pairs.filter(|(_, (theirs, ours))| theirs != ours);
    different.next().map(|(at, (theirs, ours))| Difference { at, theirs, ours })
}

impl fmt::Display for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { compared, errors, .. } = self;
        write!(f, "{compared} answers, events and ends of connections; by error: {errors:?}")
    }
}

impl fmt::Display for Shrunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for action in &self.actions {
            writeln!(f, "{} {}", action.slot, action.kind)?;
        }
        writeln!(f, "--- theirs\n{}", self.difference.theirs.join("\n"))?;
        writeln!(f, "--- ours\n{}", self.difference.ours.join("\n"))
    }
}
