//! The text format of an ensemble's configuration, which consists of lines of the form
//! `server.N=…`, `group.N=…`, `weight.N=…` and `version=…`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::path::Path;

use znode::__private::proto::{ErrorCode, Zxid};

use super::member::InvalidMember;
use super::{QuorumConfig, Sid};
use crate::properties;

/// The reason why a configuration is invalid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum InvalidConfig {
    /// The configuration violates a rule. Contains a description of the error.
    Rule(String),
    /// The configuration contains an invalid number. Contains a description of the error.
    Number(String),
    /// The configuration has too few voters. Contains a description of the error.
    Voters(&'static str),
}

impl InvalidConfig {
    /// Creates an error about a violated rule.
    pub(crate) fn rule(what: impl Into<String>) -> Self {
        Self::Rule(what.into())
    }

    /// Creates an error about an invalid number.
    pub(crate) fn number(what: impl Into<String>) -> Self {
        Self::Number(what.into())
    }

    /// Adds the line that contains the error to its description.
    fn of_line(self, key: &str, value: &str) -> Self {
        let text = |what| format!("{key}={value}: {what}");
        match self {
            Self::Rule(what) => Self::Rule(text(what)),
            Self::Number(what) => Self::Number(text(what)),
            // This error does not belong to a single line.
            Self::Voters(_) => self,
        }
    }

    /// Returns the error code for the client that has requested this configuration. As in Apache's
    /// server, a violated rule and a value that cannot be parsed have different codes.
    pub(crate) fn code(&self) -> ErrorCode {
        match self {
            Self::Rule(_) => ErrorCode::BadArguments,
            Self::Number(_) | Self::Voters(_) => ErrorCode::MarshallingError,
        }
    }
}

impl From<InvalidMember> for InvalidConfig {
    fn from(error: InvalidMember) -> Self {
        Self::rule(error.to_string())
    }
}

impl fmt::Display for InvalidConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rule(what) | Self::Number(what) => f.write_str(what),
            Self::Voters(what) => f.write_str(what),
        }
    }
}

/// Parses a configuration in the format that servers send to each other and write to files.
///
/// # Errors
/// One of the lines is invalid. The error contains the line. Or there are groups, and a voter is in
/// none of them, or a server in two.
pub(crate) fn parse(text: &str) -> Result<QuorumConfig, InvalidConfig> {
    let properties =
        properties::parse(text).map_err(|error| InvalidConfig::number(error.to_string()))?;

    let mut config = QuorumConfig::majority(BTreeMap::new());
    for property in properties {
        let key = property.key.trim();
        let value = property.value.trim();
        let with_line = |error: InvalidConfig| error.of_line(key, value);
        if key == "version" {
            config.version = version(value).map_err(with_line)?;
        } else {
            config.take(key, value).map_err(with_line)?;
        }
    }

    config.check_groups()?;
    Ok(config)
}

/// Parses the version of a configuration.
///
/// # Errors
/// The version is not a hexadecimal number.
pub(crate) fn version(text: &str) -> Result<Zxid, InvalidConfig> {
    let read = i64::from_str_radix(text, 16).ok().filter(|version| *version >= 0);
    read.map(Zxid).ok_or_else(|| {
        InvalidConfig::number("must be a hexadecimal number without 0x, such as 100000005")
    })
}

/// Returns the version of the configuration in a dynamic configuration file. It is at the end of
/// the file's name, where Apache's servers store it.
pub(crate) fn version_in_name(path: &Path) -> Option<Zxid> {
    let suffix = path.extension()?.to_str()?;
    version(suffix).ok()
}

/// Returns whether a key in a `zoo.cfg` describes the members of an ensemble. This depends only on
/// the beginning of the key. As with Apache's servers, the server refuses to start if the rest of
/// such a key is invalid.
pub(crate) fn is_membership(key: &str) -> bool {
    ["server.", "group", "weight"].into_iter().any(|family| key.starts_with(family))
}

/// Parses the number of a server or of a group.
///
/// # Errors
/// The text is not a valid number.
pub(crate) fn number(text: &str) -> Result<i64, InvalidConfig> {
    let read = text.parse().ok().filter(|number| *number >= 0);
    read.ok_or_else(|| InvalidConfig::number("the key must end with a number"))
}

