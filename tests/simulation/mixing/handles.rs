//! How a program makes the handles of its recipes, and for how long it keeps them.

use std::any::{Any, type_name};
use std::collections::BTreeMap;

use super::locked;
use super::process::Program;

/// The handles of a program by type and key, each with the generation of its first session.
pub(super) type Handles = BTreeMap<(&'static str, String), (u64, Box<dyn Any + Send>)>;

/// Calls the plain or the supervised constructor of a recipe, as is the habit of the program.
macro_rules! make {
    ($program:expr, $kind:ident($($argument:expr),+)) => {
        make!($program, $kind::new | supervised($($argument),+))
    };
    ($program:expr, $kind:ident::$plain:ident | $supervised:ident($below:expr $(, $more:expr)*)) => {
        match $program.habits.is_supervised {
            true => $kind::$supervised(&$program.supervisor, $program.path($below) $(, $more)*),
            false => $kind::$plain(&$program.client(), $program.path($below) $(, $more)*),
        }
    };
}
pub(super) use make;

impl Program {
    /// Returns a clone of the handle that the program keeps, or makes a new one. Only a supervised
    /// handle is kept beyond its session.
    pub(super) fn kept<T: Clone + Send + 'static>(&self, key: &str, make: impl FnOnce() -> T) -> T {
        let key = (type_name::<T>(), key.to_owned());
        let generation = self.supervisor.generation();
        let old = locked(&self.handles).remove(&key).filter(|(made_in, _)| {
            (self.habits.is_supervised || *made_in == generation)
                && !self.sometimes(self.habits.replaces_handles)
        });
        let kept = old.unwrap_or_else(|| (generation, Box::new(make())));
        let handle = kept.1.downcast_ref::<T>().unwrap().clone();
        locked(&self.handles).insert(key, kept);
        handle
    }
}
