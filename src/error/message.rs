//! Builds the text of an error: the operation, its path, and the reason.

use std::fmt;

use super::whole_call::may_have_changed;
use super::{Error, ErrorKind, Outcome};
use crate::types::one_line::OneLine;
use crate::types::path;
use crate::types::path_limits::QuotedPath;

const MAY_BE_DONE: &str = "; the operation may have taken effect";

/// What an operation of a transaction does to its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Create,
    /// Creates an ephemeral node, as a part of a transaction.
    CreateEphemeral,
    Delete,
    SetData,
    Check,
    Read,
}

/// What an application can do about the end of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hint {
    /// A supervisor opens the next session.
    NextSession,
    /// The runtime has ended, which a client on its own thread would have outlived.
    OwnThread,
}

impl Action {
    /// Returns what the client's method `op` does to the node at its path, or `None` if that
    /// depends on which nodes exist.
    fn of(op: &str) -> Option<Self> {
        match op {
            "create" | "create_proven" | "create_with_parents" | "ensure_path" => {
                Some(Self::Create)
            }
            "delete" => Some(Self::Delete),
            "set_data" | "set_data_proven" | "set_acl" => Some(Self::SetData),
            "get_data" | "get_children" | "get_acl" => Some(Self::Read),
            _ => None,
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Create | Self::CreateEphemeral => "create",
            Self::Delete => "delete",
            Self::SetData => "set_data",
            Self::Check => "check",
            Self::Read => "read",
        })
    }
}

impl Error {
    /// Returns the first words of the message: the name of the method, or a phrase if the name and
    /// the path alone would say too little.
    fn subject(&self) -> &'static str {
        match self.op {
            "close" => "closing the session",
            "detach" => "detaching the client from its session",
            "remove" => "removing the watch",
            "watch" if self.path.is_none() => "waiting for a watch event",
            op => op,
        }
    }

    /// Returns a reason that is more precise than the kind of the error, if the operation and the
    /// outcome allow one.
    fn reason(&self) -> Option<&'static str> {
        match (self.kind, self.outcome) {
            (ErrorKind::NoAuth, Outcome::Rejected) => self.denial_reason(),
            // The kind is `Closed`, whose text would say that the application has closed the
            // client.
            _ if self.hint == Some(Hint::OwnThread) => {
                Some("the tokio runtime of this client has ended, or its task has panicked")
            }
            // The usual texts would say that nothing was written, or advise a retry.
            (ErrorKind::QuotaExceeded, _) if self.has_earlier_effect => {
                Some("a request exceeds a quota")
            }
            (ErrorKind::Overloaded, _) if self.has_earlier_effect => {
                Some("too many requests are waiting in this client or at the server")
            }
            (ErrorKind::ConnectionLoss, Outcome::NotSent) if self.has_earlier_effect => {
                Some("the connection was lost")
            }
            (ErrorKind::Conflict, _) if self.has_earlier_effect => {
                Some("other clients keep changing the nodes that this transaction reads")
            }
            (ErrorKind::Timeout, _) if self.op == "detach" => {
                Some("the session would keep a node that the application has given up")
            }
            // The client has refused the write, not a server.
            (ErrorKind::QuotaExceeded, Outcome::NotSent) => Some("not sent"),
            (ErrorKind::Overloaded, Outcome::NotSent) => {
                Some("not sent: too many requests of this client are waiting; retry later")
            }
            (ErrorKind::Overloaded, Outcome::Rejected) => {
                Some("discarded by the server: too many requests are waiting there; retry later")
            }
            (ErrorKind::BadArguments, Outcome::Rejected) if self.op == "reconfig" => {
                Some("the server refuses this change as invalid; its log says why")
            }
            (ErrorKind::BadArguments, Outcome::Rejected) if self.op == "multi_read" => Some(
                "the request exceeds the server's multiRead.maxOps (1000 reads by default) or \
                 multiRead.maxResponseBytes (64 MiB by default); split it into several requests",
            ),
            (ErrorKind::BadArguments, Outcome::Rejected) => Some(match self.action() {
                Some(Action::Delete) => "the root and ZooKeeper's own nodes cannot be deleted",
                _ => "the server refuses the arguments as invalid; its log may say why",
            }),
            (ErrorKind::InvalidAcl, Outcome::Rejected) => Some(
                "the server refuses the ACL; check its schemes and ids; Acl::creator_all needs an \
                 identity, as does any entry with the scheme `auth`, so the client must \
                 authenticate before it uses one",
            ),
            (ErrorKind::ConnectionLoss, Outcome::NotSent) => {
                Some("not sent: the connection was lost")
            }
            (ErrorKind::Unimplemented, _) if self.op.starts_with("create") => {
                Some("the server does not support this kind of node, or has disabled it")
            }
            (ErrorKind::Unimplemented, _) => match self.op {
                "add_watch" => Some(
                    "the server does not support persistent watches, on which caches rely, too; \
                     they need ZooKeeper 3.6 or later",
                ),
                "remove_watches" => Some("this operation needs ZooKeeper 3.5 or later"),
                "get_ephemerals" | "get_all_children_number" => {
                    Some("this operation needs ZooKeeper 3.6 or later")
                }
                "who_am_i" => Some("this operation needs ZooKeeper 3.7 or later"),
                _ => None,
            },
            (ErrorKind::InvalidData, _) => match self.op {
                "create" | "set_data" => Some("the value cannot be encoded"),
                "quota" => Some("the quota cannot be decoded"),
                op if only_reads(op) => Some("the node's data cannot be decoded"),
                _ => None,
            },
            _ => None,
        }
    }

    /// Returns what the request does to its node, if that is certain.
    fn action(&self) -> Option<Action> {
        self.action.or_else(|| Action::of(self.op))
    }

    /// Returns which node's ACL has denied the operation, if that is certain. Servers check the
    /// parent's ACL before they create or delete a node.
    fn denial_reason(&self) -> Option<&'static str> {
        // The reason refers to the node that the message names.
        self.path.as_ref()?;

        Some(match self.action()? {
            Action::Create | Action::CreateEphemeral | Action::Delete => {
                "permission denied by the ACL of the parent"
            }
            // The reply does not show whether the node is such a container.
            Action::SetData if self.op != "set_acl" => {
                "permission denied by the ACL of this node; if it is a container that a recipe has \
                 created, which would vanish with its data, first call ensure_path with \
                 Parents::Persistent"
            }
            _ => "permission denied by the ACL of this node",
        })
    }
}

