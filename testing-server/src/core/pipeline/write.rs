//! Starts a write: decodes and prepares it, or forwards it to the leader.

use std::sync::Arc;

use znode::proto::requests::{
    CreateRequest, CreateTtlRequest, DeleteRequest, ReconfigRequest, SetAclRequest, SetDataRequest,
};
use znode::proto::{DecodeError, Decoder, ErrorCode, OpCode, SessionId, Zxid};

use super::prepare::{Fault, read_multi};
use super::queue::Work;
use super::sequence::{EpochExhausted, Sequencer};
use super::txn::{Change, Txn};
use crate::core::ServerCore;
use crate::core::auth::Identity;
use crate::core::outbox::{Outbox, ReplyTo};
use crate::core::refusal::Refusal;
use crate::core::role::Route;
use crate::core::session::SessionSlot;

/// The reason why a write does not result in a transaction with changes.
enum Unprepared {
    /// The request cannot be decoded. It gets no zxid, as in Apache ZooKeeper.
    Unreadable,
    /// The write was refused with this error. It has a zxid, like a successful write.
    Refused(ErrorCode),
}

impl From<DecodeError> for Unprepared {
    fn from(error: DecodeError) -> Self {
        match error {
            // Apache decodes a null without an error and assigns a zxid, and the request fails
            // afterwards.
            DecodeError::UnexpectedNull(_) => Self::Refused(ErrorCode::MarshallingError),
            _ => Self::Unreadable,
        }
    }
}

impl From<ErrorCode> for Unprepared {
    fn from(error: ErrorCode) -> Self {
        Self::Refused(error)
    }
}

impl ServerCore {
    /// Starts a write of a client of this server, and returns what is left to do for it. Returns
    /// `None` if the connection has closed.
    pub(super) fn start_write(
        &mut self,
        to: ReplyTo,
        slot: SessionSlot,
        op: OpCode,
        from: Decoder<'_>,
        out: &mut Outbox,
    ) -> Option<Work> {
        if !self.upgrade(to.conn, slot, op, &from, out) {
            return Some(Work::Refuse(ErrorCode::EphemeralOnLocalSession));
        }
        let identities = Arc::clone(&self.replica.connections.get(to.conn)?.identities);
        let session = self.replica.sessions.get(slot)?.id;
        match self.route() {
            Route::Sequence(mut sequencer) => {
                let outcome = sequencer.write(to, session, &identities, op, from, out);
                outcome.map_err(|exhausted| self.step_down_if_exhausted(Err(exhausted), out)).ok()
            }
            Route::Forward(learner) => {
                // The leader would not reply to a request that it cannot decode.
                if let Err(Unprepared::Unreadable) = readable(op, from.clone()) {
                    return Some(Work::Refuse(ErrorCode::MarshallingError));
                }
                learner.forward(session, to.xid, op, from.rest(), &identities, out);
                Some(Work::Commit)
            }
            Route::NoLeader => {
                self.replica.refuse(to.conn, Refusal::NO_QUORUM, out);
                None
            }
        }
    }
}

impl Sequencer<'_> {
    /// Makes a transaction of a write of a client of this server, and returns what is left to do
    /// for the request.
    fn write(
        &mut self,
        to: ReplyTo,
        session: SessionId,
        identities: &[Identity],
        op: OpCode,
        from: Decoder<'_>,
        out: &mut Outbox,
    ) -> Result<Work, EpochExhausted> {
        let zxid = self.replica.next_zxid();
        let change = match self.prepare(session, zxid, identities, op, from) {
            Ok(change) => change,
            Err(Unprepared::Refused(error)) => Change::Error(error),
            Err(Unprepared::Unreadable) => {
                self.replica.release_zxid();
                return Ok(Work::Refuse(ErrorCode::MarshallingError));
            }
        };
        let time_ms = self.replica.wall_ms(self.replica.now);
        self.append(Some(to), to.xid, Txn { zxid, time_ms, session, change, digest: None }, out)?;
        Ok(Work::Commit)
    }

    /// Prepares a write that a client has sent to another server. Returns its changes, or an error
    /// as a change without effects.
    pub(crate) fn prepare_forwarded(
        &mut self,
        session: SessionId,
        zxid: Zxid,
        identities: &[Identity],
        op: OpCode,
        from: Decoder<'_>,
    ) -> Change {
        match self.prepare(session, zxid, identities, op, from) {
            Ok(change) => change,
            Err(Unprepared::Refused(error)) => Change::Error(error),
            Err(Unprepared::Unreadable) => Change::Error(ErrorCode::MarshallingError),
        }
    }

    fn prepare(
        &mut self,
        session: SessionId,
        zxid: Zxid,
        identities: &[Identity],
        op: OpCode,
        mut from: Decoder<'_>,
    ) -> Result<Change, Unprepared> {
        if op == OpCode::Reconfig {
            let request = from.read::<ReconfigRequest<'_>>()?;
            return Ok(self.prepare_reconfig(session, zxid, Some(identities), &request)?);
        }
        let version = self.replica.settings.rules.server_version;
        let mut preparer = self.preparer(session, zxid, identities);
        let change = match op {
            OpCode::Create | OpCode::Create2 | OpCode::CreateContainer => {
                preparer.create(op, &from.read::<CreateRequest<'_>>()?)
            }
            OpCode::CreateTtl => preparer.create_ttl(&from.read::<CreateTtlRequest<'_>>()?),
            OpCode::Delete => preparer.delete(&from.read::<DeleteRequest<'_>>()?),
            OpCode::SetData => preparer.set_data(&from.read::<SetDataRequest<'_>>()?),
            OpCode::SetAcl => preparer.set_acl(&from.read::<SetAclRequest<'_>>()?),
            OpCode::Multi => match read_multi(&mut from) {
                Ok(request) if !request.ops.iter().all(|op| version.knows(op.op())) => {
                    Err(ErrorCode::MarshallingError)
                }
                Ok(request) => preparer.multi(&version.as_executed(request)),
                Err(Fault::NullAcl) => return Err(Unprepared::Unreadable),
                Err(Fault::Nonsense) => Err(ErrorCode::MarshallingError),
            },
            _ => Err(ErrorCode::Unimplemented),
        };
        Ok(change?)
    }
}

/// Checks that the record of a write can be decoded.
fn readable(op: OpCode, mut from: Decoder<'_>) -> Result<(), Unprepared> {
    match op {
        OpCode::Create | OpCode::Create2 | OpCode::CreateContainer => {
            from.read::<CreateRequest<'_>>()?;
        }
        OpCode::CreateTtl => drop(from.read::<CreateTtlRequest<'_>>()?),
        OpCode::Delete => drop(from.read::<DeleteRequest<'_>>()?),
        OpCode::SetData => drop(from.read::<SetDataRequest<'_>>()?),
        OpCode::SetAcl => drop(from.read::<SetAclRequest<'_>>()?),
        OpCode::Reconfig => drop(from.read::<ReconfigRequest<'_>>()?),
        OpCode::Multi => {
            if let Err(Fault::NullAcl) = read_multi(&mut from) {
                return Err(Unprepared::Unreadable);
            }
        }
        _ => {}
    }
    Ok(())
}
