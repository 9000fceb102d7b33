//! The lines of one file that describe the members of an ensemble: `server.N`, `group.N`,
//! `weight.N`.
//!
//! If a server ignored one of these lines, it would compute a different majority than the other
//! servers, and two leaders could serve at the same time. So each line is either used or causes an
//! error.

use std::collections::BTreeMap;

use super::misreadings;
use crate::ensemble::quorum::text::number;
use crate::ensemble::quorum::{QuorumConfig, Sid};

/// The lines read so far. The index of each line is its setting, such as `server`, and the number
/// in its key.
#[derive(Debug, Default)]
pub(super) struct MemberLines {
    lines: BTreeMap<(String, i64), MemberLine>,
}

#[derive(Debug)]
struct MemberLine {
    line: usize,
    key: String,
    value: String,
}

impl MemberLine {
    fn wrong(&self, why: impl std::fmt::Display) -> String {
        let hint = misreadings::hint(&self.value);
        format!("{}: {}={}: {why}{hint}", self.line, self.key, self.value)
    }
}

impl MemberLines {
    /// Applies a line to a configuration.
    ///
    /// # Errors
    /// The line number, the error, and what is allowed.
    pub(super) fn take(
        &mut self,
        config: &mut QuorumConfig,
        line: usize,
        key: &str,
        value: &str,
    ) -> Result<(), String> {
        let read = MemberLine { line, key: key.to_owned(), value: value.to_owned() };
        config.take(key, value).map_err(|error| read.wrong(error))?;
        let Some((family, id)) = key.split_once('.') else { return Ok(()) };
        let id = number(id).map_err(|error| read.wrong(error))?;
        let name = (family.to_owned(), id);
        if let Some(first) = self.lines.get(&name).filter(|first| first.value != value) {
            let first = format!("line {} says {}={}", first.line, first.key, first.value);
            return Err(read.wrong(format_args!("{first}; only one line may set {family}.{id}")));
        }
        self.lines.insert(name, read);
        Ok(())
    }

    /// Checks that the lines are consistent with each other and with the rest of the configuration.
    ///
    /// # Errors
    /// The line number, the error, and what is allowed.
    pub(super) fn check(&self, config: &QuorumConfig) -> Result<(), String> {
        let is_member = |sid: &Sid| config.members.contains_key(sid);
        let mut last_bytes: BTreeMap<i64, Sid> = BTreeMap::new();
        for ((family, id), line) in &self.lines {
            match &**family {
                "group" => {
                    let mut named = config.groups.get(id).into_iter().flatten();
                    if let Some(unknown) = named.find(|sid| !is_member(sid)) {
                        return Err(line.wrong(format_args!("there is no {unknown}")));
                    }
                }
                "weight" if !is_member(&Sid(*id)) => {
                    return Err(line.wrong(format_args!("there is no server.{id}")));
                }
                "server" => {
                    // Session ids start with this byte, so it must be unique.
                    let other = last_bytes.insert(id & 0xff, Sid(*id));
                    if let Some(other) = other {
                        let why = "both servers can create the same session ids; server numbers \
                                   must be from 0 to 254";
                        return Err(line.wrong(format_args!("conflicts with {other}: {why}")));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}
