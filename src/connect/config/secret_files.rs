//! Reads passwords and identities from the files that settings name, such as mounted secrets.

use std::fs::File;
use std::io;
use std::path::Path;

use super::values::{ConfigValues, Kind, SETTINGS};
use crate::io::limited_file::{as_text, read_at_most};

/// The maximum number of bytes of a file with a secret. Large tokens have a few thousand.
const LEN_MAX: usize = 64 << 10;

/// Returns `values` with the secrets of all files that they name. Relative paths refer to
/// `directory`.
///
/// # Errors
/// What is wrong with a file. The error does not contain the path, because a user may have written
/// the secret in its place.
pub(super) fn read_all(values: &ConfigValues, directory: &Path) -> Result<ConfigValues, String> {
    let mut all = values.clone();
    for &setting in SETTINGS {
        read_one(&mut all, setting, directory)?;
    }
    Ok(all)
}

/// Sets a secret to the content of its file, if `values` name one. Errors are as in [`read_all`].
pub(super) fn read_one(
    values: &mut ConfigValues,
    (setting, kind): (&'static str, Kind),
    directory: &Path,
) -> Result<(), String> {
    let Some(path) = values.file_of(setting) else { return Ok(()) };
    let name = values.name(setting);

    let bytes = File::open(directory.join(path))
        .and_then(|file| read_at_most(file, LEN_MAX))
        .map_err(|error| read_error(&name, path, directory, &error))?;
    let lines = secret_lines(&bytes, kind).map_err(|reason| format!("{name}: {reason}"))?;
    values.set((setting, kind), &lines)
}

/// Describes why the file of the setting `name` cannot be read, without showing its path.
fn read_error(name: &str, path: &Path, directory: &Path, error: &io::Error) -> String {
    match std::path::absolute(directory.join(".")) {
        Ok(directory) if path.is_relative() => {
            format!("{name}: cannot read the file, relative to {}: {error}", directory.display())
        }
        _ => format!("{name}: cannot read the file: {error}"),
    }
}

/// Returns the lines that are not blank. Their spaces stay, because they may belong to a password.
fn secret_lines(bytes: &[u8], kind: Kind) -> Result<Vec<&str>, &'static str> {
    let lines = as_text(bytes)?.split(['\r', '\n']);
    let lines: Vec<_> = lines.filter(|line| !line.trim().is_empty()).collect();

    match (lines.len(), kind) {
        (0, _) => Err("the file is empty; write the secret into it, or remove the setting"),
        (1, _) | (_, Kind::Identities) => Ok(lines),
        _ => Err("the file has several lines; expected only the password"),
    }
}
