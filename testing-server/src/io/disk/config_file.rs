//! Stores the members of the ensemble in files beside the `zoo.cfg`, as Apache's servers do. The
//! committed configuration is in `zoo.cfg.dynamic.VERSION`, to which the `zoo.cfg` refers, and a
//! proposed one in `zoo.cfg.dynamic.next`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use super::DiskOptions;
use super::directory::{at, unusable};
use super::history::write_whole;
use super::storage::Storage;
use crate::core::input::ConfigKind;
use crate::ensemble::quorum::member::{client_host, is_any_address};
use crate::ensemble::quorum::text::{is_membership, parse, print, print_members, version_in_name};
use crate::ensemble::quorum::{QuorumConfig, Quorums, Sid};
use crate::io::text_files::{decode_bytes, decode_properties, encode_bytes};
use crate::properties::{self, Property};

/// The key that refers to a dynamic configuration file.
const POINTER: &str = "dynamicConfigFile";

/// The keys for the address of clients, which this server's line in the dynamic file also contains.
const CLIENT_PORT: &str = "clientPort";
const CLIENT_ADDRESS: &str = "clientPortAddress";

/// The location of the configuration of a server that supports reconfiguration.
#[derive(Debug, Clone)]
pub(crate) struct ConfigFile {
    /// The path of the `zoo.cfg`. If the file does not exist, it is created, and contains only the
    /// reference.
    pub(crate) path: PathBuf,
    /// The number of this server.
    pub(crate) me: Sid,
}

impl ConfigFile {
    fn beside(&self, suffix: &str) -> PathBuf {
        let mut name: OsString = self.path.as_os_str().to_owned();
        name.push(suffix);
        PathBuf::from(name)
    }

    fn next(&self) -> PathBuf {
        self.beside(".dynamic.next")
    }
}

/// Returns the stored configurations. If no configuration was ever stored, this returns `None` and
/// creates a backup of the `zoo.cfg`, which the server will change if it may.
///
/// # Errors
/// A file cannot be read or is not a valid configuration.
pub(crate) fn load(storage: &impl Storage, options: &DiskOptions) -> io::Result<Option<Quorums>> {
    let Some(file) = &options.config_file else { return Ok(None) };
    let Some(bytes) = read(storage, &file.path)? else { return Ok(None) };
    let Some(committed) = read_committed(storage, &static_lines(&file.path, &bytes)?)? else {
        match write_whole(storage, options, &file.beside(".bak"), &bytes) {
            // The server cannot change the `zoo.cfg` either, so it needs no backup.
            Err(error) if is_forbidden(&error) => {}
            written => written?,
        }
        return Ok(None);
    };
    let mut quorums = Quorums::new(committed);
    if let Some(next) = read_next(storage, file)? {
        quorums.record_proposed(next);
    }
    Ok(Some(quorums))
}

/// Parses the lines of a `zoo.cfg`.
fn static_lines(path: &Path, bytes: &[u8]) -> io::Result<Vec<Property>> {
    let text = decode_properties(bytes).map_err(|error| unusable(path, error))?;
    properties::parse(&text).map_err(|error| unusable(path, error))
}

/// Returns the configuration in the dynamic file, or `None` if the `zoo.cfg` with these lines
/// refers to no such file.
fn read_committed(storage: &impl Storage, lines: &[Property]) -> io::Result<Option<QuorumConfig>> {
    let pointer = lines.iter().rev().find(|line| line.key.trim() == POINTER);
    let Some(pointer) = pointer else { return Ok(None) };
    let path = PathBuf::from(pointer.value.trim());
    let missing = || unusable(&path, "the file does not exist, but is set as dynamicConfigFile");
    let bytes = read(storage, &path)?.ok_or_else(missing)?;
    let mut committed = parse_file(&path, &bytes)?;
    committed.version = version_in_name(&path).unwrap_or_default();
    Ok(Some(committed))
}

fn read_next(storage: &impl Storage, file: &ConfigFile) -> io::Result<Option<QuorumConfig>> {
    let path = file.next();
    let bytes = read(storage, &path)?;
    bytes.map(|bytes| parse_file(&path, &bytes)).transpose()
}

fn parse_file(path: &Path, bytes: &[u8]) -> io::Result<QuorumConfig> {
    let text = decode_properties(bytes).map_err(|error| unusable(path, error))?;
    parse(&text).map_err(|error| unusable(path, error))
}

fn read(storage: &impl Storage, path: &Path) -> io::Result<Option<Vec<u8>>> {
    match storage.read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(at(path, &error)),
    }
}

/// Stores a configuration. Each file is either complete or does not exist. If a crash interrupts
/// the changes to several files, the last committed configuration can still be read.
///
/// If the server may not change the files, and they contain the same voters, this function only
/// logs a warning. An example is the first election with a `zoo.cfg` that is mounted into a
/// container, since such a file cannot be replaced. After a restart, the server gets the newer
/// version from the other servers, unless all of them were stopped.
///
/// # Errors
/// A file cannot be written.
pub(super) fn save(
    storage: &impl Storage,
    options: &DiskOptions,
    kind: ConfigKind,
    config: &QuorumConfig,
) -> io::Result<()> {
    let Some(file) = &options.config_file else { return Ok(()) };
    let Err(error) = write(storage, options, file, kind, config) else { return Ok(()) };
    // If the files cannot be read either, the first error counts.
    if !is_forbidden(&error) || !has_quorums_of(storage, file, config).unwrap_or(false) {
        return Err(error);
    }
    tracing::warn!(
        %error,
        config_version = %config.version,
        "cannot store the ensemble configuration; continuing, because the voters have not changed"
    );
    Ok(())
}

