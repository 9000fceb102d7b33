//! Prepares several writes as one transaction, in which either all operations succeed or none has
//! an effect.

use znode::__private::proto::multi::{MultiOp, MultiRequest};
use znode::__private::proto::requests::{CreateRequest, CreateTtlRequest};
use znode::__private::proto::{Decoder, ErrorCode, MultiHeader, OpCode};

use super::{Mode, ModeKind, OwnerKind, Preparer};
use crate::core::pipeline::txn::Change;

impl Preparer<'_> {
    /// Prepares `multi`.
    ///
    /// # Errors
    /// [`ErrorCode::MarshallingError`] if the whole request is invalid. If an operation fails, the
    /// result is not an error but a transaction without effects.
    pub(in crate::core::pipeline) fn multi(
        &mut self,
        request: &MultiRequest<'_>,
    ) -> Result<Change, ErrorCode> {
        let ops: Vec<_> = request.ops.iter().map(classify).collect();
        let mark = self.outstanding.mark();

        let mut changes = Vec::with_capacity(ops.len());
        for (index, op) in ops.iter().enumerate() {
            let error = match self.prepare_op(op) {
                Ok(change) => {
                    changes.push(change);
                    continue;
                }
                Err(error) => error,
            };

            // Undo what the earlier operations have prepared.
            for change in changes {
                change.discard(&mut self.tree.acls);
            }
            self.outstanding.roll_back(&mut self.tree.acls, mark);

            // Outside a multi, a request with a null in an ACL cannot be decoded. The same applies
            // to a whole multi that contains such an ACL.
            if error == ErrorCode::MarshallingError {
                return Err(error);
            }
            return Ok(Change::FailedMulti(results(ops.len(), index, error)));
        }
        Ok(Change::Multi(changes))
    }

    fn prepare_op(&mut self, op: &ClassifiedOp<'_, '_>) -> Result<Change, ErrorCode> {
        match op {
            ClassifiedOp::Create(op, request) => self.create(*op, request),
            ClassifiedOp::PlainCreate(request) => {
                let mode = Mode::of(request.flags).ok_or(ErrorCode::BadArguments)?;
                let (op, owner) = match mode.kind {
                    ModeKind::Container => (OpCode::CreateContainer, OwnerKind::Container),
                    ModeKind::Ephemeral => (OpCode::Create, OwnerKind::Session(self.session)),
                    _ => (OpCode::Create, OwnerKind::Nobody),
                };
                let acl = request.acl.as_deref();
                self.create_node(op, &request.path, request.data, acl, mode, owner)
            }
            ClassifiedOp::CreateTtl(request) => self.create_ttl(request),
            ClassifiedOp::Other(MultiOp::Delete(request)) => self.delete(request),
            ClassifiedOp::Other(MultiOp::SetData(request)) => self.set_data(request),
            ClassifiedOp::Other(MultiOp::Check(request)) => self.check(request),
            ClassifiedOp::Other(_) => Err(ErrorCode::MarshallingError),
        }
    }
}

/// The reason why a multi cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::core::pipeline) enum InvalidMulti {
    /// A record is invalid. The refused multi gets a zxid, unlike other writes that cannot be
    /// decoded.
    Record,
    /// A create has no ACL. Like Apache's server, this server refuses the multi
    /// before it assigns a zxid.
    NullAcl,
}

/// Decodes a multi. As in Apache ZooKeeper, the first invalid operation determines the error.
pub(in crate::core::pipeline) fn read_multi<'a>(
    from: &mut Decoder<'a>,
) -> Result<MultiRequest<'a>, InvalidMulti> {
    let mut ops = Vec::new();
    let mut has_reads = false;
    loop {
        let header: MultiHeader = from.read().map_err(|_| InvalidMulti::Record)?;
        if header.done {
            // Reads belong in a `multiRead`.
            return if has_reads { Err(InvalidMulti::Record) } else { Ok(MultiRequest { ops }) };
        }

        let op = MultiOp::read(header.op, from).map_err(|_| InvalidMulti::Record)?;
        if let MultiOp::Create(_, request) = &op {
            let mode = Mode::of(request.flags).ok_or(InvalidMulti::Record)?;
            if request.acl.is_none() {
                return Err(InvalidMulti::NullAcl);
            }
            // The flags make this a `createTTL`, but the record has no time to live.
            if mode.kind == ModeKind::Ttl {
                return Err(InvalidMulti::Record);
            }
        }

        // Apache's server notices a mixture of reads and writes only after it has checked the first
        // operation of the other kind.
        let is_read = matches!(op, MultiOp::GetData(_) | MultiOp::GetChildren(_));
        if !ops.is_empty() && is_read != has_reads {
            return Err(InvalidMulti::Record);
        }
        has_reads = is_read;
        ops.push(op);
    }
}

/// An operation of a multi. Create operations are distinguished by their flags.
enum ClassifiedOp<'r, 'a> {
    Create(OpCode, &'r CreateRequest<'a>),
    /// A `createTTL` with a mode that does not support a time to live.
    PlainCreate(&'r CreateTtlRequest<'a>),
    CreateTtl(&'r CreateTtlRequest<'a>),
    Other(&'r MultiOp<'a>),
}

/// Determines which kind of create an operation is. In a multi, this depends on the flags of the
/// operation and not on its operation code.
fn classify<'r, 'a>(op: &'r MultiOp<'a>) -> ClassifiedOp<'r, 'a> {
    let kind = |flags| Mode::of(flags).map(|mode| mode.kind);
    match op {
        MultiOp::Create(_, request) if kind(request.flags) == Some(ModeKind::Container) => {
            ClassifiedOp::Create(OpCode::CreateContainer, request)
        }
        MultiOp::Create(op, request) => ClassifiedOp::Create(*op, request),
        MultiOp::CreateTtl(request) if kind(request.flags) == Some(ModeKind::Ttl) => {
            ClassifiedOp::CreateTtl(request)
        }
        MultiOp::CreateTtl(request) => ClassifiedOp::PlainCreate(request),
        other => ClassifiedOp::Other(other),
    }
}

/// Returns one error code for each operation of a failed multi: `Ok` before the failed operation,
/// `error` for the failed operation at index `at`, and `RuntimeInconsistency` after it.
fn results(len: usize, at: usize, error: ErrorCode) -> Vec<ErrorCode> {
    let mut results = vec![ErrorCode::Ok; at];
    results.push(error);
    results.resize(len, ErrorCode::RuntimeInconsistency);
    results
}
