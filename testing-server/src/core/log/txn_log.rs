//! The format of a transaction log: records with checksums, followed by padding. This module finds
//! the end of a log and distinguishes incomplete writes from damage.
//!
//! A crash may leave an incomplete write: data that was written but not synced, and therefore not
//! acknowledged. This is not damage, and the incomplete part is removed. Any other unreadable data
//! is damage. A **mark** distinguishes the two. It is stored after the last record, where every
//! reader sees padding and stops. It contains the length of the file that was synced before the
//! latest write. Each write overwrites the previous mark and appends its own in the same operation.
//! So a log always has a mark, and the mark needs no additional write.
//!
//! - With a mark, unreadable data before the marked offset is damage, and unreadable data after it
//!   is an incomplete write.
//! - If the mark is missing in a log of this server, a crash has interrupted the last write,
//!   including its mark. The first unreadable record is then where the lost data starts. It can be
//!   at most one write length before the end. Unreadable data further back, with valid records
//!   after it, is damage.
//! - Logs of other servers have no marks. Only their last record may be incomplete, and only if a
//!   part of it is missing: the file ends within the record, or its final byte or a whole sector of
//!   it still contains the zeros of the padding.
//!
//! One case cannot be detected: a record of the last synced and acknowledged write that is damaged
//! before the next mark is on the disk. During this time, usually seconds, such damage looks the
//! same as an incomplete write.

use simd_adler32::adler32;

use super::Damage;

/// The file header of other servers: `ZKLG`, version 2, database 0.
const PLAIN_HEADER: [u8; HEADER_LEN] = *b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0";

/// The file header of a log with marks. It differs only in the database number, which no server
/// reads.
pub(crate) const FILE_HEADER: [u8; HEADER_LEN] = *b"ZKLG\0\0\0\x02\0\0znmark";

pub(crate) const HEADER_LEN: usize = 16;

/// The bytes at the end of a mark. The last byte is not zero, so that the reader can find the mark
/// before the padding.
const MARK_END: [u8; 8] = *b"znode.mk";

/// The length of a mark in bytes, including the empty record before the mark.
const MARK_LEN: usize = PREFIX_LEN + 20;

/// The length of a log without records.
const NEW_LEN: usize = HEADER_LEN + MARK_LEN;

/// The maximum length of one write, unless a single record is longer.
pub(crate) const WRITE_LEN_MAX: usize = 1024 * 1024;

/// The byte that ends every record.
const END_OF_RECORD: u8 = 0x42;

/// The length of the checksum and the length field before every record.
const PREFIX_LEN: usize = 12;

/// The minimum length of a record: its header.
const ENTRY_LEN_MIN: usize = 32;

/// The number of bytes that a disk writes atomically.
const SECTOR_LEN: usize = 512;

/// Appends a record with its checksum and its end byte.
pub(crate) fn put_entry(entry: &[u8], out: &mut Vec<u8>) {
    let len = i32::try_from(entry.len()).expect("longer entries were refused");
    out.extend_from_slice(&i64::from(adler32(&entry)).to_be_bytes());
    out.extend_from_slice(&len.to_be_bytes());
    out.extend_from_slice(entry);
    out.push(END_OF_RECORD);
}

/// Appends an empty record and a mark, with which a log ends. The mark states that everything
/// before the offset `synced` was on the disk before this write.
pub(crate) fn put_mark(synced: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(&[0; PREFIX_LEN]);
    let synced = synced.to_be_bytes();
    out.extend_from_slice(&synced);
    out.extend_from_slice(&adler32(&synced).to_be_bytes());
    out.extend_from_slice(&MARK_END);
}

/// Returns the offset that the mark at the end of `bytes` contains. The caller must remove the
/// padding first. Returns `None` if there is no complete mark.
fn mark(bytes: &[u8]) -> Option<usize> {
    let bytes = bytes.strip_suffix(&MARK_END)?;
    let (bytes, sum) = bytes.split_last_chunk::<4>()?;
    let (_, synced) = bytes.split_last_chunk::<8>()?;
    let is_whole = adler32(synced) == u32::from_be_bytes(*sum);
    usize::try_from(u64::from_be_bytes(*synced)).ok().filter(|_| is_whole)
}