/// Returns whether an error says that the server may not change a file.
fn is_forbidden(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied
            | io::ErrorKind::ReadOnlyFilesystem
            | io::ErrorKind::ResourceBusy
    )
}

/// Returns whether the files contain a configuration with the same quorums as `config`, so that the
/// server can safely start with it.
fn has_quorums_of(
    storage: &impl Storage,
    file: &ConfigFile,
    config: &QuorumConfig,
) -> io::Result<bool> {
    let bytes = read(storage, &file.path)?.unwrap_or_default();
    let lines = static_lines(&file.path, &bytes)?;
    let stored = match read_committed(storage, &lines)? {
        Some(committed) => committed,
        None => initial(&file.path, &lines)?,
    };
    Ok(stored.has_quorums_of(config))
}

/// Returns the configuration in the lines of a `zoo.cfg`. It has no members if they are in a
/// dynamic file.
fn initial(path: &Path, lines: &[Property]) -> io::Result<QuorumConfig> {
    let mut initial = QuorumConfig::majority(BTreeMap::new());
    for line in lines.iter().filter(|line| is_membership(line.key.trim())) {
        let taken = initial.take(line.key.trim(), line.value.trim());
        taken.map_err(|error| unusable(path, error))?;
    }
    Ok(initial)
}

/// Moves the initial configuration from the `zoo.cfg` to a dynamic file, if a configuration with
/// other voters is proposed. Without a dynamic file, the next start would not read the proposed
/// configuration.
///
/// Usually, the first election has already done this. If the `zoo.cfg` could not be replaced then,
/// and still cannot be replaced, the server must stop before it accepts the proposal. Otherwise, it
/// could forget the new voters, and elect a second leader together with the old ones.
///
/// # Errors
/// A file cannot be read or written.
fn move_initial(
    storage: &impl Storage,
    options: &DiskOptions,
    file: &ConfigFile,
    next: &QuorumConfig,
) -> io::Result<()> {
    let bytes = read(storage, &file.path)?.unwrap_or_default();
    let lines = static_lines(&file.path, &bytes);
    match lines.and_then(|lines| initial(&file.path, &lines)) {
        Ok(initial) if initial.voters().next().is_some() && !initial.has_quorums_of(next) => {
            write(storage, options, file, ConfigKind::Committed, &initial)
        }
        // The lines can be invalid for a moment, while an administrator edits the file.
        Ok(_) | Err(_) => Ok(()),
    }
}

fn write(
    storage: &impl Storage,
    options: &DiskOptions,
    file: &ConfigFile,
    kind: ConfigKind,
    config: &QuorumConfig,
) -> io::Result<()> {
    match kind {
        ConfigKind::Next => {
            move_initial(storage, options, file, config)?;
            write_whole(storage, options, &file.next(), sorted(&print(config)).as_bytes())
        }
        ConfigKind::Committed => {
            let dynamic = file.beside(&format!(".dynamic.{:x}", config.version.0));
            let text = sorted(&print_members(config));
            write_whole(storage, options, &dynamic, text.as_bytes())?;
            point_to(storage, options, file, &dynamic, config)?;
            let next = read_next(storage, file)?;
            if next.is_some_and(|next| next.version <= config.version) {
                let path = file.next();
                storage.remove(&path).map_err(|error| at(&path, &error))?;
            }
            Ok(())
        }
    }
}

/// Makes the `zoo.cfg` refer to a dynamic file, and removes from it the settings that the dynamic
/// file contains.
///
/// Apache's servers also remove `clientPortAddress`. Since a line in the dynamic file may have only
/// a port, clients could then connect at all addresses after the next start. So this server keeps
/// both keys if `clientPortAddress` restricts clients, with the values that are now in use.
fn point_to(
    storage: &impl Storage,
    options: &DiskOptions,
    file: &ConfigFile,
    dynamic: &Path,
    config: &QuorumConfig,
) -> io::Result<()> {
    let bytes = read(storage, &file.path)?.unwrap_or_default();
    let text = decode_bytes(&bytes).map_err(|error| unusable(&file.path, error))?;
    let client = config.client_address(file.me);
    let restriction = properties::last_value(&text, CLIENT_ADDRESS);
    let restriction = restriction.filter(|host| !is_any_address(host));

    let mut text = properties::without(&text, |key| {
        let moved = ["server.", "group", "weight", POINTER, "peerType"];
        moved.iter().any(|moved| key.starts_with(moved))
            || (client.is_some() && [CLIENT_PORT, CLIENT_ADDRESS].contains(&key))
    });
    if let Some((member_host, port)) = client
        && let Some(restriction) = restriction
    {
        properties::push(&mut text, CLIENT_PORT, &port.to_string());
        properties::push(&mut text, CLIENT_ADDRESS, client_host(member_host, Some(&restriction)));
    }

    let dynamic = std::path::absolute(dynamic).map_err(|error| at(dynamic, &error))?;
    let dynamic = dynamic
        .to_str()
        .ok_or_else(|| unusable(&dynamic, "the path of this file is not valid UTF-8"))?;
    let dynamic = if cfg!(windows) { dynamic.replace('\\', "/") } else { dynamic.to_owned() };
    properties::push(&mut text, POINTER, &dynamic);

    let bytes = encode_bytes(&text).map_err(|error| unusable(&file.path, error))?;
    write_whole(storage, options, &file.path, &bytes)
}

/// Sorts the lines, as Apache's servers do.
fn sorted(text: &str) -> String {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines.join("\n")
}
