//! The metadata of a node.

use std::fmt;

use super::ids::{SessionId, Version, Zxid};

__record! {
    packed
    /// The metadata of a node. Every read and most writes return it.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// if let Some(stat) = client.exists("/job").await? {
    ///     println!("{stat}"); // version 3, 12 bytes, 0 children, written in transaction 0x1f
    ///     if stat.is_ephemeral() {
    ///         println!("its session lives: {}", stat.ephemeral_owner);
    ///     }
    ///     // Only if it was not written since.
    ///     client.set_data("/job", "done", stat.version).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[derive(Copy, Default)]
    pub struct Stat {
        /// The transaction that created the node. It is unique, so it distinguishes the node from
        /// another one that is created later at the same path.
        pub czxid: Zxid,
        /// The transaction that last wrote the data.
        pub mzxid: Zxid,
        /// The time when the node was created, in milliseconds since 1970 by the leader's clock.
        pub ctime: i64,
        /// The time when the data was last written, in milliseconds since 1970 by the leader's
        /// clock.
        pub mtime: i64,
        /// How often the data was written since the node was created.
        pub version: Version,
        /// How often a child of the node was created or deleted.
        pub cversion: i32,
        /// How often the ACL was written.
        pub aversion: Version,
        /// The session that owns the node, if it is ephemeral; otherwise [`SessionId::NONE`], also
        /// for containers and nodes with a time to live.
        pub ephemeral_owner: SessionId,
        /// The length of the data in bytes.
        pub data_length: i32,
        /// The number of children.
        pub num_children: i32,
        /// The transaction that last created or deleted a child of the node.
        pub pzxid: Zxid,
    }
}

impl Stat {
    /// The number of bytes of an encoded `Stat`.
    pub const LEN: usize = 68;

    /// Returns whether the node is deleted when the session that created it ends.
    pub fn is_ephemeral(&self) -> bool {
        self.ephemeral_owner != SessionId::NONE
    }
}

/// Displays the version, the sizes, the last write, and the owner of an ephemeral node.
impl fmt::Display for Stat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { version, data_length, num_children, mzxid, ephemeral_owner, .. } = self;
        let bytes = if *data_length == 1 { "byte" } else { "bytes" };
        let children = if *num_children == 1 { "child" } else { "children" };

        write!(f, "version {version}, {data_length} {bytes}, {num_children} {children}, ")?;
        write!(f, "written in transaction {mzxid}")?;
        if self.is_ephemeral() {
            write!(f, ", ephemeral node of session {ephemeral_owner}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_displayed_as_text() {
        let stat =
            Stat { version: Version(3), data_length: 12, mzxid: Zxid(31), ..Stat::default() };
        let text = "version 3, 12 bytes, 0 children, written in transaction 0x1f";
        assert_eq!(stat.to_string(), text);
        let owned = Stat { ephemeral_owner: SessionId(0x10a), num_children: 1, ..stat };
        let text = "version 3, 12 bytes, 1 child, written in transaction 0x1f, \
                    ephemeral node of session 0x10a";
        assert_eq!(owned.to_string(), text);
    }
}
