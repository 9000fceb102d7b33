//! Checks mutual exclusion and fencing tokens for leaderships and parts.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use znode::Zxid;

/// The last grant of each resource.
#[derive(Debug, Clone)]
pub(super) struct Exclusion {
    grants: Arc<Mutex<BTreeMap<String, Grant>>>,
    is_exclusive: bool,
}

#[derive(Debug)]
struct Grant {
    /// The client that uses the resource; `None` after it has stopped.
    holder: Option<String>,
    token: Zxid,
}

/// The use of a resource, which ends when this is dropped.
#[derive(Debug)]
pub(super) struct CriticalSection {
    exclusion: Exclusion,
    resource: String,
    token: Zxid,
}

impl Exclusion {
    /// `is_exclusive` says whether two clients never use the same resource at the same time. This
    /// is not guaranteed if a fault ends sessions before their timeout.
    pub(super) fn new(is_exclusive: bool) -> Self {
        Self { grants: Arc::default(), is_exclusive }
    }

    /// Checks that the previous holder has stopped, and that it had a lower fencing token.
    pub(super) fn enter(&self, resource: String, holder: &str, token: Zxid) -> CriticalSection {
        let grant = Grant { holder: Some(holder.to_owned()), token };
        if let Some(previous) = self.grants.lock().unwrap().insert(resource.clone(), grant) {
            if self.is_exclusive {
                assert_eq!(
                    previous.holder, None,
                    "{resource} is used by {holder} and the previous client"
                );
            }
            assert!(previous.token < token, "{resource}: the token of {holder} is not larger");
        }
        CriticalSection { exclusion: self.clone(), resource, token }
    }
}

impl Drop for CriticalSection {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        let mut grants = self.exclusion.grants.lock().unwrap();
        if let Some(last) = grants.get_mut(&self.resource)
            && last.token == self.token
        {
            last.holder = None;
        }
    }
}