impl QuorumConfig {
    /// Applies a `server.N`, `group.N` or `weight.N` line.
    ///
    /// # Errors
    /// A description of the allowed keys and values.
    pub(crate) fn take(&mut self, key: &str, value: &str) -> Result<(), InvalidConfig> {
        let unknown = || {
            let allowed = "the key must be server.N, group.N, weight.N or version";
            InvalidConfig::rule(allowed)
        };
        let (family, id) = key.split_once('.').ok_or_else(unknown)?;

        match family {
            "server" => {
                let sid = Sid(number(id)?);
                self.members.insert(sid, value.parse()?);
            }
            "group" => {
                let sids: Option<BTreeSet<Sid>> =
                    value.split(':').map(|sid| number(sid.trim()).ok().map(Sid)).collect();
                let wrong =
                    || InvalidConfig::number("must be numbers of servers, separated by colons");
                let sids = sids.ok_or_else(wrong)?;
                self.groups.insert(number(id)?, sids);
            }
            "weight" => {
                let weight: Option<i64> = value.parse().ok().filter(|weight| *weight >= 0);
                let wrong = || InvalidConfig::number("must be a whole number of at least 0");
                self.weights.insert(Sid(number(id)?), weight.ok_or_else(wrong)?);
            }
            _ => return Err(unknown()),
        }
        Ok(())
    }

    /// Checks that no server is in two groups, and that every voter is in a group if there are
    /// groups. Without a group, the vote of a server would not count.
    ///
    /// # Errors
    /// The first server that is in two groups, or the first voter that is in no group.
    pub(crate) fn check_groups(&self) -> Result<(), InvalidConfig> {
        if self.is_majority() {
            return Ok(());
        }

        let mut grouped = BTreeSet::new();
        for (group, sids) in &self.groups {
            if let Some(twice) = sids.iter().find(|sid| !grouped.insert(**sid)) {
                let why = format!("group.{group}: {twice} is already in another group");
                return Err(InvalidConfig::rule(why));
            }
        }

        match self.voters().find(|sid| !grouped.contains(sid)) {
            Some(sid) => Err(InvalidConfig::rule(format!(
                "{sid}: is in no group; if there are group.N lines, each voter must be in a group"
            ))),
            None => Ok(()),
        }
    }
}

/// The maximum length of a configuration as text, in bytes. Every election message contains the
/// configuration, and servers refuse election messages of more than 512 KiB.
const LEN_MAX: usize = 511 * 1024;

impl QuorumConfig {
    /// Checks that every server, including ZooKeeper 3.9, will parse the text of this configuration
    /// correctly. A configuration must pass this check before it is proposed: a server that cannot
    /// parse a proposed configuration can no longer follow a leader.
    ///
    /// # Errors
    /// The first part of the configuration that some server would parse differently or not at all.
    pub(super) fn check_readable(&self) -> Result<(), InvalidConfig> {
        let text = print(self);
        if text.len() > LEN_MAX {
            let len = text.len();
            let why = format!("the configuration has {len} bytes: must be at most {LEN_MAX}");
            return Err(InvalidConfig::rule(why));
        }
        self.check_round_trip(&text)?;

        for (sid, member) in &self.members {
            if member.secure_client.is_some() {
                let why = "must have only one port for clients; ZooKeeper 3.9 cannot read a second";
                return Err(InvalidConfig::rule(format!("{sid}: {why}")));
            }
        }

        let has_weight = |sid: &Sid| self.is_voter(*sid) || self.weights.contains_key(sid);
        if let Some(sid) = self.groups.values().flatten().find(|sid| !has_weight(sid)) {
            let why = "this observer is in a group, so ZooKeeper 3.9 requires its weight";
            return Err(InvalidConfig::rule(format!("{sid}: {why}; add a line weight.{}", sid.0)));
        }
        Ok(())
    }

