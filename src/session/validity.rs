//! Computes until when the leader certainly keeps a session, as far as the client can prove it.

use std::collections::VecDeque;
use std::time::Duration;

use crate::types::moment::Moment;

/// How many answered packets are remembered at most in the time of one session timeout. Packets in
/// between are ignored.
const PACKETS_PER_TIMEOUT: u32 = 64;

/// The maximum number of answered packets that are remembered: those of two session timeouts. Older
/// packets prove nothing about whether the session still exists.
const PACKETS_MAX: usize = 128;

/// Computes until when the leader certainly keeps a session.
///
/// # What the servers do
/// Only the leader ends a silent session: it does so a session timeout after it was last informed
/// that the client is alive, rounded up to a full tick (the `tickTime` of the servers). A follower
/// answers pings and reads by itself. It reports to the leader which clients are alive only when it
/// answers the leader's own pings, which are sent every half tick. A write that it passes on to the
/// leader does not prolong the session.
///
/// So an answered ping proves nothing about the leader, and one committed write proves too little.
/// Suppose that packets from the leader to the follower are delayed. Then the follower has no ping
/// to answer, but the client's write still reaches the leader. The leader commits it, and ends the
/// session a moment later. The answer arrives when the link recovers, and by then another client
/// has the lock.
///
/// # What two writes prove
/// Write `A` was committed, and its answer had arrived before write `B` was sent; `B` was committed
/// as well. Let `P` be a packet of this client that had been answered half a tick before `A` was
/// sent. Then the session lives at least until `P` was sent plus the session timeout:
///
/// 1. At most half a tick before the leader committed `A`, it sent a ping. That was after the
///    follower had answered `P`, so the follower's answer to this ping reports the session.
/// 2. The link keeps the order of packets. So the follower answered this ping before it learnt that
///    `A` was committed, and before it passed `B` on.
/// 3. So the report reached the leader before `B` did. The leader accepted `B`, which it does not
///    if the session has ended: the report came in time, and prolonged the session.
///
/// A new leader gives every session its full timeout, counted from when a quorum follows it. If it
/// is elected after `A` was committed, the quorum follows it only after `A` was sent, because some
/// server of that quorum has acknowledged `A` to the previous leader before.
///
/// # What a handshake proves
/// The leader creates a session by a transaction, so a new session lives for a timeout from then
/// on. It also takes part when a client resumes a session on another server. But a leader that was
/// replaced without noticing it may confirm the session, too: such a handshake counts once a write
/// behind it is committed. All of this is about one connection, because a server closes its
/// clients' connections when it leaves its leader.
#[derive(Debug)]
pub(super) struct Validity {
    /// The `tickTime` of the servers, if the user has set it.
    tick: Option<Duration>,
    /// The shortest session timeout that was granted so far. A new leader may use any of them
    /// again.
    timeout: Duration,
    /// The minimum time between two packets that are remembered.
    spacing: Duration,
    /// When the connect request of the present connection was sent.
    handshake_sent_at: Moment,
    /// Packets that were answered on the present connection, the newest last.
    packets: VecDeque<Packet>,
    /// When the next answered packet will be remembered.
    next_packet: Moment,
    /// The packet that the next committed write proves something about.
    reported: Option<Reported>,
    until: Moment,
}

#[derive(Debug, Clone, Copy)]
struct Packet {
    sent_at: Moment,
    answered_at: Moment,
}

/// The newest packet of the client that its server has certainly reported to the leader. The
/// session lives for its timeout from when this packet was sent, if the leader accepts another
/// write of the session after that.
#[derive(Debug, Clone, Copy)]
struct Reported {
    sent_at: Moment,
    /// The number of the first request that was sent after the report. A committed write from this
    /// one on proves that the leader has kept the session.
    proven_by: u64,
}

