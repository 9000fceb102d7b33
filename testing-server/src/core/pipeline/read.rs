//! Processes requests that change no nodes.

use std::borrow::Cow;

use znode::__private::proto::multi::{MultiOp, MultiRequest};
use znode::__private::proto::requests::PathRequest;
use znode::__private::proto::{Decoder, ErrorCode, JutePut, MultiHeader, OpCode, Perms, Xid};

use crate::core::Replica;
use crate::core::auth::Identity;
use crate::core::auth::check::{check_acl, redact};
use crate::core::outbox::{Outbox, REPLIES_LEN_MAX, ReplyTo};
use crate::core::tree::node::{DataNode, NodeId, count};
use crate::core::tree::watches::Modes;

/// The maximum length of the encoded results of a `multiRead` without `multiRead.maxResponseBytes`,
/// in bytes. Otherwise, a single request that names the same node many times could cause a reply of
/// 64 GiB. Apache's client accepts much shorter replies: it closes the connection if a reply is
/// longer than its `jute.maxbuffer`.
pub(crate) const MULTI_READ_LEN_MAX: usize = 64 * 1024 * 1024;

/// The same with any value of `multiRead.maxResponseBytes`: the length of a frame is an `i32`.
const CONFIGURED_MULTI_READ_LEN_MAX: usize = 1024 * 1024 * 1024;

/// The body of most reads: a path, and whether the client wants to watch the node. The path may
/// contain invalid UTF-8. This is not checked, because no node has such a path.
#[derive(Debug, Clone, Copy)]
pub(super) struct WatchableRead<'a> {
    pub(super) path: &'a [u8],
    pub(super) watch: bool,
}

impl<'a> WatchableRead<'a> {
    fn read(body: &'a [u8]) -> Result<Self, ErrorCode> {
        let mut from = Decoder::new(body);
        let path = path(&mut from)?;
        let watch = from.read().map_err(|_| ErrorCode::MarshallingError)?;
        Ok(Self { path, watch })
    }
}

/// Decodes a path. Returns an error if the path is null.
pub(super) fn path<'a>(from: &mut Decoder<'a>) -> Result<&'a [u8], ErrorCode> {
    from.buffer().ok().flatten().ok_or(ErrorCode::MarshallingError)
}

impl Replica {
    /// Processes one read of a client with these identities.
    pub(crate) fn read(
        &mut self,
        to: ReplyTo,
        op: OpCode,
        body: &[u8],
        identities: &[Identity],
        out: &mut Outbox,
    ) {
        let outcome = match op {
            OpCode::Ping => {
                // The reply to a ping always has this xid, regardless of the xid in the request.
                let to = ReplyTo { xid: Xid::PING, ..to };
                self.reply_ok(to, out, |_| {});
                Ok(())
            }
            OpCode::GetData => self.get_data(to, body, identities, out),
            OpCode::Exists => self.exists(to, body, identities, out),
            OpCode::GetChildren => self.get_children(to, body, identities, false, out),
            OpCode::GetChildren2 => self.get_children(to, body, identities, true, out),
            OpCode::Sync => self.sync(to, body, out),
            OpCode::GetAcl => self.get_acl(to, body, identities, out),
            OpCode::MultiRead => self.multi_read(to, body, identities, out),
            OpCode::GetAllChildrenNumber => self.descendants(to, body, identities, out),
            OpCode::GetEphemerals => self.get_ephemerals(to, body, out),
            OpCode::WhoAmI => {
                self.who_am_i(to, identities, out);
                Ok(())
            }
            _ => self.watching(to, op, body, identities, out),
        };

        if let Err(error) = outcome {
            out.reply(to, self.last_processed, error);
        }
    }

