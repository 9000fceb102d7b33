//! Why a command fails: a message for people, and an exit code for scripts.

use std::borrow::Cow;
use std::error::Error as _;
use std::fmt;
use std::io::{self, Write as _};

use znode::{Error, ErrorKind, TlsFault};
use znode_recipes::{LockError, LockErrorKind, RecipeError, RecipeErrorKind};

use crate::output::escape;

/// The exit codes of the command `znode`. `--help` explains them with the text in [`EXIT_CODES`].
pub(crate) mod exit_code {
    pub(crate) const NO: u8 = 1;
    pub(crate) const USAGE: u8 = 2;
    pub(crate) const NO_NODE: u8 = 3;
    pub(crate) const CONFLICT: u8 = 4;
    pub(crate) const DENIED: u8 = 5;
    pub(crate) const NO_CONNECTION: u8 = 6;
    pub(crate) const OTHER: u8 = 7;
    pub(crate) const SEQUENCE: u8 = 8;
    /// If signal `n` has ended a process, the exit code is this number plus `n`, as in shells.
    pub(crate) const SIGNAL: u8 = 128;
}

/// The signal that ends a program whose reader has ended.
const SIGPIPE: i32 = 13;

/// The part of `--help` about exit codes.
pub(crate) const EXIT_CODES: &str = "\
Exit codes:
  0      success
  1      the answer is no: `diff` has found a difference, `check` has found a fault, or a command in
         a script of `shell` has failed
  2      the command line, ensembles.toml or the input is invalid
  3      the node does not exist
  4      the node already exists, has another version, or has children
  5      access denied
  6      no server can be reached, or the connection was lost
  7      any other failure
  8      `import` has written all nodes, but new sequential nodes would get numbers that are too low
  128+N  ended by signal N
`znode lock` and `znode elect` return the exit code of the command that they run.";

/// What errors of the client and the recipes advise their callers to do in Rust, and what users of
/// the command can do instead.
const ADVICE: [(&str, &str); 17] = [
    ("first call ensure_path with Parents::Persistent", "write it with `znode set --create`"),
    ("ConnectOptions::default_acl or the setting", "the setting"),
    ("Acl::creator_all() (auth::cdrwa)", "auth::cdrwa"),
    ("vec![Acl::creator_all()] (auth::cdrwa)", "auth::cdrwa"),
    ("vec![Acl::open()] (world:anyone:cdrwa)", "world:anyone:cdrwa"),
    (
        "Acl::creator_all needs an identity, as does any entry with the scheme `auth`",
        "an entry with the scheme `auth` needs an identity",
    ),
    ("create it; a chroot", "connect without this chroot, and create it as a node; a chroot"),
    ("pass credentials to ConnectOptions::auth", "`znode --help` explains how to set credentials"),
    ("set ConnectOptions::tls (crate feature `tls`)", "start another shell for these servers"),
    (", see ConnectOptions::request_len_max", ""),
    ("; Client::update_hosts shows how to follow changes", ""),
    (", expect it with TlsOptions::server_name", ""),
    ("certificates or keys of TlsOptions", "certificates or keys"),
    ("TlsOptions::root_certificates", "tls_roots"),
    ("TlsOptions::accept_common_name", "tls_common_name"),
    ("TlsOptions::key_store", "tls_certificate"),
    ("the counter's Layout and type", "--type and --layout"),
];

/// The reason why a command has failed: a message and an exit code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    message: String,
}

impl Failure {
    pub(crate) fn new(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Creates a failure after which this process dies of a signal.
    pub(crate) fn signal(signal: i32) -> Self {
        Self::new(exit_code::SIGNAL.saturating_add(u8::try_from(signal).unwrap_or_default()), "")
    }

    /// Returns the signal of which this process has to die, if there is one.
    pub(crate) fn fatal_signal(&self) -> Option<i32> {
        self.code.checked_sub(exit_code::SIGNAL).map(i32::from)
    }

    /// Adds a sentence about what the command has done before it has failed.
    pub(crate) fn with_summary(self, summary: &str) -> Self {
        let message = match self.fatal_signal() {
            _ if summary.is_empty() => return self,
            Some(SIGPIPE) => return self,
            Some(_) => format!("interrupted; {summary}"),
            None => format!("{}\n{summary}", self.message),
        };
        Self { message, ..self }
    }

    /// Creates a failure with the exit code for a wrong command line, file or input.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(exit_code::USAGE, message)
    }

