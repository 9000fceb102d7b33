//! Splits input into lines of a limited length, and names encodings that are not UTF-8.

use std::io::{self, BufRead};

/// The maximum number of bytes of a line. It allows for the largest node that a client can read,
/// 64 MiB, in Base64.
pub(crate) const LINE_LEN_MAX: usize = 96 << 20;

/// Reads lines that end with LF, CR LF or CR.
#[derive(Debug)]
pub(crate) struct LineReader<R> {
    input: R,
    is_at_start: bool,
    /// Whether the last line has ended with CR. The reader does not wait for the LF that may
    /// follow, because the writer may wait for an answer to that line.
    is_after_cr: bool,
}

impl<R: BufRead> LineReader<R> {
    pub(crate) fn new(input: R) -> Self {
        Self { input, is_at_start: true, is_after_cr: false }
    }

    /// Replaces `line` by the next line, without its line end and without a byte order mark.
    /// Returns `false` at the end of the input.
    ///
    /// # Errors
    /// `InvalidInput` if the input has a [foreign encoding](foreign_encoding), or if the line is
    /// too long. Then `line` contains its beginning.
    pub(crate) fn read(&mut self, line: &mut Vec<u8>) -> io::Result<bool> {
        let invalid = |why: String| io::Error::new(io::ErrorKind::InvalidInput, why);
        line.clear();

        loop {
            let buffer = self.input.fill_buf()?;
            if buffer.is_empty() {
                return Ok(!line.is_empty());
            }
            if std::mem::take(&mut self.is_at_start)
                && let Some(why) = foreign_encoding(buffer)
            {
                return Err(invalid(format!("the input {why}")));
            }

            // CR has ended the previous line, so an LF behind it is a part of that line end.
            let completes_crlf = std::mem::take(&mut self.is_after_cr) && buffer[0] == b'\n';
            let start = usize::from(completes_crlf);
            let rest = &buffer[start..];
            let end = rest.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let part = &rest[..end.unwrap_or(rest.len())];
            if line.len() + part.len() > LINE_LEN_MAX {
                return Err(invalid(format!("a line has more than {} MiB", LINE_LEN_MAX >> 20)));
            }

            line.extend_from_slice(part);
            self.is_after_cr = end.is_some_and(|end| rest[end] == b'\r');
            let consumed = start + part.len() + usize::from(end.is_some());
            self.input.consume(consumed);

            if line.starts_with(BYTE_ORDER_MARK) {
                line.drain(..BYTE_ORDER_MARK.len());
            }
            if end.is_some() {
                return Ok(true);
            }
        }
    }
}

/// Editors on Windows write this at the beginning of a file in UTF-8.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Recognises files that are not in UTF-8 by their first bytes. Returns the rest of a sentence
/// about the file: what it is, and what to do.
pub(crate) fn foreign_encoding(start: &[u8]) -> Option<&'static str> {
    match start {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Some("is in UTF-32; save it as UTF-8"),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [1..=0x7f, 0, _, 0, ..] | [0, 1..=0x7f, 0, _, ..] => {
            Some("is in UTF-16; save it as UTF-8, for example with `iconv -f UTF-16 -t UTF-8`")
        }
        [0x1f, 0x8b, ..] => Some("is compressed; decompress it, for example with `gzip -dc`"),
        _ => None,
    }
}

/// What is wrong with a line that is not UTF-8.
pub(crate) const NOT_UTF_8: &str =
    "the text is not UTF-8, but perhaps Latin-1 or Windows-1252; save the file as UTF-8";

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    #[test]
    fn lines_are_split_at_each_kind_of_line_end() {
        let text = "\u{feff}a\nb\r\n\r\nc\r\rd ";
        for capacity in 1..=text.len() {
            let mut reader = LineReader::new(BufReader::with_capacity(capacity, text.as_bytes()));
            let mut lines = Vec::new();
            let mut line = Vec::new();
            while reader.read(&mut line).unwrap() {
                lines.push(String::from_utf8(line.clone()).unwrap());
            }
            assert_eq!(lines, ["a", "b", "", "c", "", "d "], "{capacity}");
        }
    }
}
