//! Writes and reads a [`Zxid`] with serde, so that a fencing token can be a field of a message.

use std::fmt;

use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::ids::Zxid;

impl Serialize for Zxid {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_i64(self.0)
    }
}

impl<'de> Deserialize<'de> for Zxid {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Binary formats may not store the type of a value.
        if deserializer.is_human_readable() {
            deserializer.deserialize_any(NumberOrText)
        } else {
            deserializer.deserialize_i64(NumberOrText)
        }
    }
}

struct NumberOrText;

impl Visitor<'_> for NumberOrText {
    type Value = Zxid;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a zxid: a signed number of 64 bits, or a text such as \"0x100000017\"")
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Zxid, E> {
        Ok(Zxid(number))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Zxid, E> {
        match i64::try_from(number) {
            Ok(number) => Ok(Zxid(number)),
            Err(_) => Err(E::invalid_value(Unexpected::Unsigned(number), &self)),
        }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Zxid, E> {
        text.parse().map_err(E::custom)
    }
}
