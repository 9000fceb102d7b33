//! Fuzz targets for the files that a server reads: its own files, and those of administrators.

use znode::__private::proto::{JutePut, Zxid};

use super::Choices;
use super::world::check_snapshot;
use crate::config;
use crate::config::system_properties::SystemProperties;
use crate::core::Replica;
use crate::core::log::record::Logged;
use crate::core::log::snapshot::Snapshot;
use crate::core::log::txn_log::{FILE_HEADER, LogReader, Next, put_entry, put_mark};
use crate::core::settings::Settings;
use crate::ensemble::quorum::text::{parse, print};
use crate::io::disk::history::epoch_of;

/// The header of log files that Apache's servers write.
const PLAIN_HEADER: [u8; 16] = *b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0";

/// A snapshot, read as a file, and as the body that a leader sends. The body has no checksums,
/// which would reject most inputs.
pub(super) fn snapshot(bytes: &[u8]) {
    Snapshot::has_end_mark(bytes);
    let read = [Snapshot::read(bytes), Snapshot::read_body(bytes)];
    for snapshot in read {
        let snapshot = match snapshot {
            Ok(snapshot) => snapshot,
            Err(damage) => {
                assert!(damage.offset <= bytes.len(), "{damage}");
                continue;
            }
        };
        if let Ok(mut replica) = Replica::from_snapshot(Settings::fixed(), &snapshot, Zxid(9)) {
            check_snapshot(&mut replica);
        }
    }
}

/// Any bytes, read as a log and as a single record. Every record that can be decoded is replayed.
pub(super) fn log(bytes: &[u8]) {
    let mut replica = Replica::new(Settings::fixed());
    if let Ok(logged) = Logged::read(bytes) {
        replica.replay(&logged);
    }

    let Ok(mut reader) = LogReader::new(bytes) else { return };
    loop {
        let before = reader.offset();
        match reader.next() {
            Ok(Next::Entry(entry)) => {
                assert!(reader.offset() > before && reader.offset() <= bytes.len());
                if let Ok(logged) = Logged::read(entry) {
                    replica.replay(&logged);
                }
            }
            Ok(Next::End) => break,
            Ok(Next::Torn(damage)) | Err(damage) => {
                assert!(damage.offset <= bytes.len(), "{damage}");
                break;
            }
        }
    }

    check_snapshot(&mut replica);
}

/// A log that was truncated, overwritten or partly filled with zeros. The records that can still be
/// read must be the first records that were written, in their order.
pub(super) fn damaged_log(bytes: &[u8]) {
    let mut from = Choices(bytes);
    let is_ours = from.byte() % 2 == 0;
    let count = usize::from(from.byte() % 12);

    let mut file = if is_ours { FILE_HEADER } else { PLAIN_HEADER }.to_vec();
    let mut entries = Vec::new();
    for zxid in 0..count {
        let len = from.number() % 700;
        let mut entry = Vec::new();
        entry.put(&Zxid(i64::try_from(zxid).unwrap_or(0)));
        entry.resize(32 + len, from.byte());
        put_entry(&entry, &mut file);
        entries.push(entry);
    }

    let synced = usize::from(from.byte()) * file.len() / 255;
    if is_ours {
        put_mark(synced as u64, &mut file);
    }
    file.resize(file.len() + from.number() % 5000, 0);

    damage(&mut file, &mut from);
    let Ok(mut reader) = LogReader::new(&file) else { return };
    for entry in &entries {
        match reader.next() {
            Ok(Next::Entry(read)) => assert_eq!(read, entry, "a damaged record was accepted"),
            _ => return,
        }
    }
    let more = reader.next();
    assert!(!matches!(more, Ok(Next::Entry(_))), "a damaged record was accepted: {more:?}");
}

/// Damages the file in at most two places. With more changed bytes, the checksum of these files
/// might match by chance.
fn damage(file: &mut Vec<u8>, from: &mut Choices<'_>) {
    for _ in 0..2 {
        let kind = from.byte() % 4;
        let at = from.number() % file.len().max(1);
        let byte = from.byte();
        match kind {
            1 => file.truncate(at),
            2 if at < file.len() => file[at] ^= byte,
            3 => {
                let end = (at + usize::from(byte) * 8).min(file.len());
                file.get_mut(at..end).unwrap_or_default().fill(0);
            }
            _ => {}
        }
    }
}

/// The files that store epochs.
pub(super) fn epochs(bytes: &[u8]) {
    if let Ok(epoch) = epoch_of(bytes) {
        assert_eq!(epoch_of(epoch.to_string().as_bytes()), Ok(epoch));
    }
}

/// A `zoo.cfg`. Inputs that name other files are skipped.
pub(super) fn zoo_cfg(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if config::names_files(&text) {
        return;
    }
    match config::parse_offline("zoo.cfg", &text) {
        Ok(config) => {
            for note in config.notes() {
                assert!(note.starts_with("zoo.cfg:"), "{note}");
            }
        }
        Err(error) => assert!(error.to_string().starts_with("zoo.cfg:"), "{error}"),
    }
}

/// A dynamic configuration file.
pub(super) fn dynamic_config(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let mut ensemble = crate::Ensemble::default();
    match ensemble.take_dynamic("dynamic", &text) {
        Ok(()) => _ = ensemble.participants().count(),
        Err(error) => assert!(error.starts_with("dynamic:"), "{error}"),
    }
    // Servers exchange the configuration in the same format.
    if let Ok(config) = parse(&text) {
        let again = parse(&print(&config)).expect("a printed configuration can be parsed");
        assert_eq!(again, config);
        assert!(!config.is_quorum(|_| false), "an empty set of servers is a quorum");
        _ = config.is_quorum(|_| true);
    }
}

/// A JAAS login file.
pub(super) fn jaas(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    match config::jaas::users(&text, "Server", &SystemProperties::default()) {
        Ok(users) => assert!(users.is_none_or(|users| !users.is_empty())),
        Err(error) => assert!(!error.is_empty()),
    }
}
