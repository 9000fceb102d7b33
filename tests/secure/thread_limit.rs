//! Clients in a process that can start no thread for a while.

use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use futures::executor::block_on;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::yield_now;
use znode::__private::ClientInternals;
use znode::{ConnectOptions, KeyStore, Supervisor, TlsOptions};
use znode_testing::{InstanceSpec, ServerTls, TestingServer};
use znode_tests::support::pki::{Authority, Validity};
use znode_tests::support::{Capture, Wire, with_thread_limit};

use crate::fixture::{Files, soon};

/// Is set in the child process that has the limit.
const IS_CHILD: &str = "ZNODE_TEST_HAS_THREAD_LIMIT";
const THREADS_MAX: usize = 6;
const MOMENT: Duration = Duration::from_millis(20);

/// Runs `test` in a child process with a limit of threads. That process runs the calling test again.
fn in_child(test: impl Future<Output = ()>) {
    if env::var_os(IS_CHILD).is_some() {
        let mut builder = Builder::new_current_thread();
        // An idle thread of tokio would do the work for which no thread can be started.
        builder.enable_all().thread_keep_alive(Duration::ZERO).build().unwrap().block_on(test);
        return;
    }

    let caller = thread::current();
    let mut child = with_thread_limit(env::current_exe().unwrap(), THREADS_MAX);
    child.args(["--exact", caller.name().unwrap(), "--test-threads=2"]).env(IS_CHILD, "1");
    let output = child.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains(" 1 passed"), "{printed}\n{output:?}");
}

fn thread_count() -> usize {
    fs::read_dir("/proc/self/task").unwrap().count()
}

/// Waits until `is_done` returns `true`.
async fn until(is_done: impl Fn() -> bool) {
    soon(async {
        while !is_done() {
            yield_now().await;
        }
    })
    .await;
}

/// Waits until only `lasting` threads are left, and starts as many others as the process may. They
/// end when the returned value is dropped.
async fn use_up_threads(lasting: usize) -> Vec<mpsc::Sender<()>> {
    until(|| thread_count() == lasting).await;

    let mut senders = Vec::new();
    for _ in 0..=THREADS_MAX {
        let (sender, dropped) = mpsc::channel();
        if thread::Builder::new().spawn(move || dropped.recv()).is_err() {
            return senders;
        }
        senders.push(sender);
    }
    panic!("the limit has no effect");
}

async fn replace_session(server: &TestingServer, supervisor: &Supervisor) {
    let session = supervisor.session();
    assert!(server.expire(session.client.session_id()).await);
    soon(supervisor.next_session(session.generation)).await.expect("the supervisor continues");
}

#[test]
fn clients_read_their_certificates_although_no_thread_can_be_started() {
    in_child(async {
        let (log, _recording) = Capture::start();
        let authority = Authority::new("ca");
        let identity = authority.issue("zk", &["localhost"], Validity::Now);
        let spec = InstanceSpec::new().tls(ServerTls::new(identity.pem, identity.key));
        let server = TestingServer::start_with(spec).await.unwrap();
        let lasting = thread_count();

        let files = Files::new();
        let trusted = KeyStore::file(files.put("trusted.pem", &authority.pem));
        let tls = TlsOptions::new().trust_store(trusted).server_name("localhost");
        let servers = format!("tls://{}", server.secure_address().unwrap());
        let connecting = Supervisor::connect(ConnectOptions::new().tls(tls), &servers);
        let supervisor = soon(connecting).await.unwrap();

        let _threads = use_up_threads(lasting).await;
        files.put("trusted.pem", format!("{}{}", authority.pem, Authority::new("next").pem));
        for _ in 0..3 {
            replace_session(&server, &supervisor).await;
        }
        assert!(log.text().contains("use the changed certificates"), "{}", log.text());

        // A client that has never read its files connects, too.
        let trusted = KeyStore::file(files.put("other.pem", &authority.pem));
        let unread = TlsOptions::new().trust_store(trusted).server_name("localhost");
        soon(ConnectOptions::new().tls(unread).connect(&servers)).await.unwrap();

        let text = log.text();
        assert_eq!(text.matches("cannot start a thread").count(), 1, "{text}");
    });
}

#[test]
fn client_reads_its_file_without_threads_and_resolves_names_once_it_has_them() {
    in_child(async {
        let (log, _recording) = Capture::start();
        let server = TestingServer::start().await.unwrap();
        let wire = Wire::tcp();
        let options = ConnectOptions::new().connector(wire.clone());
        let client = soon(options.connect(&server.connect_string())).await.unwrap();
        let by_name = server.connect_string().replace("127.0.0.1", "localhost");

        let threads = use_up_threads(thread_count()).await;
        let files = Files::new();
        let _updater = client.follow_file(files.put("hosts", &by_name), Duration::from_millis(1));
        until(|| log.text().contains("reading files without a thread")).await;

        let supervisor = Supervisor::start(ConnectOptions::new(), &by_name).unwrap();
        until(|| log.text().contains("host name localhost: cannot start a thread")).await;
        assert!(!log.text().contains("cannot read the file with the list"), "{}", log.text());

        drop(threads);
        // The client moves, because its server has another name in the file.
        wire.until_handshakes(2).await;
        until(|| supervisor.state() == znode::State::Connected).await;
    });
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the thread has no runtime, and so no other clock")]
fn timer_on_another_thread_does_not_fire_early() {
    in_child(async {
        let server = TestingServer::start().await.unwrap();
        let client = soon(server.connect()).await.unwrap();
        let (begin, may_begin) = mpsc::channel();
        let (result_sender, result) = oneshot::channel();
        thread::spawn(move || {
            let (log, _recording) = Capture::start();
            may_begin.recv().unwrap();
            let began = Instant::now();
            for _ in 0..3 {
                block_on(client.runtime().sleep(MOMENT));
            }
            result_sender.send((began.elapsed(), log.text())).unwrap();
        });

        let _threads = use_up_threads(thread_count()).await;
        begin.send(()).unwrap();
        let (slept, text) = soon(result).await.unwrap();
        assert!(slept >= 3 * MOMENT, "{slept:?}");
        assert_eq!(text.matches("cannot start a thread").count(), 1, "{text}");
    });
}
