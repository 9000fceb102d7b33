//! Computes until when the leader certainly keeps a session, as far as the client can prove it.

use std::collections::VecDeque;
use std::time::Duration;

use crate::types::moment::Moment;

/// How many packets with a reply are remembered at most per session timeout. Packets in between are
/// ignored.
const PACKETS_PER_TIMEOUT: u32 = 64;

/// The maximum number of packets that are remembered: those of two session timeouts. Older packets
/// prove nothing about whether the session still exists.
const PACKETS_MAX: usize = 128;

/// Computes until when the leader certainly keeps a session.
///
/// # What the servers do
/// Only the leader ends a silent session: it does so a session timeout after it was last informed
/// that the client is alive, rounded up to a full tick (the `tickTime` of the servers). A follower
/// replies to pings and reads by itself. It reports to the leader which clients are alive only when
/// it replies to the leader's own pings, which are sent every half tick. A write that it forwards
/// to the leader does not extend the session.
///
/// So the reply to a ping proves nothing about the leader, and one committed write proves too
/// little.
///
/// Suppose that packets from the leader to the follower are delayed. Then the follower has no ping
/// to reply to, but the client's write still reaches the leader. The leader commits it, and ends
/// the session a moment later. The reply arrives when the link recovers, and by then another client
/// has the lock.
///
/// # What two writes prove
/// Write `A` was committed, and its reply had arrived before write `B` was sent; `B` was committed
/// as well. Let `P` be a packet of this client whose reply had arrived half a tick before `A` was
/// sent. Then the session lives at least until `P` was sent plus the session timeout:
///
/// 1. At most half a tick before the leader committed `A`, it sent a ping. That was after the
///    follower had replied to `P`, so the follower's reply to this ping reports the session.
/// 2. The link keeps the order of packets. So the follower replied to this ping before it learnt
///    that `A` was committed, and before it forwarded `B`.
/// 3. So the report reached the leader before `B` did. The leader accepted `B`, which it does not
///    if the session has ended: the report came in time, and extended the session.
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
    /// When the connect request of the current connection was sent.
    handshake_sent_at: Moment,
    /// Packets that have got a reply on the current connection, the newest last.
    packets: VecDeque<Packet>,
    /// From when the next packet that gets a reply is remembered.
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
    /// The number of requests that were sent before the reply to the write arrived.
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
    /// request has created the session. `sent_count` is the number of requests that were sent in
    /// the session so far.
    ///
    /// Replies from earlier servers do not count any more, because those servers may never have
    /// reported them to the leader.
    pub(super) fn record_handshake(
        &mut self,
        sent_at: Moment,
        timeout: Duration,
        is_new: bool,
        sent_count: u64,
    ) {
        self.timeout = if is_new { timeout } else { self.timeout.min(timeout) };
        self.spacing = timeout / PACKETS_PER_TIMEOUT;

        self.handshake_sent_at = sent_at;
        self.packets.clear();
        self.next_packet = Moment::START;
        self.reported = Some(Reported { sent_at, proven_by: sent_count });

        // Resuming a session extends nothing before a write is committed. But a shorter timeout
        // holds from now on.
        let until = sent_at + self.timeout;
        self.until = if is_new { until } else { self.until.min(until) };
    }

    /// Records that the server has replied to a packet that was sent at `sent_at`.
    #[inline]
    pub(super) fn record_reply(&mut self, now: Moment, sent_at: Moment) {
        if now >= self.next_packet {
            self.next_packet = now + self.spacing;
            if self.packets.len() == PACKETS_MAX {
                self.packets.pop_front();
            }
            self.packets.push_back(Packet { sent_at, answered_at: now });
        }
    }

    /// Records that a write of this session was committed.
    pub(super) fn record_commit(&mut self, write: Committed) {
        // In the proof above, this write is `B` for the previous one.
        if let Some(reported) = self.reported {
            // It was sent before the reply to `A` arrived, so it proves nothing.
            if write.number < reported.proven_by {
                return;
            }
            self.until = self.until.max(reported.sent_at + self.timeout);
        }

        // It also becomes `A` for the next write. `P` is the newest packet that is old enough, or
        // else the handshake.
        let delay = report_delay(self.tick, self.timeout);
        let packet =
            self.packets.iter().rfind(|packet| packet.answered_at + delay <= write.sent_at);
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

    /// A session whose writes get their replies one after the other.
    struct Session {
        validity: Validity,
        sent: u64,
    }

    impl Session {
        /// Creates the session by a handshake that was sent at 100 s.
        fn new() -> Self {
            let mut validity = Validity::new(Some(TICK));
            validity.record_handshake(at(100), T, true, 0);
            Self { validity, sent: 0 }
        }

        fn ping(&mut self, second: u64) {
            self.validity.record_reply(at(second), at(second));
        }

        fn write(&mut self, sent: u64, replied: u64) {
            let (sent_at, number) = (at(sent), self.sent);
            self.sent += 1;
            self.validity.record_commit(Committed { sent_at, number, sent: self.sent });
            self.validity.record_reply(at(replied), sent_at);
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

    /// Tests one write while the leader's pings do not reach the follower. So the follower replies
    /// to the client's pings, but cannot report them. The leader accepts the write at 111 s and
    /// ends the session at 112 s. The reply arrives when the link has recovered.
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
            validity.record_commit(Committed { sent_at: at(108), number, sent: 3 });
        }
        assert_eq!(validity.until(), at(100) + T);
        validity.record_commit(Committed { sent_at: at(110), number: 3, sent: 4 });
        assert_eq!(validity.until(), at(104) + T);
    }

    /// Tests that the confirmation of a resumed session alone proves nothing, because it may come
    /// from a leader that was replaced without noticing it.
    #[test]
    fn first_write_after_a_handshake_confirms_the_session() {
        let mut session = Session::new();
        session.ping(104);
        session.write(106, 106);
        session.validity.record_handshake(at(108), T, false, 1);
        assert_eq!(session.until(), at(100) + T);
        session.write(109, 109);
        assert_eq!(session.until(), at(108) + T);
        session.write(110, 110);
        assert_eq!(session.until(), at(108) + T, "the last server may not have reported it");
    }

    #[test]
    fn shortest_granted_session_timeout_determines_the_validity() {
        let mut session = Session::new();
        session.validity.record_handshake(at(103), T / 2, false, 0);
        assert_eq!(session.until(), at(103) + T / 2);
        session.validity.record_handshake(at(104), T, false, 0);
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
