//! Where the replies of Apache's server to a pipeline depend on timing, and what is compared there.
//!
//! Our server always gets a whole pipeline in one write, and its frames are compared in the order
//! in which they arrive. For Apache's server, the comparison chooses one of its possible results:
//! the one in which each request takes effect after the previous one.
//!
//! | Apache's server | the comparison |
//! |---|---|
//! | answers `auth` and `sasl` as soon as it has read them | moves such a reply behind the reply to the previous request |
//! | applies a new identity to earlier `whoAmI` requests, and to the events of earlier requests | waits before an `auth` whose credentials are new to the connection |
//! | checks writes with the old list until a `setACL` is applied | waits before the first write behind a `setACL` |
//! | does not roll back a `multi` that fails at a null in an ACL, until that failure is applied | waits before the first write behind a `multi` with such a null |
//! | drops replies when it closes the connection for a refused `auth` or an unknown operation | waits before that request |
//! | deletes the ephemeral nodes of a session in any order | sorts the events of that transaction, for both servers |
//!
//! These requests are not sent in pipelines:
//!
//! - Requests behind `closeSession`. Apache's server answers none, but a write may take a zxid.
//! - Quotas. Apache's server checks a write against the usage before the pending writes.
//! - In an ensemble, writes that cannot be decoded. Apache's leader proposes them with the zxid of
//!   the previous transaction.

use std::collections::BTreeSet;

use znode::__private::proto::multi::{MultiOp, MultiRequest};
use znode::__private::proto::{Decoder, OpCode};

use super::plan::{End, Pipeline, Request};

/// The bodies of the `auth` requests that a connection has sent.
pub(crate) type Credentials = BTreeSet<Vec<u8>>;

/// Splits a pipeline for Apache's server, which gets each part when it has answered the previous
/// one.
pub(crate) fn parts<'a>(pipeline: &'a Pipeline, sent: &mut Credentials) -> Vec<&'a [Request]> {
    let requests = &pipeline.requests;
    let mut parts = Vec::new();
    let mut start = 0;
    for (at, request) in requests.iter().enumerate() {
        let is_new_identity = request.is(OpCode::Auth) && sent.insert(request.body.clone());
        let must_wait = request.is_write() && requests[start..at].iter().any(misleads_later_writes);
        let is_refused = pipeline.end == End::Refusal && at + 1 == requests.len();
        if at > start && (is_new_identity || must_wait || is_refused) {
            parts.push(&requests[start..at]);
            start = at;
        }
    }
    parts.push(&requests[start..]);
    parts
}

/// Returns whether Apache's server checks later writes against a wrong state while this request is
/// pending.
fn misleads_later_writes(request: &Request) -> bool {
    if !request.is(OpCode::Multi) {
        return request.is(OpCode::SetAcl);
    }

    let multi = Decoder::new(&request.body).read::<MultiRequest<'_>>();
    multi.is_ok_and(|multi| multi.ops.iter().any(has_null_in_acl))
}

fn has_null_in_acl(op: &MultiOp<'_>) -> bool {
    let acl = match op {
        MultiOp::Create(_, create) => &create.acl,
        MultiOp::CreateTtl(create) => &create.acl,
        _ => return false,
    };
    acl.iter().flatten().any(|entry| entry.id.scheme.is_none() || entry.id.id.is_none())
}

/// Returns whether Apache's server may answer this operation before earlier requests.
pub(crate) fn overtakes(op: i32) -> bool {
    op == OpCode::Auth.code() || op == OpCode::Sasl.code()
}

/// Sorts the events of the transaction `zxid`, which has ended a session.
pub(crate) fn sort_deletions(lines: &mut [String], zxid: &str) {
    let end = format!(" zxid {zxid} error 0");
    let is_deletion = |line: &String| line.contains(" event ") && line.ends_with(&end);
    for events in lines.chunk_by_mut(|one, next| is_deletion(one) && is_deletion(next)) {
        events.sort();
    }
}
