//! The servers that have not replied in time. The session tries all other servers before them.
//!
//! A frozen server accepts a connection, and reads the handshake when it continues. That moves the
//! session back to this server, which then executes the requests of the previous connection.

use crate::hosts::connect_string::HostPort;
use crate::hosts::{Attempt, HostProvider};

/// Each postponed server, with the number of attempts at other servers that come before it.
#[derive(Debug, Clone, Default)]
pub(super) struct Postponed(Vec<(HostPort, usize)>);

impl Postponed {
    /// Postpones one of `host_count` servers, unless it is the only one.
    pub(super) fn add(&mut self, host: &HostPort, host_count: usize) {
        self.0.retain(|(other, _)| other != host);
        if host_count > 1 {
            self.0.push((host.clone(), host_count - 1));
        }
    }

    /// Forgets all servers, because one has confirmed the session.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Returns the next attempt of `hosts` whose server is not postponed, or the last one of a
    /// round if all are.
    pub(super) fn next(&mut self, hosts: &mut dyn HostProvider) -> Attempt {
        let mut attempt = hosts.next();
        for _ in 1..hosts.size() {
            let is_postponed = self.0.iter().any(|(host, _)| *host == attempt.host);
            if !is_postponed {
                break;
            }

            // Skipping a server must not skip the provider's backoff, so the longest delay counts.
            let following = hosts.next();
            attempt = Attempt { host: following.host, pause: following.pause.max(attempt.pause) };
        }

        for (_, attempts_before) in &mut self.0 {
            *attempts_before -= 1;
        }
        self.0.retain(|(_, attempts_before)| *attempts_before > 0);
        attempt
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hosts::NearestFirst;

    #[test]
    fn postponed_server_is_tried_after_all_others() {
        let hosts: Vec<_> = (1..4).map(|port| HostPort::new("zk", port)).collect();
        let mut provider = NearestFirst::new(hosts.clone(), vec![hosts[0].clone()], 1);
        let mut postponed = Postponed::default();
        postponed.add(&hosts[0], hosts.len());
        let [first, second, third] = [(); 3].map(|()| postponed.next(&mut provider).host.port());
        assert_eq!((first + second, third), (2 + 3, 1));
    }
}
