//! `Cell`: changes the data of a node by reading it and writing it back, unless another client has
//! written in between. Each change takes effect exactly once, even if replies are lost.

use std::future::ready;
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tokio::sync::oneshot;
use tracing::Span;
use znode::__private::ClientInternals;
use znode::{Client, Error, ErrorKind, Outcome, Stat, Supervisor, Watched};

use super::calls::{Call, CallResult, Change, Decision, Proposal, Response};
use super::store::Store;
use super::writer::Writer;
use crate::error::RecipeError;
use crate::support::per_session::{PerSession, SessionState};
use crate::support::recipe_span::RecipeSpan;

/// A node whose data several clients change.
#[derive(Debug, Clone)]
pub(super) struct Cell {
    /// Makes the changes of this handle and its clones. Started with the first change.
    writer: Arc<OnceLock<Writer>>,
    /// The last field: if this has the application's last client, its drop waits for the deletion
    /// of the witness.
    store: Store,
}

/// A change in the queue of a writer. Dropping it cancels the change, unless its write has begun.
pub(super) struct Submitted {
    response: oneshot::Receiver<Response>,
    change: Arc<Change>,
    cell: Arc<Cell>,
}

impl Cell {
    /// Creates a handle to the node at `path`. The node need not exist yet. The path is validated
    /// when it is first used.
    pub(super) fn new(client: &Client, path: impl Into<String>) -> Self {
        let store = Store { client: client.without_deadline(), path: path.into().into() };
        Self { store, writer: Arc::default() }
    }

    /// Makes the handle never compress the data.
    pub(super) fn without_compression(mut self) -> Self {
        self.store.client = self.store.client.without_compression();
        self
    }

    /// Returns a stream of the data in each session of a supervisor, or else in this session.
    pub(super) fn watch(&self, supervisor: Option<&Supervisor>) -> Watched<(Bytes, Stat)> {
        match supervisor {
            Some(supervisor) => supervisor.watch_data(&self.store.path),
            None => self.store.client.watch_data(&self.store.path),
        }
    }

    /// Returns the data of the node, or `None` if the node does not exist.
    ///
    /// # Errors
    /// `InvalidPath`; `Client` with the client's own error.
    pub(super) async fn read(&self) -> Result<Option<Vec<u8>>, RecipeError> {
        RecipeSpan::begin("get", &self.store.path).run(pin!(self.read_data())).await
    }

    async fn read_data(&self) -> Result<Option<Vec<u8>>, RecipeError> {
        znode::path::validate(&self.store.path).map_err(RecipeError::invalid_path)?;
        let node = self.store.read(false).await?;
        Ok(node.map(|(data, _)| data))
    }

    /// Appends a change to the queue of the [`Writer`], which fixes its place in the order.
    pub(super) fn submit(self: Arc<Self>, change: Change) -> Result<Submitted, RecipeError> {
        znode::path::validate(self.path()).map_err(RecipeError::invalid_path)?;
        let change = Arc::new(change);
        let response = self.send(&change, None)?;
        Ok(Submitted { change, response, cell: self })
    }

    /// Sends a call to the writer. `to_front` is the channel to the front of the writer's queue,
    /// while it waits for this call's proposal.
    fn send(
        &self,
        change: &Arc<Change>,
        to_front: Option<oneshot::Sender<Box<Call>>>,
    ) -> Result<oneshot::Receiver<Response>, RecipeError> {
        let (caller, response) = oneshot::channel();
        let call = Box::new(Call { change: Arc::downgrade(change), span: Span::current(), caller });

        // A new call goes to the back. So does a proposal that the writer no longer waits for.
        let for_back = match to_front {
            Some(front) => front.send(call).err(),
            None => Some(call),
        };
        if let Some(call) = for_back {
            self.writer().calls.send(call).map_err(|_| self.runtime_ended(Outcome::NotSent))?;
        }
        Ok(response)
    }

    fn writer(&self) -> &Writer {
        self.writer.get_or_init(|| Writer::start(&self.store))
    }

    fn runtime_ended(&self, outcome: Outcome) -> RecipeError {
        RecipeError::client(self.path(), Error::new(ErrorKind::Closed, "multi", outcome))
    }
}

impl PerSession<Cell> {
    /// Writes the data that the function of `change` returns, exactly once, and creates the node if
    /// it does not exist. Calls the function again if another client has changed the node first.
    ///
    /// If the function returns `None` or an error, the node is not changed. Such a result counts
    /// only for data that was up to date during this call.
    ///
    /// # Errors
    /// `InvalidPath`; `Client` with the client's own error; any error of the function; `Conflict`
    /// if other clients always write first. For a replacement, `Conflict` means that the data was
    /// written, but that the previous data is not known.
    ///
    /// # Cancel safety
    /// If the future is dropped, a write that has begun can still take effect.
    pub(super) async fn change(&self, change: Change) -> CallResult {
        self.call(change, |_| unreachable!("the task has the function")).await
    }

    /// Does the same as [`change`](Self::change), with a closure that runs in the caller.
    pub(super) async fn update(&self, decide: impl FnMut(Option<&[u8]>) -> Decision) -> CallResult {
        self.call(Change::Borrowed(None), decide).await
    }

    async fn call(
        &self,
        change: Change,
        decide: impl FnMut(Option<&[u8]>) -> Decision,
    ) -> CallResult {
        let changing = pin!(async {
            let mut submitted = self.in_order(|cell| ready(cell.submit(change))).await?;
            submitted.result(decide).await
        });
        RecipeSpan::begin("update", self.settings().path()).run(changing).await
    }
}

impl Submitted {
    /// Waits for the result of the change. Runs `decide` whenever the writer needs a proposal.
    pub(super) async fn result(
        &mut self,
        mut decide: impl FnMut(Option<&[u8]>) -> Decision,
    ) -> CallResult {
        let Self { change, response, cell } = self;
        loop {
            match (&mut *response).await.map_err(|_| cell.runtime_ended(Outcome::Unknown))? {
                Response::Done(result) => return result,
                Response::NeedsProposal { data, front, asked_at } => {
                    let poll_delay = cell.client().runtime().now() - asked_at;
                    // While the closure runs, the writer counts no caller as late.
                    let _run = cell.writer().closure_runs.begin();
                    let decision = decide(data.as_deref());

                    let proposal = Proposal { before: data, decision, poll_delay };
                    *change = Arc::new(Change::Borrowed(Some(proposal)));
                    *response = cell.send(change, front)?;
                }
            }
        }
    }
}

impl SessionState for Cell {
    type Error = RecipeError;

    fn client(&self) -> &Client {
        &self.store.client
    }

    fn path(&self) -> &str {
        &self.store.path
    }

    fn in_session(&self, client: &Client) -> Self {
        let client = self.store.client.in_session_of(client).without_deadline();
        let store = Store { client, path: Arc::clone(&self.store.path) };
        Self { store, writer: Arc::default() }
    }
}
