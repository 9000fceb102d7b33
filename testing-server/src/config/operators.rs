//! Keys for monitoring: the admin server and the Prometheus metrics.

use std::net::{IpAddr, Ipv4Addr};

use super::keys::{INT_MAX, Key, Kind, Value};
use crate::InstanceSpec;
#[cfg(feature = "admin")]
use crate::io::admin_http::AdminPort;

/// The default address of the admin server and of the metrics. Apache's server listens on all
/// addresses by default. This server does not, because anyone who can connect can read everything.
const DEFAULT_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The values of these keys, as far as they are set.
#[derive(Debug, Clone, Default)]
pub(super) struct Operators {
    admin: Option<bool>,
    /// Whether there is any key of the admin server.
    has_admin_key: bool,
    admin_address: Option<IpAddr>,
    admin_port: Option<u16>,
    command_url: Option<String>,
    idle_timeout_ms: Option<u64>,
    snapshots: Option<bool>,
    snapshot_interval_ms: Option<u64>,
    metrics: Option<bool>,
    metrics_address: Option<IpAddr>,
    metrics_port: Option<u16>,
}

const PROVIDERS: &[&str] = &[
    "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider",
    "org.apache.zookeeper.metrics.impl.NullMetricsProvider",
    "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
];

/// Returns how a key is handled, if it belongs to this module.
pub(super) fn find(key: &str) -> Option<Key> {
    admin(key).or_else(|| metrics(key))
}

fn admin(key: &str) -> Option<Key> {
    Some(match key {
        "admin.enableServer" => {
            Key::Used(Kind::TrueOrFalse, |raw, v| raw.operators.admin = Some(v.flag()))
        }
        "admin.serverAddress" => Key::Used(Kind::Address, |raw, v| {
            raw.operators.admin_address = Some(v.address(DEFAULT_ADDRESS));
        }),
        "admin.serverPort" => Key::Used(Value::port(), |raw, v| {
            raw.operators.admin_port = u16::try_from(v.number()).ok();
        }),
        "admin.commandURL" => Key::Used(Kind::UrlPath, |raw, v| {
            raw.operators.command_url = Some(v.text());
        }),
        "admin.idleTimeout" => Key::Used(Kind::Number(1, INT_MAX), |raw, v| {
            raw.operators.idle_timeout_ms = Some(v.number());
        }),
        "admin.snapshot.enabled" => {
            Key::Used(Kind::TrueOrFalse, |raw, v| raw.operators.snapshots = Some(v.flag()))
        }
        "admin.rateLimiterIntervalInMS" => Key::Used(Kind::Number(0, INT_MAX), |raw, v| {
            raw.operators.snapshot_interval_ms = Some(v.number());
        }),
        _ => return None,
    })
}

fn metrics(key: &str) -> Option<Key> {
    Some(match key {
        "metricsProvider.className" => Key::Used(Kind::OneOf(PROVIDERS), |raw, v| {
            raw.operators.metrics = Some(v.text().ends_with("PrometheusMetricsProvider"));
        }),
        "metricsProvider.httpHost" => Key::Used(Kind::Address, |raw, v| {
            raw.operators.metrics_address = Some(v.address(DEFAULT_ADDRESS));
        }),
        "metricsProvider.httpPort" => Key::Used(Value::port(), |raw, v| {
            raw.operators.metrics_port = u16::try_from(v.number()).ok();
        }),
        _ if key.starts_with("metricsProvider.") => Key::JavaOnly,
        _ => return None,
    })
}

impl Operators {
    /// Records that a key is set. Any key of the admin server turns the admin server on: in
    /// Apache's server it is on by default, so a file that configures it need not contain
    /// `admin.enableServer`.
    pub(super) fn note_key(&mut self, key: &str) {
        self.has_admin_key |= key.starts_with("admin.");
    }

    /// Returns whether the admin server is on, if the keys decide that.
    fn is_admin_on(&self) -> Option<bool> {
        self.admin.or(self.has_admin_key.then_some(true))
    }

    /// Returns notes about keys whose default is not Apache's.
    pub(super) fn notes(&self) -> Vec<String> {
        let is_admin_on = self.is_admin_on() == Some(true);
        let mut notes = Vec::new();
        if is_admin_on && cfg!(not(feature = "admin")) {
            let what = "there is no admin server, because this server was built without the Cargo \
                        feature `admin`";
            notes.push(format!("admin.enableServer: {what}"));
        } else if is_admin_on && self.admin_address.is_none() {
            notes.push(local_only("admin.serverAddress", "the admin server listens"));
        }
        if self.metrics == Some(true) && self.metrics_address.is_none() {
            notes.push(local_only("metricsProvider.httpHost", "the metrics provider listens"));
        }
        notes
    }