/// A committed write of this session, and its position among the requests.
#[derive(Debug, Clone, Copy)]
pub(super) struct Committed {
    pub(super) sent_at: Moment,
    /// The number of requests that were sent before the write.
    pub(super) number: u64,
    /// The number of requests that were sent before the answer to the write arrived.
    pub(super) sent: u64,
}

impl Validity {
    pub(super) fn new(tick: Option<Duration>) -> Self {
        Self {
            tick,
            timeout: Duration::MAX,
            spacing: Duration::ZERO,
            handshake_sent_at: Moment::START,
            packets: VecDeque::new(),
            next_packet: Moment::START,
            reported: None,
            until: Moment::START,
        }
    }

    /// Returns the time until which the leader certainly keeps the session. The session may live
    /// longer.
    pub(super) fn until(&self) -> Moment {
        self.until
    }

    /// Records that a server has confirmed the session on a new connection; a read-only server does
    /// not count. `sent_at` is when the connect request was sent. `is_new` says whether this
    /// request has created the session. `sent` is the number of requests that were sent in the
    /// session so far.
    ///
    /// Answers of earlier servers do not count any more, because those servers may never have
    /// reported them to the leader.
    pub(super) fn confirmed(
        &mut self,
        sent_at: Moment,
        timeout: Duration,
        is_new: bool,
        sent: u64,
    ) {
        self.timeout = if is_new { timeout } else { self.timeout.min(timeout) };
        self.spacing = timeout / PACKETS_PER_TIMEOUT;
        self.handshake_sent_at = sent_at;
        self.packets.clear();
        self.next_packet = Moment::START;
        self.reported = Some(Reported { sent_at, proven_by: sent });
        let until = sent_at + self.timeout;
        // A shorter timeout holds from now on.
        self.until = if is_new { until } else { self.until.min(until) };
    }

    /// Records that the server has answered a packet that was sent at `sent_at`.
    #[inline]
    pub(super) fn answered(&mut self, now: Moment, sent_at: Moment) {
        if now >= self.next_packet {
            self.next_packet = now + self.spacing;
            if self.packets.len() == PACKETS_MAX {
                self.packets.pop_front();
            }
            self.packets.push_back(Packet { sent_at, answered_at: now });
        }
    }

    /// Records that a write of this session was committed.
    pub(super) fn committed(&mut self, write: Committed) {
        if let Some(reported) = self.reported {
            if write.number < reported.proven_by {
                return;
            }
            self.until = self.until.max(reported.sent_at + self.timeout);
        }
        let delay = report_delay(self.tick, self.timeout);
        let is_reported = |packet: &&Packet| packet.answered_at + delay <= write.sent_at;
        let packet = self.packets.iter().rev().find(is_reported);
        let sent_at = packet.map_or(self.handshake_sent_at, |packet| packet.sent_at);
        self.reported = Some(Reported { sent_at, proven_by: write.sent });
    }
}

