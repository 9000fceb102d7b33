//! Values of your own types, stored as JSON. Requires the `serde` feature.

mod unknown_keys;

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::unknown_keys::keep_unknown_keys;
use super::watch_data::{NodeValue, Watched};
use crate::client::Client;
use crate::client::reply::Reply;
use crate::error::Error;
use crate::io::rt::budget::yield_at_end;
use crate::ops::Created;
use crate::proto::{Stat, Version};
use crate::types::create_mode::CreateMode;

/// A client for nodes whose data is a `T` in JSON; see [`Client::typed`]. Requires the `serde`
/// feature.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::{CreateMode, Typed};
///
/// let hosts: Typed<Vec<String>> = client.typed();
/// hosts.create("/hosts", &vec!["a".to_owned()], CreateMode::Persistent).await?;
/// let (mut all, stat) = hosts.get_data("/hosts").await?;
/// all.push("b".to_owned());
/// hosts.set_data("/hosts", &all, stat.version).await?; // if it was not written since
/// hosts.update("/hosts", |all| all.push("c".to_owned())).await?; // repeated after conflicts
/// # Ok(())
/// # }
/// ```
#[doc(alias = "ModeledFramework")]
pub struct Typed<T> {
    client: Client,
    value_type: PhantomData<fn(T) -> T>,
}

/// # Typed values
impl Client {
    /// Returns a client that uses the same session, and reads and writes the data of nodes as a `T`
    /// in JSON. Requires the `serde` feature.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use std::collections::BTreeMap;
    ///
    /// let rates = client.typed::<BTreeMap<String, f64>>();
    /// let add = |rates: &mut BTreeMap<_, _>| rates.extend([("de".to_owned(), 0.19)]);
    /// rates.update("/rates", add).await?;
    /// let (rates, stat) = rates.get_data("/rates").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn typed<T: Serialize + DeserializeOwned>(&self) -> Typed<T> {
        Typed { client: self.clone(), value_type: PhantomData }
    }
}

impl<T: Serialize + DeserializeOwned> Typed<T> {
    /// Creates a node as [`Client::create`] does. The data of the node is `value` in JSON.
    ///
    /// # Errors
    /// As [`Client::create`]. Also `InvalidData` if the value cannot be written as JSON; in this
    /// case, nothing was sent.
    pub fn create(&self, path: &str, value: &T, mode: CreateMode) -> Reply<Created> {
        match encode("create", path, value) {
            Ok(data) => self.client.create(path, data, mode),
            Err(error) => Reply::refused(error),
        }
    }

    /// Reads a node as [`Client::get_data`] does. Returns the data, decoded from JSON as a `T`, and
    /// the metadata of the node. The request is queued when this method is called.
    ///
    /// # Errors
    /// As [`Client::get_data`]; `InvalidData` if the data is not a `T` in JSON.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub fn get_data(
        &self,
        path: &str,
    ) -> impl Future<Output = Result<(T, Stat), Error>> + Send + use<T> {
        let reply = self.client.get_data(path);
        let path = path.to_owned();
        async move {
            let (data, stat) = reply.await?;
            Ok((decode("get_data", &path, &data)?, stat))
        }
    }

    /// Replaces the data of a node as [`Client::set_data`] does. The new data is `value` in JSON.
    ///
    /// # Errors
    /// As [`Client::set_data`]. Also `InvalidData` if the value cannot be written as JSON; in this
    /// case, nothing was sent.
    pub fn set_data(&self, path: &str, value: &T, version: impl Into<Version>) -> Reply<Stat> {
        match encode("set_data", path, value) {
            Ok(data) => self.client.set_data(path, data, version),
            Err(error) => Reply::refused(error),
        }
    }

    /// Reads the value of a node, lets `change` modify it, and writes it, as [`Client::update`]
    /// does. If another client has written first, reads the value again and calls `change` again.
    ///
    /// Keys that `T` does not have stay in the node, such as the fields of a newer version of the
    /// application. They belong to the object at their place in the JSON, and are removed only with
    /// that object. An object that `skip_serializing_if` omits after the change counts as removed.
    ///
    /// If the place of these keys is no longer certain, the update is refused. That is so if `change`
    ///
    /// - changes the elements of their array, other than by appending or by clearing it;
    /// - puts their object, or one that equals it, at another place, or removes it and adds another
    ///   one;
    /// - changes which fields their object has, together with a string in its first field, which is
    ///   how a tagged enum gets another variant;
    /// - removes the first field of their object, and adds another one.
    ///
    /// JSON shows no more than that. So if `change` overwrites an object in another way, for example
    /// by one that it has moved and edited, the new object gets the keys of its place. Give your type
    /// a map with `#[serde(flatten)]` if these keys must follow their value.
    ///
    /// The update is also refused if `T` writes their object or array in another form, as a field does
    /// that reads one object and writes a list.
    ///
    /// A stored key that `T` does not write is unknown, or it is an alias, lies below one, or is a field
    /// that `T` omits. To tell which, the update decodes the node again for each such key. An unknown
    /// key that recurs in objects with the same fields is usually tested only once. The update is
    /// refused if these tests would decode more than 256 MiB, as with 257 keys in a node of 1 MiB.
    ///
    /// # Errors
    /// As [`Client::update`]; `InvalidData` if the data is not a `T` in JSON, if the new value
    /// cannot be written as JSON, or if the update is refused as above. Nothing is written then.
    ///
    /// # Cancel safety
    /// As [`Client::update`].
    pub async fn update(&self, path: &str, mut change: impl FnMut(&mut T)) -> Result<Stat, Error> {
        let change_json = |data: &Bytes| {
            let mut value = decode("update", path, data)?;
            let before = encode("update", path, &value)?;
            change(&mut value);
            let after = encode("update", path, &value)?;

            let kept = keep_unknown_keys::<T>(data, &before, after);
            kept.map_err(|error| Error::invalid_data("update", error).with_path(Some(path)))
        };
        self.client.try_update(path, change_json).await
    }

    /// Returns a stream of the values of a node, as [`Client::watch_data`] does: the current value,
    /// and then the new value after each change. For data that is not a `T` in JSON, the stream
    /// yields `InvalidData` and continues.
    pub fn watch_data(&self, path: &str) -> TypedWatched<T> {
        let values = self.client.watch_data(path);
        TypedWatched { values, path: path.into(), value_type: PhantomData }
    }
}

