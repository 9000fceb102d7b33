//! Keys that Apache's server knows but this server does not use, with the reason for each.
//!
//! `keys.txt` lists every key of Apache's server. A test checks that none of them is ignored
//! without a note.

use super::keys::{FixedBehaviour, Key};

const fn always(why: &'static str) -> FixedBehaviour {
    FixedBehaviour { value: None, why }
}

const fn always_is(value: &'static str, why: &'static str) -> FixedBehaviour {
    FixedBehaviour { value: Some(value), why }
}

/// Keys that change nothing because this server always behaves in the same way, and this behaviour.
const SETTLED: &[(FixedBehaviour, &[&str])] = &[
    (
        always("this server divides its work among threads by itself"),
        &[
            "commitProcessor.maxCommitBatchSize",
            "commitProcessor.maxReadBatchSize",
            "commitProcessor.numWorkerThreads",
            "commitProcessor.shutdownTimeout",
            "nio.numSelectorThreads",
            "nio.numWorkerThreads",
            "nio.shutdownTimeout",
            "quorum.cnxn.threads.size",
        ],
    ),
    (
        always("this server chooses the sizes of its buffers by itself"),
        &["intBufferStartingSizeBytes", "nio.directBufferBytes"],
    ),
    (
        always(
            "this server always pauses reading from a client that sends too many requests at once",
        ),
        &["netty.advancedFlowControl.enabled"],
    ),
    (
        always_is("10000", "a connection without a session is closed after 10 seconds"),
        &["nio.sessionlessCnxnTimeout"],
    ),
    (
        always("the watches of a closed connection are removed at once"),
        &[
            "bitHashCacheSize",
            "maxInProcessingDeadWatchers",
            "watchManagerName",
            "watcherCleanIntervalInSeconds",
            "watcherCleanThreadsNum",
            "watcherCleanThreshold",
        ],
    ),
    (
        always("this server does not cache replies"),
        &["maxGetChildrenResponseCacheSize", "maxResponseCacheSize"],
    ),
    (
        always("all transactions that wait for the disk are written and synced together"),
        &["flushDelay", "maxBatchSize", "maxWriteQueuePollTime"],
    ),
    (
        always("a transaction can always be twice as long as jute.maxbuffer"),
        &["jute.maxbuffer.extrasize"],
    ),
    (
        always_is("true", "the transaction that closes a session lists the deleted nodes"),
        &["closeSessionTxn.enabled"],
    ),
    (
        always_is("true", "every snapshot contains the zxid of the last processed transaction"),
        &["serializeLastProcessedZxid.enabled"],
    ),
    (
        always_is("true", "waiting requests of a closed connection are dropped"),
        &["request_stale_connection_check", "request_throttle_drop_stale"],
    ),
    (
        always("a throttled request continues as soon as enough other requests have ended"),
        &["request_throttle_stall_time"],
    ),
    (
        always("a server that stops does not wait for requests in progress"),
        &["request_throttler.shutdownTimeout"],
    ),
    (
        always(
            "the leader checks the permissions for every write, so an earlier check is not needed",
        ),
        &["enableEagerACLCheck"],
    ),
    (
        always_is("true", "servers send every packet without delay"),
        &["follower.nodelay", "leader.nodelay"],
    ),
    (
        always_is("true", "a slow connection to one server never delays messages to other servers"),
        &["leader.closeSocketAsync", "learner.asyncSending", "learner.closeSocketAsync"],
    ),
    (
        always("this setting is for a request queue that this server does not have"),
        &[
            "follower.skipLearnerRequestToNextProcessor",
            "forward_learner_requests_to_commit_processor_disabled",
        ],
    ),
    (
        always_is("0", "if the election port is in use, the server retries without limit"),
        &["electionPortBindRetry"],
    ),
    (
        always("if another server has several addresses, this server tries one after the other"),
        &["multiAddress.reachabilityCheckEnabled", "multiAddress.reachabilityCheckTimeoutMs"],
    ),
    (
        always_is("true", "observers always write transactions to their disk"),
        &["observer.syncEnabled"],
    ),
    (
        always("this server accepts observers only while it is the leader"),
        &["observerMaster.sizeLimit"],
    ),
    (
        always("each client decides by its own settings whether to check the server's host name"),
        &["ssl.hostnameVerification"],
    ),
    (
        always("a connection that sends nothing does not delay other connections"),
        &["ssl.handshakeDetectionTimeoutMillis", "ssl.quorum.handshakeDetectionTimeoutMillis"],
    ),
    (
        always("this server does not support Kerberos"),
        &[
            "kerberos.canonicalizeHostNames",
            "kerberos.minReLoginTimeMs",
            "kerberos.shutdownTimeoutMs",
            "kinit",
            "quorum.auth.kerberos.servicePrincipal",
        ],
    ),
    (
        always("servers can authenticate each other only by certificates, with sslQuorum=true"),
        &["quorum.auth.learner.saslLoginContext", "quorum.auth.server.saslLoginContext"],
    ),
    (always("this server writes no audit log"), &["audit.impl.class"]),
    (always_is("11", "the admin server speaks HTTP/1.1"), &["admin.httpVersion"]),
    (
        always("the setting is for tests of Apache's server"),
        &["test.allowDiscontinuousProposals", "testingonly.initialZxid"],
    ),
];

