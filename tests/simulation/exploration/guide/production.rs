//! The warnings of `docs/production.md`.

use znode::CreateMode::Persistent;
use znode::{Acl, ConnectOptions, Error, ErrorKind, Version};
use znode_testing::World;

use super::{finds, passes};
use crate::exploration::Checked;

async fn change_password(servers: String, is_in_steps: bool) -> Result<(), Error> {
    let options = ConnectOptions::new().auth("digest", "reports:old");
    let client = options.connect(&servers).await?.with_default_acl(vec![Acl::creator_all()]);
    client.create("/report", "", Persistent).await?;

    // With both identities, `creator_all` gives the node to both.
    if is_in_steps {
        client.add_auth("digest", "reports:new").await?;
        client.set_acl("/report", &[Acl::creator_all()], Version::ANY).await?;
    }
    client.replace_auth("digest", "reports:new").await?;

    client.retry_idempotent(|| client.get_data("/report")).await.map(drop)
}

async fn nodes_stay_readable(world: World, is_in_steps: bool) -> Checked {
    if let Some(Err(error)) = world.program(|at| change_password(at, is_in_steps)).await {
        assert_ne!(error.kind(), ErrorKind::NoAuth, "the service is shut out");
    }
    Ok(())
}

#[test]
fn password_that_is_replaced_in_one_step_is_found() {
    finds("is shut out", "lost-request", async |world| nodes_stay_readable(world, false).await);
    passes(async |world| nodes_stay_readable(world, true).await);
}
