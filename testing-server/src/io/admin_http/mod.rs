//! HTTP for operators, on separate ports. This is the only module that uses hyper.
//!
//! Requests are answered from the state of the server core, under the server's lock, like
//! four-letter words. [`commands`] contains the admin server, and [`snapshot`] its command that
//! takes a snapshot. This file also serves metrics for Prometheus. [`write_limit`] closes the
//! connections of clients that do not read.

mod commands;
mod snapshot;
mod write_limit;

#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

use super::descriptors::open_files;
use super::engine::Shared;
use crate::core::log_limit::{Admitted, LogTopic};
pub(crate) use commands::AdminPort;
use commands::Commands;
use snapshot::SnapshotRequest;
use write_limit::WriteLimit;

/// The maximum number of open connections on one port. Operators need only a few.
const CONNECTIONS_MAX: usize = 64;

/// The path and the content type of the metrics.
const METRICS_PATH: &str = "/metrics";
const METRICS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The time limit for a client of the metrics port to send a request, or to read the next part of a
/// response.
const METRICS_IDLE: Duration = Duration::from_secs(30);

/// An HTTP response.
type Answer = Response<Full<Bytes>>;

/// What the server does with a request.
enum Reply {
    /// The server sends this response.
    Ready(Answer),
    /// The server takes a snapshot before it responds.
    Snapshot(SnapshotRequest),
}

impl From<Answer> for Reply {
    fn from(answer: Answer) -> Self {
        Self::Ready(answer)
    }
}

/// The HTTP server of one port.
#[derive(Debug, Clone)]
pub(crate) struct AdminHttp {
    what: Endpoint,
    connections: Arc<Semaphore>,
}

#[derive(Debug, Clone)]
enum Endpoint {
    Commands(Arc<Commands>),
    Metrics,
}

impl AdminHttp {
    /// Creates the admin server.
    pub(crate) fn commands(port: &AdminPort) -> Self {
        Self::of(Endpoint::Commands(Arc::new(Commands::new(port.clone()))))
    }

    /// Creates the server for Prometheus metrics.
    pub(crate) fn metrics() -> Self {
        Self::of(Endpoint::Metrics)
    }

    fn of(what: Endpoint) -> Self {
        Self { what, connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)) }
    }

    /// Serves one connection until it ends.
    pub(crate) async fn serve(self, shared: Arc<Shared>, peer: SocketAddr, stream: TcpStream) {
        let Ok(_permit) = self.connections.try_acquire() else {
            if let Some(Admitted { suppressed }) = shared.admit_log(LogTopic::Connections) {
                tracing::warn!(
                    client = %peer,
                    connections_max = CONNECTIONS_MAX,
                    similar_lines_omitted = suppressed,
                    "refusing a connection to the admin or metrics port: too many are open"
                );
            }
            return;
        };

        let idle_timeout = match &self.what {
            Endpoint::Commands(commands) => commands.idle_timeout(),
            Endpoint::Metrics => METRICS_IDLE,
        };
        let service = service_fn(|request: Request<Incoming>| {
            let reply = self.what.answer(&shared, peer, &request);
            let shared = &shared;
            async move {
                Ok::<_, Infallible>(match reply {
                    Reply::Ready(answer) => answer,
                    Reply::Snapshot(request) => request.answer(shared).await,
                })
            }
        });

        let mut http = http1::Builder::new();
        let http = http.timer(TokioTimer::new()).header_read_timeout(idle_timeout);
        let stream = TokioIo::new(WriteLimit::new(stream, idle_timeout));
        if let Err(error) = http.serve_connection(stream, service).await {
            tracing::debug!(
                client = %peer,
                %error,
                "connection to the admin or metrics port failed"
            );
        }
    }
}

impl Endpoint {
    fn answer<B>(&self, shared: &Shared, peer: SocketAddr, request: &Request<B>) -> Reply {
        if request.method() != Method::GET && request.method() != Method::HEAD {
            return status(StatusCode::METHOD_NOT_ALLOWED).into();
        }
        match self {
            Self::Commands(commands) => commands.answer(shared, peer, request),
            Self::Metrics if request.uri().path() == METRICS_PATH => {
                of_type(METRICS_TYPE, metrics(shared)).into()
            }
            Self::Metrics => status(StatusCode::NOT_FOUND).into(),
        }
    }
}

/// Returns all metrics in the format of Prometheus.
fn metrics(shared: &Shared) -> String {
    let open_files = open_files();
    let metrics = shared.lock().with_outbox(|core, out| {
        core.replica.sent = out.sent();
        core.replica.open_files = open_files;
        core.metrics()
    });
    // Clients need not wait for the text.
    metrics.prometheus()
}

/// Lets a server answer a request for fuzzing: a path with a query, then a header.
#[cfg(feature = "fuzzing")]
pub(crate) fn fuzz(bytes: &[u8]) {
    use crate::core::settings::Settings;
    let shared = Shared::new(Settings::fixed());
    let peer = SocketAddr::from(([127, 0, 0, 1], 7));

    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let uri = parts.next().unwrap_or_default();
    let header = parts.next();
    let mut request = Request::builder().uri(uri);
    if let Some(header) = header {
        request = request.header(hyper::header::AUTHORIZATION, header);
    }
    // hyper itself refuses such requests.
    let Ok(request) = request.body(()) else { return };

    for http in [AdminHttp::commands(&AdminPort::new(peer)), AdminHttp::metrics()] {
        if let Reply::Ready(answer) = http.what.answer(&shared, peer, &request) {
            assert!(!answer.status().is_server_error(), "{:?}", answer.status());
        }
    }
}

/// Creates a response without a body.
fn status(status: StatusCode) -> Answer {
    let mut answer = Response::new(Full::default());
    *answer.status_mut() = status;
    answer
}

fn of_type(kind: &'static str, body: impl Into<Bytes>) -> Answer {
    let mut answer = Response::new(Full::new(body.into()));
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    answer
}