    /// Estimates the length of the reply to a read that is executed later, in bytes. Until then,
    /// the client's own writes may make each node longer by `growth`.
    pub(super) fn reply_len(&self, op: OpCode, body: &[u8], growth: usize) -> usize {
        let mut from = Decoder::new(body);
        match op {
            OpCode::GetData | OpCode::GetAcl | OpCode::GetChildren | OpCode::GetChildren2 => {
                path(&mut from).map_or(0, |path| growth + self.node_reply_len(op, path))
            }
            OpCode::MultiRead => {
                let Ok(request) = from.read::<MultiRequest<'_>>() else { return 0 };
                let mut len: usize = 0;
                for part in &request.ops {
                    if let MultiOp::GetData(read) | MultiOp::GetChildren(read) = part {
                        let node_len = self.node_reply_len(part.op(), read.path.as_bytes());
                        len = len.saturating_add(growth + node_len);
                    }
                }
                len.min(self.multi_read_len_max())
            }
            // These are rare, and to find out, the server would have to execute them.
            OpCode::GetEphemerals | OpCode::WhoAmI => REPLIES_LEN_MAX,
            _ => body.len(),
        }
    }

    /// Estimates the length of a node's ACL, data or list of children in a reply, in bytes.
    fn node_reply_len(&self, op: OpCode, path: &[u8]) -> usize {
        let Some(node) = self.tree.node(path) else { return 0 };
        match op {
            // An entry also has its permissions and two lengths, of four bytes each.
            OpCode::GetAcl => {
                let entries = self.tree.acls.list(node.acl).iter();
                entries.map(|entry| 12 + entry.scheme.len() + entry.id.len()).sum()
            }
            OpCode::GetData => node.image.data_len(),
            // One child stands for all, because there can be very many.
            _ => match node.children() {
                [] => 0,
                children @ [first, ..] => children.len() * self.tree.at(*first).image.path().len(),
            },
        }
    }

    /// Sends a reply without an error.
    pub(super) fn reply_ok(&self, to: ReplyTo, out: &mut Outbox, body: impl FnOnce(&mut Vec<u8>)) {
        out.reply_with(to, self.last_processed, ErrorCode::Ok, body);
    }

    /// Returns a node if a client with these identities may read it.
    fn readable(&self, path: &[u8], identities: &[Identity]) -> Result<&DataNode, ErrorCode> {
        let node = self.tree.node(path).ok_or(ErrorCode::NoNode)?;
        self.check_acl(node, Perms::READ, identities)?;
        Ok(node)
    }

    pub(super) fn check_acl(
        &self,
        node: &DataNode,
        wanted: Perms,
        identities: &[Identity],
    ) -> Result<(), ErrorCode> {
        check_acl(&self.schemes, &self.tree.acls, node.acl, wanted, identities)
    }

    fn get_data(
        &mut self,
        to: ReplyTo,
        body: &[u8],
        identities: &[Identity],
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let WatchableRead { path, watch } = WatchableRead::read(body)?;
        let node = self.readable(path, identities)?;

        self.reply_ok(to, out, |body| {
            body.put_buffer(node.image.data());
            body.put(&node.stat());
        });
        self.set_watch(to, path, watch, Modes::DATA);
        Ok(())
    }

    /// Processes `exists`. If the node does not exist, the client needs no permission, and the
    /// watch is set nevertheless.
    fn exists(
        &mut self,
        to: ReplyTo,
        body: &[u8],
        identities: &[Identity],
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let WatchableRead { path, watch } = WatchableRead::read(body)?;
        // Apache's server refuses a NUL character only in this read.
        if path.contains(&0) {
            return Err(ErrorCode::BadArguments);
        }

        match self.readable(path, identities) {
            Err(ErrorCode::NoAuth) => return Err(ErrorCode::NoAuth),
            Err(error) => out.reply(to, self.last_processed, error),
            Ok(node) => self.reply_ok(to, out, |body| body.put(&node.stat())),
        }
        self.set_watch(to, path, watch, Modes::DATA);
        Ok(())
    }

    fn get_children(
        &mut self,
        to: ReplyTo,
        body: &[u8],
        identities: &[Identity],
        with_stat: bool,
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let WatchableRead { path, watch } = WatchableRead::read(body)?;
        let node = self.readable(path, identities)?;

        self.reply_ok(to, out, |body| {
            self.put_names(node, body);
            if with_stat {
                body.put(&node.stat());
            }
        });
        self.set_watch(to, path, watch, Modes::CHILD);
        Ok(())
    }

    /// Sets a watch if `watch` is `true`. The empty path means the root in all reads, but a watch
    /// on the empty path is never triggered, as in Apache ZooKeeper.
    fn set_watch(&mut self, to: ReplyTo, path: &[u8], watch: bool, modes: Modes) {
        if watch {
            self.watches.add(path, to.conn.slot, modes);
        }
    }

