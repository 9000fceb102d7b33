//! The ACL of nodes that are created without their own.

use std::sync::Arc;

use super::acl::Acl;

static OPEN: [Acl; 1] = [Acl::open()];

/// The default ACL of a client, if the application has chosen one.
#[derive(Debug, Clone, Default)]
pub(crate) struct DefaultAcl(Option<Arc<[Acl]>>);

impl DefaultAcl {
    pub(crate) fn new(acl: Vec<Acl>) -> Self {
        Self(Some(acl.into()))
    }

    /// Returns the ACL that the application has chosen.
    pub(crate) fn chosen(&self) -> Option<&[Acl]> {
        self.0.as_deref()
    }

    /// Returns the ACL that the application has chosen, or else the open one.
    pub(crate) fn or_open(&self) -> &[Acl] {
        self.chosen().unwrap_or(&OPEN)
    }
}
