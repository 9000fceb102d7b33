//! The values that keys can have, read as Apache's server reads them.
//!
//! Apache's parser checks some keys itself. It passes all others on as Java system properties, and
//! ignores a system property whose value it cannot read. This server does the same, with a
//! [`Note`]. It refuses such a value only if the line asks for protection.

use std::net::IpAddr;

use super::folders;
use super::hosts::{self, Lookup};
use super::notes::Note;
use crate::core::auth::digest_algorithm::DigestAlgorithm;
use crate::io::disk::Compression;

/// The allowed values of a key.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Text,
    /// Any text, including empty text.
    AnyText,
    /// The path of a folder for the server's data.
    Folder,
    /// An IP address or a host name.
    Address,
    /// A whole number from the first to the second limit.
    Number(u64, u64),
    /// A whole number. Negative numbers mean zero.
    Count,
    /// A whole number. A number below this minimum means the minimum.
    AtLeast(u64),
    /// A whole number of at least 1. Smaller numbers have no effect.
    Positive,
    /// A whole number. Zero and negative numbers mean no limit.
    Limit,
    /// A whole number of hours, or a whole number with a unit, read as a number of milliseconds.
    /// Zero and negative numbers switch the feature off.
    Interval,
    /// The minimum session timeout. Zero and negative numbers mean no minimum, but -1 means the
    /// default.
    TimeoutMin,
    /// The maximum session timeout; -1 means the default.
    TimeoutMax,
    /// A decimal fraction from 0 to 1, read as a number of millionths.
    Share,
    /// A whole number of kilobytes. Zero and negative numbers switch the feature off.
    Kilobytes,
    /// A system property that is one of these numbers. Any other text has no effect.
    Property(&'static Kind),
    /// Like `Property`, for a number that can also be hexadecimal or octal.
    DecodedProperty(&'static Kind),
    TrueOrFalse,
    /// A system property that only `true` switches on, in upper or lower case.
    OnlyTrue,
    /// Like `OnlyTrue`, for a key whose `true` protects something. A value that Apache's server
    /// would read as `false` although it seems to mean `true` is an error.
    Safeguard,
    /// A system property that only this value switches on.
    OnlyOn(&'static str),
    /// A system property that only this value switches off.
    OnlyOff(&'static str),
    /// A whole number within limits, in the format that Java accepts for a system property, which
    /// includes hexadecimal numbers such as `0x10`.
    JavaNumber(u64, u64),
    /// The first part of a URL path.
    UrlPath,
    /// One of these values, in upper or lower case.
    OneOf(&'static [&'static str]),
    /// One of these values, or an empty value for the default.
    OneOfOrDefault(&'static [&'static str]),
    /// A compression method for snapshots.
    Compression,
    /// A hash function for ids of the `digest` scheme.
    DigestAlgorithm,
}

/// A checked value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Value {
    Text(String),
    Address(IpAddr),
    Number(u64),
    Flag(bool),
    Compression(Compression),
    DigestAlgorithm(DigestAlgorithm),
}

/// The result of reading a value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Reading {
    /// The value, or `None` if the line has no effect.
    pub(super) value: Option<Value>,
    /// What may surprise about the value.
    pub(super) note: Option<Note>,
}

/// The maximum value of a Java `int`.
pub(super) const INT_MAX: u64 = 2_147_483_647;

impl Value {
    /// Returns the allowed values of a port.
    pub(super) fn port() -> Kind {
        Kind::Number(0, 65_535)
    }

    pub(super) fn number(&self) -> u64 {
        if let Self::Number(number) = self { *number } else { 0 }
    }

    /// Returns the number as `u32`, for a number of ticks.
    pub(super) fn int(&self) -> u32 {
        u32::try_from(self.number()).unwrap_or(u32::MAX)
    }

    /// Returns the number as `usize`, for a number of items in memory.
    pub(super) fn count(&self) -> usize {
        usize::try_from(self.number()).unwrap_or(usize::MAX)
    }

    /// Returns the number, or `None` for zero, which means no limit.
    pub(super) fn limit(&self) -> Option<u64> {
        Some(self.number()).filter(|number| *number > 0)
    }

