//! Chroots: a client puts its chroot in front of the paths that it sends, and removes it from the
//! paths that it receives.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use crate::types::create_mode::CreateMode;
use crate::types::path::{InvalidPath, Path};

/// The path of a client without a chroot.
static ROOT: LazyLock<Path> = LazyLock::new(Path::root);

/// The chroot of a client: the path of the node that the client sees as its root.
#[derive(Debug, Clone)]
pub(crate) struct Chroot {
    /// `None` if the client has no chroot. Each request has a copy of this field, and threads that
    /// share a client would slow each other down if they all counted references to one path.
    path: Option<Arc<Path>>,
}

impl Chroot {
    /// Creates a chroot. `/` means that the client has none.
    pub(crate) fn new(path: Path) -> Self {
        let path = if path.is_root() { None } else { Some(Arc::new(path)) };
        Self { path }
    }

    /// Returns the path of the chroot, or `/` if the client has none.
    pub(crate) fn path(&self) -> &Path {
        self.path.as_deref().unwrap_or(&ROOT)
    }

    /// Returns the chroot at the path `below`, which is relative to this chroot.
    pub(crate) fn join(&self, below: &str) -> Result<Self, InvalidPath> {
        let below = Path::parse(below)?;
        let path = Path::parse(&self.full(below.as_str()))?;
        Ok(Self::new(path))
    }

    /// Returns the path as the server knows it: the chroot followed by `path`.
    pub(crate) fn full<'a>(&self, path: &'a str) -> Cow<'a, str> {
        match (&self.path, path) {
            (None, path) => Cow::Borrowed(path),
            (Some(chroot), "/") => Cow::Owned(chroot.as_str().to_owned()),
            (Some(chroot), path) => Cow::Owned([chroot.as_str(), path].concat()),
        }
    }

    /// Returns the path to send when the client deletes `path`. This is [`full`](Self::full),
    /// except for the client's own root, which must not be deleted: it is sent as `/`, which
    /// servers refuse. ZooKeeper's own client does the same.
    pub(crate) fn full_to_delete<'a>(&self, path: &'a str) -> Cow<'a, str> {
        if path == "/" { Cow::Borrowed(path) } else { self.full(path) }
    }

    /// Returns the path to send when the client creates `path`. This is [`full`](Self::full),
    /// except for a sequential node at the root of a client with a chroot: its name is the number
    /// alone, and it is created below the chroot, not beside it.
    pub(crate) fn full_to_create<'a>(&self, path: &'a str, mode: CreateMode) -> Cow<'a, str> {
        match &self.path {
            Some(chroot) if path == "/" && mode.is_sequential() => Cow::Owned(format!("{chroot}/")),
            _ => self.full(path),
        }
    }

    /// Returns the path as the client knows it, without the chroot. Returns `None` if the path is
    /// outside the chroot.
    pub(crate) fn strip<'a>(&self, path: &'a str) -> Option<&'a str> {
        let Some(chroot) = &self.path else {
            return Some(path);
        };
        match path.strip_prefix(chroot.as_str())? {
            "" => Some("/"),
            below if below.starts_with('/') => Some(below),
            // A sibling with a longer name, such as `/xy` for the chroot `/x`.
            _ => None,
        }
    }

    /// Returns the path of a watch event without the chroot. A path outside the chroot, such as
    /// that of the ensemble's configuration, is returned unchanged.
    pub(crate) fn strip_event(&self, path: &str) -> String {
        self.strip(path).unwrap_or(path).to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chroot(path: &str) -> Chroot {
        Chroot::new(Path::parse(path).unwrap())
    }

    #[test]
    fn chroot_is_added_to_a_path_and_removed_again() {
        for (root, path, full) in
            [("/", "/a", "/a"), ("/", "/", "/"), ("/x/y", "/", "/x/y"), ("/x", "/a", "/x/a")]
        {
            assert_eq!(chroot(root).full(path), full);
            assert_eq!(chroot(root).strip(full), Some(path));
        }
    }

    /// For example, the chroot `/x` does not contain `/xy`.
    #[test]
    fn chroot_does_not_contain_a_sibling_with_a_longer_name() {
        assert_eq!(chroot("/x").strip("/xy"), None);
        assert_eq!(chroot("/x").strip("/"), None);
        assert_eq!(chroot("/x").strip_event("/zookeeper/config"), "/zookeeper/config");
    }

    #[test]
    fn chroots_can_be_nested() {
        let nested = chroot("/x").join("/y").unwrap();
        assert_eq!(nested.path().as_str(), "/x/y");
        assert_eq!(chroot("/x").join("/").unwrap().path().as_str(), "/x");
        assert!(chroot("/x").join("y").is_err());
    }
}
