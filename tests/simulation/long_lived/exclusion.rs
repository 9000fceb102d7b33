//! Records which client uses the things that must never have two users at the same time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use znode::Zxid;

/// The user of each thing at the moment, and its highest token.
#[derive(Debug, Clone)]
pub(super) struct Turns {
    uses: Arc<Mutex<BTreeMap<String, Use>>>,
    is_exclusive: bool,
}

#[derive(Debug)]
struct Use {
    user: Option<String>,
    token: Zxid,
}

/// A use, which ends when this is dropped.
#[derive(Debug)]
pub(super) struct Turn {
    turns: Turns,
    what: String,
    token: Zxid,
}

impl Turns {
    /// `is_exclusive` says whether two clients never use the same thing at the same time. This is
    /// not guaranteed if a fault ends sessions before their timeout.
    pub(super) fn new(is_exclusive: bool) -> Self {
        Self { uses: Arc::default(), is_exclusive }
    }

    pub(super) fn begin(&self, what: String, user: &str, token: Zxid) -> Turn {
        let now = Use { user: Some(user.to_owned()), token };
        if let Some(before) = self.uses.lock().unwrap().insert(what.clone(), now) {
            let other = before.user.filter(|_| self.is_exclusive);
            assert_eq!(other, None, "{what} is used by {user} and the previous client");
            assert!(before.token < token, "{what}: the token of {user} is not larger");
        }
        Turn { turns: self.clone(), what, token }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        let mut uses = self.turns.uses.lock().unwrap();
        if let Some(last) = uses.get_mut(&self.what).filter(|last| last.token == self.token) {
            last.user = None;
        }
    }
}