/// Keys for features that this server does not have, and what it does instead.
const UNSUPPORTED: &[(&str, &[&str])] = &[
    (
        "the number of TLS handshakes in progress has no limit",
        &[
            "netty.server.earlyDropSecureConnectionHandshakes",
            "netty.server.outstandingHandshake.limit",
        ],
    ),
    (
        "a follower gets missing transactions from the leader's memory if possible, and otherwise \
         a snapshot",
        &["forceSnapshotSync", "snapshotSizeFactor"],
    ),
    (
        "a leader synchronizes all its learners at the same time",
        &["leader.maxConcurrentDiffSyncs", "leader.maxConcurrentSnapSyncs"],
    ),
    ("a new leader waits up to initLimit ticks for a quorum", &["leader.maxTimeToWaitForEpoch"]),
    (
        "an observer that has lost its leader looks for a new one at once",
        &["observer.election.DelayMs", "observer.reconnectDelayMs"],
    ),
    ("connections for elections have no read timeout", &["quorumCnxnTimeoutMs"]),
    ("only a quorum of the voters decides who leads", &["oraclePath"]),
    (
        "the server does not collect the data to which this setting applies",
        &[
            "leader.ackLoggingFrequency",
            "messageTracker.BufferSize",
            "messageTracker.Enabled",
            "pathStats.delay",
            "pathStats.enabled",
            "pathStats.initialDelay",
            "pathStats.maxDepth",
            "pathStats.sampleRate",
            "pathStats.slotCapacity",
            "pathStats.slotDuration",
            "pathStats.topPathMax",
        ],
    ),
];

/// Keys that configure the Java virtual machine or choose a Java library.
const JAVA_ONLY: &[&str] = &[
    "jmx.log4j.disable",
    "jmx.log4j.mbean",
    "jvm.pause.info-threshold.ms",
    "jvm.pause.monitor",
    "jvm.pause.sleep.time.ms",
    "jvm.pause.warn-threshold.ms",
    "serverCnxnFactory",
    "ssl.sslProvider",
];

/// Names in ZooKeeper's administrator's guide that Apache's server does not read, each with the
/// name that it reads.
const MISNAMED: &[(&str, &str)] = &[
    ("advancedFlowControlEnabled", "netty.advancedFlowControl.enabled"),
    ("connectionDecreaseRatio", "connection_throttle_decrease_ratio"),
    ("connectionDropDecrease", "connection_throttle_drop_decrease"),
    ("connectionDropIncrease", "connection_throttle_drop_increase"),
    ("connectionFreezeTime", "connection_throttle_freeze_time"),
    ("connectionMaxTokens", "connection_throttle_tokens"),
    ("connectionTokenFillCount", "connection_throttle_fill_count"),
    ("connectionTokenFillTime", "connection_throttle_fill_time"),
    ("maxConcurrentDiffSyncs", "leader.maxConcurrentDiffSyncs"),
    ("maxConcurrentSnapSyncs", "leader.maxConcurrentSnapSyncs"),
    ("maxTimeToWaitForEpoch", "leader.maxTimeToWaitForEpoch"),
    ("outstandingHandshake.limit", "netty.server.outstandingHandshake.limit"),
    ("requestStaleConnectionCheck", "request_stale_connection_check"),
    ("requestStaleLatencyCheck", "request_stale_latency_check"),
    ("requestThrottleDropStale", "request_throttle_drop_stale"),
    ("requestThrottleLimit", "request_throttle_max_requests"),
    ("requestThrottleStallTime", "request_throttle_stall_time"),
    ("throttledOpWaitTime", "throttled_op_wait_time"),
];

