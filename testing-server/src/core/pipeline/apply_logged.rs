//! Applies transactions from the leader, which a learner reads from its log.
//!
//! A learner does not check transactions itself. It applies them in the leader's order to the same
//! tree, so they always succeed. There is one exception: if Apache's leader has written a snapshot
//! while it applied transactions, the snapshot may already contain some effects of a transaction.
//! This module then applies the remaining effects, and does not notify watchers.

use znode::__private::proto::multi::MultiResult;
use znode::__private::proto::{
    DecodeError, Encode, ErrorCode, JutePut, MultiHeader, OpCode, SessionId, Zxid,
};

use super::apply::{Applier, Outcome, put_body};
use crate::core::Replica;
use crate::core::injected_bugs::InjectedBug;
use crate::core::log::record::{Body, Logged};
use crate::core::outbox::{Outbox, ReplyTo};
use crate::core::tree::node::Image;
use crate::core::tree::{NewNode, parent};

impl Replica {
    /// Decodes the log record of a committed transaction, applies it, and replies to the request
    /// that waited for it. Returns the session that the transaction has opened, if any.
    pub(crate) fn apply_logged(
        &mut self,
        zxid: Zxid,
        bytes: &[u8],
        injected: InjectedBug,
        out: &mut Outbox,
    ) -> Option<SessionId> {
        let logged = match Logged::read(bytes) {
            Ok(logged) => logged,
            Err(error) => {
                out.halt(undecodable(zxid, &error));
                return None;
            }
        };
        let header = logged.header;

        // The requests before this write must not see it, so they get their replies first.
        let to = self.request_of(&logged);
        let write = to.and_then(|to| self.take_write(to.conn, injected, out));

        self.last_processed = zxid;
        self.applied_count += 1;
        match &logged.body {
            Body::CreateSession(timeout_ms) => {
                self.restore_session(header.session, *timeout_ms);
                if let Some(slot) = self.sessions.find(header.session)
                    && let Some(to) = to
                {
                    self.sessions.touch(self.now, slot);
                    self.send_connect_response(to.conn, Some(slot), out);
                }
            }
            Body::CloseSession(logged_paths) => {
                let paths = self.ephemerals_to_delete(header.session, logged_paths);
                self.applier(zxid, header.time_ms, out).close_session(&paths);
                if let Some(to) = to {
                    out.reply(to, zxid, ErrorCode::Ok);
                }
                self.session_closed(header.session, to, out);
            }
            _ => self.apply_logged_write(zxid, &logged, to, out),
        }

        let expected_digest = logged.digest.map(|logged| logged.digest.cast_unsigned());
        self.digest_applied(zxid, expected_digest);

        if let Some(to) = to
            && let Some(write) = write
        {
            self.finish_write(to.conn, &write, out);
        }
        matches!(logged.body, Body::CreateSession(_)).then_some(header.session)
    }

    /// Returns the paths that the end of a session deletes: those in its transaction, and those
    /// that the session has in the tree. Older leaders log no paths.
    fn ephemerals_to_delete(&self, session: SessionId, logged_paths: &[&[u8]]) -> Vec<Box<[u8]>> {
        let owned = self.tree.ephemerals().of(session).map(|id| self.tree.at(id).image.path());
        logged_paths.iter().copied().chain(owned).map(Box::from).collect()
    }

    /// Applies a transaction that neither opens nor closes a session, and replies to `to`.
    fn apply_logged_write(
        &mut self,
        zxid: Zxid,
        logged: &Logged<'_>,
        to: Option<ReplyTo>,
        out: &mut Outbox,
    ) {
        let Logged { header, body, .. } = logged;
        let mut results = std::mem::take(&mut self.results);
        results.clear();

        let outcome = self.applier(zxid, header.time_ms, out).apply_body(body, &mut results);
        let outcome = outcome.map(|outcome| outcome.of_kind(header.kind));
        let error = outcome.map_or(ErrorCode::Ok, Outcome::error);

        match to {
            // The client has connected to another server, so this connection gets no reply.
            Some(to) if error == ErrorCode::SessionMoved || is_moved_multi(body) => {
                self.close(to.conn, out);
            }
            Some(to) => out.reply_with(to, zxid, error, |reply| match outcome {
                Some(outcome) => put_body(&self.tree, outcome, reply),
                None => reply.extend_from_slice(&results),
            }),
            None => {}
        }
        self.results = results;
    }

