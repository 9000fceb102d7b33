//! The two variables that control the project's own tests: the seed and the scale.

use std::env::{self, VarError};
use std::fmt::Display;
use std::num::NonZeroU32;
use std::ops::Mul;
use std::str::FromStr;

/// Returns the seed in `ZNODE_TEST_SEED`, if that is set.
pub fn given_seed() -> Option<u64> {
    parse_variable("ZNODE_TEST_SEED")
}

/// Returns the factor in `ZNODE_TEST_SCALE`, or 1.
pub fn scale() -> u32 {
    parse_variable("ZNODE_TEST_SCALE").map_or(1, NonZeroU32::get)
}

/// Multiplies a test's default size by the [`scale`].
pub fn scaled<T: TryFrom<u32> + Mul<Output = T>>(default: T) -> T {
    let Ok(factor) = T::try_from(scale()) else {
        panic!("ZNODE_TEST_SCALE={} is too large for this test", scale());
    };
    default * factor
}

/// Returns `small`, or `large` if the [`scale`] is above 1.
pub fn size<T>(small: T, large: T) -> T {
    if scale() > 1 { large } else { small }
}

/// Panics at an invalid value, so that a typo cannot silently select the default.
fn parse_variable<T: FromStr<Err: Display>>(name: &str) -> Option<T> {
    let text = match env::var(name) {
        Ok(text) => text,
        Err(VarError::NotPresent) => return None,
        Err(error) => panic!("{name}: {error}"),
    };
    Some(text.parse().unwrap_or_else(|error| panic!("{name}={text}: {error}")))
}
