//! Locks whose lists fill a narrow link: they recover, and keep their promises meanwhile.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all, try_join_all};
use futures::{FutureExt, StreamExt, stream};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tracing::level_filters::LevelFilter;
use znode::{
    Client, ConnectOptions, Connecting, Connector, CreateMode, HostPort, Op, Parents, Transport,
};
use znode_recipes::{Guard, LockError, LockErrorKind, Mutex, ReadWriteLock, Semaphore};
use znode_testing::{ClusterConnector, ClusterSpec, Simulation, World};
use znode_tests::support::{Capture, if_free, is_pending, size};

const LOCK: &str = "/lock";
const SECOND: Duration = Duration::from_secs(1);
const BYTES_PER_SECOND: u32 = 300_000;
const CALLS_PER_SECOND: u32 = 20;
const WARNING: &str = "a lock is overloaded";

/// A network whose connections share [`BYTES_PER_SECOND`] for their replies.
#[derive(Debug, Clone)]
struct Link {
    connector: ClusterConnector,
    /// Locked while the link carries bytes.
    medium: Arc<tokio::sync::Mutex<()>>,
}

impl Link {
    fn new(world: &World) -> Self {
        Self { connector: world.cluster().connector(), medium: Arc::default() }
    }

    async fn client(&self, world: &World) -> Client {
        let options = ConnectOptions::new().session_timeout(30 * SECOND).connector(self.clone());
        options.connect(&world.cluster().connect_string()).await.unwrap()
    }

    /// Holds all replies back for half a second.
    async fn hiccup(&self) {
        let _medium = self.medium.lock().await;
        sleep(SECOND / 2).await; // virtual: the clock is paused
    }

    async fn carry(
        &self,
        mut server: impl AsyncRead + Unpin,
        mut client: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut buffer = vec![0; 16 * 1024];
        while let len @ 1.. = server.read(&mut buffer).await? {
            let medium = self.medium.lock().await;
            let time = SECOND * u32::try_from(len).unwrap() / BYTES_PER_SECOND;
            sleep(time).await; // virtual: the clock is paused
            drop(medium);
            client.write_all(&buffer[..len]).await?;
        }
        client.shutdown().await
    }
}

impl Connector for Link {
    fn connect(&self, host: &HostPort) -> Connecting {
        let (link, connecting) = (self.clone(), self.connector.connect(host));
        Box::pin(async move {
            let (replies, mut to_server) = tokio::io::split(connecting.await?);
            let (client_end, link_end) = tokio::io::duplex(64 * 1024);
            let (mut requests, to_client) = tokio::io::split(link_end);
            tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_server).await });
            tokio::spawn(async move { link.carry(replies, to_client).await });
            Ok(Box::new(client_end) as Box<dyn Transport>)
        })
    }
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Mutex,
    /// The first of each four calls is a writer.
    ReadWrite,
    Semaphore,
}

const KINDS: [Kind; 3] = [Kind::Mutex, Kind::ReadWrite, Kind::Semaphore];

/// Anything that holds a lock until it is dropped.
type Held = Box<dyn Send>;

impl Kind {
    /// Returns a call that waits for at most `limit`.
    fn call(
        self,
        client: &Client,
        number: u32,
        limit: Duration,
    ) -> BoxFuture<'static, Option<Held>> {
        fn held(result: Result<impl Send + 'static, LockError>) -> Option<Held> {
            match result {
                Ok(guard) => Some(Box::new(guard)),
                Err(error) if error.kind() == LockErrorKind::Timeout => None,
                Err(error) => panic!("{error}"),
            }
        }

        let read_write = ReadWriteLock::new(client, LOCK);
        match self {
            Self::Mutex => Mutex::new(client, LOCK).lock_within(limit).map(held).boxed(),
            Self::ReadWrite if number.is_multiple_of(4) => {
                read_write.write_within(limit).map(held).boxed()
            }
            Self::ReadWrite => read_write.read_within(limit).map(held).boxed(),
            Self::Semaphore => {
                Semaphore::new(client, LOCK, 1).acquire_within(1, limit).map(held).boxed()
            }
        }
    }
}

/// How the calls of a load end if they do not get the lock.
#[derive(Debug, Clone, Copy)]
enum Ending {
    Timeout(Duration),
    Cancellation(Duration),
    Never,
}

