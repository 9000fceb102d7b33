//! The data that all replicas share in ZooKeeper: the carts of customers, a queue of mails, and a
//! counter of requests. The recipes are supervised, so they work again after each outage.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tower::BoxError;
use znode::{Parents, Supervisor, Version};
use znode_recipes::{Counter, Guard, Mutex, Queue};

/// The longest time for which a request waits for other requests of its customer.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Shop {
    supervisor: Supervisor,
    requests: Counter<i64>,
    mails: Queue,
}

impl Shop {
    pub(crate) fn new(supervisor: &Supervisor) -> Self {
        Self {
            supervisor: supervisor.clone(),
            requests: Counter::supervised(supervisor, "/web/requests"),
            mails: Queue::supervised(supervisor, "/web/mails"),
        }
    }

    /// Puts an article into a cart, and queues a mail about it. Returns the number of the request.
    ///
    /// After an error, some of these steps may have happened. The caller can repeat the request:
    /// the cart then has the article once, and the customer gets at least one mail.
    pub(crate) async fn add_to_cart(&self, customer: u64, article: u16) -> Result<i64, BoxError> {
        let number = self.requests.add(1).await?;
        let lock = Mutex::supervised(&self.supervisor, format!("/web/locks/{customer}"));
        let guard = lock.lock_within(LOCK_TIMEOUT).await?;
        guard.run(self.write_cart(&guard, customer, article)).await??;
        drop(guard);
        self.mails.put(format!("customer {customer} has chosen article {article}")).await?;
        Ok(number)
    }

    /// Sends the queued mails until the stop. Each replica is a worker.
    pub(crate) async fn send_mails(&self, stop: &CancellationToken) {
        let mut mails = self.mails.deliveries();
        while let Some(Some(mail)) = stop.run_until_cancelled(mails.recv()).await {
            let sent = async {
                let mail = mail?;
                eprintln!("mail: {}", String::from_utf8_lossy(mail.data()));
                mail.ack().await
            };
            if let Err(error) = sent.await {
                eprintln!("a mail may stay in the queue: {error}");
            }
        }
    }

    async fn write_cart(&self, guard: &Guard, customer: u64, article: u16) -> Result<(), BoxError> {
        let path = format!("/web/carts/{customer}");
        let client = self.supervisor.client();
        client.ensure_path(&path, Parents::Persistent).await?;
        let (cart, _) = client.get_data(&path).await?;
        let article = article.to_string();
        let articles: BTreeSet<_> = str::from_utf8(&cart)?.lines().chain([&*article]).collect();
        // Unlike a write of `client`, this one takes effect only while the lock is held.
        guard.client().set_data(&path, Vec::from_iter(articles).join("\n"), Version::ANY).await?;
        Ok(())
    }
}
