//! Sets persistent watches, and removes watches of all kinds.

use crate::client::Client;
use crate::client::reply::Reply;
use crate::client::watcher::PersistentWatcher;
use crate::error::Error;
use crate::proto::requests::{AddWatchRequest, WatchesRequest};
use crate::proto::{JutePut, OpCode, WatcherType};
use crate::session::{Want, WatchEffect};
use crate::types::path;

/// Which changes a persistent watch reports.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::AddWatchMode;
///
/// let one = client.add_watch("/config", AddWatchMode::Persistent).await?;
/// let many = client.add_watch("/jobs", AddWatchMode::PersistentRecursive).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AddWatchMode {
    /// Changes of the node itself: its creation and deletion, its data, and the list of its
    /// children.
    Persistent,
    /// Changes of the node and of everything below it: creations, deletions and data. Lists of
    /// children have no separate events, because the creation and the deletion of each child are
    /// reported anyway.
    PersistentRecursive,
}

impl AddWatchMode {
    fn code(self) -> i32 {
        match self {
            Self::Persistent => 0,
            Self::PersistentRecursive => 1,
        }
    }

    fn want(self) -> Want {
        match self {
            Self::Persistent => Want::Persistent,
            Self::PersistentRecursive => Want::PersistentRecursive,
        }
    }
}

/// # Persistent and default watches
impl Client {
    /// Sets a persistent watch on a node, and returns its watcher, a stream of changes. The node
    /// need not exist. The watch remains until the watcher is dropped or the session ends. After a
    /// reconnect within the session, the client sets it again, and the stream yields
    /// [`Gap`](crate::WatchUpdate::Gap), because servers do not report the changes in between.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::{AddWatchMode, WatchUpdate};
    ///
    /// let mut updates = client.add_watch("/app", AddWatchMode::PersistentRecursive).await?;
    /// while let Some(update) = updates.recv().await {
    ///     match update {
    ///         WatchUpdate::Event(event) => println!("{event}"),
    ///         other => println!("read the nodes again: {other}"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `Unimplemented` from servers before ZooKeeper 3.6.
    #[doc(alias = "addWatch")]
    pub fn add_watch(&self, path: &str, mode: AddWatchMode) -> Reply<PersistentWatcher> {
        self.submit_with_watcher(
            OpCode::AddWatch,
            "add_watch",
            path,
            mode.want(),
            |path, out| out.put(&AddWatchRequest { path, mode: mode.code() }),
            |call, reply| {
                call.accept(reply)?;
                Ok(call.watcher().persistent())
            },
        )
    }

    /// Removes all watches of the type `kind` that this session has set at `path`. This includes
    /// those that were set through other client handles. The watchers are notified: one-shot
    /// watchers resolve with the event `DataWatchRemoved` or `ChildWatchRemoved`, and persistent
    /// watchers yield [`Removed`](crate::WatchUpdate::Removed).
    ///
    /// To remove a single watch, drop its watcher.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// client.remove_watches("/app", znode::WatcherType::Any).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoWatcher` if the session has no such watch; `Unimplemented` from servers before ZooKeeper
    /// 3.5; `Marshalling` from servers before 3.9 for the two types of persistent watches.
    #[doc(alias("removeWatches", "removeAllWatches"))]
    pub fn remove_watches(&self, path: &str, kind: WatcherType) -> Reply<()> {
        const NAME: &str = "remove_watches";

        if let Err(invalid) = path::validate(path) {
            return Reply::refused(Error::invalid_path(NAME, invalid));
        }

        let full_path = self.chroot.full(path);
        let watch = WatchEffect::Remove { path: (*full_path).into(), kind };
        let encode =
            |out: &mut Vec<u8>| out.put(&WatchesRequest { path: full_path, kind: kind.code() });
        self.submit_simple(OpCode::RemoveWatches, NAME, Some(path), watch, encode, |call, reply| {
            call.accept(reply).map(drop)
        })
    }
}