fn simulate<T>(test: impl AsyncFn(World, Link) -> T) -> T {
    let test = &test;
    Simulation::new(1).cluster(ClusterSpec::new(1)).without_sockets().run(|world| async move {
        let link = Link::new(&world);
        test(world, link).await
    })
}

/// Lets calls arrive during and after a stall of 20 s. Asserts that from 15 s after it, nine of ten
/// calls get the lock within two seconds.
fn assert_recovery(kind: Kind, processes: usize, ending: Ending) {
    let granted = simulate(async |world, link| {
        let clients = join_all((0..processes).map(|_| link.client(&world))).await;
        let mut holder = kind.call(&world.connect().await.unwrap(), 0, SECOND).await;
        let granted = Arc::new(AtomicU32::new(0));

        for (number, client) in (0..42 * CALLS_PER_SECOND).zip(clients.iter().cycle()) {
            let second = number / CALLS_PER_SECOND;
            if second == 20 {
                drop(holder.take());
            }

            let (limit, cancelled_after) = match ending {
                Ending::Timeout(limit) => (limit, Duration::MAX),
                Ending::Cancellation(after) => (Duration::MAX, after),
                Ending::Never => (Duration::MAX, Duration::MAX),
            };
            let call = timeout(cancelled_after, kind.call(client, number, limit));
            let (granted, began) = (Arc::clone(&granted), crate::now());
            tokio::spawn(async move {
                let is_granted = matches!(call.await, Ok(Some(_)));
                if is_granted && (35..40).contains(&second) && began.elapsed() < 2 * SECOND {
                    granted.fetch_add(1, Ordering::Relaxed);
                }
            });
            sleep(SECOND / CALLS_PER_SECOND).await; // virtual: the clock is paused
        }
        granted.load(Ordering::Relaxed)
    });

    let percent = 100 * granted / (5 * CALLS_PER_SECOND);
    assert!(percent >= 90, "{kind:?}, {processes} processes, {ending:?}: {percent} % of the calls");
}

#[test]
fn each_kind_of_lock_recovers_from_a_stall() {
    for kind in KINDS {
        for &processes in size(&[1][..], &[1, 3, 20]) {
            assert_recovery(kind, processes, Ending::Timeout(10 * SECOND));
        }
    }
}

#[test]
fn lock_of_many_processes_recovers_from_a_stall() {
    assert_recovery(Kind::Mutex, 20, Ending::Timeout(10 * SECOND));
}

/// The lists are only a little late here. But each call is cancelled just before its turn.
#[test]
fn lock_recovers_if_its_calls_are_cancelled() {
    assert_recovery(Kind::Mutex, 1, Ending::Cancellation(9 * SECOND));
}

#[test]
fn lock_recovers_if_its_calls_have_no_timeout() {
    assert_recovery(Kind::Mutex, 1, Ending::Never);
}

#[test]
fn long_queue_behind_a_slow_holder_keeps_its_order_across_processes() {
    simulate(async |world, _| {
        let clients = [world.connect().await.unwrap(), world.connect().await.unwrap()];
        let holder = Mutex::new(&clients[0], LOCK).lock().await.unwrap();
        let order = RefCell::new(Vec::new());

        // Most calls belong to one process, and each third call gives up.
        let call = async |number: u32| {
            sleep(number * SECOND / 5).await; // virtual: the clock is paused
            let client = &clients[usize::from(number.is_multiple_of(7))];
            let limit = if number.is_multiple_of(3) { SECOND } else { 100 * SECOND };
            if let Some(_held) = Kind::Mutex.call(client, number, limit).await {
                order.borrow_mut().push(number);
            }
        };
        let stall = async {
            sleep(30 * SECOND).await; // virtual: the clock is paused
            drop(holder);
        };
        tokio::join!(join_all((0..120).map(call)), stall);

        let expected: Vec<u32> = (0..120).filter(|number| number % 3 != 0).collect();
        assert_eq!(order.into_inner(), expected);
    });
}