    /// Applies the values to a specification.
    ///
    /// # Errors
    /// The values require a feature that this server was built without.
    #[cfg(not(feature = "admin"))]
    pub(super) fn apply(self, spec: InstanceSpec) -> Result<InstanceSpec, String> {
        let key = match (self.admin, self.metrics) {
            (Some(true), _) => "admin.enableServer",
            (_, Some(true)) => "metricsProvider.className",
            _ => return Ok(spec),
        };
        Err(format!("{key}: this server was built without the `admin` Cargo feature"))
    }

    /// Applies the values to a specification. Settings that no key sets stay as they are.
    ///
    /// # Errors
    /// This variant never fails.
    #[cfg(feature = "admin")]
    #[expect(clippy::unnecessary_wraps, reason = "without the feature, it may fail")]
    pub(super) fn apply(self, mut spec: InstanceSpec) -> Result<InstanceSpec, String> {
        use std::net::SocketAddr;

        let has_metrics = self.metrics.unwrap_or(spec.metrics.is_some());
        let default = SocketAddr::new(DEFAULT_ADDRESS, 7000);
        let metrics = spec.metrics.filter(|_| has_metrics).or(has_metrics.then_some(default));
        spec.metrics = metrics.map(|address| {
            let ip = self.metrics_address.unwrap_or(address.ip());
            SocketAddr::new(ip, self.metrics_port.unwrap_or(address.port()))
        });
        let has_admin = self.is_admin_on().unwrap_or(spec.admin.is_some());
        let is_member = spec.ensemble.is_some();
        spec.admin = has_admin.then(|| self.admin_settings(spec.admin.take(), is_member));
        Ok(spec)
    }

    /// Returns the settings of the admin server. Settings that no key sets come from `port`, or
    /// have Apache's defaults.
    #[cfg(feature = "admin")]
    fn admin_settings(self, port: Option<AdminPort>, is_member: bool) -> AdminPort {
        use std::net::SocketAddr;
        use std::time::Duration;

        // Apache's server also starts without its admin server if it is a member of an ensemble.
        let is_optional = self.admin != Some(true) || is_member;
        let port = port.unwrap_or_else(|| AdminPort {
            is_optional,
            ..AdminPort::new(SocketAddr::new(DEFAULT_ADDRESS, 8080))
        });
        let ip = self.admin_address.unwrap_or(port.address.ip());
        let idle_timeout = self.idle_timeout_ms.map(Duration::from_millis);
        let snapshot_interval = self.snapshot_interval_ms.map(Duration::from_millis);
        AdminPort {
            address: SocketAddr::new(ip, self.admin_port.unwrap_or(port.address.port())),
            is_optional: port.is_optional,
            command_url: self.command_url.unwrap_or(port.command_url),
            idle_timeout: idle_timeout.unwrap_or(port.idle_timeout),
            snapshots: self.snapshots.unwrap_or(port.snapshots),
            snapshot_interval: snapshot_interval.unwrap_or(port.snapshot_interval),
        }
    }
}

/// Returns the note for an address that is not set.
fn local_only(key: &str, what: &str) -> String {
    format!(
        "{key}: not set, so {what} on {DEFAULT_ADDRESS} only; Apache ZooKeeper's default is all \
         addresses"
    )
}

#[cfg(test)]
mod tests {
    use crate::Config;

    #[cfg(feature = "admin")]
    #[test]
    fn admin_server_and_metrics_have_the_settings_of_the_file() {
        let base = "dataDir=/d\nclientPort=1\n";
        let spec = Config::parse("z", base).unwrap().into_spec();
        assert!(spec.admin.is_none() && spec.metrics.is_none());
        let lines = "admin.enableServer=true\nadmin.serverPort=81\nadmin.commandURL=/c\n\
                     admin.idleTimeout=7\nadmin.snapshot.enabled=false\n\
                     metricsProvider.className=\
                     org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n\
                     metricsProvider.httpHost=0.0.0.0\n";
        let spec = Config::parse("z", &format!("{base}{lines}")).unwrap().into_spec();
        let admin = spec.admin.unwrap();
        assert_eq!(admin.address.to_string(), "127.0.0.1:81");
        assert_eq!((&*admin.command_url, admin.snapshots), ("/c", false));
        assert_eq!(admin.idle_timeout.as_millis(), 7);
        assert_eq!(spec.metrics.unwrap().to_string(), "0.0.0.0:7000");
    }

