//! Tests of elections with messages that arrive in any order.

use znode::__private::Random;

use super::*;
use crate::ensemble::quorum::QuorumConfig;
use crate::ensemble::quorum::text::parse;

const TIMES: ElectionTimes = ElectionTimes {
    finalize_wait: Duration::from_millis(200),
    notification_min: Duration::from_millis(200),
    notification_max: Duration::from_secs(60),
};

/// Several servers in an election, and the messages that have not arrived yet.
struct Ensemble {
    quorums: Quorums,
    servers: BTreeMap<Sid, Election>,
    leaders: BTreeMap<Sid, Sid>,
    mail: Vec<(Sid, Message)>,
    now: Moment,
}

fn vote(epoch: i64, zxid: i64, sid: i64) -> Vote {
    Vote { leader: Sid(sid), zxid: Zxid(zxid), peer_epoch: epoch }
}

impl Ensemble {
    fn new(members: &str) -> Self {
        let lines: String = members
            .split(' ')
            .map(|member| match member.split_once('o') {
                Some((sid, _)) => format!("server.{sid}=a:1:2:observer\n"),
                None => format!("server.{member}=a:1:2\n"),
            })
            .collect();
        let config = parse(&lines).unwrap();
        let servers = config.members.keys().map(|sid| (*sid, Election::new(*sid, TIMES)));
        Self {
            servers: servers.collect(),
            quorums: Quorums::new(config),
            leaders: BTreeMap::new(),
            mail: Vec::new(),
            now: Moment::START,
        }
    }

    fn look(&mut self, vote: Vote) {
        let sid = vote.leader;
        let vote = if self.quorums.is_voter(sid) { vote } else { Vote::NONE };
        let mut messages = Vec::new();
        self.leaders.remove(&sid);
        self.servers.get_mut(&sid).unwrap().look_for_leader(
            self.now,
            vote,
            &self.quorums,
            &mut messages,
        );
        self.mail.extend(messages.into_iter().map(|message| (sid, message)));
    }

    fn note(&mut self, sid: Sid, decided: Option<Sid>, messages: Vec<Message>) {
        if let Some(leader) = decided {
            self.leaders.insert(sid, leader);
            let observes = !self.quorums.is_voter(sid);
            if observes {
                self.servers.get_mut(&sid).unwrap().observe();
            }
        }
        self.mail.extend(messages.into_iter().map(|message| (sid, message)));
    }

    /// Delivers all messages, and also the replies to them. `random` determines their order.
    fn deliver(&mut self, random: &mut Random) {
        let mut delivered = 0;
        while !self.mail.is_empty() {
            delivered += 1;
            assert!(delivered < 10_000, "the servers exchange messages forever");
            let at = random.below(self.mail.len());
            // Messages on one connection stay in order.
            let (from, to) = (self.mail[at].0, self.mail[at].1.to);
            let first = |(sender, message): &(Sid, Message)| *sender == from && message.to == to;
            let at = self.mail.iter().position(first).unwrap();
            let (_, Message { ballot, .. }) = self.mail.remove(at);
            let mut messages = Vec::new();
            let Some(server) = self.servers.get_mut(&to) else { continue };
            let decided =
                server.on_notification(self.now, from, &ballot, &self.quorums, &mut messages);
            self.note(to, decided, messages);
        }
    }

    /// Delivers all messages. Then lets time pass until all servers have a leader.
    fn run(&mut self, seed: u64) {
        let mut random = Random::new(seed);
        for _ in 0..1000 {
            self.deliver(&mut random);
            let Some(next) = self.servers.values().map(Election::next_deadline).min() else {
                return;
            };
            if next == Moment::NEVER {
                return;
            }
            self.now = self.now.max(next);
            for sid in self.servers.keys().copied().collect::<Vec<_>>() {
                let mut messages = Vec::new();
                let server = self.servers.get_mut(&sid).unwrap();
                let decided = server.tick(self.now, &self.quorums, &mut messages);
                self.note(sid, decided, messages);
            }
            if self.leaders.len() == self.servers.len() {
                return;
            }
        }
        panic!("not all servers have a leader: {:?}", self.leaders);
    }

    fn leader_of_all(&self) -> Sid {
        let leader = *self.leaders.values().next().unwrap();
        assert!(self.leaders.values().all(|other| *other == leader), "{:?}", self.leaders);
        leader
    }
}

