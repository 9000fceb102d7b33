//! Settings of a type that serde can convert.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use znode::{Client, ConnectOptions, Outcome, Version};
use znode_recipes::{
    Configuration, Json, PublishedSettings, RecipeError, RecipeErrorKind, Subscription,
};

use crate::fixture::{Fixture, soon, supervise};

const PATH: &str = "/config/limits";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Limits {
    workers: u32,
    regions: Vec<String>,
}

/// The settings that a newer program publishes.
#[derive(Serialize, Deserialize)]
struct NewLimits {
    workers: String,
}

type Published = Result<Arc<PublishedSettings<Json<Limits>>>, RecipeError>;

fn limits(workers: u32) -> Json<Limits> {
    Json(Limits { workers, regions: vec!["eu".to_owned()] })
}

fn configuration<T>(client: &Client) -> Configuration<Json<T>>
where
    Json<T>: znode_recipes::Settings,
{
    Configuration::new(client, PATH)
}

async fn next(changes: &mut Subscription<Json<Limits>>) -> Published {
    soon(changes.recv()).await.expect("the stream has not ended")
}

/// Subscribers get the settings with their type.
#[tokio::test]
async fn typed_settings_are_stored_as_json() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let mut changes = configuration::<Limits>(&other).subscribe("host-1");
    let ours = configuration(&client);
    soon(ours.publish(None, &limits(1))).await.unwrap();
    let first = next(&mut changes).await.unwrap();
    assert_eq!((first.version, first.settings.workers), (1, 1));
    soon(ours.publish(Some(1), &limits(2))).await.unwrap();
    assert_eq!(next(&mut changes).await.unwrap().settings, limits(2));
    let text = Configuration::<String>::new(&client, PATH);
    let read = soon(text.get("host-1")).await.unwrap().unwrap();
    assert_eq!(read.settings, r#"{"workers":2,"regions":["eu"]}"#);
    // An operator can publish text as well.
    soon(text.publish(Some(2), &r#"{"workers":3,"regions":[]}"#.to_owned())).await.unwrap();
    assert_eq!(next(&mut changes).await.unwrap().settings.workers, 3);
}

/// The subscription also reports the error.
#[tokio::test]
async fn subscription_keeps_its_settings_if_new_settings_cannot_be_decoded() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(configuration(&client).publish(None, &limits(1))).await.unwrap();
    let (supervisor, _wire) = supervise(&fixture, ConnectOptions::new()).await;
    let supervised = Subscription::supervised(&supervisor, PATH, "host-2");
    let mut subscriptions = [configuration(&client).subscribe("host-1"), supervised];
    for changes in &mut subscriptions {
        assert_eq!(next(changes).await.unwrap().settings, limits(1));
    }
    let newer = Json(NewLimits { workers: "many".to_owned() });
    soon(configuration(&client).publish(Some(1), &newer)).await.unwrap();
    for changes in &mut subscriptions {
        let error = next(changes).await.unwrap_err();
        assert_eq!((error.kind(), error.path()), (RecipeErrorKind::InvalidValue, PATH));
        for reason in ["version 2", "\"value\"", "invalid type: string \"many\", expected u32"] {
            assert!(error.to_string().contains(reason), "{error}");
        }
        assert_eq!(changes.latest().unwrap().settings, limits(1));
        assert!(!changes.is_current());
    }
    let error = soon(configuration::<Limits>(&client).get("host-1")).await.unwrap_err();
    assert_eq!(error.kind(), RecipeErrorKind::InvalidValue);
    soon(configuration(&client).publish(Some(2), &limits(3))).await.unwrap();
    for changes in &mut subscriptions {
        assert_eq!(next(changes).await.unwrap().settings, limits(3));
    }
}

#[tokio::test]
async fn settings_that_json_cannot_represent_are_not_published() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let rates = Configuration::<Json<f64>>::new(&client, PATH);
    let error = soon(rates.publish(None, &Json(f64::NAN))).await.unwrap_err();
    let refused = (RecipeErrorKind::InvalidValue, Outcome::NotSent);
    assert_eq!((error.kind(), error.outcome()), refused);
    assert_eq!(soon(client.exists(PATH)).await.unwrap(), None);
    soon(rates.publish(None, &Json(0.5))).await.unwrap();
    let value = format!("{PATH}/versions/1/value");
    assert_eq!(soon(client.get_data(&value)).await.unwrap().0, "0.5");
    // Published nodes must not be changed. If another client does that, new readers notice it.
    soon(client.set_data(&value, "half", Version::ANY)).await.unwrap();
    let error = soon(rates.get("host-1")).await.unwrap_err();
    assert!(error.to_string().contains("cannot decode the node \"value\""), "{error}");
}
