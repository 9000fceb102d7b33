//! What an ACL allows, and which ACL a node gets that is copied or recreated.

use super::acl::Acl;
use crate::proto::Perms;

/// Returns the ACL for the copy of a node: it allows what both `original` and `limit` allow.
///
/// The `auth` entries of `limit` stay as they are. They stand for the client that makes the copy,
/// which has the data anyway.
///
/// # Errors
/// Why no such ACL can be written, or why it would be useless, and what to do.
pub fn of_copy(original: &[Acl], limit: &[Acl]) -> Result<Vec<Acl>, &'static str> {
    if is_open(original) {
        return Ok(limit.to_vec());
    }

    let from_original = original.iter().map(|entry| reduced(entry, limit));
    let from_limit = limit
        .iter()
        .map(|entry| if is_auth(entry) { entry.clone() } else { reduced(entry, original) });
    let of_everybody = of_world(original).0 & of_world(limit).0;

    let mut copy = Vec::new();
    for entry in from_original.chain(from_limit) {
        // An entry for one identity is needed only if it allows more than everybody may do.
        let covered = if is_world(&entry) { 0 } else { of_everybody };
        if entry.perms().0 & !covered != 0 && !copy.contains(&entry) {
            copy.push(entry);
        }
    }

    if has_hidden_hash(&copy) {
        return Err("the server has hidden the hashes in the original's ACL; read the original \
                    with the ADMIN permission, or log in and make a private copy, with the default \
                    ACL vec![Acl::creator_all()] (auth::cdrwa)");
    }
    if copy.is_empty() || (has_admin(original) && has_admin(limit) && !has_admin(&copy)) {
        return Err("a copy allows only what both its original and the default ACL allow, so \
                    nobody could administer this one; add Acl::creator_all() (auth::cdrwa) to the \
                    default ACL");
    }
    Ok(copy)
}

/// Returns the ACL for a recreated node that had `acl`, if the ACL of its parent has since changed
/// from `before` to `now`. Returns `None` if nobody could create children in the node any more.
///
/// An identity loses what it has lost at the parent, unless it may still create children there:
/// then it could create the node itself, with any ACL. For the same reason, new identities that may
/// do so are added, unless the node was closed to some of their predecessors.
pub(crate) fn after_change_above(acl: &[Acl], before: &[Acl], now: &[Acl]) -> Option<Vec<Acl>> {
    if before == now || is_open(now) {
        return Some(acl.to_vec());
    }

    let mut changed = Vec::new();
    for entry in acl {
        let lost = own_perms(before, entry).0 & !own_perms(now, entry).0;
        if lost == 0 || granted(now, entry).intersects(Perms::CREATE) {
            changed.push(entry.clone());
        } else if entry.perms().0 & !lost != 0 {
            changed.push(entry.with_perms(Perms(entry.perms().0 & !lost)));
        }
    }

    let may_create = |entry: &Acl| entry.perms().intersects(Perms::CREATE);
    let is_named = |acl: &[Acl], entry: &Acl| own_perms(acl, entry) != Perms::NONE;
    let mut predecessors = before.iter().filter(|entry| may_create(entry));
    if predecessors.all(|entry| own_perms(acl, entry).intersects(Perms::CREATE)) {
        let is_new =
            |entry: &Acl| !is_world(entry) && !is_named(before, entry) && !is_named(acl, entry);
        changed.extend(now.iter().filter(|entry| is_new(entry) && may_create(entry)).cloned());
    }
    changed.iter().any(may_create).then_some(changed)
}

/// Returns what an ACL allows every client.
pub fn of_world(acl: &[Acl]) -> Perms {
    let entries = acl.iter().filter(|entry| is_world(entry));
    entries.fold(Perms::NONE, |perms, entry| perms | entry.perms())
}

/// Returns what an ACL allows the identity of an entry.
pub fn granted(acl: &[Acl], to: &Acl) -> Perms {
    of_world(acl) | own_perms(acl, to)
}

/// Returns whether every client may do everything.
pub fn is_open(acl: &[Acl]) -> bool {
    of_world(acl) == Perms::ALL
}

/// Returns whether a server replaces the entry by all identities of the client.
pub fn is_auth(entry: &Acl) -> bool {
    entry.scheme() == "auth"
}