/// The order in which messages arrive does not affect the result.
#[test]
fn server_with_the_latest_data_wins_the_election() {
    for seed in 0..500 {
        let mut ensemble = Ensemble::new("1 2 3 4 5");
        for (epoch, zxid, sid) in [(1, 5, 1), (2, 3, 2), (1, 9, 3), (2, 4, 4), (2, 4, 5)] {
            ensemble.look(vote(epoch, zxid, sid));
        }
        ensemble.run(seed);
        assert_eq!(ensemble.leader_of_all(), Sid(5), "seed {seed}");
    }
}

#[test]
fn election_ends_at_once_when_all_servers_agree() {
    let mut ensemble = Ensemble::new("1 2 3");
    (1..=3).for_each(|sid| ensemble.look(vote(0, 0, sid)));
    ensemble.run(1);
    assert_eq!(ensemble.leader_of_all(), Sid(3));
    assert_eq!(ensemble.now, Moment::START, "no finalize wait");
}

/// The servers wait even if they already agree on a leader.
#[test]
fn election_waits_briefly_for_a_better_vote() {
    let mut ensemble = Ensemble::new("1 2 3");
    let absent = ensemble.servers.remove(&Sid(3)).unwrap();
    ensemble.look(vote(0, 0, 1));
    ensemble.look(vote(0, 0, 2));
    // Both servers agree on server 2 and wait. Their messages to the third server are lost.
    while let Some((from, message)) = ensemble.mail.pop() {
        let mut more = Vec::new();
        if let Some(server) = ensemble.servers.get_mut(&message.to) {
            let decided = server.on_notification(
                ensemble.now,
                from,
                &message.ballot,
                &ensemble.quorums,
                &mut more,
            );
            assert_eq!(decided, None);
            ensemble.note(message.to, None, more);
        }
    }
    ensemble.servers.insert(Sid(3), absent);
    ensemble.now += Duration::from_millis(100);
    ensemble.look(vote(0, 7, 3));
    ensemble.run(3);
    assert_eq!(ensemble.leader_of_all(), Sid(3));
}

/// Returns an election with three servers. The first two have voted for the same leader, and the
/// third has sent nothing. It is returned separately.
fn without_the_third() -> (Ensemble, Election) {
    let mut ensemble = Ensemble::new("1 2 3");
    let third = ensemble.servers.remove(&Sid(3)).unwrap();
    ensemble.look(vote(1, 5, 1));
    ensemble.look(vote(1, 5, 2));
    ensemble.deliver(&mut Random::new(1));
    (ensemble, third)
}

/// Without this behaviour, a new election after the crash of a leader would always wait for the
/// crashed server's vote.
#[test]
fn election_does_not_wait_for_a_server_that_crashed() {
    let (mut ensemble, _) = without_the_third();
    assert!(ensemble.leaders.is_empty(), "the third server may still vote");
    let quorums = &ensemble.quorums;
    for server in ensemble.servers.values_mut() {
        assert!(server.on_disconnected(Sid(3), quorums));
        assert!(!server.on_disconnected(Sid(3), quorums), "the caller reconnects only once");
        assert!(!server.on_disconnected(Sid(9), quorums), "unknown servers have no vote");
        let decided = server.on_dialed(ensemble.now, Sid(3), false, quorums);
        assert_eq!(decided, Some(Sid(2)));
    }
}

/// A process that is shutting down closes its connections one after the other. So another server
/// may still be able to connect to it for a moment.
#[test]
fn election_waits_briefly_for_a_server_that_closed_its_connection() {
    let (mut ensemble, _) = without_the_third();
    let (now, quorums) = (ensemble.now, &ensemble.quorums);
    for server in ensemble.servers.values_mut() {
        assert!(server.on_disconnected(Sid(3), quorums));
        assert_eq!(server.on_dialed(now, Sid(3), true, quorums), None);
        let moment = now + TIMES.finalize_wait / RECONNECTED_WAIT_DIVISOR;
        assert_eq!(server.next_deadline(), moment);
        assert_eq!(server.tick(moment, quorums, &mut Vec::new()), Some(Sid(2)));
    }
}

