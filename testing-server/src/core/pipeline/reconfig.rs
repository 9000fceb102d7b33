//! Prepares changes of the ensemble's configuration.

use std::fmt::Display;

use znode::__private::proto::requests::ReconfigRequest;
use znode::__private::proto::{ErrorCode, SessionId, Xid, Zxid};
use znode::Moment;

use super::sequence::Sequencer;
use super::txn::Change;
use crate::core::auth::Identity;
use crate::core::log_limit::{Admitted, LogTopic, shortened};
use crate::core::outbox::Outbox;
use crate::core::role::Route;
use crate::core::{Replica, ServerCore};

impl ServerCore {
    /// Proposes a reconfiguration for a test, without a client and without a permission check.
    ///
    /// # Errors
    /// The same as for a client's request, except for the permission. `NewConfigNoQuorum` if this
    /// server is not the leader.
    pub(crate) fn reconfigure(
        &mut self,
        now: Moment,
        request: &ReconfigRequest<'_>,
        out: &mut Outbox,
    ) -> Result<Zxid, ErrorCode> {
        self.replica.now = now;
        let Route::Sequence(mut sequencer) = self.route() else {
            return Err(ErrorCode::NewConfigNoQuorum);
        };

        let zxid = sequencer.replica.next_zxid();
        let change = match sequencer.prepare_reconfig(SessionId::NONE, zxid, None, request) {
            Ok(change) => change,
            // No client waits for the error, so it needs no transaction.
            Err(error) => {
                sequencer.replica.release_zxid();
                return Err(error);
            }
        };

        let txn = sequencer.transaction(zxid, SessionId::NONE, change);
        let outcome = sequencer.append(None, Xid(0), txn, out);
        self.step_down_if_exhausted(outcome, out);
        Ok(zxid)
    }
}

impl Sequencer<'_> {
    /// Prepares `reconfig`. Without `identities`, no permission is needed.
    ///
    /// # Errors
    /// The errors are checked in this order: reconfiguration is disabled, the server is standalone,
    /// the leader refuses the new configuration, the client has no permission.
    pub(super) fn prepare_reconfig(
        &mut self,
        session: SessionId,
        zxid: Zxid,
        identities: Option<&[Identity]>,
        request: &ReconfigRequest<'_>,
    ) -> Result<Change, ErrorCode> {
        if !self.replica.settings.rules.reconfig_enabled {
            return Err(ErrorCode::ReconfigDisabled);
        }

        let proposer = self.proposer.as_ref().ok_or(ErrorCode::Unimplemented)?;
        let config = proposer.next_config(self.replica, session, zxid, request)?;

        let mut preparer = self.preparer(session, zxid, identities.unwrap_or_default());
        preparer.reconfig(config, identities.is_some())
    }
}

impl Replica {
    /// Logs why the leader has refused a reconfiguration.
    pub(crate) fn log_refused_reconfig(&mut self, session: SessionId, error: &dyn Display) {
        if let Some(Admitted { suppressed }) = self.admit_log(LogTopic::Writes) {
            let error = error.to_string();
            tracing::warn!(
                session_id = %session,
                error = &*shortened(&error),
                similar_lines_omitted = suppressed,
                "reconfiguration refused"
            );
        }
    }
}
