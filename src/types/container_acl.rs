//! The ACL of a container that is created as a parent. It is a stored format.
//!
//! The servers delete an empty container with its data, and no request shows which nodes are
//! containers. So the ACL of such a parent has *marks*: for each entry that could write, an entry
//! without permissions. An entry with ADMIN also loses its permission to write, because its clients
//! can get that back. The open ACL becomes `world:anyone:cdra` and `world:anyone:`.
//!
//! ZooKeeper checks only the identity of a new entry, and an entry without permissions neither
//! allows nor denies anything. The marks tell a container from a node that somebody has protected
//! on purpose, and they show who gets the permission back.

use crate::proto::Perms;
use crate::types::acl::Acl;

/// Returns the ACL that a container has in place of `acl`: with marks, and without WRITE in the
/// entries that have ADMIN.
pub fn marked_acl(acl: &[Acl]) -> Vec<Acl> {
    let acl = unmarked_acl(acl);
    let withhold = |entry: &Acl| {
        let withheld = if grants(entry, Perms::ADMIN) { Perms::WRITE } else { Perms::NONE };
        entry.with_perms(Perms(entry.perms().0 & !withheld.0))
    };
    let writers = acl.iter().filter(|entry| grants(entry, Perms::WRITE));
    let marks = writers.map(|entry| entry.with_perms(Perms::NONE));
    acl.iter().map(withhold).chain(marks).collect()
}

/// Returns the ACL that the ACL of a container stands for: without marks, and with WRITE. Returns
/// an ACL without marks as it is.
pub fn unmarked_acl(acl: &[Acl]) -> Vec<Acl> {
    let (marks, entries): (Vec<_>, Vec<_>) = acl.iter().partition(|entry| is_mark(entry, acl));
    let restore = |entry: &Acl| {
        let has_mark = marks.iter().any(|mark| same_identity(mark, entry));
        if has_mark && grants(entry, Perms::ADMIN) {
            entry.with_perms(entry.perms() | Perms::WRITE)
        } else {
            entry.clone()
        }
    };
    entries.into_iter().map(restore).collect()
}

/// Returns whether `acl` is that of a container which was created as a parent.
pub fn is_marked_acl(acl: &[Acl]) -> bool {
    acl.iter().any(|entry| is_mark(entry, acl))
}

/// Returns whether `entry` has no permissions, and belongs to an entry of `acl` that can write, or
/// can get that permission back.
fn is_mark(entry: &Acl, acl: &[Acl]) -> bool {
    let is_its_writer =
        |other: &Acl| same_identity(entry, other) && grants(other, Perms::WRITE | Perms::ADMIN);
    entry.perms() == Perms::NONE && acl.iter().any(is_its_writer)
}

fn grants(entry: &Acl, any_of: Perms) -> bool {
    entry.perms().intersects(any_of)
}

fn same_identity(one: &Acl, other: &Acl) -> bool {
    one.scheme() == other.scheme() && one.id() == other.id()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(address: &str, perms: Perms) -> Acl {
        Acl::new(perms, "ip", address).unwrap()
    }

    fn text(acl: &[Acl]) -> String {
        acl.iter().map(Acl::to_string).collect::<Vec<_>>().join(",")
    }

    #[test]
    fn marks_replace_the_permission_to_write() {
        assert_eq!(text(&marked_acl(&[Acl::open()])), "world:anyone:cdra,world:anyone:");

        let acl = [Acl::creator_all(), Acl::read_only()];
        assert_eq!(text(&marked_acl(&acl)), "auth::cdra,world:anyone:r,auth::");
    }

    #[test]
    fn only_a_writer_that_cannot_change_the_acl_keeps_its_permission() {
        let acl = [ip("a", Perms::ALL), ip("b", Perms::READ | Perms::WRITE)];
        assert_eq!(text(&marked_acl(&acl)), "ip:a:cdra,ip:b:rw,ip:a:,ip:b:");
    }

    #[test]
    fn added_writer_does_not_cost_the_owner_its_permission() {
        let mut acl = marked_acl(&[ip("a", Perms::ALL)]);
        acl.push(ip("b", Perms::WRITE));
        assert_eq!(text(&unmarked_acl(&acl)), "ip:a:cdrwa,ip:b:w");
    }

    /// Version 0.2.0 has stored this form.
    #[test]
    fn marks_beside_a_kept_permission_are_removed() {
        let writers = [ip("a", Perms::ALL), ip("b", Perms::WRITE)];
        let marks = [ip("a", Perms::NONE), ip("b", Perms::NONE)];
        assert_eq!(unmarked_acl(&[writers.clone(), marks].concat()), writers);
    }

    #[test]
    fn each_acl_of_two_identities_is_restored_exactly() {
        for (first, second) in (0..32).flat_map(|first| (0..32).map(move |it| (first, it))) {
            let acl = [ip("a", Perms(first)), ip("b", Perms(second))];
            assert!(!is_marked_acl(&acl), "{acl:?}");
            assert_eq!(unmarked_acl(&acl), acl);

            let marked = marked_acl(&acl);
            assert_eq!(is_marked_acl(&marked), Perms(first | second).intersects(Perms::WRITE));
            assert_eq!(unmarked_acl(&marked), acl);
            assert_eq!(marked_acl(&marked), marked);
        }
    }
}
