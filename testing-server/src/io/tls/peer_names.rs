//! Checks whether a server that connects to this one has a certificate for its host.
//!
//! This server knows only the address of the other one, and most certificates contain host names.
//! So it looks up the addresses of the hosts for which the certificate is valid. Apache's servers
//! look up the host name of the address instead, but the owner of an address decides what that
//! lookup returns.

use std::collections::BTreeSet;
use std::net::IpAddr;

use rustls::Error;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::task::JoinSet;
use znode::__private::tls_trust::{Trust, host_names};

use super::super::engine::Shared;
use super::super::known_addresses::KnownAddresses;
use super::super::listen_attempts::system_resolver;

/// The maximum number of host names in one certificate that are looked up.
const NAMES_MAX: usize = 16;

/// Returns the hosts of all servers in the newest configuration of the ensemble.
pub(super) fn members(shared: &Shared) -> Vec<String> {
    let engine = shared.lock();
    let Some(peer) = engine.core.peer.as_deref() else { return Vec::new() };
    let members = peer.state.quorums.last_seen().members.values();
    members.flat_map(|member| &member.addresses).map(|address| address.host.clone()).collect()
}

/// Checks that a trusted certificate belongs to the server that has connected from `peer`. The
/// certificate must be valid for that address, or for a host with that address. `members` contains
/// the hosts of the ensemble.
///
/// # Errors
/// The certificate is for other hosts.
pub(super) async fn check(
    trust: &Trust,
    certificate: &CertificateDer<'_>,
    issuers: &[CertificateDer<'_>],
    peer: IpAddr,
    members: Vec<String>,
    names: &KnownAddresses,
) -> Result<(), Error> {
    let checked = trust.check_name(certificate, issuers, &peer.into(), UnixTime::now());
    let Err(error) = checked else { return Ok(()) };
    // One name server that does not answer must not delay the lookups of other hosts.
    let mut lookups = JoinSet::new();
    for host in hosts(trust, certificate, issuers, members) {
        let names = names.clone();
        lookups.spawn(async move { names.has_address(&host, peer, system_resolver).await });
    }
    while let Some(has_address) = lookups.join_next().await {
        if matches!(has_address, Ok(true)) {
            return Ok(());
        }
    }
    Err(error)
}

/// Returns the hosts for which a certificate is valid: those in `members`, and those that the
/// certificate names. A server that is about to join is not in `members` yet. And a name with a
/// wildcard in the certificate cannot be looked up, but matches members.
fn hosts(
    trust: &Trust,
    certificate: &CertificateDer<'_>,
    issuers: &[CertificateDer<'_>],
    members: Vec<String>,
) -> BTreeSet<String> {
    let now = UnixTime::now();
    let is_valid = |host: &String| {
        let name = ServerName::try_from(&**host);
        name.is_ok_and(|name| trust.check_name(certificate, issuers, &name, now).is_ok())
    };
    let named = host_names(certificate).into_iter().take(NAMES_MAX);
    members.into_iter().chain(named).filter(is_valid).collect()
}

#[cfg(test)]
mod tests {
    use rustls::RootCertStore;
    use znode::__private::tls_store::read_trusted;

    use super::*;

    /// A certificate for `*.zk.example.org` and `other.example.org`.
    const WILDCARD: &str = "-----BEGIN CERTIFICATE-----
MIIBXDCCAQKgAwIBAgIBAzAKBggqhkjOPQQDAjANMQswCQYDVQQDDAJ6azAgFw0y
MDAxMDEwMDAwMDBaGA8yMTIwMDEwMTAwMDAwMFowDTELMAkGA1UEAwwCemswWTAT
BgcqhkjOPQIBBggqhkjOPQMBBwNCAAQ0f4M9WbRlZ4hNLuGyKL4epS95UffwVFou
D/DB08ucSgMsHph+9Bc/TdrvuNekvj0X6n4fxUZ/dh5mOIsAAzZco1EwTzAuBgNV
HREEJzAlghAqLnprLmV4YW1wbGUub3JnghFvdGhlci5leGFtcGxlLm9yZzAdBgNV
HQ4EFgQUGnjaB0qWteIPKDIeCHdeMTgrthEwCgYIKoZIzj0EAwIDSAAwRQIhAJ3N
GwcfcSsNjbRZkok3S4j9TgbevwSuQ650yCy2DNbnAiBPPrzCVpYZnMH2++F/+yhH
gpLM/ZcnSjO9VKmBS8f2mQ==
-----END CERTIFICATE-----
";

    #[test]
    fn certificate_with_a_wildcard_is_valid_for_the_members_that_it_matches() {
        let certificates = read_trusted(WILDCARD.as_bytes(), "").unwrap();
        let certificate = certificates[0].clone();
        let algorithms =
            znode::__private::tls_provider::choose().unwrap().signature_verification_algorithms;
        let trust = Trust::new(RootCertStore::empty(), certificates, true, algorithms).unwrap();
        let members = ["zk1.zk.example.org", "zk1.example.org", "10.0.0.1"].map(str::to_owned);
        let hosts: Vec<_> = hosts(&trust, &certificate, &[], members.into()).into_iter().collect();
        assert_eq!(hosts, ["other.example.org", "zk1.zk.example.org"]);
    }
}
