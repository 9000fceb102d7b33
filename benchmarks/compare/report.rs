//! The tables of `BENCHMARKS.md`.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use znode_benchmarks::{Error, Figure};

use crate::page::Part;
use crate::plan::{Goal, Line, Row, Section};
use crate::samples::Samples;

/// The range of a goal, in the heading of a column.
pub(crate) const RANGE: &str = "(target … stretch goal)";

impl Part {
    /// Returns a table with a row for each figure of each workload.
    pub(crate) fn measured(section: &Section, rows: &[Samples]) -> Self {
        let mut part = Self::with_text(section, section.about);
        let subjects = subjects(section);
        let heading = match subjects.first() {
            Some(only) if subjects.len() == 1 => format!("{only} {RANGE}"),
            Some(_) => format!("result {RANGE}"),
            None => String::new(),
        };
        let mut table = String::from("| workload | figure |");
        for column in &section.columns {
            _ = write!(table, " {} |", column.name);
        }
        _ = writeln!(table, " {heading} |");
        _ = writeln!(table, "|---|---|{}", "---|".repeat(section.columns.len() + 1));
        for (row, samples) in section.rows.iter().zip(rows) {
            for line in &row.lines {
                _ = write!(table, "| {} | {} |", row.name, line.figure.unit());
                for column in &section.columns {
                    _ = write!(table, " {} |", cell(samples, column.name, line.figure));
                }
                _ = writeln!(table, " {} |", part.results(row, line, samples, subjects.len() > 1));
            }
        }
        part.paragraph(&table);
        part
    }

    /// Returns the reason why a section could not be measured.
    pub(crate) fn not_measured(section: &Section, error: &Error) -> Self {
        Self::with_text(section, &format!("Not measured: {error}"))
    }

    fn with_text(section: &Section, text: &str) -> Self {
        Self { title: section.title.to_owned(), text: wrapped(text), missed: Vec::new() }
    }

    /// Returns the results for the goals of a figure, and records the missed ones.
    fn results(&mut self, row: &Row, line: &Line, samples: &Samples, with_subject: bool) -> String {
        let mut results = Vec::new();
        for goal in &line.goals {
            let Some(ratio) = samples.ratio(goal, line.figure) else { continue };
            let is_reached = goal.is_reached(ratio, line.figure);
            let shown = if goal.theirs.is_some() { times } else { brief };
            let range = format!("({} … {})", shown(goal.target), shown(goal.stretch));
            let result = shown(ratio);
            let compared = subject(goal);
            if !is_reached {
                let (title, unit) = (&self.title, line.figure.unit());
                let missed = format!("{compared}: {result} {range}");
                self.missed.push(format!("| {title} | {} | {unit} | {missed} |", row.name));
            }
            let result = if is_reached { format!("**{result}**") } else { result };
            let before = if with_subject { format!("{compared}: ") } else { String::new() };
            results.push(format!("{before}{result} {range}"));
        }
        results.join("<br>")
    }
}

/// Returns what the goals of a section are about.
fn subjects(section: &Section) -> BTreeSet<String> {
    let lines = section.rows.iter().flat_map(|row| &row.lines);
    lines.flat_map(|line| &line.goals).map(subject).collect()
}

/// Returns what a goal is about: two programs that are compared, or a program by itself.
fn subject(goal: &Goal) -> String {
    match goal.theirs {
        Some(theirs) => format!("{} vs. {theirs}", goal.ours),
        None => goal.ours.to_owned(),
    }
}

/// Returns the median and the spread of a figure, or nothing if the program does not have it.
fn cell(samples: &Samples, column: &str, figure: Figure) -> String {
    let Some(median) = samples.median(column, figure) else { return String::new() };
    let spread = samples.spread(column, figure).unwrap_or_default();
    format!("{} ±{spread:.0} %", brief(median))
}

fn times(ratio: f64) -> String {
    match ratio {
        10.0.. => format!("{ratio:.0}×"),
        ..1.0 => format!("{ratio:.2}×"),
        _ => format!("{ratio:.1}×"),
    }
}

/// Formats a number with about three digits.
fn brief(value: f64) -> String {
    match value {
        1e6.. => format!("{:.2} M", value / 1e6),
        1e5.. => format!("{:.0}k", value / 1e3),
        1e4.. => format!("{:.1}k", value / 1e3),
        100.0.. => format!("{value:.0}"),
        10.0.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// Breaks a text into lines of at most a hundred columns.
pub(crate) fn wrapped(text: &str) -> String {
    let mut lines = vec![String::new()];
    for word in text.split_whitespace() {
        let line = lines.last_mut().expect("there is a line");
        if line.is_empty() {
            line.push_str(word);
        } else if line.len() + word.len() < 100 {
            _ = write!(line, " {word}");
        } else {
            lines.push(word.to_owned());
        }
    }
    lines.join("\n")
}
