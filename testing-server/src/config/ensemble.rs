//! The ensemble settings of a `zoo.cfg`: the members and the limits for their communication.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use znode::__private::proto::Zxid;

use super::keys::{FixedBehaviour, INT_MAX, Key, Kind};
use super::member_lines::MemberLines;
use crate::core::rules::Rules;
use crate::ensemble::quorum::member::Member;
use crate::ensemble::quorum::text::{self, version_in_name};
use crate::ensemble::quorum::{QuorumConfig, Sid};
use crate::io::text_files::decode_properties;
use crate::properties::{self, Property};

/// The part of a server's configuration that describes its ensemble: the members, and the settings
/// for their communication.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ensemble {
    /// The number of this server, read from the file `myid` in the data directory.
    pub my_id: Option<u64>,
    /// The members and the version of the configuration: `server.N`, `group.N`, `weight.N`, and the
    /// version at the end of the dynamic file's name.
    pub(crate) config: QuorumConfig,
    /// The time limit in which a follower must connect to the leader and synchronize, in ticks:
    /// `initLimit`.
    pub init_limit: u32,
    /// The maximum time that a follower is allowed to lag behind the leader, in ticks: `syncLimit`.
    pub sync_limit: u32,
    /// The time limit in which a follower or an observer must connect to the leader, in ticks:
    /// `connectToLearnerMasterLimit`. The default is `initLimit`.
    pub connect_to_learner_master_limit: u32,
    /// Whether a single member runs as a standalone server: `standaloneEnabled`.
    pub standalone_enabled: bool,
    /// Whether the members can be changed while the ensemble runs: `reconfigEnabled`.
    pub reconfig_enabled: bool,
    /// Whether the server listens for other members on all IP addresses: `quorumListenOnAllIPs`.
    pub listen_on_all_addresses: bool,
    /// Whether the leader also accepts clients: `leaderServes`.
    pub leader_serves: bool,
    /// Whether an observer writes transactions to its disk: `syncEnabled`. This server always
    /// writes them, whatever the value.
    pub sync_enabled: bool,
    /// The port on which a follower accepts observers: `observerMasterPort`. This server does not
    /// use it.
    pub observer_master_port: Option<u16>,
    /// Whether sessions start as local sessions: `localSessionsEnabled`.
    pub local_sessions: bool,
    /// Whether local sessions are upgraded to global ones when necessary:
    /// `localSessionsUpgradingEnabled`.
    pub local_sessions_upgrading: bool,
    /// Whether a server without a leader accepts read-only clients: `readonlymode.enabled`.
    pub read_only_mode: bool,
    /// The timeout for opening election connections between members, in milliseconds: `cnxTimeout`.
    pub connection_timeout_ms: u64,
    /// The time after which a server sends its vote again if it receives no other votes, in
    /// milliseconds: `fastleader.minNotificationInterval`. The time doubles after each repetition.
    pub(crate) notification_min_ms: u64,
    /// The maximum time after which a server repeats its vote, in milliseconds:
    /// `fastleader.maxNotificationInterval`.
    pub(crate) notification_max_ms: u64,
    /// The maximum pause before a learner tries again to connect to its leader, in milliseconds:
    /// `leaderConnectDelayDuringRetryMs`.
    pub(crate) redial_max_ms: u64,
    /// Whether connections between members use keep-alive: `tcpKeepAlive`.
    pub(crate) tcp_keep_alive: bool,
    /// Whether a member can have several addresses: `multiAddress.enabled`.
    pub multi_address_enabled: bool,
    /// The separate file that lists the members, if there is one: `dynamicConfigFile`.
    pub dynamic_file: Option<PathBuf>,
    /// The configuration file that contains these settings.
    pub(crate) config_file: Option<PathBuf>,
}

impl Ensemble {
    /// Returns the members (`server.N`), sorted by number.
    pub fn members(&self) -> impl Iterator<Item = (u64, &Member)> {
        self.config.members.iter().map(|(sid, member)| (sid.0.unsigned_abs(), member))
    }

    /// Returns the members that vote.
    pub fn participants(&self) -> impl Iterator<Item = (u64, &Member)> {
        self.members().filter(|(_, member)| member.votes())
    }

    /// Returns the version of the configuration: the zxid of the reconfiguration that created it,
    /// or zero if it was not created by a reconfiguration.
    pub fn version(&self) -> Zxid {
        self.config.version
    }

    /// Returns whether a server with this configuration runs as a member of an ensemble. If there
    /// is only one voter and `standaloneEnabled` is true, it runs as a standalone server instead.
    pub fn is_distributed(&self) -> bool {
        let voters = self.participants().count();
        voters > 1 || voters == 1 && !self.standalone_enabled
    }

