use znode_recipes::{Counter, Queue, RecipeError};

async fn book(orders: &Queue, total: &Counter<i64>, parcels: &Queue) -> Result<(), RecipeError> {
    let order = orders.take().await?;
    let data = order.data().to_vec();
    order
        .ack_in_transaction(async |tx| {
            let ledger = tx.get("/ledger").await?.unwrap_or_default();
            tx.set("/ledger", [&ledger[..], &data].concat());
            total.add_in(&tx, 1).await?;
            parcels.put_in(&tx, data.clone()).await?;
            Ok(())
        })
        .await
}