    /// Converts an error of the client to a failure. If `advice` contains the kind of this error,
    /// adds that advice to the message.
    pub(crate) fn with_advice(error: &Error, advice: &[(ErrorKind, &str)]) -> Self {
        let kind = error.kind();
        // If the chroot is missing, the error has a source, which already says what to do.
        let is_explained = kind == ErrorKind::NoNode && error.source().is_some();
        let known = advice.iter().find(|(about, _)| *about == kind && !is_explained);
        let known = known.map(|(_, advice)| *advice);
        let message = match known.or_else(|| general_advice(kind)) {
            Some(advice) => format!("{error}; {advice}"),
            None => error.to_string(),
        };
        Self::new(code_of(kind), message)
    }

    /// Writes the message to standard error. It is lost if standard error is closed.
    pub(crate) fn report(&self) {
        if !self.message.is_empty() {
            report(&self.message);
        }
    }
}

/// The first items of a list in a message, and the number of the others. Each is shown on a new
/// line.
#[derive(Debug, Default)]
pub(crate) struct Shortlist {
    shown: Vec<String>,
    more: u64,
}

impl Shortlist {
    const SHOWN_MAX: usize = 10;

    pub(crate) fn of(item: String) -> Self {
        Self { shown: vec![item], more: 0 }
    }

    pub(crate) fn push(&mut self, item: String) {
        match self.shown.len() {
            Self::SHOWN_MAX => self.more += 1,
            _ => self.shown.push(item),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.shown.is_empty()
    }
}

impl fmt::Display for Shortlist {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let more = (self.more > 0).then(|| format!("and {} more", self.more));
        self.shown.iter().chain(&more).try_for_each(|item| write!(f, "\n  {item}"))
    }
}

/// Writes a message to standard error. Escapes control characters, and gives the advice in the
/// message [for users](for_users).
pub(crate) fn report(message: &str) {
    let message = for_users(message);
    let mut lines = message.lines();
    let mut out = io::stderr().lock();
    let first = lines.next().unwrap_or_default();
    let _ = writeln!(out, "znode: {}", escape(&shortened(first)));
    for line in lines {
        let _ = writeln!(out, "{}", escape(&shortened(line)));
    }
}

/// Leaves out the middle of a very long line, which quotes a path or other input. The reason is at
/// one of its ends.
fn shortened(line: &str) -> Cow<'_, str> {
    const END_LEN: usize = 2_000;

    if line.len() <= 2 * END_LEN {
        return Cow::Borrowed(line);
    }
    let head = &line[..line.floor_char_boundary(END_LEN)];
    let tail = &line[line.ceil_char_boundary(line.len() - END_LEN)..];
    Cow::Owned(format!("{head}…{tail}"))
}

/// Returns a message in which the advice for Rust programs is replaced by advice for users of the
/// command.
pub(crate) fn for_users(message: &str) -> Cow<'_, str> {
    let mut shown = Cow::Borrowed(message);
    for (in_rust, here) in ADVICE {
        if shown.contains(in_rust) {
            shown = Cow::Owned(shown.replace(in_rust, here));
        }
    }
    shown
}

/// Returns what helps against an error of this kind in all commands, if anything does.
fn general_advice(kind: ErrorKind) -> Option<&'static str> {
    match kind {
        ErrorKind::NoAuth | ErrorKind::AuthFailed => {
            Some("`znode --help` explains how to set credentials")
        }
        ErrorKind::Unreachable | ErrorKind::ConnectTimeout => Some(
            "check --connect, ZNODE_CONNECT or ensembles.toml; if the servers are just \
             starting, add --connect-timeout 1m",
        ),
        ErrorKind::Tls(_) => Some("`znode --help` lists the TLS settings"),
        _ => None,
    }
}

