//! Writes a snapshot to a file, in parts and optionally compressed. The file gets its name only
//! when it is complete.

use std::io::{self, Read, Write as _};
use std::path::PathBuf;

use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use znode::__private::proto::Zxid;

use super::directory::{Kind, at, file, folder, sync_folder};
use super::storage::{Storage, StoredFile as _};
use super::{Compression, DiskOptions};
use crate::core::log::snapshot::Seal;
use crate::core::snapshots::SnapshotId;

/// A snapshot that is being written. If it is dropped before [`finish`](Self::finish), the file is
/// deleted.
pub(crate) struct SnapshotFile<S: Storage> {
    storage: S,
    folder: PathBuf,
    path: PathBuf,
    temporary: PathBuf,
    force_sync: bool,
    /// The open file; `None` when the snapshot is finished.
    file: Option<S::File>,
    /// The number of written bytes.
    len: u64,
    seal: Seal,
    gzip: Option<GzEncoder<Vec<u8>>>,
}

impl<S: Storage> SnapshotFile<S> {
    /// Creates the file of a snapshot that will be named after `zxid`.
    pub(crate) fn create(storage: &S, options: &DiskOptions, zxid: Zxid) -> io::Result<Self> {
        let plain = file(&options.data_dir, Kind::Snapshot, zxid);
        let (path, gzip) = match options.compression {
            Compression::Gzip => {
                let gzip = GzEncoder::new(Vec::new(), flate2::Compression::fast());
                (plain.with_extension(format!("{:x}.gz", zxid.0)), Some(gzip))
            }
            _ => (plain.clone(), None),
        };

        let temporary = plain.with_extension(format!("{:x}.tmp", zxid.0));
        let file = storage.create(&temporary).map_err(|error| at(&temporary, &error))?;
        Ok(Self {
            storage: storage.clone(),
            folder: folder(&options.data_dir),
            path,
            temporary,
            force_sync: options.force_sync,
            file: Some(file),
            len: 0,
            seal: Seal::new(),
            gzip,
        })
    }

    /// Appends a part of the snapshot.
    pub(crate) fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.seal.note(bytes);
        self.pack(bytes)
    }

    /// Appends the end of the snapshot, and gives the file its name. Returns the length of the
    /// file.
    pub(crate) fn finish(mut self, id: SnapshotId) -> io::Result<u64> {
        let tail = self.seal.tail(id.digest, id.zxid);
        self.pack(&tail)?;
        if let Some(gzip) = self.gzip.take() {
            let rest = gzip.finish()?;
            self.write(&rest)?;
        }
        let mut file = self.file.take().expect("a snapshot is finished once");
        let Self { storage, path, temporary, .. } = &self;
        if self.force_sync {
            file.sync().map_err(|error| at(temporary, &error))?;
        }
        drop(file);
        storage.rename(temporary, path).map_err(|error| at(path, &error))?;
        if self.force_sync {
            sync_folder(storage, &self.folder)?;
        }
        Ok(self.len)
    }

    fn pack(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(gzip) = &mut self.gzip else {
            return self.write(bytes);
        };
        gzip.write_all(bytes)?;
        let packed = std::mem::take(gzip.get_mut());
        self.write(&packed)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let file = self.file.as_mut().expect("a snapshot is written before it is finished");
        file.write_at(self.len, bytes).map_err(|error| at(&self.temporary, &error))?;
        self.len += bytes.len() as u64;
        Ok(())
    }
}

impl<S: Storage> Drop for SnapshotFile<S> {
    fn drop(&mut self) {
        // If this fails, the next start deletes the file.
        if self.file.take().is_some() {
            let _ = self.storage.remove(&self.temporary);
        }
    }
}

/// Decompresses a snapshot that was compressed with gzip.
pub(super) fn unpacked(bytes: &[u8]) -> impl Read {
    MultiGzDecoder::new(bytes)
}

/// Decompresses the content of a snapshot file, if it is compressed.
///
/// # Errors
/// Why the content cannot be decompressed.
pub(super) fn decompress(bytes: Vec<u8>, compression: Compression) -> Result<Vec<u8>, String> {
    match compression {
        Compression::None => Ok(bytes),
        Compression::Gzip => {
            let mut plain = Vec::new();
            let read = unpacked(&bytes).read_to_end(&mut plain);
            read.map(|_| plain).map_err(|error| format!("cannot decompress the snapshot: {error}"))
        }
        Compression::Snappy => Err("snapshots compressed with snappy cannot be read; set \
                                    snapshot.compression.method=gz on the server that wrote this \
                                    snapshot, and let that server write a new one"
            .to_owned()),
    }
}
