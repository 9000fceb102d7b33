//! Executes several independent reads in one request.

use std::borrow::Cow;

use bytes::Bytes;

use super::data;
use crate::client::Client;
use crate::client::reply::{Call, Reply};
use crate::error::{Action, Error};
use crate::proto::multi::{MultiOp, MultiRequest, MultiResponse, MultiResult};
use crate::proto::requests::ReadRequest;
use crate::proto::{JutePut, OpCode, Stat};
use crate::session::{Answer, WatchEffect};
use crate::types::path;

const NAME: &str = "multi_read";

/// One of the reads in a request of [`multi_read`](Client::multi_read).
///
/// ```
/// use znode::ReadOp;
///
/// let reads = [ReadOp::get_data("/rate"), ReadOp::get_children("/workers")];
/// assert_eq!(reads[1].path(), "/workers");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadOp {
    path: String,
    verb: Verb,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verb {
    GetData,
    GetChildren,
}

/// The result of one of the reads in a request of [`multi_read`](Client::multi_read).
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::{ReadOp, ReadResult};
///
/// for result in client.multi_read([ReadOp::get_data("/a"), ReadOp::get_children("/b")]).await? {
///     match result {
///         Ok(ReadResult::Data(data, stat)) => println!("{data:?}, version {}", stat.version),
///         Ok(ReadResult::Children(names)) => println!("{names:?}"),
///         other => println!("{other:?}"),
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadResult {
    /// The data and metadata of a node.
    Data(Bytes, Stat),
    /// The names of a node's children, in no particular order.
    Children(Vec<String>),
}

impl ReadOp {
    /// Returns an operation that reads the data and the metadata of a node.
    pub fn get_data(path: impl Into<String>) -> Self {
        Self { path: path.into(), verb: Verb::GetData }
    }

    /// Returns an operation that reads the names of a node's children.
    pub fn get_children(path: impl Into<String>) -> Self {
        Self { path: path.into(), verb: Verb::GetChildren }
    }

    /// Returns the path of the node that is read.
    ///
    /// ```
    /// use znode::ReadOp;
    ///
    /// let reads = [ReadOp::get_data("/a"), ReadOp::get_children("/")];
    /// assert_eq!(reads.map(|read| read.path().to_owned()), ["/a", "/"]);
    /// ```
    pub fn path(&self) -> &str {
        &self.path
    }
}

impl Client {
    /// Executes several reads in one request. Each read succeeds or fails independently. All
    /// results show the state of the tree at the same point in time.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::ReadOp;
    ///
    /// let reads = [ReadOp::get_data("/a"), ReadOp::get_children("/b")];
    /// for result in client.multi_read(reads).await? {
    ///     println!("{:?}", result?);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The request as a whole fails with the errors of the connection, with `InvalidPath` before
    /// anything is sent, or with `Unimplemented` from servers before ZooKeeper 3.6. A single read
    /// fails with `NoNode` or `NoAuth`.
    ///
    /// Since ZooKeeper 3.9.7, the request as a whole also fails with `BadArguments` if it has more
    /// than 1,000 reads, or if the data and the names in its results exceed 64 MiB. The servers'
    /// keys `multiRead.maxOps` and `multiRead.maxResponseBytes` change these limits. The session
    /// continues, so you can split the request. Its parts may then see different states of the tree.
    #[doc(alias = "multiRead")]
    pub fn multi_read(
        &self,
        ops: impl IntoIterator<Item = ReadOp>,
    ) -> Reply<Vec<Result<ReadResult, Error>>> {
        self.submit_reads(NAME, ops)
    }

    fn submit_reads(
        &self,
        name: &'static str,
        ops: impl IntoIterator<Item = ReadOp>,
    ) -> Reply<Vec<Result<ReadResult, Error>>> {
        // The call keeps the paths, to name the reads that fail.
        let ops = ops.into_iter();
        let (count, _) = ops.size_hint();
        let mut verbs = Vec::with_capacity(count);
        let mut op_paths = Vec::with_capacity(count);
        for (index, ReadOp { path, verb }) in ops.enumerate() {
            if let Err(invalid) = path::validate(&path) {
                let error = Error::invalid_path(name, invalid);
                return Reply::refused(error.with_op_index(index, Action::Read));
            }
            verbs.push(verb);
            op_paths.push((path, Action::Read));
        }

        let encode = |call: &Call, out: &mut Vec<u8>| {
            let mut ops = Vec::with_capacity(verbs.len());
            for ((path, _), verb) in call.op_paths.iter().zip(&verbs) {
                let read = ReadRequest { path: self.chroot.full(path), watch: false };
                ops.push(match verb {
                    Verb::GetData => MultiOp::GetData(read),
                    Verb::GetChildren => MultiOp::GetChildren(read),
                });
            }
            out.put(&MultiRequest { ops });
        };
        let call = Call { op_paths: op_paths.into(), ..Call::new(self, name, None) };
        self.submit(OpCode::MultiRead, call, WatchEffect::None, None, encode, |call, reply| {
            decode_results(call, reply)
        })
    }
}

/// Sends reads that are expected to be denied, as [`Client::multi_read`] does. These denials do not
/// count towards an alert.
///
/// # Errors
/// As `multi_read`.
pub fn check_permissions(
    client: &Client,
    ops: impl IntoIterator<Item = ReadOp>,
) -> Reply<Vec<Result<ReadResult, Error>>> {
    client.submit_reads("check_permissions", ops)
}

/// Decodes the result of each read. The outer error is that of the whole request.
fn decode_results(call: &Call, reply: &Answer) -> Result<Vec<Result<ReadResult, Error>>, Error> {
    let MultiResponse { results } = call.read(reply)?;
    call.check_result_count(results.len())?;

    let mut reads = Vec::with_capacity(results.len());
    for (index, result) in results.into_iter().enumerate() {
        let read = match result {
            MultiResult::GetData(body) => {
                let data = call.decoded(data::to_bytes(body.data, reply));
                data.map(|data| ReadResult::Data(data, body.stat))
            }
            MultiResult::GetChildren(body) => {
                let names = body.names.into_iter().map(Cow::into_owned).collect();
                Ok(ReadResult::Children(names))
            }
            MultiResult::Error(code) => Err(Error::rejected(NAME, code)),
            _ => return Err(call.name(Error::wrong_result_type(NAME))),
        };

        let (path, _) = &call.op_paths[index];
        let read =
            read.map_err(|error| error.with_path(Some(path)).with_op_index(index, Action::Read));
        reads.push(read);
    }
    Ok(reads)
}
