//! Executes several independent reads in one request.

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
    /// Executes several reads in one request. Each read succeeds or fails on its own. All results
    /// show the state of the tree at the same point in time.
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
    pub fn multi_read(
        &self,
        ops: impl IntoIterator<Item = ReadOp>,
    ) -> Reply<Vec<Result<ReadResult, Error>>> {
        let ops = ops.into_iter();
        let count = ops.size_hint().0;
        let (mut verbs, mut op_paths) = (Vec::with_capacity(count), Vec::with_capacity(count));
        for (index, ReadOp { path, verb }) in ops.enumerate() {
            if let Err(invalid) = path::validate(&path) {
                let error = Error::invalid_path(NAME, invalid);
                return Reply::refused(error.with_op_index(index, Action::Read));
            }
            verbs.push(verb);
            op_paths.push((path, Action::Read));
        }
        let encode = |call: &Call, out: &mut Vec<u8>| {
            let ops = call.op_paths.iter().zip(&verbs).map(|((path, _), verb)| {
                let read = ReadRequest { path: self.chroot.full(path), watch: false };
                match verb {
                    Verb::GetData => MultiOp::GetData(read),
                    Verb::GetChildren => MultiOp::GetChildren(read),
                }
            });
            out.put(&MultiRequest { ops: ops.collect() });
        };
        let call = Call { op_paths: op_paths.into(), ..Call::new(self, NAME, None) };
        let decode = |call: &mut Call, answer: &Answer| results(call, answer);
        self.submit(OpCode::MultiRead, call, WatchEffect::None, None, encode, decode)
    }
}

fn results(call: &Call, answer: &Answer) -> Result<Vec<Result<ReadResult, Error>>, Error> {
    let MultiResponse { results } = call.read(answer)?;
    if results.len() != call.op_paths.len() {
        let (answers, ops) = (results.len(), call.op_paths.len());
        let what = format!("the answer has {answers} results instead of {ops}");
        return Err(call.name(Error::unexpected(NAME, what.into())));
    }
    let read = results.into_iter().enumerate().map(|(index, result)| match result {
        MultiResult::GetData(reply) => {
            let data = data::owned(reply.data, answer);
            let data = call.decoded(data).map_err(|error| {
                let path = call.op_paths.get(index).map(|(path, _)| &**path);
                error.with_path(path).with_op_index(index, Action::Read)
            });
            Ok(data.map(|data| ReadResult::Data(data, reply.stat)))
        }
        MultiResult::GetChildren(reply) => {
            let names = reply.names.into_iter().map(std::borrow::Cow::into_owned);
            Ok(Ok(ReadResult::Children(names.collect())))
        }
        MultiResult::Error(code) => {
            let path = call.op_paths.get(index).map(|(path, _)| &**path);
            Ok(Err(Error::rejected(NAME, code).with_path(path).with_op_index(index, Action::Read)))
        }
        _ => {
            let what = "a result in the answer has the wrong type";
            Err(call.name(Error::unexpected(NAME, what.into())))
        }
    });
    read.collect()
}
