//! A parser for Java's `.properties` files, the format of `zoo.cfg`.
//!
//! `config/` gives the keys their meaning. `ensemble/` and `io/` read this format too, and may not
//! import `config/`.

use std::fmt;

/// A property: a key and its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Property {
    /// The number of the first line of the property, counted from 1.
    pub(crate) line: usize,
    pub(crate) key: String,
    pub(crate) value: String,
}

/// The error for a line that cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InvalidLine {
    /// The line number, counted from 1.
    pub(crate) line: usize,
    /// What is wrong with the line, and what is allowed.
    pub(crate) why: &'static str,
}

impl InvalidLine {
    /// Returns the error as text, with the name of the file and the number of the line.
    pub(crate) fn in_file(&self, name: &str) -> String {
        format!("{name}:{}: {}", self.line, self.why)
    }
}

impl fmt::Display for InvalidLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.why)
    }
}

impl std::error::Error for InvalidLine {}

/// Returns all properties of a file, in order.
///
/// # Errors
/// A property contains an invalid escape sequence. Java refuses such a file, too.
pub(crate) fn parse(text: &str) -> Result<Vec<Property>, InvalidLine> {
    let mut properties = Vec::new();
    for Entry { line, joined, .. } in entries(text).filter(|entry| !entry.joined.is_empty()) {
        let (key, value) = split(&joined);
        let invalid = |why| InvalidLine { line, why };
        let key = unescape(key).map_err(invalid)?;
        let value = unescape(value).map_err(invalid)?;
        properties.push(Property { line, key, value });
    }
    Ok(properties)
}

/// Returns the last value of a key, or `None` if the text does not contain the key. Other lines of
/// the text may be invalid.
pub(crate) fn last_value(text: &str, key: &str) -> Option<String> {
    let has_key = |entry: &Entry<'_>| entry.key().is_some_and(|found| found.trim() == key);
    let last = entries(text).filter(has_key).last()?;

    let (_, value) = split(&last.joined);
    let value = unescape(value).unwrap_or_else(|_| value.to_owned());
    Some(value.trim().to_owned())
}

/// Returns the text without the properties for whose keys `drops` returns `true`. All other text,
/// including comments, is unchanged.
pub(crate) fn without(text: &str, drops: impl Fn(&str) -> bool) -> String {
    let is_kept = |entry: &Entry<'_>| !entry.key().is_some_and(|key| drops(key.trim()));
    entries(text).filter(is_kept).map(|entry| entry.lines).collect()
}

/// Adds a property at the end of a text. The added line contains only ASCII characters, so that the
/// encoding in which the file is read does not matter.
pub(crate) fn push(text: &mut String, key: &str, value: &str) {
    if !text.is_empty() && !text.ends_with(LINE_ENDS) {
        text.push('\n');
    }
    if ends_in_continuation(text.trim_end_matches(LINE_ENDS)) {
        // An empty line ends the last property.
        text.push('\n');
    }

    text.push_str(key);
    text.push('=');
    for c in value.chars() {
        match c {
            '\\' => text.push_str("\\\\"),
            ' '..='~' => text.push(c),
            _ => {
                let units = c.encode_utf16(&mut [0; 2]).to_vec();
                text.extend(units.into_iter().map(|unit| format!("\\u{unit:04x}")));
            }
        }
    }
    text.push('\n');
}

/// Returns the text with `***` in place of the values of secret keys. This includes properties that
/// are commented out.
pub(crate) fn masked(text: &str, is_secret: impl Fn(&str) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for entry in entries(text) {
        let key = match entry.key() {
            Some(key) => Some(key).filter(|key| is_secret(key)),
            None => until_secret_key(entry.lines, &is_secret).map(str::to_owned),
        };
        match key {
            Some(key) => out.extend([&key[..], "=***\n"]),
            None => out.push_str(entry.lines),
        }
    }
    out
}

/// Returns a comment up to the end of its first secret key. A word counts as a key if it contains a
/// dot, or if `=` or `:` follows.
fn until_secret_key(comment: &str, is_secret: impl Fn(&str) -> bool) -> Option<&str> {
    let mut ends = comment.match_indices(['=', ':', ' ', '\t']);
    ends.find_map(|(at, end)| {
        let before = &comment[..at];
        let word = before.split_whitespace().next_back()?;
        let is_key = word.contains('.') || matches!(end, "=" | ":");
        (is_key && is_secret(word)).then_some(before)
    })
}