/// Servers that start at the same time may not be reachable yet when the first of them starts its
/// election. If two servers elected a leader without the third, the third could fail to connect to
/// this leader.
#[test]
fn election_waits_for_a_server_that_was_never_connected() {
    let (mut ensemble, third) = without_the_third();
    for server in ensemble.servers.values_mut() {
        let decided = server.on_dialed(ensemble.now, Sid(3), false, &ensemble.quorums);
        assert_eq!(decided, None);
    }
    ensemble.servers.insert(Sid(3), third);
    ensemble.look(vote(1, 5, 3));
    ensemble.deliver(&mut Random::new(1));
    assert_eq!(ensemble.leader_of_all(), Sid(3));
}

/// The third server may start at the same time as the other two.
#[test]
fn restarted_server_waits_for_servers_that_crashed_before_its_restart() {
    let (mut ensemble, _) = without_the_third();
    let (now, quorums) = (ensemble.now, &ensemble.quorums);
    for server in ensemble.servers.values_mut() {
        server.on_disconnected(Sid(3), quorums);
        server.forget_disconnects();
        assert_eq!(server.on_dialed(now, Sid(3), false, quorums), None);
        assert!(server.next_deadline() > now, "the third server may start soon");
    }
}

/// If the connection to a server broke but the server still runs, the election waits for its vote
/// as for that of any other server.
#[test]
fn election_waits_for_a_server_that_has_reconnected() {
    let mut ensemble = Ensemble::new("1 2 3");
    let lost = ensemble.servers.remove(&Sid(3)).unwrap();
    ensemble.look(vote(1, 5, 1));
    let first = ensemble.servers.get_mut(&Sid(1)).unwrap();
    assert!(first.on_disconnected(Sid(3), &ensemble.quorums));
    for is_there in [false, true] {
        let decided = first.on_dialed(ensemble.now, Sid(3), is_there, &ensemble.quorums);
        assert_eq!(decided, None, "one vote is not a quorum");
    }
    ensemble.look(vote(1, 7, 2));
    ensemble.deliver(&mut Random::new(1));
    assert!(ensemble.leaders.is_empty());
    ensemble.servers.insert(Sid(3), lost);
    ensemble.look(vote(1, 9, 3));
    ensemble.run(3);
    assert_eq!(ensemble.leader_of_all(), Sid(3));
}

/// Apache's issue ZOOKEEPER-1732.
#[test]
fn restarted_server_follows_the_current_leader() {
    for seed in 0..200 {
        let mut ensemble = Ensemble::new("1 2 3");
        (1..=3).for_each(|sid| ensemble.look(vote(0, 0, sid)));
        ensemble.run(seed);
        // The other servers have a leader from a later round, in an epoch that this server does not
        // know.
        for server in ensemble.servers.values_mut() {
            server.set_epoch(7);
        }
        let times = TIMES;
        ensemble.servers.insert(Sid(1), Election::new(Sid(1), times));
        ensemble.look(vote(0, 99, 1));
        ensemble.run(seed);
        assert_eq!(ensemble.leader_of_all(), Sid(3), "seed {seed}");
    }
}

/// Apache's issue ZOOKEEPER-2959.
#[test]
fn votes_of_observers_are_ignored() {
    for seed in 0..200 {
        let mut ensemble = Ensemble::new("1 2 3o 4");
        for sid in [1, 2, 3, 4] {
            ensemble.look(vote(0, sid, sid));
        }
        ensemble.run(seed);
        assert_eq!(ensemble.leader_of_all(), Sid(4), "seed {seed}");
        assert_eq!(ensemble.servers[&Sid(3)].current().state, ServerState::Observing);
    }
    let mut lonely = Ensemble::new("1 2 3o");
    lonely.servers.remove(&Sid(2));
    lonely.look(vote(0, 0, 1));
    lonely.look(vote(0, 0, 3));
    for _ in 0..20 {
        while let Some((from, message)) = lonely.mail.pop() {
            let mut more = Vec::new();
            if let Some(server) = lonely.servers.get_mut(&message.to) {
                let quorums = &lonely.quorums;
                assert_eq!(
                    server.on_notification(lonely.now, from, &message.ballot, quorums, &mut more),
                    None
                );
                lonely.note(message.to, None, more);
            }
        }
        lonely.now += Duration::from_secs(1);
        for server in lonely.servers.values_mut() {
            assert_eq!(server.tick(lonely.now, &lonely.quorums, &mut Vec::new()), None);
        }
    }
}

