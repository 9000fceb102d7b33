//! The size of the transaction that a server makes of a `multi`.
//!
//! Apache's servers limit only the request. In the transaction, they replace each entry with the
//! `auth` scheme by all identities of the client. They commit the result even if it has more than
//! twice `jute.maxbuffer`, and then cannot read it, neither from the leader nor from their own
//! logs.

use super::{NAME, Op, Verb};
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::error::with_advice;
use crate::error::{Error, ErrorKind};
use crate::framework::resends::Resends;
use crate::ops::identities::{self, ENTRY_LEN, Identities};
use crate::types::acl::Acl;
use crate::types::acl_rules::is_auth;

/// An upper limit for the bytes of a transaction's header and digest.
const HEADER_LEN: usize = 64;
/// The bytes of each operation in a transaction: its type, its length, and the length of its path.
const OP_LEN: usize = 12;
/// The bytes of a creation, besides the contents of its data and its ACL: their two lengths, its
/// kind, and the version of its parent.
const CREATE_LEN: usize = 13;
/// The bytes that a time to live adds to a creation, which then has no kind.
const TTL_LEN: usize = 7;
/// The digits that a server appends to the path of a sequential node.
const DIGITS: usize = 10;
/// The bytes of a version, or of the length of data.
const NUMBER_LEN: usize = 4;
/// An upper limit for the bytes that an operation has in a request, but not in the transaction.
const REQUEST_ONLY_LEN: usize = 8;

/// Checks that the servers could read the transaction of these operations. [`Client::multi`]
/// assumes long names for the identities that the client cannot name. If these would make the
/// transaction too large, this function asks the server, and `multi` then uses the real names.
///
/// # Errors
/// `TooLarge`; `ConnectionLoss` after several attempts; the end of the session.
///
/// # Cancel safety
/// Cancel safe: it only reads.
pub async fn check_transaction(client: &Client, ops: &[&Op]) -> Result<(), Error> {
    let ops = ops.iter().map(|op| (op.path(), &op.verb));
    let known = client.session_local::<Identities>();
    let estimate = client.check_size(ops.clone(), Identities::len_max);

    // The estimate is generous for identities that only the server can name, so ask for them.
    let mut resends = Resends::new();
    while estimate.is_err() && known.can_ask_server() {
        let additions = known.additions();
        match client.who_am_i().await {
            Ok(actual) => {
                let len = identities::entries_len(&actual);
                known.record_named(additions, len);
                return client.check_size(ops, |_| len);
            }
            Err(error) if error.kind() == ErrorKind::Unimplemented => known.record_old_server(),
            Err(error) => resends.pause(client, error).await?,
        }
    }
    estimate
}

/// Returns an upper limit for the bytes of an operation, both in a request and in its transaction.
/// Compression is not counted.
pub fn op_len(client: &Client, op: &Op) -> usize {
    let identities_len = client.session_local::<Identities>().len_max();
    let data_len = op.verb.data().and_then(|data| data.bytes.as_deref()).map_or(0, <[u8]>::len);
    REQUEST_ONLY_LEN + data_len + client.len_without_data(&op.path, &op.verb, identities_len)
}

impl Client {
    /// Returns `TooLarge` if the identities make the transaction longer than the servers can read.
    pub(super) fn check_size<'a>(
        &self,
        ops: impl Iterator<Item = (&'a str, &'a Verb)> + Clone,
        measure_identities: impl FnOnce(&Identities) -> usize,
    ) -> Result<(), Error> {
        let entries = ops.clone().flat_map(|(_, verb)| self.acl_of(verb));
        let auth_entries = entries.filter(|entry| is_auth(entry)).count();
        if auth_entries == 0 {
            return Ok(());
        }

        // Nothing else makes a transaction half as long again as its request. So the data of most
        // transactions need not be compressed twice.
        let identities_len = measure_identities(&self.session_local());
        let request_len_max = self.shared().request_len_max;
        if auth_entries.saturating_mul(identities_len) <= request_len_max / 2 {
            return Ok(());
        }

        let mut len = HEADER_LEN;
        for (path, verb) in ops {
            let data_len = verb.stored_data(self).map_or(0, |data| data.len());
            len = len.saturating_add(data_len + self.len_without_data(path, verb, identities_len));
        }
        let len_max = request_len_max.saturating_mul(2);
        if len <= len_max {
            return Ok(());
        }

        let advice = format!(
            "the transaction could have {len} bytes, because the server writes the client's \
             identities (up to {identities_len} bytes) in place of {auth_entries} entries with \
             the scheme auth, such as creator_all; servers can read {len_max}, which is twice \
             ConnectOptions::request_len_max; create fewer nodes at a time"
        );
        Err(with_advice(Error::refused(NAME, ErrorKind::TooLarge), advice))
    }

    /// Returns the bytes of an operation in a transaction, besides the contents of its data.
    fn len_without_data(&self, path: &str, verb: &Verb, identities_len: usize) -> usize {
        let fields_len = match verb {
            Verb::Create { mode, .. } => {
                let digits = if mode.is_sequential() { DIGITS } else { 0 };
                let ttl_len = if matches!(mode.ttl_ms(), Ok(None)) { 0 } else { TTL_LEN };
                CREATE_LEN + digits + ttl_len + acl_len(self.acl_of(verb), identities_len)
            }
            Verb::SetData { .. } => 2 * NUMBER_LEN,
            Verb::Check { .. } => NUMBER_LEN,
            Verb::Delete { .. } => 0,
        };

        let chroot_len = self.chroot().as_str().trim_end_matches('/').len();
        OP_LEN + chroot_len + path.len() + fields_len
    }

    pub(super) fn acl_of<'a>(&'a self, verb: &'a Verb) -> &'a [Acl] {
        match verb {
            Verb::Create { acl, .. } => acl.as_deref().unwrap_or(self.default_acl.or_open()),
            Verb::Delete { .. } | Verb::SetData { .. } | Verb::Check { .. } => &[],
        }
    }
}

/// Returns the bytes of an ACL's entries in a transaction.
fn acl_len(acl: &[Acl], identities_len: usize) -> usize {
    let mut len = 0;
    for entry in acl {
        if is_auth(entry) {
            len += identities_len;
        } else {
            len += ENTRY_LEN + entry.scheme().len() + entry.id().len();
        }
    }
    len
}
