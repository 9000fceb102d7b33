//! Configuration of a server: [`InstanceSpec`], and [`Config`], a parsed and checked `zoo.cfg`.
//!
//! [`properties`] parses the syntax of the file.

mod access;
mod addresses;
#[cfg(test)]
#[cfg(feature = "program")]
mod configuration_tests;
mod ensemble;
mod folders;
mod hosts;
pub(crate) mod instance_spec;
pub(crate) mod jaas;
mod keys;
mod known;
mod lines;
mod member_lines;
pub(crate) mod membership;
mod misreadings;
mod notes;
mod operators;
mod own_line;
mod peer_tls;
mod places;
mod protection;
pub(crate) mod running_server;
mod security;
pub(crate) mod system_properties;
#[cfg(test)]
mod tests;
mod tls;
#[cfg(test)]
mod value_tests;
mod values;

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use znode::Secret;

use crate::InstanceSpec;
use crate::core::admin::Whitelist;
use crate::ensemble::quorum::member::Role;
use crate::io::disk::DiskOptions;
use crate::io::text_files::{decode_properties, decode_utf8};
#[cfg(feature = "fuzzing")]
use crate::properties;
pub use ensemble::Ensemble;
use hosts::Lookup;
use notes::Note;
use operators::Operators;
use peer_tls::PeerTlsKeys;
use places::Places;
use security::Security;
use system_properties::SystemProperties;

/// A parsed and checked `zoo.cfg`.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use znode_testing::{Config, TestingServer};
///
/// let config = Config::read("/etc/zookeeper/zoo.cfg")?;
/// for note in config.notes() {
///     println!("{note}");
/// }
/// let server = TestingServer::start_with(config.into_spec()).await?;
/// # Ok(())
/// # }
/// ```
///
/// The file uses Apache's keys. It can also contain settings that Apache reads only from Java
/// system properties, such as `java.security.auth.login.config` and `znode.container.*`.
///
/// A setting that protects data, restricts access or encrypts connections is never ignored. It
/// either has the same effect as in Apache ZooKeeper 3.9 or causes an error.
///
/// Values have the meaning that Apache's server gives them, even if this is surprising. For
/// example, `skipACL=true` does not switch off access control, because only `skipACL=yes` does. And
/// `preAllocSize=64M` is ignored, because `64M` is not a number. [`notes`](Self::notes) returns a
/// note for each such line.
///
/// There is one exception: a line that seems to switch on a protection, but does not do so, causes
/// an error instead of a note. An example is `sessionRequireClientSASLAuth=yes`, because only the
/// value `true` switches this protection on.
///
/// Notes and errors name the line, and say what is wrong:
///
/// ```
/// use znode_testing::Config;
///
/// let config = Config::parse("zoo.cfg", "dataDir=/var/zk\nclientPort=2181\ncolour=red\n")?;
/// assert_eq!(config.notes(), ["zoo.cfg:3: colour: no such key; this line is ignored"]);
///
/// let wrong = Config::parse("zoo.cfg", "dataDir=/var/zk\nclientPort=2181\ntickTime=soon\n");
/// assert_eq!(
///     wrong.unwrap_err().to_string(),
///     "zoo.cfg:3: tickTime=soon: must be a whole number from 1 to 2147483647"
/// );
/// # Ok::<(), znode_testing::ConfigError>(())
/// ```
#[derive(Debug, Clone)]
pub struct Config {
    notes: Vec<String>,
    spec: InstanceSpec,
    ensemble: Ensemble,
    data_dir: PathBuf,
    places: Places,
}

/// The reason why a `zoo.cfg` cannot be used, with the line and the allowed values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigError(String);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ConfigError {}

