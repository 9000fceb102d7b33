//! Values of the command line: durations, entries of ACLs, and data.

use std::io;
use std::time::Duration;

use znode::__private::config_values::parse_duration;
use znode::__private::limited_file::read_at_most;
use znode::{Acl, Perms};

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

/// Parses an entry of an ACL in the format of zkCli: `scheme:id:permissions`. The
/// id may contain colons.
///
/// # Errors
/// Returns what is wrong. The error does not contain the entry, because a password may have been
/// typed there by mistake.
pub(crate) fn acl_entry(text: &str) -> Result<Acl, String> {
    let (scheme, id, perms) = split_acl_entry(text)?;
    Acl::new(perms, scheme, id).map_err(|error| error.to_string())
}

/// Splits an ACL entry into its scheme, id and permissions. Does not check the scheme or the id.
///
/// # Errors
/// Returns an error if a part is missing, or if a permission is unknown.
pub(crate) fn split_acl_entry(text: &str) -> Result<(&str, &str, Perms), &'static str> {
    const MALFORMED: &str = "expected scheme:id:permissions, such as world:anyone:r";

    let (scheme, rest) = text.split_once(':').ok_or(MALFORMED)?;
    let (id, letters) = rest.rsplit_once(':').ok_or(MALFORMED)?;

    let mut perms = Perms::NONE;
    for letter in letters.chars() {
        let permission = match letter {
            'c' => Perms::CREATE,
            'd' => Perms::DELETE,
            'r' => Perms::READ,
            'w' => Perms::WRITE,
            'a' => Perms::ADMIN,
            _ => return Err("unknown permission; expected only c, d, r, w or a"),
        };
        perms = perms | permission;
    }
    Ok((scheme, id, perms))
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
