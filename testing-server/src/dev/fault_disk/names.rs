//! The names on a disk: the visible ones, and those that survive a power failure.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use znode::__private::Random;

use super::FileId;

/// What a name refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entry {
    Folder,
    File(FileId),
}

/// All names on a disk. `visible` is what readers see, `synced` is what survives a power failure.
#[derive(Debug)]
pub(super) struct Names {
    visible: BTreeMap<PathBuf, Entry>,
    synced: BTreeMap<PathBuf, Entry>,
    /// The changes since the last sync, oldest first.
    pending: Vec<Change>,
}

/// One atomic change. `Move` contains the entry that is moved, so that it can be applied even if
/// the creation of the old name is lost.
#[derive(Debug, Clone)]
enum Change {
    Set(PathBuf, Entry),
    Move(PathBuf, PathBuf, Entry),
    Remove(PathBuf),
}

impl Change {
    fn apply(&self, names: &mut BTreeMap<PathBuf, Entry>) {
        match self {
            Self::Set(path, entry) => _ = names.insert(path.clone(), *entry),
            Self::Move(from, to, entry) => {
                names.remove(from);
                names.insert(to.clone(), *entry);
            }
            Self::Remove(path) => _ = names.remove(path),
        }
    }

    fn is_in(&self, folder: &Path) -> bool {
        let (Self::Set(path, _) | Self::Move(_, path, _) | Self::Remove(path)) = self;
        path.parent() == Some(folder)
    }
}

impl Names {
    /// Creates a disk with only the root folder.
    pub(super) fn new() -> Self {
        let root = BTreeMap::from([(PathBuf::from("/"), Entry::Folder)]);
        Self { visible: root.clone(), synced: root, pending: Vec::new() }
    }

    pub(super) fn get(&self, path: &Path) -> Option<Entry> {
        self.visible.get(path).copied()
    }

    /// Returns the paths of all entries in a folder.
    pub(super) fn list(&self, folder: &Path) -> io::Result<Vec<PathBuf>> {
        self.check_folder(folder)?;
        let inside = self.visible.keys().filter(|path| path.parent() == Some(folder));
        Ok(inside.cloned().collect())
    }

    /// Returns all files that have a name.
    pub(super) fn files(&self) -> BTreeSet<FileId> {
        let file = |entry: &Entry| match entry {
            Entry::File(id) => Some(*id),
            Entry::Folder => None,
        };
        self.visible.values().filter_map(file).collect()
    }

    pub(super) fn set(&mut self, path: &Path, entry: Entry) -> io::Result<()> {
        self.check_folder(path.parent().unwrap_or(path))?;
        self.change(Change::Set(path.to_owned(), entry));
        Ok(())
    }

    /// Creates a folder and its missing parents.
    pub(super) fn make_folder(&mut self, path: &Path) -> io::Result<()> {
        let mut missing: Vec<&Path> =
            path.ancestors().take_while(|path| self.get(path) != Some(Entry::Folder)).collect();
        missing.reverse();
        missing.into_iter().try_for_each(|path| self.set(path, Entry::Folder))
    }

    /// Renames an entry, or moves it to another folder.
    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let entry = self.get(from).ok_or(io::ErrorKind::NotFound)?;
        self.check_folder(to.parent().unwrap_or(to))?;
        self.change(Change::Move(from.to_owned(), to.to_owned(), entry));
        Ok(())
    }

    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.get(path).ok_or(io::ErrorKind::NotFound)?;
        self.change(Change::Remove(path.to_owned()));
        Ok(())
    }

    /// Syncs a folder: the changes of names in it survive a power failure.
    pub(super) fn sync(&mut self, folder: &Path) -> io::Result<()> {
        self.check_folder(folder)?;
        let Self { synced, pending, .. } = self;
        pending.retain(|change| {
            let is_in = change.is_in(folder);
            if is_in {
                change.apply(synced);
            }
            !is_in
        });
        Ok(())
    }

    /// Simulates a power failure. Either the first few unsynced changes are kept, as on a file
    /// system with a journal, or each change is kept or lost independently.
    pub(super) fn crash(&mut self, random: &mut Random) {
        let pending = std::mem::take(&mut self.pending);
        let in_order = random.once_in(2).then(|| random.below(pending.len() as u64 + 1));
        for (number, change) in (0..).zip(&pending) {
            let is_kept = in_order.map_or_else(|| random.once_in(2), |first| number < first);
            if is_kept {
                change.apply(&mut self.synced);
            }
        }
        // Entries of a folder that is lost are lost, too.
        let folders: BTreeSet<PathBuf> = self.synced.keys().cloned().collect();
        self.synced.retain(|path, _| path.ancestors().all(|above| folders.contains(above)));
        self.visible.clone_from(&self.synced);
    }

    fn change(&mut self, change: Change) {
        change.apply(&mut self.visible);
        self.pending.push(change);
    }

    fn check_folder(&self, path: &Path) -> io::Result<()> {
        match self.get(path) {
            Some(Entry::Folder) => Ok(()),
            Some(Entry::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }
}
