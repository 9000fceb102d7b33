//! Builds ordered maps and sets without sorting. The server uses this module, too.

/// Collects items by inserting them one after the other. `collect` sorts the items of a `BTreeMap`
/// or `BTreeSet` first, and the compiler generates a large sort function for each such type. That
/// adds to every build of a program that uses this crate, and only pays off for many items.
pub fn by_insertion<C: Default + Extend<T>, T>(items: impl IntoIterator<Item = T>) -> C {
    let mut collected = C::default();
    collected.extend(items);
    collected
}
