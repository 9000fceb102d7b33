//! Determines how a supervisor opens its next session: with the options of the first session, and
//! the servers and identities that the previous session knew.

use std::time::Duration;

use super::identities::Identities;
use crate::client::Client;
use crate::connect::options::ConnectOptions;
use crate::hosts::connect_string::{ConnectString, HostPort};

/// The options, identities and servers with which a supervisor opens its next session.
#[derive(Debug)]
pub(super) struct NextSession {
    options: ConnectOptions,
    pub(super) identities: Identities,
    configured: ConnectString,
    /// The servers that the previous session knew, if the list of the connect string was replaced.
    known: Option<Vec<HostPort>>,
    /// The number of failed attempts to open a session since the previous session has ended, or
    /// since the list of servers was replaced.
    failed: u32,
}

impl NextSession {
    pub(super) fn new(options: ConnectOptions, configured: ConnectString) -> Self {
        let identities = Identities::new(options.auth.clone());
        Self { options, identities, configured, known: None, failed: 0 }
    }

    /// Adopts the servers and identities that were replaced in the session of `last`, before or
    /// after its end. If that session has ended, the next one replaces it.
    pub(super) fn learn(&mut self, last: &Client) {
        if last.shared().ending().is_some() {
            self.options.prepare_next(last);
        }
        if let Some(hosts) = last.shared().hosts()
            && self.known.as_ref() != Some(&hosts)
        {
            self.known = Some(hosts);
            // The next attempt uses the new list.
            self.failed = 0;
        }
        for (scheme, new) in last.shared().handover.take_replacements() {
            self.identities.replace((scheme, new.auth), &new.added);
        }
    }

    /// Adopts what the session of `client` has learned about the servers, and returns the backoff
    /// that it asks for.
    pub(super) fn inherit_history(&mut self, client: &Client) -> Duration {
        self.options.history = client.shared().handover.history();
        self.options.history.backoff
    }

    pub(super) fn options(&self) -> ConnectOptions {
        let mut options = self.options.clone();
        options.auth = self.identities.all().to_vec();
        options
    }

    /// Returns the servers for the next attempt: the servers that the previous session knew, but in
    /// every second attempt those of the connect string. Either list may be out of date, because
    /// all members of an ensemble may have been replaced, or all addresses behind a name.
    pub(super) fn ensemble(&self) -> ConnectString {
        match &self.known {
            Some(known) if self.tries_known() => self.configured.with_hosts(known.clone()),
            _ => self.configured.clone(),
        }
    }

    pub(super) fn failed(&mut self) {
        self.failed = self.failed.saturating_add(1);
    }

    pub(super) fn opened(&mut self) {
        if !self.tries_known() {
            self.known = None;
        }
        self.failed = 0;
    }

    fn tries_known(&self) -> bool {
        self.failed.is_multiple_of(2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(next: &NextSession) -> String {
        let hosts: Vec<_> = next.ensemble().hosts().iter().map(ToString::to_string).collect();
        format!("{}{}", hosts.join(","), next.ensemble().chroot())
    }

    #[test]
    fn supervisor_alternates_between_latest_and_configured_servers() {
        let configured = "old1,old2/app".parse().unwrap();
        let mut next = NextSession::new(ConnectOptions::new(), configured);
        assert_eq!(hosts(&next), "old1:2181,old2:2181/app");
        next.known = Some(vec![HostPort::new("new", 1)]);
        assert_eq!(hosts(&next), "new:1/app");
        next.failed();
        assert_eq!(hosts(&next), "old1:2181,old2:2181/app");
        next.failed();
        assert_eq!(hosts(&next), "new:1/app");
        next.opened();
        assert_eq!(hosts(&next), "new:1/app", "the next session begins where this one was opened");
        next.failed();
        next.opened();
        assert_eq!(hosts(&next), "old1:2181,old2:2181/app");
    }
}
