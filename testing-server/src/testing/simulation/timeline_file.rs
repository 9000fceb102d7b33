//! The files that timelines are written to.

use std::env;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf, absolute};

use super::Failure;
use super::timeline::{Recording, Run};

/// The environment variable that names the directory for timelines. If it is set, a timeline is
/// written for every run.
const DIRECTORY: &str = "ZNODE_SIMULATION_TIMELINE";

/// Returns the file for the timeline of a run, if the environment variable is set.
pub(super) fn requested(seed: u64) -> Option<PathBuf> {
    let directory = env::var_os(DIRECTORY).filter(|directory| !directory.is_empty())?;
    Some(PathBuf::from(directory).join(name(seed)))
}

/// Returns the file for the timeline of a failure: in the `target` directory that the program was
/// built in, or in the directory for temporary files.
pub(super) fn of_failure(seed: u64) -> PathBuf {
    let program = env::current_exe().unwrap_or_default();
    // Cargo creates this file in its target directory.
    let target = program.ancestors().find(|directory| directory.join("CACHEDIR.TAG").is_file());
    let directory = target.map_or_else(env::temp_dir, Path::to_path_buf);
    directory.join("znode-simulation").join(name(seed))
}

/// Returns the file name for a timeline. It is the same each time a test runs with the same seed,
/// so a new timeline replaces the old one.
fn name(seed: u64) -> String {
    let thread = std::thread::current();
    let program = env::current_exe().unwrap_or_default();
    let program = program.file_stem().map(OsStr::to_string_lossy).unwrap_or_default();
    // The test harness names each thread after its test.
    let name = thread.name().filter(|name| *name != "main").unwrap_or(&program);

    let is_plain = |c: char| c.is_alphanumeric() || c == '_';
    let name: String = name.chars().map(|c| if is_plain(c) { c } else { '-' }).collect();
    format!("{name}-seed-{seed}.html")
}

/// Writes a page, and returns its absolute path.
///
/// # Errors
/// The file or its directory cannot be written. The message names the file.
pub(super) fn write(file: &Path, page: &str) -> Result<PathBuf, String> {
    let file = absolute(file).unwrap_or_else(|_| file.to_owned());
    let created = file.parent().map_or(Ok(()), fs::create_dir_all);
    let written = created.and_then(|()| fs::write(&file, page));
    match written {
        Ok(()) => Ok(file),
        Err(error) => Err(format!("cannot write the timeline {}: {error}", file.display())),
    }
}

impl Failure {
    /// Writes the timeline of the failed run, and adds its path to the failure.
    pub(super) fn drawn(
        self,
        file: &Path,
        recording: &Recording,
        unneeded_faults: Option<usize>,
    ) -> Self {
        let summary = self.explored.as_ref().map(|run| run.summary(&self.said));
        let failure = Some(summary.as_deref().unwrap_or(&self.said));
        let run = Run { seed: self.seed, elapsed: self.elapsed, failure, unneeded_faults };
        match write(file, &recording.page(&run)) {
            Ok(path) => Self { timeline: Some(path), ..self },
            Err(error) => Self { timeline_error: Some(error.into()), ..self },
        }
    }
}