/// Returns how long a server may wait before it reports to the leader that a client is alive: half
/// a tick, and an eighth of that for pings that the leader sends late, and for clocks that differ.
/// `tick` is the `tickTime` of the servers. If it is not known, the function assumes half of the
/// session timeout. A server grants no shorter timeout than two ticks, unless its operator has
/// lowered the limit.
pub(crate) fn report_delay(tick: Option<Duration>, timeout: Duration) -> Duration {
    let half_tick = tick.unwrap_or(timeout / 2) / 2;
    half_tick + half_tick / 8
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The session timeout of the tests. With this and the tick, a server has certainly reported a
    /// client after 1.125 s.
    const T: Duration = Duration::from_secs(12);
    const TICK: Duration = Duration::from_secs(2);

    fn at(seconds: u64) -> Moment {
        Moment::START + Duration::from_secs(seconds)
    }

    /// A session whose writes are answered one after the other.
    struct Session {
        validity: Validity,
        sent: u64,
    }

    impl Session {
        /// Creates the session by a handshake that was sent at 100 s.
        fn new() -> Self {
            let mut validity = Validity::new(Some(TICK));
            validity.confirmed(at(100), T, true, 0);
            Self { validity, sent: 0 }
        }

        fn ping(&mut self, second: u64) {
            self.validity.answered(at(second), at(second));
        }

        fn write(&mut self, sent: u64, answered: u64) {
            let (sent_at, number) = (at(sent), self.sent);
            self.sent += 1;
            self.validity.committed(Committed { sent_at, number, sent: self.sent });
            self.validity.answered(at(answered), sent_at);
        }

        fn until(&self) -> Moment {
            self.validity.until()
        }
    }

    #[test]
    fn pings_do_not_prolong_the_validity_of_a_new_session() {
        let mut session = Session::new();
        assert_eq!(session.until(), at(100) + T);
        session.ping(104);
        session.ping(108);
        assert_eq!(session.until(), at(100) + T);
    }

    /// Tests one write while the leader's pings do not reach the follower. So the follower answers
    /// the client's pings, but cannot report them. The leader accepts the write at 111 s and ends
    /// the session at 112 s. The answer arrives when the link has recovered.
    #[test]
    fn first_write_does_not_confirm_earlier_pings() {
        let mut session = Session::new();
        session.ping(104);
        session.ping(108);
        session.write(111, 115);
        assert_eq!(session.until(), at(100) + T);
    }

    /// Two successive writes prove that the leader knows of the earlier pings.
    #[test]
    fn second_write_confirms_earlier_pings() {
        let mut session = Session::new();
        session.ping(104);
        session.ping(108);
        session.write(109, 109);
        session.write(110, 111);
        assert_eq!(session.until(), at(104) + T, "the ping at 108 s may not be reported yet");
        session.write(112, 112);
        assert_eq!(session.until(), at(108) + T);
    }

    #[test]
    fn concurrent_writes_do_not_confirm_earlier_pings() {
        let mut session = Session::new();
        session.ping(104);
        let validity = &mut session.validity;
        for number in 0..3 {
            validity.committed(Committed { sent_at: at(108), number, sent: 3 });
        }
        assert_eq!(validity.until(), at(100) + T);
        validity.committed(Committed { sent_at: at(110), number: 3, sent: 4 });
        assert_eq!(validity.until(), at(104) + T);
    }

    /// Tests that the confirmation of a resumed session alone proves nothing, because it may come
    /// from a leader that was replaced without noticing it.
    #[test]
    fn first_write_after_a_handshake_confirms_the_session() {
        let mut session = Session::new();
        session.ping(104);
        session.write(106, 106);
        session.validity.confirmed(at(108), T, false, 1);
        assert_eq!(session.until(), at(100) + T);
        session.write(109, 109);
        assert_eq!(session.until(), at(108) + T);
        session.write(110, 110);
        assert_eq!(session.until(), at(108) + T, "the last server may not have reported it");
    }

    #[test]
    fn shortest_granted_session_timeout_determines_the_validity() {
        let mut session = Session::new();
        session.validity.confirmed(at(103), T / 2, false, 0);
        assert_eq!(session.until(), at(103) + T / 2);
        session.validity.confirmed(at(104), T, false, 0);
        session.write(105, 105);
        assert_eq!(session.until(), at(104) + T / 2, "a new leader may use it again");
    }

    #[test]
    fn longest_possible_tick_time_is_assumed_by_default() {
        assert_eq!(report_delay(Some(TICK), T), Duration::from_millis(1125));
        assert_eq!(report_delay(None, 2 * TICK), Duration::from_millis(1125));
    }

    #[test]
    fn the_number_of_remembered_packets_is_limited() {
        let mut session = Session::new();
        for second in 100..10_000 {
            session.ping(second);
            session.write(second, second);
        }
        assert!(session.validity.packets.len() <= PACKETS_MAX);
        // The last write was sent at 9999 s, and the first of the two at 9998 s.
        assert_eq!(session.until(), at(9996) + T);
    }
}
