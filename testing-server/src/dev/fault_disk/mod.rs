//! A simulated disk that loses data as a real disk may, and fails on request.
//!
//! | module | what it contains |
//! |---|---|
//! | [`content`] | the bytes of a file |
//! | [`names`] | the names of files and folders |
//!
//! Written data is visible at once, but survives a power failure only after a sync. In a power
//! failure, each sector that was not synced is kept, lost, zero or garbage, and each name whose
//! folder was not synced exists or not. A failed sync loses the data that it should have written,
//! and the next sync does not report that. All random choices follow from a seed, so a run can be
//! repeated. Each server in a test can have its own [`ModelDisk`].
//!
//! The disk never damages synced bytes. If a sector contains both synced and unsynced bytes, only
//! the unsynced ones are at risk. No log can survive a device that damages the others.

mod content;
mod names;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::io::disk::storage::{Storage, StoredFile};
use content::Content;
use names::{Entry, Names};
use znode::__private::Random;

/// A simulated disk. All clones share the same data.
#[derive(Debug, Clone)]
pub(crate) struct ModelDisk {
    state: Arc<Mutex<State>>,
}

/// The faults that a test injects.
#[derive(Debug, Clone, Default)]
pub(crate) struct Faults {
    /// The number of the operation during which the power fails.
    pub(crate) power_cut_at: Option<u64>,
    /// The number of an operation that fails.
    pub(crate) error_at: Option<u64>,
    /// The maximum number of bytes in all files together.
    pub(crate) capacity: Option<u64>,
}

#[derive(Debug)]
struct State {
    names: Names,
    files: BTreeMap<FileId, Content>,
    next_file: FileId,
    random: Random,
    faults: Faults,
    /// The number of operations that were started.
    operations: u64,
    has_power: bool,
    /// The number of power failures. Files that were opened before the latest power failure cannot
    /// be used any more.
    cuts: u64,
}

/// The number of a file. It does not change when the file is renamed.
type FileId = u64;

/// A file that is open for writing.
#[derive(Debug)]
pub(crate) struct ModelFile {
    disk: ModelDisk,
    id: FileId,
    /// The number of power failures when the file was opened.
    cuts: u64,
}