#[test]
fn late_replies_that_are_far_apart_are_no_overload() {
    simulate(async |world, link| {
        let mutex = Mutex::new(&link.client(&world).await, LOCK);
        let _holder = mutex.lock().await.unwrap();
        for _ in 0..40 {
            tokio::spawn(mutex.lock());
            sleep(SECOND / 5).await; // virtual: the clock is paused
        }
        for _ in 0..5 {
            tokio::spawn(mutex.lock());
            link.hiccup().await;
            sleep(60 * SECOND).await; // virtual: the clock is paused
        }

        assert_eq!(mutex.participants().await.unwrap().len(), 1 + 40 + 5);
    });
}

#[test]
fn calls_without_a_timeout_get_their_share_beside_clients_that_hold_nothing_back() {
    simulate(async |world, link| {
        let (log, _recording) = Capture::up_to(LevelFilter::WARN);
        let hold = async |mutex: Mutex| {
            let _guard = mutex.lock().await?;
            sleep(SECOND / 20).await; // virtual: the clock is paused
            Ok::<_, LockError>(())
        };
        for _ in 0..60 {
            let mutex = Mutex::new(&world.connect().await.unwrap(), LOCK);
            tokio::spawn(async move { while hold(mutex.clone()).await.is_ok() {} });
        }

        let mutex = Mutex::new(&link.client(&world).await, LOCK);
        let call = async |number: u32| {
            sleep(number * SECOND / 4).await; // virtual: the clock is paused
            let call = tokio::spawn(hold(mutex.clone()));
            timeout(10 * SECOND, call).await.is_ok()
        };
        let congestion = async {
            sleep(2 * SECOND).await; // virtual: the clock is paused
            for _ in 0..6 {
                link.hiccup().await;
            }
        };
        let (is_served, ()) = tokio::join!(join_all((0..160).map(call)), congestion);

        assert!(log.text().contains(WARNING), "{}", log.text());
        assert_eq!(is_served[120..], [true; 40]);
    });
}

#[test]
fn calls_that_give_up_behind_slow_holders_are_no_overload() {
    simulate(async |world, _| {
        let (log, _recording) = Capture::up_to(LevelFilter::WARN);
        let others = Mutex::new(&world.connect().await.unwrap(), LOCK);
        for _ in 0..60 {
            tokio::spawn(others.lock().then(|guard| sleep(SECOND).map(|()| drop(guard)))); // virtual
        }

        let mutex = Mutex::new(&world.connect().await.unwrap(), LOCK);
        for _ in 0..100 {
            tokio::spawn(mutex.lock_within(SECOND / 2));
            sleep(SECOND / 5).await; // virtual: the clock is paused
        }
        assert!(!log.text().contains(WARNING), "{}", log.text());
    });
}

#[test]
fn caller_that_polls_late_is_no_overload() {
    simulate(async |world, _| {
        let (log, _recording) = Capture::up_to(LevelFilter::WARN);
        let mutex = Mutex::new(&world.connect().await.unwrap(), LOCK);
        let mut guards = stream::repeat_with(|| mutex.lock()).take(100).buffered(50);
        while let Some(guard) = guards.next().await {
            sleep(SECOND / 5).await; // virtual: the clock is paused
            guard.unwrap().release().await.unwrap();
        }
        assert!(!log.text().contains(WARNING), "{}", log.text());
    });
}

/// A read-write lock that its client counts as overloaded.
struct Overloaded {
    lock: ReadWriteLock,
    /// The lock for a client with a fast link.
    observer: ReadWriteLock,
    /// The stalled writer.
    holder: Guard,
    /// Readers that wait for the holder. The last of them wait inside the process.
    readers: Vec<JoinHandle<()>>,
}

impl Overloaded {
    async fn new(world: &World, link: &Link) -> Self {
        let (log, _recording) = Capture::up_to(LevelFilter::WARN);
        let other = world.connect().await.unwrap();
        // Children that belong to no contender make each list long.
        other.ensure_path(LOCK, Parents::Persistent).await.unwrap();
        let padding = |number| format!("{LOCK}/{number}{}", "x".repeat(1_000));
        let creates = (0..60).map(|number| Op::create(padding(number), "", CreateMode::Persistent));
        other.multi(creates).await.unwrap();

        let observer = ReadWriteLock::new(&other, LOCK);
        let holder = observer.write().await.unwrap().into();
        let lock = ReadWriteLock::new(&link.client(world).await, LOCK);
        let mut readers = Vec::new();
        for _ in 0..30 {
            readers.push(tokio::spawn(lock.read().map(|reader| drop(reader.unwrap()))));
            sleep(SECOND / 10).await; // virtual: the clock is paused
        }
        sleep(5 * SECOND).await; // virtual: the clock is paused

        assert!(log.text().contains(WARNING), "{}", log.text());
        Self { lock, observer, holder, readers }
    }

