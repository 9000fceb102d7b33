//! Watches and followed values, also across a reconnect.

mod follow;
mod oneshot;
mod persistent;
mod restored;
mod unwatch;
