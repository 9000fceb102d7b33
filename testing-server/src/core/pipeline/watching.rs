//! Processes requests that add, restore, check and remove watches.

use std::borrow::Cow;

use znode::__private::proto::requests::{SetWatches2Request, SetWatchesRequest, WatchesRequest};
use znode::__private::proto::{
    Decoder, ErrorCode, EventType, JutePut, OpCode, Perms, WatcherType, Zxid,
};

use super::read::path;
use crate::core::Replica;
use crate::core::auth::Identity;
use crate::core::outbox::{Outbox, ReplyTo};
use crate::core::tree::node::DataNode;
use crate::core::tree::watches::Modes;

/// The zxid in the events that a client gets for changes that it missed while it was disconnected.
/// Such an event belongs to no single transaction.
const NO_ZXID: Zxid = Zxid(-1);

impl Replica {
    /// Processes one request about watches.
    pub(super) fn watching(
        &mut self,
        to: ReplyTo,
        op: OpCode,
        body: &[u8],
        identities: &[Identity],
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        match op {
            OpCode::AddWatch => return self.add_watch(to, body, out),
            OpCode::CheckWatches => self.check_watches(to, body)?,
            OpCode::RemoveWatches => self.remove_watches(to, body)?,
            OpCode::SetWatches => {
                // This is the older form of `setWatches2`, without persistent watches.
                let SetWatchesRequest { relative_zxid, data, exist, child } = read(body)?;
                let request = SetWatches2Request {
                    relative_zxid,
                    data,
                    exist,
                    child,
                    persistent: Vec::new(),
                    persistent_recursive: Vec::new(),
                };
                self.set_watches(to, &request, identities, out);
            }
            OpCode::SetWatches2 => self.set_watches(to, &read(body)?, identities, out),
            _ => return Err(ErrorCode::Unimplemented),
        }

        self.reply_ok(to, out, |_| {});
        Ok(())
    }

    /// Processes `addWatch`. The client needs no permission, and the node does not have to exist.
    /// Before each event is sent, the server checks whether the client may read the node.
    fn add_watch(&mut self, to: ReplyTo, body: &[u8], out: &mut Outbox) -> Result<(), ErrorCode> {
        let mut from = Decoder::new(body);
        let path = path(&mut from)?;
        let mode: i32 = from.read().map_err(|_| ErrorCode::MarshallingError)?;
        let modes = match mode {
            0 => Modes::PERSISTENT,
            1 => Modes::RECURSIVE,
            _ => return Err(ErrorCode::MarshallingError),
        };

        self.watches.add(path, to.conn.slot, modes);
        // Apache's server replies with an `ErrorResponse` that contains no error.
        self.reply_ok(to, out, |body| body.put(&ErrorCode::Ok));
        Ok(())
    }

    fn check_watches(&self, to: ReplyTo, body: &[u8]) -> Result<(), ErrorCode> {
        let (path, modes) = watches_request(body)?;
        let found = self.watches.contains(path.as_bytes(), to.conn.slot, modes);
        if found { Ok(()) } else { Err(ErrorCode::NoWatcher) }
    }

    fn remove_watches(&mut self, to: ReplyTo, body: &[u8]) -> Result<(), ErrorCode> {
        let (path, modes) = watches_request(body)?;
        let removed = self.watches.remove(path.as_bytes(), to.conn.slot, modes);
        if removed { Ok(()) } else { Err(ErrorCode::NoWatcher) }
    }

    /// Restores watches after a reconnect. Events that were missed since `relative_zxid` are sent
    /// at once, but none for persistent watches. As in Apache ZooKeeper 3.9.6, an event about an
    /// existing node is dropped, together with its watch, if the client may not read that node.
    fn set_watches(
        &mut self,
        to: ReplyTo,
        request: &SetWatches2Request<'_>,
        identities: &[Identity],
        out: &mut Outbox,
    ) {
        let seen = request.relative_zxid;
        let data = |node: Option<&DataNode>| match node {
            None => Some(EventType::NodeDeleted),
            Some(node) => (node.mzxid > seen).then_some(EventType::NodeDataChanged),
        };
        let exist = |node: Option<&DataNode>| node.map(|_| EventType::NodeCreated);
        let child = |node: Option<&DataNode>| match node {
            None => Some(EventType::NodeDeleted),
            Some(node) => (node.pzxid > seen).then_some(EventType::NodeChildrenChanged),
        };

        self.restore(to, &request.data, Modes::DATA, data, identities, out);
        self.restore(to, &request.exist, Modes::DATA, exist, identities, out);
        self.restore(to, &request.child, Modes::CHILD, child, identities, out);

        let none = |_: Option<&DataNode>| None;
        self.restore(to, &request.persistent, Modes::PERSISTENT, none, identities, out);
        self.restore(to, &request.persistent_recursive, Modes::RECURSIVE, none, identities, out);
    }

    /// Sets a watch at each path again. If `missed` returns an event for its node, the watch fires
    /// instead.
    fn restore(
        &mut self,
        to: ReplyTo,
        paths: &[Cow<'_, str>],
        modes: Modes,
        missed: impl Fn(Option<&DataNode>) -> Option<EventType>,
        identities: &[Identity],
        out: &mut Outbox,
    ) {
        for path in paths {
            let path = path.as_bytes();
            let node = self.tree.node(path);
            let Some(event) = missed(node) else {
                self.watches.add(path, to.conn.slot, modes);
                continue;
            };

            if node.is_none_or(|node| self.check_acl(node, Perms::READ, identities).is_ok()) {
                let range = out.event(event, path, NO_ZXID);
                out.send(to.conn, range);
            }
        }
    }
}

fn read<'a, T: znode::__private::proto::Decode<'a>>(body: &'a [u8]) -> Result<T, ErrorCode> {
    Decoder::new(body).read().map_err(|_| ErrorCode::MarshallingError)
}

fn watches_request(body: &[u8]) -> Result<(Cow<'_, str>, Modes), ErrorCode> {
    let request: WatchesRequest<'_> = read(body)?;
    let kind = WatcherType::try_from(request.kind).ok();
    let modes = kind.and_then(Modes::of).ok_or(ErrorCode::MarshallingError)?;
    Ok((request.path, modes))
}
