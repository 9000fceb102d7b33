//! How a process creates and reuses the handles of its recipes.

use std::any::{Any, type_name};
use std::collections::BTreeMap;

use super::locked;
use super::process::Process;

/// The handles of a process, by the name of their type and a key.
pub(super) type HandleCache = BTreeMap<(&'static str, String), CachedHandle>;

#[derive(Debug)]
pub(super) struct CachedHandle {
    /// The generation of the session in which the handle was created.
    generation: u64,
    handle: Box<dyn Any + Send>,
}

/// Calls the plain or the supervised constructor of a recipe, as the profile of the process says.
///
/// `new_handle!(process, Mutex("/mutex"))` calls `new` or `supervised`, and
/// `new_handle!(process, Queue::by_id | supervised_by_id("/queue"))` names other constructors. The
/// first argument of the constructor is a subpath.
macro_rules! new_handle {
    ($process:expr, $kind:ident($($argument:expr),+)) => {
        new_handle!($process, $kind::new | supervised($($argument),+))
    };
    ($process:expr, $kind:ident::$plain:ident | $supervised:ident($subpath:expr $(, $more:expr)*)) => {
        if $process.profile.is_supervised {
            $kind::$supervised(&$process.supervisor, $process.path($subpath) $(, $more)*)
        } else {
            $kind::$plain(&$process.client(), $process.path($subpath) $(, $more)*)
        }
    };
}
pub(super) use new_handle;

impl Process {
    /// Returns a clone of the cached handle, or creates and caches a new one. Only a supervised
    /// handle is reused beyond its session.
    pub(super) fn cached_handle<T: Clone + Send + 'static>(
        &self,
        key: &str,
        create: impl FnOnce() -> T,
    ) -> T {
        let key = (type_name::<T>(), key.to_owned());
        let generation = self.supervisor.generation();

        let previous = locked(&self.handles).remove(&key);
        let reused = previous.filter(|cached| {
            let is_usable = self.profile.is_supervised || cached.generation == generation;
            is_usable && !self.sometimes(self.profile.replaces_handles)
        });
        let cached =
            reused.unwrap_or_else(|| CachedHandle { generation, handle: Box::new(create()) });

        let handle = cached.handle.downcast_ref::<T>().unwrap().clone();
        locked(&self.handles).insert(key, cached);
        handle
    }
}
