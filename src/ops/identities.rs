//! What the client knows about its identities, and their size. A server writes all of them in place
//! of each entry with the `auth` scheme, such as `Acl::creator_all`.

use std::slice;

use super::auth::ClientInfo;
use crate::client::Client;
use crate::types::acl::Acl;
use crate::types::acl_rules::has_hidden_hash;
use crate::types::mutex::Mutex;
use crate::types::secret::Secret;

/// The bytes of an ACL entry, besides its scheme and its id: the permissions and two lengths.
pub(super) const ENTRY_LEN: usize = 12;

const DIGEST: &str = "digest";
/// The bytes after the user in the id of a `digest`: a colon, and a SHA-1 hash in Base64.
const HASH_LEN: usize = 1 + 28;
/// The bytes that are assumed for all identities that only the server can name. This is several
/// times as much as the subject of a certificate and a Kerberos principal usually have.
const UNNAMED_LEN: usize = 1024;

/// The identities of a session.
#[derive(Debug, Default)]
pub(crate) struct Identities(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// The different credentials of the `digest` scheme, whose ids the client can derive.
    digests: Vec<Secret>,
    /// Whether the connection may have other identities.
    has_unnamed: bool,
    /// Whether the application has given the client any identity.
    has_any: bool,
    /// Whether a server has refused `who_am_i`. Such a server also closes the connection.
    has_old_server: bool,
    /// The number of identities that the application has added.
    additions: u64,
    /// The bytes of all identities, if a server has named them since the last addition.
    named_len: Option<usize>,
}

impl Identities {
    /// Records the credentials of `add_auth`.
    pub(super) fn add(&self, scheme: &str, auth: &[u8]) {
        let mut known = self.0.lock();
        known.has_any = true;
        known.additions += 1;
        known.named_len = None;
        if scheme != DIGEST {
            known.has_unnamed = true;
        } else if !known.digests.iter().any(|digest| digest.expose() == auth) {
            known.digests.push(Secret::new(auth));
        }
    }

    /// Records that the identities of a scheme are replaced. Only the current connection keeps
    /// them.
    pub(super) fn replace(&self, scheme: &str) {
        let mut known = self.0.lock();
        if scheme == DIGEST && !known.digests.is_empty() {
            known.digests.clear();
            known.has_unnamed = true;
        }
    }

    /// Records that a connection may have identities that only the server can name.
    pub(crate) fn add_unnamed(&self) {
        self.0.lock().has_unnamed = true;
    }

    /// Records that the client connects with a login.
    pub(crate) fn add_login(&self) {
        self.0.lock().has_any = true;
    }

    /// Returns the bytes of the entries for the identities that each connection has.
    fn len_min(&self) -> usize {
        let mut len = 0;
        for digest in &self.0.lock().digests {
            // The credentials have the form `user:password`.
            let user_len = digest.expose().iter().take_while(|byte| **byte != b':').count();
            len += entry_len(DIGEST, user_len);
        }
        len
    }

    /// Returns the bytes of the entries for all identities that a connection may have.
    pub(super) fn len_max(&self) -> usize {
        let unnamed_len = if self.0.lock().has_unnamed { UNNAMED_LEN } else { 0 };
        self.len_min() + unnamed_len
    }

    /// Returns the bytes of the entries for the identities that a server has named, or else
    /// [`len_max`](Self::len_max).
    pub(super) fn named_or_len_max(&self) -> usize {
        let named_len = self.0.lock().named_len;
        named_len.unwrap_or_else(|| self.len_max())
    }

    /// Returns the number of identities that the application has added so far.
    pub(super) fn additions(&self) -> u64 {
        self.0.lock().additions
    }

    /// Records the bytes of the identities that a server has named. `additions` is their number
    /// from before the request, whose reply lacks all later ones.
    pub(super) fn record_named(&self, additions: u64, len: usize) {
        let mut known = self.0.lock();
        if known.additions == additions {
            known.named_len = Some(len);
        }
    }

    /// Returns whether `who_am_i` can tell more than the client knows.
    pub(super) fn can_ask_server(&self) -> bool {
        let known = self.0.lock();
        known.has_unnamed && !known.has_old_server
    }

    /// Records that a server does not support `who_am_i`.
    pub(super) fn record_old_server(&self) {
        self.0.lock().has_old_server = true;
    }
}

/// Returns whether `client` has an identity to which `Acl::creator_all` can refer: from its login,
/// or from a later `add_auth`.
pub(crate) fn has_identity(client: &Client) -> bool {
    client.shared().locals.get::<Identities>().0.lock().has_any
}

/// Returns an ACL that was read, in a form that `client` can write. A server hides the hashes from
/// clients without ADMIN, but a client knows those of its default ACL and of its own login. Returns
/// `None` if another hash is hidden.
pub fn with_known_hashes(client: &Client, acl: &[Acl]) -> Option<Vec<Acl>> {
    let identities = client.shared().locals.get::<Identities>();
    let reveal = |entry: &Acl| {
        if !has_hidden_hash(slice::from_ref(entry)) {
            return Some(entry.clone());
        }

        // The user's name, with its colon.
        let user = entry.id().strip_suffix('x')?;
        let is_of_user = |own: &&Acl| own.scheme() == DIGEST && own.id().starts_with(user);
        let named = client.default_acl.or_open().iter().find(is_of_user).cloned();
        // An entry with the `auth` scheme stands for all identities of the client.
        let known = identities.0.lock();
        let is_only_login = !known.has_unnamed
            && matches!(&known.digests[..], [only] if only.expose().starts_with(user.as_bytes()));
        Some(named.or(is_only_login.then(Acl::creator_all))?.with_perms(entry.perms()))
    };
    acl.iter().map(reveal).collect()
}

/// Returns the bytes of the entries for the identities that a server has named. An address is no
/// proof, so it gets no entry.
pub(super) fn entries_len(identities: &[ClientInfo]) -> usize {
    let proven = identities.iter().filter(|info| info.scheme != "ip");
    proven.map(|info| entry_len(&info.scheme, info.user.len())).sum()
}

fn entry_len(scheme: &str, user_len: usize) -> usize {
    let hash_len = if scheme == DIGEST { HASH_LEN } else { 0 };
    ENTRY_LEN + scheme.len() + user_len + hash_len
}