const BLANKS: [char; 3] = [' ', '\t', '\x0c'];
const LINE_ENDS: [char; 2] = ['\n', '\r'];

/// One property with all its lines, one comment, or one empty line.
#[derive(Debug)]
struct Entry<'a> {
    /// The number of the first line, counted from 1.
    line: usize,
    /// The text of these lines in the file, including the line ends.
    lines: &'a str,
    /// The lines of a property, joined to a single line; empty for comments and empty lines.
    joined: String,
}

impl Entry<'_> {
    /// Returns the key of a property, or `None` if this is no property. If the key contains an
    /// invalid escape sequence, it is returned as it is in the file.
    fn key(&self) -> Option<String> {
        let (key, _) = split(&self.joined);
        let key = unescape(key).unwrap_or_else(|_| key.to_owned());
        (!self.joined.is_empty()).then_some(key)
    }
}

/// Splits a text into its entries.
fn entries(text: &str) -> impl Iterator<Item = Entry<'_>> {
    let mut rest = text;
    let mut line = 1;
    std::iter::from_fn(move || {
        let start = rest;
        let first_line = line;

        let mut joined = String::new();
        while !rest.is_empty() {
            let (natural, behind) = split_line(rest);
            rest = behind;
            line += 1;

            let natural = natural.trim_end_matches(LINE_ENDS).trim_start_matches(BLANKS);
            // Only the first line can be a comment, and a comment is never continued.
            if joined.is_empty() && natural.starts_with(['#', '!']) {
                break;
            }
            joined.push_str(natural);
            if !ends_in_continuation(natural) {
                break;
            }
            // Remove the backslash.
            joined.pop();
        }

        let lines = &start[..start.len() - rest.len()];
        (!lines.is_empty()).then_some(Entry { line: first_line, lines, joined })
    })
}

/// Splits a text after its first line. A line can end with LF, CR LF or CR.
fn split_line(text: &str) -> (&str, &str) {
    let end = match text.find(LINE_ENDS) {
        Some(at) if text[at..].starts_with("\r\n") => at + 2,
        Some(at) => at + 1,
        None => text.len(),
    };
    text.split_at(end)
}

/// Returns whether the next line belongs to the same property, because this line ends with an
/// unescaped backslash.
fn ends_in_continuation(line: &str) -> bool {
    let slashes = line.chars().rev().take_while(|c| *c == '\\').count();
    slashes % 2 == 1
}

/// Splits a line into key and value. The key ends at the first unescaped `=`, `:` or whitespace.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line.find(|c: char| {
        let ends = !escaped && (c == '=' || c == ':' || BLANKS.contains(&c));
        escaped = c == '\\' && !escaped;
        ends
    });

    let Some(end) = end else { return (line, "") };
    let (key, rest) = line.split_at(end);
    let rest = rest.trim_start_matches(BLANKS);
    let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (key, rest.trim_start_matches(BLANKS))
}

/// Replaces the escape sequences in a key or a value.
fn unescape(text: &str) -> Result<String, &'static str> {
    // Java's characters are UTF-16 units, so two escape sequences can be one character.
    let mut units = Vec::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(mut c) = rest.next() {
        if c == '\\' {
            c = match rest.next() {
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\x0c',
                Some('u') => {
                    let (unit, behind) = hexadecimal(rest.as_str()).ok_or(
                        "`\\u` must be followed by four hexadecimal digits; a backslash is \
                         written as `\\\\`",
                    )?;
                    units.push(unit);
                    rest = behind.chars();
                    continue;
                }
                Some(other) => other,
                None => break,
            };
        }
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }

    String::from_utf16(&units).map_err(|_| {
        "the escape sequences from `\\ud800` to `\\udfff` are valid only in pairs, because each of \
         them is half of a character"
    })
}

