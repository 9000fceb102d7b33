//! Tests of the liveness probes by which a session decides to leave a silent server.

use super::*;

const MS: Duration = Duration::from_millis(1);

/// Returns a connected session with a timeout of 30 s, its server, and the other servers.
fn probing(servers: u16) -> (Pair, HostPort, Vec<HostPort>) {
    let hosts: Vec<_> = (1..=servers).map(|port| HostPort::new("zk", port)).collect();
    let mut pair = Pair::new(Config { hosts: ring(1..servers + 1), ..config() });
    pair.session.leave_silent_server(&hosts);
    pair.step(Input::Connected);
    pair.greet(7, 30_000);
    pair.inbox.clear();
    pair.log();
    let own = pair.session.host().clone();
    let others = hosts.into_iter().filter(|host| *host != own).collect();
    (pair, own, others)
}

impl Pair {
    fn reply_to_probe(&mut self, host: &HostPort, is_leader: bool) {
        self.session.handle_liveness_reply(self.now, host, is_leader);
    }

    /// Waits until the session probes or disconnects, and returns the milliseconds until then.
    fn until_next_probe(&mut self) -> u128 {
        let began = self.now;
        while self.log.is_empty() {
            self.wait(MS);
        }
        self.now.since(began).as_millis()
    }
}

#[test]
fn silent_server_is_left_once_another_one_leads() {
    let (mut pair, own, others) = probing(3);
    pair.submit(OpCode::SetData, "write");
    assert_eq!(
        (pair.until_next_probe(), pair.log()),
        (1000, vec![format!("liveness probe {own}")])
    );
    assert_eq!((pair.until_next_probe(), pair.log().len()), (750, 3));
    pair.reply_to_probe(&others[0], false);
    assert_eq!((pair.until_next_probe(), pair.log().len()), (500, 3));
    assert_eq!((pair.until_next_probe(), pair.log().len()), (1000, 3));
    pair.reply_to_probe(&others[1], true);
    pair.wait(100 * MS);
    let log = pair.log();
    assert_eq!(log[..3], ["disconnect", "state Suspect", "write failed sent ConnectionLoss"]);
    assert!(log[3].starts_with("connect") && log[3] != format!("connect {own}"), "{log:?}");
}

#[test]
fn server_that_replies_is_kept_and_probed_less_often() {
    let (mut pair, own, _) = probing(3);
    pair.submit(OpCode::SetData, "write");
    let delays = [(); 5].map(|()| {
        let delay = pair.until_next_probe();
        assert_eq!(pair.log(), [format!("liveness probe {own}")]);
        pair.reply_to_probe(&own, false);
        delay
    });
    assert_eq!(delays, [1000, 500, 1000, 2000, 4000]);
}

/// A follower replies until it gives up its frozen leader, which the session then tries.
#[test]
fn replies_of_one_server_do_not_delay_the_probe_of_the_next() {
    let (mut pair, own, _) = probing(3);
    pair.submit(OpCode::SetData, "write");
    for _ in 0..5 {
        pair.until_next_probe();
        pair.log();
        pair.reply_to_probe(&own, false);
    }
    pair.step(Input::Broken);
    pair.step(Input::Connected);
    pair.log();
    assert_eq!(pair.until_next_probe(), 1000);
    assert_eq!(pair.log(), [format!("liveness probe {}", pair.session.host())]);
}

#[test]
fn late_reply_or_any_bytes_from_its_own_server_outweigh_the_leader() {
    let signs_of_life: [fn(&mut Pair, &HostPort); 2] =
        [|pair, own| pair.reply_to_probe(own, false), |pair, _| pair.step(Input::Arriving(Xid(1)))];
    for sign_of_life in signs_of_life {
        let (mut pair, own, others) = probing(3);
        pair.submit(OpCode::SetData, "write");
        pair.wait(1900 * MS);
        pair.reply_to_probe(&others[0], true);
        sign_of_life(&mut pair, &own);
        pair.log();
        pair.until_next_probe();
        assert_eq!(pair.log(), [format!("liveness probe {own}")]);
    }
}

#[test]
fn idle_session_notices_a_silence_after_a_ping() {
    let (mut pair, ..) = probing(3);
    assert_eq!(pair.until_next_probe(), 3000);
    assert_eq!(pair.requests(), [(Xid::PING.0, OpCode::Ping)]);
}

#[test]
fn attempt_at_a_silent_server_is_given_up_only_if_another_one_leads() {
    let (mut pair, own, _) = probing(3);
    pair.step(Input::Broken);
    pair.step(Input::Connected);
    pair.wait(5000 * MS);
    assert!(!pair.log().contains(&"disconnect".to_owned()));
    pair.reply_to_probe(&own, true);
    pair.wait(100 * MS);
    assert_eq!(pair.log()[0], "disconnect");
}

#[test]
fn session_with_one_server_probes_nothing_until_its_list_grows() {
    let (mut pair, own, _) = probing(1);
    pair.submit(OpCode::SetData, "write");
    pair.wait(9000 * MS);
    assert_eq!((pair.log(), pair.requests()), (vec![], vec![(1, OpCode::SetData)]));
    pair.step(Input::UpdateHosts(vec![own.clone(), HostPort::new("zk", 2)]));
    pair.until_next_probe();
    assert_eq!(pair.log(), [format!("liveness probe {own}")]);
}

#[test]
fn server_that_is_silent_during_the_login_is_probed() {
    let mut pair = Pair::new(Config { hosts: ring(1..3), ..sasl::polite() });
    pair.session.leave_silent_server(&[HostPort::new("zk", 1), HostPort::new("zk", 2)]);
    pair.shake_hands(7);
    pair.log();

    let own = pair.session.host().clone();
    pair.until_next_probe();
    assert_eq!(pair.log()[0], format!("liveness probe {own}"));
}
