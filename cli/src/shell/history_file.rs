//! The file that keeps the typed lines from one shell to the next, for their user only.

use std::env;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use super::lines::may_contain_secrets;

/// The maximum number of lines in the history file.
pub(super) const LINES_MAX: usize = 1000;

/// The file with the lines that a user has typed in all shells.
#[derive(Debug)]
pub(super) struct HistoryFile(PathBuf);

impl HistoryFile {
    /// Returns the history file in the user's directory for the state of programs. Returns `None`
    /// if there is no such directory.
    pub(super) fn of_user() -> Option<Self> {
        state_directory(|name| env::var_os(name))
            .map(|directory| Self(directory.join("znode/history")))
    }

    /// Returns the lines that were typed in earlier shells, the oldest first. Shortens the file if
    /// it has become too long.
    pub(super) fn load(&self) -> io::Result<Vec<String>> {
        let text = match fs::read(&self.0) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let text = String::from_utf8_lossy(&text);
        // The lines are shown on a terminal, so they must not contain control characters.
        let mut lines: Vec<String> = text
            .lines()
            .filter(|line| !line.is_empty() && !line.contains(char::is_control))
            .map(str::to_owned)
            .collect();
        let surplus = lines.len().saturating_sub(LINES_MAX);
        lines.drain(..surplus);
        if surplus > LINES_MAX {
            self.replace(&lines)?;
        }
        Ok(lines)
    }

    /// Adds a line to the history file, unless the line [is not kept](is_kept).
    pub(super) fn add(&self, line: &str) -> io::Result<()> {
        if !is_kept(line) {
            return Ok(());
        }
        if let Some(directory) = self.0.parent() {
            private_directory().create(directory)?;
        }
        let mut file = private_file(&self.0, OpenOptions::new().append(true).create(true))?;
        // One write, so that the lines of several shells do not mix.
        file.write_all(format!("{line}\n").as_bytes())
    }

    fn replace(&self, lines: &[String]) -> io::Result<()> {
        let new = self.0.with_extension("new");
        let options = &mut OpenOptions::new();
        let mut file = private_file(&new, options.write(true).create(true).truncate(true))?;
        file.write_all((lines.join("\n") + "\n").as_bytes())?;
        fs::rename(new, &self.0)
    }
}

/// Returns whether a line is kept in the history. A line that may contain a password is not kept,
/// and neither is one that begins with a space.
pub(super) fn is_kept(line: &str) -> bool {
    !line.trim().is_empty() && !line.starts_with(' ') && !may_contain_secrets(line)
}

/// Returns the directory for the state of programs, as the XDG specification and Windows define it.
fn state_directory(variable: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let directory =
        |name| variable(name).map(PathBuf::from).filter(|directory| directory.is_absolute());
    directory("XDG_STATE_HOME")
        .or_else(|| directory("LOCALAPPDATA"))
        .or_else(|| directory("HOME").map(|home| home.join(".local/state")))
}

fn private_directory() -> DirBuilder {
    let mut directory = DirBuilder::new();
    directory.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut directory, 0o700);
    directory
}

/// Opens a file that only its owner can read. If the file was created with other permissions,
/// changes them.
fn private_file(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(options, 0o600);
    let file = options.open(path)?;
    #[cfg(unix)]
    if is_open_to_others(&file.metadata()?) {
        file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    }
    Ok(file)
}

/// Returns whether other users can read or write a regular file. The history file may also be a
/// link to `/dev/null`, whose permissions must stay as they are.
#[cfg(unix)]
fn is_open_to_others(file: &fs::Metadata) -> bool {
    use std::os::unix::fs::PermissionsExt as _;

    file.is_file() && file.permissions().mode() & 0o077 != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_file_is_private_and_contains_no_passwords() {
        let directory = tempfile::tempdir().unwrap();
        let history = HistoryFile(directory.path().join("state/znode/history"));
        assert_eq!(history.load().unwrap(), [""; 0]);
        for line in ["ls /", "addauth digest bob:secret", " set /password x", "", "get /a"] {
            history.add(line).unwrap();
        }
        assert_eq!(history.load().unwrap(), ["ls /", "get /a"]);
        #[cfg(unix)]
        {
            use std::os::unix::fs::PermissionsExt;

            let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
            assert_eq!(mode(&history.0), 0o600);
            assert_eq!(mode(history.0.parent().unwrap()), 0o700);
            fs::set_permissions(&history.0, PermissionsExt::from_mode(0o644)).unwrap();
            history.add("stat /a").unwrap();
            assert_eq!(mode(&history.0), 0o600);
        }
    }

    #[cfg(unix)]
    #[test]
    fn device_used_as_history_file_keeps_its_permissions() {
        assert!(!is_open_to_others(&fs::metadata("/dev/null").unwrap()));
    }

    #[test]
    fn long_history_file_is_shortened() {
        let directory = tempfile::tempdir().unwrap();
        let history = HistoryFile(directory.path().join("history"));
        let text: String =
            (0..2 * LINES_MAX + 1).map(|number| format!("get /{number}\n")).collect();
        fs::write(&history.0, text + "get /\x1b[2J\n").unwrap();
        let lines = history.load().unwrap();
        assert_eq!((lines.len(), &lines[0][..]), (LINES_MAX, "get /1001"));
        assert_eq!(fs::read_to_string(&history.0).unwrap().lines().count(), LINES_MAX);
        assert_eq!(history.load().unwrap(), lines);
    }

    #[test]
    fn directory_of_the_history_file_depends_on_environment_variables() {
        let directory = |set: &[(&str, &str)]| {
            state_directory(|name| {
                set.iter().find(|(known, _)| *known == name).map(|(_, value)| OsString::from(value))
            })
        };
        let home = ("HOME", "/home/ann");
        assert_eq!(directory(&[home]), Some("/home/ann/.local/state".into()));
        assert_eq!(directory(&[home, ("XDG_STATE_HOME", "/state")]), Some("/state".into()));
        let relative = ("XDG_STATE_HOME", "state");
        assert_eq!(directory(&[home, relative]), Some("/home/ann/.local/state".into()));
        assert_eq!(directory(&[]), None);
    }
}