/// The values of all keys, before they are converted to a specification.
#[derive(Debug, Clone)]
struct RawSettings {
    /// Notes about system properties.
    notes: Vec<Note>,
    /// Finds the addresses of host names.
    look_up: Lookup,
    /// The settings that can be stored in the specification directly.
    spec: InstanceSpec,
    security: Security,
    peers: PeerTlsKeys,
    operators: Operators,
    data_dir: Option<PathBuf>,
    log_dir: Option<PathBuf>,
    client_port: Option<u16>,
    /// The address of the client port if no key sets one.
    address: IpAddr,
    /// The address that `clientPortAddress` sets, or else the server's own line.
    client_address: Option<IpAddr>,
    /// Whether a `server.N` line can replace the address by all addresses of the machine.
    is_address_replaceable: bool,
    /// The role that `peerType` names.
    peer_type: Option<Role>,
    tick_ms: u64,
    session_min_ms: Option<u64>,
    session_max_ms: Option<u64>,
    extended_types: bool,
    super_digest: Option<Secret>,
    /// The disk options, except for the directories.
    disk: DiskOptions,
    snapshots_kept: usize,
    ensemble: Ensemble,
    /// The system properties that replace `${…}` in login files.
    properties: SystemProperties,
}

impl Default for RawSettings {
    fn default() -> Self {
        // Use Apache's defaults where those of a testing server differ.
        let mut spec = InstanceSpec::new().four_letter_words("srvr").connections_per_address(60);
        spec.rules.multi_read.imitate_apache();

        Self {
            notes: Vec::new(),
            look_up: hosts::look_up,
            spec,
            security: Security::default(),
            peers: PeerTlsKeys::default(),
            operators: Operators::default(),
            data_dir: None,
            log_dir: None,
            client_port: None,
            address: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            client_address: None,
            is_address_replaceable: false,
            peer_type: None,
            tick_ms: 3000,
            session_min_ms: None,
            session_max_ms: None,
            extended_types: false,
            super_digest: None,
            disk: DiskOptions::new(PathBuf::new()),
            snapshots_kept: 3,
            ensemble: Ensemble::default(),
            properties: SystemProperties::default(),
        }
    }
}

impl Config {
    /// Reads and checks a configuration file.
    ///
    /// # Errors
    /// The file cannot be read, or [`parse`](Self::parse) refuses its content.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, ConfigError> {
        Self::read_with_properties(path, [])
    }

    /// Reads and checks a configuration file. Also applies Java system properties, as pairs of name
    /// and value; Java receives them as `-Dname=value`. If a key in the file and a property have
    /// the same meaning, the value in the file is used.
    ///
    /// Properties that Apache's servers read have the same effect here. Other properties have an
    /// effect only on the file that `java.security.auth.login.config` sets: in this file, `${name}`
    /// stands for the value of the property `name`.
    ///
    /// # Errors
    /// The same as for [`read`](Self::read), or a property has an invalid value.
    pub fn read_with_properties(
        path: impl AsRef<Path>,
        properties: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let path = path.as_ref();
        let name = path.display().to_string();
        let bytes = znode::__private::limited_file::read(path);
        let bytes = bytes.map_err(|error| ConfigError(format!("{name}: {error}")))?;
        let mut raw = RawSettings::default();
        for (property, value) in properties {
            raw.take_system_property(&property, &value)?;
        }
        let mut config = raw.config(&name, &bytes)?;
        let told = [Some(&mut config.ensemble), config.spec.ensemble.as_mut()];
        for ensemble in told.into_iter().flatten() {
            ensemble.config_file = Some(path.to_owned());
        }
        Ok(config)
    }

    /// Parses the text of a configuration file. Error messages refer to the file as `name`. If a
    /// key appears more than once, the last value counts, as in Java.
    ///
    /// Keys such as `clientPortAddress` may contain a host name. This method then asks the
    /// operating system for its address, and waits for the answer.
    ///
    /// # Errors
    /// A value is invalid, a host has no address, or a required key is missing.
    pub fn parse(name: &str, text: &str) -> Result<Self, ConfigError> {
        RawSettings::default().config(name, text.as_bytes())
    }

    /// Returns notes about lines that have no effect, or that have another effect than their text
    /// suggests. Each note contains the position of the line and the reason.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// Returns the ensemble that the file describes. The ensemble of a standalone server has no
    /// members.
    pub fn ensemble(&self) -> &Ensemble {
        &self.ensemble
    }

    /// Returns the data directory (`dataDir`).
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Returns the specification of the server that the file describes. This is a standalone server
    /// or a member of an ensemble.
    ///
    /// The timestamps of its nodes follow the system's clock, also if a test pauses the clock of
    /// the runtime. They follow the clock of the runtime if [`InstanceSpec::started_at`] is called,
    /// and in a [`TestingCluster`](crate::TestingCluster).
    pub fn into_spec(self) -> InstanceSpec {
        self.spec
    }
}

