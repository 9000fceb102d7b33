//! Decodes input, and splits it into lines of a limited length.
//!
//! Text is in UTF-8, unless a byte order mark announces UTF-16.

use std::io::{self, BufRead};
use std::mem;

use encoding_rs::{Decoder, DecoderResult, UTF_8};

/// The maximum number of bytes of a line. It allows for the largest node that a client can read,
/// 64 MiB, in Base64.
pub(crate) const LINE_LEN_MAX: usize = 96 << 20;

/// What is wrong with a line that cannot be decoded.
pub(crate) const NOT_TEXT: &str = "the text is not UTF-8, or UTF-16 with a byte order mark; it may \
                                   be in Windows-1252, or damaged; save it as UTF-8";

/// The maximum number of bytes of text that are decoded at once.
const CHUNK_LEN: usize = 64 * 1024;

/// Returns the text of a whole file, with LF as its line ends.
///
/// # Errors
/// Returns the number of the line that cannot be read, and the reason.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    let mut reader = LineReader::new(bytes);
    let mut lines = Vec::new();
    let mut line = String::new();
    while reader.read(&mut line).map_err(|why| format!("line {}: {why}", lines.len() + 1))? {
        lines.push(mem::take(&mut line));
    }
    Ok(lines.join("\n"))
}

/// Reads lines that end with LF, CR LF or CR. It never waits for input behind the end of a line,
/// because the writer may wait for an answer to that line.
pub(crate) struct LineReader<R> {
    input: R,
    /// The reader of `encoding_rs_io` cannot take its place: that one replaces malformed UTF-16
    /// without telling, and waits for three bytes even if the first line is shorter.
    decoder: Decoder,
    /// The last decoded text, of which the part from `start` on has not been returned.
    chunk: String,
    start: usize,
    after_chunk: AfterChunk,
    /// Whether a line that is not empty has been read.
    has_begun: bool,
    /// Whether the last line has ended with CR, so that an LF may still belong to its end.
    is_after_cr: bool,
}

/// What follows the decoded text in the input.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AfterChunk {
    More,
    MalformedBytes,
    End,
}

impl<R: BufRead> LineReader<R> {
    pub(crate) fn new(input: R) -> Self {
        Self {
            input,
            decoder: UTF_8.new_decoder(),
            chunk: String::with_capacity(CHUNK_LEN),
            start: 0,
            after_chunk: AfterChunk::More,
            has_begun: false,
            is_after_cr: false,
        }
    }

    /// Replaces `line` by the next line, without its line end and without a byte order mark.
    /// Returns `false` at the end of the input.
    ///
    /// # Errors
    /// `InvalidData` if the line has malformed bytes; the next call reads the next line.
    /// `InvalidInput` if the line is too long, or if the input is no text at all. After each error,
    /// `line` contains what could be read of it.
    pub(crate) fn read(&mut self, line: &mut String) -> io::Result<bool> {
        line.clear();
        let mut is_malformed = false;
        let mut has_line_end = false;

        while !has_line_end {
            if self.start < self.chunk.len() {
                has_line_end = self.take_from_chunk(line)?;
            } else if self.after_chunk == AfterChunk::End {
                break;
            } else if self.after_chunk == AfterChunk::MalformedBytes {
                // The placeholder lets an endless line of such bytes reach the limit.
                append(line, "\u{fffd}")?;
                is_malformed = true;
                self.is_after_cr = false;
                self.after_chunk = AfterChunk::More;
            } else {
                self.decode_chunk()?;
            }
        }

        // Later lines can have a mark if files were concatenated.
        if line.starts_with('\u{feff}') {
            line.remove(0);
        }
        if !self.has_begun && line.contains('\0') {
            let why = "the input has zero bytes, so it is compressed, or in UTF-32, or in UTF-16 \
                       without a byte order mark; save it as UTF-8";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }
        self.has_begun |= !line.is_empty();
        if is_malformed {
            return Err(io::Error::new(io::ErrorKind::InvalidData, NOT_TEXT));
        }
        Ok(has_line_end || !line.is_empty())
    }

