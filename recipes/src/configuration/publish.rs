//! `Configuration`: publishes versions of settings, rolls them out, and rolls them back.

use std::fmt;
use std::marker::PhantomData;

use znode::__private::yield_on_error;
use znode::{Client, Supervisor};

use super::publisher::Publisher;
use super::rollout::Rollout;
use super::settings::{Settings, Tree, to_validated_tree};
use super::store::Store;
use super::subscription::{PublishedSettings, Subscription};
use super::version_index::{PERCENT_MAX, VersionIndex};
use super::visible_version::visible_to;
use crate::error::RecipeError;
use crate::support::per_session::{PerSession, SessionState};

/// The number of versions of the settings that are kept by default.
const DEFAULT_HISTORY: usize = 10;

/// Settings that some clients publish and that many clients, the members, follow.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::Configuration;
///
/// let motd = Configuration::<String>::new(&client, "/config/motd");
/// let seen = motd.rollout().await?.and_then(|rollout| rollout.stable());
/// motd.publish(seen, &"open from 9".to_owned()).await?;
/// # Ok(())
/// # }
/// ```
///
/// The members [subscribe](Self::subscribe):
///
/// ```no_run
/// # async fn example(client: znode::Client) {
/// use znode_recipes::Configuration;
///
/// let mut motd = Configuration::<String>::new(&client, "/config/motd").subscribe("host-1");
/// while let Some(change) = motd.recv().await {
///     match change {
///         Ok(now) => println!("version {}: {}", now.version, now.settings),
///         Err(error) => println!("{error}; still in use: {:?}", motd.latest()),
///     }
/// }
/// # }
/// ```
///
/// Each version of the settings is a tree of nodes that never changes. One node, the version index,
/// says which version each member gets.
///
/// A version is published for all members at once, or [staged](Self::stage): then only a percentage
/// of the members gets it, as a canary, until it is [promoted](Self::promote) to all of them or
/// [withdrawn](Self::withdraw). In the meantime, the other members keep the stable version: the
/// newest version that was published for all members, or promoted to all of them. Whether a member
/// gets the staged version depends only on its name and on the percentage. A member that has this
/// version keeps it when the percentage grows. A [rollback](Self::roll_back) publishes the earlier
/// settings under a new number, so the version numbers that a member sees only increase.
///
/// Every change is one transaction, which takes effect once even if replies are lost. The caller
/// passes the number of the version that the change is based on. So if two clients make a change at
/// the same time, one of them gets an error. Changes through one handle and its clones are
/// serialized. They run in tasks, so a call that is not polled does not block the others. After its
/// first change, a handle keeps a witness node: an ephemeral node below the index. If the reply to
/// a change is lost, the witness node shows whether the change was executed.
pub struct Configuration<T> {
    publisher: PerSession<Publisher>,
    kept: usize,
    settings: PhantomData<fn() -> T>,
}

impl<T: Settings> Configuration<T> {
    /// Creates a handle for the settings at `path`. The node at this path can be missing or empty.
    /// The path is validated when it is first used.
    pub fn new(client: &Client, path: impl Into<String>) -> Self {
        let publisher = PerSession::new(Publisher::new(Store::new(client, path.into())));
        Self { publisher, kept: DEFAULT_HISTORY, settings: PhantomData }
    }

    /// Creates a handle for the settings at `path`, for all sessions of a supervisor.
    ///
    /// Its subscriptions continue as with [`Subscription::supervised`]. Other calls choose their
    /// session as with [`Counter::supervised`](crate::Counter::supervised).
    pub fn supervised(supervisor: &Supervisor, path: impl Into<String>) -> Self {
        let plain = Self::new(&supervisor.client(), path);
        Self { publisher: plain.publisher.supervised(supervisor), ..plain }
    }

    /// Sets the number of versions that are kept. The default is 10. When settings are published,
    /// the oldest versions beyond this number are deleted, but never the
    /// [stable version](Rollout::stable) or a staged version.
    ///
    /// A version that repeats the stable settings displaces no other settings, and neither does a
    /// rollback: of the last `versions` different settings, the oldest number stays, too.
    ///
    /// ```no_run
    /// # fn example(client: znode::Client) {
    /// use znode_recipes::Configuration;
    ///
    /// let motd = Configuration::<String>::new(&client, "/config/motd").with_history(5);
    /// println!("the settings are at {}", motd.path());
    /// # }
    /// ```
    #[must_use]
    pub fn with_history(mut self, versions: usize) -> Self {
        self.kept = versions;
        self
    }

    /// Returns the path of the settings. The node at this path contains the version index.
    pub fn path(&self) -> &str {
        self.publisher.settings().path()
    }

