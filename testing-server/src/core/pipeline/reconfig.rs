//! Prepares changes of the ensemble's configuration.

use std::fmt::Display;

use znode::Moment;
use znode::proto::requests::ReconfigRequest;
use znode::proto::{ErrorCode, SessionId, Xid, Zxid};

use super::txn::{Change, Txn};
use crate::core::auth::Identity;
use crate::core::log_limit::{Admitted, LogTopic, shortened};
use crate::core::outbox::Outbox;
use crate::core::{Replica, ServerCore};
use crate::ensemble::quorum::QuorumConfig;

impl ServerCore {
    /// Prepares `reconfig`.
    ///
    /// # Errors
    /// The errors are checked in this order: reconfiguration is disabled, the server is standalone,
    /// another reconfiguration is in progress, the client expects another version of the
    /// configuration, the requested change is invalid, there are too few voters, too few voters
    /// follow this leader, the client has no permission.
    pub(super) fn prepare_reconfig(
        &mut self,
        session: SessionId,
        zxid: Zxid,
        identities: &[Identity],
        request: &ReconfigRequest<'_>,
    ) -> Result<Change, ErrorCode> {
        let config = self.next_config(session, zxid, request)?;
        self.preparer(session, zxid, identities).reconfig(config, true)
    }

    /// Proposes a reconfiguration for a test, without a client and without a permission check. Only
    /// a leader can do this.
    ///
    /// # Errors
    /// The same as for a client's request, except for the permission.
    pub(crate) fn reconfigure(
        &mut self,
        now: Moment,
        request: &ReconfigRequest<'_>,
        out: &mut Outbox,
    ) -> Result<Zxid, ErrorCode> {
        self.replica.now = now;
        let zxid = self.replica.next_zxid();
        let decided = self
            .next_config(SessionId::NONE, zxid, request)
            .and_then(|config| self.preparer(SessionId::NONE, zxid, &[]).reconfig(config, false));
        let change = decided.inspect_err(|_| self.replica.take_back_zxid())?;
        let (time_ms, session) = (self.replica.wall_ms(now), SessionId::NONE);
        let txn = Txn { zxid, time_ms, session, change, digest: None };
        self.append(None, Xid(0), txn, out);
        Ok(zxid)
    }

    fn next_config(
        &mut self,
        session: SessionId,
        zxid: Zxid,
        request: &ReconfigRequest<'_>,
    ) -> Result<QuorumConfig, ErrorCode> {
        if !self.replica.settings.rules.reconfig_enabled {
            return Err(ErrorCode::ReconfigDisabled);
        }
        let peer = self.peer.as_deref().ok_or(ErrorCode::Unimplemented)?;
        if peer.state.reconfig_under_way().is_some() {
            return Err(ErrorCode::ReconfigInProgress);
        }
        let now = &peer.state.quorums.committed;
        if request.current_config_id != -1 && request.current_config_id != now.version.0 {
            return Err(ErrorCode::BadVersion);
        }
        match now.changed(request, zxid, self.replica.settings.standalone_enabled) {
            Ok(next) if self.is_quorum_synced(&next) => Ok(next),
            Ok(_) => {
                let error = "too few voting servers of the new configuration are running and \
                             synchronized with this leader";
                self.replica.log_refusal(session, &error);
                Err(ErrorCode::NewConfigNoQuorum)
            }
            Err(error) => {
                self.replica.log_refusal(session, &error);
                Err(error.code())
            }
        }
    }
}

impl Replica {
    fn log_refusal(&mut self, session: SessionId, error: &dyn Display) {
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