/// Reads the records of a log in order.
#[derive(Debug)]
pub(crate) struct LogReader<'a> {
    /// The content of the file without padding and mark.
    bytes: &'a [u8],
    /// The offset of the next record.
    at: usize,
    tail: Tail,
}

/// What is known about the end of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tail {
    /// The log was written by another server and has no marks.
    Plain,
    /// The log was written by this server, but the mark at its end is missing.
    MarkLost,
    /// The mark at the end of the log states that everything before this offset was on the disk
    /// before the latest write.
    Synced(usize),
}

/// The next item in a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Next<'a> {
    /// A record: header, body, and an optional digest.
    Entry(&'a [u8]),
    /// The end of the log.
    End,
    /// An incompletely written record. The log ends before this record.
    Torn(Damage),
}

impl<'a> LogReader<'a> {
    /// Creates a reader for the content of a log file. A file that is empty or ends within its
    /// header has no records.
    ///
    /// # Errors
    /// The file is not a transaction log.
    pub(crate) fn new(bytes: &'a [u8]) -> Result<Self, Damage> {
        let header = &bytes[..HEADER_LEN.min(bytes.len())];
        let used = &bytes[..used_len(bytes)];
        let is_ours = header == FILE_HEADER;

        // A new log consists of a header and a mark, and is synced before records are written. If
        // the file is not longer than that, a crash may have left any content.
        if !is_ours && used.len() <= NEW_LEN {
            return Ok(Self { bytes: &[], at: header.len(), tail: Tail::Plain });
        }
        if !is_ours && header != PLAIN_HEADER {
            return Err(Damage::new(
                0,
                "the file does not start with the header of a transaction log",
            ));
        }

        let (bytes, tail) = match mark(used) {
            Some(synced) if is_ours && used.len() >= NEW_LEN => {
                (&used[..used.len() - MARK_LEN], Tail::Synced(synced))
            }
            _ if is_ours => (used, Tail::MarkLost),
            _ => (used, Tail::Plain),
        };
        Ok(Self { bytes, at: header.len(), tail })
    }

    /// Returns the offset after the last record that was read. The log is valid up to this offset.
    pub(crate) fn offset(&self) -> usize {
        self.at
    }

    /// Returns whether all records read so far are known to be on the disk. Otherwise, some of them
    /// may exist only in the operating system's cache, for example because the server crashed
    /// before it synced them.
    pub(crate) fn is_synced(&self) -> bool {
        matches!(self.tail, Tail::Synced(synced) if self.at <= synced)
    }

    /// Returns the next record.
    ///
    /// # Errors
    /// The log contains damaged data.
    pub(crate) fn next(&mut self) -> Result<Next<'a>, Damage> {
        if self.at >= self.bytes.len() {
            return Ok(Next::End);
        }

        let why = match entry_at(self.bytes, self.at) {
            Ok(entry) => {
                self.at += PREFIX_LEN + entry.len() + 1;
                return Ok(Next::Entry(entry));
            }
            Err(why) => why,
        };

        // The record is invalid. It is torn if a crash can have interrupted its write. Otherwise,
        // it was damaged later.
        let (is_torn, why) = match self.tail {
            Tail::Synced(synced) if self.at >= synced => (true, why.to_owned()),
            Tail::Synced(synced) => {
                (false, format!("{why}, although the log was synced to disk up to offset {synced}"))
            }
            tail => match entry_after(self.bytes, self.at) {
                Some(behind) => {
                    let is_in_last_write = self.bytes.len() - self.at <= WRITE_LEN_MAX + MARK_LEN;
                    let why = format!("{why}, but a valid record follows at offset {behind}");
                    (tail == Tail::MarkLost && is_in_last_write, why)
                }
                None => (tail == Tail::MarkLost || is_torn(self.bytes, self.at), why.to_owned()),
            },
        };

        let damage = Damage::new(self.at, why);
        if is_torn { Ok(Next::Torn(damage)) } else { Err(damage) }
    }
}

