//! Stands in for `linux.rs` on other systems, where nothing proves that a ticket's writer is dead.
//! Without the `session-file` feature, this file is compiled, too, but no path can be set.

use std::fs::File;
use std::path::Path;

use super::warn_of_unused_file;
use crate::error::Error;

pub(super) fn open_locked(path: &Path) -> Result<Option<(File, String)>, Error> {
    warn_of_unused_file(path, "it is supported only on Linux");
    Ok(None)
}

/// Does nothing, because no file is ever locked.
pub(super) fn unlock(_: &File) {}
