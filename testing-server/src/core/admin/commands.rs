//! The commands of the admin server. Their replies are JSON, and contain the same information as
//! the replies to four-letter words, and more.

use std::collections::BTreeMap;

use znode::__private::proto::{Perms, SessionId, Zxid};

use super::four_letter_words::{NOT_SERVING, environment, short_name, version};
use super::json::{Json, Map};
use super::stats::{ConnectionStats, OpenFiles};
use super::text::mean;
use crate::core::auth::Identity;
use crate::core::auth::check::check_acl;
use crate::core::connection::{Connection, Phase, TlsState};
use crate::core::input::FileSizes;
use crate::core::outbox::Outbox;
use crate::core::tree::digest::DIGEST_VERSION;
use crate::core::{Replica, ServerCore};

/// All commands with their names. The first name of a command is its primary name.
const COMMANDS: &[(&[&str], Command)] = &[
    (&["configuration", "conf", "config"], Command::Configuration),
    (&["connection_stat_reset", "crst"], Command::ConnectionStatReset),
    (&["connections", "cons"], Command::Connections),
    (&["dirs"], Command::Dirs),
    (&["dump"], Command::Dump),
    (&["environment", "env", "envi"], Command::Environment),
    (&["get_trace_mask", "gtmk"], Command::GetTraceMask),
    (&["hash"], Command::Hash),
    (&["initial_configuration", "icfg"], Command::InitialConfiguration),
    (&["is_read_only", "isro"], Command::IsReadOnly),
    (&["last_snapshot", "lsnp"], Command::LastSnapshot),
    (&["leader", "lead"], Command::Leader),
    (&["monitor", "mntr"], Command::Monitor),
    (&["observer_connection_stat_reset", "orst"], Command::ObserverStatReset),
    (&["observers", "obsr"], Command::Observers),
    (&["ruok"], Command::Ruok),
    (&["server_stats", "srvr"], Command::ServerStats),
    (&["set_trace_mask", "stmk"], Command::SetTraceMask),
    (&["snapshot", "snap"], Command::Snapshot),
    (&["stat_reset", "srst"], Command::StatReset),
    (&["stats", "stat"], Command::Stats),
    (&["system_properties", "sysp"], Command::SystemProperties),
    (&["voting_view"], Command::VotingView),
    (&["watch_summary", "wchs"], Command::WatchSummary),
    (&["watches", "wchc"], Command::Watches),
    (&["watches_by_path", "wchp"], Command::WatchesByPath),
    (&["zabstate"], Command::ZabState),
];

/// A command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Command {
    Configuration,
    ConnectionStatReset,
    Connections,
    Dirs,
    Dump,
    Environment,
    GetTraceMask,
    Hash,
    InitialConfiguration,
    IsReadOnly,
    LastSnapshot,
    Leader,
    Monitor,
    ObserverStatReset,
    Observers,
    Ruok,
    ServerStats,
    SetTraceMask,
    /// Takes a snapshot. The client needs all permissions on the root node. The disk layer sends
    /// the reply.
    Snapshot,
    StatReset,
    Stats,
    SystemProperties,
    VotingView,
    WatchSummary,
    Watches,
    WatchesByPath,
    ZabState,
}

/// Information that the replies to commands contain but that the server core does not have.
#[derive(Debug, Default, Clone)]
pub(crate) struct ShellInfo {
    /// The total size of the snapshots and the total size of the logs, in bytes.
    pub(crate) sizes: FileSizes,
    /// The zxid of the newest snapshot, and the time at which it was written, in seconds since
    /// 1970.
    pub(crate) last_snapshot: Option<(Zxid, u64)>,
    pub(crate) open_files: OpenFiles,
    /// The value of the argument `traceMask` in the request.
    pub(crate) trace_mask: Option<String>,
}

/// How much a reply says about each connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Detail {
    /// The address, and the counts of requests and packets.
    Brief,
    /// Also the session, the last request and the latencies.
    Full,
}

impl Command {
    /// Returns the command with this name, and its primary name.
    pub(crate) fn find(name: &str) -> Option<(Self, &'static str)> {
        let (names, command) = COMMANDS.iter().find(|(names, _)| names.contains(&name))?;
        Some((*command, names[0]))
    }