    /// Returns the address, or `other` if the value is not an address.
    pub(super) fn address(&self, other: IpAddr) -> IpAddr {
        if let Self::Address(address) = self { *address } else { other }
    }

    pub(super) fn flag(&self) -> bool {
        *self == Self::Flag(true)
    }

    pub(super) fn text(self) -> String {
        if let Self::Text(text) = self { text } else { String::new() }
    }

    /// Returns the text, or `None` if it is empty, which means the same as no line at all.
    pub(super) fn optional_text(self) -> Option<String> {
        Some(self.text()).filter(|text| !text.is_empty())
    }

    /// Returns the items of a comma-separated list.
    pub(super) fn list(self) -> Vec<String> {
        let text = self.text();
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        items.map(str::to_owned).collect()
    }
}

impl From<Value> for Reading {
    fn from(value: Value) -> Self {
        Self { value: Some(value), note: None }
    }
}

impl Reading {
    fn noted(value: Value, note: Note) -> Self {
        Self { value: Some(value), note: Some(note) }
    }

    /// Adds a note if the text is a number that Java takes for an octal one.
    fn with_note_if_octal(mut self, text: &str) -> Self {
        if let Some(octal) = java_number(text)
            && text.parse::<i64>().is_ok_and(|decimal| decimal != octal)
        {
            let why = "the number starts with 0, so it is octal, as in Java; its value is";
            let why = format!("{why} {octal}");
            self.note.get_or_insert(Note::remark(why));
        }
        self
    }
}

impl Kind {
    /// Returns whether only one value is allowed.
    pub(super) fn is_fixed(self) -> bool {
        match self {
            Self::Number(min, max) => min == max,
            Self::OneOf(allowed) => allowed.len() == 1,
            _ => false,
        }
    }

    /// Reads a value. Host names are looked up with `look_up`.
    ///
    /// # Errors
    /// A description of the allowed values.
    pub(super) fn read(self, value: &str, look_up: Lookup) -> Result<Reading, String> {
        match self {
            Self::Text if value.is_empty() => Err("must not be empty".to_owned()),
            Self::Text | Self::AnyText => Ok(Value::Text(value.to_owned()).into()),
            Self::Folder => {
                let note = folders::check(value)?;
                Ok(Reading { value: Some(Value::Text(value.to_owned())), note })
            }
            Self::Address => {
                let (address, note) = hosts::listen_address(value, look_up)?;
                Ok(Reading { value: Some(Value::Address(address)), note })
            }
            Self::Property(kind) => kind.read_property(value.parse().ok()),
            Self::DecodedProperty(kind) => {
                let reading = kind.read_property(java_number(value))?;
                Ok(reading.with_note_if_octal(value))
            }
            Self::TrueOrFalse => true_or_false(value),
            Self::OnlyTrue => Ok(only_on("true", value.eq_ignore_ascii_case("true"), value)),
            Self::OnlyOn(word) => Ok(only_on(word, value == word, value)),
            Self::OnlyOff(word) => Ok(only_off(word, value)),
            Self::Safeguard => safeguard(value),
            Self::UrlPath => match value.strip_prefix('/') {
                Some(path) if !path.is_empty() && !path.ends_with('/') => {
                    Ok(Value::Text(value.to_owned()).into())
                }
                _ => Err("must be a path that begins with / and does not end with /".to_owned()),
            },
            Self::OneOfOrDefault(_) if value.is_empty() => Ok(Value::Text(String::new()).into()),
            Self::OneOf(allowed) | Self::OneOfOrDefault(allowed) => one_of(allowed, value),
            Self::Share => match millionths(value) {
                Some(share) => Ok(Value::Number(share).into()),
                None => Err("must be a number from 0 to 1, such as 0.02".to_owned()),
            },
            Self::Interval => interval(value),
            Self::Compression => Ok(compression(value)),
            Self::DigestAlgorithm => match DigestAlgorithm::named(value) {
                Some(algorithm) => Ok(Value::DigestAlgorithm(algorithm).into()),
                None => Err(format!("must be one of {}", DigestAlgorithm::names().join(", "))),
            },
            _ => self.read_number(value),
        }
    }

