//! The `tracing` spans of operations and recipes.

use std::time::Duration;

use tracing::level_filters::LevelFilter;
use tracing::{Instrument, info_span};
use znode::{Client, ErrorKind};
use znode_recipes::Mutex;
use znode_testing::TestingServer;
use znode_tests::support::{Capture, RecordedSpan, soon};

async fn connect() -> (TestingServer, Client) {
    let server = TestingServer::start().await.unwrap();
    let client = soon(Client::connect(&server.connect_string())).await.unwrap();
    (server, client)
}

fn named<'a>(spans: &'a [RecordedSpan], name: &str) -> &'a RecordedSpan {
    let found = spans.iter().find(|span| span.name == name);
    found.unwrap_or_else(|| panic!("no span {name}: {spans:#?}"))
}

#[tokio::test]
async fn span_of_a_read_is_a_child_of_the_span_of_its_caller() {
    let (server, client) = connect().await;
    let (recorder, _guard) = Capture::up_to(LevelFilter::DEBUG);
    let read = async { client.get_data("/missing").await };
    soon(read.instrument(info_span!("handle_request"))).await.unwrap_err();
    let spans = recorder.spans();
    let read = named(&spans, "get_data");
    assert_eq!(read.parent, "handle_request");
    assert!(read.has_ended);
    let (host, port) = server.connect_string().rsplit_once(':').map(to_owned).unwrap();
    let session_id = client.session_id().to_string();
    for (field, value) in [
        ("otel.kind", "client"),
        ("otel.status_code", "ERROR"),
        ("db.system.name", "zookeeper"),
        ("db.operation.name", "get_data"),
        ("server.address", &host),
        ("server.port", &port),
        ("session_id", &session_id),
        ("path", "/missing"),
        ("error.type", "NoNode"),
        ("error", "get_data \"/missing\": node does not exist"),
    ] {
        assert_eq!(read.fields.get(field).map(String::as_str), Some(value), "{field}");
    }
}

fn to_owned((host, port): (&str, &str)) -> (String, String) {
    (host.to_owned(), port.to_owned())
}

#[tokio::test]
async fn span_of_an_operation_begins_with_its_call_and_ends_with_its_reply() {
    let (_server, client) = connect().await;
    let (recorder, _guard) = Capture::up_to(LevelFilter::DEBUG);
    let called = info_span!("called").in_scope(|| client.exists("/"));
    assert!(!named(&recorder.spans(), "exists").has_ended);
    soon(called.instrument(info_span!("polled"))).await.unwrap();
    let spans = recorder.spans();
    let exists = named(&spans, "exists");
    assert_eq!(exists.parent, "called");
    assert!(exists.has_ended && !exists.fields.contains_key("error"), "{exists:?}");
    drop(client.get_children("/"));
    assert!(named(&recorder.spans(), "get_children").has_ended);
}

#[tokio::test]
async fn timeout_is_recorded_in_the_span_of_its_request() {
    let (server, client) = connect().await;
    server.delay_replies(Duration::from_secs(3600));
    let (recorder, _guard) = Capture::up_to(LevelFilter::DEBUG);
    let read = client.get_data("/a").timeout(Duration::from_millis(1));
    assert_eq!(soon(read).await.unwrap_err().kind(), ErrorKind::Timeout);
    assert_eq!(named(&recorder.spans(), "get_data").fields["error.type"], "Timeout");
}

#[tokio::test]
async fn spans_of_requests_are_children_of_the_span_of_their_lock_call() {
    let (_server, client) = connect().await;
    let (recorder, _guard) = Capture::up_to(LevelFilter::DEBUG);
    let work = async { Mutex::new(&client, "/lock").lock().await.unwrap().release().await };
    soon(work.instrument(info_span!("handle_request"))).await.unwrap();
    let spans = recorder.spans();
    for (name, requests) in [("lock", 2), ("release", 1)] {
        let span = named(&spans, name);
        assert_eq!((&*span.parent, &*span.fields["path"]), ("handle_request", "/lock"));
        assert!(span.has_ended);
        let below = spans.iter().filter(|span| span.parent == name);
        assert!(below.count() >= requests, "{spans:#?}");
    }
}

#[tokio::test]
async fn operations_create_no_spans_at_the_info_level() {
    let (_server, client) = connect().await;
    let (recorder, _guard) = Capture::up_to(LevelFilter::INFO);
    let work = async {
        client.exists("/").await.unwrap();
        Mutex::new(&client, "/lock").lock().await.unwrap().release().await
    };
    soon(work.instrument(info_span!("handle_request"))).await.unwrap();
    let names: Vec<_> = recorder.spans().into_iter().map(|span| span.name).collect();
    assert_eq!(names, ["handle_request"]);
}
