//! The bodies of requests, in the order of the operations' codes.

use std::borrow::Cow;

use super::acl::AclRecord;
use super::ids::{Version, Zxid};

__record! {
    /// The body of the requests `create`, `create2` and `createContainer`.
    pub struct CreateRequest<'a> {
        /// The path of the node. If the node is sequential, the server appends its number.
        pub path: Cow<'a, str>,
        /// The data, which may be null or empty.
        pub data: Option<&'a [u8]>,
        /// The ACL.
        pub acl: Option<Vec<AclRecord<'a>>>,
        /// The number of the [`CreateMode`](crate::CreateMode).
        pub flags: i32,
    }
}

__record! {
    /// The body of the request `createTTL`.
    pub struct CreateTtlRequest<'a> {
        /// The path of the node. If the node is sequential, the server appends its number.
        pub path: Cow<'a, str>,
        /// The data, which may be null or empty.
        pub data: Option<&'a [u8]>,
        /// The ACL.
        pub acl: Option<Vec<AclRecord<'a>>>,
        /// The number of the [`CreateMode`](crate::CreateMode).
        pub flags: i32,
        /// The time to live, in milliseconds.
        pub ttl_ms: i64,
    }
}

__record! {
    /// The body of the request `delete`.
    pub struct DeleteRequest<'a> {
        /// The path of the node.
        pub path: Cow<'a, str>,
        /// The version that the data must have.
        pub version: Version,
    }
}

__record! {
    /// The body of the requests `exists`, `getData`, `getChildren` and `getChildren2`.
    pub struct ReadRequest<'a> {
        /// The path of the node.
        pub path: Cow<'a, str>,
        /// Whether to set a one-shot watch.
        pub watch: bool,
    }
}

__record! {
    /// The body of the request `setData`.
    pub struct SetDataRequest<'a> {
        /// The path of the node.
        pub path: Cow<'a, str>,
        /// The data, which may be null or empty.
        pub data: Option<&'a [u8]>,
        /// The version that the data must have.
        pub version: Version,
    }
}

__record! {
    /// The body of the requests that contain only a path: `getACL`, `sync`, `getAllChildrenNumber`,
    /// and `getEphemerals`, for which the path is a prefix.
    pub struct PathRequest<'a> {
        /// The path of the node. It may be null where Apache's server allows that.
        pub path: Option<Cow<'a, str>>,
    }
}

__record! {
    /// The body of the request `setACL`.
    pub struct SetAclRequest<'a> {
        /// The path of the node.
        pub path: Cow<'a, str>,
        /// The ACL.
        pub acl: Option<Vec<AclRecord<'a>>>,
        /// The version that the ACL must have (the `aversion`).
        pub version: Version,
    }
}

__record! {
    /// The body of the operation `check` in a transaction.
    pub struct CheckVersionRequest<'a> {
        /// The path of the node.
        pub path: Cow<'a, str>,
        /// The version that the data must have.
        pub version: Version,
    }
}

__record! {
    /// The body of the request `reconfig`.
    pub struct ReconfigRequest<'a> {
        /// The servers that join, separated by commas.
        pub joining: Option<Cow<'a, str>>,
        /// The ids of the servers that leave, separated by commas.
        pub leaving: Option<Cow<'a, str>>,
        /// The complete new list of members. It is used instead of `joining` and `leaving`.
        pub new_members: Option<Cow<'a, str>>,
        /// The version that the current configuration must have, or -1 for any.
        pub current_config_id: i64,
    }
}

__record! {
    /// The body of the requests `checkWatches` and `removeWatches`.
    pub struct WatchesRequest<'a> {
        /// The path of the node.
        pub path: Cow<'a, str>,
        /// The type of the watches; see [`WatcherType`](super::WatcherType). Peers may also send
        /// unknown numbers.
        pub kind: i32,
    }
}

__record! {
    /// The body of the request `deleteContainer`, which only servers use.
    pub struct DeleteContainerRequest<'a> {
        /// The path in UTF-8.
        pub path: Option<&'a [u8]>,
    }
}

__record! {
    secret
    /// The body of the request `auth`, which adds an identity to a connection.
    pub struct AuthRequest<'a> {
        /// Always 0.
        pub kind: i32,
        /// The authentication scheme, such as `digest`.
        pub scheme: Cow<'a, str>,
        /// What the scheme requires, such as `user:password`.
        pub auth: Option<&'a [u8]>,
    }
}

__record! {
    /// The body of the request `setWatches`, which restores one-shot watches after a reconnect.
    pub struct SetWatchesRequest<'a> {
        /// The newest transaction that the client has seen. The server immediately reports changes
        /// after it.
        pub relative_zxid: Zxid,
        /// Paths of nodes whose data is watched.
        pub data: Vec<Cow<'a, str>>,
        /// Paths at which the creation of a node is watched.
        pub exist: Vec<Cow<'a, str>>,
        /// Paths of nodes whose list of children is watched.
        pub child: Vec<Cow<'a, str>>,
    }
}

__record! {
    /// The body of the request `setWatches2`, which restores watches of all kinds after a
    /// reconnect.
    pub struct SetWatches2Request<'a> {
        /// The newest transaction that the client has seen. The server immediately reports changes
        /// after it.
        pub relative_zxid: Zxid,
        /// Paths of nodes whose data is watched.
        pub data: Vec<Cow<'a, str>>,
        /// Paths at which the creation of a node is watched.
        pub exist: Vec<Cow<'a, str>>,
        /// Paths of nodes whose list of children is watched.
        pub child: Vec<Cow<'a, str>>,
        /// Paths of persistent watches.
        pub persistent: Vec<Cow<'a, str>>,
        /// Paths of persistent recursive watches.
        pub persistent_recursive: Vec<Cow<'a, str>>,
    }
}

__record! {
    secret
    /// The body of the request `sasl` and of its reply: one message of a login.
    pub struct SaslRequest<'a> {
        /// The message, in the form of the SASL mechanism.
        pub token: Option<&'a [u8]>,
    }
}

__record! {
    /// The body of the request `addWatch`.
    pub struct AddWatchRequest<'a> {
        /// The path of the node, which need not exist.
        pub path: Cow<'a, str>,
        /// The kind of watch: 0 is persistent, 1 is persistent recursive.
        pub mode: i32,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::{Decoder, Encode};

    #[test]
    fn decoded_create_request_borrows_its_path_from_the_frame() {
        let sent = CreateRequest {
            path: "/a".into(),
            data: Some(b"x"),
            acl: Some(vec![AclRecord::new(crate::proto::Perms::ALL, "world", "anyone")]),
            flags: 3,
        };
        let mut frame = Vec::new();
        sent.encode(&mut frame);
        let read: CreateRequest<'_> = Decoder::new(&frame).read().unwrap();
        assert_eq!(read, sent);
        assert!(matches!(read.path, Cow::Borrowed(_)));
    }

    #[test]
    fn read_request_with_a_null_path_is_refused() {
        let mut frame = Vec::new();
        (-1i32).encode(&mut frame);
        true.encode(&mut frame);
        assert!(Decoder::new(&frame).read::<ReadRequest<'_>>().is_err());
    }
}
