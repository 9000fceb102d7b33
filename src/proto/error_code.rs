//! The codes of errors in the headers of replies.

use super::jute::{Decode, DecodeError, Decoder, Encode};

macro_rules! error_codes {
    ($($(#[$meta:meta])* $name:ident = $code:literal $text:literal,)*) => {
        /// The error code with which a server replies to a request. The names are those of
        /// ZooKeeper.
        ///
        /// ```
        /// use znode::ErrorCode;
        ///
        /// assert_eq!(ErrorCode::from(-101), ErrorCode::NoNode);
        /// assert_eq!(ErrorCode::NoNode.to_string(), "node does not exist");
        /// assert_eq!(ErrorCode::Other(-999).code(), -999);
        /// ```
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
        #[doc(alias = "KeeperException")]
        #[non_exhaustive]
        pub enum ErrorCode {
            $($(#[$meta])* #[error($text)] $name,)*
            /// A code that ZooKeeper 3.9 does not define.
            #[error("the server has sent the unknown error code {0}")]
            Other(i32),
        }

        impl ErrorCode {
            /// All codes that ZooKeeper 3.9 defines.
            pub const ALL: &'static [ErrorCode] = &[$(ErrorCode::$name,)*];

            /// Returns the number that stands for this error in a reply.
            pub fn code(self) -> i32 {
                match self {
                    $(Self::$name => $code,)*
                    Self::Other(code) => code,
                }
            }
        }

        impl From<i32> for ErrorCode {
            fn from(code: i32) -> Self {
                match code {
                    $($code => Self::$name,)*
                    code => Self::Other(code),
                }
            }
        }
    };
}

error_codes! {
    /// No error.
    Ok = 0 "ok",
    /// Marks the beginning of the range of system errors, and stands for no particular error.
    SystemError = -1 "the server reports a system error; its log may say why",
    /// The operation of a transaction was not executed, because an earlier one has failed.
    RuntimeInconsistency = -2 "not executed, because another operation of the same `multi` failed",
    /// The data is inconsistent. ZooKeeper defines this error, but no server sends it.
    DataInconsistency = -3
        "error -3 (data inconsistency); ZooKeeper servers never send this error, so \
         check the server, and any proxy in front of it",
    /// The connection was lost. Only clients report this error.
    ConnectionLoss = -4 "connection lost",
    /// The server could not decode the request, or failed to execute it.
    MarshallingError = -5 "the server cannot parse the request or one of its values",
    /// The server does not support the operation, or does not allow it.
    Unimplemented = -6 "the server does not implement the operation",
    /// The operation has timed out. ZooKeeper defines this error, but no server sends it.
    OperationTimeout = -7 "operation timed out",
    /// A path, flag or time to live is invalid.
    BadArguments = -8 "bad arguments",
    /// The server does not know the session. Only servers send this error, to each other.
    UnknownSession = -12 "the server does not know the session",
    /// The new configuration cannot be activated, because too few of its servers have caught up
    /// with the leader.
    NewConfigNoQuorum = -13
        "too few voting servers of the new configuration are running and synchronized \
         with the leader; start the missing servers, and try again",
    /// Another reconfiguration is in progress.
    ReconfigInProgress = -14 "another reconfiguration is in progress; try again later",
    /// Marks the beginning of the range of errors that requests cause, and stands for no particular
    /// error.
    ApiError = -100 "the server refuses the request and gives no reason; its log may say why",
    /// The node does not exist.
    NoNode = -101 "node does not exist",
    /// The ACL denies the operation.
    NoAuth = -102 "not authorised",
    /// The version is not the expected one.
    BadVersion = -103 "the node's version is not the expected one",
    /// The parent is ephemeral.
    NoChildrenForEphemerals = -108 "ephemeral nodes cannot have children",
    /// The node exists already.
    NodeExists = -110 "node exists already",
    /// The node has children.
    NotEmpty = -111 "node has children",
    /// The session has expired or is closing.
    SessionExpired = -112 "session expired",
    /// The caller has passed an invalid callback. Only clients report this error.
    InvalidCallback = -113
        "error -113 (invalid callback); ZooKeeper servers never send this error, so \
         check the server, and any proxy in front of it",
    /// The ACL is empty, malformed, or names no identity.
    InvalidAcl = -114 "invalid ACL",
    /// Authentication failed.
    AuthFailed = -115 "authentication failed",
    /// The session has moved to another connection.
    SessionMoved = -118
        "the session now uses another connection; another client may have resumed the session",
    /// The server is read-only, and has refused a write.
    NotReadOnly = -119 "the server is read-only",
    /// The request would create an ephemeral node, but the session is a local session that cannot
    /// be upgraded.
    EphemeralOnLocalSession = -120 "a local session cannot have ephemeral nodes",
    /// There is no such watch.
    NoWatcher = -121 "no such watch",
    /// The request has timed out. Only clients report this error.
    RequestTimeout = -122 "request timed out",
    /// The servers do not allow reconfiguration.
    ReconfigDisabled = -123 "reconfiguration is disabled",
    /// The client must authenticate first. The server closes the session.
    SessionClosedRequireSaslAuth = -124 "the server requires authentication by SASL",
    /// A hard quota would be exceeded.
    QuotaExceeded = -125 "quota exceeded",
    /// The server was overloaded, and the request has waited there for too long.
    ThrottledOp = -127 "discarded by the server: too many requests are waiting there",
}

impl Decode<'_> for ErrorCode {
    const MIN_LEN: usize = 4;

    fn decode(from: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        i32::decode(from).map(Self::from)
    }
}

impl Encode for ErrorCode {
    fn encode(&self, out: &mut Vec<u8>) {
        self.code().encode(out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_codes_can_be_converted_to_numbers_and_back() {
        for code in ErrorCode::ALL {
            assert_eq!(ErrorCode::from(code.code()), *code);
        }
        assert_eq!(ErrorCode::from(-999).code(), -999);
    }
}
