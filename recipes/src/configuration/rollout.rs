//! `Rollout`: says which versions of a configuration exist, and which members get which version.

use super::version_index::VersionIndex;

/// Says which versions of a [`Configuration`](crate::Configuration) exist, and which members get
/// which version. One version can be staged for a percentage of the members. All other members get
/// the stable version. See [`Configuration::rollout`](crate::Configuration::rollout).
///
/// ```
/// fn describe(rollout: &znode_recipes::Rollout) -> String {
///     let (stable, kept) = (rollout.stable(), rollout.versions().len());
///     match rollout.staged() {
///         Some((version, percent)) => format!("{stable:?}; {version} for {percent} %"),
///         None => format!("{stable:?}; {kept} versions are kept"),
///     }
/// }
/// # let _ = describe;
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rollout {
    index: VersionIndex,
    versions: Vec<u64>,
}

impl Rollout {
    pub(super) fn new(index: VersionIndex) -> Self {
        let versions = index.versions.iter().map(|row| row.version).collect();
        Self { index, versions }
    }

    /// Returns the number of the stable version. All members get this version, except those that
    /// get the [staged](Self::staged) version. Returns `None` if no version was published for all
    /// members yet.
    pub fn stable(&self) -> Option<u64> {
        self.index.stable
    }

    /// Returns the number of the staged version, and the percentage of members that get it. Returns
    /// `None` if no version is staged.
    pub fn staged(&self) -> Option<(u64, u8)> {
        self.index.staged.map(|stage| (stage.version, stage.percent))
    }

    /// Returns the numbers of all versions that are kept, the oldest first.
    pub fn versions(&self) -> &[u64] {
        &self.versions
    }
}
