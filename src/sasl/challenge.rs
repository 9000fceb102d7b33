//! Parses the messages of DIGEST-MD5, which are lists of `name=value` items (RFC 2831, section
//! 7.1).
//!
//! The module does not appear in the documentation. The server in `testing-server` uses it, too,
//! and it may change in any version.

use super::SaslError;

/// The maximum number of bytes of a received message. RFC 2831, section 2.1.1, limits challenges to
/// this length. Responses may be longer, but none is in practice.
const LEN_MAX: usize = 2048;

/// A parsed message of DIGEST-MD5, from either side: the name and the unquoted value of each item,
/// in order.
pub struct Challenge(Vec<(String, Vec<u8>)>);

impl Challenge {
    /// Parses a message. Spaces and empty items are ignored.
    ///
    /// # Errors
    /// The message is malformed. The error does not contain values of the message, which may be
    /// secret.
    pub fn parse(token: &[u8]) -> Result<Self, SaslError> {
        if token.len() > LEN_MAX {
            return Err(malformed("it is too long"));
        }

        let mut items = Vec::new();
        let mut rest = skip_separators(token);
        while !rest.is_empty() {
            let Some(name_len) = rest.iter().position(|byte| *byte == b'=') else {
                return Err(malformed("it has an item without '='"));
            };
            let name = String::from_utf8_lossy(&rest[..name_len]).trim().to_ascii_lowercase();
            let (value, after_value) = split_value(rest[name_len + 1..].trim_ascii_start())?;
            items.push((name, value));

            let after_value = after_value.trim_ascii_start();
            if !after_value.is_empty() && after_value[0] != b',' {
                return Err(malformed("its items are not separated by commas"));
            }
            rest = skip_separators(after_value);
        }
        Ok(Self(items))
    }

    /// Returns the value of the item with this name, or of the first one if there are several.
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| &value[..])
    }

    /// Returns whether `wanted` is one of the values of the item `name`, which are separated by
    /// commas.
    pub fn offers(&self, name: &str, wanted: &str) -> bool {
        let values = self.get(name).unwrap_or_default().split(|byte| *byte == b',');
        values.map(<[u8]>::trim_ascii).any(|value| value.eq_ignore_ascii_case(wanted.as_bytes()))
    }
}

pub(super) fn malformed(reason: &str) -> SaslError {
    SaslError::new(format!(
        "the server's login message is not valid DIGEST-MD5: {reason}; check which SASL mechanism \
         the server uses"
    ))
}

fn skip_separators(text: &[u8]) -> &[u8] {
    let start = text.iter().position(|byte| *byte != b',' && !byte.is_ascii_whitespace());
    &text[start.unwrap_or(text.len())..]
}

/// Returns the value at the beginning of `text`, without its quotes, and the text after it.
fn split_value(text: &[u8]) -> Result<(Vec<u8>, &[u8]), SaslError> {
    let Some(quoted) = text.strip_prefix(b"\"") else {
        let end = text.iter().position(|byte| *byte == b',').unwrap_or(text.len());
        return Ok((text[..end].trim_ascii_end().to_vec(), &text[end..]));
    };

    let mut value = Vec::new();
    let mut bytes = quoted.iter().enumerate();
    while let Some((index, byte)) = bytes.next() {
        match byte {
            b'"' => return Ok((value, &quoted[index + 1..])),
            b'\\' => {
                if let Some((_, escaped)) = bytes.next() {
                    value.push(*escaped);
                }
            }
            _ => value.push(*byte),
        }
    }
    Err(malformed("a closing quote is missing"))
}

/// Returns a value in quotes, as it is written in a message.
pub fn quoted(value: &[u8]) -> Vec<u8> {
    let mut out = vec![b'"'];
    for byte in value {
        if matches!(byte, b'"' | b'\\') {
            out.push(b'\\');
        }
        out.push(*byte);
    }
    out.push(b'"');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spaces_and_quotes_in_a_challenge_are_optional() {
        let token = br#"realm="a\"b",, nonce="x,y" , qop="auth,auth-int",charset=utf-8"#;
        let challenge = Challenge::parse(token).unwrap();
        assert_eq!(challenge.get("realm"), Some(&b"a\"b"[..]));
        assert_eq!(challenge.get("nonce"), Some(&b"x,y"[..]));
        assert_eq!(challenge.get("charset"), Some(&b"utf-8"[..]));
        assert_eq!(challenge.get("cipher"), None);
        assert!(challenge.offers("qop", "auth") && challenge.offers("qop", "auth-int"));
        assert!(!challenge.offers("qop", "auth-conf"));
        assert_eq!(quoted(br#"a"b\"#), br#""a\"b\\""#);
    }

    #[test]
    fn malformed_challenges_are_refused() {
        let too_long = format!("nonce={}", "a".repeat(LEN_MAX));
        for token in [&b"nonce"[..], b"nonce=\"a", b"nonce=\"a\"realm=b", too_long.as_bytes()] {
            assert!(Challenge::parse(token).is_err());
        }
        assert!(Challenge::parse(b"").is_ok());
    }

    proptest::proptest! {
        #[test]
        fn parsing_arbitrary_bytes_does_not_panic(
            token in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..80)
        ) {
            let _ = Challenge::parse(&token);
        }

        #[test]
        fn quoted_values_can_be_parsed(
            value in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..40)
        ) {
            let token = [b"v=", &quoted(&value)[..]].concat();
            let challenge = Challenge::parse(&token).unwrap();
            proptest::prop_assert_eq!(challenge.get("v"), Some(&value[..]));
        }
    }
}
