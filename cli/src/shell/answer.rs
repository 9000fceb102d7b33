//! The answers of commands, for people and for programs.

use serde_json::{Value, json};
use znode::Stat;

use super::text::one_line;
use crate::output::format_time;

/// The answer of the shell to a command.
#[derive(Debug)]
pub(super) struct Answer {
    /// The data of a node. It is written as it is, and before the text.
    pub(super) data: Option<Vec<u8>>,
    /// The result as lines of text, for people.
    pub(super) text: String,
    /// The same result as JSON, for programs. Null if the command has written its result itself.
    pub(super) value: Value,
    /// Warnings for the user.
    pub(super) notes: Vec<String>,
}

impl Answer {
    pub(super) fn new(text: impl Into<String>, value: Value) -> Self {
        Self { data: None, text: text.into(), value, notes: Vec::new() }
    }

    /// Returns the answer of a command without a result.
    pub(super) fn done() -> Self {
        Self::new("", json!({}))
    }

    /// Returns the answer of a command that has written its result itself.
    pub(super) fn written() -> Self {
        Self::new("", Value::Null)
    }

    /// Returns an answer with the same text for people and for programs. Programs get the text
    /// under this key.
    pub(super) fn text(text: impl Into<String>, key: &str) -> Self {
        let text = text.into();
        let value = json!({ key: &text });
        Self::new(text, value)
    }

    /// Returns an answer with a sorted list of names.
    pub(super) fn names(mut names: Vec<String>) -> Self {
        names.sort_unstable();
        let text = format!("[{}]", names.join(", "));
        Self::new(one_line(&text), json!({ "names": names }))
    }

    /// Returns an answer with the data of a node.
    pub(super) fn data(data: Vec<u8>, value: Value) -> Self {
        Self { data: Some(data), ..Self::new("", value) }
    }

    /// Adds the metadata of a node to the answer, if there is any.
    pub(super) fn with(mut self, stat: Option<&Stat>) -> Self {
        for (key, (text, value)) in stat.into_iter().flat_map(stat_fields) {
            if !self.text.is_empty() {
                self.text.push('\n');
            }
            self.text.push_str(&format!("{key} = {text}"));
            if let Value::Object(fields) = &mut self.value {
                fields.insert(key.to_owned(), value);
            }
        }
        self
    }
}

/// Returns the metadata of a node: for each value its name in `zkCli`, the value as text, and the
/// value as JSON.
fn stat_fields(stat: &Stat) -> [(&'static str, (String, Value)); 11] {
    let hex = |text: String| (text.clone(), json!(text));
    let time = |ms: i64| (format_time(ms, "%a %b %d %T UTC %Y"), json!(ms));
    let number = |number: i32| (number.to_string(), json!(number));
    [
        ("cZxid", hex(stat.czxid.to_string())),
        ("ctime", time(stat.ctime)),
        ("mZxid", hex(stat.mzxid.to_string())),
        ("mtime", time(stat.mtime)),
        ("pZxid", hex(stat.pzxid.to_string())),
        ("cversion", number(stat.cversion)),
        ("dataVersion", number(stat.version.0)),
        ("aclVersion", number(stat.aversion.0)),
        ("ephemeralOwner", hex(stat.ephemeral_owner.to_string())),
        ("dataLength", number(stat.data_length)),
        ("numChildren", number(stat.num_children)),
    ]
}