    /// Returns the server's own entry in the list of members. Returns `None` if the list has no
    /// such entry, or if `my_id` is `None`.
    pub fn me(&self) -> Option<&Member> {
        let me = i64::try_from(self.my_id?).ok()?;
        self.config.members.get(&Sid(me))
    }
}

impl Default for Ensemble {
    fn default() -> Self {
        Self {
            my_id: None,
            config: QuorumConfig::majority(BTreeMap::new()),
            init_limit: 0,
            sync_limit: 0,
            connect_to_learner_master_limit: 0,
            standalone_enabled: true,
            reconfig_enabled: false,
            listen_on_all_addresses: false,
            leader_serves: true,
            sync_enabled: true,
            observer_master_port: None,
            local_sessions: false,
            local_sessions_upgrading: false,
            read_only_mode: false,
            connection_timeout_ms: 5000,
            notification_min_ms: 200,
            // Apache's default is a minute. After an outage of the network, servers would then need
            // up to a minute to find each other (ZOOKEEPER-3218).
            notification_max_ms: 5000,
            redial_max_ms: 100,
            tcp_keep_alive: false,
            multi_address_enabled: false,
            dynamic_file: None,
            config_file: None,
        }
    }
}

/// Returns how a key is handled, if it belongs to this module.
pub(super) fn find(key: &str) -> Option<Key> {
    const COUNT: Kind = Kind::Number(0, INT_MAX);
    let flag = |set| Some(Key::Used(Kind::TrueOrFalse, set));
    match key {
        // A standalone server needs neither of these limits. For an ensemble, `check` requires at
        // least 1.
        "initLimit" => Some(Key::Used(Kind::Count, |raw, v| raw.ensemble.init_limit = v.int())),
        "syncLimit" => Some(Key::Used(Kind::Count, |raw, v| raw.ensemble.sync_limit = v.int())),
        "connectToLearnerMasterLimit" => Some(Key::Used(COUNT, |raw, v| {
            raw.ensemble.connect_to_learner_master_limit = v.int();
        })),
        // Zero means that there is no timeout.
        "cnxTimeout" => Some(Key::Used(COUNT, |raw, v| {
            raw.ensemble.connection_timeout_ms = v.limit().unwrap_or(INT_MAX);
        })),
        "observerMasterPort" => Some(Key::Reported(
            Kind::Limit,
            |raw, v| {
                let port = v.limit().and_then(|port| u16::try_from(port).ok());
                raw.ensemble.observer_master_port = port;
            },
            FixedBehaviour {
                value: Some("0"),
                why: "this server accepts observers only while it is the leader",
            },
        )),
        "dynamicConfigFile" => Some(Key::Used(Kind::Text, |raw, v| {
            raw.ensemble.dynamic_file = Some(v.text().into());
        })),
        "multiAddress.enabled" => flag(|raw, v| raw.ensemble.multi_address_enabled = v.flag()),
        "standaloneEnabled" => flag(|raw, v| raw.ensemble.standalone_enabled = v.flag()),
        "reconfigEnabled" => flag(|raw, v| raw.ensemble.reconfig_enabled = v.flag()),
        "quorumListenOnAllIPs" => flag(|raw, v| {
            raw.ensemble.listen_on_all_addresses = v.flag();
        }),
        "syncEnabled" => Some(Key::Reported(
            Kind::TrueOrFalse,
            |raw, v| raw.ensemble.sync_enabled = v.flag(),
            FixedBehaviour {
                value: Some("true"),
                why: "observers always write transactions to their disk",
            },
        )),
        "localSessionsEnabled" => flag(|raw, v| raw.ensemble.local_sessions = v.flag()),
        "localSessionsUpgradingEnabled" => flag(|raw, v| {
            raw.ensemble.local_sessions_upgrading = v.flag();
        }),
        "leaderServes" => {
            Some(Key::Used(Kind::OnlyOff("no"), |raw, v| raw.ensemble.leader_serves = v.flag()))
        }
        "electionAlg" => Some(Key::WithoutEffect(Kind::Number(3, 3))),
        "peerType" => Some(Key::Used(Kind::OneOf(&["participant", "observer"]), |raw, v| {
            raw.peer_type = v.text().parse().ok();
        })),
        _ if text::is_membership(key) => Some(Key::Membership),
        _ => timing(key),
    }
}