    /// Reads a whole number.
    fn read_number(self, value: &str) -> Result<Reading, String> {
        let number = match self {
            Self::JavaNumber(..) => java_number(value),
            _ => value.parse().ok(),
        };
        number.and_then(|number| self.take_number(number)).ok_or_else(|| self.allowed_numbers())
    }

    /// Reads a system property that must be a number. `number` is `None` if the text is not a
    /// number. Java ignores such a text, and also a number that is too large.
    fn read_property(self, number: Option<i64>) -> Result<Reading, String> {
        let Some(number) = number else { return Ok(self.ignored()) };
        let is_int = i32::try_from(number).is_ok();
        match self.take_number(number) {
            Some(reading) => Ok(reading),
            None if is_int => Err(self.allowed_numbers()),
            None => Ok(self.ignored()),
        }
    }

    /// Returns the result for a value that has no effect.
    fn ignored(self) -> Reading {
        let note = Note::misleading(self.allowed_numbers(), "ignored, as in Apache ZooKeeper");
        Reading { value: None, note: Some(note) }
    }

    /// Returns the meaning of a number, or `None` if it is not allowed.
    fn take_number(self, number: i64) -> Option<Reading> {
        // Zero and negative numbers mean the same, except for -1.
        let count = u64::try_from(number).unwrap_or(0);
        let taken = match self {
            Self::Number(min, max) | Self::JavaNumber(min, max) => {
                let is_allowed = number >= 0 && (min..=max).contains(&count);
                is_allowed.then_some(count)?
            }
            Self::Limit | Self::Count => count,
            Self::Kilobytes if count > INT_MAX => {
                let note = Note::remark(format!("the server uses the maximum, {INT_MAX}"));
                return Some(Reading::noted(Value::Number(INT_MAX), note));
            }
            _ if count > INT_MAX => return None,
            Self::Positive if count == 0 => return Some(self.ignored()),
            Self::AtLeast(min) if count < min => {
                let note = Note::remark(format!("the server uses the minimum, {min}"));
                return Some(Reading::noted(Value::Number(min), note));
            }
            Self::TimeoutMin | Self::TimeoutMax if number == -1 => {
                let ticks = if matches!(self, Self::TimeoutMin) { 2 } else { 20 };
                let note = Note::remark(format!("-1 stands for the default, {ticks} × tickTime"));
                return Some(Reading::noted(Value::Number(0), note));
            }
            // Clients take a timeout of zero for the end of the session.
            Self::TimeoutMin => count.max(1),
            Self::TimeoutMax if count == 0 => return None,
            _ => count,
        };
        Some(Value::Number(taken).into())
    }

    fn allowed_numbers(self) -> String {
        match self {
            Self::Number(only, max) if only == max => format!("must be {only}"),
            Self::Number(min, max) | Self::JavaNumber(min, max) => {
                format!("must be a whole number from {min} to {max}")
            }
            Self::AtLeast(min) => format!("must be a whole number from {min} to {INT_MAX}"),
            Self::Positive => format!("must be a whole number from 1 to {INT_MAX}"),
            Self::TimeoutMin | Self::TimeoutMax => {
                format!("must be a whole number from 1 to {INT_MAX}, or -1 for the default")
            }
            Self::Kilobytes => "must be a whole number of kilobytes, without a unit".to_owned(),
            Self::Limit => "must be a whole number; 0 or less switches this setting off".to_owned(),
            _ => "must be a whole number".to_owned(),
        }
    }
}

/// Reads a number as Java's `Long.decode` does: `0x` or `#` begins a hexadecimal number, and `0` an
/// octal one.
fn java_number(text: &str) -> Option<i64> {
    let (is_negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let hexadecimal = ["0x", "0X", "#"].iter().find_map(|prefix| digits.strip_prefix(prefix));
    let (digits, radix) = match hexadecimal {
        Some(digits) => (digits, 16),
        None if digits.len() > 1 && digits.starts_with('0') => (&digits[1..], 8),
        None => (digits, 10),
    };
    // A second sign is not allowed.
    let has_digit = digits.starts_with(|first: char| first.is_digit(radix));
    let number = i64::from_str_radix(digits, radix).ok().filter(|_| has_digit)?;
    Some(if is_negative { -number } else { number })
}

/// Reads a decimal fraction from 0 to 1. Digits behind the sixth one are not significant.
fn millionths(text: &str) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_number = |digits: &str| digits.bytes().all(|digit| digit.is_ascii_digit());
    if !is_number(whole) || !is_number(fraction) || whole.len() + fraction.len() == 0 {
        return None;
    }
    let significant: String = fraction.chars().chain("000000".chars()).take(6).collect();
    let read = format!("{whole}{significant}").parse().ok();
    read.filter(|millionths| *millionths <= 1_000_000)
}

