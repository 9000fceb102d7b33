use znode_recipes::{Configuration, RecipeError};

async fn roll_out(client: &znode::Client) -> Result<(), RecipeError> {
    let greeting = Configuration::<String>::new(client, "/config/greeting");
    // The version that all instances use now. It is `None` at first.
    let stable = greeting.rollout().await?.and_then(|rollout| rollout.stable());
    let first = greeting.publish(stable, &"good morning".to_owned()).await?; // for all instances
    let second = greeting.stage(Some(first), &"hello".to_owned(), 10).await?; // for 10 % of them
    greeting.promote(second).await?; // for all; `withdraw` takes it back instead
    greeting.roll_back(second, first).await?;
    Ok(())
}
