//! Prints the medians of all rounds with all servers, as text or as JSON.

use znode_benchmarks::Figure;

use crate::figures::Figures;
use crate::options::Options;

/// The rounds of each server.
#[derive(Debug)]
pub(crate) struct Table {
    rows: Vec<(String, Vec<Figures>)>,
}

impl Table {
    pub(crate) fn new(names: impl IntoIterator<Item = String>) -> Self {
        Self { rows: names.into_iter().map(|name| (name, Vec::new())).collect() }
    }

    pub(crate) fn add(&mut self, row: usize, figures: Figures) {
        self.rows[row].1.push(figures);
    }

    /// Prints the median of each figure as text, with the ratio to the last server, or as JSON.
    pub(crate) fn print(&self, options: &Options) {
        if options.json {
            self.print_json();
        } else {
            println!("{}", options.describe());
            self.print_text();
        }
    }

    fn print_text(&self) {
        let is_known =
            |figure: &Figure| self.rows.iter().any(|(_, rounds)| median(rounds, *figure).is_some());
        let figures: Vec<Figure> = Figure::ALL.into_iter().filter(is_known).collect();

        print!("{:<24}", "server");
        for figure in &figures {
            print!(" {:>12}", figure.unit());
        }
        println!(" {:>8}", "ratio");

        let per_second = |rounds: &[Figures]| median(rounds, Figure::PerSecond).unwrap_or(f64::NAN);
        let reference = self.rows.last().map_or(f64::NAN, |(_, last)| per_second(last));
        for (name, rounds) in &self.rows {
            print!("{name:<24}");
            for figure in &figures {
                let width = figure.unit().chars().count().max(12);
                let digits = figure.digits();
                match median(rounds, *figure) {
                    Some(value) => print!(" {value:>width$.digits$}"),
                    None => print!(" {:>width$}", ""),
                }
            }
            println!(" {:>7.2}x", per_second(rounds) / reference);
        }
    }

    fn print_json(&self) {
        for (name, rounds) in &self.rows {
            let figures = Figure::ALL.into_iter().filter_map(|figure| {
                let key = figure.key();
                let digits = figure.digits();
                Some(format!(",\"{key}\":{:.digits$}", median(rounds, figure)?))
            });
            let figures: String = figures.collect();
            println!("{{\"server\":{name:?},\"rounds\":{}{figures}}}", rounds.len());
        }
    }
}

/// Returns the median of a figure from all rounds that have it.
fn median(rounds: &[Figures], figure: Figure) -> Option<f64> {
    let mut values: Vec<f64> = rounds.iter().filter_map(|round| round.of(figure)).collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}
