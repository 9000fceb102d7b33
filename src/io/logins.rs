//! Runs the steps of SASL logins that may block, such as requests for Kerberos tickets.

use std::future::Future;
use std::io;
use std::pin::Pin;

use super::rt::threads::Threads;
use crate::sasl::SaslError;
use crate::session::{SaslResult, SaslWork};

/// The threads on which the steps of logins run.
static THREADS: Threads = Threads::new("znode-sasl", 256);

/// A step of a login that is running on a thread.
type Step = Pin<Box<dyn Future<Output = SaslResult> + Send>>;

/// The SASL logins of one session. Only one step runs at a time, so a ticket server that does not
/// reply occupies one thread, however often the session tries to connect.
#[derive(Default)]
pub(super) struct Logins {
    running: Option<Step>,
    /// The step that begins when the running one has returned.
    next: Option<SaslWork>,
}

impl Logins {
    /// Starts a step of a login, as soon as the running one has returned. If another step is
    /// already waiting, that step is dropped, because its connection was given up.
    pub(super) fn start(&mut self, work: SaslWork) {
        if self.running.is_some() {
            self.next = Some(work);
        } else {
            self.running = Some(Box::pin(run(work)));
        }
    }

    /// Returns whether no step is running.
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_none()
    }

    /// Waits until a step has returned, and returns its result. Waits forever if no step is
    /// running.
    ///
    /// # Cancel safety
    /// Nothing is lost if the future is dropped: the steps stay in `self`, and the next call
    /// continues them.
    pub(super) async fn next(&mut self) -> SaslResult {
        let Some(step) = &mut self.running else { return std::future::pending().await };
        let result = step.await;

        self.running = None;
        if let Some(work) = self.next.take() {
            self.start(work);
        }
        result
    }
}

async fn run(work: SaslWork) -> SaslResult {
    let number = work.number();
    let returned = THREADS.run(move || work.run()).await;
    returned.unwrap_or_else(|error| SaslResult::failed(number, thread_error(error)))
}

/// Returns the error of a step that has no result. It is temporary if no thread could be started: a
/// lack of threads must not end the session. A mechanism that has panicked would do so again.
fn thread_error(error: io::Error) -> SaslError {
    let has_panicked = error.kind() == io::ErrorKind::Other;
    let message = format!("cannot run the login: {error}");
    let error = SaslError::new(message).caused_by(error);
    if has_panicked { error } else { error.temporary() }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex, mpsc};
    use std::time::Duration;

    use super::*;
    use crate::hosts::ShuffledRing;
    use crate::hosts::connect_string::HostPort;
    use crate::sasl::{SaslConversation, SaslMechanism, SaslStep};
    use crate::session::{Config, Input, Limits, Outbox, Output, Sasl, Session};
    use crate::types::moment::Moment;

    /// A mechanism that returns a token when the test lets it, and reports each call that begins.
    #[derive(Debug, Clone)]
    struct Slow {
        released: Arc<Mutex<mpsc::Receiver<()>>>,
        begun: tokio::sync::mpsc::UnboundedSender<()>,
    }

    impl SaslMechanism for Slow {
        fn begin(&self, _: &HostPort, _: [u8; 16]) -> Box<dyn SaslConversation> {
            Box::new(self.clone())
        }

        fn may_block(&self) -> bool {
            true
        }
    }

    impl SaslConversation for Slow {
        fn open(&mut self) -> Result<Vec<u8>, SaslError> {
            self.begun.send(()).unwrap();
            self.released.lock().unwrap().recv().unwrap();
            Ok(b"token".to_vec())
        }

        fn answer(&mut self, _: Option<&[u8]>) -> Result<SaslStep, SaslError> {
            Ok(SaslStep::Done)
        }
    }

    /// Returns the first step of a login, as a new session starts it.
    fn first_step(mechanism: &Slow) -> SaslWork {
        let host = HostPort::new("zk", 1);
        let second = Duration::from_secs(1);
        let config = Config {
            hosts: Box::new(ShuffledRing::new(vec![host.clone()], 1)),
            session_timeout: second,
            connect_timeout: second,
            read_only: false,
            resume: None,
            limits: Limits {
                in_flight_max: 1,
                in_flight_bytes_max: 1,
                waiting_max: 1,
                request_len_max: 1,
            },
            sasl: Some(Sasl::new(Arc::new(mechanism.clone()), 1)),
            tick: None,
            haste: crate::session::Haste::ForGuards,
        };
        let mut session = Session::<()>::new(Moment::START, config);
        let mut out = Outbox::default();
        session.step(Moment::START, Input::Tick, &mut out);
        session.step(Moment::START, Input::Resolved { host, addresses: 1 }, &mut out);
        let (mut outputs, _) = out.drain();
        let step = outputs.find_map(|output| match output {
            Output::RunSasl(work) => Some(work),
            _ => None,
        });
        step.expect("the login is prepared before connecting")
    }

    #[tokio::test]
    async fn only_one_login_step_runs_at_a_time() {
        let (release, released) = mpsc::channel();
        let (begin, mut begun) = tokio::sync::mpsc::unbounded_channel();
        let slow = Slow { released: Arc::new(Mutex::new(released)), begun: begin };
        let mut logins = Logins::default();
        assert!(logins.is_empty());
        for _ in 0..3 {
            logins.start(first_step(&slow));
        }

        for _ in 0..2 {
            tokio::select! {
                _ = begun.recv() => {}
                _ = logins.next() => panic!("the step returns before it is released"),
            }
            assert!(begun.try_recv().is_err(), "two steps run at once");
            release.send(()).unwrap();
            logins.next().await;
        }
        assert!(logins.is_empty(), "the second step was replaced by the third");
    }

    #[test]
    fn lack_of_threads_is_a_temporary_error() {
        let no_thread = io::Error::from(io::ErrorKind::WouldBlock);
        assert!(thread_error(no_thread).is_temporary());
        let panicked = io::Error::other("a znode-sasl thread has panicked");
        assert!(!thread_error(panicked).is_temporary());
    }
}