/// Apache's issue ZOOKEEPER-261.
#[test]
fn vote_of_a_server_without_its_data_is_ignored() {
    let mut ensemble = Ensemble::new("1 2 3");
    ensemble.servers.remove(&Sid(3));
    ensemble.look(vote(1, 5, 1));
    let lost = Vote { zxid: UNTRUSTED, ..vote(1, 0, 2) };
    ensemble.look(lost);
    for _ in 0..10 {
        while let Some((from, message)) = ensemble.mail.pop() {
            let mut more = Vec::new();
            if let Some(server) = ensemble.servers.get_mut(&message.to) {
                let quorums = &ensemble.quorums;
                let decided =
                    server.on_notification(ensemble.now, from, &message.ballot, quorums, &mut more);
                assert_eq!(decided, None);
                ensemble.note(message.to, None, more);
            }
        }
        ensemble.now += Duration::from_secs(1);
        for server in ensemble.servers.values_mut() {
            assert_eq!(server.tick(ensemble.now, &ensemble.quorums, &mut Vec::new()), None);
        }
    }
}

#[test]
fn leader_that_has_lost_its_data_is_not_elected_again() {
    let quorums = Ensemble::new("1 2 3").quorums;
    for (last, leads) in [(Zxid(30), Some(Sid(3))), (UNTRUSTED, None)] {
        let mut server = Election::new(Sid(3), TIMES);
        let own = Vote { zxid: last, ..vote(3, 0, 3) };
        server.look_for_leader(Moment::START, own, &quorums, &mut Vec::new());
        // The followers have not noticed its absence yet, and they are also in their first round.
        let (vote, state) = (vote(3, 30, 3), ServerState::Following);
        let follows = Ballot { vote, round: 1, state, has_legacy_format: false };
        let mut receive = |from| {
            server.on_notification(Moment::START, Sid(from), &follows, &quorums, &mut Vec::new())
        };
        assert_eq!(receive(1).or_else(|| receive(2)), leads, "{last}");
    }
}

/// A leader gives up if no quorum is about to follow it. Apache's servers close their connections
/// for elections during a reconfiguration, and then follow the leader that it has determined.
#[test]
fn broken_connection_is_no_vote_against_a_leader_after_a_reconfiguration() {
    let (mut ensemble, _) = without_the_third();
    let quorums = &ensemble.quorums;
    let leader = ensemble.servers.get_mut(&Sid(2)).unwrap();
    assert!(leader.tick(ensemble.now + TIMES.finalize_wait, quorums, &mut Vec::new()).is_some());
    assert!(leader.supports_leader(Sid(1)) && !leader.supports_leader(Sid(3)));
    leader.on_disconnected(Sid(1), quorums);
    assert!(!leader.supports_leader(Sid(1)));

    leader.designate(vote(1, 5, 2), quorums);
    assert!(leader.supports_leader(Sid(1)) && leader.supports_leader(Sid(3)));
    let other = Ballot { vote: vote(1, 5, 3), ..leader.current() };
    leader.on_notification(ensemble.now, Sid(3), &other, quorums, &mut Vec::new());
    assert!(leader.supports_leader(Sid(1)) && !leader.supports_leader(Sid(3)));
}

/// Apache's issue ZOOKEEPER-3537.
#[test]
fn leader_must_confirm_that_it_leads() {
    let mut ensemble = Ensemble::new("1 2 3 4 5");
    ensemble.look(vote(0, 0, 1));
    ensemble.mail.clear();
    let follows = |round| Ballot {
        vote: vote(3, 30, 5),
        round,
        state: ServerState::Following,
        has_legacy_format: false,
    };
    let quorums = ensemble.quorums.clone();
    let server = ensemble.servers.get_mut(&Sid(1)).unwrap();
    let mut receive = |from: i64, ballot: Ballot| {
        server.on_notification(Moment::START, Sid(from), &ballot, &quorums, &mut Vec::new())
    };
    for from in [2, 3, 4] {
        assert_eq!(receive(from, follows(9)), None);
    }
    let leads = Ballot { state: ServerState::Leading, ..follows(8) };
    assert_eq!(receive(5, leads), Some(Sid(5)));
}