    /// Publishes new settings for all members. Returns the version number of the new settings.
    ///
    /// `seen` is the number of the [stable version](Rollout::stable), as far as the caller knows,
    /// or `None` if there is none yet. The new settings replace this version. If another version is
    /// stable by now, the method returns `Conflict`.
    ///
    /// # Errors
    /// - `InvalidPath`, before anything is sent;
    /// - `InvalidValue` if [`Settings::from_tree`] refuses the settings, if a node name is invalid,
    ///   or if there are more than 1,000 nodes. Nothing was sent;
    /// - `Conflict` if the stable version is not `seen`, for example because another client has
    ///   published settings, or if a version is still staged. Nothing was changed;
    /// - `Foreign` if the node at the path was not written by this recipe;
    /// - `Client` with the client's own error, such as `NoAuth`, too much data, or the end of the
    ///   session. The [outcome](RecipeError::outcome) may be `Unknown` after such an error, or if
    ///   another client deletes the witness node, which shows whether the settings were published.
    ///   A lost connection is returned as an error only after 10 attempts.
    ///
    /// # Cancel safety
    /// If the future is dropped, a change that was already submitted takes effect as a whole or not
    /// at all. An old version may then remain until the next change.
    pub async fn publish(&self, seen: Option<u64>, settings: &T) -> Result<u64, RecipeError> {
        let tree = yield_on_error(self.validated_tree(settings)).await?;
        self.change(Some(tree), move |index| index.publish(seen)).await
    }

    /// Stages new settings: publishes them for only `percent` of the members. Returns the version
    /// number of the new settings.
    ///
    /// `seen` is the number of the [stable version](Rollout::stable), as for
    /// [`publish`](Self::publish). The other members keep this version.
    ///
    /// The names of the members decide which of them get the settings. So the same percentage
    /// always means the same members, and a higher percentage includes all members of a lower one.
    /// No other settings can be published until these are [promoted](Self::promote) to all members
    /// or [withdrawn](Self::withdraw).
    ///
    /// ```no_run
    /// # use znode_recipes::{Configuration, RecipeError};
    /// # async fn example(motd: Configuration<String>, seen: u64) -> Result<(), RecipeError> {
    /// let staged = motd.stage(Some(seen), &"open from 8".to_owned(), 10).await?;
    /// // … after an hour without complaints …
    /// motd.roll_out(staged, 50).await?;
    /// // … after a day …
    /// motd.promote(staged).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`publish`](Self::publish). Also `InvalidArgument` if `percent` is more than 100. Nothing
    /// was sent.
    ///
    /// # Cancel safety
    /// As [`publish`](Self::publish).
    #[doc(alias = "canary")]
    pub async fn stage(
        &self,
        seen: Option<u64>,
        settings: &T,
        percent: u8,
    ) -> Result<u64, RecipeError> {
        yield_on_error(self.check_percent(percent)).await?;
        let tree = yield_on_error(self.validated_tree(settings)).await?;
        self.change(Some(tree), move |index| index.stage(seen, percent)).await
    }

    /// Sets the percentage of the members that get the staged `version`. The percentage cannot be
    /// reduced.
    ///
    /// # Errors
    /// As [`stage`](Self::stage). Also `Conflict` if `version` is not staged, or if a higher
    /// percentage of the members already has this version, because members never go back to an
    /// older version.
    ///
    /// # Cancel safety
    /// As [`publish`](Self::publish).
    pub async fn roll_out(&self, version: u64, percent: u8) -> Result<(), RecipeError> {
        yield_on_error(self.check_percent(percent)).await?;
        self.change(None, move |index| index.widen(version, percent)).await?;
        Ok(())
    }

    /// Gives the staged `version` to all members.
    ///
    /// # Errors
    /// As [`publish`](Self::publish). Also `Conflict` if `version` is not staged.
    ///
    /// # Cancel safety
    /// As [`publish`](Self::publish).
    pub async fn promote(&self, version: u64) -> Result<(), RecipeError> {
        self.change(None, move |index| index.promote(version)).await?;
        Ok(())
    }

    /// Withdraws the staged `version`: all members get the settings of the
    /// [stable version](Rollout::stable) again. These settings get a new version number, which this
    /// method returns.
    ///
    /// If there is no stable version yet, returns `None`. No other member gets the withdrawn
    /// settings then, but members that already have them keep them until other settings are
    /// published.
    ///
    /// ```no_run
    /// # use znode_recipes::{Configuration, RecipeError};
    /// # async fn example(motd: Configuration<String>) -> Result<(), RecipeError> {
    /// if let Some((staged, _percent)) = motd.rollout().await?.and_then(|now| now.staged()) {
    ///     motd.withdraw(staged).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`publish`](Self::publish). Also `Conflict` if `version` is not staged.
    ///
    /// # Cancel safety
    /// As [`publish`](Self::publish).
    pub async fn withdraw(&self, version: u64) -> Result<Option<u64>, RecipeError> {
        let newest = self.change(None, move |index| index.withdraw(version)).await?;
        // Without a stable version, no version was added.
        Ok((newest > version).then_some(newest))
    }

