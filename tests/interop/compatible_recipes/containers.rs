//! A record above locks, which this client and a released revision both write. Its ACL has a second
//! writer without ADMIN. Each of the two must understand the marks that the other gives a container.

use znode::{Acl, Perms, Version};
use znode_recipes::Mutex;
use znode_tests::support::soon;

use super::Fixture;
use super::worker::Others;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a program of a released revision"]
async fn release_and_this_client_anchor_each_others_containers() {
    let second_writer = Acl::new(Perms::READ | Perms::WRITE, "ip", "192.0.2.1").unwrap();
    let mut fixture = Fixture::open().await;
    while let Some(parent) = fixture.next_path() {
        let client = fixture.connect().await;
        let client = client.with_default_acl(vec![Acl::open(), second_writer.clone()]);

        for is_ours in [true, false] {
            let path = format!("{parent}/{is_ours}");
            let mut worker = fixture.worker(Others::Released, "record", &path).await;
            if !is_ours {
                worker.run("lock").await;
            }
            let _guard = soon(Mutex::new(&client, format!("{path}/new")).lock()).await.unwrap();

            // The first write is that of the one who has not created the container.
            if is_ours {
                assert_eq!(worker.run("old").await, [""; 0]);
            } else {
                soon(client.update(&path, |_| "new")).await.unwrap();
            }
            assert!(soon(client.exists(&format!("{path}/znode-anchor"))).await.unwrap().is_some());
            soon(client.set_data(&path, "plain", Version::ANY)).await.unwrap();
            assert_eq!(worker.run("old").await, [""; 0]);
        }
    }
}