#[test]
fn higher_election_round_discards_votes_from_earlier_rounds() {
    let mut ensemble = Ensemble::new("1 2 3");
    ensemble.look(vote(0, 0, 3));
    ensemble.look(vote(0, 0, 3));
    ensemble.look(vote(0, 5, 1));
    assert_eq!(ensemble.servers[&Sid(3)].round(), 2);
    ensemble.look(vote(0, 0, 2));
    ensemble.run(11);
    assert_eq!(ensemble.leader_of_all(), Sid(1));
    assert!(ensemble.servers.values().all(|server| server.round() == 2));
}

#[test]
fn late_server_receives_votes_without_delay() {
    let mut ensemble = Ensemble::new("1 2 3");
    let late = ensemble.servers.remove(&Sid(3)).unwrap();
    // The second server is silent, and the third has not noticed this yet.
    ensemble.servers.remove(&Sid(2)).unwrap();
    ensemble.look(vote(2, 9, 1));
    let patience = ensemble.now + Duration::from_secs(20);
    while ensemble.now < patience {
        ensemble.now = ensemble.servers[&Sid(1)].next_deadline();
        let mut messages = Vec::new();
        let looking = ensemble.servers.get_mut(&Sid(1)).unwrap();
        assert_eq!(looking.tick(ensemble.now, &ensemble.quorums, &mut messages), None);
    }
    ensemble.mail.clear();
    // By now, the first server repeats its notifications only rarely.
    ensemble.servers.insert(Sid(3), late);
    let began = ensemble.now;
    ensemble.look(vote(1, 5, 3));
    ensemble.run(1);
    assert_eq!(ensemble.leader_of_all(), Sid(1));
    assert_eq!(ensemble.now, began + TIMES.finalize_wait);
}

#[test]
fn joining_server_does_not_delay_the_election() {
    let mut ensemble = Ensemble::new("1 2 3");
    let two = |pair: [i64; 2], version| {
        let lines = pair.map(|sid| format!("server.{sid}=a:1:2\n")).concat();
        parse(&format!("{lines}version={version}")).unwrap()
    };
    ensemble.quorums = Quorums::new(two([1, 3], 1));
    assert!(ensemble.quorums.record_proposed(two([2, 3], 2)));
    // The second server becomes a voter when the configuration is committed. It has looked for a
    // leader before without success.
    let nobody = Vote { leader: Sid(i64::MIN), ..vote(1, 9, 0) };
    for _ in 0..3 {
        let second = ensemble.servers.get_mut(&Sid(2)).unwrap();
        second.look_for_leader(ensemble.now, nobody, &ensemble.quorums, &mut Vec::new());
    }
    ensemble.look(vote(1, 9, 1));
    ensemble.look(vote(1, 9, 3));
    ensemble.run(5);
    assert_eq!(ensemble.leader_of_all(), Sid(3));
}

/// Before a server crashed, each of the joining servers has received a different election round
/// from it. The joining servers then send these rounds to each other.
#[test]
fn joining_servers_do_not_increase_the_election_round_forever() {
    for seed in 0..200 {
        let mut ensemble = Ensemble::new("1 2 3 4 5");
        let of = |sids: &[i64], version| {
            let lines: String = sids.iter().map(|sid| format!("server.{sid}=a:1:2\n")).collect();
            parse(&format!("{lines}version={version}")).unwrap()
        };
        ensemble.quorums = Quorums::new(of(&[1, 3], 1));
        assert!(ensemble.quorums.record_proposed(of(&[1, 2, 3, 4, 5], 2)));
        // These servers become voters when the configuration is committed.
        let nobody = Vote { leader: Sid(i64::MIN), ..vote(1, 9, 0) };
        for sid in [2, 4, 5].map(Sid) {
            let joiner = ensemble.servers.get_mut(&sid).unwrap();
            joiner.look_for_leader(ensemble.now, nobody, &ensemble.quorums, &mut Vec::new());
        }
        for (round, receiver) in [(1, None), (2, Some(2)), (3, Some(4)), (4, Some(5))] {
            let before = ensemble.mail.len();
            ensemble.look(vote(1, 9, 3));
            let last = ensemble.mail.split_off(before);
            let receiver = receiver.map(Sid);
            let received = last.into_iter().filter(|(_, message)| Some(message.to) == receiver);
            ensemble.mail.extend(received);
            assert_eq!(ensemble.servers[&Sid(3)].round(), round);
        }
        let dead = [1, 3].map(|sid| (Sid(sid), ensemble.servers.remove(&Sid(sid)).unwrap()));
        let mut order = Random::new(seed);
        ensemble.deliver(&mut order);
        // The crashed server restarts.
        ensemble.servers.extend(dead);
        ensemble.look(vote(1, 9, 1));
        ensemble.look(vote(1, 9, 3));
        ensemble.run(seed);
        assert_eq!(ensemble.leader_of_all(), Sid(3), "seed {seed}");
    }
}

