//! Quotas: limits for the size of a subtree. Limits and current usage are text in nodes below
//! `/zookeeper/quota`.

use std::collections::{BTreeMap, BTreeSet};

use super::parent;

/// The node below which all quotas are stored.
const QUOTA: &[u8] = b"/zookeeper/quota";
/// The name of the nodes that contain limits.
const LIMITS: &[u8] = b"zookeeper_limits";
/// The name of the nodes that contain usage.
const USAGE: &[u8] = b"zookeeper_stats";

/// The maximum length of the text of a quota, in bytes. Clients write this text, and the server
/// parses it for every write below the path. Apache's tools write less than 200 bytes.
const TEXT_LEN_MAX: usize = 1024;

/// The characters between the entries in the text of a quota.
const SEPARATORS: [char; 2] = [',', ';'];

/// The paths for which a quota is active.
#[derive(Debug, Default)]
pub(crate) struct Quotas {
    /// The paths for which a node with limits exists.
    active: BTreeSet<Box<[u8]>>,
}

/// What a node below `/zookeeper/quota` contains.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum QuotaNode<'a> {
    /// The node contains the limits of this path.
    Limits(&'a [u8]),
    /// The node contains the usage of this path.
    Usage(&'a [u8]),
}

impl<'a> QuotaNode<'a> {
    /// Returns what the node at `path` contains if it belongs to a quota, otherwise `None`.
    pub(super) fn of(path: &'a [u8]) -> Option<Self> {
        let below = path.strip_prefix(QUOTA)?;
        let slash = below.iter().rposition(|byte| *byte == b'/')?;
        let of = &below[..slash];
        let name = &below[slash + 1..];
        // A quota of the root is ignored.
        match name {
            _ if of.is_empty() => None,
            LIMITS => Some(Self::Limits(of)),
            USAGE => Some(Self::Usage(of)),
            _ => None,
        }
    }
}

impl Quotas {
    /// Activates the quota of a path.
    pub(super) fn activate(&mut self, path: &[u8]) {
        self.active.insert(path.into());
    }

    /// Deactivates the quota of a path.
    pub(super) fn deactivate(&mut self, path: &[u8]) {
        self.active.remove(path);
    }

    /// Returns whether the node at `path` may belong to a quota, or may count in one. This is a
    /// fast check, since most trees have no quotas.
    pub(super) fn may_apply_to(&self, path: &[u8]) -> bool {
        !self.active.is_empty() || path.starts_with(QUOTA)
    }

    /// Returns the path whose quota applies to `path`: the path itself or its closest ancestor with
    /// a quota.
    pub(crate) fn deepest<'a>(&self, path: &'a [u8]) -> Option<&'a [u8]> {
        if self.active.is_empty() {
            return None;
        }
        std::iter::successors(Some(path), |path| parent(path))
            .find(|path| self.active.contains(*path))
    }
}

/// Returns the path of the node that contains the limits of a path.
pub(crate) fn limits_path(of: &[u8]) -> Vec<u8> {
    [QUOTA, of, b"/", LIMITS].concat()
}

/// Returns the path of the node that contains the usage of a path.
pub(crate) fn usage_path(of: &[u8]) -> Vec<u8> {
    [QUOTA, of, b"/", USAGE].concat()
}

/// Returns why a client must not write this data to this path, or `None` if it may. As in Apache
/// ZooKeeper since 3.9.7, only the nodes with limits or usage are restricted.
#[inline]
pub(crate) fn invalid_write(path: &[u8], data: Option<&[u8]>) -> Option<&'static str> {
    let below = path.strip_prefix(QUOTA)?.strip_prefix(b"/")?;
    let name = below.rsplit(|byte| *byte == b'/').next()?;
    if name != LIMITS && name != USAGE {
        return None;
    }

    if name == below {
        return Some("the root cannot have a quota");
    }
    let is_valid = data.is_some_and(|text| is_well_formed(&String::from_utf8_lossy(text)));
    (!is_valid).then_some("the data must be a text such as count=10,bytes=-1")
}

/// Returns whether each entry of a quota's text can be parsed.
fn is_well_formed(text: &str) -> bool {
    // Apache's server finds an empty entry before a leading separator, and nowhere else.
    let text = text.trim_end_matches(SEPARATORS);
    let mut entries = text.split(SEPARATORS).filter(|entry| !entry.is_empty());
    !text.starts_with(SEPARATORS) && entries.all(|entry| parse_entry(entry).is_some())
}

/// Parses `name=number`, and ignores what follows a second `=`. An empty number means -1, but only
/// if more text follows.
fn parse_entry(entry: &str) -> Option<(String, i64)> {
    let mut parts = entry.trim_end_matches('=').split('=');
    let name = parts.next().filter(|name| !name.is_empty())?;
    let number = match parts.next()? {
        "" => -1,
        digits => digits.parse().ok()?,
    };
    Some((name.to_owned(), number))
}

/// The two kinds of limit in a quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LimitKind {
    /// The server logs a warning for writes that exceed the limit.
    Soft,
    /// The server refuses writes that exceed the limit.
    Hard,
}

/// The limits or the usage of a quota: named numbers, in the text format of Apache's `StatsTrack`.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Amounts(BTreeMap<String, i64>);

