//! The numbers that identify transactions, sessions, requests and versions.

use std::fmt;
use std::str::FromStr;

use super::jute::{Decode, DecodeError, Decoder, Encode, Packed};

/// Declares a type around an integer, which is encoded like that integer.
macro_rules! id {
    ($(#[$meta:meta])* $name:ident($int:ty)) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub $int);

        impl Decode<'_> for $name {
            const MIN_LEN: usize = size_of::<$int>();

            fn decode(from: &mut Decoder<'_>) -> Result<Self, DecodeError> {
                from.read().map(Self)
            }
        }

        impl Encode for $name {
            fn encode(&self, out: &mut Vec<u8>) {
                self.0.encode(out);
            }
        }

        impl Packed for $name {
            fn pack<'a>(&self, to: &'a mut [u8]) -> &'a mut [u8] {
                self.0.pack(to)
            }

            #[inline]
            fn unpack(from: &mut &[u8]) -> Self {
                Self(Packed::unpack(from))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    };
}

id! {
    /// The number of a transaction. The high half is the epoch of the leader that created the
    /// transaction, the low half a counter.
    ///
    /// Every attempt to write uses a new number, even if the write fails. A transaction has the
    /// same number on all servers of an ensemble, and each number is higher than all earlier ones.
    /// So the `czxid` of a lock's node can serve as a fencing token.
    ///
    /// A zxid converts to and from `i64`, in the same order. It is printed in hexadecimal with
    /// `0x`, and can be parsed from that form or from a decimal number. With the `serde` feature,
    /// it is written as a number, and read from a number or from these texts.
    ///
    /// ```
    /// use znode::Zxid;
    ///
    /// let zxid = Zxid(0x5_0000_0017);
    /// assert_eq!((zxid.epoch(), zxid.counter()), (5, 23));
    /// assert!(Zxid::ZERO < zxid);
    /// assert_eq!(zxid.to_string(), "0x500000017");
    /// assert_eq!("0x500000017".parse(), Ok(zxid));
    /// assert_eq!(Zxid::from(i64::from(zxid)), zxid);
    /// ```
    #[doc(alias("fencing_token", "revision"))]
    Zxid(i64)
}

id! {
    /// The id of a session. It is printed in hexadecimal, as by ZooKeeper's own tools.
    ///
    /// ```
    /// assert_eq!(znode::SessionId(0x1001).to_string(), "0x1001");
    /// ```
    SessionId(i64)
}

id! {
    /// The number of a request on its connection. The reply contains the same number.
    Xid(i32)
}

id! {
    /// The version of a node's data or ACL: how often it was written since the node was created. A
    /// conditional write names the version that it expects. It also accepts an `i32`, or an
    /// `Option<i32>`, where `None` is [`ANY`](Self::ANY).
    ///
    /// ```
    /// use znode::Version;
    ///
    /// assert!(Version::ANY.admits(Version(3)) && Version(3).admits(Version::from(3)));
    /// assert!(!Version(2).admits(Version(3)));
    /// ```
    Version(i32)
}

/// The error if a text is not a [`Zxid`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a zxid; expected a number of 64 bits, such as 0x100000017 or 4294967319")]
pub struct InvalidZxid(String);

impl Zxid {
    /// The zxid 0, which is lower than the zxid of every transaction.
    pub const ZERO: Self = Self(0);

    /// Returns the epoch of the leader that created this transaction.
    pub fn epoch(self) -> u32 {
        u32::try_from(self.0.cast_unsigned() >> 32).expect("a shifted u64 fits")
    }

    /// Returns the position of this transaction in its epoch.
    pub fn counter(self) -> u32 {
        u32::try_from(self.0.cast_unsigned() & 0xffff_ffff).expect("a masked u64 fits")
    }
}

impl SessionId {
    /// The id 0, which means "no session". A client sends it in the handshake to open a new
    /// session, and a server sends it to refuse a session.
    pub const NONE: Self = Self(0);
}

impl Xid {
    /// The number in the header of a notification, which belongs to no request.
    pub const NOTIFICATION: Self = Self(-1);
    /// The number of a ping and of its reply.
    pub const PING: Self = Self(-2);
    /// The number of a request that adds an identity, and of its reply.
    pub const AUTH: Self = Self(-4);
    /// The number of the request by which the C client restores its watches. Java's client gives
    /// that request an ordinary number.
    pub const SET_WATCHES: Self = Self(-8);
}

impl Version {
    /// Matches every version: a write that expects `ANY` is allowed whatever version the node has.
    pub const ANY: Self = Self(-1);

    /// Returns whether a write that expects the version `self` is allowed if the node has the
    /// version `current`.
    pub fn admits(self, current: Self) -> bool {
        self == Self::ANY || self == current
    }
}

impl From<i32> for Version {
    fn from(version: i32) -> Self {
        Self(version)
    }
}

/// Converts `None` to [`Version::ANY`].
impl From<Option<i32>> for Version {
    fn from(version: Option<i32>) -> Self {
        version.map_or(Self::ANY, Self)
    }
}

impl From<i64> for Zxid {
    fn from(zxid: i64) -> Self {
        Self(zxid)
    }
}

impl From<Zxid> for i64 {
    fn from(zxid: Zxid) -> Self {
        zxid.0
    }
}

impl FromStr for Zxid {
    type Err = InvalidZxid;

    fn from_str(text: &str) -> Result<Self, InvalidZxid> {
        let number = match text.strip_prefix("0x") {
            Some(digits) if digits.starts_with('+') => None,
            // A negative zxid is printed as its bits.
            Some(digits) => u64::from_str_radix(digits, 16).ok().map(u64::cast_signed),
            None => text.parse().ok(),
        };
        number.map(Self).ok_or_else(|| InvalidZxid(text.to_owned()))
    }
}

impl fmt::Display for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

impl fmt::Display for Xid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zxid_consists_of_an_epoch_and_a_counter() {
        let zxid = Zxid(0x0000_0007_ffff_fffe);
        assert_eq!((zxid.epoch(), zxid.counter()), (7, 0xffff_fffe));
        assert_eq!(zxid.to_string(), "0x7fffffffe");
    }

    #[test]
    fn minus_one_matches_every_version() {
        assert!(Version::ANY.admits(Version(9)));
        assert!(Version(9).admits(Version(9)));
        assert!(!Version(8).admits(Version(9)));
    }
}
