//! An HTTP client that tower balances over the instances of a service in ZooKeeper.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{Request, Response};
use futures::future::BoxFuture;
use futures::stream::{self, Stream, StreamExt};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use tokio::sync::watch;
use tokio::time::{Sleep, sleep, timeout};
use tower::balance::p2c::Balance;
use tower::buffer::Buffer;
use tower::discover::Change;
use tower::load::{CompleteOnResponse, PendingRequestsDiscover};
use tower::util::BoxCloneSyncService;
use tower::{BoxError, Service, ServiceExt};
use znode_recipes::{InstanceChanges, ServiceInstance};

/// How often a request is sent. A replica that has crashed is listed until its session expires.
const ATTEMPTS_MAX: usize = 3;
/// The time limit for one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// The time limit for all attempts. It includes the wait while no replica can be used.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a replica gets no requests after an error.
const ERROR_PAUSE: Duration = Duration::from_secs(1);
/// The number of requests that can be queued for the balancer. Further callers wait.
const QUEUED_MAX: usize = 1024;
/// The maximum length of an answer, which is read into memory.
const BODY_LEN_MAX: usize = 1 << 20;

type Addresses = BTreeSet<SocketAddr>;

/// A client for all replicas of a service. While ZooKeeper is away, it uses the last list.
pub(crate) struct Replicas {
    listed: watch::Receiver<Addresses>,
    balanced: BoxCloneSyncService<Request<Body>, Response<Bytes>, BoxError>,
}

/// A client for one replica.
struct Replica {
    address: SocketAddr,
    client: Client<HttpConnector, Body>,
    has_failed: Arc<AtomicBool>,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Replicas {
    pub(crate) fn new(lists: InstanceChanges) -> Self {
        // The balancer polls its stream only for a request. Without a task of its own, the first
        // request after a quiet time would use an old list.
        let (sender, listed) = watch::channel(Addresses::new());
        tokio::spawn(follow(lists, sender));
        let changes = Box::pin(insertions_and_removals(listed.clone()));
        let loads = PendingRequestsDiscover::new(changes, CompleteOnResponse::default());
        let balanced = BoxCloneSyncService::new(Buffer::new(Balance::new(loads), QUEUED_MAX));
        Self { listed, balanced }
    }

    pub(crate) fn count(&self) -> usize {
        self.listed.borrow().len()
    }

    /// Waits until the list contains `address`, or the supervisor is closed.
    pub(crate) async fn until_listed(&self, address: SocketAddr) {
        drop(self.listed.clone().wait_for(|listed| listed.contains(&address)).await);
    }

    /// Sends a GET request to a replica, and after an error to another one. Do not repeat requests
    /// that are not idempotent in this way: a request that has failed may have been executed.
    pub(crate) async fn get(&self, path: &str) -> Result<Response<Bytes>, BoxError> {
        let attempts = async {
            let mut attempt = 1;
            loop {
                let request = Request::get(path).body(Body::empty())?;
                match self.balanced.clone().oneshot(request).await {
                    Err(_) if attempt < ATTEMPTS_MAX => attempt += 1,
                    answer => return answer,
                }
            }
        };
        timeout(REQUEST_TIMEOUT, attempts).await.map_err(|_| "no replica has answered in time")?
    }
}

/// Publishes the addresses of the enabled instances after each change.
async fn follow(mut lists: InstanceChanges, listed: watch::Sender<Addresses>) {
    let address = |instance: &Arc<ServiceInstance>| {
        Some(SocketAddr::new(instance.address.as_ref()?.parse().ok()?, instance.port?))
    };
    while let Some(instances) = lists.recv().await {
        match instances {
            Ok(instances) => {
                let enabled = instances.iter().filter(|instance| instance.enabled);
                listed.send_replace(enabled.filter_map(address).collect());
            }
            Err(error) => eprintln!("cannot list the replicas; keeping the last list: {error}"),
        }
    }
}

/// Returns the differences between the lists, in the form that tower's balancers take.
fn insertions_and_removals(
    listed: watch::Receiver<Addresses>,
) -> impl Stream<Item = Result<Change<SocketAddr, Replica>, Infallible>> {
    let client = Client::builder(TokioExecutor::new()).build_http();
    let lists = stream::unfold(listed, |mut listed| async move {
        listed.changed().await.ok()?;
        let addresses = listed.borrow_and_update().clone();
        Some((addresses, listed))
    });
    let mut known = Addresses::new();
    lists.fuse().flat_map(move |addresses| {
        let insert = |&address| Change::Insert(address, Replica::new(address, client.clone()));
        let removals = known.difference(&addresses).copied().map(Change::Remove);
        let changes: Vec<_> = addresses.difference(&known).map(insert).chain(removals).collect();
        known = addresses;
        stream::iter(changes).map(Ok)
    })
}

impl Replica {
    fn new(address: SocketAddr, client: Client<HttpConnector, Body>) -> Self {
        Self { address, client, has_failed: Arc::default(), pause: None }
    }
}

impl Service<Request<Body>> for Replica {
    type Response = Response<Bytes>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<Bytes>, BoxError>>;

    /// Pauses after an error. The balancer prefers replicas with few pending requests, so it would
    /// otherwise prefer one that refuses all connections. This never returns an error, because the
    /// balancer would then remove the replica for good.
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        if self.has_failed.swap(false, Ordering::Relaxed) {
            self.pause = Some(Box::pin(sleep(ERROR_PAUSE)));
        }
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let uri = format!("http://{}{}", self.address, request.uri());
        let client = self.client.clone();
        let has_failed = Arc::clone(&self.has_failed);
        let attempt = async move {
            *request.uri_mut() = uri.parse()?;
            let (head, body) = client.request(request).await?.into_parts();
            let body = to_bytes(Body::new(body), BODY_LEN_MAX).await?;
            Ok::<_, BoxError>(Response::from_parts(head, body))
        };

        Box::pin(async move {
            let response = timeout(ATTEMPT_TIMEOUT, attempt).await;
            let response = response.unwrap_or_else(|elapsed| Err(elapsed.into()));
            has_failed.fetch_or(response.is_err(), Ordering::Relaxed);
            response
        })
    }
}
