//! Every lock with its connection cut once, at every boundary: before each write of requests, and
//! after each read of replies. After the cut, the recipe continues with a new connection, or its
//! future is dropped, or its session ends. In all cases, no node is left over.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use znode::{Client, ConnectOptions, Connecting, Connector, HostPort, TcpConnector, Transport};
use znode_recipes::{Mutex, ReadWriteLock, Semaphore};
use znode_tests::catalogue::{Failure, Use};

use crate::fixture::{Fixture, LOCK, children_are, soon};
use znode_tests::support::{Raw, if_free, spawn};

/// An upper limit for the number of boundaries in a scenario.
const BOUNDARIES_MAX: usize = 500;
const RW: &str = "/locks/two";
const SEMAPHORE: &str = "/locks/semaphore";
const COUNT: &str = "/locks/semaphore-limit";

/// A connector that cuts its connection once, at a chosen boundary.
#[derive(Debug, Clone, Default)]
struct Scissors {
    /// The number of boundaries that were passed.
    passed: Arc<AtomicUsize>,
    /// The boundary at which to cut.
    at: Arc<AtomicUsize>,
    has_cut: Arc<Notify>,
    /// Whether new connections are refused after the cut.
    is_final: bool,
    refuses: Arc<AtomicBool>,
}

/// What happens to a scenario after its connection was cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// The scenario continues with a new connection.
    Continues,
    /// The future of the scenario is dropped.
    IsDropped,
    /// The session ends.
    Expires,
}

impl Scissors {
    /// Sets the boundary at which to cut, counted from here.
    fn arm(&self, after: usize) {
        let boundary = self.passed.load(Ordering::SeqCst) + after + 1;
        self.at.store(boundary, Ordering::SeqCst);
    }

    /// Passes a boundary, and returns whether to cut there.
    fn cuts_here(&self) -> bool {
        let boundary = self.passed.fetch_add(1, Ordering::SeqCst) + 1;
        let is_it = self.at.load(Ordering::SeqCst) == boundary;
        if is_it {
            self.refuses.store(self.is_final, Ordering::SeqCst);
            self.has_cut.notify_one();
        }
        is_it
    }

    fn has_not_cut(&self) -> bool {
        self.passed.load(Ordering::SeqCst) < self.at.load(Ordering::SeqCst)
    }
}

impl Connector for Scissors {
    fn connect(&self, host: &HostPort) -> Connecting {
        let (connecting, scissors) = (TcpConnector.connect(host), self.clone());
        Box::pin(async move {
            if scissors.refuses.load(Ordering::SeqCst) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let link = Some(connecting.await?);
            Ok(Box::new(Link { link, scissors }) as Box<dyn Transport>)
        })
    }
}

/// A connection, which is `None` once it was cut.
struct Link {
    link: Option<Box<dyn Transport>>,
    scissors: Scissors,
}

impl Link {
    fn cut(&mut self) -> Poll<io::Result<usize>> {
        self.link = None;
        Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()))
    }
}

impl AsyncRead for Link {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let Some(link) = &mut self.link else { return self.cut().map_ok(drop) };
        let read = std::task::ready!(Pin::new(link).poll_read(cx, buf));
        if buf.filled().len() > before && self.scissors.cuts_here() {
            return self.cut().map_ok(drop);
        }
        Poll::Ready(read)
    }
}

impl AsyncWrite for Link {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.link.is_some() && self.scissors.cuts_here() {
            return self.cut();
        }
        match &mut self.link {
            Some(link) => Pin::new(link).poll_write(cx, bytes),
            None => self.cut(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.link {
            Some(link) => Pin::new(link).poll_flush(cx),
            None => self.cut().map_ok(drop),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.link {
            Some(link) => Pin::new(link).poll_shutdown(cx),
            None => self.cut().map_ok(drop),
        }
    }
}

/// Runs a scenario with a cut at each boundary, for each of the three fates.
async fn cut_at_every_boundary<F>(scenario: impl Fn(Client, Client) -> F)
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    all_locks_are_free(&other, Fate::Continues).await;
    for fate in [Fate::Continues, Fate::IsDropped, Fate::Expires] {
        for after in 0..BOUNDARIES_MAX {
            let scissors = Scissors { is_final: fate == Fate::Expires, ..Scissors::default() };
            let options = ConnectOptions::new().connector(scissors.clone());
            let client = fixture.connect_with(options).await;
            scissors.arm(after);
            let task = spawn(scenario(client.clone(), other.clone()));
            let abort = task.abort_handle();
            let after_cut =
                spawn(after_cut(scissors.clone(), fate, client.clone(), abort, &fixture));
            match soon(task).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) if fate == Fate::Expires => {
                    assert!(error.is_session_over(), "{error}");
                }
                Ok(Err(error)) => panic!("{fate:?}, cut at {after}: {error:?}"),
                Err(ended) => assert!(ended.is_cancelled() && fate == Fate::IsDropped, "{ended}"),
            }
            let is_over = scissors.has_not_cut();
            if is_over {
                after_cut.abort();
            } else {
                soon(after_cut).await.unwrap();
            }
            all_locks_are_free(&other, fate).await;
            if is_over {
                assert!(after > 5, "nothing was cut");
                break;
            }
            assert!(after + 1 < BOUNDARIES_MAX, "the scenario has too many boundaries");
        }
    }
}

