//! The ZooKeeper versions whose operations the server can be limited to.

use znode::__private::proto::multi::{MultiOp, MultiRequest};
use znode::proto::OpCode;

/// A version of ZooKeeper, for [`InstanceSpec::answer_as`](crate::InstanceSpec::answer_as).
/// Versions differ in the operations that they support.
///
/// If the version does not support an operation, the server replies with `Unimplemented` and closes
/// the connection. If a transaction contains such an operation, the server refuses the whole
/// transaction with `MarshallingError`. With 3.5 and 3.6, the results of a transaction contain the
/// metadata of new nodes only for containers and for nodes with a time to live.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[non_exhaustive]
pub enum ServerVersion {
    /// ZooKeeper 3.4. The operations `create2` (a create that returns a `Stat`), `removeWatches`
    /// and `reconfig`, containers, and nodes with a time to live are not supported.
    V3_4,
    /// ZooKeeper 3.5. Persistent watches, `multiRead`, and the operations that list ephemeral nodes
    /// and count descendants are not supported.
    V3_5,
    /// ZooKeeper 3.6. All operations except `whoAmI` are supported.
    V3_6,
    /// ZooKeeper 3.9. All operations are supported.
    #[default]
    V3_9,
}

impl ServerVersion {
    /// Returns whether the version supports an operation as a request of its own, not as a part of
    /// a transaction.
    pub(crate) fn knows(self, op: OpCode) -> bool {
        self >= since(op)
    }

    /// Returns a transaction as the version executes it: older ones take `create2` for `create`.
    pub(crate) fn as_executed(self, mut request: MultiRequest<'_>) -> MultiRequest<'_> {
        if self < Self::V3_9 {
            for op in &mut request.ops {
                if let MultiOp::Create(code @ OpCode::Create2, _) = op {
                    *code = OpCode::Create;
                }
            }
        }
        request
    }
}

/// Returns the oldest version that supports an operation.
fn since(op: OpCode) -> ServerVersion {
    match op {
        OpCode::Create2
        | OpCode::Reconfig
        | OpCode::CheckWatches
        | OpCode::RemoveWatches
        | OpCode::CreateContainer
        | OpCode::DeleteContainer
        | OpCode::CreateTtl => ServerVersion::V3_5,
        OpCode::MultiRead
        | OpCode::SetWatches2
        | OpCode::GetEphemerals
        | OpCode::GetAllChildrenNumber
        | OpCode::AddWatch => ServerVersion::V3_6,
        OpCode::WhoAmI => ServerVersion::V3_9,
        _ => ServerVersion::V3_4,
    }
}
