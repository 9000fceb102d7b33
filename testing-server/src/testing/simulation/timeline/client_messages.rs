//! Describes the messages between a client and its server.

use std::borrow::Cow;
use std::collections::VecDeque;

use znode::__private::proto::multi::{MultiOp, MultiRequest};
use znode::__private::proto::replies::{Create2Reply, PathReply};
use znode::__private::proto::requests::{
    AddWatchRequest, CheckVersionRequest, CreateRequest, CreateTtlRequest, DeleteRequest,
    PathRequest, ReadRequest, SetAclRequest, SetDataRequest, SetWatches2Request, SetWatchesRequest,
    WatchesRequest,
};
use znode::__private::proto::{
    ConnectRequest, ConnectResponse, DecodeError, Decoder, ErrorCode, EventType, OpCode,
    ReplyHeader, RequestHeader, SessionId, WatcherEvent, Xid,
};

use super::records::Description;

/// The maximum number of characters of a node's data that are shown.
const DATA_SHOWN: usize = 40;

/// The state of a connection that is needed to describe its messages.
#[derive(Debug, Default)]
pub(super) struct ClientMessages {
    /// Whether the client has sent its connect request, and the server its response.
    has_request: bool,
    has_response: bool,
    /// The requests without a reply.
    pending: VecDeque<Pending>,
}

#[derive(Debug)]
struct Pending {
    xid: Xid,
    op: OpCode,
    paths: Vec<String>,
}

impl ClientMessages {
    /// Describes the next message of the client.
    pub(super) fn request(&mut self, frame: &[u8]) -> Description {
        self.read_request(frame).unwrap_or_else(|error| unreadable(&error))
    }

    fn read_request(&mut self, frame: &[u8]) -> Result<Description, DecodeError> {
        let mut from = Decoder::new(frame);
        // The first frame is the connect request, which has no header.
        if !self.has_request {
            self.has_request = true;
            let ConnectRequest { session_id, timeout_ms, .. } = from.read()?;
            return Ok(Description::new(match session_id {
                SessionId::NONE => format!("asks for a session, timeout {timeout_ms} ms"),
                _ => format!("asks to resume session {session_id}"),
            }));
        }

        let RequestHeader { xid, op } = from.read()?;
        let op = OpCode::try_from(op)?;
        let description = request(op, &mut from)?;
        // Pings and other special requests have fixed negative xids, which identify no request.
        if xid.0 > 0 {
            let paths = description.paths.clone();
            self.pending.push_back(Pending { xid, op, paths });
        }
        Ok(description)
    }

    /// Describes the next message of the server.
    pub(super) fn reply(&mut self, frame: &[u8]) -> Description {
        self.read_reply(frame).unwrap_or_else(|error| unreadable(&error))
    }

