//! The bytes of one file: the visible ones, and those that survive a power failure.

use std::collections::BTreeMap;
use std::ops::Range;

use znode::__private::Random;

/// The unit that a disk writes either completely or not at all.
const SECTOR_LEN: usize = 512;

/// The bytes of one file. `visible` is what readers see, `synced` is what survives a power failure.
#[derive(Debug, Default)]
pub(super) struct Content {
    visible: Vec<u8>,
    synced: Vec<u8>,
    /// The range that was written since the last sync, for each sector.
    dirty: BTreeMap<usize, Range<usize>>,
    /// The end of the written data. Padding after it uses no space.
    written: u64,
}

impl Content {
    /// Returns the bytes that readers see.
    pub(super) fn visible(&self) -> &[u8] {
        &self.visible
    }

    /// Returns the space that the file uses.
    pub(super) fn written(&self) -> u64 {
        self.written
    }

    /// Writes bytes, and extends the file if necessary.
    pub(super) fn write(&mut self, at: usize, bytes: &[u8]) {
        let end = at + bytes.len();
        if self.visible.len() < end {
            resize(&mut self.visible, end);
        }
        self.visible[at..end].copy_from_slice(bytes);
        self.written = self.written.max(end as u64);
        let mut from = at;
        while from < end {
            let sector = from / SECTOR_LEN;
            let to = end.min((sector + 1) * SECTOR_LEN);
            let dirty = self.dirty.entry(sector).or_insert(from..to);
            *dirty = dirty.start.min(from)..dirty.end.max(to);
            from = to;
        }
    }

    /// Truncates the file, or extends it with zeros.
    pub(super) fn set_len(&mut self, len: usize) {
        resize(&mut self.visible, len);
        self.written = self.written.min(len as u64);
        self.dirty.retain(|_, dirty| dirty.start < len);
        for dirty in self.dirty.values_mut() {
            dirty.end = dirty.end.min(len);
        }
    }

    /// Syncs the file: all visible bytes survive a power failure.
    pub(super) fn sync(&mut self) {
        resize(&mut self.synced, self.visible.len());
        for dirty in std::mem::take(&mut self.dirty).into_values() {
            self.synced[dirty.clone()].copy_from_slice(&self.visible[dirty]);
        }
    }

    /// Simulates a failed sync. The written bytes stay visible, but no later sync writes them to
    /// the disk.
    pub(super) fn lose_unsynced(&mut self) {
        self.dirty.clear();
    }

    /// Simulates a power failure. Each sector that was not synced is kept, lost, zero or garbage,
    /// at random.
    pub(super) fn crash(&mut self, random: &mut Random) {
        let lens = [self.synced.len(), self.visible.len()];
        resize(&mut self.synced, lens[usize::from(random.once_in(2))]);
        for dirty in std::mem::take(&mut self.dirty).into_values() {
            let fate = random.below(8);
            if fate < 3 {
                continue;
            }
            if self.synced.len() < dirty.end {
                resize(&mut self.synced, dirty.end);
            }
            let sector = &mut self.synced[dirty.clone()];
            match fate {
                3..6 => sector.copy_from_slice(&self.visible[dirty]),
                6 => sector.fill(0),
                _ => sector.fill_with(|| random.next_u64().to_le_bytes()[0]),
            }
        }
        self.visible.clone_from(&self.synced);
    }
}

/// Truncates bytes, or extends them with zeros. Without optimization, `Vec::resize` writes each
/// byte by itself, which takes seconds for the padding of thousands of logs.
fn resize(bytes: &mut Vec<u8>, len: usize) {
    bytes.truncate(len);
    bytes.extend_from_slice(&vec![0; len - bytes.len()]);
}
