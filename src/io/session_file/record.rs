//! The content of a session file. It is one line, whose last three fields are hexadecimal:
//!
//! ```text
//! znode-session-1 BOOT_ID DEVICE INODE SESSION_ID PASSWORD CHECKSUM
//! ```
//!
//! The next start may be that of another version, so a new format needs a new first word.

use crate::proto::SessionId;
use crate::types::secret::Secret;

/// How many bytes of a file are read. With a password of the usual 16 bytes, a record has about
/// 150.
pub(super) const LEN_MAX: u64 = 4096;

const FORMAT: &str = "znode-session-1";

/// The part of a ticket that is needed to close its session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) session_id: SessionId,
    pub(crate) password: Secret,
}

impl Record {
    /// Returns the content for the file that has this identity.
    pub(super) fn encode(&self, identity: &str) -> String {
        let password: String =
            self.password.expose().iter().map(|byte| format!("{byte:02x}")).collect();
        let fields = format!("{FORMAT} {identity} {:016x} {password}", self.session_id.0);
        format!("{fields} {:016x}\n", checksum(&fields))
    }

    /// Returns the record in `content`, if it is intact and was written to the file that has this
    /// identity.
    pub(super) fn decode(content: &[u8], identity: &str) -> Option<Self> {
        let text = str::from_utf8(content).ok()?;
        let mut fields = text.rsplit(' ').skip(1);
        let password = decode_hex(fields.next()?)?;
        let session_id = u64::from_str_radix(fields.next()?, 16).ok()?.cast_signed();
        let record = Self { session_id: SessionId(session_id), password: password.into() };

        // One comparison checks the format, the identity and the checksum.
        (record.encode(identity) == text).then_some(record)
    }
}

/// Returns the FNV-1a hash of `text`. Session ids are consecutive, so a damaged one could name a
/// living session, whose connection a server may close before it checks the password.
fn checksum(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

fn decode_hex(text: &str) -> Option<Vec<u8>> {
    let starts = (0..text.len()).step_by(2);
    starts.map(|start| u8::from_str_radix(text.get(start..start + 2)?, 16).ok()).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const IDENTITY: &str = "b007 2049 77";
    const CONTENT: &str = "znode-session-1 b007 2049 77 fffffffffffffffe 00a1ff 91ff6bb7e8203ab5\n";

    #[test]
    fn format_is_stable() {
        let record = Record { session_id: SessionId(-2), password: [0, 0xa1, 0xff].into() };
        assert_eq!(record.encode(IDENTITY), CONTENT);
        assert_eq!(Record::decode(CONTENT.as_bytes(), IDENTITY), Some(record));
    }

    #[test]
    fn record_of_another_boot_device_or_inode_is_ignored() {
        for identity in ["b008 2049 77", "b007 2050 77", "b007 2049 7", "b007 204 977"] {
            assert_eq!(Record::decode(CONTENT.as_bytes(), identity), None, "{identity}");
        }
    }

    #[test]
    fn torn_or_damaged_record_is_ignored() {
        let content = CONTENT.as_bytes();
        for index in 0..content.len() {
            assert_eq!(Record::decode(&content[..index], IDENTITY), None, "cut at {index}");

            for bit in 0..8 {
                let mut damaged = content.to_vec();
                damaged[index] ^= 1 << bit;
                assert_eq!(Record::decode(&damaged, IDENTITY), None, "bit {bit} of byte {index}");
            }
        }
    }

    proptest! {
        #[test]
        fn every_record_can_be_read_again(session_id: i64, password: Vec<u8>) {
            let record = Record { session_id: SessionId(session_id), password: password.into() };
            let content = record.encode(IDENTITY);
            prop_assert_eq!(Record::decode(content.as_bytes(), IDENTITY), Some(record));
        }

        /// With few characters, the content often has fields, digits and wide characters together.
        #[test]
        fn foreign_content_is_ignored(content in "[ 0aä漢\n]{0,20}") {
            prop_assert_eq!(Record::decode(content.as_bytes(), IDENTITY), None);
        }
    }
}