/// Shows the message and the kind, because `unwrap` and a `main` that fails print this form.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self} ({:?})", self.kind)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(carried) = self.source.as_ref().filter(|_| self.is_carrier) {
            write!(f, "{carried}")?;
            // The carried error does not know of earlier attempts.
            if self.has_earlier_effect && self.outcome != Outcome::Unknown {
                f.write_str(MAY_BE_DONE)?;
            }
            return Ok(());
        }

        f.write_str(self.subject())?;
        if let Some(path) = &self.path {
            write!(f, " {}", QuotedPath(path))?;
        }
        if let (Some(index), Some(action)) = (self.op_index, self.action) {
            write!(f, " ({action}, operation index {index})")?;
        }
        f.write_str(": ")?;

        let parent = self.path.as_deref().and_then(path::parent);
        let precise_reason = self.reason();
        let reason: &dyn fmt::Display = match &precise_reason {
            Some(reason) => reason,
            None => &self.kind,
        };
        // A source can quote stored data, or what a server has sent.
        match (self.source.as_ref().map(OneLine), self.kind, parent) {
            // These sources say all that the reason would say.
            (Some(source), ErrorKind::NoNode | ErrorKind::InvalidPath, _) => write!(f, "{source}")?,
            (Some(source), ErrorKind::Tls(_), _) => write!(f, "TLS: {source}")?,
            (Some(source), _, _) => write!(f, "{reason}: {source}")?,
            (None, _, Some(parent)) if self.is_parent_missing => {
                write!(f, "the parent {} does not exist", QuotedPath(parent))?;
            }
            (None, _, _) => write!(f, "{reason}")?,
        }

        if may_have_changed(self) {
            f.write_str(MAY_BE_DONE)?;
        }

        f.write_str(match self.hint {
            Some(Hint::NextSession) => {
                "; the next call of a recipe that was made with `supervised` uses the next session, \
                 and so does a new Supervisor::client()"
            }
            Some(Hint::OwnThread) => {
                "; with ConnectOptions::own_thread, a client outlives the runtime"
            }
            None => "",
        })
    }
}

/// Returns whether the client's method `op` changes no node, whatever its outcome.
pub(super) fn only_reads(op: &str) -> bool {
    op.starts_with("get_")
        || matches!(op, "exists" | "sync" | "multi_read" | "who_am_i" | "quota" | "add_auth")
        || matches!(op, "add_watch" | "remove_watches" | "watch" | "watch_data" | "remove")
        || op == "check_permissions"
}
