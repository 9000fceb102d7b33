//! Checks of access control lists. They decide whether a client has a permission on a node, and
//! whether a client may store a given list.

use std::borrow::Cow;
use std::collections::BTreeSet;

use znode::__private::proto::{AclRecord, ErrorCode, Perms};

use super::{AuthScheme, Identity, Schemes};
use crate::core::tree::acl_cache::{Acl, AclCache, AclId};

/// Checks that a client with these identities has at least one of the `wanted` permissions on a
/// node with this access control list.
///
/// # Errors
/// [`ErrorCode::NoAuth`] if the client has none of these permissions.
pub(crate) fn check_acl(
    schemes: &Schemes,
    acls: &AclCache,
    acl: AclId,
    wanted: Perms,
    identities: &[Identity],
) -> Result<(), ErrorCode> {
    if acl == AclId::OPEN || schemes.skip_acl {
        return Ok(());
    }
    let list = acls.list(acl);
    if list.is_empty() || identities.iter().any(|identity| &*identity.scheme == "super") {
        return Ok(());
    }
    let granted =
        |entry: &Acl| entry.perms.intersects(wanted) && applies_to(schemes, entry, identities);
    if list.iter().any(granted) { Ok(()) } else { Err(ErrorCode::NoAuth) }
}

/// Returns whether an entry of an access control list applies to everyone or to one of
/// `identities`.
fn applies_to(schemes: &Schemes, entry: &Acl, identities: &[Identity]) -> bool {
    if (&*entry.scheme, &*entry.id) == ("world", "anyone") {
        return true;
    }
    let Some(scheme) = schemes.find(&entry.scheme) else {
        return false;
    };
    identities
        .iter()
        .any(|identity| identity.scheme == entry.scheme && scheme.matches(&identity.id, &entry.id))
}

/// Returns the access control list in the form in which it is stored: without duplicates, and with
/// each `auth` entry replaced by the identities of the client. `room` is the number of bytes that
/// access control lists may still use in this transaction. The size of the returned list is
/// subtracted from it.
///
/// # Errors
/// [`ErrorCode::InvalidAcl`] if the list is invalid. [`ErrorCode::MarshallingError`] if Apache's
/// server would fail on a null in the list, or if the returned list needs more than `room` bytes.
/// It can be much longer than the requested list, because the client may have many identities.
pub(crate) fn fixup_acl<'a>(
    schemes: &Schemes,
    identities: &'a [Identity],
    wanted: Option<&[AclRecord<'a>]>,
    room: &mut usize,
) -> Result<Vec<AclRecord<'a>>, ErrorCode> {
    let wanted = wanted.unwrap_or_default();
    if wanted.is_empty() {
        return Err(ErrorCode::InvalidAcl);
    }
    let unique = match wanted {
        // Most lists have one entry.
        [only] => vec![only],
        _ => without_duplicates(wanted)?,
    };
    let mut fixed = AclBuilder { list: Vec::with_capacity(unique.len()), room };
    for entry in unique {
        fixup_entry(schemes, identities, entry, &mut fixed)?;
    }
    Ok(fixed.list)
}

/// An access control list that is being built, and the number of bytes that it may still use.
struct AclBuilder<'a, 'r> {
    list: Vec<AclRecord<'a>>,
    room: &'r mut usize,
}

impl<'a> AclBuilder<'a, '_> {
    fn push(&mut self, entry: AclRecord<'a>) -> Result<(), ErrorCode> {
        let len = |text: &Option<Cow<'_, str>>| text.as_ref().map_or(0, |text| text.len());
        let taken = ENTRY_LEN_MIN + len(&entry.id.scheme) + len(&entry.id.id);
        *self.room = self.room.checked_sub(taken).ok_or(ErrorCode::MarshallingError)?;
        self.list.push(entry);
        Ok(())
    }
}

/// The encoded size of an entry without its strings, in bytes: the permissions and the lengths of
/// two strings.
const ENTRY_LEN_MIN: usize = 12;

fn without_duplicates<'e, 'a>(
    list: &'e [AclRecord<'a>],
) -> Result<Vec<&'e AclRecord<'a>>, ErrorCode> {
    let mut seen = BTreeSet::new();
    let mut unique = Vec::with_capacity(list.len());
    for entry in list {
        if is_new(entry, &mut seen)? {
            unique.push(entry);
        }
    }
    Ok(unique)
}

/// The permissions, the scheme and the id of an entry.
type EntryKey<'e> = (i32, Option<&'e str>, Option<&'e str>);