    /// Returns the primary names of all commands, in alphabetical order.
    pub(crate) fn names() -> impl Iterator<Item = &'static str> {
        let mut names: Vec<_> = COMMANDS.iter().map(|(names, _)| names[0]).collect();
        names.sort_unstable();
        names.into_iter()
    }

    /// Returns whether this command needs a server that serves clients.
    fn needs_serving(self) -> bool {
        !matches!(
            self,
            Self::Environment
                | Self::GetTraceMask
                | Self::Monitor
                | Self::SetTraceMask
                | Self::SystemProperties
                | Self::ZabState
        )
    }

    /// Returns whether the reply to this command contains information about files.
    pub(crate) fn needs_file_info(self) -> bool {
        matches!(self, Self::Dirs | Self::LastSnapshot | Self::ServerStats | Self::Stats)
    }
}

/// Builds a complete reply: the entries of the command, its name, and an error if there is one.
pub(crate) fn answer(name: &str, mut entries: Map, error: Option<&str>) -> Json {
    let has_error = entries.iter().any(|(name, _)| name == "error");
    entries.push(("command".to_owned(), Json::text(name)));
    if !has_error {
        entries.push(("error".to_owned(), error.map_or(Json::Null, Json::text)));
    }
    Json::Map(entries)
}

pub(super) fn entry(name: &str, value: Json) -> (String, Json) {
    (name.to_owned(), value)
}

impl ServerCore {
    /// Returns the error with which the server replies to a command while it serves no clients, or
    /// `None` if it executes the command. Health checks rely on this error. Four-letter words have
    /// the same one.
    pub(crate) fn command_error(&self, command: Command) -> Option<&'static str> {
        let is_serving = self.is_serving() || self.is_read_only();
        (command.needs_serving() && !is_serving).then(|| NOT_SERVING.trim_end())
    }

    /// Executes a command, and returns the entries of its reply.
    pub(crate) fn command(&mut self, command: Command, facts: &ShellInfo, out: &mut Outbox) -> Map {
        self.replica.sent = out.sent();
        self.replica.open_files = facts.open_files;

        match command {
            Command::Configuration => self.configuration_entries(),
            Command::ConnectionStatReset => {
                self.replica.reset_connections(out);
                Map::new()
            }
            Command::Connections => self.replica.all_connections(out, Detail::Full),
            Command::Dirs => vec![
                entry("datadir_size", Json::whole(facts.sizes.snapshots)),
                entry("logdir_size", Json::whole(facts.sizes.logs)),
            ],
            Command::Dump => self.replica.dump_entries(),
            Command::Environment => {
                let pairs = environment(self.replica.settings.rules.server_version).into_iter();
                pairs.map(|(name, value)| (name.to_owned(), Json::text(value))).collect()
            }
            Command::GetTraceMask => {
                vec![entry("tracemask", Json::whole(super::four_letter_words::TRACE_MASK))]
            }
            Command::Hash => self.replica.past_digest_entries(),
            Command::InitialConfiguration => {
                vec![entry(
                    "initial_configuration",
                    Json::text(&*self.replica.settings.rules.initial_config),
                )]
            }
            Command::IsReadOnly => vec![entry("read_only", Json::Flag(self.is_read_only()))],
            Command::LastSnapshot => last_snapshot(facts.last_snapshot),
            Command::Leader => self.leader_entries(),
            Command::Monitor => self.metrics().entries(),
            Command::Observers => self.observer_entries(),
            // `Ruok` only needs a reply, and the disk layer replies to `Snapshot`. The leader has no
            // statistics of its observers that it could reset.
            Command::Ruok | Command::Snapshot | Command::ObserverStatReset => Map::new(),
            Command::ServerStats => self.server_entries(facts),
            Command::SetTraceMask => set_trace_mask(facts.trace_mask.as_deref()),
            Command::StatReset => {
                self.reset_server(out);
                Map::new()
            }
            Command::Stats => {
                let mut entries = self.server_entries(facts);
                entries.extend(self.replica.all_connections(out, Detail::Brief));
                entries
            }
            Command::SystemProperties => {
                let properties = self.replica.settings.rules.system_properties.iter();
                properties.map(|(name, value)| (name.clone(), Json::text(value))).collect()
            }
            Command::WatchSummary => self.replica.watch_summary_entries(),
            Command::Watches => {
                let by_session = self.replica.data_watches().into_iter().map(|(session, paths)| {
                    let paths = paths.into_iter().map(Json::Text).collect();
                    (session.0.to_string(), Json::List(paths))
                });
                vec![entry("session_id_to_watched_paths", Json::Map(by_session.collect()))]
            }
            Command::WatchesByPath => {
                let by_path = self.replica.data_watches_by_path().into_iter();
                let by_path = by_path.map(|(path, sessions)| (path, ids(&sessions)));
                vec![entry("path_to_session_ids", Json::Map(by_path.collect()))]
            }
            Command::VotingView => self.voting_view(),
            Command::ZabState => self.zab_entries(),
        }
    }

    fn configuration_entries(&self) -> Map {
        let settings = &self.replica.settings;
        let ms = |time: std::time::Duration| Json::whole(time.as_millis());
        let (data_dir, log_dir) = settings.version_dirs();
        vec![
            entry("client_port", Json::whole(settings.client_port)),
            entry("data_dir", Json::text(data_dir)),
            entry("data_log_dir", Json::text(log_dir)),
            entry("tick_time", ms(settings.rules.tick)),
            entry(
                "max_client_cnxns",
                Json::whole(settings.rules.connections_per_address_max.unwrap_or(0)),
            ),
            entry("min_session_timeout", ms(settings.rules.session_timeout_min)),
            entry("max_session_timeout", ms(settings.rules.session_timeout_max)),
            entry("server_id", Json::whole(self.my_id())),
            entry("client_port_listen_backlog", Json::whole(-1)),
        ]
    }

    fn server_entries(&self, facts: &ShellInfo) -> Map {
        let latency = self.replica.stats.latency();
        let responses = self.replica.response_entries();
        let stats = vec![
            entry("packets_sent", Json::whole(self.replica.sent.frames)),
            entry("packets_received", Json::whole(self.replica.stats.received)),
            entry("fsync_threshold_exceed_count", Json::whole(self.replica.stats.slow_syncs)),
            entry("client_response_stats", Json::Map(responses.clone())),
            entry("data_dir_size", Json::whole(facts.sizes.snapshots)),
            entry("log_dir_size", Json::whole(facts.sizes.logs)),
            entry("provider_null", Json::Flag(false)),
            entry("last_processed_zxid", Json::whole(self.replica.last_processed.0)),
            entry("outstanding_requests", Json::whole(self.replica.order.in_progress())),
            entry("server_state", Json::text(self.mode())),
            entry("avg_latency", Json::Number(mean(latency.mean_ms()))),
            entry("max_latency", Json::whole(latency.max_ms)),
            entry("min_latency", Json::whole(latency.min_ms())),
            entry("num_alive_client_connections", Json::whole(self.replica.connections.len())),
            entry("uptime", Json::whole(self.replica.now.since(self.replica.started).as_millis())),
            entry("auth_failed_count", Json::whole(self.replica.stats.auth_failed)),
            entry("non_mtlsremote_conn_count", Json::whole(0)),
            entry("non_mtlslocal_conn_count", Json::whole(0)),
        ];

        let mut entries = vec![
            entry("version", Json::text(version(self.replica.settings.rules.server_version))),
            entry("read_only", Json::Flag(self.is_read_only())),
            entry("server_stats", Json::Map(stats)),
            entry("client_response", Json::Map(responses)),
        ];
        if let Some(sizes) = self.proposal_sizes() {
            let sizes = buffer_sizes(sizes.last, sizes.min, sizes.max);
            entries.push(entry("proposal_stats", Json::Map(sizes)));
        }
        entries.push(entry("node_count", Json::whole(self.replica.tree.len() + 1)));
        entries
    }
}

