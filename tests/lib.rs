//! Helpers that several test suites share.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test and names its line")]

pub mod catalogue;
pub mod support;

/// The pages of the manual with examples. `cargo test` compiles and runs these.
#[cfg(doctest)]
pub mod manual {
    #[doc = include_str!("../docs/checkpoints.md")]
    pub struct Checkpoints;

    #[doc = include_str!("../docs/configuration.md")]
    pub struct Configuration;

    #[doc = include_str!("../docs/features.md")]
    pub struct Features;

    #[doc = include_str!("../docs/first-steps.md")]
    pub struct FirstSteps;

    #[doc = include_str!("../docs/jobs.md")]
    pub struct Jobs;

    #[doc = include_str!("../docs/leaders.md")]
    pub struct Leaders;

    #[doc = include_str!("../docs/locks.md")]
    pub struct Locks;

    #[doc = include_str!("../docs/logs.md")]
    pub struct Logs;

    #[doc = include_str!("../docs/operations.md")]
    pub struct Operations;

    // The program of this page handles SIGTERM.
    #[cfg(unix)]
    #[doc = include_str!("../docs/production.md")]
    pub struct Production;

    #[doc = include_str!("../docs/queues.md")]
    pub struct Queues;

    #[doc = include_str!("../docs/recipes.md")]
    pub struct Recipes;

    #[doc = include_str!("../docs/security.md")]
    pub struct Security;

    #[doc = include_str!("../docs/services.md")]
    pub struct Services;

    #[doc = include_str!("../docs/sessions.md")]
    pub struct Sessions;

    #[doc = include_str!("../docs/simulation.md")]
    pub struct Simulations;

    #[doc = include_str!("../docs/strict-locks.md")]
    pub struct StrictLocks;

    #[doc = include_str!("../docs/synchronous.md")]
    pub struct Synchronous;

    #[doc = include_str!("../docs/tls.md")]
    pub struct Tls;

    #[doc = include_str!("../docs/transactions.md")]
    pub struct Transactions;

    #[doc = include_str!("../docs/watches.md")]
    pub struct Watches;
}