/// A stream of the values at a path, as they change; see [`Typed::watch_data`]. Requires the
/// `serde` feature.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::{NodeValue, TypedWatched};
///
/// let mut rates: TypedWatched<f64> = client.typed().watch_data("/rate");
/// while let Some(rate) = rates.next_value().await? {
///     match rate {
///         NodeValue::Present { value: rate, stat } => println!("{rate}, {stat}"),
///         NodeValue::Missing => println!("no rate is set"),
///     }
/// }
/// assert!(rates.recv().await.is_none()); // the stream has ended
/// # Ok(())
/// # }
/// ```
///
/// # Cancel safety
/// [`next_value`](Self::next_value) and [`recv`](Self::recv) lose no value if their future is
/// dropped. Dropping the stream removes its watch.
#[must_use = "streams do nothing unless polled"]
pub struct TypedWatched<T> {
    values: Watched<(Bytes, Stat)>,
    path: Box<str>,
    value_type: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> TypedWatched<T> {
    /// Waits for the next value, like [`Watched::next_value`].
    ///
    /// # Errors
    /// As [`recv`](Self::recv).
    ///
    /// # Cancel safety
    /// Nothing is lost if the future is dropped.
    pub async fn next_value(&mut self) -> Result<Option<NodeValue<T>>, Error> {
        Ok(self.recv().await.transpose()?.map(NodeValue::from))
    }

    /// Waits for the next value. Returns `Some(Ok(None))` while the node does not exist, and `None`
    /// after an error that has ended the stream.
    ///
    /// # Errors
    /// `InvalidData` if the data cannot be decoded; the stream continues in this case. Any other
    /// error ends the stream.
    ///
    /// # Cancel safety
    /// Nothing is lost if the future is dropped.
    pub async fn recv(&mut self) -> Option<Result<Option<(T, Stat)>, Error>> {
        yield_at_end(self.next().await).await
    }
}

impl<T: DeserializeOwned> Stream for TypedWatched<T> {
    type Item = Result<Option<(T, Stat)>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(item) = ready!(self.values.poll_next_unpin(cx)) else { return Poll::Ready(None) };
        let Some((data, stat)) = item? else { return Poll::Ready(Some(Ok(None))) };
        let value = decode("watch_data", &self.path, &data)?;
        Poll::Ready(Some(Ok(Some((value, stat)))))
    }
}

fn encode<T: Serialize>(op: &'static str, path: &str, value: &T) -> Result<Vec<u8>, Error> {
    let data = serde_json::to_vec(value);
    data.map_err(|error| Error::invalid_data(op, error).with_path(Some(path)))
}

fn decode<T: DeserializeOwned>(op: &'static str, path: &str, data: &[u8]) -> Result<T, Error> {
    let value = serde_json::from_slice(data);
    value.map_err(|error| Error::invalid_data(op, error).with_path(Some(path)))
}

impl<T> Clone for Typed<T> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), value_type: PhantomData }
    }
}

impl<T> fmt::Debug for Typed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Typed").field(&self.client).finish()
    }
}

impl<T> fmt::Debug for TypedWatched<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TypedWatched").field(&self.path).finish()
    }
}
