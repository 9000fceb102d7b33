//! Measures the transactions that a server has written into its log.

use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

/// Returns the bytes of the longest transaction in the first log of a data directory. Apache's
/// servers compare this number with their limit when they read the log.
pub fn longest_transaction(data_dir: &Path) -> usize {
    const FILE_HEADER_LEN: i64 = 16;

    let mut log = BufReader::new(File::open(data_dir.join("version-2/log.1")).unwrap());
    log.seek_relative(FILE_HEADER_LEN).unwrap();
    // Each transaction follows its checksum and its length, and ends with one more byte.
    let mut prefix = [0; 12];
    let mut longest = 0;
    while log.read_exact(&mut prefix).is_ok() {
        let len = u32::from_be_bytes(prefix[8..].try_into().unwrap());
        if len == 0 {
            break;
        }
        longest = longest.max(len);
        log.seek_relative(i64::from(len) + 1).unwrap();
    }
    longest as usize
}
