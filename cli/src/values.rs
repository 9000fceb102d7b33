//! Values of the command line: durations, entries of ACLs, and data.

use std::io;
use std::time::Duration;

use znode::__private::acl::{lacks_hash, split_entry};
use znode::__private::config_values::parse_duration;
use znode::__private::limited_file::read_at_most;
use znode::__private::unmarked_acl;
use znode::{Acl, Perms};

/// What is wrong with a `digest` entry that has no hash.
pub(crate) const NEEDS_HASH: &str = "a digest entry needs the hash of a password, not the \
    password; get it with `printf %s 'user:password' | openssl dgst -sha1 -binary | base64`, or \
    log in as that user and write auth::cdrwa";

/// The maximum number of bytes in a node. The client accepts no longer answer from a server.
pub(crate) const DATA_LEN_MAX: usize = 64 << 20;

/// Parses a duration such as `90`, `1.5s`, `500ms`, `10m`, `2h` or `7d`; without a unit it is in
/// seconds.
///
/// # Errors
/// Returns an error if the text is not a duration, or if the duration is too long.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    parse_duration(text)
        .ok_or_else(|| "expected a duration such as 30, 1.5s, 500ms, 10m, 2h or 7d".to_owned())
}

/// Parses an [ACL entry](acl_entry) that the user has typed. Refuses mistakes that servers would
/// store, and that could lock everybody out. An export can contain such entries.
///
/// # Errors
/// As [`acl_entry`].
pub(crate) fn typed_acl_entry(text: &str) -> Result<Acl, String> {
    let entry = acl_entry(text)?;
    let problem = if lacks_hash(&entry) {
        NEEDS_HASH
    } else if entry.id().is_empty() && entry.scheme() != "auth" {
        "the id is empty; expected scheme:id:permissions, such as sasl:ann:cdrwa"
    } else {
        return Ok(entry);
    };
    Err(problem.to_owned())
}

/// Checks the entries of an ACL that the user has typed.
///
/// # Errors
/// Returns an error if an entry has no permissions, which could lock everybody out. The marks of a
/// container are allowed.
pub(crate) fn check_typed_acl(entries: &[Acl]) -> Result<(), String> {
    let acl = unmarked_acl(entries);
    // `world:anyone:` is the usual way to leave a node to the super user.
    match acl.iter().find(|entry| entry.perms() == Perms::NONE && entry.scheme() != "world") {
        Some(entry) => Err(format!(
            "the permissions are empty in an entry of the scheme {:?}; expected some of c, d, r, w \
             and a",
            entry.scheme()
        )),
        None => Ok(()),
    }
}

/// Parses an entry of an ACL in the format of zkCli: `scheme:id:permissions`. The
/// id may contain colons.
///
/// # Errors
/// Returns what is wrong. The error does not contain the entry, because a password may have been
/// typed there by mistake.
pub(crate) fn acl_entry(text: &str) -> Result<Acl, String> {
    let (scheme, id, perms) = split_entry(text)?;
    Acl::new(perms, scheme, id).map_err(|error| error.to_string())
}

/// Returns the data that an argument stands for: standard input if the argument is `-`, and
/// otherwise the argument itself.
///
/// # Errors
/// Returns an error if standard input cannot be read, or has more data than a node can have.
pub(crate) fn data(argument: &str) -> io::Result<Vec<u8>> {
    if argument != "-" {
        return Ok(argument.as_bytes().to_vec());
    }
    read_at_most(io::stdin().lock(), DATA_LEN_MAX)
}

/// Returns whether data is what a failed command leaves in a pipe: nothing, or one line end.
pub(crate) fn is_blank(data: &[u8]) -> bool {
    matches!(data, b"" | b"\n" | b"\r\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_with_and_without_a_unit() {
        for (text, ms) in [
            ("90", 90_000),
            ("1.5s", 1500),
            ("500ms", 500),
            ("10m", 600_000),
            ("2h", 7_200_000),
            ("1d", 86_400_000),
            ("0", 0),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", "s", "-1", "1w", "1 min", "nan", "1e300"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn printed_acl_entries_can_be_parsed() {
        for text in ["world:anyone:cdrwa", "ip:::1:r", "x509:CN=a:b,O=c:rw", "auth::cdrwa"] {
            assert_eq!(acl_entry(text).unwrap().to_string(), text);
        }
        for text in ["world", "world:anyone", "world:anyone:x", "world:bob:r", ":a:r"] {
            assert!(acl_entry(text).is_err(), "{text}");
        }
    }
}
