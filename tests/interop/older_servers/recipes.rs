//! One use of each recipe.

use futures::future::join_all;
use znode::{Client, ErrorKind};
use znode_tests::catalogue::{USES, Use};
use znode_tests::support::{GUARD, soon};

use super::{connect, is_since};

/// Checks that the use succeeds, or fails with `Unimplemented` if the server is too old.
async fn check(recipe: &Use, client: &Client) {
    let used = tokio::time::timeout(GUARD, recipe.run_below(client, "/all")).await;
    match used.unwrap_or_else(|_| panic!("{recipe} does not end")) {
        Ok(()) => assert!(is_since(recipe.since), "{recipe} works on an older server"),
        Err(error) => {
            let is_unknown = error.client_kind() == Some(ErrorKind::Unimplemented);
            assert!(is_unknown && !is_since(recipe.since), "{recipe}: {error}");
        }
    }
}

#[tokio::test]
#[ignore = "needs an older Apache ZooKeeper"]
async fn each_recipe_works_in_a_new_session_or_fails_with_unimplemented() {
    for recipe in USES {
        check(recipe, &connect().await).await;
    }
}

#[tokio::test]
#[ignore = "needs an older Apache ZooKeeper"]
async fn supported_recipes_work_at_the_same_time_in_a_new_session() {
    let client = connect().await;
    let supported = USES.iter().filter(|recipe| is_since(recipe.since));
    join_all(supported.map(|recipe| check(recipe, &client))).await;
    soon(client.close()).await.unwrap();
}
