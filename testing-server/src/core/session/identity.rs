//! Session ids and passwords, computed exactly as in Apache ZooKeeper.

use znode::__private::proto::SessionId;

/// The length of a password in bytes.
pub(crate) const PASSWORD_LEN: usize = 16;

/// The constant that is combined with the session id to get the seed of the password.
const SUPER_SECRET: i64 = 0xb341_5c00;

/// The multiplier and the mask of Java's random number generator, `java.util.Random`.
const LCG: u64 = 0x5_deec_e66d;
const LCG_MASK: u64 = (1 << 48) - 1;

/// Generates session ids. The top byte of an id is the number of the server. The other bytes come
/// from the start time of the server and a counter.
#[derive(Debug)]
pub(crate) struct SessionIds {
    next: i64,
}

impl SessionIds {
    /// Creates the generator for the server `server_id` (at most 254) that started at `start_ms`.
    pub(crate) fn new(server_id: u8, start_ms: u64) -> Self {
        let started = (start_ms << 24) >> 8;
        Self { next: (started | (u64::from(server_id) << 56)).cast_signed() }
    }

    /// Prevents that this server generates the id `taken` or a smaller id again.
    pub(crate) fn skip(&mut self, taken: SessionId) {
        if taken.0 >> 56 == self.next >> 56 && taken.0 >= self.next {
            self.next = taken.0.wrapping_add(1);
        }
    }

    /// Continues after the ids that this server generated before it loaded its files. This is
    /// necessary because the files contain only sessions that still exist.
    pub(crate) fn follow(&mut self, before: &Self) {
        self.skip(SessionId(before.next.wrapping_sub(1)));
    }

    /// Returns a new session id.
    pub(crate) fn next(&mut self) -> SessionId {
        // Zero requests a new session, and the smallest number marks a container, so neither can be
        // a session id.
        while self.next == 0 || self.next == i64::MIN {
            self.next += 1;
        }
        let id = SessionId(self.next);
        self.next = self.next.wrapping_add(1);
        id
    }
}

/// Returns the password of a session. It is computed from the id, so every server of an ensemble
/// can check it.
pub(crate) fn password(id: SessionId) -> [u8; PASSWORD_LEN] {
    let mut state = ((id.0 ^ SUPER_SECRET).cast_unsigned() ^ LCG) & LCG_MASK;
    let mut password = [0; PASSWORD_LEN];
    for word in password.as_chunks_mut::<4>().0 {
        state = state.wrapping_mul(LCG).wrapping_add(0xb) & LCG_MASK;
        let drawn = u32::try_from(state >> 16).expect("32 of 48 bits are left");
        *word = drawn.to_le_bytes();
    }
    password
}

/// Returns whether `offered` is the correct password of the session `id`.
pub(crate) fn admits(id: SessionId, offered: Option<&[u8]>) -> bool {
    id != SessionId::NONE && offered == Some(&password(id)[..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_id_contains_the_server_id_and_the_start_time() {
        let mut ids = SessionIds::new(1, 0x19_3456_789a);
        assert_eq!(ids.next().0.cast_unsigned(), 0x0119_3456_789a_0000);
        assert_eq!(ids.next().0.cast_unsigned(), 0x0119_3456_789a_0001);
    }

    #[test]
    fn session_password_is_the_same_as_in_apache_zookeeper() {
        // The expected bytes are those of `new Random(42).nextBytes(new byte[4])` in Java, whose
        // first `nextInt` is known to be -1170105035.
        let id = SessionId(42 ^ SUPER_SECRET);
        assert_eq!(password(id)[..4], (-1_170_105_035_i32).to_le_bytes());
        assert_eq!(password(id)[4..8], 234_785_527_i32.to_le_bytes());
        assert!(admits(id, Some(&password(id))));
        assert!(!admits(id, None));
        assert!(!admits(SessionId::NONE, Some(&password(SessionId::NONE))));
    }
}