/// Returns how a key is handled that Apache's server knows and this server does not use.
pub(super) fn find(key: &str) -> Option<Key> {
    let settled = SETTLED.iter().find(|(_, keys)| keys.contains(&key));
    let unsupported = UNSUPPORTED.iter().find(|(_, keys)| keys.contains(&key));
    let misnamed = MISNAMED.iter().find(|(name, _)| *name == key);
    if let Some((settled, _)) = settled {
        Some(Key::FixedBehaviour(*settled))
    } else if let Some((why, _)) = unsupported {
        Some(Key::Unsupported(why))
    } else if let Some((_, read)) = misnamed {
        Some(Key::Misnamed(read))
    } else if JAVA_ONLY.contains(&key) {
        Some(Key::JavaOnly)
    } else if key == "requireClientAuthScheme" {
        Some(Key::Unread("sessionRequireClientSASLAuth=true is what refuses clients without SASL"))
    } else if key.starts_with("zookeeper.") {
        Some(Key::Unread("write keys in this file without the prefix `zookeeper.`"))
    } else {
        None
    }
}

/// Returns the names of all keys of Apache's server. For each kind of key with a number, such as
/// `server.N`, the result has one example.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    let lines = include_str!("keys.txt").lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split(' ').next())
}

/// Returns the key that an unknown key was probably meant to be. It has the same letters and
/// digits, in upper or lower case.
pub(super) fn resembling(key: &str) -> Option<&'static str> {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        let letters = name.bytes().filter(u8::is_ascii_alphanumeric);
        letters.map(|letter| letter.to_ascii_lowercase())
    }

    names().find(|name| letters(name).eq(letters(key)))
}

/// System properties that Apache's servers read and whose names do not start with `zookeeper.`.
pub(super) const BARE_PROPERTIES: &[&str] = &[
    "fsync.warningthresholdms",
    "java.security.auth.login.config",
    "jute.maxbuffer",
    "readonlymode.enabled",
    "znode.container.checkIntervalMs",
    "znode.container.maxNeverUsedIntervalMs",
    "znode.container.maxPerMinute",
];

/// Returns whether Apache's parser sets a key as a Java system property. It does this with every
/// key that it does not know.
pub(super) fn is_system_property(key: &str) -> bool {
    const KNOWN: &[&str] = &[
        "dataDir",
        "dataLogDir",
        "clientPort",
        "localSessionsEnabled",
        "localSessionsUpgradingEnabled",
        "clientPortAddress",
        "secureClientPort",
        "secureClientPortAddress",
        "observerMasterPort",
        "clientPortListenBacklog",
        "tickTime",
        "maxClientCnxns",
        "minSessionTimeout",
        "maxSessionTimeout",
        "initLimit",
        "syncLimit",
        "connectToLearnerMasterLimit",
        "electionAlg",
        "quorumListenOnAllIPs",
        "peerType",
        "syncEnabled",
        "dynamicConfigFile",
        "autopurge.snapRetainCount",
        "autopurge.purgeInterval",
        "standaloneEnabled",
        "reconfigEnabled",
        "sslQuorum",
        "portUnification",
        "sslQuorumReloadCertFiles",
        "oraclePath",
    ];
    const FAMILIES: &[&str] =
        &["server.", "group.", "weight.", "quorum.", "metricsProvider.", "multiAddress."];

    !KNOWN.contains(&key) && !FAMILIES.iter().any(|family| key.starts_with(family))
}

#[cfg(test)]
mod tests {
    use super::super::keys;
    use super::*;
    use crate::Config;

    #[test]
    fn no_setting_of_apache_zookeeper_is_silently_ignored() {
        for key in names() {
            let found = keys::find(key).unwrap_or_else(|| panic!("{key}: unknown"));
            // Another test checks the keys that protect something.
            if matches!(found, Key::Used(..) | Key::Membership | Key::Restricted(_)) {
                continue;
            }
            for value in ["7", "false"] {
                let config =
                    Config::parse("z", &format!("dataDir=/d\nclientPort=1\n{key}={value}"));
                let (told, place) = match &config {
                    Ok(config) => (config.notes().concat(), format!("z:3: {key}: ")),
                    Err(error) => (error.to_string(), format!("z:3: {key}={value}: must be ")),
                };
                assert!(told.starts_with(&place), "{key}={value}: {told}");
            }
        }
    }

    #[test]
    fn every_known_setting_exists_in_apache_zookeeper() {
        let settled = SETTLED.iter().flat_map(|(_, keys)| *keys);
        let unsupported = UNSUPPORTED.iter().flat_map(|(_, keys)| *keys);
        let misnamed = MISNAMED.iter().flat_map(|(name, read)| [name, read]);
        for key in settled.chain(unsupported).chain(JAVA_ONLY).chain(misnamed) {
            assert!(names().any(|name| name == *key), "{key}: not in keys.txt");
        }
    }

    #[test]
    fn correct_spelling_of_a_misspelt_setting_is_found() {
        for (key, right) in [
            ("clientport", Some("clientPort")),
            ("data_dir", Some("dataDir")),
            ("SSLQUORUM", Some("sslQuorum")),
            ("colour", None),
            ("", None),
        ] {
            assert_eq!(resembling(key), right, "{key}");
        }
    }
}
