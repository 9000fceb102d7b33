//! Schedules that only several threads produce. Each test forces one: it acts inside a waker or a
//! call of the log, as another thread could meanwhile.

use std::sync::{Arc, Mutex, mpsc};
use std::task::{self, Wake, Waker};
use std::thread;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::sleep;
use tracing::span::{Attributes, Id};
use tracing::subscriber::{DefaultGuard, set_default};
use tracing_subscriber::Registry;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use znode_recipes::{Counter, Queue};
use znode_tests::support::Capture;

use crate::fixture::{is_pending, soon};
use crate::race::{Race, until_idle};

/// A call that is polled inside its first wake-up, before the waking thread continues.
struct EagerCall<T>(Mutex<Option<BoxFuture<'static, T>>>);

impl<T> Wake for EagerCall<T> {
    fn wake(self: Arc<Self>) {
        assert!(is_pending(self.0.lock().unwrap().as_mut().unwrap()));
    }
}

/// A log that calls an action when the next request is made, before that request is queued.
struct BeforeRequest<F>(Mutex<Option<F>>);

impl<F: FnOnce() + 'static> Layer<Registry> for BeforeRequest<F> {
    fn on_new_span(&self, span: &Attributes<'_>, _: &Id, _: Context<'_, Registry>) {
        if span.metadata().target() == "znode::operation"
            && let Some(action) = self.0.lock().unwrap().take()
        {
            action();
        }
    }
}

fn before_next_request(action: impl FnOnce() + Send + 'static) -> DefaultGuard {
    // The first capture keeps other tests from disabling the span.
    drop(Capture::start());
    set_default(Registry::default().with(BeforeRequest(Mutex::new(Some(action)))))
}

#[tokio::test(start_paused = true)]
async fn update_behind_a_late_one_succeeds_if_its_caller_proposes_at_once() {
    let race = Race::start().await;
    let counter = Counter::<i64>::new(&race.client, "/counter");
    let [mut late, mut second] = [counter.clone(), counter.clone()]
        .map(|counter| async move { counter.update(|it| Some(it + 1)).await }.boxed());
    assert!(is_pending(&mut late));

    let eager = Arc::new(EagerCall(Mutex::new(None)));
    let waker = Waker::from(Arc::clone(&eager));
    assert!(second.poll_unpin(&mut task::Context::from_waker(&waker)).is_pending());
    *eager.0.lock().unwrap() = Some(second);
    sleep(Duration::from_secs(1)).await; // virtual: the clock is paused

    let second = eager.0.lock().unwrap().take().unwrap();
    assert_eq!(soon(second).await.unwrap(), Some(1));
    assert_eq!(soon(late).await.unwrap(), Some(2));
}

#[tokio::test(start_paused = true)]
async fn put_that_is_dropped_while_it_is_being_sent_precedes_the_next_request() {
    let race = Race::start().await;
    Queue::new(&race.other, "/jobs").put("first").await.unwrap();

    // The first transaction of a new handle is sent by its task.
    let queue = Queue::new(&race.client, "/jobs");
    let handle = queue.clone();
    let mut put = async move { handle.put("second").await }.boxed();
    assert!(is_pending(&mut put));

    let client = race.client.clone();
    let (threads, started) = mpsc::channel();
    let _log = before_next_request(move || {
        let (running, ended) = mpsc::channel::<()>();
        let caller = thread::spawn(move || {
            let _running = running;
            drop(put);
            client.get_children("/jobs")
        });
        threads.send(caller).unwrap();
        // The drop has to wait for this thread, so this times out unless the caller overtakes it.
        let _ = ended.recv_timeout(Duration::from_millis(100));
    });
    until_idle().await;

    let next_request = started.try_recv().unwrap().join().unwrap();
    assert_eq!(soon(next_request).await.unwrap().len(), 2);
}