/// Returns whether an entry differs from all earlier entries, which are in `seen`. Returns an error
/// if Apache's server would fail on a null: it compares permissions, schemes and ids in this order,
/// stops at the first difference, and cannot compare a null.
fn is_new<'e>(
    entry: &'e AclRecord<'_>,
    seen: &mut BTreeSet<EntryKey<'e>>,
) -> Result<bool, ErrorCode> {
    let parts = (entry.perms.0, entry.id.scheme.as_deref(), entry.id.id.as_deref());
    let (perms, scheme, id) = parts;
    let start: EntryKey<'e> = (perms, scheme, None);
    let is_null_compared = match (scheme, id) {
        (Some(_), Some(_)) => false,
        _ => seen
            .range(start..)
            .next()
            .is_some_and(|other| other.0 == perms && (scheme.is_none() || other.1 == scheme)),
    };
    if is_null_compared { Err(ErrorCode::MarshallingError) } else { Ok(seen.insert(parts)) }
}

fn fixup_entry<'a>(
    schemes: &Schemes,
    identities: &'a [Identity],
    entry: &AclRecord<'a>,
    fixed: &mut AclBuilder<'a, '_>,
) -> Result<(), ErrorCode> {
    let scheme = entry.id.scheme.as_deref().ok_or(ErrorCode::InvalidAcl)?;
    // This scheme stands for each authenticated identity of the client, which must have at least
    // one.
    if scheme == "auth" {
        let before = fixed.list.len();
        for identity in identities {
            let scheme = schemes.find(&identity.scheme);
            if scheme.is_some_and(AuthScheme::is_authenticated) {
                fixed.push(AclRecord::new(entry.perms, &*identity.scheme, &*identity.id))?;
            }
        }
        return if fixed.list.len() > before { Ok(()) } else { Err(ErrorCode::InvalidAcl) };
    }

    let is_valid = match (scheme, entry.id.id.as_deref()) {
        // Apache dereferences the null, and its client gets this error.
        (name, None) if name == "world" || schemes.find(name).is_some() => {
            return Err(ErrorCode::MarshallingError);
        }
        ("world", Some(id)) => id == "anyone",
        (name, Some(id)) => schemes.find(name).is_some_and(|scheme| scheme.is_valid(id)),
        (_, None) => false,
    };
    if !is_valid {
        return Err(ErrorCode::InvalidAcl);
    }
    fixed.push(entry.clone())
}

