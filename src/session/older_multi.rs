//! Adapts a `multi` to servers that do not fully support `create2` in it.
//!
//! A server before 3.5 cannot decode such a `multi`: it refuses it, and keeps the connection. A
//! newer server does the same with a malformed `multi`. Only the reply to the older form shows
//! which case it is.
//!
//! Servers from 3.5 to 3.8.0 execute `create2` in a `multi` as `create`. Their reply has the `Stat`
//! of containers and of TTL nodes, but not of other new nodes.

use super::fallback::stat_of_new_node;
use super::output::Answer;
use crate::proto::multi::{MultiOp, MultiRequest, MultiResponse, MultiResult};
use crate::proto::replies::Create2Reply;
use crate::proto::{Decoder, JutePut, OpCode, SessionId};

/// Returns the older form of an encoded `multi`, with `create` in place of `create2`. Returns
/// `None` if it contains no `create2`, or an operation that has no older form.
pub(super) fn to_older_form(body: &[u8]) -> Option<Box<[u8]>> {
    let MultiRequest { mut ops } = Decoder::new(body).read().ok()?;

    let has_create2 = ops.iter().any(|op| op.op() == OpCode::Create2);
    let needs_newer_server =
        ops.iter().any(|op| matches!(op.op(), OpCode::CreateContainer | OpCode::CreateTtl));
    if !has_create2 || needs_newer_server {
        return None;
    }

    for op in &mut ops {
        if let MultiOp::Create(op_code, _) = op {
            *op_code = OpCode::Create;
        }
    }

    let mut older_body = Vec::with_capacity(body.len());
    older_body.put(&MultiRequest { ops });
    Some(older_body.into())
}

/// Returns whether an encoded `multi` is a result of [`to_older_form`].
pub(super) fn is_older_form(body: &[u8]) -> bool {
    let request = Decoder::new(body).read::<MultiRequest<'_>>();
    request.is_ok_and(|request| request.ops.iter().any(|op| op.op() == OpCode::Create))
}

/// Adds the `Stat` of each new node to the reply to a `multi`, where the server has sent none.
pub(super) fn with_stats(request: &[u8], response: Answer, session_id: SessionId) -> Answer {
    let Ok(MultiResponse { mut results }) = Decoder::new(&response.body).read() else {
        return response;
    };
    let lacks_stat = results.iter().any(|result| matches!(result, MultiResult::Create(_)));
    if !lacks_stat {
        return response;
    }

    let Ok(MultiRequest { ops }) = Decoder::new(request).read() else { return response };
    for (result, op) in results.iter_mut().zip(&ops) {
        if let MultiResult::Create(path) = &*result
            && let MultiOp::Create(_, create) = op
        {
            let stat = stat_of_new_node(create, response.zxid, session_id);
            *result = MultiResult::Create2(Create2Reply { path: path.clone(), stat });
        }
    }

    let mut body = Vec::new();
    body.put(&MultiResponse { results });
    Answer { body: body.into(), ..response }
}
