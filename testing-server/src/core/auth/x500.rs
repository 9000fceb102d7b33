//! Checks distinguished names as the constructor of Java's `X500Principal` does, which differs from
//! RFC 2253 in some details. `io/tls/subject.rs` prints the name in a certificate.

/// The attribute types that are printed with a keyword, as defined in RFC 2253. Other types are
/// printed as object identifiers.
pub(crate) const PRINTED: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The keywords that Java accepts in a distinguished name in addition to those in [`PRINTED`].
const PARSED_ONLY: [&str; 11] = [
    "S",
    "T",
    "IP",
    "DNQ",
    "DNQUALIFIER",
    "SURNAME",
    "GIVENNAME",
    "INITIALS",
    "GENERATION",
    "EMAILADDRESS",
    "SERIALNUMBER",
];

/// Returns whether Java accepts a text as a distinguished name.
pub(crate) fn is_valid(name: &str) -> bool {
    name.is_empty() || Scanner { rest: name }.is_name()
}

/// The rest of a distinguished name that is being parsed.
struct Scanner<'a> {
    rest: &'a str,
}

impl Scanner<'_> {
    fn is_name(&mut self) -> bool {
        loop {
            if !self.word() || !self.value() {
                return false;
            }
            self.rest = self.rest.trim_start();
            match self.rest.chars().next() {
                None => return true,
                Some(',' | ';' | '+') => self.rest = &self.rest[1..],
                Some(_) => return false,
            }
        }
    }

    /// Reads the attribute type before a value. Returns whether Java accepts the type.
    fn word(&mut self) -> bool {
        let Some((word, rest)) = self.rest.split_once('=') else { return false };
        self.rest = rest.trim_start_matches([' ', '\n']);
        let word = word.trim().to_ascii_uppercase();
        let known = PRINTED.iter().any(|(_, printed)| *printed == word);
        known
            || PARSED_ONLY.contains(&&*word)
            || is_object_id(word.strip_prefix("OID.").unwrap_or(&word))
    }

    /// Skips the value of an attribute, and returns whether it is valid.
    fn value(&mut self) -> bool {
        if let Some(quoted) = self.rest.strip_prefix('"') {
            return self.quoted(quoted);
        }
        if let Some(hex) = self.rest.strip_prefix('#') {
            let end = hex.find([',', ';', '+', ' ']).unwrap_or(hex.len());
            self.rest = &hex[end..];
            return is_der(&hex[..end]);
        }

        let mut chars = self.rest.char_indices();
        while let Some((at, c)) = chars.next() {
            match c {
                ',' | ';' | '+' => {
                    self.rest = &self.rest[at..];
                    return true;
                }
                '<' | '>' | '"' => return false,
                // A backslash is followed by two hexadecimal digits, or by a special character.
                '\\' => match chars.next() {
                    Some((_, c)) if c.is_ascii_hexdigit() => {
                        if !chars.next().is_some_and(|(_, c)| c.is_ascii_hexdigit()) {
                            return false;
                        }
                    }
                    Some((_, ' ' | ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\')) => {}
                    _ => return false,
                },
                _ => {}
            }
        }
        self.rest = "";
        true
    }

    fn quoted(&mut self, text: &str) -> bool {
        let mut escaped = false;
        let end = text.find(|c| {
            let ends = c == '"' && !escaped;
            escaped = c == '\\' && !escaped;
            ends
        });
        let Some(end) = end else { return false };
        let start = self.rest.len() - text.len();
        self.rest = &self.rest[start + end + 1..];
        true
    }
}

fn is_object_id(text: &str) -> bool {
    let mut numbers = text.split('.');
    let number = |text: &str| text.parse::<u32>().ok().filter(|_| !text.starts_with('+'));
    let Some(top) = numbers.next().and_then(number) else { return false };
    let Some(second) = numbers.next().and_then(number) else { return false };
    top <= 2 && (top == 2 || second < 40) && numbers.all(|text| number(text).is_some())
}

/// Returns whether a text is one DER element in hexadecimal digits.
fn is_der(hex: &str) -> bool {
    let digits: Option<Vec<u8>> =
        hex.chars().map(|c| c.to_digit(16).and_then(|digit| u8::try_from(digit).ok())).collect();
    let Some(digits) = digits.filter(|digits| digits.len() % 2 == 0) else { return false };
    let bytes: Vec<u8> = digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect();
    match &bytes[..] {
        // A tag of several bytes is refused.
        [tag, ..] if tag & 0x1f == 0x1f => false,
        [_, len @ 0..=0x7f, content @ ..] => content.len() == usize::from(*len),
        // The length has between one and four bytes of its own.
        [_, first @ 0x81..=0x84, rest @ ..] => {
            rest.split_at_checked(usize::from(first - 0x80)).is_some_and(|(len, content)| {
                content.len() == len.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte))
            })
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected results are those of the constructor in OpenJDK 17.
    #[test]
    fn x500_names_are_parsed_as_in_java() {
        for name in [
            "",
            "CN=a",
            "cn=a",
            "CN=a,O=b",
            "CN=a;O=b",
            "CN=a+O=b",
            "1.2.3=a",
            "OID.1.2.3=a",
            "1.2.3=#0c0161",
            "1.2.3=#0c810161",
            "EMAILADDRESS=a",
            "CN=",
            r#"CN="a,b""#,
            r"CN=a\,b",
            " CN = a , O = b ",
            "SERIALNUMBER=1",
            "UID=a",
            "T=a",
            r"CN=a\41",
            "S=a",
            "GIVENNAME=a",
            "SURNAME=x",
            "CN=a=b",
            "CN=a#b",
            "1.2=a",
            "IP=1",
            "DNQ=a",
            "DNQUALIFIER=a",
            "GENERATION=a",
            "INITIALS=a",
            "STREET=a",
            "DC=ä",
            "CN= ",
            "CN=a\nb",
        ] {
            assert!(is_valid(name), "{name}");
        }
        for name in [
            "1.2.3=#zz",
            "E=a",
            "FOO=a",
            "CN",
            "=a",
            "CN=a,",
            "a,CN=b",
            r#"CN="a"#,
            "userid=a",
            r"CN=a\zz",
            "creator",
            "bob:secret",
            "CN=a<b",
            "1=a",
            "3.2=a",
            "1.40.1=a",
            "1.2.=a",
            r#"CN=a"b"#,
            "CN=a+b",
            "GENERATIONQUALIFIER=a",
            "TITLE=a",
            r"CN=\",
            ",",
            "CN=a,,O=b",
            "CN=#61",
            "CN=#0c0261",
            "CN=#0c016161",
            "CN=#0c80",
        ] {
            assert!(!is_valid(name), "{name}");
        }
    }

    proptest::proptest! {
        #[test]
        fn parsing_random_text_never_panics(name in ".{0,40}") {
            let _ = is_valid(&name);
        }
    }
}