    fn read_reply(&mut self, frame: &[u8]) -> Result<Description, DecodeError> {
        let mut from = Decoder::new(frame);
        // The first frame is the connect response, which has no header.
        if !self.has_response {
            self.has_response = true;
            let ConnectResponse { session_id, timeout_ms, .. } = from.read()?;
            if session_id == SessionId::NONE || timeout_ms <= 0 {
                return Ok(Description::new("refuses the session: it has expired"));
            }
            let text = format!("confirms session {session_id}, timeout {timeout_ms} ms");
            return Ok(Description { session: Some(session_id), ..Description::new(text) });
        }

        let ReplyHeader { xid, error, .. } = from.read()?;
        match xid {
            Xid::PING => return Ok(Description::new("reply to Ping")),
            Xid::NOTIFICATION => {
                let WatcherEvent { kind, path, .. } = from.read()?;
                let kind = EventType::try_from(kind)?;
                return Ok(Description::about(&format!("event: {kind}"), vec![path.into_owned()]));
            }
            _ => {}
        }

        let at = self.pending.iter().position(|pending| pending.xid == xid);
        let Some(Pending { op, paths, .. }) = at.and_then(|at| self.pending.remove(at)) else {
            // The request had a special xid, or could not be decoded.
            return Ok(Description::new("reply"));
        };
        if error != ErrorCode::Ok {
            let mut description = Description::about(&format!("reply to {op:?}"), paths);
            description.text.push_str(&format!(": {error}"));
            return Ok(description);
        }

        // Only the reply has the full name of a sequential node.
        let paths = match op {
            OpCode::Create => vec![from.read::<PathReply<'_>>()?.path.into_owned()],
            OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => {
                vec![from.read::<Create2Reply<'_>>()?.path.into_owned()]
            }
            _ => paths,
        };
        Ok(Description::about(&format!("reply to {op:?}"), paths))
    }
}

/// Describes a message that cannot be decoded.
pub(super) fn unreadable(error: &DecodeError) -> Description {
    Description::new(format!("unreadable message: {error}"))
}

/// Describes a request without its header.
pub(super) fn request(op: OpCode, from: &mut Decoder<'_>) -> Result<Description, DecodeError> {
    let mut details = String::new();
    let paths = match op {
        OpCode::Create | OpCode::Create2 | OpCode::CreateContainer => {
            let CreateRequest { path, data, flags, .. } = from.read()?;
            details = format!("{}{}", mode(flags), shown(data));
            vec![path.into_owned()]
        }
        OpCode::CreateTtl => {
            let CreateTtlRequest { path, data, flags, .. } = from.read()?;
            details = format!("{}{}", mode(flags), shown(data));
            vec![path.into_owned()]
        }
        OpCode::SetData => {
            let SetDataRequest { path, data, .. } = from.read()?;
            details = shown(data);
            vec![path.into_owned()]
        }
        OpCode::Delete => vec![from.read::<DeleteRequest<'_>>()?.path.into_owned()],
        OpCode::Check => vec![from.read::<CheckVersionRequest<'_>>()?.path.into_owned()],
        OpCode::SetAcl => vec![from.read::<SetAclRequest<'_>>()?.path.into_owned()],
        OpCode::AddWatch => vec![from.read::<AddWatchRequest<'_>>()?.path.into_owned()],
        OpCode::CheckWatches | OpCode::RemoveWatches => {
            vec![from.read::<WatchesRequest<'_>>()?.path.into_owned()]
        }
        OpCode::Exists | OpCode::GetData | OpCode::GetChildren | OpCode::GetChildren2 => {
            let ReadRequest { path, watch } = from.read()?;
            if watch {
                details.push_str(", with a watch");
            }
            vec![path.into_owned()]
        }
        OpCode::GetAcl | OpCode::Sync | OpCode::GetEphemerals | OpCode::GetAllChildrenNumber => {
            let PathRequest { path } = from.read()?;
            path.into_iter().map(Cow::into_owned).collect()
        }
        OpCode::Multi | OpCode::MultiRead => {
            let MultiRequest { ops } = from.read()?;
            let names: Vec<String> = ops.iter().map(|op| format!("{:?}", op.op())).collect();
            details = format!(" ({})", names.join(", "));
            ops.iter().map(|op| path_of(op).to_owned()).collect()
        }
        OpCode::SetWatches => {
            let SetWatchesRequest { data, exist, child, .. } = from.read()?;
            [data, exist, child].into_iter().flatten().map(Cow::into_owned).collect()
        }
        OpCode::SetWatches2 => {
            let request: SetWatches2Request<'_> = from.read()?;
            let once = [request.data, request.exist, request.child];
            let kept = [request.persistent, request.persistent_recursive];
            once.into_iter().chain(kept).flatten().map(Cow::into_owned).collect()
        }
        // The others name no node.
        _ => Vec::new(),
    };

    let mut description = Description::about(&format!("{op:?}"), paths);
    description.text.push_str(&details);
    Ok(description)
}

/// Names a request as the client's method does, with its paths: `get_data /a`.
pub(crate) fn describe_request(op: OpCode, mut body: Decoder<'_>) -> String {
    let mut method = String::new();
    for letter in format!("{op:?}").chars().filter(char::is_ascii_alphabetic) {
        if letter.is_ascii_uppercase() && !method.is_empty() {
            method.push('_');
        }
        method.push(letter.to_ascii_lowercase());
    }

    let paths = request(op, &mut body).map(|request| request.paths).unwrap_or_default();
    Description::about(&method, paths).text
}

fn path_of<'a>(op: &'a MultiOp<'_>) -> &'a str {
    match op {
        MultiOp::Create(_, request) => &request.path,
        MultiOp::CreateTtl(request) => &request.path,
        MultiOp::Delete(request) => &request.path,
        MultiOp::SetData(request) => &request.path,
        MultiOp::Check(request) => &request.path,
        MultiOp::GetData(request) | MultiOp::GetChildren(request) => &request.path,
    }
}

/// Names the create mode with this number, unless it is the plain persistent one.
fn mode(flags: i32) -> &'static str {
    match flags {
        1 => ", ephemeral",
        2 => ", sequential",
        3 => ", ephemeral and sequential",
        4 => ", container",
        5 => ", with a time to live",
        6 => ", sequential, with a time to live",
        _ => "",
    }
}

/// Returns the beginning of a node's data as text.
fn shown(data: Option<&[u8]>) -> String {
    let Some(data) = data.filter(|data| !data.is_empty()) else { return String::new() };
    // A character has at most four bytes.
    let beginning = String::from_utf8_lossy(&data[..data.len().min(4 * DATA_SHOWN)]);
    let text: String = beginning.chars().take(DATA_SHOWN).collect();
    format!(", {} bytes of data: {text:?}", data.len())
}

#[cfg(test)]
mod tests {
    use znode::__private::proto::{JutePut, Zxid};

    use super::*;

    /// Returns the state of a connection whose handshake is complete.
    fn messages() -> ClientMessages {
        ClientMessages { has_request: true, has_response: true, ..ClientMessages::default() }
    }

    fn create(xid: i32) -> Vec<u8> {
        let mut frame = Vec::new();
        frame.put(&RequestHeader { xid: Xid(xid), op: OpCode::Create.code() });
        let (path, data) = ("/locks/a-".into(), Some(&b"me\n"[..]));
        frame.put(&CreateRequest { path, data, acl: None, flags: 3 });
        frame
    }

    fn reply(xid: i32, error: ErrorCode, path: &'static str) -> Vec<u8> {
        let mut frame = Vec::new();
        frame.put(&ReplyHeader { xid: Xid(xid), zxid: Zxid(7), error });
        frame.put(&PathReply { path: path.into() });
        frame
    }

    #[test]
    fn reply_is_described_with_its_request() {
        let mut messages = messages();
        let text = messages.request(&create(1)).text;
        let created = "Create /locks/a-, ephemeral and sequential, 3 bytes of data: \"me\\n\"";
        assert_eq!(text, created);
        messages.request(&create(2));
        let refused = messages.reply(&reply(1, ErrorCode::NoNode, ""));
        assert_eq!(refused.text, "reply to Create /locks/a-: node does not exist");
        let path = "/locks/a-0000000001";
        let done = messages.reply(&reply(2, ErrorCode::Ok, path));
        assert_eq!((done.text, done.paths), (format!("reply to Create {path}"), vec![path.into()]));
    }

    #[test]
    fn message_that_cannot_be_decoded_is_described_as_unreadable() {
        let text = messages().request(&[0; 3]).text;
        assert!(text.starts_with("unreadable message: "), "{text}");
    }
}