/// Returns the record at the offset `at`, or the reason why there is no valid record.
fn entry_at(bytes: &[u8], at: usize) -> Result<&[u8], &'static str> {
    let rest = &bytes[at..];
    let Some((checksum, len)) = prefix(rest) else {
        return Err("the file ends within the checksum of a record");
    };
    let Some(len) = len.filter(|len| *len >= ENTRY_LEN_MIN) else {
        return Err("the length of a record is invalid");
    };
    let Some((entry, end)) = rest[PREFIX_LEN..].split_at_checked(len) else {
        return Err("the file ends within a record");
    };
    if end.first() != Some(&END_OF_RECORD) {
        return Err("a record has no end mark");
    }
    if i64::from(adler32(&entry)) != checksum {
        return Err("the checksum of a record is wrong");
    }
    Ok(entry)
}

/// Returns the offset of the first valid record that begins after the offset `at`.
///
/// Every record begins with at least four zeros, which are the upper half of its checksum. Its
/// length is not zero, so it begins with at most eleven zeros. Only offsets with such a number of
/// zeros are examined.
fn entry_after(bytes: &[u8], at: usize) -> Option<usize> {
    let mut start = at + 1;
    while let Some(zeros) = bytes[start..].iter().position(|byte| *byte != 0) {
        let end = start + zeros;
        if zeros >= 4 {
            let mut possible = end - zeros.min(PREFIX_LEN - 1)..end - 3;
            if let Some(found) = possible.find(|at| entry_at(bytes, *at).is_ok()) {
                return Some(found);
            }
        }
        start = end + 1;
    }
    None
}

/// Decodes the checksum and the length before a record. The length is `None` if it is negative.
fn prefix(rest: &[u8]) -> Option<(i64, Option<usize>)> {
    let (checksum, rest) = rest.split_first_chunk::<8>()?;
    let len = i32::from_be_bytes(*rest.first_chunk::<4>()?);
    Some((i64::from_be_bytes(*checksum), usize::try_from(len).ok()))
}

/// Returns whether the last record, which is unreadable, was written incompletely.
fn is_torn(bytes: &[u8], at: usize) -> bool {
    let rest = &bytes[at..];
    let Some((checksum, len)) = prefix(rest) else {
        return true;
    };
    let written = &rest[PREFIX_LEN..];
    // The record is complete, but its length field is damaged.
    if let [entry @ .., END_OF_RECORD] = written
        && i64::from(adler32(&entry)) == checksum
    {
        return false;
    }
    match len {
        // This is padding that contains other data, not a record.
        Some(0) if checksum == 0 => true,
        Some(len) if written.len() <= len => true,
        Some(len) if written[len] == 0 && len > 0 => true,
        _ => has_blank_sector(bytes, at),
    }
}

/// Returns whether all bytes of some sector are zero. Only the data after the offset `at` is
/// examined.
fn has_blank_sector(bytes: &[u8], at: usize) -> bool {
    // Skip the upper half of the checksum, which is always zero.
    let mut start = at + 4;
    while start < bytes.len() {
        let end = (start / SECTOR_LEN + 1) * SECTOR_LEN;
        let part = &bytes[start..end.min(bytes.len())];
        if part.iter().all(|byte| *byte == 0) {
            return true;
        }
        start = end;
    }
    false
}

/// Returns the length of `bytes` without the zeros at the end. No record ends with a zero.
fn used_len(bytes: &[u8]) -> usize {
    const ZEROS: [u8; SECTOR_LEN] = [0; SECTOR_LEN];
    let mut rest = bytes;
    // Comparing whole blocks is fast even in unoptimized builds.
    while let Some((before, block)) = rest.split_last_chunk::<SECTOR_LEN>()
        && *block == ZEROS
    {
        rest = before;
    }
    rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Most zeros are skipped, so the result must not depend on their number.
    #[test]
    fn valid_record_is_found_after_any_number_of_zeros() {
        for (zeros, len) in (0..16).flat_map(|zeros| [(zeros, 32), (zeros, 256)]) {
            for damaged in [0, 1, END_OF_RECORD] {
                let mut bytes = vec![damaged; 20];
                bytes.resize(20 + zeros, 0);
                let at = bytes.len();
                put_entry(&vec![7; len], &mut bytes);
                assert_eq!(entry_after(&bytes, 0), Some(at), "{damaged} {zeros} {len}");
                assert_eq!(entry_after(&bytes, at), None, "{damaged} {zeros} {len}");
            }
        }
    }
}
