//! The keys of `zoo.cfg`, and what each of them sets.

use std::time::Duration;

use super::notes::Note;
use super::protection::{self, Handling, Protection};
pub(super) use super::values::{INT_MAX, Kind, Value};
use super::{RawSettings, ensemble, known, operators, peer_tls, security};

/// How a key is handled.
#[derive(Clone, Copy)]
pub(super) enum Key {
    /// The value is checked and used.
    Used(Kind, fn(&mut RawSettings, Value)),
    /// The value is checked, and programs can read it from [`Ensemble`](super::Ensemble). The
    /// server does not use it.
    Reported(Kind, fn(&mut RawSettings, Value), FixedBehaviour),
    /// The value is checked, but has no effect. A note says so if the key allows more than one
    /// value.
    WithoutEffect(Kind),
    /// There is nothing to configure, because this server always behaves in the same way.
    FixedBehaviour(FixedBehaviour),
    /// The key belongs to a feature of Apache's server that this server does not have, for the
    /// given reason.
    Unsupported(&'static str),
    /// The key configures Java.
    JavaOnly,
    /// The key describes a member: `server.N`, `group.N` or `weight.N`.
    Membership,
    /// The key protects something, and this server supports only some of its values, or none.
    Restricted(&'static Protection),
    /// The key has no effect on Apache's server either, for the given reason.
    Unread(&'static str),
    /// ZooKeeper's guide uses this name, but Apache's server reads the given one.
    Misnamed(&'static str),
}

/// What this server always does, whatever a key says.
#[derive(Debug, Clone, Copy)]
pub(super) struct FixedBehaviour {
    /// The value of the key that describes this behaviour, if there is one.
    pub(super) value: Option<&'static str>,
    /// The behaviour.
    pub(super) why: &'static str,
}

impl FixedBehaviour {
    /// Returns a note about a value, unless it describes what the server does anyway.
    pub(super) fn note(self, value: &str) -> Option<Note> {
        let agrees = self.value.is_some_and(|settled| settled.eq_ignore_ascii_case(value));
        (!agrees).then(|| Note::remark(format!("has no effect on this server: {}", self.why)))
    }
}

/// A system property that is a limit. Zero and negative numbers mean no limit.
const LIMIT: Kind = Kind::DecodedProperty(&Kind::Limit);

/// Returns how a key is handled, or `None` if the key is unknown.
pub(super) fn find(key: &str) -> Option<Key> {
    restricted(key)
        .or_else(|| used(key))
        .or_else(|| file(key))
        .or_else(|| throttle(key))
        .or_else(|| connection_throttle(key.strip_prefix("connection_throttle_")?))
        .or_else(|| limit(key))
        .or_else(|| security::find(key))
        .or_else(|| peer_tls::find(key))
        .or_else(|| operators::find(key))
        .or_else(|| ensemble::find(key))
        .or_else(|| known::find(key))
}

fn restricted(key: &str) -> Option<Key> {
    let protection = protection::find(key)?;
    let works = matches!(protection.here, Handling::Works | Handling::Opens);
    (!works).then_some(Key::Restricted(protection))
}

fn used(key: &str) -> Option<Key> {
    Some(match key {
        "dataDir" => Key::Used(Kind::Folder, |raw, v| raw.data_dir = Some(v.text().into())),
        "dataLogDir" => Key::Used(Kind::Folder, |raw, v| raw.log_dir = Some(v.text().into())),
        "clientPort" => Key::Used(Value::port(), |raw, v| {
            raw.client_port = u16::try_from(v.number()).ok();
        }),
        "clientPortAddress" => Key::Used(Kind::Address, |raw, v| {
            raw.client_address = Some(v.address(raw.address));
            raw.is_address_replaceable = false;
        }),
        "clientPortListenBacklog" => Key::Used(Kind::Limit, |raw, v| {
            raw.spec.client_sockets.backlog = v.limit().and_then(|len| i32::try_from(len).ok());
        }),
        "clientTcpKeepAlive" => {
            Key::Used(Kind::OnlyTrue, |raw, v| raw.spec.client_sockets.keep_alive = v.flag())
        }
        "tickTime" => Key::Used(Kind::Number(1, INT_MAX), |raw, v| raw.tick_ms = v.number()),
        "minSessionTimeout" => Key::Used(Kind::TimeoutMin, |raw, v| raw.session_min_ms = v.limit()),
        "maxSessionTimeout" => Key::Used(Kind::TimeoutMax, |raw, v| raw.session_max_ms = v.limit()),
        "extendedTypesEnabled" => Key::Used(Kind::OnlyTrue, |raw, v| raw.extended_types = v.flag()),
        _ => return None,
    })
}

/// Returns how a key for data files is handled.
fn file(key: &str) -> Option<Key> {
    Some(match key {
        "forceSync" => Key::Used(Kind::OnlyOff("no"), |raw, v| raw.disk.force_sync = v.flag()),
        "snapCount" => Key::Used(Kind::DecodedProperty(&Kind::AtLeast(2)), |raw, v| {
            raw.disk.snap_count = v.int();
        }),
        "preAllocSize" => Key::Used(Kind::Property(&Kind::Kilobytes), |raw, v| {
            raw.disk.preallocate = kilobytes(&v).unwrap_or(0);
        }),
        "snapSizeLimitInKb" => Key::Used(LIMIT, |raw, v| raw.disk.snap_size = kilobytes(&v)),
        "txnLogSizeLimitInKb" => Key::Used(LIMIT, |raw, v| raw.disk.log_size_max = kilobytes(&v)),
        "fsync.warningthresholdms" => Key::Used(Kind::DecodedProperty(&Kind::Count), |raw, v| {
            raw.disk.sync_warning = Duration::from_millis(v.number());
        }),
        "snapshot.compression.method" => Key::Used(Kind::Compression, |raw, v| {
            if let Value::Compression(compression) = v {
                raw.disk.compression = compression;
            }
        }),
        "autopurge.snapRetainCount" => {
            Key::Used(Kind::AtLeast(3), |raw, v| raw.snapshots_kept = v.count())
        }
        "autopurge.purgeInterval" => Key::Used(Kind::Interval, |raw, v| {
            raw.disk.purge_interval = v.limit().map(Duration::from_millis);
        }),
        "db.autocreate" => Key::Used(Kind::OnlyTrue, |raw, v| raw.disk.trust_missing = v.flag()),
        "datadir.autocreate" => {
            Key::Used(Kind::OnlyTrue, |raw, v| raw.disk.make_folders = v.flag())
        }
        "snapshot.trust.empty" => {
            Key::Used(Kind::OnlyTrue, |raw, v| raw.disk.trust_empty = v.flag())
        }
        _ => return None,
    })
}

fn kilobytes(value: &Value) -> Option<u64> {
    value.limit().map(|kilobytes| kilobytes.saturating_mul(1024))
}

/// Returns how a key is handled whose value goes into the specification without conversion.
fn limit(key: &str) -> Option<Key> {
    Some(match key {
        "maxClientCnxns" => Key::Used(Kind::Limit, |raw, v| {
            raw.spec.rules.connections_per_address_max = v.limit().map(|_| v.count());
        }),
        "maxCnxns" => Key::Used(LIMIT, |raw, v| {
            raw.spec.rules.connections_max = v.limit().map_or(usize::MAX, |_| v.count());
        }),
        "globalOutstandingLimit" => {
            Key::Used(Kind::DecodedProperty(&Kind::AtLeast(1)), |raw, v| {
                raw.spec.rules.outstanding_max = v.count();
            })
        }
        "largeRequestThreshold" => Key::Used(LIMIT, |raw, v| {
            raw.spec.rules.large_request_threshold = v.limit().map(|_| v.count());
        }),
        "largeRequestMaxBytes" => Key::Used(Kind::DecodedProperty(&Kind::Positive), |raw, v| {
            raw.spec.rules.large_request_bytes_max = v.count();
        }),
        "multiRead.maxOps" => {
            Key::Used(LIMIT, |raw, v| raw.spec.rules.multi_read.ops = Some(v.number()))
        }
        "multiRead.maxResponseBytes" => {
            Key::Used(LIMIT, |raw, v| raw.spec.rules.multi_read.bytes = Some(v.number()))
        }
        "4lw.commands.whitelist" => Key::Used(Kind::AnyText, |raw, v| raw.spec.words = v.text()),
        "commitLogCount" => Key::Used(Kind::DecodedProperty(&Kind::Count), |raw, v| {
            raw.spec.rules.committed_log_count = v.count();
        }),
        "enforceQuota" => {
            Key::Used(Kind::Safeguard, |raw, v| raw.spec.rules.enforce_quota = v.flag())
        }
        "digest.enabled" => Key::Used(Kind::Safeguard, |raw, v| raw.spec.rules.digest = v.flag()),
        "skipACL" => Key::Used(Kind::OnlyOn("yes"), |raw, v| raw.spec.rules.skip_acl = v.flag()),
        "znode.container.checkIntervalMs" => {
            Key::Used(Kind::DecodedProperty(&Kind::Number(1, INT_MAX)), |raw, v| {
                raw.spec.rules.container_check_interval = Duration::from_millis(v.number());
            })
        }
        "znode.container.maxPerMinute" => Key::Used(LIMIT, |raw, v| {
            raw.spec.rules.containers_per_minute_max = v.limit().map_or(u32::MAX, |_| v.int());
        }),
        "znode.container.maxNeverUsedIntervalMs" => {
            Key::Used(Kind::DecodedProperty(&Kind::Number(0, INT_MAX)), |raw, v| {
                raw.spec.rules.container_never_used_max = v.limit().map(Duration::from_millis);
            })
        }
        _ => return None,
    })
}

/// Returns how a key for request throttling or request sizes is handled.
fn throttle(key: &str) -> Option<Key> {
    Some(match key {
        "request_throttle_max_requests" => Key::Used(LIMIT, |raw, v| {
            raw.spec.rules.throttle.requests_max = v.limit().map(|_| v.count());
        }),
        "throttled_op_wait_time" => Key::Used(LIMIT, |raw, v| {
            raw.spec.rules.throttle.wait_max = v.limit().map(Duration::from_millis);
        }),
        "request_stale_latency_check" => {
            Key::Used(Kind::OnlyTrue, |raw, v| raw.spec.rules.throttle.drop_late = v.flag())
        }
        "jute.maxbuffer" => Key::Used(Kind::JavaNumber(1024, INT_MAX), |raw, v| {
            raw.spec.rules.frame_len_max = v.count();
        }),
        "readonlymode.enabled" => {
            Key::Used(Kind::OnlyTrue, |raw, v| raw.ensemble.read_only_mode = v.flag())
        }
        _ => return None,
    })
}

/// Returns how a key for the connection throttle is handled. `rest` is the key without its prefix
/// `connection_throttle_`.
fn connection_throttle(rest: &str) -> Option<Key> {
    const COUNT: Kind = Kind::DecodedProperty(&Kind::Count);
    const WEIGHT: Kind = Kind::DecodedProperty(&Kind::Positive);
    Some(match rest {
        "tokens" => Key::Used(COUNT, |raw, v| {
            raw.spec.rules.connection_throttle.tokens_max = v.number();
        }),
        "fill_count" => Key::Used(COUNT, |raw, v| {
            raw.spec.rules.connection_throttle.fill_count = v.number();
        }),
        "fill_time" => Key::Used(Kind::DecodedProperty(&Kind::Number(1, INT_MAX)), |raw, v| {
            raw.spec.rules.connection_throttle.fill_time_ms = v.number();
        }),
        "weight_enabled" => Key::Used(Kind::OnlyTrue, |raw, v| {
            raw.spec.rules.connection_throttle.is_weighted = v.flag();
        }),
        "global_session_weight" => Key::Used(WEIGHT, |raw, v| {
            raw.spec.rules.connection_throttle.global_weight = v.number();
        }),
        "local_session_weight" => Key::Used(WEIGHT, |raw, v| {
            raw.spec.rules.connection_throttle.local_weight = v.number();
        }),
        "renew_session_weight" => Key::Used(WEIGHT, |raw, v| {
            raw.spec.rules.connection_throttle.renew_weight = v.number();
        }),
        "freeze_time" => Key::Used(LIMIT, |raw, v| {
            raw.spec.rules.connection_throttle.freeze_time_ms = v.limit();
        }),
        "drop_increase" => Key::Used(Kind::Share, |raw, v| {
            raw.spec.rules.connection_throttle.drop_increase = v.int();
        }),
        "drop_decrease" => Key::Used(Kind::Share, |raw, v| {
            raw.spec.rules.connection_throttle.drop_decrease = v.int();
        }),
        "decrease_ratio" => Key::Used(Kind::Share, |raw, v| {
            raw.spec.rules.connection_throttle.decrease_ratio = v.int();
        }),
        _ => return None,
    })
}
