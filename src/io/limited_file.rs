//! Reads files that a user has named, up to a limit: the name may be that of a device, or of a huge
//! file. The server and the command use this, too.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The maximum number of bytes of a configuration file, enough for 10,000s of servers or users.
const SETTINGS_LEN_MAX: usize = 4 << 20;
/// The maximum number of bytes of a key store, or of a list of revoked certificates.
const KEYS_LEN_MAX: usize = 64 << 20;

/// Reads a configuration file.
///
/// # Errors
/// As [`read_at_most`].
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    read_at_most(File::open(path)?, SETTINGS_LEN_MAX)
}

/// Reads a configuration file in UTF-8.
///
/// # Errors
/// As [`read_at_most`]; `InvalidData` for another encoding.
pub fn read_text(path: &Path) -> io::Result<String> {
    let bytes = read(path)?;
    let text = as_text(&bytes).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
    Ok(text.to_owned())
}

/// Returns the text of a file in UTF-8, without its byte order mark.
///
/// # Errors
/// The file has another encoding. UTF-16 can be valid UTF-8, but then it has zero bytes.
pub(crate) fn as_text(bytes: &[u8]) -> Result<&str, &'static str> {
    match str::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => Ok(text.trim_start_matches('\u{feff}')),
        _ => Err("the file is in UTF-16 or another encoding; save it as UTF-8"),
    }
}

/// Reads a file of keys or certificates.
///
/// # Errors
/// As [`read_at_most`].
pub fn read_keys(path: &Path) -> io::Result<Vec<u8>> {
    read_at_most(File::open(path)?, KEYS_LEN_MAX)
}

/// Reads an input until its end.
///
/// # Errors
/// The error of the input, or `InvalidInput` if it has more than `len_max` bytes.
pub fn read_at_most(input: impl Read, len_max: usize) -> io::Result<Vec<u8>> {
    // One byte beyond the limit shows whether the input exceeds it.
    let mut data = Vec::new();
    let len = input.take(len_max as u64 + 1).read_to_end(&mut data)?;
    if len > len_max {
        let message = format!("the input has more than the {len_max} bytes that are allowed");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    }
    Ok(data)
}
