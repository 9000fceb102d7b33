//! The identities by which the servers know the client.

use super::identities::Identities;
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::client::reply::Reply;
use crate::proto::replies::WhoAmIReply;
use crate::proto::requests::AuthRequest;
use crate::proto::{JutePut, OpCode};
use crate::session::WatchEffect;

/// An identity that the server has accepted for the client's connection.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::ClientInfo;
///
/// let seen_as: Vec<ClientInfo> = client.who_am_i().await?;
/// println!("{seen_as:?}");
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientInfo {
    /// The scheme by which the client has proved this identity, such as `digest`.
    pub scheme: String,
    /// The name of the identity, without any secret. With `digest`, the name proves nothing,
    /// because the server accepts any password for it.
    pub user: String,
}

impl Client {
    /// Adds an identity of the client, such as `("digest", "user:password")`. The identity applies
    /// to requests made after this call. The client sends it again on every new connection of the
    /// session, so a lost connection is not an error. To renew an identity that expires, use
    /// [`replace_auth`](Self::replace_auth).
    ///
    /// This is a login, so the client must then [choose the ACL of new
    /// nodes](crate::manual::security#permissions), unless it already uses open nodes. So log in first.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// client.add_auth("digest", "user:password").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `AuthFailed` if the server does not know the scheme or refuses the identity. The session
    /// then ends for this client, and every later operation fails, too.
    #[doc(alias = "addAuthInfo")]
    pub fn add_auth(&self, scheme: &str, auth: impl AsRef<[u8]>) -> Reply<()> {
        self.shared().creates_open_nodes.get_or_init(|| false);
        self.shared().handover.add(scheme, auth.as_ref().into());
        self.session_local::<Identities>().add(scheme, auth.as_ref());

        let encode = |out: &mut Vec<u8>| {
            out.put(&AuthRequest { kind: 0, scheme: scheme.into(), auth: Some(auth.as_ref()) });
        };
        self.submit_simple(
            OpCode::Auth,
            "add_auth",
            None,
            WatchEffect::None,
            encode,
            |call, reply| call.accept(reply).map(drop),
        )
    }

    /// Adds an identity as [`add_auth`](Self::add_auth) does, and forgets all other identities of
    /// the same scheme, including those of [`ConnectOptions::auth`](crate::ConnectOptions::auth).
    /// Use it to renew a token: a server that refuses the old token would end the session at the
    /// next reconnect.
    ///
    /// The protocol cannot withdraw an identity, so the current connection keeps the permissions of
    /// the old ones. Calls that still wait for the reply to an old identity get the result of this
    /// call.
    ///
    /// A new `digest` password is a new identity, which has no permission on existing nodes. So
    /// [change a password](crate::manual::operations#change-a-password) in steps.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client, renewed: Vec<u8>) -> Result<(), znode::Error> {
    /// client.replace_auth("token", renewed).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`add_auth`](Self::add_auth).
    pub fn replace_auth(&self, scheme: &str, auth: impl AsRef<[u8]>) -> Reply<()> {
        self.shared().handover.replace(scheme, auth.as_ref().into());
        self.session_local::<Identities>().replace(scheme);

        // In this order, so that no connection begins without an identity of the scheme.
        let added = self.add_auth(scheme, auth);
        self.shared().submissions.keep_newest_identity(scheme);
        added
    }

    /// Returns the identities that the server has accepted for the client's connection. The
    /// client's IP address is one of them.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// for identity in client.who_am_i().await? {
    ///     println!("{}: {}", identity.scheme, identity.user);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `Unimplemented` from servers before ZooKeeper 3.7.
    #[doc(alias = "whoAmI")]
    pub fn who_am_i(&self) -> Reply<Vec<ClientInfo>> {
        self.submit_simple(
            OpCode::WhoAmI,
            "who_am_i",
            None,
            WatchEffect::None,
            |_| {},
            |call, reply| {
                let WhoAmIReply { client_info } = call.read(reply)?;
                let infos = client_info.into_iter().map(|info| ClientInfo {
                    scheme: info.scheme.into_owned(),
                    user: info.user.into_owned(),
                });
                Ok(infos.collect())
            },
        )
    }
}
