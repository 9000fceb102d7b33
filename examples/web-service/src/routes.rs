//! The HTTP routes of a replica. Only the route of the carts waits for ZooKeeper.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, put};
use tokio::time::timeout;

use crate::App;

/// The time limit for a change of a cart, also during an outage of ZooKeeper.
const CART_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn router(app: Arc<App>) -> Router {
    Router::new()
        .route("/live", get(async || StatusCode::OK))
        .route("/ready", get(ready))
        .route("/status", get(status))
        .route("/metrics", get(async |State(app): State<Arc<App>>| app.metrics.render()))
        .route("/hello", get(hello))
        .route("/relay", get(relay))
        .route("/carts/{customer}/{article}", put(add_to_cart))
        .with_state(app)
}

async fn ready(State(app): State<Arc<App>>) -> StatusCode {
    match app.is_ready.load(Ordering::Relaxed) {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Shows the state of ZooKeeper to operators, instead of to the load balancer.
async fn status(State(app): State<Arc<App>>) -> String {
    let state = app.supervisor.state();
    let is_leader = app.selector.is_leader();
    format!("zookeeper: {state}\nleader: {is_leader}\nreplicas: {}\n", app.replicas.count())
}

async fn hello(State(app): State<Arc<App>>) -> String {
    format!("hello from {}\n", app.address)
}

/// Calls one of the replicas, as this service would call any other service.
async fn relay(State(app): State<Arc<App>>) -> (StatusCode, Vec<u8>) {
    match app.replicas.get("/hello").await {
        Ok(answer) => (answer.status(), answer.into_body().into()),
        Err(error) => (StatusCode::BAD_GATEWAY, format!("{error}\n").into()),
    }
}

/// Takes only numbers, so a request cannot name another node than a cart.
async fn add_to_cart(
    State(app): State<Arc<App>>,
    Path((customer, article)): Path<(u64, u16)>,
) -> (StatusCode, String) {
    let added = timeout(CART_TIMEOUT, app.shop.add_to_cart(customer, article)).await;
    match added.unwrap_or_else(|_| Err("ZooKeeper has not answered in time".into())) {
        Ok(number) => (StatusCode::OK, format!("request {number}\n")),
        Err(error) => {
            eprintln!("cannot change a cart: {error}");
            (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))
        }
    }
}