/// Returns whether a `zoo.cfg` names other files, which would be read together with it. `dataDir`
/// does not count, although the parser reads the file `myid` in it.
#[cfg(feature = "fuzzing")]
pub(crate) fn names_files(text: &str) -> bool {
    let names = |key: &str| {
        key == "dynamicConfigFile" || key.starts_with("java.security") || key.starts_with("ssl.")
    };
    let text = decode_properties(text.as_bytes());
    let properties = text.and_then(|text| properties::parse(&text)).unwrap_or_default();
    properties.iter().any(|property| names(property.key.trim()))
}

/// Parses the text of a configuration file without looking up host names.
#[cfg(feature = "fuzzing")]
pub(crate) fn parse_offline(name: &str, text: &str) -> Result<Config, ConfigError> {
    let raw = RawSettings { look_up: hosts::resolve_nothing, ..RawSettings::default() };
    raw.config(name, text.as_bytes())
}

/// Reads the number of this server from the file `myid`.
fn my_id(data_dir: &Path) -> Result<Option<u64>, String> {
    let path = data_dir.join("myid");
    let name = path.display().to_string();
    let bytes = match znode::__private::limited_file::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(format!("{name}: {error}")),
    };
    let text = decode_utf8(&bytes).map_err(|error| error.in_file(&name))?;
    let id = text.lines().next().unwrap_or_default().trim().parse();
    id.map(Some).map_err(|_| format!("{name}: must contain the number of this server, such as 1"))
}

/// Returns whether the value of a key must not be shown. The key may belong to a plug-in of
/// Apache's server.
fn is_secret(key: &str) -> bool {
    let key = key.trim_end().to_ascii_lowercase();
    ["password", "passwd", "secret", "superdigest"].iter().any(|end| key.ends_with(end))
}

/// Returns a value as messages may show it.
fn shown_value<'a>(key: &str, value: &'a str) -> &'a str {
    if is_secret(key) { "***" } else { value }
}

impl InstanceSpec {
    /// Applies lines of a `zoo.cfg`, in the form `key=value`, and overrides earlier settings.
    ///
    /// Settings whose keys do not appear in `lines` stay as they are. By default, they have the
    /// values of a testing server. These can differ from the defaults of Apache's server. With
    /// `dataDir`, the server stores its data in that directory.
    ///
    /// ```
    /// use znode_testing::InstanceSpec;
    ///
    /// let spec = InstanceSpec::new().zoo_cfg("tickTime=50\nenforceQuota=true")?;
    /// let wrong = spec.zoo_cfg("globalOutstandingLimit=none").unwrap_err();
    /// assert_eq!(
    ///     wrong.to_string(),
    ///     "zoo.cfg:1: globalOutstandingLimit=none: must be a whole number from 1 to 2147483647"
    /// );
    /// # Ok::<(), znode_testing::ConfigError>(())
    /// ```
    ///
    /// # Errors
    /// A value is invalid, or a key is unknown or not supported by this server. A line is also an
    /// error if it has another effect than its text suggests, because a test could rely on the
    /// wrong setting. For example, `skipACL=true` is an error, because only `skipACL=yes` switches
    /// off access control. [`Config::parse`] accepts such a line, and [`Config::notes`] then
    /// returns a note about it.
    pub fn zoo_cfg(self, lines: &str) -> Result<Self, ConfigError> {
        const NAME: &str = "zoo.cfg";

        let mut raw = RawSettings::of(self);
        let notes = raw.take(NAME, lines)?;
        if let Some(fault) = notes.iter().find_map(Note::fault) {
            return Err(ConfigError(fault.to_owned()));
        }
        let places = Places::new(NAME, lines);
        let wrong = |why: String| ConfigError(places.locate(&why));
        raw.resolve_ensemble(&mut Vec::new()).map_err(wrong)?;
        if let Some(note) = raw.security.read_logins(&raw.properties).map_err(wrong)? {
            return Err(wrong(note));
        }
        raw.into_spec().map_err(wrong)
    }
}

