use znode_recipes::{Configuration, RecipeError};

async fn roll_out(client: &znode::Client) -> Result<(), RecipeError> {
    let greeting = Configuration::<String>::new(client, "/config/greeting");
    let stable = greeting.rollout().await?.and_then(|rollout| rollout.stable()); // `None` at first
    let first = greeting.publish(stable, &"good morning".to_owned()).await?;
    let second = greeting.stage(Some(first), &"hello".to_owned(), 10).await?; // for 10 % of the members
    greeting.promote(second).await?; // for all; `withdraw` takes it back instead
    greeting.roll_back(second, first).await?;
    Ok(())
}