    /// Returns the children in an order that shows a missing sort. Apache's order follows from
    /// hashes and can be sorted by chance. Here the oldest of several children is never the first,
    /// and the newest is never the last.
    #[cold]
    fn mixed_children(&self, node: &DataNode) -> Vec<NodeId> {
        let name = |id: &NodeId| self.tree.at(*id).name();
        let mut by_age = node.children().to_vec();
        by_age.sort_by_key(|id| (self.tree.at(*id).czxid, name(id)));

        let odd = by_age.iter().skip(1).step_by(2);
        let mut mixed: Vec<_> = odd.chain(by_age.iter().step_by(2).rev()).copied().collect();
        // Names that are not sequential may have ended up sorted.
        if mixed.len() > 2 && mixed.is_sorted_by_key(name) {
            mixed.swap(0, 1);
        }
        mixed
    }

    fn put_names(&self, node: &DataNode, body: &mut Vec<u8>) {
        let mixed = self.settings.rules.like_apache.then(|| self.mixed_children(node));
        let children = mixed.as_deref().unwrap_or(node.children());
        body.put(&count(children.len()));

        // The path of a child consists of the node's path, a slash and the name. The root's path is
        // already the slash.
        let parent_path = node.image.path();
        let name_start = if parent_path == b"/" { 1 } else { parent_path.len() + 1 };
        for child in children {
            body.put_buffer(Some(&self.tree.at(*child).image.path()[name_start..]));
        }
    }

    /// Replies to a `sync` whose turn has come.
    fn sync(&mut self, to: ReplyTo, body: &[u8], out: &mut Outbox) -> Result<(), ErrorCode> {
        let path = Decoder::new(body).buffer().map_err(|_| ErrorCode::MarshallingError)?;
        self.reply_ok(to, out, |body| body.put_buffer(path));
        Ok(())
    }

    fn get_acl(
        &mut self,
        to: ReplyTo,
        body: &[u8],
        identities: &[Identity],
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let path = path(&mut Decoder::new(body))?;
        let node = self.tree.node(path).ok_or(ErrorCode::NoNode)?;
        self.check_acl(node, Perms::READ | Perms::ADMIN, identities)?;

        // A client that may only read does not see the hashes of passwords.
        let is_admin = self.check_acl(node, Perms::ADMIN, identities).is_ok();
        let entries = self.tree.acls.list(node.acl);

        self.reply_ok(to, out, |body| {
            body.put(&count(entries.len()));
            for entry in entries {
                let id = if is_admin { Cow::Borrowed(&*entry.id) } else { redact(entry) };
                body.put(&entry.perms);
                body.put_string(&entry.scheme);
                body.put_string(&id);
            }
            body.put(&node.stat());
        });
        Ok(())
    }

    /// Processes `multiRead`. Each read has its own result, and one failed read does not affect the
    /// others. The whole request fails if it contains an operation that is no read, if it has too
    /// many reads, or if the results are too long.
    fn multi_read(
        &mut self,
        to: ReplyTo,
        body: &[u8],
        identities: &[Identity],
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let request = Decoder::new(body).read::<MultiRequest<'_>>();
        let request = request.map_err(|_| ErrorCode::MarshallingError)?;

        // Apache's server cannot decode a mixture of reads and writes. It does decode a request
        // with writes alone, and then fails at the first one, with an empty list of results.
        let is_read = |op: &MultiOp<'_>| matches!(op.op(), OpCode::GetData | OpCode::GetChildren);
        let has_writes = !request.ops.iter().all(is_read);
        if has_writes && request.ops.iter().any(is_read) {
            return Err(ErrorCode::MarshallingError);
        }
        let limits = self.settings.rules.multi_read;
        if limits.ops_max().is_some_and(|max| request.ops.len() as u64 > max) {
            return Err(ErrorCode::BadArguments);
        }
        if has_writes {
            let no_results = |body: &mut Vec<u8>| body.put(&MultiHeader::DONE);
            out.reply_with(to, self.last_processed, ErrorCode::MarshallingError, no_results);
            return Ok(());
        }

        let mut results = Vec::new();
        let mut counted_bytes = 0;
        for op in &request.ops {
            counted_bytes += self.put_read(op, identities, &mut results) as u64;
            if limits.bytes_max().is_some_and(|max| counted_bytes > max) {
                return Err(ErrorCode::BadArguments);
            }
            if results.len() > self.multi_read_len_max() {
                return Err(ErrorCode::MarshallingError);
            }
        }
        results.put(&MultiHeader::DONE);

        self.reply_ok(to, out, |body| body.extend_from_slice(&results));
        Ok(())
    }

