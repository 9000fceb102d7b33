//! Information about the server's files for operators. The server core never reads these files.
//!
//! A disk can take long to answer, so callers must not hold the lock of the engine.

use std::fs;
use std::path::Path;
#[cfg(feature = "admin")]
use std::time::SystemTime;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;
#[cfg(feature = "admin")]
use znode::__private::proto::Zxid;

#[cfg(feature = "admin")]
use super::disk::directory::{DataFileName, Kind, files};
#[cfg(feature = "admin")]
use super::disk::storage::Files;
use crate::core::input::FileSizes;
use crate::core::settings::Settings;

/// Returns the sizes of all snapshots and of all logs in bytes. Files that cannot be read are not
/// counted, since they may have just been deleted.
pub(super) fn sizes(settings: &Settings) -> FileSizes {
    let Some((data, logs)) = &settings.dirs else { return FileSizes::default() };
    blocking(|| FileSizes {
        snapshots: size(&data.join("version-2")),
        logs: size(&logs.join("version-2")),
    })
}

fn size(dir: &Path) -> u64 {
    let Ok(files) = fs::read_dir(dir) else { return 0 };
    files.flatten().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

/// Returns the zxid of the newest snapshot, and the time at which it was written, in seconds since
/// 1970.
#[cfg(feature = "admin")]
pub(super) fn last_snapshot(settings: &Settings) -> Option<(Zxid, u64)> {
    let (data, _) = settings.dirs.as_ref()?;
    let snapshot = |snapshot: &DataFileName| {
        let written = fs::metadata(&snapshot.path).ok()?.modified().ok()?;
        let seconds = written.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_secs();
        Some((snapshot.zxid, seconds))
    };
    blocking(|| {
        let snapshots = files(&Files::default(), data, Kind::Snapshot).ok()?;
        snapshots.iter().rev().find_map(snapshot)
    })
}

/// Calls a function that may block. Meanwhile, another thread runs the other tasks of this thread,
/// unless the runtime has only one thread.
fn blocking<T>(function: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => block_in_place(function),
        _ => function(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_continue_while_a_disk_does_not_answer() {
        let (answer, disk) = mpsc::channel();
        let reader =
            tokio::spawn(async move { blocking(|| disk.recv_timeout(Duration::from_secs(60))) });
        let other = tokio::spawn(async move { answer.send(()) });
        reader.await.unwrap().expect("the other task has waited");
        other.await.unwrap().unwrap();
    }
}