/// Returns how a key for elections and for connections between servers is handled.
fn timing(key: &str) -> Option<Key> {
    const MS: Kind = Kind::DecodedProperty(&Kind::Number(1, INT_MAX));
    Some(match key {
        "fastleader.minNotificationInterval" => Key::Used(MS, |raw, v| {
            raw.ensemble.notification_min_ms = v.number();
        }),
        "fastleader.maxNotificationInterval" => Key::Used(MS, |raw, v| {
            raw.ensemble.notification_max_ms = v.number();
        }),
        "leaderConnectDelayDuringRetryMs" => {
            Key::Used(MS, |raw, v| raw.ensemble.redial_max_ms = v.number())
        }
        "tcpKeepAlive" => {
            Key::Used(Kind::OnlyTrue, |raw, v| raw.ensemble.tcp_keep_alive = v.flag())
        }
        _ => return None,
    })
}

impl Ensemble {
    /// Returns only the settings for the communication between members.
    pub(super) fn without_members(&self) -> Self {
        let Self { my_id, config, standalone_enabled, dynamic_file, .. } = Self::default();
        Self { my_id, config, standalone_enabled, dynamic_file, ..self.clone() }
    }

    /// Reads the members from the dynamic file, if there is one.
    ///
    /// # Errors
    /// The position of the error, and what is allowed.
    pub(super) fn read_dynamic(&mut self) -> Result<(), String> {
        let Some(path) = &self.dynamic_file else { return Ok(()) };
        let name = path.display().to_string();
        if !self.config.members.is_empty() || !self.config.is_majority() {
            return Err(format!(
                "dynamicConfigFile={name}: only that file may describe members; move all lines \
                 server.N, group.N and weight.N there"
            ));
        }
        self.config.version = version_in_name(path).unwrap_or(self.config.version);
        let content = znode::__private::limited_file::read(path);
        let content = content.map_err(|error| format!("dynamicConfigFile={name}: {error}"))?;
        let content = decode_properties(&content).map_err(|error| error.in_file(&name))?;
        self.take_dynamic(&name, &content)
    }

    /// Reads the members from the text of a dynamic file. Error messages refer to the file as
    /// `name`.
    ///
    /// # Errors
    /// The position of the error, and what is allowed.
    pub(crate) fn take_dynamic(&mut self, name: &str, content: &str) -> Result<(), String> {
        let mut members = MemberLines::default();
        let properties = properties::parse(content).map_err(|error| error.in_file(name))?;
        for Property { line, key, value } in properties {
            let key = key.trim();
            let value = value.trim();
            let invalid = |what| format!("{name}:{line}: {key}={value}: {what}");
            if key == "version" {
                return Err(invalid(
                    "not allowed in this file; to set the version, add it to the file's name, as \
                     in zoo.cfg.dynamic.100000000",
                ));
            }
            if !text::is_membership(key) {
                return Err(invalid(
                    "only server.N, group.N and weight.N are allowed in this file",
                ));
            }

            let taken = members.take(&mut self.config, line, key, value);
            taken.map_err(|what| format!("{name}:{what}"))?;
        }
        members.check(&self.config).map_err(|what| format!("{name}:{what}"))
    }

    /// Checks that the settings are consistent, with the same rules as Apache's server.
    /// First sets `connectToLearnerMasterLimit` to `initLimit`, if it is unset.
    ///
    /// # Errors
    /// The inconsistent setting, and what is allowed.
    pub(super) fn check(&mut self) -> Result<(), String> {
        if self.connect_to_learner_master_limit == 0 {
            self.connect_to_learner_master_limit = self.init_limit;
        }

        if !self.multi_address_enabled
            && let Some((id, _)) = self.members().find(|(_, member)| member.addresses.len() > 1)
        {
            return Err(format!(
                "server.{id}: several addresses require multiAddress.enabled=true"
            ));
        }

        let voters = self.participants().count();
        let observers = self.config.members.len() - voters;
        if voters == 0 && !self.standalone_enabled {
            let why =
                "standaloneEnabled=false: requires at least one server.N line for a participant";
            return Err(why.to_owned());
        }
        if observers > 0 && (voters == 0 || voters == 1 && self.standalone_enabled) {
            let why = "observers require at least 2 participants, or 1 participant and \
                       standaloneEnabled=false";
            return Err(why.to_owned());
        }
        self.config.check_groups().map_err(|error| error.to_string())?;

        if self.is_distributed() {
            for (key, limit) in [("initLimit", self.init_limit), ("syncLimit", self.sync_limit)] {
                if limit == 0 {
                    return Err(format!("{key}: must be set to a number of ticks, at least 1"));
                }
            }
        }
        Ok(())
    }