impl RawSettings {
    /// Creates the values from a specification, so that keys can override them.
    fn of(spec: InstanceSpec) -> Self {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Self {
            notes: Vec::new(),
            look_up: hosts::look_up,
            security: Security::of(&spec),
            peers: PeerTlsKeys::default(),
            operators: Operators::default(),
            data_dir: spec.disk.as_ref().map(|disk| disk.data_dir.clone()),
            log_dir: spec.disk.as_ref().map(|disk| disk.log_dir.clone()),
            client_port: spec.plain_address().map(|address| address.port()),
            address: spec.address,
            client_address: None,
            is_address_replaceable: spec.is_address_replaceable,
            peer_type: None,
            tick_ms: ms(spec.rules.tick),
            session_min_ms: Some(ms(spec.rules.session_timeout_min)),
            session_max_ms: Some(ms(spec.rules.session_timeout_max)),
            extended_types: spec.rules.extended_types,
            super_digest: spec.rules.super_digest.clone(),
            snapshots_kept: spec.disk.as_ref().and_then(|disk| disk.snapshots_kept).unwrap_or(3),
            disk: spec.disk.clone().unwrap_or_else(|| DiskOptions::new(PathBuf::new())),
            ensemble: Ensemble {
                reconfig_enabled: spec.rules.reconfig_enabled,
                ..spec.ensemble.as_ref().unwrap_or(&spec.peer_keys).clone()
            },
            properties: SystemProperties::default(),
            spec,
        }
    }

    /// Applies the content of a file and returns the resulting configuration.
    ///
    /// # Errors
    /// A value is invalid, or a required key is missing.
    fn config(mut self, name: &str, bytes: &[u8]) -> Result<Config, ConfigError> {
        let text = decode_properties(bytes).map_err(|error| ConfigError(error.in_file(name)))?;
        let places = Places::new(name, &text);
        let line_notes = self.take(name, &text)?;

        // One of these lines may have been meant to set what is missing.
        let faulty = line_notes.iter().filter(|note| note.fault().is_some());
        let faulty: String = faulty.map(|note| format!("\n{note}")).collect();
        let mut notes: Vec<String> = line_notes.iter().map(Note::to_string).collect();
        let invalid = |why: String| ConfigError(places.locate(&why) + &faulty);

        let mut other_notes = Vec::new();
        self.resolve_ensemble(&mut other_notes).map_err(invalid)?;
        other_notes.extend(self.security.read_logins(&self.properties).map_err(invalid)?);
        other_notes.extend(self.security.note());
        other_notes.extend(self.operators.notes());
        other_notes.extend(Whitelist::parse(&self.spec.words).unknown_words().map(|word| {
            format!(
                "4lw.commands.whitelist: {word:?} is ignored; expected * or four-letter words in \
                 lower case, separated by commas"
            )
        }));
        notes.extend(other_notes.iter().map(|note| places.locate(note)));

        let ensemble = self.ensemble.clone();
        let Some(data_dir) = self.data_dir.clone() else {
            return Err(invalid("dataDir: must be set to a directory".to_owned()));
        };

        self.security.set_default_address();
        let mut spec = self.into_spec().map_err(invalid)?;
        spec.follows_system_clock = true;
        Ok(Config { notes, spec, ensemble, data_dir, places })
    }

