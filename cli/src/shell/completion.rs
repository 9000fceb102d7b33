//! Completes commands, and paths with the nodes that exist.

use std::time::Duration;

use rustyline::completion::Completer;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::validate::Validator;
use rustyline::{Context, Helper};
use tokio::runtime::Handle;
use znode::Client;

use super::text::for_terminal;
use super::usage::COMMANDS;
use super::words::{open_word, quote};

/// The maximum time for which the user waits for the names of nodes.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Completes the word at the cursor when the user presses Tab.
pub(super) struct Completion {
    client: Client,
    runtime: Handle,
}

impl Completion {
    /// Creates the completion for a shell that uses this client. Must be called in the runtime of
    /// the client.
    pub(super) fn new(client: &Client) -> Self {
        Self { client: client.clone(), runtime: Handle::current() }
    }

    /// Returns the names of a node's children. Returns none if they cannot be read.
    fn children(&self, path: &str) -> Vec<String> {
        let read = async { self.client.get_children(path).timeout(READ_TIMEOUT).await };
        self.runtime.block_on(read).unwrap_or_default()
    }
}

impl Completer for Completion {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        cursor: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        let word = open_word(line.get(..cursor).unwrap_or(line));
        let candidates = match word.is_first {
            true => commands(word.text),
            false => paths(word.text, |above| self.children(above)),
        };
        Ok((word.start, candidates))
    }
}

impl Hinter for Completion {
    type Hint = String;
}

impl Highlighter for Completion {}
impl Validator for Completion {}
impl Helper for Completion {}

fn commands(begun: &str) -> Vec<String> {
    let names = COMMANDS.iter().map(|command| command.name);
    names.filter(|name| name.starts_with(begun)).map(|name| format!("{name} ")).collect()
}

/// Returns the paths of the existing nodes that begin with `begun`. `children` returns the names of
/// a node's children.
fn paths(begun: &str, children: impl Fn(&str) -> Vec<String>) -> Vec<String> {
    let path = if begun.is_empty() { "/" } else { begun };
    let Some((parent, begun)) = path.rsplit_once('/') else { return Vec::new() };
    let mut names = children(if parent.is_empty() { "/" } else { parent });
    // Names that would look like others on the terminal have to be typed. A valid name has no
    // control characters, but the terminal must not depend on that.
    names.retain(|name| {
        name.starts_with(begun) && !name.contains(char::is_control) && for_terminal(name) == *name
    });
    names.sort_unstable();
    names.iter().filter_map(|name| quote(&format!("{parent}/{name}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completion_suggests_commands_and_paths() {
        assert_eq!(commands("getA"), ["getAcl ", "getAllChildrenNumber "]);
        assert!(commands("/").is_empty());

        let children = |path: &str| match path {
            "/" => vec!["b".to_owned(), "ab".to_owned(), "a c".to_owned(), "a\u{1b}".to_owned()],
            "/ab" => vec!["x".to_owned(), "\u{202e}y".to_owned()],
            _ => Vec::new(),
        };
        assert_eq!(paths("", children), ["\"/a c\"", "/ab", "/b"]);
        assert_eq!(paths("/a", children), ["\"/a c\"", "/ab"]);
        assert_eq!(paths("/ab/", children), ["/ab/x"]);
        assert!(paths("-s", children).is_empty());
    }
}
