//! The errors of commands, and their text.

use std::error::Error as _;
use std::fmt;
use std::io;

use znode::{ErrorKind, path};

use super::usage::Command;
use super::words::{COMMAND_LEN_MAX, WORDS_MAX};
use crate::inheritance::InheritanceError;
use crate::lines::NOT_TEXT;

/// The reason why a command has failed.
#[derive(Debug)]
pub(super) enum CommandError {
    /// A word begins with this quote, but does not end with it.
    UnclosedQuote(char),
    TooManyWords,
    TooLong,
    /// A line of a script has malformed bytes.
    NotText {
        line_number: u64,
    },
    /// There is no command with this name.
    Unknown(String),
    /// The words or options do not fit the command.
    Usage {
        command: &'static Command,
        problem: String,
    },
    /// There is no node at this path.
    Missing(String),
    /// A new node cannot inherit the ACL of the node at this path.
    HiddenAcl(String),
    /// Nobody could repair a new node at this path if it inherited its ACL.
    PermanentAcl(String),
    /// The client or the server has refused the command.
    Client(znode::Error),
    /// The answer to the command cannot be written.
    Output(io::Error),
}

impl CommandError {
    /// Returns a short name of the kind of error, for programs.
    pub(super) fn kind(&self) -> String {
        match self {
            Self::UnclosedQuote(_)
            | Self::TooManyWords
            | Self::TooLong
            | Self::NotText { .. }
            | Self::Unknown(_)
            | Self::Usage { .. } => "Usage".to_owned(),
            Self::Missing(_) => format!("{:?}", ErrorKind::NoNode),
            Self::HiddenAcl(_) | Self::PermanentAcl(_) => format!("{:?}", ErrorKind::NoAuth),
            Self::Client(error) => format!("{:?}", error.kind()),
            Self::Output(_) => "Output".to_owned(),
        }
    }
}

impl From<znode::Error> for CommandError {
    fn from(error: znode::Error) -> Self {
        Self::Client(error)
    }
}

impl From<InheritanceError> for CommandError {
    fn from(error: InheritanceError) -> Self {
        match error {
            InheritanceError::Hidden(path) => Self::HiddenAcl(path),
            InheritanceError::Permanent(path) => Self::PermanentAcl(path),
            InheritanceError::Client(error) => Self::Client(error),
        }
    }
}

impl From<io::Error> for CommandError {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnclosedQuote(quote) => {
                write!(f, "a quotation mark is not closed: {quote}")
            }
            Self::TooManyWords => {
                write!(f, "the line has more than {WORDS_MAX} words; put data into quotes")
            }
            Self::TooLong => {
                write!(f, "the line has more than {COMMAND_LEN_MAX} bytes that are not data")
            }
            Self::NotText { line_number } => {
                write!(f, "line {line_number} of the script: {NOT_TEXT}")
            }
            Self::Unknown(name) => {
                write!(f, "Command not found: {name}; `help` lists the commands")
            }
            Self::Usage { command, problem } => write!(f, "{problem}; usage: {command}"),
            Self::Missing(path) => write!(f, "Node does not exist: {path}"),
            Self::HiddenAcl(path) => write!(
                f,
                "Insufficient permission: a new node gets the ACL of {path}, but you may not read \
                 all of that ACL; write an ACL after the data, with an entry for each identity that \
                 uses the node, such as auth::cdrwa,digest:SERVICE:HASH:cdrwa"
            ),
            Self::PermanentAcl(path) => write!(
                f,
                "{path} would get the ACL of its parent, with which nobody could change that ACL or \
                 delete a child; write an ACL after the data, such as world:anyone:cdrwa"
            ),
            Self::Client(error) => refusal(error, f),
            Self::Output(error) => write!(f, "cannot print the result: {error}"),
        }
    }
}

/// Writes an error of the client. Uses the words of `zkCli` if they are clear.
fn refusal(error: &znode::Error, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    if error.is_session_over() {
        let advice = if error.op() == "connect" { "" } else { "; `connect` opens a new session" };
        return write!(f, "Not connected: {error}{advice}");
    }

    // If the error has a source, its text says more than the path: for example, that the chroot
    // does not exist.
    let Some(node) = error.path().filter(|_| error.source().is_none()) else {
        return write!(f, "{error}");
    };

    // These two operations can fail because of the node's parent.
    let parent = path::parent(node).filter(|_| matches!(error.op(), "create" | "delete"));
    match (error.kind(), parent) {
        (ErrorKind::NoNode, Some(parent)) if error.op() == "create" => {
            write!(f, "Node does not exist: {parent}, the parent of {node}")
        }
        (ErrorKind::NoNode, _) => write!(f, "Node does not exist: {node}"),
        (ErrorKind::NodeExists, _) => write!(f, "Node already exists: {node}"),
        (ErrorKind::NotEmpty, _) => write!(f, "Node not empty: {node}"),
        (ErrorKind::NoChildrenForEphemerals, _) => {
            write!(f, "Ephemerals cannot have children: {node}")
        }
        (ErrorKind::BadVersion, _) => write!(f, "Version is not valid: {node} has another version"),
        (ErrorKind::NoAuth, Some(parent)) => {
            write!(f, "Insufficient permission: {node}; the ACL of {parent} forbids this")
        }
        (ErrorKind::NoAuth, None) => write!(f, "Insufficient permission: {node}"),
        _ => write!(f, "{error}"),
    }
}
