//! `Json`: settings of any type that serde can convert. Requires the `serde` feature.

use std::collections::BTreeMap;
use std::ops::Deref;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::settings::Settings;

/// The name of the node that contains the value as JSON.
const VALUE_NODE: &str = "value";

/// A wrapper for settings of any type that serde can convert. For a type `Limits`, the settings are
/// a [`Configuration<Json<Limits>>`](crate::Configuration). Requires the `serde` feature.
///
/// The value is stored as JSON in a node called `value`. So a `Configuration<String>` at the same
/// path returns this JSON as text.
///
/// If this application cannot decode a published version, the [`Subscription`](crate::Subscription)
/// yields `InvalidValue` with the path and the reason, and the previous valid settings stay in use.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use serde::{Deserialize, Serialize};
/// use znode_recipes::{Configuration, Json};
///
/// #[derive(Debug, Serialize, Deserialize)]
/// struct Limits {
///     workers: u32,
///     regions: Vec<String>,
/// }
///
/// let limits = Configuration::<Json<Limits>>::new(&client, "/config/limits");
/// let first = Json(Limits { workers: 8, regions: vec!["eu".to_owned()] });
/// limits.publish(None, &first).await?; // `None`, because nothing is published yet
///
/// let mut changes = limits.subscribe("host-1");
/// while let Some(change) = changes.recv().await {
///     match change {
///         Ok(now) => println!("version {}: {} workers", now.version, now.settings.workers),
///         Err(error) => println!("{error}; still in use: {:?}", changes.latest()),
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Json<T>(pub T);

impl<T> Settings for Json<T>
where
    T: Serialize + DeserializeOwned + Send + Sync + 'static,
{
    type Invalid = String;

    /// Returns the value as JSON, in a node called `value`. If the value cannot be written as JSON,
    /// returns an empty tree, which [`from_tree`](Self::from_tree) refuses.
    fn to_tree(&self) -> BTreeMap<String, Vec<u8>> {
        self.try_to_tree().unwrap_or_default()
    }

    fn try_to_tree(&self) -> Result<BTreeMap<String, Vec<u8>>, String> {
        match serde_json::to_vec(&self.0) {
            Ok(value) => Ok([(VALUE_NODE.to_owned(), value)].into()),
            Err(error) => Err(format!("the value cannot be written as JSON: {error}")),
        }
    }

    fn from_tree(tree: &BTreeMap<String, Vec<u8>>) -> Result<Self, String> {
        let Some(data) = tree.get(VALUE_NODE) else {
            return Err(format!("the node {VALUE_NODE:?} is missing"));
        };
        let value = serde_json::from_slice(data)
            .map_err(|error| format!("cannot decode the node {VALUE_NODE:?}: {error}"))?;
        Ok(Self(value))
    }
}

impl<T> Deref for Json<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;
    use crate::configuration::settings::to_validated_tree;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Limits {
        rate: f64,
    }

    #[test]
    fn value_is_stored_as_json_in_one_node() {
        let tree = to_validated_tree(&Json(Limits { rate: 0.5 })).unwrap();
        assert_eq!(tree, [("value".to_owned(), br#"{"rate":0.5}"#.to_vec())].into());
        assert_eq!(Json::<Limits>::from_tree(&tree), Ok(Json(Limits { rate: 0.5 })));
        assert_eq!(String::from_tree(&tree).unwrap(), r#"{"rate":0.5}"#);
    }

    #[test]
    fn error_explains_why_a_value_cannot_be_encoded() {
        // JSON writes it as `null`, which is not a number.
        let error = to_validated_tree(&Json(Limits { rate: f64::NAN })).unwrap_err();
        assert!(error.contains("null"), "{error}");
        let error = to_validated_tree(&Json(BTreeMap::from([([1], 1)]))).unwrap_err();
        assert!(error.contains("key must be a string"), "{error}");
    }

    #[test]
    fn error_explains_why_a_value_cannot_be_decoded() {
        let refused = |value: &str| {
            let tree = [(VALUE_NODE.to_owned(), value.as_bytes().to_vec())].into();
            Json::<Limits>::from_tree(&tree).unwrap_err()
        };
        assert!(refused("{}").contains("missing field `rate`"));
        assert!(refused("text").starts_with("cannot decode the node \"value\""));
        let error = Json::<Limits>::from_tree(&BTreeMap::new()).unwrap_err();
        assert_eq!(error, "the node \"value\" is missing");
    }
}