    /// Returns the request of a client of this server that waits for this transaction, if there is
    /// one.
    fn request_of(&self, logged: &Logged<'_>) -> Option<ReplyTo> {
        let slot = self.sessions.find(logged.header.session)?;
        let conn = self.sessions.get(slot)?.conn?;
        let write = self.connections.get(conn)?.requests.first_write()?;

        // A client that resumed its session here before the session was created on this server
        // already has its connect response, and must not get a second one.
        let opens_session = matches!(logged.body, Body::CreateSession(_));
        let is_same_request =
            write.xid == logged.header.cxid && (write.op == OpCode::CreateSession) == opens_session;
        is_same_request.then_some(ReplyTo { conn, xid: write.xid })
    }
}

impl Applier<'_> {
    /// Applies one logged transaction and returns its result. For a multi, the results of its
    /// operations are appended to `results` instead, and the method returns `None`.
    fn apply_body(&mut self, body: &Body<'_>, results: &mut Vec<u8>) -> Option<Outcome> {
        match body {
            Body::Multi(bodies) => {
                for body in bodies {
                    let outcome = self.apply_one(body);
                    self.put_result(outcome, results);
                }
                results.put(&MultiHeader::DONE);
                None
            }
            Body::FailedMulti(errors) => {
                for error in errors {
                    MultiResult::Error(ErrorCode::from(*error)).encode(results);
                }
                results.put(&MultiHeader::DONE);
                None
            }
            body => Some(self.apply_one(body)),
        }
    }

    fn apply_one(&mut self, body: &Body<'_>) -> Outcome {
        match body {
            Body::Create { path, data, acl, owner, parent_cversion, plain } => {
                let new = NewNode {
                    image: Image::new(path, *data),
                    acl: self.tree.acls.intern(acl),
                    owner: *owner,
                    parent_cversion: *parent_cversion,
                };
                self.create(new, *plain)
            }
            Body::Delete(path) => {
                if self.tree.node(path).is_some_and(|node| node.children().is_empty()) {
                    self.delete(path);
                } else {
                    // A fuzzy snapshot already lacks the node, or has a later one with children.
                    self.tree.replay_delete(path, self.zxid);
                }
                Outcome::Done(OpCode::Delete)
            }
            Body::SetData(txn) => {
                let image = Image::new(txn.path.0, txn.data);
                let written = self.set_data(image, txn.version);
                written.map_or(Outcome::Failed(ErrorCode::NoNode), Outcome::Written)
            }
            Body::SetAcl(txn) => {
                let acl = self.tree.acls.intern(txn.acl.as_deref().unwrap_or_default());
                match self.tree.set_acl(txn.path.0, acl, txn.version) {
                    Some(id) => Outcome::Written(id),
                    None => {
                        self.tree.acls.release(acl);
                        Outcome::Failed(ErrorCode::NoNode)
                    }
                }
            }
            Body::Check => Outcome::Done(OpCode::Check),
            Body::Error(error) => Outcome::Failed(ErrorCode::from(*error)),
            // These are never part of a multi, and do not change the tree by themselves.
            Body::Multi(_) | Body::FailedMulti(_) | Body::CreateSession(_) => {
                Outcome::Failed(ErrorCode::MarshallingError)
            }
            Body::CloseSession(_) => Outcome::SessionClosed,
        }
    }

    fn create(&mut self, new: NewNode, plain: bool) -> Outcome {
        let path = new.image.path();
        let parent_id = parent(path).and_then(|parent| self.tree.lookup(parent));
        let exists = self.tree.lookup(path).is_some();

        // A fuzzy snapshot already has the node, or lacks a parent that is deleted later.
        if parent_id.is_none() || exists {
            self.tree.replay_create(new, plain, self.zxid, self.time_ms);
            let error = if exists { ErrorCode::NodeExists } else { ErrorCode::NoNode };
            return Outcome::Failed(error);
        }

        let op = if plain { OpCode::Create } else { OpCode::Create2 };
        let id = self.tree.create(new, self.zxid, self.time_ms);
        self.notify_created(id);
        Outcome::Created(op, id)
    }
}

/// Returns whether a multi was refused because its client has connected to another server. Apache's
/// leader reports this as the error of one operation of the multi.
fn is_moved_multi(body: &Body<'_>) -> bool {
    let moved = ErrorCode::SessionMoved.code();
    matches!(body, Body::FailedMulti(errors) if errors.contains(&moved))
}

/// Returns the error text for a committed transaction that cannot be decoded, so that this server
/// must stop.
fn undecodable(zxid: Zxid, error: &DecodeError) -> String {
    format!(
        "cannot decode the committed transaction {zxid}: {error}; check that all servers run the \
         same version"
    )
}