/// Returns the id of an entry for clients that may read an access control list but not change it.
/// The password hash in a `digest` id is replaced by `x`.
pub(crate) fn redact(acl: &Acl) -> Cow<'_, str> {
    match acl.id.split_once(':') {
        Some((user, _)) if &*acl.scheme == "digest" => Cow::Owned(format!("{user}:x")),
        _ => Cow::Borrowed(&acl.id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::settings::Settings;
    use crate::core::tree::index::PathHasher;

    const ROOM: usize = 10_000;

    fn entry(perms: Perms, scheme: &'static str, id: &'static str) -> AclRecord<'static> {
        AclRecord::new(perms, scheme, id)
    }

    fn fixed(
        identities: &[Identity],
        list: &[AclRecord<'static>],
    ) -> Result<Vec<(String, String)>, ErrorCode> {
        let schemes = Schemes::new(&Settings::fixed());
        let list = fixup_acl(&schemes, identities, Some(list), &mut ROOM.clone())?;
        let text = |part: &Option<Cow<'_, str>>| part.as_deref().unwrap().to_owned();
        Ok(list.iter().map(|acl| (text(&acl.id.scheme), text(&acl.id.id))).collect())
    }

    #[test]
    fn scheme_auth_in_an_acl_stands_for_the_authenticated_client() {
        let me = [
            Identity::new("ip", "127.0.0.1"),
            Identity::new("digest", "a:x"),
            Identity::new("super", ""),
            Identity::new("digest", "b:y"),
        ];
        let list = [entry(Perms::ALL, "auth", "whatever")];
        let expected = [("digest", "a:x"), ("digest", "b:y")];
        let expected = expected.map(|(scheme, id)| (scheme.to_owned(), id.to_owned()));
        assert_eq!(fixed(&me, &list).unwrap(), expected);
        assert_eq!(fixed(&me[..1], &list), Err(ErrorCode::InvalidAcl));
    }

    #[test]
    fn access_control_list_that_is_too_long_is_refused() {
        let schemes = Schemes::new(&Settings::fixed());
        let me: Vec<Identity> =
            (0..9).map(|user| Identity::new("digest", &format!("{user}:x"))).collect();
        let list = [entry(Perms::ALL, "auth", "a"), entry(Perms::ALL, "auth", "b")];
        let needed = 2 * 9 * (12 + "digest".len() + "0:x".len());
        for (mut room, fits) in [(needed, true), (needed - 1, false)] {
            let fixed = fixup_acl(&schemes, &me, Some(&list), &mut room);
            assert_eq!(
                fixed.map(|list| (list.len(), room)),
                match fits {
                    true => Ok((18, 0)),
                    false => Err(ErrorCode::MarshallingError),
                }
            );
        }
    }

    /// An empty list is refused, too.
    #[test]
    fn access_control_list_with_an_invalid_entry_is_refused() {
        let schemes = Schemes::new(&Settings::fixed());
        assert_eq!(fixup_acl(&schemes, &[], None, &mut ROOM.clone()), Err(ErrorCode::InvalidAcl));
        for (scheme, id) in [("world", "all"), ("digest", "a"), ("ip", "a"), ("super", "")] {
            assert_eq!(
                fixed(&[], &[entry(Perms::ALL, scheme, id)]),
                Err(ErrorCode::InvalidAcl),
                "{scheme}:{id}"
            );
        }
    }

    #[test]
    fn null_id_and_null_scheme_cause_different_errors() {
        let schemes = Schemes::new(&Settings::fixed());
        let mut null = entry(Perms::ALL, "world", "anyone");
        null.id.id = None;
        let refused =
            fixup_acl(&schemes, &[], Some(std::slice::from_ref(&null)), &mut ROOM.clone());
        assert_eq!(refused, Err(ErrorCode::MarshallingError));
        null.id.scheme = None;
        assert_eq!(
            fixup_acl(&schemes, &[], Some(&[null]), &mut ROOM.clone()),
            Err(ErrorCode::InvalidAcl)
        );
    }

    #[test]
    fn error_for_a_null_id_depends_on_whether_the_server_has_the_scheme() {
        let mut null = entry(Perms::ALL, "sasl", "bob");
        null.id.id = None;
        for (has_scheme, error) in
            [(true, ErrorCode::MarshallingError), (false, ErrorCode::InvalidAcl)]
        {
            let mut settings = Settings::fixed();
            settings.rules.logins.scheme = has_scheme;
            let list = Some(std::slice::from_ref(&null));
            let refused = fixup_acl(&Schemes::new(&settings), &[], list, &mut ROOM.clone());
            assert_eq!(refused, Err(error));
        }
    }

    #[test]
    fn error_for_a_null_scheme_depends_on_earlier_acl_entries() {
        let world = |perms| entry(perms, "world", "anyone");
        let mut null = world(Perms::ALL);
        null.id.scheme = None;
        let list = |perms| [world(perms), entry(Perms::READ, "digest", "a"), null.clone()];
        assert_eq!(fixed(&[], &list(Perms::ALL)), Err(ErrorCode::MarshallingError));
        assert_eq!(fixed(&[], &list(Perms::WRITE)), Err(ErrorCode::InvalidAcl));
    }

    /// The other entries keep their order.
    #[test]
    fn duplicate_acl_entries_are_removed() {
        let (a, b) = (entry(Perms::READ, "ip", "1.1.1.1"), entry(Perms::READ, "ip", "2.2.2.2"));
        let list = fixed(&[], &[a.clone(), b, a]).unwrap();
        assert_eq!(list.len(), 2);
        assert_eq!(list[0].1, "1.1.1.1");
    }

    /// The superuser needs no permission.
    #[test]
    fn client_needs_one_of_the_required_permissions() {
        let schemes = Schemes::new(&Settings::fixed());
        let mut acls = AclCache::new(PathHasher::new(0));
        let acl =
            acls.intern(&[entry(Perms::READ, "ip", "1.1.1.1"), entry(Perms::ALL, "x509", "a")]);
        let may = |id: Identity, wanted| check_acl(&schemes, &acls, acl, wanted, &[id]).is_ok();
        let here = || Identity::new("ip", "1.1.1.1");
        assert!(may(here(), Perms::READ | Perms::ADMIN));
        assert!(!may(here(), Perms::WRITE));
        assert!(!may(Identity::new("ip", "1.1.1.2"), Perms::READ));
        assert!(!may(Identity::new("x509", "a"), Perms::READ));
        assert!(may(Identity::new("super", ""), Perms::WRITE));
    }
}