    /// Reads this server's number in the ensemble, and checks the settings that depend on the
    /// ensemble.
    fn resolve_ensemble(&mut self, notes: &mut Vec<String>) -> Result<(), String> {
        self.ensemble.read_dynamic()?;
        if let Some(data_dir) = &self.data_dir {
            self.ensemble.my_id = my_id(data_dir)?;
        }
        self.ensemble.check()?;
        self.ensemble.check_my_id(&self.data_dir.clone().unwrap_or_default().join("myid"))?;
        let voters = self.ensemble.participants().count();
        if self.ensemble.is_distributed() && voters.is_multiple_of(2) {
            let less = voters - 1;
            notes.push(format!(
                "{voters} voting servers tolerate no more failures than {less}; use an odd number \
                 of voting servers"
            ));
        }
        notes.extend(self.ensemble.notes(&self.spec.rules));
        let only = self.ensemble.participants().next().filter(|_| voters == 1);
        let me = self.ensemble.my_id.zip(self.ensemble.me()).or(only);
        let me = me.map(|(id, member)| (format!("server.{id}"), member.clone()));
        me.map_or(Ok(()), |(key, me)| self.resolve_member(&key, &me, notes))
    }

    /// Returns the minimum and maximum session timeout, in milliseconds.
    ///
    /// # Errors
    /// The minimum is greater than the maximum.
    fn session_timeouts(&self) -> Result<(u64, u64), String> {
        let min = self.session_min_ms.unwrap_or(2 * self.tick_ms);
        let max = self.session_max_ms.unwrap_or(20 * self.tick_ms);
        if min <= max {
            return Ok((min, max));
        }
        let min = match self.session_min_ms {
            Some(min) => format!("minSessionTimeout={min}"),
            None => format!("minSessionTimeout, which defaults to 2 × tickTime = {min}"),
        };
        let max = match self.session_max_ms {
            Some(max) => format!("maxSessionTimeout={max}"),
            None => format!("maxSessionTimeout, which defaults to 20 × tickTime = {max}"),
        };
        Err(format!("{min}: must be at most {max}"))
    }

    fn into_spec(self) -> Result<InstanceSpec, String> {
        let is_secure = self.security.secure_port.is_some();
        if self.client_port.is_none() && !is_secure {
            let why = "clientPort: must be set to a port number, or to 0 for any free port";
            return Err(why.to_owned());
        }

        let (min, max) = self.session_timeouts()?;
        let ms = Duration::from_millis;
        let mut spec = self
            .spec
            .address(self.client_address.unwrap_or(self.address))
            .port(self.client_port.unwrap_or(0))
            .tick(ms(self.tick_ms))
            .session_timeout_limits(ms(min), ms(max))
            .extended_types(self.extended_types);
        spec.is_address_replaceable = self.is_address_replaceable;
        spec.rules.super_digest = self.super_digest;
        if self.ensemble.read_only_mode {
            // Clients use this word to find a server that accepts writes, so it must always be
            // answered.
            spec.words.push_str(",isro");
        }

        let mut disk = self.disk;
        if disk.purge_interval.is_some() {
            disk.snapshots_kept = Some(self.snapshots_kept);
        }
        spec.disk = self.data_dir.map(|data_dir| {
            disk.log_dir = self.log_dir.unwrap_or_else(|| data_dir.clone());
            disk.data_dir = data_dir;
            disk
        });

        spec.rules.reconfig_enabled = self.ensemble.reconfig_enabled;
        spec.peer_keys = self.ensemble.without_members();
        spec.ensemble = self.ensemble.is_distributed().then(|| self.ensemble.clone());

        let spec = self.security.apply(spec, self.client_port.is_some(), &self.properties)?;
        let spec = self.peers.apply(spec)?;
        self.operators.apply(spec)
    }
}
