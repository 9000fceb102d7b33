//! The codes of operations in the headers of requests.

use super::jute::DecodeError;

macro_rules! op_codes {
    ($($(#[$meta:meta])* $name:ident = $code:literal,)*) => {
        /// The operation that a request asks for. The names are those of ZooKeeper
        /// (`ZooDefs.OpCode`).
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        #[repr(i32)]
        pub enum OpCode {
            $($(#[$meta])* $name = $code,)*
        }

        impl OpCode {
            /// All operations, in the order of their declaration.
            pub const ALL: &'static [OpCode] = &[$(OpCode::$name,)*];
        }

        impl TryFrom<i32> for OpCode {
            type Error = DecodeError;

            fn try_from(code: i32) -> Result<Self, DecodeError> {
                match code {
                    $($code => Ok(Self::$name),)*
                    _ => Err(DecodeError::UnknownValue {
                        what: "operation code",
                        value: i64::from(code),
                    }),
                }
            }
        }
    };
}

op_codes! {
    /// Reserved for notifications. A server refuses it from a client.
    Notification = 0,
    /// Creates a node, and returns its path.
    Create = 1,
    /// Deletes a node without children.
    Delete = 2,
    /// Reads the metadata of a node, or reports that the node does not exist.
    Exists = 3,
    /// Reads the data and the metadata of a node.
    GetData = 4,
    /// Writes the data of a node.
    SetData = 5,
    /// Reads the ACL.
    GetAcl = 6,
    /// Writes the ACL.
    SetAcl = 7,
    /// Lists the children of a node.
    GetChildren = 8,
    /// Waits until this server has caught up with its leader.
    Sync = 9,
    /// Tells the server that the client is alive.
    Ping = 11,
    /// Lists the children of a node, and reads the metadata of the node.
    GetChildren2 = 12,
    /// Compares the version of a node's data with the expected one. Allowed only in a transaction.
    Check = 13,
    /// Executes several writes as one transaction.
    Multi = 14,
    /// Creates a node, and returns its path and metadata.
    Create2 = 15,
    /// Changes the members of the ensemble.
    Reconfig = 16,
    /// Asks whether the session has a watch of the given type at a path.
    CheckWatches = 17,
    /// Removes watches.
    RemoveWatches = 18,
    /// Creates a container node, which the server deletes some time after its last child was
    /// deleted.
    CreateContainer = 19,
    /// Deletes an empty container node. Only servers use this operation. The server in
    /// `znode-testing` refuses it if a client requests it.
    DeleteContainer = 20,
    /// Creates a node with a time to live. The server deletes the node when it has no children and
    /// was not written for that time.
    CreateTtl = 21,
    /// Executes several independent reads.
    MultiRead = 22,
    /// Adds an identity to the connection.
    Auth = 100,
    /// Restores one-shot watches after a reconnect.
    SetWatches = 101,
    /// Carries one message of a SASL login.
    Sasl = 102,
    /// Lists the ephemeral nodes of the session.
    GetEphemerals = 103,
    /// Counts all nodes below a node.
    GetAllChildrenNumber = 104,
    /// Restores watches of every kind after a reconnect.
    SetWatches2 = 105,
    /// Adds a persistent watch.
    AddWatch = 106,
    /// Lists the identities of the connection.
    WhoAmI = 107,
    /// Opens a session. Only servers send this operation, to each other.
    CreateSession = -10,
    /// Closes the session.
    CloseSession = -11,
    /// Stands for a failed write in the transaction log. Only servers use this code.
    Error = -1,
}

impl OpCode {
    /// Returns the number that stands for this operation in a request.
    pub fn code(self) -> i32 {
        self as i32
    }

    /// Returns whether the operation leads to a transaction. Such an operation uses up a zxid, even
    /// if it fails.
    pub fn is_write(self) -> bool {
        matches!(
            self,
            Self::Create
                | Self::Delete
                | Self::SetData
                | Self::SetAcl
                | Self::Check
                | Self::Multi
                | Self::Create2
                | Self::Reconfig
                | Self::CreateContainer
                | Self::DeleteContainer
                | Self::CreateTtl
                | Self::CreateSession
                | Self::CloseSession
        )
    }

    /// Returns whether a client may request this operation by itself, outside of a transaction, and
    /// the operation changes nodes if it succeeds.
    pub fn changes_nodes(self) -> bool {
        matches!(
            self,
            Self::Create
                | Self::Create2
                | Self::CreateContainer
                | Self::CreateTtl
                | Self::Delete
                | Self::SetData
                | Self::SetAcl
                | Self::Multi
                | Self::Reconfig
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_can_be_converted_to_numbers_and_back() {
        for op in OpCode::ALL {
            assert_eq!(OpCode::try_from(op.code()), Ok(*op));
        }
        assert!(OpCode::try_from(10).is_err());
    }
}