impl Replica {
    /// Returns whether a client with these identities has every permission on the root node.
    /// Different entries of its access control list can grant the permissions.
    pub(crate) fn may_administer(&self, identities: &[Identity]) -> bool {
        let Some(root) = self.tree.node(b"/") else { return false };
        let all = [Perms::READ, Perms::WRITE, Perms::CREATE, Perms::DELETE, Perms::ADMIN];
        all.into_iter().all(|wanted| {
            check_acl(&self.schemes, &self.tree.acls, root.acl, wanted, identities).is_ok()
        })
    }

    fn past_digest_entries(&self) -> Map {
        let digest = |(zxid, digest): (Zxid, u64)| {
            Json::Map(vec![
                entry("zxid", Json::whole(zxid.0)),
                entry("digest", Json::whole(digest)),
                entry("digestVersion", Json::whole(DIGEST_VERSION)),
            ])
        };
        vec![entry("digests", Json::List(self.digests.history().map(digest).collect()))]
    }

    fn response_entries(&self) -> Map {
        let [last, max, min] = self.response_sizes();
        buffer_sizes(last, min, max)
    }

    fn all_connections(&self, out: &Outbox, detail: Detail) -> Map {
        let of = |secure: bool| {
            let all = self.connections.iter();
            let all = all.filter(|connection| (connection.tls != TlsState::Plain) == secure);
            Json::List(
                all.map(|one| Json::Map(self.connection_entries(one, out, detail))).collect(),
            )
        };
        vec![entry("connections", of(false)), entry("secure_connections", of(true))]
    }