impl Amounts {
    /// Parses text such as `count=1,bytes=2=;byteHardLimit=3`. Skips malformed entries, which
    /// older servers may have stored. A text that is longer than [`TEXT_LEN_MAX`] sets no limit.
    pub(crate) fn parse(text: &[u8]) -> Self {
        if text.len() > TEXT_LEN_MAX {
            return Self::default();
        }
        let text = String::from_utf8_lossy(text);
        Self(text.split(SEPARATORS).filter_map(parse_entry).collect())
    }

    /// Creates the text for a usage of `count` nodes and `bytes` bytes.
    pub(super) fn of(count: i64, bytes: i64) -> Self {
        Self([("count".to_owned(), count), ("bytes".to_owned(), bytes)].into())
    }

    /// Returns the number with this name, or -1 if there is no such number.
    fn get(&self, name: &str) -> i64 {
        self.0.get(name).copied().unwrap_or(-1)
    }

    /// Adds to the number of nodes and to the number of bytes. The arguments may be negative.
    pub(super) fn add(&mut self, count: i64, bytes: i64) {
        for (name, more) in [("count", count), ("bytes", bytes)] {
            let sum = self.get(name).saturating_add(more);
            self.0.insert(name.to_owned(), sum);
        }
    }

    /// Returns the numbers as text. The names that older versions do not know come after a second
    /// `=`, where these versions ignore them.
    pub(crate) fn text(&self) -> String {
        let mut text = format!("count={},bytes={}", self.get("count"), self.get("bytes"));
        let others: Vec<_> =
            self.0.iter().filter(|(name, _)| !matches!(&***name, "count" | "bytes")).collect();
        if !others.is_empty() {
            text.push('=');
        }
        for (name, value) in others {
            text += &format!(";{name}={value}");
        }
        text
    }

    /// Returns which kind of limit a write exceeds that adds `count` nodes and `bytes` bytes to
    /// `usage`. A limit is checked only if the write changes its number. If there is a hard limit
    /// for a number, its soft limit has no effect.
    pub(crate) fn exceeded(&self, usage: &Self, count: i64, bytes: i64) -> Option<LimitKind> {
        let over = |hard: &str, name: &str, more: i64| {
            let (limit, kind) = match self.get(hard) {
                limit if limit > -1 => (limit, LimitKind::Hard),
                _ => (self.get(name), LimitKind::Soft),
            };
            let is_over = more != 0 && limit > -1 && usage.get(name).saturating_add(more) > limit;
            is_over.then_some(kind)
        };
        over("countHardLimit", "count", count).max(over("byteHardLimit", "bytes", bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_has_the_same_text_format_as_in_apache_zookeeper() {
        let text = "count=5,bytes=-1=;byteHardLimit=10;countHardLimit=7";
        let limits = Amounts::parse(text.as_bytes());
        assert_eq!(limits.get("count"), 5);
        assert_eq!(limits.get("countHardLimit"), 7);
        assert_eq!(limits.text(), text);
        assert_eq!(Amounts::of(3, 4).text(), "count=3,bytes=4");
        assert_eq!(Amounts::parse(b"").text(), "count=-1,bytes=-1");
        assert_eq!(Amounts::parse(b"count=x,,=,y").get("count"), -1);
    }

    #[test]
    fn quota_text_that_is_too_long_sets_no_limit() {
        let text = format!("countHardLimit=7{}", ";x=1".repeat(250));
        assert_eq!(Amounts::parse(text.as_bytes()).get("countHardLimit"), 7);
        let long = format!("{text};y=12");
        assert!(long.len() <= TEXT_LEN_MAX, "{}", long.len());
        let long = format!("{long};z=34");
        assert_eq!(Amounts::parse(long.as_bytes()), Amounts::default());
    }

    #[test]
    fn write_can_exceed_a_soft_or_a_hard_limit() {
        let limits = Amounts::parse(b"count=1,bytes=99=;countHardLimit=3");
        let usage = Amounts::of(3, 100);
        assert_eq!(limits.exceeded(&usage, 1, 0), Some(LimitKind::Hard));
        assert_eq!(limits.exceeded(&usage, 0, 50), Some(LimitKind::Soft));
        assert_eq!(limits.exceeded(&usage, 1, 50), Some(LimitKind::Hard));
        assert_eq!(limits.exceeded(&Amounts::of(2, 0), 1, 0), None);
    }

    /// Quotas of the root are ignored.
    #[test]
    fn closest_quota_applies_to_a_path() {
        let mut quotas = Quotas::default();
        quotas.activate(b"/a");
        quotas.activate(b"/a/b");
        assert_eq!(quotas.deepest(b"/a/b/c"), Some(&b"/a/b"[..]));
        assert_eq!(quotas.deepest(b"/a/bc"), Some(&b"/a"[..]));
        assert_eq!(quotas.deepest(b"/b"), None);
        quotas.deactivate(b"/a/b");
        assert_eq!(quotas.deepest(b"/a/b"), Some(&b"/a"[..]));
        assert_eq!(QuotaNode::of(b"/zookeeper/quota/zookeeper_limits"), None);
        let limits = b"/zookeeper/quota/a/b/zookeeper_limits";
        assert_eq!(QuotaNode::of(limits), Some(QuotaNode::Limits(b"/a/b")));
        assert_eq!(limits_path(b"/a/b"), limits);
    }
}
