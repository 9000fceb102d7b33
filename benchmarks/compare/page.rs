//! The place of the results in `BENCHMARKS.md`: its sections, and the summary of their goals.

use std::fs;

use znode_benchmarks::Error;

use crate::report::{RANGE, wrapped};

/// The results are written between these lines of the file.
const BEGIN: &str = "<!-- written by `compare`: begin -->";
const END: &str = "<!-- written by `compare`: end -->";

/// The beginning of a section's heading.
const HEADING: &str = "\n### ";

/// The title of the summary.
const GOALS: &str = "Goals";

/// The results of all sections, in Markdown.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Page {
    /// The description of the machine, the programs and the options.
    pub(crate) circumstances: String,
    parts: Vec<Part>,
}

/// The results of one section.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) title: String,
    /// The text below the heading. Only results that have reached their targets are in bold.
    pub(crate) text: String,
    /// The missed goals, as rows of the summary's table.
    pub(crate) missed: Vec<String>,
}

impl Page {
    /// Reads the results that a file contains.
    pub(crate) fn read(path: &str) -> Result<Self, Error> {
        let file = fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
        let [_, results, _] = split(path, &file)?;
        Ok(Self::parse(results))
    }

    fn parse(results: &str) -> Self {
        let mut sections = results.split(HEADING);
        let circumstances = sections.next().unwrap_or_default().trim().to_owned();
        let sections: Vec<_> = sections.filter_map(|section| section.split_once('\n')).collect();
        let summary = sections.iter().find(|(title, _)| *title == GOALS).map_or("", |it| it.1);
        let part = |&(title, text): &(&str, &str)| {
            let start = format!("| {title} |");
            let missed = summary.lines().filter(|row| row.starts_with(&start)).map(str::to_owned);
            Part { title: title.to_owned(), text: text.trim().to_owned(), missed: missed.collect() }
        };
        let parts = sections.iter().filter(|(title, _)| *title != GOALS).map(part).collect();
        Self { circumstances, parts }
    }

    /// Replaces the section with the same title. If there is none, adds the section at the end.
    pub(crate) fn set(&mut self, part: Part) {
        match self.parts.iter_mut().find(|old| old.title == part.title) {
            Some(old) => *old = part,
            None => self.parts.push(part),
        }
    }

    /// Returns all sections, and a summary of their goals.
    pub(crate) fn text(&self) -> String {
        let mut text = format!("{}\n", self.circumstances);
        for part in &self.parts {
            text += &format!("{HEADING}{}\n\n{}\n", part.title, part.text);
        }
        let reached: usize =
            self.parts.iter().map(|part| part.text.matches("**").count() / 2).sum();
        let missed: Vec<&str> =
            self.parts.iter().flat_map(|part| &part.missed).map(String::as_str).collect();
        let all = reached + missed.len();
        let sum =
            wrapped(&format!("The results have reached the targets of {reached} of {all} goals."));
        text += &format!("{HEADING}{GOALS}\n\n{sum}\n");
        if !missed.is_empty() {
            let head = format!("| section | workload | figure | missed goal {RANGE} |");
            text += &format!("\n{head}\n|---|---|---|---|\n{}\n", missed.join("\n"));
        }
        text
    }

    /// Writes the results to their place in a file, and replaces the old ones.
    pub(crate) fn write(&self, path: &str) -> Result<(), Error> {
        let old = fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
        let [before, _, after] = split(path, &old)?;
        fs::write(path, format!("{before}{BEGIN}\n\n{}\n{END}{after}", self.text()))?;
        Ok(())
    }
}

impl Part {
    /// Adds a paragraph, unless it is empty.
    pub(crate) fn paragraph(&mut self, text: &str) {
        if !text.is_empty() && !self.text.is_empty() {
            self.text.push_str("\n\n");
        }
        self.text.push_str(text.trim_end());
    }
}

/// Returns the text of a file before the results, the results, and the text after them.
fn split<'a>(path: &str, file: &'a str) -> Result<[&'a str; 3], Error> {
    let parts = file.split_once(BEGIN).and_then(|(before, rest)| {
        let (results, after) = rest.split_once(END)?;
        Some([before, results, after])
    });
    let no_place = || format!("{path} has no place for the results between {BEGIN} and {END}");
    Ok(parts.ok_or_else(no_place)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(title: &str, text: &str, missed: &[&str]) -> Part {
        let missed = missed.iter().map(|goal| format!("| {title} | {goal} |")).collect();
        Part { title: title.to_owned(), text: text.to_owned(), missed }
    }

    #[test]
    fn new_results_of_a_section_keep_the_other_sections_and_their_goals() {
        let mut page = Page { circumstances: "- a machine".to_owned(), parts: Vec::new() };
        page.set(part("Locks", "| 0.8× |", &["slow lock"]));
        page.set(part("Locks and queues", "| **2×** | 0.5× |", &["slow queue"]));
        let mut read = Page::parse(&page.text());
        assert_eq!(read, page);

        read.set(part("Locks", "| **0.9×** |", &[]));
        let text = read.text();
        assert!(text.contains("the targets of 2 of 3 goals"), "{text}");
        assert!(text.contains("slow queue") && !text.contains("slow lock"), "{text}");
        assert!(text.starts_with("- a machine\n\n### Locks\n\n| **0.9×** |\n\n### Locks and"));
    }
}
