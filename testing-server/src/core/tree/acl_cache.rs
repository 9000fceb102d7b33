//! The access control lists of all nodes. Most nodes have one of a few lists, so each different
//! list is stored only once, together with the number of references to it.

use hashbrown::HashTable;
use znode::__private::proto::{AclRecord, Perms};

use super::index::PathHasher;
use super::slab::Slab;

/// The number that identifies a stored access control list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AclId(u32);

impl AclId {
    /// The access control list that gives everyone all permissions. Permission checks recognize it
    /// by this number.
    pub(crate) const OPEN: Self = Self(0);

    /// Returns the number.
    pub(crate) fn number(self) -> u32 {
        self.0
    }
}

/// One entry of an access control list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Acl {
    /// The permissions.
    pub(crate) perms: Perms,
    /// The scheme of the id.
    pub(crate) scheme: Box<str>,
    /// The id, in the format of the scheme.
    pub(crate) id: Box<str>,
}

/// The access control lists of all nodes and of all pending transactions.
#[derive(Debug)]
pub(crate) struct AclCache {
    lists: Slab<Shared>,
    /// The numbers of the lists. The hash of a list's content leads to its number.
    index: HashTable<u32>,
    hasher: PathHasher,
}

#[derive(Debug)]
struct Shared {
    list: Box<[Acl]>,
    hash: u32,
    references: usize,
}

impl AclCache {
    /// Creates a cache that contains only [`AclId::OPEN`].
    pub(crate) fn new(hasher: PathHasher) -> Self {
        let mut cache = Self { lists: Slab::new(), index: HashTable::new(), hasher };
        let open = cache.intern(&[AclRecord::new(Perms::ALL, "world", "anyone")]);
        debug_assert_eq!(open, AclId::OPEN);
        cache
    }

    /// Stores an access control list and returns its number. The caller gets a reference and must
    /// release it. Each entry must have a scheme and an id.
    pub(crate) fn intern(&mut self, list: &[AclRecord<'_>]) -> AclId {
        let hash = self.hash(list);
        let lists = &mut self.lists;
        let equal = |id: &u32| lists[*id].hash == hash && is_same_list(&lists[*id].list, list);
        if let Some(id) = self.index.find(u64::from(hash), equal) {
            let id = AclId(*id);
            self.retain(id);
            return id;
        }
        let id = self.lists.insert(Shared {
            list: list.iter().map(to_owned_acl).collect(),
            hash,
            references: 1,
        });
        let lists = &self.lists;
        self.index.insert_unique(u64::from(hash), id, |id| u64::from(lists[*id].hash));
        AclId(id)
    }

    /// Adds a reference to the list with this number.
    pub(crate) fn retain(&mut self, id: AclId) {
        self.lists[id.0].references += 1;
    }

    /// Releases a reference to the list with this number. When no reference is left, the list is
    /// removed.
    pub(crate) fn release(&mut self, id: AclId) {
        let shared = &mut self.lists[id.0];
        shared.references -= 1;
        if shared.references == 0 {
            let hash = u64::from(shared.hash);
            self.lists.remove(id.0);
            if let Ok(entry) = self.index.find_entry(hash, |found| *found == id.0) {
                entry.remove();
            }
        }
    }

    /// Returns the list with this number.
    pub(crate) fn list(&self, id: AclId) -> &[Acl] {
        &self.lists[id.0].list
    }

    /// Returns the sorted numbers of all stored lists.
    pub(crate) fn ids(&self) -> impl Iterator<Item = AclId> {
        self.lists.iter().map(|(id, _)| AclId(id))
    }

    fn hash(&self, list: &[AclRecord<'_>]) -> u32 {
        list.iter().fold(0, |hash: u32, acl| {
            let scheme = acl.id.scheme.as_deref().unwrap_or_default();
            let id = acl.id.id.as_deref().unwrap_or_default();
            let mixed = self.hasher.hash(scheme.as_bytes()) ^ acl.perms.0.cast_unsigned();
            hash.rotate_left(5)
                .wrapping_add(mixed.rotate_left(11))
                .wrapping_add(self.hasher.hash(id.as_bytes()))
        })
    }
}

fn to_owned_acl(acl: &AclRecord<'_>) -> Acl {
    Acl {
        perms: acl.perms,
        scheme: acl.id.scheme.as_deref().unwrap_or_default().into(),
        id: acl.id.id.as_deref().unwrap_or_default().into(),
    }
}

fn is_same_list(kept: &[Acl], asked: &[AclRecord<'_>]) -> bool {
    kept.len() == asked.len()
        && kept.iter().zip(asked).all(|(kept, asked)| {
            kept.perms == asked.perms
                && Some(&*kept.scheme) == asked.id.scheme.as_deref()
                && Some(&*kept.id) == asked.id.id.as_deref()
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An access control list is removed when no node uses it.
    #[test]
    fn equal_access_control_lists_are_stored_once() {
        let mut cache = AclCache::new(PathHasher::new(3));
        let list = [AclRecord::new(Perms::READ, "ip", "127.0.0.1")];
        let first = cache.intern(&list);
        assert_eq!(cache.intern(&list), first);
        assert_ne!(first, AclId::OPEN);
        cache.release(first);
        assert_eq!(cache.list(first).len(), 1);
        cache.release(first);
        assert_eq!(cache.lists.len(), 1);
        assert_eq!(cache.index.len(), 1);
    }
}
