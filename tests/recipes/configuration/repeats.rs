//! Settings that are published again and again, for example at each start of a process.

use znode::{Acl, Client, Parents, Perms, Version};
use znode_recipes::Configuration;

use crate::fixture::{Fixture, delete, soon};

const PATH: &str = "/config/motd";

fn motd(client: &Client) -> Configuration<String> {
    Configuration::new(client, PATH).with_history(3)
}

/// Publishes with a new handle, as a process does at its start.
async fn publish(client: &Client, text: &str) -> u64 {
    let motd = motd(client);
    let stable = soon(motd.rollout()).await.unwrap().and_then(|rollout| rollout.stable());
    soon(motd.publish(stable, &text.to_owned())).await.unwrap()
}

async fn text(client: &Client) -> String {
    soon(motd(client).get("host")).await.unwrap().unwrap().settings
}

#[tokio::test]
async fn crash_loop_that_publishes_keeps_the_history() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let motd = motd(&client);
    publish(&client, "old").await;
    let good = publish(&client, "good").await;
    for version in 3..=20 {
        assert_eq!(publish(&client, "bad").await, version);
    }
    let staged = soon(motd.stage(Some(20), &"bad".to_owned(), 10)).await.unwrap();
    soon(motd.promote(staged)).await.unwrap();

    let rollout = soon(motd.rollout()).await.unwrap().unwrap();
    assert_eq!(rollout.versions(), [1, 2, 3, 19, 20, 21]);
    soon(motd.roll_back(staged, good)).await.unwrap();
    assert_eq!(text(&client).await, "good");

    // Other settings still displace the old ones.
    for text in ["a", "b", "c"] {
        publish(&client, text).await;
    }
    assert_eq!(soon(motd.rollout()).await.unwrap().unwrap().versions(), [23, 24, 25]);
    assert_eq!(soon(client.get_children(&format!("{PATH}/versions"))).await.unwrap().len(), 3);
}

#[tokio::test]
async fn publishing_the_same_settings_repairs_their_nodes() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let value = |version| format!("{PATH}/versions/{version}/value");
    publish(&client, "open").await;

    soon(client.set_data(&value(1), "edited", Version::ANY)).await.unwrap();
    publish(&client, "open").await;
    assert_eq!(text(&client).await, "open");

    delete(&client, &value(2)).await.unwrap();
    publish(&client, "open").await;
    assert_eq!(text(&client).await, "open");

    let write_only = [Acl::new(Perms::WRITE, "world", "anyone").unwrap()];
    soon(client.set_acl(&value(3), &write_only, Version::ANY)).await.unwrap();
    publish(&client, "open").await;
    assert_eq!(text(&client).await, "open");
}

#[tokio::test]
async fn publishing_the_same_settings_gives_them_the_new_default_acl() {
    let fixture = Fixture::start().await;
    let (owner, member) = (fixture.connect().await, fixture.connect().await);
    soon(owner.add_auth("digest", "owner:secret")).await.unwrap();
    let owner = owner.with_default_acl(vec![Acl::open()]);
    let private = owner.with_default_acl(vec![Acl::creator_all()]);
    publish(&owner, "first").await;

    publish(&private, "second").await;
    soon(member.sync("/")).await.unwrap();
    soon(motd(&member).get("host")).await.unwrap_err();
    publish(&private, "second").await;
    assert_eq!(soon(owner.exists(&format!("{PATH}/versions/3"))).await.unwrap(), None);

    publish(&owner, "second").await;
    soon(member.sync("/")).await.unwrap();
    assert_eq!(text(&member).await, "second");
}

/// Only a new version applies the history of the handle that adds it.
#[tokio::test]
async fn handle_with_a_shorter_history_deletes_no_version_when_it_promotes() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    publish(&client, "first").await;
    let stable = publish(&client, "second").await;
    let staged = soon(motd(&client).stage(Some(stable), &"third".to_owned(), 10)).await.unwrap();

    let short = motd(&client).with_history(1);
    soon(short.promote(staged)).await.unwrap();
    assert_eq!(soon(short.rollout()).await.unwrap().unwrap().versions(), [1, 2, 3]);
}

/// Without the ADMIN permission, the servers show the old and the new password alike.
#[tokio::test]
async fn publishing_the_same_settings_gives_them_a_new_password_that_the_publisher_cannot_see() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.ensure_path(PATH, Parents::Persistent)).await.unwrap();
    let crwd = Perms::CREATE | Perms::READ | Perms::WRITE | Perms::DELETE;

    for hash in ["b2xk", "bmV3"] {
        let reader = Acl::new(Perms::READ, "digest", format!("app:{hash}")).unwrap();
        let acl = vec![Acl::new(crwd, "world", "anyone").unwrap(), reader];
        publish(&client.with_default_acl(acl), "same").await;
    }
    assert!(soon(client.exists(&format!("{PATH}/versions/2"))).await.unwrap().is_some());
}
