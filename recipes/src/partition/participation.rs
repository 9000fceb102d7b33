//! `Participation`: the background task of a member of a partitioner. With a supervisor, the member
//! joins again in each new session.

use std::sync::Arc;

use futures::FutureExt;
use tokio::sync::oneshot;
use znode::{Client, Error, ErrorKind};

use super::allocator::{Allocator, MemberConfig};
use super::state::SharedState;
use crate::error::RecipeError;
use crate::support::interruption::Interruption;
use crate::support::sessions::Sessions;

/// A member that has joined a partitioner. When this value is dropped, the member leaves in the
/// background.
#[derive(Debug)]
pub(super) struct Participation {
    member: Arc<MemberConfig>,
    interruption: Interruption<RecipeError>,
    allocator: Allocator,
    end_on_drop: EndOnDrop,
}

impl Participation {
    /// Creates the member in this session. If the session ends in the meantime, creates the member
    /// in the next session.
    ///
    /// # Errors
    /// A server's refusal, even if the member is supervised, because the caller has no handle yet
    /// that could report it.
    pub(super) async fn join(
        member: MemberConfig,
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

        let end_on_drop = EndOnDrop(Arc::clone(shared));
        Ok(Self { member, interruption: Interruption::new(sessions), allocator, end_on_drop })
    }

    /// Acquires and gives up parts until the share asks the member to leave, or until the member
    /// cannot rejoin after an error.
    pub(super) async fn run(self, leave_rx: oneshot::Receiver<()>) -> Result<(), RecipeError> {
        let Self { member, mut interruption, mut allocator, end_on_drop } = self;
        let shared = &end_on_drop.0;
        // An error means that the share was dropped, which also aborts this task.
        let mut leave_requested = leave_rx.fuse();

        loop {
            let error = tokio::select! {
                biased;
                Ok(()) = &mut leave_requested => {
                    shared.end(None);
                    return leave_party(&member, interruption.sessions(), Some(allocator)).await;
                }
                error = allocator.allocate() => error,
            };

            // Recall all parts. Dropping the allocator then stops the waits for locks, and deletes
            // the member's node in the background.
            shared.interrupt();
            drop(allocator);
            drop(shared.take_signature());

            let rejoined = tokio::select! {
                biased;
                Ok(()) = &mut leave_requested => {
                    shared.end(None);
                    return leave_party(&member, interruption.sessions(), None).await;
                }
                rejoined = rejoin(&member, &mut interruption, shared, error) => rejoined,
            };
            match rejoined {
                Ok(new_allocator) => allocator = new_allocator,
                Err(error) => {
                    log_failure(&member, interruption.sessions(), &error);
                    shared.end(Some(error.clone()));
                    return Err(error);
                }
            }
        }
    }
}

/// Logs why a member has ended, because its application may only look at the parts that it holds.
/// If the session has ended, the client has already logged that.
fn log_failure(member: &MemberConfig, sessions: &Sessions, error: &RecipeError) {
    if !error.is_session_over() {
        tracing::warn!(
            session_id = %sessions.client().session_id(),
            path = &*member.party,
            %error,
            "this member of a partitioner has ended, and gets no more parts"
        );
    }
}

/// Deletes the member's node, whichever session of the supervisor owns it. `allocator` is `None`
/// while the member is interrupted.
async fn leave_party(
    member: &MemberConfig,
    sessions: &Sessions,
    allocator: Option<Allocator>,
) -> Result<(), RecipeError> {
    let first_attempt = async {
        if let Some(allocator) = allocator {
            let Err(error) = allocator.leave().await else { return Ok(()) };
            // `delete_in_time` needs the client's error to see whether the session has ended.
            if let Some(error) = error.client_error() {
                return Err(error.clone());
            }
        }
        // No task maintains the node any more, so none will delete it.
        delete_member_node(sessions.client().clone(), member).await
    };

    sessions
        .clone()
        .delete_in_time(first_attempt, |client| delete_member_node(client, member))
        .await
        .map_err(|error| RecipeError::client(&member.node, error))
}

/// Deletes the member's node if it exists. Its owner need not be checked, because no other member
/// has a node with this name.
async fn delete_member_node(client: Client, member: &MemberConfig) -> Result<(), Error> {
    match client.delete_guaranteed(&member.node).await {
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(()),
        result => result,
    }
}

/// Waits until another attempt makes sense, in this session or the next one, and creates the member
/// again.
///
/// # Errors
/// The reason why the member cannot join again.
async fn rejoin(
    member: &Arc<MemberConfig>,
    interruption: &mut Interruption<RecipeError>,
    shared: &Arc<SharedState>,
    mut error: RecipeError,
) -> Result<Allocator, RecipeError> {
    loop {
        interruption
            .recover(error, |error| shared.report_interruption(&member.party, error))
            .await?;

        match Allocator::join(member, interruption.sessions().client(), shared).await {
            Ok(allocator) => {
                interruption.reset();
                tracing::info!(
                    session_id = %interruption.sessions().client().session_id(),
                    path = &*member.party,
                    "this member of a partitioner has joined again"
                );
                shared.report_resumption(interruption.sessions().generation());
                return Ok(allocator);
            }
            Err(next_error) => error = next_error,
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