impl ModelDisk {
    /// Creates an empty disk.
    pub(crate) fn new(seed: u64) -> Self {
        let state = State {
            names: Names::new(),
            files: BTreeMap::new(),
            next_file: 0,
            random: Random::new(seed),
            faults: Faults::default(),
            operations: 0,
            has_power: true,
            cuts: 0,
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Sets the faults from now on.
    pub(crate) fn set_faults(&self, faults: Faults) {
        self.lock().faults = faults;
    }

    /// Returns the number of operations that were started. The next operation has this number.
    pub(crate) fn operations(&self) -> u64 {
        self.lock().operations
    }

    /// Returns whether the power is on.
    pub(crate) fn has_power(&self) -> bool {
        self.lock().has_power
    }

    /// Simulates a power failure and a restart. Synced data is kept. Other data is kept or lost at
    /// random. All faults end.
    pub(crate) fn cut_power(&self) {
        let mut state = self.lock();
        let state = &mut *state;
        state.names.crash(&mut state.random);
        let named = state.names.files();
        state.files.retain(|id, _| named.contains(id));
        for content in state.files.values_mut() {
            content.crash(&mut state.random);
        }
        state.faults = Faults::default();
        state.has_power = true;
        state.cuts += 1;
    }

    /// Ends all faults without loss of data, as if only the process had been killed.
    pub(crate) fn restore_power(&self) {
        let mut state = self.lock();
        state.faults = Faults::default();
        state.has_power = true;
    }

    /// Returns the number of bytes in all files, without padding.
    pub(crate) fn used(&self) -> u64 {
        self.lock().used()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn file(&self, id: FileId, cuts: u64) -> ModelFile {
        ModelFile { disk: self.clone(), id, cuts }
    }
}

/// The outcome of an operation.
enum Outcome {
    Done,
    /// The operation is executed, but the caller gets an error.
    PowerCut,
    Fails,
}

impl State {
    fn used(&self) -> u64 {
        let files = self.names.files().into_iter().filter_map(|id| self.files.get(&id));
        files.map(Content::written).sum()
    }

    /// Starts an operation that may change data, and returns its outcome.
    fn begin(&mut self) -> io::Result<Outcome> {
        self.check_power()?;
        let number = self.operations;
        self.operations += 1;
        if self.faults.power_cut_at.is_some_and(|at| number >= at) {
            self.has_power = false;
            return Ok(Outcome::PowerCut);
        }
        Ok(if self.faults.error_at == Some(number) { Outcome::Fails } else { Outcome::Done })
    }

    fn check_power(&self) -> io::Result<()> {
        if self.has_power { Ok(()) } else { Err(no_power()) }
    }

    fn find(&self, path: &Path) -> io::Result<FileId> {
        self.check_power()?;
        match self.names.get(path) {
            Some(Entry::File(id)) => Ok(id),
            Some(Entry::Folder) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

fn no_power() -> io::Error {
    io::Error::other("the disk has no power")
}

fn device_error() -> io::Error {
    io::Error::other("the device does not answer")
}

impl Storage for ModelDisk {
    type File = ModelFile;

    fn make_folder(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock();
        let outcome = state.begin()?;
        if !matches!(outcome, Outcome::Fails) {
            state.names.make_folder(path)?;
        }
        outcome.result()
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<PathBuf>> {
        let state = self.lock();
        state.check_power()?;
        state.names.list(folder)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let state = self.lock();
        let id = state.find(path)?;
        Ok(state.files.get(&id).map_or_else(Vec::new, |content| content.visible().to_vec()))
    }

    fn read_tail(&self, path: &Path, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = self.read(path)?;
        bytes.drain(..bytes.len().saturating_sub(len));
        Ok(bytes)
    }

    fn create(&self, path: &Path) -> io::Result<ModelFile> {
        let mut state = self.lock();
        let outcome = state.begin()?;
        let id = match state.names.get(path) {
            Some(Entry::Folder) => return Err(io::ErrorKind::IsADirectory.into()),
            Some(Entry::File(id)) => id,
            None => state.next_file,
        };
        if !matches!(outcome, Outcome::Fails) {
            if id == state.next_file {
                state.next_file += 1;
                state.names.set(path, Entry::File(id))?;
            }
            state.files.entry(id).or_default().set_len(0);
        }
        let cuts = state.cuts;
        drop(state);
        outcome.result().map(|()| self.file(id, cuts))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.lock();
        let outcome = state.begin()?;
        if !matches!(outcome, Outcome::Fails) {
            state.names.rename(from, to)?;
        }
        outcome.result()
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock();
        let outcome = state.begin()?;
        if !matches!(outcome, Outcome::Fails) {
            state.names.remove(path)?;
        }
        outcome.result()
    }

    fn sync_folder(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock();
        match state.begin()? {
            Outcome::Done => state.names.sync(path),
            outcome => outcome.result(),
        }
    }
}

impl Outcome {
    fn result(&self) -> io::Result<()> {
        match self {
            Self::Done => Ok(()),
            Self::PowerCut => Err(no_power()),
            Self::Fails => Err(device_error()),
        }
    }
}

impl ModelFile {
    /// Starts an operation on the file, and returns its outcome and the content of the file.
    fn begin<'a>(&self, state: &'a mut State) -> io::Result<(Outcome, &'a mut Content)> {
        if state.cuts != self.cuts {
            return Err(no_power());
        }
        let outcome = state.begin()?;
        // A deleted file exists for as long as it is open.
        Ok((outcome, state.files.entry(self.id).or_default()))
    }
}

impl StoredFile for ModelFile {
    fn write_at(&mut self, at: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.disk.lock();
        let free = state.faults.capacity.map(|max| max.saturating_sub(state.used()));
        let len_before_failure =
            usize::try_from(state.random.below(bytes.len() as u64 + 1)).unwrap_or(0);
        let (outcome, content) = self.begin(&mut state)?;

        let at = usize::try_from(at).map_err(|_| io::ErrorKind::FileTooLarge)?;
        let growth =
            (at + bytes.len()).saturating_sub(usize::try_from(content.written()).unwrap_or(0));
        let excess =
            free.map_or(0, |free| growth.saturating_sub(usize::try_from(free).unwrap_or(0)));

        match outcome {
            Outcome::Done if excess > 0 => {
                content.write(at, &bytes[..bytes.len() - excess.min(bytes.len())]);
                Err(io::ErrorKind::StorageFull.into())
            }
            Outcome::Fails => {
                content.write(at, &bytes[..len_before_failure]);
                Err(device_error())
            }
            outcome => {
                content.write(at, bytes);
                outcome.result()
            }
        }
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        let mut state = self.disk.lock();
        let (outcome, content) = self.begin(&mut state)?;
        if !matches!(outcome, Outcome::Fails) {
            content.set_len(usize::try_from(len).map_err(|_| io::ErrorKind::FileTooLarge)?);
        }
        outcome.result()
    }

    fn sync(&mut self) -> io::Result<()> {
        let mut state = self.disk.lock();
        let (outcome, content) = self.begin(&mut state)?;
        match outcome {
            Outcome::Done => content.sync(),
            // Some sectors may have reached the disk. The power failure decides about each of them.
            Outcome::PowerCut => {}
            Outcome::Fails => content.lose_unsynced(),
        }
        outcome.result()
    }
}
