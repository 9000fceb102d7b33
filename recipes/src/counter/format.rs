//! `Number`: the types of a counter's number, and their formats in its node.

use std::fmt;

use crate::node::Layout;

/// A private trait that keeps other crates from implementing [`Number`]. Only the types that other
/// libraries write, too, can be stored in a counter.
pub(crate) trait Sealed: Sized {
    fn widen(number: Self) -> i64;

    fn narrow(number: i64) -> Option<Self>;

    fn to_data(self, layout: Layout) -> Vec<u8>;

    fn from_data(data: &[u8], layout: Layout) -> Option<Self>;
}

/// A type of number for a [`Counter`](crate::Counter): `i64`, as in Curator's
/// `DistributedAtomicLong`, or `i32`, as in its `DistributedAtomicInteger` and `SharedCount`.
///
/// ```
/// use znode_recipes::Number;
///
/// assert_eq!(i32::MAX.plus(1), None);
/// assert_eq!(2_i64.plus(-3), Some(-1));
/// ```
#[expect(private_bounds, reason = "other programs only read these types")]
pub trait Number: Sealed + Copy + Ord + fmt::Debug + fmt::Display + Send + Sync + 'static {
    /// Zero, which is also the value of a node without data.
    const ZERO: Self;

    /// Returns the sum of two numbers, or `None` if it is out of range.
    fn plus(self, delta: Self) -> Option<Self>;

    /// Returns the difference of two numbers, or `None` if it is out of range.
    fn minus(self, delta: Self) -> Option<Self>;

    /// Returns the next number, or `None` if it is out of range.
    fn successor(self) -> Option<Self>;
}

macro_rules! number {
    ($number:ty) => {
        impl Sealed for $number {
            fn widen(number: Self) -> i64 {
                number.into()
            }

            fn narrow(number: i64) -> Option<Self> {
                number.try_into().ok()
            }

            fn to_data(self, layout: Layout) -> Vec<u8> {
                match layout {
                    Layout::Kazoo => self.to_string().into_bytes(),
                    Layout::Curator | Layout::GoZookeeper => self.to_be_bytes().to_vec(),
                }
            }

            fn from_data(data: &[u8], layout: Layout) -> Option<Self> {
                match layout {
                    _ if data.is_empty() => Some(0),
                    Layout::Kazoo => std::str::from_utf8(data).ok()?.parse().ok(),
                    Layout::Curator | Layout::GoZookeeper => {
                        data.try_into().ok().map(Self::from_be_bytes)
                    }
                }
            }
        }

        impl Number for $number {
            const ZERO: Self = 0;

            fn plus(self, delta: Self) -> Option<Self> {
                self.checked_add(delta)
            }

            fn minus(self, delta: Self) -> Option<Self> {
                self.checked_sub(delta)
            }

            fn successor(self) -> Option<Self> {
                self.checked_add(1)
            }
        }
    };
}

number!(i32);
number!(i64);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_the_formats_of_curator_and_kazoo() {
        assert_eq!(258_i64.to_data(Layout::Curator), [0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!((-1_i32).to_data(Layout::Curator), [0xff; 4]);
        assert_eq!((-17_i64).to_data(Layout::Kazoo), b"-17");
    }

    #[test]
    fn invalid_numbers_are_refused() {
        for layout in [Layout::Curator, Layout::Kazoo] {
            assert_eq!(i64::from_data(b"", layout), Some(0));
            assert_eq!(i64::from_data(b"x", layout), None);
            assert_eq!(i32::from_data(&i32::MIN.to_data(layout), layout), Some(i32::MIN));
        }
        // A 64-bit number is refused by a 32-bit counter.
        assert_eq!(i32::from_data(&7_i64.to_data(Layout::Curator), Layout::Curator), None);
        assert_eq!(i32::from_data(b"4294967296", Layout::Kazoo), None);
        assert_eq!(i32::from_data(b"1.5", Layout::Kazoo), None);
    }
}
