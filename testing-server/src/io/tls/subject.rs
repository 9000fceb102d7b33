//! Prints the subject of a client's certificate as Java's `X500Principal.getName()` does, which
//! differs from RFC 2253 in some details.

use std::fmt::Write as _;

use x509_parser::asn1_rs::{Any, DerParser, FromDer, SequenceIterator, ToDer};
use x509_parser::certificate::X509Certificate;

use crate::core::auth::x500::PRINTED;

/// The tags of the DER string types whose values are printed as text.
const STRINGS: [u8; 6] = [0x0c, 0x13, 0x14, 0x16, 0x1b, 0x1e];

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const OBJECT_ID: u8 = 0x06;

/// Returns the subject of a certificate in DER format, or `None` if it cannot be decoded.
pub(crate) fn subject(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    print(certificate.subject().as_raw())
}

/// Formats a distinguished name. As in Java, its parts are in reverse order.
///
/// `X509Name` is not used for this, because it ends before a part that it cannot decode. The
/// shorter name could be the identity of another client.
fn print(name: &[u8]) -> Option<String> {
    let (_, name) = Any::from_der(name).ok()?;
    let mut parts = Vec::new();
    for part in children(&name, SEQUENCE)?.iter().rev() {
        let values: Option<Vec<String>> = children(part, SET)?.iter().map(print_value).collect();
        parts.push(values?.join("+"));
    }
    Some(parts.join(","))
}

/// Returns the elements in an element, or `None` if it has another tag or other content.
fn children<'a>(parent: &Any<'a>, tag: u8) -> Option<Vec<Any<'a>>> {
    let children = SequenceIterator::<Any<'a>, DerParser>::new(parent.data);
    children.collect::<Result<_, _>>().ok().filter(|_| has_tag(parent, tag))
}

fn has_tag(element: &Any<'_>, tag: u8) -> bool {
    element.header.raw_tag() == Some(&[tag])
}

fn print_value(value: &Any<'_>) -> Option<String> {
    let parts = children(value, SEQUENCE)?;
    let [object_id, value] = &parts[..] else { return None };
    let object_id = print_object_id(object_id)?;
    let word = PRINTED.iter().find(|(id, _)| **id == object_id).map(|(_, word)| *word);
    Some(match word {
        Some(word) if STRINGS.iter().any(|tag| has_tag(value, *tag)) => {
            format!("{word}={}", escaped(&String::from_utf8_lossy(value.data)))
        }
        word => {
            let mut text = format!("{}=#", word.unwrap_or(&object_id));
            for byte in value.to_der_vec().ok()? {
                _ = write!(text, "{byte:02x}");
            }
            text
        }
    })
}

/// `Oid` prints the identifiers from 2.40 on with a wrong first number.
fn print_object_id(element: &Any<'_>) -> Option<String> {
    let (first, rest) = element.data.split_first()?;
    if !has_tag(element, OBJECT_ID) || element.data.last()? & 0x80 != 0 {
        return None;
    }
    let top = (first / 40).min(2);
    let mut text = format!("{top}.{}", first - 40 * top);
    let mut number = 0_u64;
    for byte in rest {
        number = number.checked_mul(128)? | u64::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            _ = write!(text, ".{number}");
            number = 0;
        }
    }
    Some(text)
}

fn escaped(value: &str) -> String {
    let mut text = String::with_capacity(value.len());
    for c in value.chars() {
        match c {
            '\0' => text.push_str("\\00"),
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => text.extend(['\\', c]),
            _ => text.push(c),
        }
    }
    let blank = [' ', '\r'];
    let lead = text.len() - text.trim_start_matches(blank).len();
    let trail = text.trim_end_matches(blank).len();
    let mut out = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        if at < lead || at >= trail {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(hex: &str) -> Vec<u8> {
        (0..hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
            .collect()
    }

    /// Each pair contains a name in DER format and the result of `X500Principal.getName()` in
    /// OpenJDK 17.
    #[test]
    fn x500_names_are_printed_as_in_java() {
        let sd = "0c0173";
        for (der, printed) in [
            (
                "3035310b300906035504061302444531143012060355040a0c0b7a6e6f646520746573747331\
                 10300e06035504030c0762696c6c696e67",
                "CN=billing,O=znode tests,C=DE",
            ),
            (
                "302e310b300906035504040c02736e310b3009060355040513023432311230\
                 1006092a864886f70d0109011603614062",
                "1.2.840.113549.1.9.1=#1603614062,2.5.4.5=#13023432,2.5.4.4=#0c02736e",
            ),
            ("30163114300806035504030c01613008060355040b0c0162", "CN=a+OU=b"),
            (
                "3021311f301d06035504030c162023612c623d632b643c653e663b6722685c69232020",
                r#"CN=\ \#a\,b\=c\+d\<e\>f\;g\"h\\i\#\ \ "#,
            ),
            ("300d310b300906035504030c022020", r"CN=\ \ "),
            ("301a3118301606035504030c0f4ac3bc7267656e20cf8020f09f9880", "CN=Jürgen π 😀"),
            ("300d310b3009060355040314024afc", "CN=J\u{fffd}"),
            ("300f310d300b06035504031e0400610062", r"CN=\00a\00b"),
            ("300f310d300b06035504031c0400000061", "CN=#1c0400000061"),
            ("300f310d300b06035504030c040d61620d", "CN=\\\rab\\\r"),
            ("30123110300e06035504030c076100620d0a097f", "CN=a\\00b\r\n\t\u{7f}"),
            ("300b3109300706035504030c00", "CN="),
            ("300c310a30080603550403020105", "CN=#020105"),
            ("3000", ""),
        ] {
            let der = bytes(&der.replace(' ', ""));
            assert_eq!(print(&der).as_deref(), Some(printed));
        }
        let dc = format!("3013311130 0f060a0992268993f22c640119{sd}").replace(' ', "");
        assert_eq!(print(&bytes(&dc)).unwrap(), "DC=s");
    }

    #[test]
    fn name_with_an_invalid_part_is_not_shortened() {
        // `CN=a`, followed by a part that contains a number instead of an attribute.
        assert_eq!(print(&bytes("3011310a300806035504030c01613103020105")), None);
    }
}
