//! Finds the `zoo.cfg` of a command where Apache's `zkServer.sh` looks for it.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{env, io};

/// What the command line says about the file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Search {
    pub(super) file: Option<OsString>,
    /// The folder from the option `--config`.
    pub(super) folder: Option<OsString>,
}

/// The shell scripts that `zkServer.sh` runs before it starts a server.
const SCRIPTS: [&str; 2] = ["zookeeper-env.sh", "java.env"];

impl Search {
    /// Returns the first file that exists.
    ///
    /// # Errors
    /// No configuration file exists.
    pub(super) fn find(&self) -> io::Result<PathBuf> {
        let variable = |name: &str| env::var_os(name).filter(|value| !value.is_empty());
        let program = env::current_exe().unwrap_or_default();
        let places = self.places(variable, &program);
        if let Some(found) = places.iter().find(|place| place.exists()) {
            return Ok(found.clone());
        }
        let places: Vec<String> = places.iter().map(|place| place.display().to_string()).collect();
        let why = format!(
            "cannot find the configuration file; looked for {}. Write the path of the file after \
             the command, or set its directory with --config or ZOOCFGDIR",
            places.join(", ")
        );
        Err(io::Error::new(io::ErrorKind::InvalidInput, why))
    }

    /// Returns the paths at which the configuration file is searched for, in this order.
    fn places(&self, variable: impl Fn(&str) -> Option<OsString>, program: &Path) -> Vec<PathBuf> {
        let named = self.file.as_ref().map(PathBuf::from);
        // A path with a folder is never searched for.
        if let Some(path) = named.as_ref().filter(|path| path.parent() != Some(Path::new(""))) {
            return vec![path.clone()];
        }
        let name = named.clone().or_else(|| variable("ZOOCFG").map(PathBuf::from));
        let name = name.unwrap_or_else(|| PathBuf::from("zoo.cfg"));
        if let Some(folder) = &self.folder {
            return vec![Path::new(folder).join(name)];
        }
        let folder = variable("ZOOCFGDIR").map(PathBuf::from);
        let is_set = folder.is_some();
        let folders = folder.map_or_else(|| usual_folders(program), |folder| vec![folder]);
        let mut places: Vec<PathBuf> = folders.iter().map(|folder| folder.join(&name)).collect();
        match named {
            Some(file) => places.insert(0, file),
            None if !is_set => places.push(name),
            None => {}
        }
        places
    }
}

/// Returns the folders that are searched if none is set: `conf` in the working directory, and the
/// folders beside that of the program.
fn usual_folders(program: &Path) -> Vec<PathBuf> {
    let mut folders = vec![PathBuf::from("conf")];
    if let Some(above) = program.parent().and_then(Path::parent) {
        folders.extend(["conf", "etc/zookeeper"].map(|folder| above.join(folder)));
    }
    folders
}

/// Returns a note for each script beside a configuration file that `zkServer.sh` would run. Such a
/// script can set system properties that protect the server.
pub(super) fn unread_scripts(file: &Path) -> Vec<String> {
    let folder = file.parent().unwrap_or(Path::new(""));
    let scripts = SCRIPTS.iter().map(|name| folder.join(name)).filter(|script| script.exists());
    let note = |script: PathBuf| {
        format!(
            "{}: this program does not run this script; if the script sets SERVER_JVMFLAGS or \
             JVMFLAGS, set these variables in the environment",
            script.display()
        )
    };
    scripts.map(note).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(file: Option<&str>, folder: Option<&str>, variables: &[(&str, &str)]) -> Vec<String> {
        let [file, folder] = [file, folder].map(|word| word.map(OsString::from));
        let variable = |name: &str| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| OsString::from(value))
        };
        let places = Search { file, folder }.places(variable, Path::new("/zk/bin/znode-server"));
        places.iter().map(|place| place.display().to_string()).collect()
    }

    #[test]
    fn program_searches_for_the_zoo_cfg_in_the_same_places_as_zkserver() {
        let dir = ("ZOOCFGDIR", "/etc/zk");
        let name = ("ZOOCFG", "my.cfg");
        let usual = ["conf/zoo.cfg", "/zk/conf/zoo.cfg", "/zk/etc/zookeeper/zoo.cfg", "zoo.cfg"];
        assert_eq!(places(None, None, &[]), usual);
        assert_eq!(places(None, None, &[dir]), ["/etc/zk/zoo.cfg"]);
        assert_eq!(places(None, None, &[dir, name]), ["/etc/zk/my.cfg"]);
        assert_eq!(places(None, Some("c"), &[dir, name]), ["c/my.cfg"]);
        assert_eq!(places(Some("a.cfg"), Some("c"), &[dir]), ["c/a.cfg"]);
        assert_eq!(places(Some("a.cfg"), None, &[dir, name]), ["a.cfg", "/etc/zk/a.cfg"]);
        assert_eq!(places(Some("./a.cfg"), Some("c"), &[dir]), ["./a.cfg"]);
        assert_eq!(places(Some("/b/a.cfg"), None, &[dir]), ["/b/a.cfg"]);
    }
}
