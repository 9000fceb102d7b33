//! The example of `Partitioner`, with work that fails or panics.

use std::time::Duration;

use futures::TryStreamExt;
use tokio::time::sleep;
use znode::{Client, Zxid};
use znode_recipes::{Part, Partitioner, RecipeError};

async fn read_queues<F: Future<Output = std::io::Result<()>>>(
    client: &Client,
    read_batch: &impl Fn(String, Zxid) -> F,
) -> Result<(), RecipeError> {
    let work = |part: Part| async move {
        // Never returns, because the share would immediately yield the released part again.
        let batches = async {
            loop {
                if let Err(error) = read_batch(part.name().to_owned(), part.token()).await {
                    eprintln!("cannot read {}: {error}", part.name());
                }
                sleep(Duration::from_secs(1)).await;
            }
        };
        // The work is dropped if the part is recalled, or lost with the session.
        if let Err(error) = part.run(batches).await {
            eprintln!("{error}");
        }
        Ok(())
    };

    let queues = Partitioner::new(client, "/work-queues", ["orders", "mails", "bills"])?;
    let share = queues.join("host-1").await?;
    share.try_for_each_concurrent(None, work).await
}

mod tests {
    use std::cell::RefCell;
    use std::collections::BTreeSet;

    use tokio::time::timeout;
    use znode_testing::TestingServer;
    use znode_tests::support::soon;

    use super::*;

    /// Runs a member for ten seconds whose work always fails. Returns the fencing token of each
    /// attempt.
    async fn failing_member(client: &Client) -> Vec<Zxid> {
        let tokens = RefCell::new(Vec::new());
        let read_batch = |_, token| {
            tokens.borrow_mut().push(token);
            assert!(tokens.borrow().len() <= 30, "the work is repeated without a pause");
            async { Err(std::io::Error::other("no database")) }
        };
        timeout(Duration::from_secs(10), read_queues(client, &read_batch)).await.unwrap_err();
        tokens.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn work_that_fails_keeps_its_part_and_pauses() {
        let server = TestingServer::start().await.unwrap();
        let tokens = failing_member(&server.connect().await.unwrap()).await;
        assert!(tokens.len() > 3, "the work is not repeated");
        assert_eq!(BTreeSet::from_iter(tokens).len(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn work_that_panics_ends_its_member_and_frees_all_parts() {
        let server = TestingServer::start().await.unwrap();
        // Without a delay, a member that spins would keep the paused clock from advancing.
        server.delay_replies(Duration::from_millis(50));
        let client = server.connect().await.unwrap();
        // The session outlives the member.
        let _session = client.clone();

        let member = tokio::spawn(async move {
            read_queues(&client, &|_, _| async { panic!("no database") }).await
        });
        assert!(soon(member).await.unwrap_err().is_panic());

        let tokens = failing_member(&server.connect().await.unwrap()).await;
        assert_eq!(BTreeSet::from_iter(tokens).len(), 3);
    }
}
