//! Exploration of a program that never ends.

use std::time::Duration;

use znode::{ConnectOptions, Supervisor};
use znode_recipes::{Queue, RecipeError};

async fn serve(servers: String) -> Result<(), RecipeError> {
    let supervisor = Supervisor::start(ConnectOptions::new().for_service(), &servers)?;
    let mut mails = Queue::supervised(&supervisor, "/mails").deliveries();
    while let Some(mail) = mails.recv().await {
        if let Err(error) = async { mail?.ack().await }.await {
            eprintln!("{error}");
        }
    }
    Ok(())
}

#[test]
fn service_empties_its_queue() {
    znode_testing::explore(async |world| {
        let mails = Queue::new(&world.connect().await?, "/mails");
        mails.put("to Ada").await?;
        let mut service = world.program(serve);
        while mails.item_count().await? > 0 {
            tokio::time::sleep(Duration::from_secs(5)).await; // virtual time
            if service.is_finished() {
                let has_crashed = service.await.is_none();
                assert!(has_crashed, "the service has returned, but it should run forever");
                service = world.program(serve); // as an orchestrator does
            }
        }
        Ok(())
    });
}
