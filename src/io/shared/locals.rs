//! Session-local values, one of each type, such as the limits that a session's recipes share.

use std::any::Any;
use std::sync::Arc;

use crate::types::mutex::Mutex;

/// The values of one session. There are only a few types, so a list is enough.
#[derive(Debug, Default)]
pub(crate) struct Locals(Mutex<Vec<Arc<dyn Any + Send + Sync>>>);

impl Locals {
    /// Returns the value of type `T`. The first call creates it.
    pub(crate) fn get<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let mut values = self.0.lock();
        for value in values.iter() {
            if let Ok(value) = Arc::clone(value).downcast::<T>() {
                return value;
            }
        }

        let value = Arc::new(T::default());
        values.push(value.clone());
        value
    }
}