    #[cfg(feature = "admin")]
    #[test]
    fn any_setting_for_the_admin_server_turns_the_admin_server_on() {
        let address = |lines: &str| {
            let text = format!("dataDir=/d\nclientPort=1\n{lines}");
            let admin = Config::parse("z", &text).unwrap().into_spec().admin;
            admin.map(|port| (port.address.to_string(), port.is_optional))
        };
        assert_eq!(address(""), None);
        assert_eq!(address("admin.serverPort=81"), Some(("127.0.0.1:81".to_owned(), true)));
        let elsewhere = Some(("0.0.0.0:8080".to_owned(), true));
        assert_eq!(address("admin.serverAddress=0.0.0.0"), elsewhere);
        assert_eq!(address("admin.httpVersion=11"), Some(("127.0.0.1:8080".to_owned(), true)));
        let required = Some(("127.0.0.1:81".to_owned(), false));
        assert_eq!(address("admin.enableServer=true\nadmin.serverPort=81"), required);
        assert_eq!(address("admin.serverPort=81\nadmin.enableServer=false"), None);
        // The name of the system property has no effect in a file, as with Apache's server.
        assert_eq!(address("zookeeper.admin.serverPort=81"), None);
    }

    /// Without this address, the admin server and the metrics provider listen on 127.0.0.1 only.
    #[cfg(feature = "admin")]
    #[test]
    fn missing_listen_address_causes_a_warning() {
        let notes = |lines: &str| {
            let text = format!("dataDir=/d\nclientPort=1\n{lines}");
            Config::parse("z", &text).unwrap().notes().to_vec()
        };
        let provider = "metricsProvider.className=\
                        org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n";
        assert_eq!(
            notes(&format!("admin.serverPort=81\n{provider}")),
            [
                "z: admin.serverAddress: not set, so the admin server listens on 127.0.0.1 only; \
                 Apache ZooKeeper's default is all addresses",
                "z: metricsProvider.httpHost: not set, so the metrics provider listens on \
                 127.0.0.1 only; Apache ZooKeeper's default is all addresses",
            ]
        );
        let set = "admin.serverAddress=127.0.0.1\nmetricsProvider.httpHost=127.0.0.1\n";
        assert!(notes(&format!("{set}{provider}")).is_empty());
        assert!(notes("admin.serverPort=81\nadmin.enableServer=false\n").is_empty());
    }

    #[cfg(feature = "admin")]
    #[test]
    fn admin_settings_without_a_zoo_cfg_line_stay_unchanged() {
        let here = "127.0.0.1:0".parse().unwrap();
        let spec = crate::InstanceSpec::new().admin(here).metrics(here);
        let spec = spec.zoo_cfg("admin.idleTimeout=7\nmetricsProvider.httpPort=9").unwrap();
        let admin = spec.admin.as_ref().unwrap();
        assert_eq!((admin.address, admin.idle_timeout.as_millis()), (here, 7));
        assert_eq!(spec.metrics.unwrap().to_string(), "127.0.0.1:9");
        let spec = spec.zoo_cfg("admin.enableServer=false").unwrap();
        assert!(spec.admin.is_none() && spec.metrics.is_some());
    }

    #[cfg(not(feature = "admin"))]
    #[test]
    fn admin_settings_require_the_cargo_feature_admin() {
        let parse = |line| Config::parse("z", &format!("dataDir=/d\nclientPort=1\n{line}"));
        let config = parse("admin.serverPort=81").unwrap();
        assert!(config.notes()[0].contains("built without the Cargo feature `admin`"));
        let error = parse("admin.enableServer=true").unwrap_err().to_string();
        assert!(error.contains("built without the `admin` Cargo feature"), "{error}");
    }

    #[test]
    fn unsupported_admin_and_metrics_settings_are_refused() {
        for (line, raw) in [
            ("admin.commandURL=commands", "must be a path that begins with /"),
            ("admin.commandURL=/", "must be a path that begins with /"),
            ("admin.forceHttps=true", "must be false: the admin server speaks plain HTTP only"),
            ("metricsProvider.className=org.example.Mine", "must be one of org.apache."),
        ] {
            let text = format!("dataDir=/d\nclientPort=1\n{line}");
            let error = Config::parse("z", &text).unwrap_err().to_string();
            assert!(error.contains(raw), "{error}");
        }
    }
}