/// Reads an interval as Apache ZooKeeper 3.10 does. Earlier releases know no units.
fn interval(text: &str) -> Result<Reading, String> {
    const ALLOWED: &str = "must be a whole number of hours, or a whole number with the unit ms, s, \
                           m, h or d; 0 or less switches this setting off";

    let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let unit_ms: u64 = match &text[digits.len()..] {
        "ms" | "MS" => 1,
        "s" | "S" => 1000,
        "m" | "M" => 60 * 1000,
        "h" | "H" | "" => 60 * 60 * 1000,
        "d" | "D" => 24 * 60 * 60 * 1000,
        _ => return Err(ALLOWED.to_owned()),
    };

    let number: i64 = digits.parse().map_err(|_| ALLOWED.to_owned())?;
    let count = u64::try_from(number).unwrap_or(0);
    Ok(Value::Number(count.saturating_mul(unit_ms)).into())
}

fn true_or_false(value: &str) -> Result<Reading, String> {
    match &*value.to_ascii_lowercase() {
        "true" => Ok(Value::Flag(true).into()),
        "false" => Ok(Value::Flag(false).into()),
        _ => Err("must be true or false".to_owned()),
    }
}

/// Returns whether a value clearly means `false`, even if Apache's servers do not know the word.
pub(super) fn means_false(value: &str) -> bool {
    ["", "false", "no", "off", "0"].iter().any(|word| word.eq_ignore_ascii_case(value))
}

fn means_true(value: &str) -> bool {
    ["true", "yes", "on", "1"].iter().any(|word| word.eq_ignore_ascii_case(value))
}

/// Reads a switch that only `word` turns on. `is_on` says whether `value` is that word.
fn only_on(word: &str, is_on: bool, value: &str) -> Reading {
    if is_on || means_false(value) {
        return Value::Flag(is_on).into();
    }
    let why = format!("only the value \"{word}\" switches this setting on");
    Reading::noted(Value::Flag(false), Note::misleading(why, "it is off, as in Apache ZooKeeper"))
}

fn only_off(word: &str, value: &str) -> Reading {
    if value == word || value.is_empty() || means_true(value) {
        return Value::Flag(value != word).into();
    }
    let why = format!("only the value \"{word}\" switches this setting off");
    Reading::noted(Value::Flag(true), Note::misleading(why, "it is on, as in Apache ZooKeeper"))
}

fn safeguard(value: &str) -> Result<Reading, String> {
    let is_on = value.eq_ignore_ascii_case("true");
    if is_on || means_false(value) {
        return Ok(Value::Flag(is_on).into());
    }
    Err("must be true or false; Apache ZooKeeper reads this value as false".to_owned())
}

fn one_of(allowed: &[&str], value: &str) -> Result<Reading, String> {
    let known = allowed.iter().find(|known| known.eq_ignore_ascii_case(value));
    let known = known.map(|known| Value::Text((*known).to_owned()).into());
    known.ok_or_else(|| match allowed {
        [only] => format!("must be {only}"),
        _ => format!("must be one of {}", allowed.join(", ")),
    })
}

fn compression(value: &str) -> Reading {
    match &*value.to_ascii_lowercase() {
        "" => Value::Compression(Compression::None).into(),
        "gz" => Value::Compression(Compression::Gzip).into(),
        _ => {
            let why = "this server supports only gz";
            let note = Note::misleading(why, "snapshots are not compressed");
            Reading::noted(Value::Compression(Compression::None), note)
        }
    }
}
