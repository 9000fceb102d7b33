use znode::{Op, Parents, Version};
use znode_recipes::{Queue, RecipeError};

async fn book(client: &znode::Client, orders: &Queue) -> Result<(), RecipeError> {
    client.ensure_path("/last-order", Parents::Persistent).await?;
    let order = orders.take().await?;
    let booked = Op::set_data("/last-order", order.data(), Version::ANY);
    order.ack_with([booked]).await
}