    /// Returns the maximum length of the encoded results of a `multiRead`, in bytes.
    fn multi_read_len_max(&self) -> usize {
        match self.settings.rules.multi_read.bytes_max() {
            Some(_) => CONFIGURED_MULTI_READ_LEN_MAX,
            None => MULTI_READ_LEN_MAX,
        }
    }

    /// Appends the result of one read of a `multiRead`. Returns how many bytes it counts towards
    /// `multiRead.maxResponseBytes`. As in Apache ZooKeeper, only data and names count.
    fn put_read(&self, op: &MultiOp<'_>, identities: &[Identity], body: &mut Vec<u8>) -> usize {
        let (MultiOp::GetData(request) | MultiOp::GetChildren(request)) = op else {
            return 0;
        };
        let node = match self.readable(request.path.as_bytes(), identities) {
            Ok(node) => node,
            Err(error) => {
                let op = OpCode::Error.code();
                body.put(&MultiHeader { op, done: false, error: error.code() });
                body.put(&error);
                return 0;
            }
        };

        body.put(&MultiHeader { op: op.op().code(), done: false, error: 0 });
        if op.op() == OpCode::GetChildren {
            self.put_names(node, body);
            let names = node.children().iter().map(|child| self.tree.at(*child).name());
            return names.map(counted_name_len).sum();
        }
        body.put_buffer(node.image.data());
        body.put(&node.stat());
        node.image.data_len()
    }

    fn descendants(
        &mut self,
        to: ReplyTo,
        body: &[u8],
        identities: &[Identity],
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let path = path(&mut Decoder::new(body))?;
        self.readable(path, identities)?;
        let id = self.tree.lookup(path).ok_or(ErrorCode::NoNode)?;
        let descendants = count(self.tree.descendants(id));

        self.reply_ok(to, out, |body| body.put(&descendants));
        Ok(())
    }

    /// Processes `getEphemerals`. The prefix is compared as text, not as a path: `/a` also matches
    /// `/ab`.
    fn get_ephemerals(
        &mut self,
        to: ReplyTo,
        body: &[u8],
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let request = Decoder::new(body).read::<PathRequest<'_>>();
        let prefix = request.map_err(|_| ErrorCode::MarshallingError)?.path;

        // As in Apache's server, a blank prefix and the root match all nodes, also amid whitespace.
        let prefix = prefix.as_deref().filter(|prefix| !matches!(prefix.trim(), "" | "/"));
        let prefix = prefix.unwrap_or_default().as_bytes();

        let connection = self.connections.get(to.conn);
        let slot = connection.and_then(|connection| connection.phase.session());
        let Some(session) = slot.and_then(|slot| self.sessions.get(slot)) else {
            return Ok(());
        };

        let owned = self.tree.ephemerals().of(session.id).map(|id| self.tree.at(id).image.path());
        let paths: Vec<&[u8]> = owned.filter(|path| path.starts_with(prefix)).collect();
        self.reply_ok(to, out, |body| {
            body.put(&count(paths.len()));
            for path in &paths {
                body.put_buffer(Some(path));
            }
        });
        Ok(())
    }

    fn who_am_i(&mut self, to: ReplyTo, identities: &[Identity], out: &mut Outbox) {
        self.reply_ok(to, out, |body| {
            body.put(&count(identities.len()));
            for identity in identities {
                body.put_string(&identity.scheme);
                body.put_string(self.schemes.user(identity));
            }
        });
    }
}

/// Returns the size that Apache's server counts for a name in the results of a `multiRead`: four
/// bytes for its length, and one for each UTF-16 unit.
fn counted_name_len(name: &[u8]) -> usize {
    4 + String::from_utf8_lossy(name).encode_utf16().count()
}
