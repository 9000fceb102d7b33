//! Finds the item that a consumer tries next, and waits for one.

pub(super) mod backlog;
pub(super) mod claim_check;
pub(super) mod consumer;
pub(super) mod delays;
pub(super) mod listing;
pub(super) mod wait_queue;
