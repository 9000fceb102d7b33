//! JAAS login files, which list the SASL users. `java.security.auth.login.config` sets the path.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use super::system_properties::SystemProperties;
use crate::io::text_files::check_readable;

/// The login module whose options have the form `user_NAME="PASSWORD"`.
const MODULE: &str = "org.apache.zookeeper.server.auth.DigestLoginModule";
/// The prefix of an option that defines a user.
const USER: &str = "user_";

/// Returns the users in one section of a file, with their passwords, or `None` if there is no such
/// section. As in Java, a section without a login module does not count. System properties are
/// expanded in the whole file, as in Java, so a property that is not set makes the whole file
/// invalid.
///
/// # Errors
/// A description of the error.
pub(crate) fn users(
    text: &str,
    section: &str,
    properties: &SystemProperties,
) -> Result<Option<BTreeMap<String, String>>, String> {
    let mut tokens = Tokens { rest: text.chars().peekable(), line: 1 };
    let mut found = None;
    while let Some(name) = tokens.next()? {
        let name = name.word(tokens.line)?;
        let modules = read_section(&mut tokens, name, properties)?;
        if name == section && found.replace(modules).is_some() {
            return Err(format!("the file has two sections named {section}; only one is allowed"));
        }
    }

    let Some(modules) = found.filter(|modules| !modules.is_empty()) else { return Ok(None) };
    let mut users = BTreeMap::new();
    for (module, options) in modules {
        if module != MODULE {
            return Err(format!("section {section}: {module} is not supported; use {MODULE}"));
        }
        for LoginOption { line, key, value } in options {
            let Some(user) = key.strip_prefix(USER) else { continue };
            for text in [user, &value] {
                check_readable(line, text).map_err(|error| error.to_string())?;
            }
            users.insert(user.to_owned(), value);
        }
    }

    if users.is_empty() {
        return Err(format!(
            "section {section} names no user; add an option {USER}NAME=\"PASSWORD\""
        ));
    }
    Ok(Some(users))
}

/// A login module and its options.
type Module = (String, Vec<LoginOption>);

/// An option of a login module.
struct LoginOption {
    /// The number of the line with the value, counted from 1.
    line: usize,
    key: String,
    value: String,
}

/// Reads one section: `{ module flag key=value…; … };`
fn read_section(
    tokens: &mut Tokens<'_>,
    name: &str,
    properties: &SystemProperties,
) -> Result<Vec<Module>, String> {
    let ended = || unterminated(name);
    tokens.expect('{', name)?;

    let mut modules = Vec::new();
    loop {
        let token = tokens.next()?.ok_or_else(ended)?;
        if token == Token::Symbol('}') {
            tokens.expect(';', &format!("the '}}' of section {name}"))?;
            return Ok(modules);
        }

        let module = token.word(tokens.line)?.to_owned();
        let flag = tokens.next()?.ok_or_else(ended)?;
        let flags = ["required", "requisite", "sufficient", "optional"];
        let line = tokens.line;
        let is_flag =
            |known: &&str| flag.word(line).is_ok_and(|word| word.eq_ignore_ascii_case(known));
        if !flags.iter().any(is_flag) {
            let flags = flags.join(", ");
            return Err(format!("line {line}: {module} must be followed by one of {flags}"));
        }

        let options = read_options(tokens, name, properties)?;
        modules.push((module, options));
    }
}

/// Reads the options of a login module, and the semicolon behind them: `key=value…;`
fn read_options(
    tokens: &mut Tokens<'_>,
    section: &str,
    properties: &SystemProperties,
) -> Result<Vec<LoginOption>, String> {
    let mut options = Vec::new();
    loop {
        let token = tokens.next()?.ok_or_else(|| unterminated(section))?;
        if token == Token::Symbol(';') {
            return Ok(options);
        }

        let key = token.word(tokens.line)?.to_owned();
        tokens.expect('=', &key)?;

        let value = tokens.next()?.ok_or_else(|| unterminated(section))?;
        let line = tokens.line;
        let value = properties.expand(value.word(line)?);
        let value = value.map_err(|why| format!("line {line}: {key}: {why}"))?;
        options.push(LoginOption { line, key, value });
    }
}