/// Both servers were removed from the ensemble while one of them was not available. This server
/// still asks the other for its vote.
#[test]
fn two_removed_servers_do_not_elect_each_other() {
    let mut ensemble = Ensemble::new("1 2 3 4 5");
    for gone in [1, 2, 3] {
        ensemble.servers.remove(&Sid(gone));
    }
    ensemble.look(vote(1, 5, 4));
    ensemble.look(vote(1, 5, 5));
    let lines = [1, 2, 3].map(|sid| format!("server.{sid}=a:1:2\n")).concat();
    ensemble.quorums = Quorums::new(parse(&lines).unwrap());
    ensemble.deliver(&mut Random::new(1));
    assert!(ensemble.leaders.is_empty());
}

#[test]
fn vote_with_an_election_round_above_the_maximum_is_ignored() {
    let mut ensemble = Ensemble::new("1 2 3");
    ensemble.look(vote(0, 0, 1));
    let quorums = ensemble.quorums.clone();
    let server = ensemble.servers.get_mut(&Sid(1)).unwrap();
    let state = ServerState::Looking;
    let last = Ballot { vote: vote(0, 9, 2), round: i64::MAX, state, has_legacy_format: false };
    server.on_notification(Moment::START, Sid(2), &last, &quorums, &mut Vec::new());
    assert_eq!(server.round(), 1);
    ensemble.look(vote(0, 0, 1));
    assert_eq!(ensemble.servers[&Sid(1)].round(), 2);
}

/// The observer hears different votes, in the same round or in different rounds.
#[test]
fn observer_between_two_separated_voters_stops_sending() {
    for rounds in 1..=2 {
        let mut ensemble = Ensemble::new("1o 2 3");
        (0..rounds).for_each(|_| ensemble.look(vote(1, 30, 2)));
        ensemble.look(vote(1, 31, 3));
        // The votes of the two voters do not reach each other.
        ensemble.mail.clear();
        ensemble.look(vote(0, 0, 1));
        ensemble.deliver(&mut Random::new(1));
        assert!(ensemble.leaders.is_empty());
    }
}

/// Only the joining server knows the proposed configuration in which it votes. It has adopted the
/// later round of another voter.
#[test]
fn voter_and_joining_server_stop_replying_to_each_other() {
    let (voter, joiner) = (Sid(1), Sid(4));
    let mut voters = Ensemble::new("1 2 3");
    voters.look(vote(1, 30, 1));

    let mut joining = Ensemble::new("1 2 3 4");
    let proposed = QuorumConfig { version: Zxid(1), ..joining.quorums.committed.clone() };
    joining.quorums = voters.quorums.clone();
    assert!(joining.quorums.record_proposed(proposed));
    joining.look(vote(1, 30, 4));

    let reply_to = |ensemble: &mut Ensemble, from, to, ballot| {
        let mut messages = Vec::new();
        let server = ensemble.servers.get_mut(&to).unwrap();
        server.on_notification(ensemble.now, from, &ballot, &ensemble.quorums, &mut messages);
        messages.into_iter().find(|message| message.to == from).map(|message| message.ballot)
    };
    let state = ServerState::Looking;
    let later = Ballot { vote: vote(1, 31, 2), round: 2, state, has_legacy_format: false };
    let adopted = reply_to(&mut joining, Sid(2), joiner, later).unwrap();

    let exchange = std::iter::successors(Some(adopted), |ballot| {
        let reply = reply_to(&mut voters, joiner, voter, *ballot)?;
        reply_to(&mut joining, voter, joiner, reply)
    });
    assert!(exchange.take(10).count() < 10);
}
