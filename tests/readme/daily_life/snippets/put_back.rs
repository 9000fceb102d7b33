use znode_recipes::{Queue, RecipeError};

async fn put_back(failed: &Queue, mails: &Queue) -> Result<(), RecipeError> {
    // Counts first, because items that still fail come back.
    for _ in 0..failed.item_count().await? {
        let Some(mail) = failed.try_take().await? else { break };
        let data = mail.data().to_vec();
        mail.ack_and_put(mails, data).await?;
    }
    Ok(())
}
