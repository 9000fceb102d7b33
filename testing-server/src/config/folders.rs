//! The folders in which a server stores its data.

use std::path::{self, Path};

use super::misreadings::has_comment;
use super::notes::Note;

/// Checks the path of a folder, and returns a note if the server may use another folder than the
/// line seems to name.
///
/// Apache's server warns of such paths too, unless they start with `./`.
///
/// # Errors
/// The path is empty or contains a variable, or Apache's server has kept its data in another folder
/// with the same configuration file.
pub(super) fn check(path: &str) -> Result<Option<Note>, String> {
    if path.is_empty() {
        return Err("must not be empty".to_owned());
    }
    if path.contains("${") {
        return Err("variables are not replaced in this file; write the path itself".to_owned());
    }
    check_encoding(path)?;

    if has_comment(path) {
        let why = "the text after # is part of the folder's name; a comment must be on a line of \
                   its own";
        return Ok(Some(Note::remark(why)));
    }
    if Path::new(path).is_absolute() || path.starts_with("./") {
        return Ok(None);
    }

    let used = path::absolute(path).map_err(|error| error.to_string())?;
    let why = match path.chars().next() {
        Some('"' | '\'') => "quotation marks are part of the path in this file",
        Some('~') => "~ does not stand for the home directory in this file",
        Some('$') => "variables are not replaced in this file",
        _ => "the path is relative to the directory in which the server was started",
    };
    Ok(Some(Note::remark(format!("the server uses the folder {}: {why}", used.display()))))
}

/// Checks that Apache's server has not stored its data under another name. Apache's server reads
/// `zoo.cfg` as Latin-1, so it uses another folder than this server if the path contains letters
/// such as `ö` in UTF-8.
fn check_encoding(path: &str) -> Result<(), String> {
    let latin_1: String = path.bytes().map(char::from).collect();
    if latin_1 != path && !Path::new(path).exists() && Path::new(&latin_1).exists() {
        return Err(format!(
            "this directory does not exist; Apache ZooKeeper reads this line as Latin-1 and \
             stores its data in {latin_1}; rename that directory to {path}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_names_the_data_folder_that_the_server_uses() {
        let here = std::env::current_dir().unwrap();
        for (path, why) in [
            ("\"/data\"", "quotation marks are part of the path"),
            ("'/data'", "quotation marks are part of the path"),
            ("~/zk", "~ does not stand for the home directory"),
            ("$ZK_DATA", "variables are not replaced"),
            ("data", "the path is relative"),
            ("../data", "the path is relative"),
        ] {
            let note = check(path).unwrap().expect(path).to_string();
            let used = here.join(path);
            let raw = format!("the server uses the folder {}: {why}", used.display());
            assert!(note.starts_with(&raw), "{note}");
        }
        for path in ["./data", "/data", "/data/$x"] {
            assert_eq!(check(path), Ok(None), "{path}");
        }
        for path in ["${ZK_DATA}", "/data/${ZK_ID}"] {
            assert!(check(path).unwrap_err().contains("write the path itself"), "{path}");
        }
    }

    #[test]
    fn comment_behind_a_path_causes_a_warning() {
        let note = check("/l # on another disk").unwrap().unwrap().to_string();
        assert!(note.contains("; a comment must be on a line of its own"), "{note}");
    }

    #[test]
    fn error_names_a_data_folder_with_a_wrongly_decoded_name() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path().join("größe");
        let path = folder.to_str().unwrap();
        assert_eq!(check(path), Ok(None));
        let of_apache = temporary.path().join("grÃ¶Ã\u{9f}e");
        std::fs::create_dir(&of_apache).unwrap();
        let error = check(path).unwrap_err();
        assert!(error.contains(&format!("in {}; rename", of_apache.display())), "{error}");
        std::fs::create_dir(&folder).unwrap();
        assert_eq!(check(path), Ok(None));
    }
}
