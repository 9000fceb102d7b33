use std::{panic::AssertUnwindSafe, time::Duration};

use futures::{FutureExt, StreamExt};
use znode_recipes::{Delivery, Queue, RecipeError};

async fn work(mails: &Queue, stop: impl Future<Output = ()>) {
    let deliveries = mails.deliveries().take_until(stop);
    deliveries.for_each_concurrent(8, |taken| async {
        if let Err(error) = async { process(taken?).await }.await {
            eprintln!("a mail will be sent later, or again: {error}");
        }
    }).await;
}

async fn process(mail: Delivery) -> Result<(), RecipeError> {
    let sending = AssertUnwindSafe(send(mail.data())).catch_unwind();
    match tokio::time::timeout(Duration::from_secs(10), sending).await {
        Ok(Ok(Ok(()))) => return mail.ack().await,
        Ok(Ok(Err(error))) => eprintln!("cannot send {}: {error}", mail.path()),
        Ok(Err(_)) => eprintln!("{} has caused a panic", mail.path()),
        Err(_) => eprintln!("{} has timed out", mail.path()),
    }
    mail.nack().await
}

async fn send(mail: &[u8]) -> std::io::Result<()> {
    println!("mailing {}", mail.escape_ascii());
    Ok(())
}
