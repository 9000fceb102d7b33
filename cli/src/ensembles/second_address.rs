//! Servers that the user names although the command has some already: by `--connect` beside
//! `ZNODE_CONNECT`, or by the shell's `connect`.

use std::env;

use znode::__private::config_values::{AUTH, SASL_PASSWORD};
use znode::__private::{begins_with_scheme, ensemble_of, parse_later_list, values_of};
use znode::{ConnectConfig, ConnectString, Scheme};

use crate::failure::report;

/// Returns `named` with `tls://` if it names no scheme, and only `tls://` servers of `known`. Any
/// other text keeps its meaning, because scripts use it to reach other ensembles.
pub(crate) fn keep_tls(named: &str, known: Option<&ConnectString>) -> String {
    if let Some(known) = known
        && let Ok(secure) = parse_later_list(named, Scheme::Tls)
        && !has_scheme(&secure, Scheme::Tcp)
        && secure.hosts().iter().all(|host| known.hosts().contains(host))
    {
        return secure.to_string();
    }
    named.to_owned()
}

/// Returns whether a result of [`keep_tls`] means plain text without saying so, although `known`
/// uses TLS.
pub(crate) fn leaves_tls(named: &str, known: Option<&ConnectString>) -> bool {
    known.is_some_and(|known| has_scheme(known, Scheme::Tls)) && !begins_with_scheme(named)
}

/// Returns the servers of `ZNODE_CONNECT`. Beside `--connect`, that variable need not be valid.
pub(super) fn servers_of_environment() -> Option<ConnectString> {
    env::var("ZNODE_CONNECT").ok()?.parse().ok()
}

/// Warns if the environment is set up for TLS, but `--connect` sends its credentials without.
pub(super) fn warn_of_plain_credentials(config: &ConnectConfig) {
    let expects_tls = servers_of_environment().is_some_and(|known| has_scheme(&known, Scheme::Tls));
    if !expects_tls || !has_scheme(ensemble_of(config), Scheme::Tcp) {
        return;
    }

    let values = values_of(config);
    if let Some(setting) = [AUTH, SASL_PASSWORD].into_iter().find(|name| values.contains(name)) {
        report(&format!(
            "warning: ZNODE_CONNECT uses TLS, but --connect does not, so the login with {} goes \
             out in plain text; write tls:// before the servers, or unset the credentials",
            values.name(setting)
        ));
    }
}

fn has_scheme(servers: &ConnectString, scheme: Scheme) -> bool {
    servers.hosts().iter().any(|host| host.scheme() == scheme)
}
