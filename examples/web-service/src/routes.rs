//! The HTTP routes of a replica. None of them waits for ZooKeeper.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;

use crate::App;

pub(crate) fn router(app: Arc<App>) -> Router {
    Router::new()
        .route("/live", get(async || StatusCode::OK))
        .route("/ready", get(ready))
        .route("/status", get(status))
        .route("/hello", get(hello))
        .route("/relay", get(relay))
        .with_state(app)
}

async fn ready(State(app): State<Arc<App>>) -> StatusCode {
    match app.is_ready.load(Ordering::Relaxed) {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Shows the state of ZooKeeper to operators and their alerts, instead of to the load balancer.
async fn status(State(app): State<Arc<App>>) -> String {
    let (state, is_leader) = (app.supervisor.state(), app.selector.is_leader());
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
