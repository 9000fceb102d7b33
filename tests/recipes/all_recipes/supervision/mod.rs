//! Supervised recipes before the first session, between two sessions, and in later ones.

mod between_sessions;
mod kept_handles;
mod leaving;
mod service;
mod started;
mod supervised;
mod views;