    async fn nodes(&self) -> usize {
        sleep(5 * SECOND).await; // virtual: the clock is paused
        self.observer.participants().await.unwrap().len()
    }
}

#[test]
fn calls_that_wait_inside_the_process_keep_their_order() {
    simulate(async |world, link| {
        let overloaded = Overloaded::new(&world, &link).await;
        let nodes = overloaded.nodes().await;
        let writers: Vec<_> = (0..5)
            .map(|_| tokio::spawn(overloaded.lock.write().map(|writer| writer.unwrap().token())))
            .collect();
        assert_eq!(overloaded.nodes().await, nodes);

        drop(overloaded.holder);
        let tokens: Vec<_> = join_all(writers).await.into_iter().map(Result::unwrap).collect();
        assert!(tokens.is_sorted(), "{tokens:?}");
    });
}

#[test]
fn reader_that_is_not_polled_or_holds_the_lock_blocks_no_other_reader() {
    simulate(async |world, link| {
        let Overloaded { lock, holder, .. } = Overloaded::new(&world, &link).await;
        let mut parked: Vec<_> = (0..10).map(|_| lock.read().boxed()).collect();
        assert!(parked.iter_mut().all(is_pending));
        drop(holder);

        let first = lock.read_within(30 * SECOND).await.unwrap();
        let second = lock.read_within(30 * SECOND).await.unwrap();
        assert!(first.token() < second.token());
        assert!(join_all(parked).await.iter().all(Result::is_ok));
    });
}

#[test]
fn call_that_does_not_wait_passes_the_calls_inside_the_process() {
    simulate(async |world, link| {
        let Overloaded { lock, holder, .. } = Overloaded::new(&world, &link).await;
        assert!(if_free(lock.try_read()).await.unwrap().is_none());

        holder.release().await.unwrap();
        drop(lock.try_read().await.unwrap());
    });
}

#[test]
fn timeout_inside_the_process_tells_a_busy_lock_from_a_silent_server() {
    simulate(async |world, link| {
        let overloaded = Overloaded::new(&world, &link).await;
        let busy = overloaded.lock.read_within(SECOND).await.unwrap_err();
        assert_eq!((busy.kind(), busy.client_error().is_some()), (LockErrorKind::Timeout, false));

        let _blocked = link.medium.lock().await;
        let silent = overloaded.lock.read_within(SECOND).await.unwrap_err();
        assert_eq!(
            (silent.kind(), silent.client_error().is_some()),
            (LockErrorKind::Timeout, true)
        );
    });
}

#[test]
fn cancelled_calls_leave_no_node_and_end_the_overload() {
    simulate(async |world, link| {
        let overloaded = Overloaded::new(&world, &link).await;
        // Each cancellation admits the next call, which is then cancelled during its first list.
        for reader in &overloaded.readers {
            reader.abort();
            sleep(SECOND / 10).await; // virtual: the clock is paused
        }
        assert_eq!(overloaded.nodes().await, 1);

        let mut calls: Vec<_> = (0..5).map(|_| overloaded.lock.write().boxed()).collect();
        assert!(calls.iter_mut().all(is_pending));
        assert_eq!(overloaded.nodes().await, 1 + 5);
    });
}

/// With a writer between them, the first reader would wait for the second, and that for the writer.
#[test]
fn readers_that_one_task_joins_stay_together() {
    simulate(async |world, link| {
        let overloaded = Overloaded::new(&world, &link).await;
        let readers = tokio::spawn(try_join_all((0..20).map(|_| overloaded.lock.read())));
        overloaded.nodes().await;
        overloaded.readers.iter().for_each(JoinHandle::abort);
        overloaded.nodes().await;
        tokio::spawn(overloaded.observer.write());
        overloaded.nodes().await;

        drop(overloaded.holder);
        let readers = timeout(60 * SECOND, readers).await.expect("the readers are deadlocked");
        assert!(readers.unwrap().is_ok());
    });
}
