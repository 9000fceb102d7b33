//! Decodes the text files that people write: `zoo.cfg`, dynamic configuration files, login files,
//! `myid`, and files with passwords.
//!
//! Editors save the same text in different ways. Unambiguous text is accepted: a byte-order
//! mark, each line end of Java, and comments in any encoding. UTF-16 is refused, since Java would
//! read other keys and values.

use crate::properties::InvalidLine;

const UTF_16: &str = "the file is in UTF-16; save it as UTF-8";
const ZERO: &str = "contains a zero byte, so the file is in UTF-16 or damaged; save it as UTF-8";
const UNREADABLE: &str = "contains bytes that are not valid UTF-8; save the file as UTF-8";

/// Decodes a `.properties` file, such as `zoo.cfg`.
///
/// Java reads each byte as one character, in Latin-1. Lines that are valid UTF-8 are read as UTF-8
/// instead, so that names and passwords mean what their author sees. Each line is decoded on its
/// own: a comment in another encoding does not change the values of other lines.
///
/// # Errors
/// The file is in UTF-16.
pub(crate) fn decode_properties(bytes: &[u8]) -> Result<String, InvalidLine> {
    let bytes = without_mark(bytes)?;
    let mut text = String::with_capacity(bytes.len());
    for line in bytes.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
        match str::from_utf8(line) {
            Ok(line) => text.push_str(line),
            Err(_) => text.extend(line.iter().copied().map(char::from)),
        }
    }
    Ok(text)
}

/// Decodes a `.properties` file that will be written again. Each byte becomes one character, so
/// that [`encode_bytes`] returns all unchanged parts as they were, in any encoding.
///
/// # Errors
/// The file is in UTF-16.
pub(crate) fn decode_bytes(bytes: &[u8]) -> Result<String, InvalidLine> {
    Ok(without_mark(bytes)?.iter().copied().map(char::from).collect())
}

/// Reverses [`decode_bytes`].
///
/// # Errors
/// A character does not fit into one byte.
pub(crate) fn encode_bytes(text: &str) -> Result<Vec<u8>, std::char::TryFromCharError> {
    text.chars().map(u8::try_from).collect()
}

/// Decodes a file that Java reads as UTF-8, and changes all line ends to `\n`.
///
/// Bytes that are not valid UTF-8 do no harm in comments, so they become replacement characters.
/// [`check_readable`] refuses them where they matter.
///
/// # Errors
/// The file is in UTF-16.
pub(crate) fn decode_utf8(bytes: &[u8]) -> Result<String, InvalidLine> {
    Ok(with_line_feeds(&String::from_utf8_lossy(without_mark(bytes)?)))
}

/// Decodes a file that contains one value. The result has no line end, and keeps all blanks.
///
/// # Errors
/// The file is in UTF-16, the value is not valid UTF-8, or there is text on other lines.
#[cfg(any(test, feature = "__tls"))]
pub(crate) fn decode_value(bytes: &[u8]) -> Result<String, InvalidLine> {
    const SEVERAL_LINES: &str = "must be empty: only the first line may contain text";

    let text = str::from_utf8(without_mark(bytes)?);
    let text = with_line_feeds(text.map_err(|_| InvalidLine { line: 1, why: UNREADABLE })?);
    let (value, rest) = text.split_once('\n').unwrap_or((&text, ""));
    match rest.lines().position(|line| !line.trim().is_empty()) {
        Some(at) => Err(InvalidLine { line: at + 2, why: SEVERAL_LINES }),
        None => Ok(value.to_owned()),
    }
}

/// Checks that a text from [`decode_utf8`] contains no replacement characters for invalid bytes.
///
/// # Errors
/// The text contains replacement characters.
pub(crate) fn check_readable(line: usize, text: &str) -> Result<(), InvalidLine> {
    match text.contains(char::REPLACEMENT_CHARACTER) {
        true => Err(InvalidLine { line, why: UNREADABLE }),
        false => Ok(()),
    }
}

fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// Returns a file without its byte-order mark.
///
/// # Errors
/// The file is in UTF-16, or contains a zero byte for another reason.
fn without_mark(bytes: &[u8]) -> Result<&[u8], InvalidLine> {
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") {
        return Err(InvalidLine { line: 1, why: UTF_16 });
    }
    if let Some(at) = bytes.iter().position(|byte| *byte == 0) {
        let before = &bytes[..at];
        let ends = before.iter().filter(|byte| matches!(byte, b'\n' | b'\r')).count();
        let pairs = before.windows(2).filter(|pair| pair == b"\r\n").count();
        return Err(InvalidLine { line: 1 + ends - pairs, why: ZERO });
    }
    Ok(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_can_have_any_encoding() {
        let value = "dataDir=/größe\n";
        for comment in [
            "# Größe".as_bytes(),
            b"# Gr\xf6\xdfe",
            // GBK, where the second byte of a character can be a backslash.
            b"# \xca\xfd\xbe\xdd \x81\x5c",
        ] {
            for mark in [&b""[..], b"\xef\xbb\xbf"] {
                let bytes = [mark, comment, b"\r\n", value.as_bytes()].concat();
                let text = decode_properties(&bytes).unwrap();
                assert_eq!(text.split_once('\n').unwrap().1, value, "{comment:?}");
                assert!(text.starts_with("# "), "{text}");
            }
        }
    }

    #[test]
    fn values_in_latin_1_are_read_as_in_java() {
        assert_eq!(decode_properties(b"a=gr\xf6\xdfe\rb=1").unwrap(), "a=größe\rb=1");
    }

    #[test]
    fn text_file_is_unchanged_after_decoding_and_encoding() {
        let bytes = b"# Gr\xf6\xdfe\r\na=gr\xc3\xb6\xc3\x9fe\n";
        assert_eq!(encode_bytes(&decode_bytes(bytes).unwrap()).unwrap(), bytes);
        assert!(encode_bytes("数").is_err());
    }

    #[test]
    fn error_about_utf_16_names_the_line() {
        let units = |text: &str| text.encode_utf16().collect::<Vec<_>>();
        let marked = units("\u{feff}1\r\n");
        let little: Vec<u8> = marked.iter().copied().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = marked.iter().copied().flat_map(u16::to_be_bytes).collect();
        let unmarked: Vec<u8> = units("a=1").into_iter().flat_map(u16::to_le_bytes).collect();
        for (bytes, error) in [
            (&little[..], "line 1: the file is in UTF-16; save it as UTF-8"),
            (&big[..], "line 1: the file is in UTF-16; save it as UTF-8"),
            (&unmarked[..], "line 1: contains a zero byte"),
            (&b"a=1\r\nb=2\rc\0"[..], "line 3: contains a zero byte"),
        ] {
            for decode in [decode_properties, decode_bytes, decode_utf8, decode_value] {
                let refused = decode(bytes).unwrap_err().to_string();
                assert!(refused.starts_with(error), "{refused}");
            }
        }
    }

    #[test]
    fn line_end_after_a_single_value_is_optional() {
        for bytes in [
            &b"a b "[..],
            b"a b \n",
            b"a b \r\n",
            b"a b \r",
            b"a b \n\n  \n",
            b"\xef\xbb\xbfa b \n",
        ] {
            assert_eq!(decode_value(bytes).as_deref(), Ok("a b "), "{bytes:?}");
        }
        assert_eq!(decode_value(b"").as_deref(), Ok(""));
        let refused = |bytes: &[u8]| decode_value(bytes).unwrap_err().to_string();
        assert!(refused(b"gr\xf6\xdfe\n").starts_with("line 1: contains bytes that are not valid"));
        assert!(refused(b"a\n\nb").starts_with("line 3: must be empty"));
    }
}
