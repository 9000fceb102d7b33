//! The settings of a supervisor's handle that apply to the client of every session: chroot, default
//! ACL and compression.

use std::sync::Arc;

use super::Supervisor;
use crate::client::Client;
use crate::client::compression::Compression;
use crate::error::Error;
use crate::types::acl::Acl;
use crate::types::chroot::Chroot;
use crate::types::default_acl::DefaultAcl;

/// The chroot, the default ACL and the compression of a supervisor's handle. They apply to the
/// client of every session.
#[derive(Debug, Clone)]
pub(super) struct View {
    chroot: Chroot,
    default_acl: DefaultAcl,
    compression: Compression,
}

impl View {
    pub(super) fn of(client: &Client) -> Self {
        let Client { chroot, default_acl, compression, .. } = client.clone();
        Self { chroot, default_acl, compression }
    }

    /// Returns a client for the session of `client` with these settings.
    pub(super) fn apply(&self, client: &Client) -> Client {
        let Self { chroot, default_acl, compression } = self.clone();
        Client {
            handle: Arc::clone(&client.handle),
            chroot,
            default_acl,
            deadline: None,
            compression,
        }
    }

    /// Returns the ACL for nodes that are created without their own ACL.
    pub(super) fn default_acl(&self) -> &DefaultAcl {
        &self.default_acl
    }
}

impl Supervisor {
    /// Returns a new handle to this supervisor, with `acl` as the default ACL. It applies to all
    /// nodes that are registered through the new handle, and to all nodes that the new handle's
    /// [`client`](Self::client) creates. This is the same in every session. Other clients can still
    /// delete and replace such a node, unless [its parent is
    /// protected](crate::manual::production#protect-the-nodes-and-run-it).
    ///
    /// ```no_run
    /// # async fn example(supervisor: znode::Supervisor) -> Result<(), znode::Error> {
    /// use znode::Acl;
    ///
    /// let ours = supervisor.with_default_acl(vec![Acl::creator_all(), Acl::read_only()]);
    /// let _here = ours.ephemeral("/billing/host-1", "10.0.0.1:8080")?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    #[doc(alias = "aclProvider")]
    pub fn with_default_acl(&self, acl: Vec<Acl>) -> Self {
        self.with_settings_of(&self.client().with_default_acl(acl))
    }

    /// Returns a new handle to this supervisor, with the chroot `below`. This path is relative to
    /// the chroot of the current handle. The new chroot applies in every session. The node at this
    /// path need not exist; it is not created. The servers delete empty containers, so a chroot
    /// must be persistent, or have a persistent child.
    ///
    /// ```no_run
    /// # async fn example(supervisor: znode::Supervisor) -> Result<(), znode::Error> {
    /// let billing = supervisor.with_chroot("/billing")?;
    /// let _here = billing.ephemeral("/host-1", "10.0.0.1:8080")?; // "/billing/host-1"
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `InvalidPath`.
    #[doc(alias("usingNamespace", "namespace"))]
    pub fn with_chroot(&self, below: &str) -> Result<Self, Error> {
        let client = self.client().with_chroot(below)?;
        Ok(self.with_settings_of(&client))
    }

    /// Returns a new handle to this supervisor. The new handle compresses data when it writes, and
    /// decompresses data when it reads, like [`Client::with_compression`]. This applies in every
    /// session. Needs the `gzip` feature.
    ///
    /// ```no_run
    /// # async fn example(supervisor: znode::Supervisor) {
    /// let mut report = supervisor.with_compression().watch_data("/report");
    /// println!("{:?}", report.recv().await);
    /// # }
    /// ```
    #[cfg(feature = "gzip")]
    #[must_use]
    pub fn with_compression(&self) -> Self {
        self.with_settings_of(&self.client().with_compression())
    }

    /// Returns a new handle to this supervisor. The new handle neither compresses nor decompresses
    /// data, like [`Client::without_compression`]. This applies in every session.
    ///
    /// ```no_run
    /// # async fn example(supervisor: znode::Supervisor) {
    /// // Written by a program that does not compress.
    /// let mut limit = supervisor.without_compression().watch_data("/limits/workers");
    /// println!("{:?}", limit.recv().await);
    /// # }
    /// ```
    #[must_use]
    pub fn without_compression(&self) -> Self {
        self.with_settings_of(&self.client().without_compression())
    }

    fn with_settings_of(&self, client: &Client) -> Self {
        Self { view: View::of(client), ..self.clone() }
    }
}
