//! The hashes of DIGEST-MD5, by which the client and the server prove to each other that they know
//! the password.
//!
//! The module does not appear in the documentation. The server in `testing-server` uses it, too,
//! and it may change in any version.

use md5::{Digest, Md5};

/// The values that the client and the server hash in a DIGEST-MD5 login (RFC 2831, section
/// 2.1.2.1).
#[derive(Clone, Copy)]
pub struct Exchange<'a> {
    /// The name of the user.
    pub user: &'a str,
    /// The realm that both sides have agreed on.
    pub realm: &'a str,
    /// The password of the user, which only the two sides know.
    pub password: &'a [u8],
    /// The identity as which the client wants to act, if it has sent one.
    pub authzid: Option<&'a [u8]>,
    /// The random text of the server.
    pub nonce: &'a [u8],
    /// The random text of the client.
    pub cnonce: &'a [u8],
    /// The digest URI, in the form `service/server`.
    pub uri: &'a [u8],
}

impl Exchange<'_> {
    /// Returns the hash by which the client proves that it knows the password.
    pub fn response(&self) -> String {
        self.digest("AUTHENTICATE")
    }

    /// Returns the hash by which the server proves that it knows the password, too.
    pub fn proof(&self) -> String {
        self.digest("")
    }

    /// Returns the `response-value` of RFC 2831. `method` is the beginning of its `A2`.
    fn digest(&self, method: &str) -> String {
        let a2 = hex(&hash(&[method.as_bytes(), b":", self.uri]));
        let nonces = [b":", self.nonce, b":00000001:", self.cnonce, b":auth:"].concat();
        hex(&hash(&[self.key().as_bytes(), &nonces, a2.as_bytes()]))
    }

    /// Returns the part of the hash that depends on the password: `HEX(H(A1))` in RFC 2831.
    fn key(&self) -> String {
        let password = match std::str::from_utf8(self.password) {
            Ok(text) => encoded(text, false),
            Err(_) => self.password.to_vec(),
        };
        let user = encoded(self.user, false);
        let realm = encoded(self.realm, false);
        let secret = hash(&[&user, b":", &realm, b":", &password]);

        let mut a1 = [&secret, &b":"[..], self.nonce, b":", self.cnonce].concat();
        if let Some(authzid) = self.authzid {
            a1.push(b':');
            a1.extend_from_slice(authzid);
        }
        hex(&hash(&[&a1]))
    }
}

/// Encodes a text for a hash or a message. The result is ISO 8859-1 if this character set contains
/// all characters of the text, and UTF-8 otherwise. If `is_utf8` is set, because both sides have
/// agreed on UTF-8, the result is always UTF-8.
pub fn encoded(text: &str, is_utf8: bool) -> Vec<u8> {
    let latin: Option<Vec<u8>> = text.chars().map(|c| u8::try_from(c).ok()).collect();
    match latin {
        Some(latin) if !is_utf8 => latin,
        _ => text.as_bytes().to_vec(),
    }
}

/// Compares two secrets in constant time: the time does not show where they differ.
pub fn is_equal(left: &[u8], right: &[u8]) -> bool {
    if left.len() != right.len() {
        return false;
    }

    // No early exit, which would reveal the position of the first difference.
    let difference = left.iter().zip(right).fold(0, |bits, (a, b)| bits | (a ^ b));
    difference == 0
}

fn hash(parts: &[&[u8]]) -> Vec<u8> {
    let mut md5 = Md5::new();
    for part in parts {
        md5.update(part);
    }
    md5.finalize().to_vec()
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latin_1_text_is_hashed_as_latin_1() {
        assert_eq!(encoded("J\u{fc}rgen", false), b"J\xfcrgen");
        assert_eq!(encoded("J\u{fc}rgen", true), "J\u{fc}rgen".as_bytes());
        assert_eq!(encoded("\u{3c0}", false), "\u{3c0}".as_bytes());
    }
}