    /// Checks that `text`, which is this configuration as text, is parsed as the same
    /// configuration.
    fn check_round_trip(&self, text: &str) -> Result<(), InvalidConfig> {
        let parsed = parse(text).map_err(|error| {
            let why = "the new configuration contains a line that other servers cannot read";
            InvalidConfig::rule(format!("{why}: {error}"))
        })?;
        if parsed == *self {
            return Ok(());
        }

        // Find the first line that differs, and what has become of it.
        let reprinted = print(&parsed);
        let kept_lines: BTreeSet<&str> = reprinted.lines().collect();
        let line = text.lines().find(|line| !kept_lines.contains(line)).unwrap_or_default();
        let key = line.split('=').next();
        let misread = reprinted.lines().find(|other| other.split('=').next() == key);
        let misread = misread.unwrap_or_default();

        let why = format!("other servers misread the new line {line:?} as {misread:?}");
        Err(InvalidConfig::rule(why))
    }
}

/// Formats a configuration as ZooKeeper 3.9 does. The last line contains the version and has no
/// line end.
pub(crate) fn print(config: &QuorumConfig) -> String {
    let mut text = print_members(config);
    // Writing to a string cannot fail.
    let _ = write!(text, "version={:x}", config.version.0);
    text
}

/// Formats a configuration without its version, for a file whose name contains the version.
pub(crate) fn print_members(config: &QuorumConfig) -> String {
    let mut text = String::new();

    for (sid, member) in &config.members {
        let _ = writeln!(text, "{sid}={member}");
    }

    for (group, sids) in &config.groups {
        let sids: Vec<String> = sids.iter().map(|sid| sid.0.to_string()).collect();
        let _ = writeln!(text, "group.{group}={}", sids.join(":"));
    }

    for (sid, weight) in &config.weights {
        let _ = writeln!(text, "weight.{}={weight}", sid.0);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configuration_is_unchanged_after_parsing_and_printing() {
        let text = "server.1=127.0.0.1:2881:3881:participant;0.0.0.0:2181\n\
                    server.2=[::1]:2882:3882:observer;127.0.0.1:2182\n\
                    server.7=a:1:2|b:3:4:participant\nversion=100000003";
        let config = parse(text).unwrap();
        assert_eq!(print(&config), text);
        assert_eq!(config.version, Zxid(0x1_0000_0003));
        assert_eq!(config.members[&Sid(2)].addresses[0].host, "::1");
        let groups = "server.1=a:1:2:participant\nserver.2=a:1:3:participant\n\
                      group.1=1\ngroup.2=2\nweight.1=3\nversion=0";
        assert_eq!(print(&parse(groups).unwrap()), groups);
    }

    /// Without an address for clients, the server listens on all addresses.
    #[test]
    fn server_line_without_a_role_means_a_participant() {
        let config = parse("server.1=zk1:2888:3888;2181").unwrap();
        assert_eq!(print(&config), "server.1=zk1:2888:3888:participant;0.0.0.0:2181\nversion=0");
    }

    #[test]
    fn error_about_an_invalid_configuration_contains_the_invalid_line() {
        for (text, says, is_number) in [
            ("server.x=a:1:2", "server.x=a:1:2: the key must end with a number", true),
            ("server.-1=a:1:2", "must end with a number", true),
            ("server.1=a:1", "must be host:port:port", false),
            ("client=1", "the key must be server.N", false),
            ("colour.1=1", "the key must be server.N", false),
            ("version=zz", "hexadecimal", true),
            ("weight.1=x", "a whole number", true),
            ("group.1=x", "numbers of servers", true),
            ("server.1=a:1:2\ngroup.1=2", "server.1: is in no group", false),
            ("server.1=a:1:2\nweight.1=2", "server.1: is in no group", false),
            ("server.1=a:1:2\ngroup.1=1\ngroup.2=1", "in another group", false),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.to_string().contains(says), "{text}: {error}");
            assert_eq!(matches!(error, InvalidConfig::Number(_)), is_number, "{text}");
        }
    }

    /// All clients wait while a leader parses such a text. If each group were compared with all
    /// others, this would take a minute.
    #[test]
    fn server_in_two_of_many_groups_is_found() {
        let groups: String = (0..100_000).map(|group| format!("group.{group}={group}\n")).collect();
        let error = parse(&format!("{groups}group.100000=7")).unwrap_err();
        assert_eq!(error.to_string(), "group.100000: server.7 is already in another group");
    }
}
