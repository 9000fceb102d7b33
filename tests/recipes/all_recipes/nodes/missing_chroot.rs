//! Recipes whose client has a chroot that does not exist.

use std::fmt::Display;

use znode::Client;
use znode_recipes::{Configuration, Semaphore};
use znode_tests::catalogue::USES;

use crate::fixture::{Fixture, soon};

/// Checks that a call fails after few requests, with an error that names the chroot.
async fn check<T, E: Display>(
    fixture: &Fixture,
    name: &str,
    call: impl AsyncFnOnce(&Client) -> Result<T, E>,
) {
    let (client, wire) = fixture.connect_wired().await;
    let before = wire.requests();

    let result = soon(call(&client.with_chroot("/missing").unwrap())).await;
    let Err(error) = result else { panic!("{name} has written into a missing chroot") };
    assert!(error.to_string().contains("/missing\" does not exist"), "{name}: {error}");

    client.sync("/").await.unwrap();
    let requests = wire.requests() - before;
    assert!(requests <= 20, "{name} has made {requests} requests");
}

/// The user must create the chroot. Recipes do not, so all their requests fail until it exists.
#[tokio::test]
async fn recipes_fail_quickly_if_the_chroot_is_missing() {
    let fixture = &Fixture::start().await;
    for used in USES {
        check(fixture, used.name, async |client| used.run(client, "/one").await).await;
    }

    // No use of the catalogue begins with one of these calls.
    let stage = async |client: &Client| {
        Configuration::<String>::new(client, "/one").stage(None, &"x".to_owned(), 10).await
    };
    check(fixture, "Configuration::stage", stage).await;
    let set_permits = async |client: &Client| {
        Semaphore::with_shared_limit(client, "/one", "/two", 1).set_permits(2).await
    };
    check(fixture, "Semaphore::set_permits", set_permits).await;
}
