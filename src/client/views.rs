//! Views: handles of the same session with another chroot, default ACL, timeout or compression.

use std::time::Duration;

use super::Client;
use super::compression::Compression;
use crate::error::Error;
use crate::types::acl::Acl;
use crate::types::default_acl::DefaultAcl;
use crate::types::path::Path;

/// # Views with other settings
impl Client {
    /// Returns the chroot of this client.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let billing = client.with_chroot("/billing")?;
    /// assert_eq!(billing.chroot().as_str(), "/billing");
    /// # Ok(())
    /// # }
    /// ```
    pub fn chroot(&self) -> &Path {
        self.chroot.path()
    }

    /// Returns a client that uses the same session, but has another chroot. `below` is the path of
    /// the new chroot, relative to the chroot of this client. The node at this path need not exist,
    /// and is not created.
    ///
    /// No operation creates a chroot, and the servers remove empty containers, such as the parents
    /// that a lock has created. So the chroot must be persistent, or have a persistent child.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let billing = client.with_chroot("/billing")?;
    /// billing.get_data("/rate").await?; // reads "/billing/rate"
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `InvalidPath`.
    #[doc(alias = "usingNamespace", alias = "namespace")]
    pub fn with_chroot(&self, below: &str) -> Result<Self, Error> {
        let joined = self.chroot.join(below);
        let chroot = joined.map_err(|invalid| Error::invalid_path("with_chroot", invalid))?;
        Ok(Self { chroot, ..self.clone() })
    }

    /// Returns a client that uses the same session, and creates nodes with the ACL `acl` by
    /// default, in place of [that of the options](crate::ConnectOptions::default_acl). Other
    /// clients can still delete and replace such a node, unless [its parent is
    /// protected](crate::manual::production#protect-the-nodes-and-run-it).
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::{Acl, CreateMode};
    ///
    /// let ours = client.with_default_acl(vec![Acl::creator_all()]);
    /// ours.create("/secret", "", CreateMode::Persistent).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    #[doc(alias = "ACLProvider")]
    pub fn with_default_acl(&self, acl: Vec<Acl>) -> Self {
        Self { default_acl: DefaultAcl::new(acl), ..self.clone() }
    }

    /// Returns a client that uses the same session, and waits at most `timeout` for the reply to
    /// each request. The time begins when the request is queued.
    /// [`Reply::timeout`](crate::Reply::timeout) describes what happens to a request after the
    /// timeout. If an operation consists of several requests, the timeout applies to each of them.
    ///
    /// The timeout [limits your own
    /// requests](crate::manual::transactions#give-a-request-a-timeout), including a guarded write
    /// once it is queued. Recipes ignore it. These are the exceptions:
    ///
    /// - The timeout limits the recipes' `Sequencer::verify`, and `Shift::save` once it is queued.
    /// - The timeout does not limit [`delete_guaranteed`](Self::delete_guaranteed),
    ///   [`close`](Self::close), [`detach`](Self::detach), [`watch_data`](Self::watch_data),
    ///   [`watch_children`](Self::watch_children) or [`until_writable`](Self::until_writable), nor
    ///   the wait for a watch's event.
    /// - Deletions that continue in the background have no timeout, so that no nodes are left
    ///   behind.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let hasty = client.with_deadline(std::time::Duration::from_millis(200));
    /// let (rate, _) = hasty.get_data("/rate").await?;
    /// hasty.without_deadline().delete_all("/jobs/done").await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    #[doc(alias = "with_timeout", alias = "request_timeout")]
    pub fn with_deadline(&self, timeout: Duration) -> Self {
        Self { deadline: Some(timeout), ..self.clone() }
    }

    /// Returns a client that uses the same session, and has no timeout for requests.
    #[must_use]
    pub fn without_deadline(&self) -> Self {
        Self { deadline: None, ..self.clone() }
    }

    /// Returns a client that uses the same session, and neither compresses the data that it writes
    /// nor decompresses the data that it reads. The original client keeps its own setting for
    /// compression (see the `gzip` feature).
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let (stored, _) = client.without_compression().get_data("/rate").await?;
    /// println!("{} bytes are stored", stored.len());
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn without_compression(&self) -> Self {
        Self { compression: Compression::Plain, ..self.clone() }
    }
}
