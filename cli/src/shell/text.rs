//! Text for a terminal, and binary data as text.

use std::borrow::Cow;
use std::fmt::Write as _;

use base64::engine::general_purpose::{GeneralPurpose, PAD_INDIFFERENT, STANDARD};
use base64::{Engine as _, alphabet};
use serde_json::Value;

/// Like the decoder of `zkCli`, this one needs no padding, and ignores unused bits at the end.
const LENIENT_BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, PAD_INDIFFERENT.with_decode_allow_trailing_bits(true));

/// Escapes control characters, including line ends, so that the text stays on one line. Valid paths
/// do not contain any.
pub(super) fn one_line(text: &str) -> Cow<'_, str> {
    escape(text, char::is_control)
}

/// Escapes the characters that control a terminal, or change the direction of text.
pub(super) fn for_terminal(text: &str) -> Cow<'_, str> {
    escape(text, |c| (c.is_control() && !matches!(c, '\n' | '\t')) || reorders(c))
}

/// Returns a value as JSON on one line, without characters that would control a terminal.
pub(super) fn json(value: &Value) -> String {
    let mut json = String::new();
    // Control characters occur only within strings, and all of them have four hexadecimal digits.
    for c in value.to_string().chars() {
        if c.is_control() || reorders(c) {
            _ = write!(json, "\\u{:04x}", u32::from(c));
        } else {
            json.push(c);
        }
    }
    json
}

/// Returns whether a character separates lines, or changes the direction of the text around it.
fn reorders(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}')
        || matches!(c, '\u{2066}'..='\u{2069}')
}

fn escape(text: &str, is_escaped: fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if is_escaped(c) {
            escaped.extend(c.escape_unicode());
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

/// Encodes data as base64.
pub(super) fn to_base64(data: &[u8]) -> String {
    STANDARD.encode(data)
}

/// Decodes base64, with or without `=` at the end. Returns `None` if the text is not valid base64.
pub(super) fn from_base64(text: &str) -> Option<Vec<u8>> {
    // The decoder would accept incomplete padding, which `zkCli` refuses.
    if text.ends_with('=') && !text.len().is_multiple_of(4) {
        return None;
    }
    LENIENT_BASE64.decode(text).ok()
}

/// Returns data in rows of 16 bytes, in hexadecimal and as ASCII, in the layout of `zkCli`.
pub(super) fn hex_dump(data: &[u8]) -> String {
    const LINE: &str =
        "+--------+-------------------------------------------------+----------------+";

    if data.is_empty() {
        return String::new();
    }
    let indent = " ".repeat(9);
    let mut text = format!("{indent}+-------------------------------------------------+\n");
    _ = writeln!(text, "{indent}|  0  1  2  3  4  5  6  7  8  9  a  b  c  d  e  f |\n{LINE}");
    for (row, bytes) in data.chunks(16).enumerate() {
        let hex: String = bytes.iter().map(|byte| format!(" {byte:02x}")).collect();
        let is_shown = |byte: u8| byte == b' ' || byte.is_ascii_graphic();
        let ascii: String = bytes
            .iter()
            .map(|byte| if is_shown(*byte) { char::from(*byte) } else { '.' })
            .collect();
        _ = writeln!(text, "|{:08x}|{hex:<48} |{ascii:<16}|", row * 16);
    }
    text + LINE
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(one_line("a\nb\u{1b}[2J"), "a\\u{a}b\\u{1b}[2J");
        assert_eq!(for_terminal("a\n\tb\r\u{9b}2J\u{202e}"), "a\n\tb\\u{d}\\u{9b}2J\\u{202e}");
        assert!(matches!(for_terminal("Jürgen 漢\n"), Cow::Borrowed(_)));
        let value = json!({ "name": "\u{1b}\u{7f}\u{202e}ü" });
        let shown = json(&value);
        assert_eq!(shown, r#"{"name":"\u001b\u007f\u202eü"}"#);
        assert_eq!(shown.parse::<Value>().unwrap(), value);
    }

    #[test]
    fn base64_text_can_be_decoded() {
        for (data, text) in [
            (&b""[..], ""),
            (b"f", "Zg=="),
            (b"fo", "Zm8="),
            (b"foo", "Zm9v"),
            (b"\xfb\xff\xfe", "+//+"),
        ] {
            assert_eq!(to_base64(data), text);
            assert_eq!(from_base64(text).as_deref(), Some(data));
            assert_eq!(from_base64(text.trim_end_matches('=')).as_deref(), Some(data));
        }
        // The unused bits of the last digit are not zero.
        assert_eq!(from_base64("Zh==").unwrap(), b"f");
        for text in ["Z", "Zg=", "Zg===", "====", "Zm9v====", "Z=g=", "Zm9v!", "Zm 9v"] {
            assert_eq!(from_base64(text), None, "{text}");
        }
    }

    #[test]
    fn data_is_dumped_in_rows_of_16_bytes() {
        let dump = hex_dump(b"0123456789abcdef\x00~");
        let rows: Vec<&str> = dump.lines().skip(3).collect();
        let full = "|00000000| 30 31 32 33 34 35 36 37 38 39 61 62 63 64 65 66 |0123456789abcdef|";
        assert_eq!(rows[0], full);
        assert_eq!(rows[1], format!("|00000010| 00 7e{} |.~{}|", " ".repeat(42), " ".repeat(14)));
        assert!(dump.lines().all(|line| line.len() == full.len() || line.starts_with("  ")));
        assert_eq!(hex_dump(b""), "");
    }
}
