//! Unique names: version 4 UUIDs that are generated from the client's own seed.

use crate::client::Client;

impl Client {
    /// Returns a version 4 UUID, in lower case with dashes, for unique names like those of Curator.
    /// Do not use this UUID as a secret, because it can be computed from the client's seed; see
    /// [`ConnectOptions::seed`](crate::ConnectOptions::seed).
    ///
    /// ```no_run
    /// # fn example(client: znode::Client) {
    /// assert_ne!(client.guid(), client.guid());
    /// assert_ne!(client.random(), client.random());
    /// # }
    /// ```
    #[doc(alias = "uuid")]
    pub fn guid(&self) -> String {
        uuid(self.random(), self.random())
    }

    /// Returns a random number, for unique names. Do not use this number as a secret, because it
    /// can be computed from the client's seed; see
    /// [`ConnectOptions::seed`](crate::ConnectOptions::seed).
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let worker = format!("/workers/{:016x}", client.random());
    /// client.create(&worker, "", znode::CreateMode::Ephemeral).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn random(&self) -> u64 {
        self.shared().random()
    }
}

/// Returns a new prefix for the name of a protected node: `_c_<uuid>-`. The name that the caller
/// has chosen comes after it.
pub(super) fn protected_prefix(client: &Client) -> String {
    format!("_c_{}-", client.guid())
}

/// Returns the version 4 UUID that consists of 122 of these 128 random bits, in lower case with
/// dashes.
fn uuid(high: u64, low: u64) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";

    // Six bits are fixed: four for the version, and two for the variant.
    let high = (high & !0xf000) | 0x4000;
    let low = (low & !(0b11 << 62)) | (0b10 << 62);
    let bytes = (u128::from(high) << 64 | u128::from(low)).to_be_bytes();

    let mut text = String::with_capacity(36);
    for (index, byte) in bytes.into_iter().enumerate() {
        if matches!(index, 4 | 6 | 8 | 10) {
            text.push('-');
        }
        text.push(DIGITS[usize::from(byte >> 4)].into());
        text.push(DIGITS[usize::from(byte & 0xf)].into());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuid_contains_its_version_and_variant() {
        assert_eq!(uuid(0, 0), "00000000-0000-4000-8000-000000000000");
        assert_eq!(uuid(u64::MAX, u64::MAX), "ffffffff-ffff-4fff-bfff-ffffffffffff");
        assert_eq!(
            uuid(0x0123_4567_89ab_cdef, 0x0123_4567_89ab_cdef),
            "01234567-89ab-4def-8123-456789abcdef"
        );
    }
}