/// Waits for the cut. Then lets the scenario continue, drops it, or ends its session.
fn after_cut(
    scissors: Scissors,
    fate: Fate,
    client: Client,
    abort: AbortHandle,
    fixture: &Fixture,
) -> impl Future<Output = ()> + use<> {
    let address = fixture.connect_string();
    async move {
        scissors.has_cut.notified().await;
        match fate {
            Fate::Continues => {}
            Fate::IsDropped => abort.abort(),
            Fate::Expires => {
                let (address, _) = address.split_once('/').unwrap();
                let password = client.session_password();
                let raw = Raw::resume(address, client.session_id(), &password[..]).await;
                raw.close_session().await;
                scissors.refuses.store(false, Ordering::SeqCst);
            }
        }
    }
}

/// Checks that another client can take all locks at once, and that no node is left over.
async fn all_locks_are_free(other: &Client, fate: Fate) {
    let delayed = Mutex::new(other, LOCK).with_lock_delay(Duration::ZERO);
    let guard = soon(delayed.lock()).await.unwrap();
    assert!(guard.unclean_death().is_none() || fate == Fate::Expires);
    soon(guard.release()).await.unwrap();
    soon(soon(ReadWriteLock::new(other, RW).write()).await.unwrap().release()).await.unwrap();
    let semaphore = Semaphore::with_shared_limit(other, SEMAPHORE, COUNT, 3);
    let all = soon(semaphore.acquire_many(3)).await.unwrap();
    soon(all.release()).await.unwrap();
    children_are(other, 0).await;
}

#[tokio::test]
async fn a_waiting_contender_survives_a_lost_connection_at_any_write_or_read() {
    cut_at_every_boundary(|client, other| async move {
        let holder = Mutex::new(&other, LOCK).lock().await?;
        let second = Mutex::new(&client, LOCK);
        assert!(if_free(second.try_lock()).await?.is_none());
        let release = spawn(async move {
            children_are(&other, 2).await;
            holder.release().await
        });
        let guard = second.lock().await;
        if guard.is_err() {
            // A client whose session has ended will never be the second contender.
            release.abort();
        }
        let released = release.await;
        guard?.release().await?;
        Ok(released.expect("it does not panic")?)
    })
    .await;
}

#[tokio::test]
async fn a_mutex_survives_a_lost_connection_at_any_write_or_read() {
    cut_at_every_boundary(|client, _| Use::named("mutex").run(&client, LOCK)).await;
}

#[tokio::test]
async fn a_strict_lock_survives_a_lost_connection_at_any_write_or_read() {
    cut_at_every_boundary(|client, _| Use::named("strict_mutex").run(&client, LOCK)).await;
}

#[tokio::test]
async fn a_lock_with_a_lock_delay_survives_a_lost_connection_at_any_write_or_read() {
    cut_at_every_boundary(|client, _| Use::named("lock_delay").run(&client, LOCK)).await;
}

#[tokio::test]
async fn readers_and_writers_survive_a_lost_connection_at_any_write_or_read() {
    cut_at_every_boundary(|client, _| Use::named("read_write_lock").run(&client, RW)).await;
}

#[tokio::test]
async fn a_semaphore_survives_a_lost_connection_at_any_write_or_read() {
    cut_at_every_boundary(|client, _| Use::named("shared_limit").run(&client, SEMAPHORE)).await;
}

#[tokio::test]
async fn several_locks_survive_a_lost_connection_at_any_write_or_read() {
    cut_at_every_boundary(|client, _| Use::named("multi_lock").run(&client, "/locks")).await;
}