fn code_of(kind: ErrorKind) -> u8 {
    match kind {
        ErrorKind::InvalidPath
        | ErrorKind::InvalidConfig
        | ErrorKind::InvalidConnectString
        | ErrorKind::InvalidTtl
        | ErrorKind::InvalidAcl
        | ErrorKind::TooLarge
        | ErrorKind::Tls(
            TlsFault::NotConfigured | TlsFault::InvalidOptions | TlsFault::InvalidName,
        ) => exit_code::USAGE,
        ErrorKind::NoNode => exit_code::NO_NODE,
        // After `create`, scripts may treat this code as success, because the node exists. So all
        // other reasons why a node cannot be created have another code.
        ErrorKind::NodeExists | ErrorKind::BadVersion | ErrorKind::NotEmpty => exit_code::CONFLICT,
        ErrorKind::NoAuth | ErrorKind::AuthFailed => exit_code::DENIED,
        ErrorKind::ConnectionLoss
        | ErrorKind::AnswerTooLarge
        | ErrorKind::Timeout
        | ErrorKind::ConnectTimeout
        | ErrorKind::Unreachable
        | ErrorKind::Tls(_)
        | ErrorKind::SessionExpired
        | ErrorKind::Closed
        | ErrorKind::Overloaded
        | ErrorKind::NotReadOnly => exit_code::NO_CONNECTION,
        _ => exit_code::OTHER,
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::with_advice(&error, &[])
    }
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        let code = match (error.client_error(), error.kind()) {
            (Some(cause), _) => code_of(cause.kind()),
            (None, LockErrorKind::InvalidPath) => exit_code::USAGE,
            (None, _) => exit_code::OTHER,
        };
        Self::new(code, error.to_string())
    }
}

impl From<RecipeError> for Failure {
    fn from(error: RecipeError) -> Self {
        let code = match (error.client_error(), error.kind()) {
            (Some(cause), _) => code_of(cause.kind()),
            (None, RecipeErrorKind::InvalidPath | RecipeErrorKind::InvalidArgument) => {
                exit_code::USAGE
            }
            (None, _) => exit_code::OTHER,
        };
        match error.client_error().and_then(|cause| general_advice(cause.kind())) {
            Some(advice) => Self::new(code, format!("{error}; {advice}")),
            None => Self::new(code, error.to_string()),
        }
    }
}

/// Converts an error of standard input or output. If the program that reads the output has ended,
/// there is no message.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::signal(SIGPIPE),
            io::ErrorKind::InvalidInput => Self::usage(error.to_string()),
            _ => Self::new(exit_code::OTHER, error.to_string()),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

#[cfg(test)]
mod tests {
    use znode::{ConnectString, InvalidAcl, InvalidConnectString};

    use super::*;

    #[test]
    fn messages_advise_no_functions_of_rust() {
        for (message, part) in [
            (InvalidConnectString::Credentials.to_string(), "`znode --help` explains"),
            ("dns-srv://zk".parse::<ConnectString>().unwrap_err().to_string(), "SRV records"),
            (InvalidAcl::NotChosen.to_string(), "(ZNODE_DEFAULT_ACL) to auth::cdrwa for"),
            (InvalidAcl::NotChosen.to_string(), "or to world:anyone:cdrwa for"),
            (TlsFault::NotConfigured.to_string(), "start another shell"),
            (TlsFault::InvalidOptions.to_string(), "cannot load the certificates or keys"),
            ("add it with TlsOptions::root_certificates".to_owned(), "add it with tls_roots"),
            ("accept it with TlsOptions::accept_common_name".to_owned(), "with tls_common_name"),
            ("set one by TlsOptions::key_store".to_owned(), "set one by tls_certificate"),
        ] {
            let shown = for_users(&message);
            assert!(shown.contains(part), "{shown}");
            assert!(!shown.contains("Options") && !shown.contains("Client::"), "{shown}");
        }
    }

    #[test]
    fn exit_code_tells_the_kind_of_failure() {
        for (kind, code) in [
            (ErrorKind::InvalidPath, 2),
            (ErrorKind::Tls(TlsFault::InvalidOptions), 2),
            (ErrorKind::NoNode, 3),
            (ErrorKind::BadVersion, 4),
            (ErrorKind::NoAuth, 5),
            (ErrorKind::ConnectionLoss, 6),
            (ErrorKind::QuotaExceeded, 7),
            (ErrorKind::NoChildrenForEphemerals, 7),
        ] {
            assert_eq!(code_of(kind), code, "{kind}");
            assert!(EXIT_CODES.contains(&format!("\n  {code}  ")), "{code} is not explained");
        }
    }

    #[test]
    fn command_ends_without_a_message_if_its_output_is_closed() {
        let failure = Failure::from(io::Error::from(io::ErrorKind::BrokenPipe));
        assert_eq!((failure.code, failure.to_string()), (141, String::new()));
    }
}