    /// Rolls back version `from`: all members get the settings of the earlier version `to` again.
    /// If a version is staged, `from` must be the staged version. Otherwise, `from` must be the
    /// [stable version](Rollout::stable). The earlier settings get a new version number, which this
    /// method returns.
    ///
    /// ```no_run
    /// # use znode_recipes::{Configuration, RecipeError};
    /// # async fn example(motd: Configuration<String>, good: u64) -> Result<(), RecipeError> {
    /// let bad = motd.publish(Some(good), &"open from 7".to_owned()).await?;
    /// motd.roll_back(bad, good).await?; // all members get the settings of `good` again
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`publish`](Self::publish). Also `Conflict` if version `to` is not kept any more,
    /// `InvalidValue` if this application's [`Settings::from_tree`] refuses the settings of version
    /// `to`, and `Foreign` if another client has deleted the nodes of version `to`. In these cases
    /// nothing was changed.
    ///
    /// # Cancel safety
    /// As [`publish`](Self::publish).
    #[doc(alias = "rollback")]
    pub async fn roll_back(&self, from: u64, to: u64) -> Result<u64, RecipeError> {
        let publisher = self.publisher.current().await?;
        self.check_rollback_target(&publisher.store, to).await?;
        publisher.change(None, self.kept, move |index| index.roll_back(from, to)).await
    }

    /// Returns which versions exist, which version is stable, and which version is staged. Returns
    /// `None` if no settings were ever published. The result comes from the server to which this
    /// client is connected, so the newest changes can be missing.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
    /// use znode_recipes::Configuration;
    ///
    /// let motd = Configuration::<String>::new(&client, "/config/motd");
    /// println!("{:?}", motd.rollout().await?);
    /// if let Some(now) = motd.get("host-1").await? {
    ///     println!("host-1 has version {}: {}", now.version, now.settings);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `InvalidPath`, before anything is sent; `Foreign` if the node was not written by this
    /// recipe; `Client` with the client's own error.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn rollout(&self) -> Result<Option<Rollout>, RecipeError> {
        let publisher = self.publisher.current().await?;
        let Some((index, _)) = publisher.store.read_index(false).await? else { return Ok(None) };
        // The node can exist without data, and then has no versions.
        if index.newest().is_none() {
            return Ok(None);
        }
        Ok(Some(Rollout::new(index)))
    }

    /// Returns the settings of the member with this name. Returns `None` if no settings were
    /// published for this member yet. The result comes from the server to which this client is
    /// connected, so the newest changes can be missing.
    ///
    /// # Errors
    /// As [`rollout`](Self::rollout). Also `InvalidValue` if this application's
    /// [`Settings::from_tree`] refuses the settings.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn get(&self, member: &str) -> Result<Option<PublishedSettings<T>>, RecipeError> {
        let publisher = self.publisher.current().await?;
        let found = publisher.store.read_version(false, |index| visible_to(index, member)).await?;
        let Some((index, row, tree)) = found else { return Ok(None) };
        PublishedSettings::parse(self.path(), &index, row, &tree).map(Some)
    }

    /// Follows the settings of the member with this name in the background. The subscription holds
    /// the latest settings, and is a stream of their changes.
    ///
    /// The subscription sends one `sync`, and sets one watch on the node at the configuration's
    /// path. It reads this node at the beginning and after each change. For each version that this
    /// member gets, it reads each node of the version once. If the path is invalid, nothing is
    /// sent, and the stream yields `InvalidPath` and ends.
    ///
    /// The subscription ends with the session of the client, and then still returns the latest
    /// settings. An application that runs longer should use a [supervised](Self::supervised)
    /// handle.
    #[doc(alias = "watch")]
    pub fn subscribe(&self, member: &str) -> Subscription<T> {
        Subscription::start(self.publisher.sessions(), self.path(), member)
    }

    /// Changes the index in the current session.
    async fn change(
        &self,
        tree: Option<Tree>,
        plan: impl Fn(&VersionIndex) -> Result<VersionIndex, String> + Send + Sync + 'static,
    ) -> Result<u64, RecipeError> {
        let kept = self.kept;
        self.publisher.in_order(move |publisher| publisher.change(tree, kept, plan)).await
    }

    fn validated_tree(&self, settings: &T) -> Result<Tree, RecipeError> {
        to_validated_tree(settings)
            .map_err(|reason| RecipeError::invalid_value(self.path(), reason))
    }

    /// Returns an error if [`Settings::from_tree`] refuses the settings of this version. Returns
    /// `Ok` if the version is not kept any more.
    async fn check_rollback_target(&self, store: &Store, version: u64) -> Result<(), RecipeError> {
        let found = store.read_version(true, |index| index.row(version)).await?;
        // If the version is not kept, the change itself reports the conflict.
        let Some((index, row, tree)) = found else { return Ok(()) };
        PublishedSettings::<T>::parse(self.path(), &index, row, &tree).map(drop)
    }

    fn check_percent(&self, percent: u8) -> Result<(), RecipeError> {
        if percent > PERCENT_MAX {
            let message = format!(
                "the percentage of the members is {percent}; allowed are 0 to {PERCENT_MAX}"
            );
            return Err(RecipeError::invalid_argument(self.path(), message));
        }
        Ok(())
    }
}

impl<T> Clone for Configuration<T> {
    fn clone(&self) -> Self {
        Self { publisher: self.publisher.clone(), ..*self }
    }
}

impl<T> fmt::Debug for Configuration<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.publisher.settings().path();
        f.debug_struct("Configuration").field("path", &path).finish_non_exhaustive()
    }
}