/// Parses the four hexadecimal digits of an escape sequence, and returns the number and the text
/// after the digits.
fn hexadecimal(text: &str) -> Option<(u16, &str)> {
    let (digits, behind) = text.split_at_checked(4)?;
    let is_number = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    let unit = u16::from_str_radix(digits, 16).ok().filter(|_| is_number)?;
    Some((unit, behind))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the line, the key and the value of each property.
    fn read(text: &str) -> String {
        let properties = parse(text).unwrap().into_iter();
        let printed = properties.map(|p| format!("{} {}={}", p.line, p.key, p.value));
        printed.collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn properties_are_parsed_as_in_java() {
        let text =
            "# comment\n! another\n\n  a = 1\nb:2\nc  3\nd\\=e=f\\\n   g\nh=\\u0041\\tz\nlast";
        assert_eq!(read(text), "4 a=1; 5 b=2; 6 c=3; 7 d=e=fg; 9 h=A\tz; 10 last=");
    }

    #[test]
    fn all_line_endings_of_java_are_accepted() {
        for end in ["\n", "\r\n", "\r"] {
            let text = "# comment \\\na=1\n\nb=2\\\n  3\nc".replace('\n', end);
            assert_eq!(read(&text), "2 a=1; 4 b=23; 6 c=", "{end:?}");
        }
        assert_eq!(read("a=1\rb=2\r\nc=3\n\rd=4"), "1 a=1; 2 b=2; 3 c=3; 5 d=4");
    }

    #[test]
    fn property_that_continues_on_the_next_line_is_read_as_in_java() {
        for (text, properties) in [
            ("a=1\\\n\nb=2", "1 a=1; 3 b=2"),
            ("a=1\\", "1 a=1"),
            ("a=1\\\n#2", "1 a=1#2"),
            ("a=1\\\\\nb=2", "1 a=1\\; 2 b=2"),
            // The first line is empty, so the second one can be a comment.
            ("\\\n#2\nb=2", "3 b=2"),
        ] {
            assert_eq!(read(text), properties, "{text:?}");
        }
    }

    #[test]
    fn error_about_an_escape_sequence_names_the_line() {
        for text in ["a=1\nb=C:\\users", "\nb=\\u12", "\n\\u+123=b", "\nb=\\u12ä4"] {
            let error = parse(text).unwrap_err();
            assert_eq!(error.line, 2, "{text:?}");
            assert!(error.why.contains("four hexadecimal digits"), "{error}");
        }
        assert!(parse("a=\\ud83d").unwrap_err().to_string().starts_with("line 1: the escape"));
        assert_eq!(read("a=\\ud83d\\uDE00"), "1 a=😀");
    }

    #[test]
    fn adding_and_removing_properties_keeps_all_other_lines() {
        let text = "# one\r\na=1\r\nb=2\\\r\n 3\r\n\r\nc=4\\";
        let mut kept = without(text, |key| key == "b");
        assert_eq!(kept, "# one\r\na=1\r\n\r\nc=4\\");
        push(&mut kept, "d", "/gr\\ö😀");
        assert_eq!(read(&kept), "2 a=1; 4 c=4; 6 d=/gr\\ö😀");
        assert!(kept.is_ascii(), "{kept}");
        let mut fresh = String::new();
        push(&mut fresh, "a", "1");
        assert_eq!(fresh, "a=1\n");
    }

    #[test]
    fn value_of_a_key_can_be_read_although_another_line_is_invalid() {
        let text = "a=1\n#a=2\nb=\\u12\na : \\\n  /d\\u0065 \nc=C:\\users";
        assert!(parse(text).is_err());
        assert_eq!(last_value(text, "a").as_deref(), Some("/de"));
        assert_eq!(last_value(text, "c").as_deref(), Some("C:\\users"));
        assert_eq!(last_value(text, "d"), None);
    }

    #[test]
    fn secret_values_are_masked_in_every_notation_of_a_property() {
        for text in [
            "a=1\npassword=secret\nb=2\n",
            "a=1\npassword = \\\n   secret\nb=2\n",
            "a=1\npassword secret\nb=2\n",
            "a=1\rpassword=secret\rb=2\n",
            "a=1\npasswor\\u0064:secret\nb=2\n",
            "a=1\n#password=secret\nb=2\n",
        ] {
            let masked = masked(text, |key| key.ends_with("password"));
            let masked = masked.replace('\r', "\n").replace('#', "");
            assert_eq!(masked, "a=1\npassword=***\nb=2\n", "{text:?}");
        }
        let sentence = "# The password of the store follows.\n";
        assert_eq!(masked(sentence, |key| key.ends_with("password")), sentence);
    }
}