/// Returns whether a server has hidden hashes, as it does for clients without the ADMIN permission.
pub fn has_hidden_hash(acl: &[Acl]) -> bool {
    acl.iter().any(|entry| entry.scheme() == "digest" && entry.id().ends_with(":x"))
}

/// Returns what the entries of an ACL allow that name the same identity as `of`.
fn own_perms(acl: &[Acl], of: &Acl) -> Perms {
    let entries = acl.iter().filter(|entry| (entry.scheme(), entry.id()) == (of.scheme(), of.id()));
    entries.fold(Perms::NONE, |perms, entry| perms | entry.perms())
}

/// Returns an entry without the permissions that `other` denies its identity.
fn reduced(entry: &Acl, other: &[Acl]) -> Acl {
    entry.with_perms(Perms(entry.perms().0 & granted(other, entry).0))
}

fn is_world(entry: &Acl) -> bool {
    entry.scheme() == "world"
}

fn has_admin(acl: &[Acl]) -> bool {
    acl.iter().any(|entry| entry.perms().intersects(Perms::ADMIN))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::acl_text::parse_entry;

    const OPEN: &str = "world:anyone:cdrwa";
    const PRIVATE: &str = "auth::cdrwa";

    fn parse(text: &str) -> Vec<Acl> {
        text.split(' ').map(|entry| parse_entry(entry).unwrap()).collect()
    }

    fn copy(original: &str, limit: &str) -> Result<String, &'static str> {
        let copy = of_copy(&parse(original), &parse(limit))?;
        Ok(copy.iter().map(Acl::to_string).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn copy_allows_what_both_the_original_and_the_limit_allow() {
        let published = "sasl:ann:cdrwa world:anyone:r";
        for (original, limit, expected) in [
            (OPEN, published, published),
            (published, OPEN, published),
            ("world:anyone:r", OPEN, "world:anyone:r"),
            (published, PRIVATE, PRIVATE),
            (published, "auth::cdrwa world:anyone:r", "world:anyone:r auth::cdrwa"),
            ("sasl:ann:cdrwa", "auth::cdrwa world:anyone:r", "sasl:ann:r auth::cdrwa"),
            (published, "sasl:ann:rwa sasl:bob:rw", "sasl:ann:rwa sasl:bob:r"),
            ("digest:ann:x:cdrwa world:anyone:r", PRIVATE, PRIVATE),
        ] {
            assert_eq!(copy(original, limit).as_deref(), Ok(expected), "{original} | {limit}");
        }
    }

    #[test]
    fn recreated_node_follows_the_change_of_its_parent() {
        let (old, new) = ("sasl:old:cdrwa", "sasl:new:cdrwa");
        let both = "sasl:old:cdrwa sasl:new:cdrwa";
        let shared = "sasl:old:cdrwa sasl:guest:cdr";
        for (acl, before, now, expected) in [
            (both, both, new, Some(new)),
            (old, old, both, Some(both)),
            (both, old, both, Some(both)),
            (OPEN, OPEN, "sasl:new:cdrwa world:anyone:r", Some("world:anyone:r sasl:new:cdrwa")),
            // Identities that the parent has never named stay.
            (shared, old, new, Some("sasl:guest:cdr sasl:new:cdrwa")),
            (shared, OPEN, old, Some(shared)),
            // A parent that allows more opens no secret.
            (old, old, OPEN, Some(old)),
            (old, old, "sasl:old:cdrwa sasl:guest:r", Some(old)),
            (OPEN, OPEN, "world:anyone:cr", Some(OPEN)),
            (old, shared, new, None),
        ] {
            let changed = after_change_above(&parse(acl), &parse(before), &parse(now));
            assert_eq!(changed, expected.map(parse), "{acl} | {before} | {now}");
        }
    }

    #[test]
    fn copy_is_refused_if_it_needs_a_hidden_hash_or_would_have_no_administrator() {
        for (original, limit, reason) in [
            ("digest:ann:x:cdrwa world:anyone:r", OPEN, "hidden"),
            ("sasl:ann:cdrwa world:anyone:r", "sasl:bob:cdrwa", "administer"),
            ("sasl:ann:r", "sasl:bob:r", "administer"),
        ] {
            assert!(copy(original, limit).unwrap_err().contains(reason), "{original} | {limit}");
        }
    }
}
