//! The bodies of replies, in the order of the operations' codes.

use std::borrow::Cow;

use super::acl::AclRecord;
use super::stat::Stat;

__record! {
    /// The body of the reply to `create`: the path of the new node. The path of a sequential node
    /// includes its number.
    pub struct PathReply<'a> {
        /// The path of the node.
        pub path: Cow<'a, str>,
    }
}

__record! {
    /// The body of the reply to `sync`: the path of the request, even if it is null.
    pub struct SyncReply<'a> {
        /// The path of the request.
        pub path: Option<Cow<'a, str>>,
    }
}

__record! {
    /// The body of the replies to `create2`, `createContainer` and `createTTL`.
    pub struct Create2Reply<'a> {
        /// The path of the new node. The path of a sequential node includes its number.
        pub path: Cow<'a, str>,
        /// The metadata of the new node.
        pub stat: Stat,
    }
}

__record! {
    /// The body of the replies to `exists`, `setData` and `setACL`.
    pub struct StatReply {
        /// The metadata of the node after the operation.
        pub stat: Stat,
    }
}

__record! {
    /// The body of the replies to `getData` and `reconfig`.
    pub struct DataReply<'a> {
        /// The data, which may be null or empty.
        pub data: Option<&'a [u8]>,
        /// The metadata of the node.
        pub stat: Stat,
    }
}

__record! {
    /// The body of the reply to `getACL`.
    pub struct AclReply<'a> {
        /// The ACL.
        pub acl: Vec<AclRecord<'a>>,
        /// The metadata of the node.
        pub stat: Stat,
    }
}

__record! {
    /// The body of the replies to `getChildren`, with the names of the children, and to
    /// `getEphemerals`, with the paths of the nodes.
    pub struct NamesReply<'a> {
        /// The names or paths, in no particular order.
        pub names: Vec<Cow<'a, str>>,
    }
}

__record! {
    /// The body of the reply to `getChildren2`.
    pub struct Children2Reply<'a> {
        /// The names of the children, in no particular order.
        pub children: Vec<Cow<'a, str>>,
        /// The metadata of their parent.
        pub stat: Stat,
    }
}

__record! {
    /// The body of the reply to `getAllChildrenNumber`.
    pub struct CountReply {
        /// The number of nodes below the node.
        pub count: i32,
    }
}

__record! {
    /// The body of the reply to `addWatch`. The result of a failed operation in a transaction has
    /// the same form.
    pub struct ErrorReply {
        /// An error code.
        pub error: i32,
    }
}

__record! {
    /// One identity that a server has accepted for a connection.
    pub struct ClientInfoRecord<'a> {
        /// The scheme by which the client has proved the identity.
        pub scheme: Cow<'a, str>,
        /// The name of the identity, never a password.
        pub user: Cow<'a, str>,
    }
}

__record! {
    /// The body of the reply to `whoAmI`.
    pub struct WhoAmIReply<'a> {
        /// All identities of the connection.
        pub client_info: Vec<ClientInfoRecord<'a>>,
    }
}
