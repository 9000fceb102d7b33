//! `Participation`: the background task of a member of a partitioner. With a supervisor, the member
//! joins again in each new session.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;

use tokio::sync::oneshot;
use znode::{Client, ErrorKind};

use super::allocator::{Allocator, Member};
use super::state::SharedState;
use crate::error::RecipeError;
use crate::support::interruption::Interruption;
use crate::support::sessions::Sessions;

/// A member that has joined a partitioner. When this value is dropped, the member leaves in the
/// background.
#[derive(Debug)]
pub(super) struct Participation {
    member: Arc<Member>,
    interruption: Interruption<RecipeError>,
    allocator: Allocator,
    shared: EndOnDrop,
}

impl Participation {
    /// Creates the member in this session. If the session ends in the meantime, creates the member
    /// in the next session.
    ///
    /// # Errors
    /// A server's refusal, even if the member is supervised, because the caller has no handle yet
    /// that could report it.
    pub(super) async fn begin(
        member: Member,
        mut sessions: Sessions,
        shared: &Arc<SharedState>,
    ) -> Result<Self, RecipeError> {
        let member = Arc::new(member);
        let allocator = loop {
            match Allocator::join(&member, sessions.client(), shared).await {
                Ok(allocator) => break allocator,
                Err(error) => sessions.next_after(error).await?,
            }
        };
        let shared = EndOnDrop(Arc::clone(shared));
        Ok(Self { member, interruption: Interruption::new(sessions), allocator, shared })
    }

    /// Acquires and gives up parts until `leave` is sent, or until the member cannot join again
    /// after an error.
    pub(super) async fn run(self, leave: oneshot::Receiver<()>) -> Result<(), RecipeError> {
        let Self { member, mut interruption, mut allocator, shared: over } = self;
        let shared = &over.0;
        let mut leave = pin!(async move {
            if leave.await.is_err() {
                // The share was dropped, which also aborts this task.
                pending::<()>().await;
            }
        });
        loop {
            let error = tokio::select! {
                biased;
                () = &mut leave => {
                    shared.end(None);
                    return leave_party(&member, interruption.sessions(), Some(allocator)).await;
                }
                error = allocator.allocate() => error,
            };
            shared.interrupt();
            drop(allocator);
            let again = tokio::select! {
                biased;
                () = &mut leave => {
                    shared.end(None);
                    return leave_party(&member, interruption.sessions(), None).await;
                }
                again = rejoin(&member, &mut interruption, shared, error) => again,
            };
            match again {
                Ok(joined) => allocator = joined,
                Err(error) => {
                    shared.end(Some(error.clone()));
                    return Err(error);
                }
            }
        }
    }
}

/// Deletes the member's node, whichever session of the supervisor owns it. `allocator` is `None`
/// while the member is interrupted.
async fn leave_party(
    member: &Member,
    sessions: &Sessions,
    allocator: Option<Allocator>,
) -> Result<(), RecipeError> {
    // No other member has a node with this name.
    let delete = |client: Client| async move {
        match client.delete_guaranteed(&member.node).await {
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(()),
            deleted => deleted,
        }
    };
    let first = async {
        if let Some(allocator) = allocator {
            let Err(error) = allocator.leave().await else { return Ok(()) };
            if let Some(error) = error.client_error() {
                return Err(error.clone());
            }
        }
        delete(sessions.client().clone()).await
    };
    let left = sessions.clone().delete_in_time(first, delete).await;
    left.map_err(|error| RecipeError::client(&member.node, error))
}

/// Waits until another attempt makes sense, in this session or the next one, and creates the member
/// again.
///
/// # Errors
/// The reason why the member cannot join again.
async fn rejoin(
    member: &Arc<Member>,
    interruption: &mut Interruption<RecipeError>,
    shared: &Arc<SharedState>,
    mut error: RecipeError,
) -> Result<Allocator, RecipeError> {
    loop {
        interruption.end(error, |error| shared.report_interruption(&member.party, error)).await?;
        match Allocator::join(member, interruption.sessions().client(), shared).await {
            Ok(allocator) => {
                interruption.forget();
                tracing::info!(
                    session_id = %interruption.sessions().client().session_id(),
                    path = &*member.party,
                    "this member of a partitioner has joined again"
                );
                shared.report_resumption(interruption.sessions().generation());
                return Ok(allocator);
            }
            Err(next) => error = next,
        }
    }
}

/// Records, when it is dropped, that the member acquires no more parts.
#[derive(Debug)]
struct EndOnDrop(Arc<SharedState>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.end(None);
    }
}