/// Returns the message for a file that ends within a section.
fn unterminated(section: &str) -> String {
    format!("section {section} does not end with }};")
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    Word(String),
    Symbol(char),
}

impl Token {
    /// Returns the word of a token that ends on this line.
    fn word(&self, line: usize) -> Result<&str, String> {
        match self {
            Self::Word(word) => Ok(word),
            Self::Symbol(symbol) => {
                Err(format!("line {line}: found {symbol:?} instead of a name or a value"))
            }
        }
    }
}

struct Tokens<'a> {
    rest: Peekable<Chars<'a>>,
    /// The line number at which the remaining text starts, counted from 1.
    line: usize,
}

impl Tokens<'_> {
    fn next(&mut self) -> Result<Option<Token>, String> {
        loop {
            match self.rest.next() {
                None => return Ok(None),
                Some('\n') => self.line += 1,
                Some(blank) if blank.is_whitespace() => {}
                Some('/') if self.rest.peek() == Some(&'/') => self.skip_line(),
                Some('/') if self.rest.peek() == Some(&'*') => self.skip_comment()?,
                Some(symbol @ ('{' | '}' | ';' | '=')) => return Ok(Some(Token::Symbol(symbol))),
                Some('"') => return self.quoted().map(Some),
                Some('\'') => {
                    return Err(format!("line {}: a value must be quoted with \"", self.line));
                }
                Some(first) => return Ok(Some(self.unquoted(first))),
            }
        }
    }

    /// Reads the rest of a word without quotation marks.
    fn unquoted(&mut self, first: char) -> Token {
        let mut word = String::from(first);
        let is_in_word = |c: &char| !c.is_whitespace() && !"{};=\"".contains(*c);
        while let Some(c) = self.rest.next_if(is_in_word) {
            word.push(c);
        }
        Token::Word(word)
    }

    fn expect(&mut self, symbol: char, behind: &str) -> Result<(), String> {
        match self.next()? {
            Some(Token::Symbol(found)) if found == symbol => Ok(()),
            _ if behind.starts_with('#') => {
                Err(format!("line {}: a comment must start with // in this file", self.line))
            }
            _ => Err(format!("line {}: {behind} must be followed by {symbol:?}", self.line)),
        }
    }

    fn skip_line(&mut self) {
        while self.rest.next_if(|c| *c != '\n').is_some() {}
    }

    fn skip_comment(&mut self) -> Result<(), String> {
        let first_line = self.line;
        let mut previous = ' ';
        // Skips the `*` that opens the comment, so that `/*/` does not close it.
        self.rest.next();
        for c in self.rest.by_ref() {
            self.line += usize::from(c == '\n');
            if previous == '*' && c == '/' {
                return Ok(());
            }
            previous = c;
        }
        Err(format!("line {first_line}: a comment does not end with */"))
    }

    /// Reads the rest of a quoted value, which must end on the same line.
    fn quoted(&mut self) -> Result<Token, String> {
        let mut word = String::new();
        while let Some(c) = self.rest.next_if(|c| *c != '\n') {
            match c {
                '"' => return Ok(Token::Word(word)),
                '\\' => word.extend(self.escaped()),
                _ => word.push(c),
            }
        }
        Err(format!("line {}: a quoted value does not end with \"", self.line))
    }

    /// Reads an escape sequence after its backslash and returns its character, as in Java.
    fn escaped(&mut self) -> Option<char> {
        Some(match self.rest.next_if(|c| *c != '\n')? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                let mut code = first.to_digit(8)?;
                // The maximum is `\377`.
                for _ in 0..if first <= '3' { 2 } else { 1 } {
                    let Some(digit) = self.rest.peek().and_then(|c| c.to_digit(8)) else { break };
                    self.rest.next();
                    code = code * 8 + digit;
                }
                char::from_u32(code)?
            }
            other => other,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_names_and_passwords_are_read_from_a_login_file() {
        let text = r#"
            // who may come
            Client { org.example.Other optional a=b; };
            Server { /* two * of them */
                org.apache.zookeeper.server.auth.DigestLoginModule required
                    user_bob="sec\"ret; }" debug=true user_alice=simple ;
            };"#;
        let users = users(text, "Server", &SystemProperties::default()).unwrap().unwrap();
        let users: Vec<_> = users.iter().map(|(a, b)| (&**a, &**b)).collect();
        assert_eq!(users, [("alice", "simple"), ("bob", "sec\"ret; }")]);
    }

    #[test]
    fn errors_about_login_files_describe_the_fault() {
        let module = MODULE;
        for (text, raw) in [
            (format!("Server {{ {module} required debug=true; }};"), "names no user"),
            (format!("Server {{ {module} user_a=b; }};"), "must be followed by one of"),
            ("Server { com.sun.Krb5LoginModule required; };".to_owned(), "Krb5LoginModule"),
            (format!("Server {{ {module} required user_a=b"), "does not end"),
            (format!("Server {{ {module} required user_a; }};"), "followed by '='"),
            (format!("Server {{ {module} required user_a=\"b"), "does not end"),
            ("Server; /* ".to_owned(), "followed by '{'"),
            ("# users\nServer {};".to_owned(), "line 1: a comment must start with //"),
            (format!("Server {{ {module} required user_a=\"b\n\"; }};"), "line 1: a quoted value"),
            (format!("Server {{ {module} required user_a='b'; }};"), "line 1: a value must be"),
            (
                format!(
                    "Server {{ {module} required a=b; }}; Server {{ {module} required a=b; }};"
                ),
                "two sections",
            ),
        ] {
            let error = users(&text, "Server", &SystemProperties::default()).unwrap_err();
            assert!(error.contains(raw), "{text}: {error}");
        }
    }

    #[test]
    fn login_file_without_a_server_section_defines_no_users() {
        let other = format!("Client {{ {MODULE} required user_a=b; }};");
        for text in ["", "// nothing\n", "/* nothing */", "Server { };", &other] {
            assert_eq!(users(text, "Server", &SystemProperties::default()), Ok(None), "{text}");
        }
    }

    #[test]
    fn password_with_an_unset_system_property_is_refused() {
        let text = format!(
            "Server {{\n  {MODULE} required\n  user_admin=\"pre-${{ZK_ADMIN_PASSWORD}}\";\n}};"
        );
        let mut properties = SystemProperties::default();
        assert_eq!(
            users(&text, "Server", &properties).unwrap_err(),
            "line 3: user_admin: ${ZK_ADMIN_PASSWORD}: there is no such system property; set it \
             with -DZK_ADMIN_PASSWORD=VALUE (environment variables are not looked up)"
        );
        // Java rejects the whole file if any part of it is invalid.
        let both = format!("{text}\nOther {{ {MODULE} required user_a=b; }};");
        assert!(users(&both, "Other", &properties).unwrap_err().contains("line 3: user_admin"));
        properties.set("ZK_ADMIN_PASSWORD", "secret");
        let users = users(&text, "Server", &properties).unwrap().unwrap();
        assert_eq!(users["admin"], "pre-secret");
    }

    /// The expected values are the results of Java 17.
    #[test]
    fn escape_sequences_in_passwords_are_decoded_as_in_java() {
        let text =
            format!(r#"Server {{ {MODULE} required user_a="a\tb\\ \"q\" \101\0611 \z"; }};"#);
        let users = users(&text, "Server", &SystemProperties::default()).unwrap().unwrap();
        assert_eq!(users["a"], "a\tb\\ \"q\" A11 z");
    }

    proptest::proptest! {
        /// The characters are those of the syntax, because random text fails at its first token.
        #[test]
        fn arbitrary_login_file_causes_no_panic(text in "[a-z{};=\"/* \n]{0,60}") {
            let _ = users(&text, "Server", &SystemProperties::default());
        }
    }
}
