//! The hooks through which a deterministic simulation controls the clients on its thread.
//!
//! Each layer stores the hook that it calls, so that no lower layer imports this module.
//! [`replace_hooks`] sets all of them together.

use std::cell::Cell;

use futures::future::BoxFuture;

use crate::connect::options::ConnectOptions;
use crate::error::ON_ERROR;
use crate::hosts::connect_string::HostPort;
use crate::io::rt::task::WRAP_TASK;

/// The functions of a simulation that clients on its thread call.
#[derive(Debug, Clone, Copy)]
pub struct Hooks {
    /// Wraps the future of a new task. The result must poll that future until it is complete.
    pub wrap: fn(BoxFuture<'static, ()>) -> BoxFuture<'static, ()>,
    /// Adds a connector to the options of a client whose connect string has this simulated server.
    pub link: fn(ConnectOptions, &HostPort) -> ConnectOptions,
    /// Is called for each new error, so that a simulation can end a retry loop that never waits.
    pub on_error: fn(),
}

thread_local! {
    pub(super) static HOOKS: Cell<Option<Hooks>> = const { Cell::new(None) };
}

/// Sets the hooks of this thread. Returns the previous ones.
pub fn replace_hooks(hooks: Option<Hooks>) -> Option<Hooks> {
    WRAP_TASK.set(hooks.map(|hooks| hooks.wrap));
    ON_ERROR.set(hooks.map(|hooks| hooks.on_error));
    HOOKS.replace(hooks)
}
