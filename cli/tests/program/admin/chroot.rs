//! The commands of `docs/production.md` that create a protected chroot.

use std::time::Duration;

use znode::{Acl, ConnectOptions, CreateMode, ErrorKind, Parents, Supervisor, Version};
use znode_recipes::Mutex;
use znode_testing::InstanceSpec;

use crate::fixture::{Fixture, run, soon};

const PAGE: &str = include_str!("../../../../docs/production.md");
const IDENTITY: &str = "bank:password";

/// Runs the page's commands on a server that soon deletes empty containers.
async fn set_up() -> Fixture {
    let spec = InstanceSpec::new().container_checks(Duration::from_millis(20));
    let fixture = Fixture::with_spec(spec).await;
    for line in PAGE.lines().filter_map(|line| line.strip_prefix("$ znode ")) {
        let mut command = fixture.program(&line.split(' ').collect::<Vec<_>>());
        command.env("ZNODE_AUTH", format!("digest:{IDENTITY}"));
        assert!(run(command, b"").await.text().starts_with("/bank"));
    }
    fixture
}

fn start_instance(fixture: &Fixture, identity: &str) -> Supervisor {
    let options = ConnectOptions::new().for_service().auth("digest", identity);
    let supervisor = Supervisor::start(options, &format!("{}/bank", fixture.connect_string()));
    supervisor.unwrap().with_default_acl(vec![Acl::creator_all(), Acl::read_only()])
}

#[tokio::test]
async fn client_without_credentials_replaces_no_node() {
    let fixture = set_up().await;
    let outsider = fixture.client().await;
    let refused = soon(outsider.delete("/bank", Version::ANY)).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::NotEmpty);

    let bank = start_instance(&fixture, IDENTITY);
    soon(bank.client().ensure_path("/report", Parents::Persistent)).await.unwrap();
    for path in ["/bank/anchor", "/bank/report"] {
        let refused = soon(outsider.delete(path, Version::ANY)).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::NoAuth, "{path}");
    }
    for path in ["/bank/accounts", "/bank/anchor/child"] {
        let refused = soon(outsider.create(path, "", CreateMode::Persistent)).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::NoAuth, "{path}");
    }
}

#[tokio::test]
async fn wrong_password_shuts_nobody_out_after_an_idle_time() {
    let fixture = set_up().await;
    let bank = start_instance(&fixture, IDENTITY);
    let lock = Mutex::supervised(&bank, "/locks/accounts/ada");
    let guard = soon(lock.lock()).await.unwrap();
    let (_stat, deleted) = soon(bank.client().exists_watched("/locks")).await.unwrap();
    soon(guard.release()).await.unwrap();
    soon(deleted).await.unwrap();

    let mistyped = start_instance(&fixture, "bank:typo");
    let refused = soon(Mutex::supervised(&mistyped, "/locks/accounts/bob").lock()).await;
    assert_eq!(refused.unwrap_err().client_error().unwrap().kind(), ErrorKind::NoAuth);

    let guard = soon(lock.lock()).await.unwrap();
    soon(guard.release()).await.unwrap();
}
