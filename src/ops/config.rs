//! Reads, watches and changes the ensemble's own configuration.

use std::borrow::Cow;

use bytes::Bytes;

use super::data;
use crate::client::Client;
use crate::client::reply::{Call, Reply};
use crate::client::watcher::OneshotWatcher;
use crate::proto::replies::DataReply;
use crate::proto::requests::ReconfigRequest;
use crate::proto::{JutePut, OpCode, Stat};
use crate::session::WatchEffect;

/// The node in which ZooKeeper stores the configuration of the ensemble. The chroot of a client
/// does not apply to it.
const CONFIG_PATH: &str = "/zookeeper/config";

/// A change of the ensemble's members; see [`Client::reconfig`].
///
/// ```
/// use znode::Reconfig;
///
/// let joining = "server.4=zk4:2888:3888:participant;2181";
/// let swap = Reconfig::incremental([joining], [2]);
/// let whole = Reconfig::members(["server.1=zk1:2888:3888:participant;2181", joining]);
/// // This change has an effect only if the present configuration ends with `version=100000000`.
/// let config = i64::from_str_radix("100000000", 16)?;
/// assert_ne!(whole.clone().from_config(config), whole);
/// # let _ = swap;
/// # Ok::<(), std::num::ParseIntError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reconfig {
    joining: Option<String>,
    leaving: Option<String>,
    new_members: Option<String>,
    from_config: i64,
}

impl Reconfig {
    /// Creates a change by which some servers join the ensemble and others leave it. Each entry of
    /// `joining` has the form `server.5=host:2888:3888:participant;2181`. `leaving` contains the
    /// ids of the servers that leave.
    pub fn incremental<J: AsRef<str>>(
        joining: impl IntoIterator<Item = J>,
        leaving: impl IntoIterator<Item = u64>,
    ) -> Self {
        let joining: Vec<_> =
            joining.into_iter().map(|server| server.as_ref().to_owned()).collect();
        let leaving: Vec<_> = leaving.into_iter().map(|id| id.to_string()).collect();
        Self {
            joining: comma_separated(&joining),
            leaving: comma_separated(&leaving),
            new_members: None,
            from_config: -1,
        }
    }

    /// Creates a change that replaces the whole list of members. Each member has the form
    /// `server.5=host:2888:3888:participant;2181`.
    pub fn members<M: AsRef<str>>(members: impl IntoIterator<Item = M>) -> Self {
        let members: Vec<_> =
            members.into_iter().map(|member| member.as_ref().to_owned()).collect();
        let new_members = Some(members.join(","));
        Self { joining: None, leaving: None, new_members, from_config: -1 }
    }

    /// Makes the change conditional: it takes effect only if `config` is the version of the current
    /// configuration. The last line of the configuration contains this version as a hexadecimal
    /// number.
    #[must_use]
    pub fn from_config(mut self, config: i64) -> Self {
        self.from_config = config;
        self
    }
}

/// # The configuration of the ensemble
impl Client {
    /// Returns the configuration of the ensemble: a line `server.N=…` for each member, and the
    /// version. A standalone server returns empty data. The chroot of the client has no effect on
    /// this method.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let (config, _) = client.get_config().await?;
    /// println!("{}", String::from_utf8_lossy(&config));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoNode` from servers before ZooKeeper 3.5.
    #[doc(alias = "getConfig")]
    pub fn get_config(&self) -> Reply<(Bytes, Stat)> {
        self.without_view().get_data(CONFIG_PATH)
    }

    /// Returns the same as [`get_config`](Self::get_config), and sets a watch for the next change
    /// of the configuration.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let (config, _, changed) = client.get_config_watched().await?;
    /// println!("{config:?} until {:?}", changed.await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`get_config`](Self::get_config). After an error, no watch is set.
    pub fn get_config_watched(&self) -> Reply<(Bytes, Stat, OneshotWatcher)> {
        self.without_view().get_data_watched(CONFIG_PATH)
    }

    /// Changes the members of the ensemble. Returns the new configuration once a quorum of its
    /// members has accepted it.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::Reconfig;
    ///
    /// let joining = ["server.4=zk4:2888:3888:participant;2181"];
    /// let (config, _) = client.reconfig(&Reconfig::incremental(joining, [2])).await?;
    /// println!("{config:?}");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// - `Unimplemented` if the servers do not allow reconfiguration. This is their default.
    /// - `NoAuth` without the WRITE permission on `/zookeeper/config`.
    /// - `BadVersion` if the current configuration does not have the version that
    ///   [`Reconfig::from_config`] requires.
    /// - `BadArguments` if the new configuration is invalid, for example because two servers have
    ///   the same address.
    /// - [`Other`](crate::ErrorKind::Other) with `NewConfigNoQuorum` if too few voters of the new
    ///   configuration are synchronized with the leader.
    /// - `Other` with `ReconfigInProgress` if another change of the members is not complete yet.
    ///
    /// After `ConnectionLoss` the change may have taken effect.
    #[doc(alias = "reconfigure")]
    pub fn reconfig(&self, change: &Reconfig) -> Reply<(Bytes, Stat)> {
        let encode = |_: &Call, out: &mut Vec<u8>| {
            out.put(&ReconfigRequest {
                joining: change.joining.as_deref().map(Cow::Borrowed),
                leaving: change.leaving.as_deref().map(Cow::Borrowed),
                new_members: change.new_members.as_deref().map(Cow::Borrowed),
                current_config_id: change.from_config,
            });
        };

        let call = Call::new(self, "reconfig", None);
        self.submit(OpCode::Reconfig, call, WatchEffect::None, None, encode, |call, reply| {
            let DataReply { data, stat } = call.read(reply)?;
            Ok((data::to_bytes(data, reply), stat))
        })
    }

    /// Returns a client that uses the same session, has no chroot, and does not compress data.
    pub(crate) fn without_view(&self) -> Self {
        self.without_chroot().without_compression()
    }
}

/// Joins the items with commas. Returns `None`, which is sent as null, if there are none.
fn comma_separated(items: &[String]) -> Option<String> {
    if items.is_empty() { None } else { Some(items.join(",")) }
}
