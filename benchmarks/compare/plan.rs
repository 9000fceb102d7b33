//! The parts of a comparison: sections, columns, rows, figures and goals.

use znode_benchmarks::Figure;

use crate::run::Program;
use crate::servers::Kind;

/// Workloads that are compared in the same columns.
pub(crate) struct Section {
    /// The name on the command line.
    pub(crate) key: &'static str,
    pub(crate) title: &'static str,
    pub(crate) about: &'static str,
    /// Whether each workload gets new servers, and runs in one round. This is for workloads that
    /// let the memory of the servers grow.
    pub(crate) fresh: bool,
    /// Whether one round is enough, because the results are counted and not measured.
    pub(crate) once: bool,
    pub(crate) columns: Vec<Column>,
    pub(crate) rows: Vec<Row>,
}

/// A program, with a server if it needs one.
pub(crate) struct Column {
    pub(crate) name: &'static str,
    pub(crate) program: Program,
    pub(crate) server: Option<Kind>,
    /// The number of nodes in the tree, if it differs between the columns.
    pub(crate) nodes: Option<u32>,
    /// The side whose system calls are counted, which takes time.
    pub(crate) calls: Option<Side>,
}

/// One side of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Client,
    Server,
}

impl Column {
    pub(crate) fn on(name: &'static str, program: Program, server: Kind) -> Self {
        Self { server: Some(server), ..Self::alone(name, program) }
    }

    /// Returns a column for a program that needs no server, or starts its own.
    pub(crate) fn alone(name: &'static str, program: Program) -> Self {
        Self { name, program, server: None, nodes: None, calls: None }
    }

    /// Returns whether the program of this column can run a workload. For example, a server with
    /// constant replies never notifies a watcher.
    pub(crate) fn does(&self, row: &Row) -> bool {
        // The other clients send several requests in one session only.
        let has_sessions = row.mode != "get" || row.sessions == 1;
        self.program.does(row.mode)
            && (self.server != Some(Kind::Constant) || row.mode != "fan-out")
            && (has_sessions || !matches!(self.program, Program::Peer(_)))
    }
}

/// A workload.
pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) mode: &'static str,
    pub(crate) sessions: u32,
    pub(crate) depth: u32,
    /// The number of nodes, unless the command line decides.
    pub(crate) nodes: Option<u32>,
    /// The number of seconds, unless the command line decides.
    pub(crate) seconds: Option<f64>,
    /// Additional options for our load generator.
    pub(crate) options: &'static [&'static str],
    /// By which factor this workload has more rounds than others. It is higher if the results of
    /// the programs are close to each other.
    pub(crate) times: usize,
    /// A higher factor for only the floor and the program that is compared with it.
    pub(crate) times_beside_floor: usize,
    pub(crate) lines: Vec<Line>,
}

impl Row {
    /// Returns by which factor a column has more rounds than usual in this workload.
    pub(crate) fn times_of(&self, column: &str) -> usize {
        let mut goals = self.lines.iter().flat_map(|line| &line.goals);
        let is_compared =
            |goal: &Goal| goal.theirs == Some(FLOOR) && [goal.ours, FLOOR].contains(&column);
        if goals.any(is_compared) { self.times.max(self.times_beside_floor) } else { self.times }
    }
}

/// A figure of a workload, with its goals.
pub(crate) struct Line {
    pub(crate) figure: Figure,
    pub(crate) goals: Vec<Goal>,
}

/// A goal for a column: a target, and a stretch goal.
pub(crate) struct Goal {
    pub(crate) ours: &'static str,
    /// The column with which ours is compared: `target` and `stretch` are ratios. `None` if they
    /// are values of the figure itself.
    pub(crate) theirs: Option<&'static str>,
    pub(crate) target: f64,
    pub(crate) stretch: f64,
}

/// The best column of another client or server. This is neither znode's nor a floor.
pub(crate) const BEST: &str = "the best other";

/// The column of a bare program that does the same and nothing else. It shows what is possible on
/// the machine. A figure that is compared with it is not also compared with a multiple of another
/// program's figure that may be impossible.
pub(crate) const FLOOR: &str = "floor";
pub(crate) const FLOOR_ONE: &str = "floor, one thread";

/// The option of our load generator that awaits each reply in a task of its own. Other clients in
/// Rust do the same in a workload with this option.
pub(crate) const IN_TASKS: &str = "--tasks";

pub(crate) fn row(
    (name, mode, sessions, depth): (&'static str, &'static str, u32, u32),
    lines: impl Into<Vec<Line>>,
) -> Row {
    let lines = lines.into();
    Row {
        name,
        mode,
        sessions,
        depth,
        nodes: None,
        seconds: None,
        options: &[],
        times: 1,
        times_beside_floor: 1,
        lines,
    }
}

/// Returns the workload with twice as many rounds. This is for programs that wait for each other
/// all the time: the scheduler can change their medians by more than the programs differ.
pub(crate) fn close(row: Row) -> Row {
    Row { times: 2, ..row }
}

/// Returns the workload with ten times as many rounds for the floor and the program that is
/// compared with it. These two differ by a few percent, and single rounds by a third.
pub(crate) fn beside_floor(row: Row) -> Row {
    Row { times_beside_floor: 10, ..row }
}

pub(crate) fn line(figure: Figure, goals: impl Into<Vec<Goal>>) -> Line {
    Line { figure, goals: goals.into() }
}

pub(crate) fn goal(ours: &'static str, theirs: &'static str, target: f64, stretch: f64) -> Goal {
    Goal { ours, theirs: Some(theirs), target, stretch }
}

/// Returns a figure with a goal for its own value.
pub(crate) fn alone(figure: Figure, ours: &'static str, target: f64, stretch: f64) -> Line {
    line(figure, [Goal { ours, theirs: None, target, stretch }])
}