    /// Moves decoded text to `line`, up to the next line end. Returns whether there was one.
    fn take_from_chunk(&mut self, line: &mut String) -> io::Result<bool> {
        if mem::take(&mut self.is_after_cr) && self.chunk[self.start..].starts_with('\n') {
            self.start += 1;
        }

        let rest = &self.chunk[self.start..];
        let end = rest.bytes().position(|byte| matches!(byte, b'\n' | b'\r'));
        let part = &rest[..end.unwrap_or(rest.len())];
        append(line, part)?;

        self.is_after_cr = rest[part.len()..].starts_with('\r');
        self.start += part.len() + usize::from(end.is_some());
        Ok(end.is_some())
    }

    /// Replaces the chunk by the text of the bytes that have arrived.
    fn decode_chunk(&mut self) -> io::Result<()> {
        let bytes = self.input.fill_buf()?;
        let is_last = bytes.is_empty();
        self.chunk.clear();
        self.start = 0;

        let (result, len) =
            self.decoder.decode_to_string_without_replacement(bytes, &mut self.chunk, is_last);
        self.input.consume(len);
        self.after_chunk = match result {
            DecoderResult::Malformed(..) => AfterChunk::MalformedBytes,
            DecoderResult::InputEmpty if is_last => AfterChunk::End,
            DecoderResult::InputEmpty | DecoderResult::OutputFull => AfterChunk::More,
        };
        Ok(())
    }
}

fn append(line: &mut String, part: &str) -> io::Result<()> {
    if line.len() + part.len() > LINE_LEN_MAX {
        let why = format!("a line has more than {} MiB", LINE_LEN_MAX >> 20);
        return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
    }
    line.push_str(part);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{BufReader, Read as _};

    use super::*;

    /// Asserts the lines of an input, however it is split. `None` is a malformed line.
    fn assert_lines(bytes: &[u8], expected: &[Option<&str>]) {
        for capacity in 1..=bytes.len() {
            let mut reader = LineReader::new(BufReader::with_capacity(capacity, bytes));
            let mut line = String::new();
            for expected in expected {
                let read = reader.read(&mut line).map_err(|error| error.kind());
                let expected = expected.map(|line| (true, line)).ok_or(io::ErrorKind::InvalidData);
                assert_eq!(read.map(|is_line| (is_line, &*line)), expected, "{bytes:?} {capacity}");
            }
            assert!(!reader.read(&mut line).unwrap(), "{bytes:?} {capacity}");
        }
    }

    #[test]
    fn lines_are_the_same_in_each_encoding_and_with_each_line_end() {
        let text = "\u{feff}ä\n\u{feff}🦀\r\n\r\n\u{fffd}\0\r\rd ";
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes(), &text.as_bytes()[3..], &little, &big] {
            assert_lines(bytes, &["ä", "🦀", "", "\u{fffd}\0", "", "d "].map(Some));
        }
    }

    #[test]
    fn malformed_bytes_fail_only_their_own_line() {
        for bytes in [
            &b"a\r\xe4\nb\n\xc3"[..],
            b"\xef\xbb\xbfa\nx\xffx\r\nb\n\xf0\x9f",
            // Half of a surrogate pair, and half of a code unit.
            b"\xff\xfea\0\n\0\x3e\xd8\n\0b\0\n\0c",
        ] {
            assert_lines(bytes, &[Some("a"), None, Some("b"), None]);
        }
        assert_lines(b"\xff\na", &[None, Some("a")]);
        assert_lines(b"\xef\xbb", &[None]);
    }

    #[test]
    fn input_that_is_no_text_is_refused_with_its_cause() {
        for bytes in [&b"l\0s\0"[..], b"\n\0l\0", b"\xff\xfe\0\0l\0\0\0", b"\x1f\x8b\x08\0"] {
            assert!(decode(bytes).unwrap_err().contains("has zero bytes"), "{bytes:?}");
        }
    }

    #[test]
    fn reader_does_not_wait_for_input_behind_a_line() {
        for bytes in [&b"\n"[..], b"x\n", b"x\r", b"\xff\xfex\0\r\0"] {
            let mut input = bytes.chain(&b"later"[..]);
            assert!(LineReader::new(BufReader::new(&mut input)).read(&mut String::new()).unwrap());
            assert_eq!(input.get_ref().1, b"later", "{bytes:?}");
        }
    }
}
