//! The warnings of `docs/queues.md`.

use std::ops::ControlFlow;

use tokio::time::{sleep, timeout};
use znode::CreateMode::PersistentSequential;
use znode::{Client, ConnectOptions, Op, Supervisor};
use znode_recipes::{Item, LeaderSelector, Mutex, Queue, SimpleQueue};
use znode_testing::World;

use super::{Ended, Record, finds, finds_late, passes};
use crate::SECOND;
use crate::exploration::{Checked, set_up};

/// Starts a worker, and a second one if the first fails or crashes.
async fn run_with_restart<F>(world: &World, worker: impl Fn(String) -> F)
where
    F: Future<Output = Ended> + Send + 'static,
{
    if !matches!(world.program(&worker).await, Some(Ok(()))) {
        world.after_faults().await;
        world.program(&worker).await.unwrap().unwrap();
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Protection {
    None,
    LockAndToken,
    IdempotencyKey,
}

async fn send_mail(
    servers: String,
    mails: Record,
    tokens: Record,
    protection: Protection,
) -> Ended {
    let client = Client::connect(&servers).await?;
    let Some(mail) = Queue::new(&client, "/mails").try_take().await? else { return Ok(()) };
    let key = mail.data()[0].into();

    match protection {
        Protection::None => mails.push(key),
        Protection::IdempotencyKey => mails.push_once(key),
        Protection::LockAndToken => {
            let guard = Mutex::new(&client, "/lock").lock().await?;
            tokens.push(guard.token().into());
            if tokens.entries().is_sorted() {
                mails.push(key);
            }
        }
    }
    Ok(mail.ack().await?)
}

async fn mail_is_sent_once(world: World, protection: Protection) -> Checked {
    Queue::new(&world.connect().await?, "/mails").put([17]).await?;
    let mails = Record::default();
    let tokens = Record::default();
    run_with_restart(&world, |at| send_mail(at, mails.clone(), tokens.clone(), protection)).await;
    assert_eq!(mails.entries(), [17], "the mail is not sent once");
    Ok(())
}

#[test]
fn worker_that_is_not_idempotent_is_found() {
    let sends = |protection| async move |world| mail_is_sent_once(world, protection).await;
    finds("not sent once", "", sends(Protection::None));
    finds_late("not sent once", "", sends(Protection::LockAndToken));
    passes(sends(Protection::IdempotencyKey));
}

async fn book(servers: String, is_atomic: bool) -> Ended {
    let client = Client::connect(&servers).await?;
    let Some(order) = Queue::new(&client, "/orders").try_take().await? else { return Ok(()) };
    let booking = Op::create("/bookings/b-", order.data(), PersistentSequential);
    if is_atomic {
        return Ok(order.ack_with([booking]).await?);
    }

    client.multi([booking]).await?;
    Ok(order.ack().await?)
}

async fn order_is_booked_once(world: World, is_atomic: bool) -> Checked {
    let client = set_up(&world, &["/bookings"]).await?;
    Queue::new(&client, "/orders").put("tea").await?;
    run_with_restart(&world, |at| book(at, is_atomic)).await;
    assert_eq!(client.get_children("/bookings").await?.len(), 1, "not booked once");
    Ok(())
}

#[test]
fn result_that_is_written_apart_from_the_ack_is_found() {
    finds("not booked once", "lost-reply", async |world| order_is_booked_once(world, false).await);
    passes(async |world| order_is_booked_once(world, true).await);
}

#[derive(Clone, Copy, PartialEq)]
enum Producer {
    PutsOnce,
    ReliesOnTermAndId,
    Right,
}

/// Puts an item. A leader does so again in its next term, after an error.
async fn produce(servers: String, producer: Producer) -> Ended {
    let supervisor = Supervisor::start(ConnectOptions::new(), &servers)?;
    let queue = &Queue::supervised_by_id(&supervisor, "/invoices");
    let put = || queue.put(Item::new([17]).with_id("17"));
    if producer == Producer::PutsOnce {
        let _ = put().await;
        return Ok(());
    }

    let work = |_| async move {
        match put().await {
            Ok(()) => ControlFlow::Break(()),
            Err(_) => ControlFlow::Continue(()),
        }
    };
    Ok(LeaderSelector::supervised(&supervisor, "/leader").run(work).await?)
}

async fn invoice_is_paid_once(world: World, producer: Producer) -> Checked {
    let queue = Queue::by_id(&world.connect().await?, "/invoices");
    run_with_restart(&world, |at| produce(at, producer)).await;

    let paid = Record::default();
    while let Some(invoice) = queue.try_take().await? {
        match producer {
            Producer::ReliesOnTermAndId => paid.push(invoice.data()[0].into()),
            _ => paid.push_once(invoice.data()[0].into()),
        }
        invoice.ack().await?;
    }
    assert!(!paid.entries().is_empty(), "the invoice is lost");
    assert!(!paid.has_duplicates(), "paid twice");
    Ok(())
}

#[test]
fn producer_that_ignores_an_unknown_put_is_found() {
    let puts = |producer| async move |world| invoice_is_paid_once(world, producer).await;
    finds("the invoice is lost", "expiry", puts(Producer::PutsOnce));
    finds_late("paid twice", "", puts(Producer::ReliesOnTermAndId));
    passes(puts(Producer::Right));
}

/// Reads a setting between taking its item and processing it.
async fn print_label(servers: String, labels: Record, has_acks: bool) -> Ended {
    let client = Client::connect(&servers).await?;
    let print = async |label: &[u8]| -> Ended {
        client.retry_idempotent(|| client.exists("/format")).await?;
        labels.push_once(label[0].into());
        Ok(())
    };

    if has_acks {
        let Some(label) = Queue::new(&client, "/labels").try_take().await? else { return Ok(()) };
        print(label.data()).await?;
        Ok(label.ack().await?)
    } else {
        let Some(label) = SimpleQueue::new(&client, "/labels").try_take().await? else {
            return Ok(());
        };
        print(&label).await
    }
}

async fn label_is_printed(world: World, has_acks: bool) -> Checked {
    let client = world.connect().await?;
    if has_acks {
        Queue::new(&client, "/labels").put([17]).await?;
    } else {
        SimpleQueue::new(&client, "/labels").put([17]).await?;
    }

    let labels = Record::default();
    run_with_restart(&world, |at| print_label(at, labels.clone(), has_acks)).await;
    assert_eq!(labels.entries(), [17], "the label is lost");
    Ok(())
}

#[test]
fn queue_without_acknowledgements_is_found() {
    finds("the label is lost", "", async |world| label_is_printed(world, false).await);
    passes(async |world| label_is_printed(world, true).await);
}

/// The program reads its stream for a moment while a claim is on its way, and then does other work.
async fn former_reader_keeps_no_item(world: World, drops_stream: bool) -> Checked {
    let queue = Queue::new(&world.connect().await?, "/mails");
    queue.put("to Ada").await?;
    world.program(async move |at| -> Ended {
        let client = Client::connect(&at).await?;
        let mut mails = Queue::new(&client, "/mails").deliveries();
        drop(timeout(SECOND, mails.recv()).await);
        if drops_stream {
            drop(mails);
        }
        std::future::pending().await
    });

    sleep(10 * SECOND).await; // virtual: the clock is paused
    world.after_faults().await;
    let mail = queue.take_timeout(10 * SECOND).await?;
    Ok(mail.expect("the item is kept").ack().await?)
}

#[test]
fn stream_that_is_no_longer_polled_is_found() {
    finds("the item is kept", "", async |world| former_reader_keeps_no_item(world, false).await);
    passes(async |world| former_reader_keeps_no_item(world, true).await);
}