    /// Checks that a member knows which `server.N` line is its own. `file` is the path of `myid`.
    ///
    /// # Errors
    /// The file is missing, or contains another number than the lines have.
    pub(super) fn check_my_id(&self, file: &Path) -> Result<(), String> {
        if !self.is_distributed() || self.me().is_some() {
            return Ok(());
        }
        let file = file.display();
        Err(match self.my_id {
            Some(my_id) => format!("{file}: contains {my_id}, but there is no server.{my_id} line"),
            None => format!(
                "{file}: no such file; write the number of this server into it, such as 1 for \
                 the line server.1"
            ),
        })
    }

    /// Returns notes about settings of an ensemble member that may have another effect than
    /// expected.
    pub(super) fn notes(&self, rules: &Rules) -> Vec<String> {
        let mut notes = Vec::new();
        if !self.is_distributed() {
            return notes;
        }

        let count = rules.committed_log_count;
        let used = rules.committed_log_count_max();
        if count < used {
            notes.push(format!("commitLogCount={count}: using {used}, the lowest possible value"));
        }
        if !self.leader_serves && self.members().count() == 1 {
            let why = "leaderServes=no: this ensemble has only one server, which is always the \
                       leader, so no client can connect";
            notes.push(why.to_owned());
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ensemble(lines: &[&str]) -> Result<Ensemble, String> {
        let mut ensemble =
            Ensemble { init_limit: 5, sync_limit: 2, my_id: Some(1), ..Ensemble::default() };
        for line in lines {
            let (key, value) = line.split_once('=').unwrap();
            ensemble.config.take(key, value).map_err(|error| error.to_string())?;
        }
        ensemble.check().map(|()| ensemble)
    }

    /// Clients need a leader soon after an outage of the network.
    #[test]
    fn server_without_a_leader_repeats_its_vote_every_few_seconds() {
        let defaults = Ensemble::default();
        assert!(defaults.notification_min_ms < defaults.notification_max_ms);
        assert!(defaults.notification_max_ms <= 5000);
    }

    #[test]
    fn groups_and_weights_must_name_existing_members() {
        let three = ["server.1=a:1:2", "server.2=b:1:2", "server.3=c:1:2"];
        let groups = ["group.1=1:2", "group.2=3", "weight.3=0"];
        let read = ensemble(&[&three[..], &groups].concat()).unwrap();
        assert_eq!(read.config.groups[&1], [1, 2].map(Sid).into());
        assert_eq!(read.config.weights[&Sid(3)], 0);
        assert!(read.is_distributed());
        assert_eq!(read.connect_to_learner_master_limit, 5);
        let error = |more: &str| ensemble(&[&three[..], &[more]].concat()).unwrap_err();
        assert!(error("group.1=1:2").contains("server.3: is in no group"));
        assert!(error("group.1=x").contains("numbers of servers"));
        assert!(error("weight.1=-1").contains("whole number"));
        let twice = ensemble(&["group.1=1", "group.2=1:2"]).unwrap_err();
        assert!(twice.contains("server.1 is already in another group"));
    }

    #[test]
    fn surprising_settings_of_an_ensemble_cause_a_warning() {
        let mut rules = Rules::new();
        let mut alone = ensemble(&["server.1=a:1:2"]).unwrap();
        (alone.leader_serves, rules.committed_log_count) = (false, 7);
        assert!(alone.notes(&rules).is_empty(), "it is a standalone server");
        alone.standalone_enabled = false;
        let notes = alone.notes(&rules);
        assert_eq!(notes[0], "commitLogCount=7: using 500, the lowest possible value");
        assert!(notes[1].contains("no client can connect"), "{notes:?}");
        let mut two = ensemble(&["server.1=a:1:2", "server.2=b:1:2"]).unwrap();
        (two.leader_serves, rules.committed_log_count) = (false, 600);
        assert!(two.notes(&rules).is_empty());
    }

    /// Invalid combinations of server lines are refused.
    #[test]
    fn single_server_line_configures_a_standalone_server() {
        assert!(!ensemble(&["server.1=a:1:2"]).unwrap().is_distributed());
        assert!(!ensemble(&[]).unwrap().is_distributed());
        let observers = ensemble(&["server.1=a:1:2", "server.2=b:1:2:observer"]).unwrap_err();
        assert!(observers.contains("observers require"), "{observers}");
        let stranger = ensemble(&["server.2=a:1:2", "server.3=b:1:2"]).unwrap();
        let stranger = stranger.check_my_id(Path::new("/d/myid")).unwrap_err();
        assert_eq!(stranger, "/d/myid: contains 1, but there is no server.1 line");
        let several = ensemble(&["server.1=a:1:2|b:1:2", "server.2=c:1:2"]).unwrap_err();
        assert!(several.contains("server.1: several addresses require"), "{several}");
        let mut alone = Ensemble { standalone_enabled: false, ..Ensemble::default() };
        assert!(alone.check().unwrap_err().contains("requires at least one server.N"));
    }
}
