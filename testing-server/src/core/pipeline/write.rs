//! Starts a write: decodes and prepares it, or forwards it to the leader.

use std::sync::Arc;

use znode::__private::proto::requests::{
    CreateRequest, CreateTtlRequest, DeleteRequest, ReconfigRequest, SetAclRequest, SetDataRequest,
};
use znode::__private::proto::{DecodeError, Decoder, ErrorCode, OpCode, SessionId, Xid, Zxid};

use super::prepare::{InvalidMulti, read_multi};
use super::queue::Work;
use super::sequence::{EpochExhausted, Sequencer};
use super::txn::Change;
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
                match sequencer.write(to, session, &identities, op, from, out) {
                    Ok(work) => Some(work),
                    // The leader steps down, which closes the connection.
                    Err(exhausted) => {
                        self.step_down_if_exhausted(Err(exhausted), out);
                        None
                    }
                }
            }
            Route::Forward(learner) => {
                // The leader would not reply to a request that it cannot decode.
                if let Err(Unprepared::Unreadable) = check_decodable(op, from.clone()) {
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

        let txn = self.transaction(zxid, session, change);
        self.append(Some(to), to.xid, txn, out)?;
        Ok(Work::Commit)
    }

    /// Makes a transaction of a write that a client has sent to a learner.
    pub(crate) fn write_forwarded(
        &mut self,
        session: SessionId,
        cxid: Xid,
        identities: &[Identity],
        op: OpCode,
        from: Decoder<'_>,
        out: &mut Outbox,
    ) -> Result<(), EpochExhausted> {
        let zxid = self.replica.next_zxid();
        let change = match self.prepare(session, zxid, identities, op, from) {
            Ok(change) => change,
            Err(Unprepared::Refused(error)) => Change::Error(error),
            // The learner waits for a transaction in any case.
            Err(Unprepared::Unreadable) => Change::Error(ErrorCode::MarshallingError),
        };

        let txn = self.transaction(zxid, session, change);
        self.append(None, cxid, txn, out)
    }

    /// Makes the transaction that refuses a write which a client has sent to a learner.
    pub(crate) fn refuse_forwarded(
        &mut self,
        session: SessionId,
        cxid: Xid,
        error: ErrorCode,
        out: &mut Outbox,
    ) -> Result<(), EpochExhausted> {
        let zxid = self.replica.next_zxid();
        let txn = self.transaction(zxid, session, Change::Error(error));
        self.append(None, cxid, txn, out)
    }

    /// Decodes a write, and checks it against the tree and the pending transactions.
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
                // The emulated version of ZooKeeper could not decode an operation that it lacks.
                Ok(request) if !request.ops.iter().all(|op| version.knows(op.op())) => {
                    Err(ErrorCode::MarshallingError)
                }
                Ok(request) => preparer.multi(&version.as_executed(request)),
                Err(InvalidMulti::NullAcl) => return Err(Unprepared::Unreadable),
                Err(InvalidMulti::Record) => Err(ErrorCode::MarshallingError),
            },
            _ => Err(ErrorCode::Unimplemented),
        };
        Ok(change?)
    }
}

/// Checks that the record of a write can be decoded.
fn check_decodable(op: OpCode, mut from: Decoder<'_>) -> Result<(), Unprepared> {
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
            if let Err(InvalidMulti::NullAcl) = read_multi(&mut from) {
                return Err(Unprepared::Unreadable);
            }
        }
        _ => {}
    }
    Ok(())
}