    fn connection_entries(&self, connection: &Connection, out: &Outbox, detail: Detail) -> Map {
        let interest = i32::from(connection.phase != Phase::Handshake);
        let mut entries = vec![
            entry("remote_socket_address", Json::text(connection.peer.to_string())),
            entry("interest_ops", Json::whole(interest)),
            entry("outstanding_requests", Json::whole(connection.outstanding())),
            entry("packets_received", Json::whole(connection.stats.received)),
            entry("packets_sent", Json::whole(out.sent_to(connection.id))),
        ];
        if detail == Detail::Brief {
            return entries;
        }

        let session = connection.phase.session().and_then(|slot| self.sessions.get(slot));
        let ConnectionStats { last_op, last_xid, last_zxid, last_response, latency, .. } =
            connection.stats;
        let timeout = session.map_or(0, |session| session.timeout.as_millis());
        let last_response_ms = last_op.map_or(0, |_| self.wall_ms(last_response));
        entries.extend([
            entry("session_id", Json::whole(session.map_or(0, |session| session.id.0))),
            entry("last_operation", Json::text(last_op.map_or("NA", short_name))),
            entry("established", Json::whole(self.wall_ms(connection.established))),
            entry("session_timeout", Json::whole(timeout)),
            entry("last_cxid", Json::whole(last_xid.0)),
            entry("last_zxid", Json::whole(last_zxid.0)),
            entry("last_response_time", Json::whole(last_response_ms)),
            entry("last_latency", Json::whole(latency.last_ms)),
            entry("min_latency", Json::whole(latency.min_ms())),
            entry("avg_latency", Json::whole(latency.whole_mean_ms())),
            entry("max_latency", Json::whole(latency.max_ms)),
        ]);
        entries
    }

    fn dump_entries(&self) -> Map {
        let mut buckets: BTreeMap<i64, Vec<SessionId>> = BTreeMap::new();
        for session in self.sessions.iter() {
            buckets.entry(self.wall_ms(session.expires())).or_default().push(session.id);
        }
        let buckets = buckets.into_iter().map(|(due, sessions)| (due.to_string(), ids(&sessions)));
        let ephemerals = self.ephemeral_views().into_iter().map(|(session, paths)| {
            (session.0.to_string(), Json::List(paths.into_iter().map(Json::Text).collect()))
        });
        vec![
            entry("expiry_time_to_session_ids", Json::Map(buckets.collect())),
            entry("session_id_to_ephemeral_paths", Json::Map(ephemerals.collect())),
        ]
    }

    fn watch_summary_entries(&self) -> Map {
        let by_session = self.data_watches();
        let by_path = self.data_watches_by_path();
        let total: usize = by_path.values().map(Vec::len).sum();
        vec![
            entry("num_connections", Json::whole(by_session.len())),
            entry("num_paths", Json::whole(by_path.len())),
            entry("num_total_watches", Json::whole(total)),
        ]
    }
}

fn last_snapshot(known: Option<(Zxid, u64)>) -> Map {
    let (zxid, written) = match known {
        Some((zxid, written)) => (zxid.0, Json::whole(written)),
        None => (-1, Json::whole(-1)),
    };
    vec![entry("zxid", Json::text(format!("{zxid:x}"))), entry("timestamp", written)]
}

fn buffer_sizes(last: i64, min: i64, max: i64) -> Map {
    vec![
        entry("last_buffer_size", Json::whole(last)),
        entry("min_buffer_size", Json::whole(min)),
        entry("max_buffer_size", Json::whole(max)),
    ]
}

/// Returns the reply to `set_trace_mask`. This server has no trace mask. As in Apache ZooKeeper,
/// the reply repeats the requested value.
fn set_trace_mask(asked: Option<&str>) -> Map {
    const TRACE_MASK_MISSING: &str = "setTraceMask requires long traceMask argument";
    match asked.map(|asked| (asked, asked.parse::<i64>())) {
        Some((_, Ok(mask))) => vec![entry("tracemask", Json::whole(mask))],
        Some((asked, Err(_))) => {
            vec![entry("error", Json::text(format!("{TRACE_MASK_MISSING}, got {asked}")))]
        }
        None => vec![entry("error", Json::text(TRACE_MASK_MISSING))],
    }
}

fn ids(sessions: &[SessionId]) -> Json {
    Json::List(sessions.iter().map(|session| Json::whole(session.0)).collect())
}
