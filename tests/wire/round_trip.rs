//! All records can be decoded after they were encoded, truncated records return an error, and no
//! bytes cause a panic.

use std::borrow::Cow;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use znode::__private::proto::multi::{MultiOp, MultiRequest, MultiResponse, MultiResult};
use znode::__private::proto::replies::{
    AclReply, Children2Reply, ClientInfoRecord, CountReply, Create2Reply, DataReply, ErrorReply,
    NamesReply, PathReply, StatReply, SyncReply, WhoAmIReply,
};
use znode::__private::proto::requests::{
    AddWatchRequest, AuthRequest, CheckVersionRequest, CreateRequest, CreateTtlRequest,
    DeleteContainerRequest, DeleteRequest, PathRequest, ReadRequest, ReconfigRequest, SaslRequest,
    SetAclRequest, SetDataRequest, SetWatches2Request, SetWatchesRequest, WatchesRequest,
};
use znode::__private::proto::{
    AclRecord, ConnectRequest, ConnectResponse, Decoder, Encode, ErrorCode, IdRecord, JutePut,
    MultiHeader, OpCode, Perms, ReplyHeader, RequestHeader, SessionId, Stat, Version, WatcherEvent,
    Xid, Zxid,
};

use crate::frames::{self, Reader};

/// An owned string that may be null.
type Text = Option<String>;
/// An owned buffer that may be null.
type Bytes = Option<Vec<u8>>;

/// Encodes and decodes a record, and compares it. Then checks that each truncated version returns
/// an error.
macro_rules! round_trip {
    ($kind:ty, $record:expr) => {{
        let record: $kind = $record;
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        let mut from = Decoder::new(&bytes);
        let decoded: $kind = from.read().unwrap();
        prop_assert_eq!(&decoded, &record);
        prop_assert_eq!(from.remaining(), 0);
        let mut encoded_again = Vec::new();
        decoded.encode(&mut encoded_again);
        prop_assert_eq!(&encoded_again, &bytes);
        for len in 0..bytes.len() {
            let cut = Decoder::new(&bytes[..len]).read::<$kind>();
            prop_assert!(cut.is_err(), "{} of {} bytes: {:?}", len, bytes.len(), cut);
        }
    }};
}

/// Only the length of a character matters to the codec, so there are some of each length in UTF-8.
fn text() -> impl Strategy<Value = String> {
    "[/a-zä-ü漢😀\\x00]{0,8}"
}

fn null_text() -> impl Strategy<Value = Text> {
    option::of(text())
}

fn null_bytes() -> impl Strategy<Value = Bytes> {
    option::of(vec(any::<u8>(), 0..12))
}

fn texts() -> impl Strategy<Value = Vec<String>> {
    vec(text(), 0..4)
}

fn acl() -> impl Strategy<Value = Option<Vec<AclRecord<'static>>>> {
    let entry =
        (any::<i32>(), null_text(), null_text()).prop_map(|(perms, scheme, id)| AclRecord {
            perms: Perms(perms),
            id: IdRecord { scheme: scheme.map(Cow::Owned), id: id.map(Cow::Owned) },
        });
    option::of(vec(entry, 0..3))
}

fn stat() -> impl Strategy<Value = Stat> {
    let longs = any::<[i64; 6]>();
    let ints = any::<[i32; 5]>();
    (longs, ints).prop_map(|(longs, ints)| Stat {
        czxid: Zxid(longs[0]),
        mzxid: Zxid(longs[1]),
        ctime: longs[2],
        mtime: longs[3],
        version: Version(ints[0]),
        cversion: ints[1],
        aversion: Version(ints[2]),
        ephemeral_owner: SessionId(longs[4]),
        data_length: ints[3],
        num_children: ints[4],
        pzxid: Zxid(longs[5]),
    })
}

fn cows(texts: &[String]) -> Vec<Cow<'_, str>> {
    texts.iter().map(|text| Cow::Borrowed(&text[..])).collect()
}

fn cow(text: Option<&String>) -> Option<Cow<'_, str>> {
    text.map(|text| Cow::Borrowed(&text[..]))
}

/// The owned parts of an operation or of its result.
#[derive(Debug, Clone)]
struct Part {
    /// Which operation or result this is.
    choice: u8,
    path: String,
    data: Bytes,
    acl: Option<Vec<AclRecord<'static>>>,
    names: Vec<String>,
    stat: Stat,
    number: i32,
    long: i64,
    flag: bool,
}

fn part() -> impl Strategy<Value = Part> {
    let fields = (any::<u8>(), text(), null_bytes(), acl(), texts(), stat());
    let numbers = (any::<i32>(), any::<i64>(), any::<bool>());
    (fields, numbers).prop_map(|((choice, path, data, acl, names, stat), numbers)| Part {
        choice,
        path,
        data,
        acl,
        names,
        stat,
        number: numbers.0,
        long: numbers.1,
        flag: numbers.2,
    })
}

impl Part {
    fn path(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.path)
    }

    fn create(&self) -> CreateRequest<'_> {
        CreateRequest {
            path: self.path(),
            data: self.data.as_deref(),
            acl: self.acl.clone(),
            flags: self.number,
        }
    }

    fn create_ttl(&self) -> CreateTtlRequest<'_> {
        CreateTtlRequest {
            path: self.path(),
            data: self.data.as_deref(),
            acl: self.acl.clone(),
            flags: self.number,
            ttl_ms: self.long,
        }
    }

    fn delete(&self) -> DeleteRequest<'_> {
        DeleteRequest { path: self.path(), version: Version(self.number) }
    }

    fn set_data(&self) -> SetDataRequest<'_> {
        SetDataRequest {
            path: self.path(),
            data: self.data.as_deref(),
            version: Version(self.number),
        }
    }

    fn check(&self) -> CheckVersionRequest<'_> {
        CheckVersionRequest { path: self.path(), version: Version(self.number) }
    }

    fn read(&self) -> ReadRequest<'_> {
        ReadRequest { path: self.path(), watch: self.flag }
    }

    fn op(&self) -> MultiOp<'_> {
        match self.choice % 9 {
            0 => MultiOp::Create(OpCode::Create, self.create()),
            1 => MultiOp::Create(OpCode::Create2, self.create()),
            2 => MultiOp::Create(OpCode::CreateContainer, self.create()),
            3 => MultiOp::CreateTtl(self.create_ttl()),
            4 => MultiOp::Delete(self.delete()),
            5 => MultiOp::SetData(self.set_data()),
            6 => MultiOp::Check(self.check()),
            7 => MultiOp::GetData(self.read()),
            _ => MultiOp::GetChildren(self.read()),
        }
    }

    fn result(&self) -> MultiResult<'_> {
        match self.choice % 8 {
            0 => MultiResult::Create(self.path()),
            1 => MultiResult::Create2(self.create2_reply()),
            2 => MultiResult::Delete,
            3 => MultiResult::SetData(self.stat),
            4 => MultiResult::Check,
            5 => MultiResult::GetChildren(NamesReply { names: cows(&self.names) }),
            6 => MultiResult::GetData(self.data_reply()),
            _ => MultiResult::Error(ErrorCode::from(self.number)),
        }
    }

    fn create2_reply(&self) -> Create2Reply<'_> {
        Create2Reply { path: self.path(), stat: self.stat }
    }

    fn data_reply(&self) -> DataReply<'_> {
        DataReply { data: self.data.as_deref(), stat: self.stat }
    }
}

proptest! {
    #[test]
    fn handshakes_are_unchanged_after_encoding_and_decoding(
        version in any::<i32>(), zxid in any::<i64>(), timeout_ms in any::<i32>(),
        session in any::<i64>(), password in null_bytes(), read_only in any::<bool>(),
    ) {
        round_trip!(ConnectRequest<'_>, ConnectRequest {
            protocol_version: version,
            last_zxid_seen: Zxid(zxid),
            timeout_ms,
            session_id: SessionId(session),
            password: password.as_deref(),
            read_only: None,
        });
        round_trip!(ConnectResponse<'_>, ConnectResponse {
            protocol_version: version,
            timeout_ms,
            session_id: SessionId(session),
            password: password.as_deref(),
            read_only: None,
        });
        let mut bytes = Vec::new();
        bytes.put(&ConnectResponse {
            protocol_version: version,
            timeout_ms,
            session_id: SessionId(session),
            password: password.as_deref(),
            read_only: Some(read_only),
        });
        let decoded: ConnectResponse<'_> = Decoder::new(&bytes).read().unwrap();
        prop_assert_eq!(decoded.read_only, Some(read_only));
        // Older servers do not send the last byte.
        let older = &bytes[..bytes.len() - 1];
        let decoded: ConnectResponse<'_> = Decoder::new(older).read().unwrap();
        prop_assert_eq!(decoded.read_only, None);
    }

    #[test]
    fn headers_are_unchanged_after_encoding_and_decoding(
        xid in any::<i32>(),
        op in any::<i32>(),
        zxid in any::<i64>(),
    ) {
        round_trip!(RequestHeader, RequestHeader { xid: Xid(xid), op });
        let error = ErrorCode::from(op);
        round_trip!(ReplyHeader, ReplyHeader { xid: Xid(xid), zxid: Zxid(zxid), error });
        round_trip!(MultiHeader, MultiHeader { op, done: xid % 2 == 0, error: xid });
    }

    #[test]
    fn requests_are_unchanged_after_encoding_and_decoding(part in part(), prefix in null_text()) {
        round_trip!(CreateRequest<'_>, part.create());
        round_trip!(CreateTtlRequest<'_>, part.create_ttl());
        round_trip!(DeleteRequest<'_>, part.delete());
        round_trip!(ReadRequest<'_>, part.read());
        round_trip!(SetDataRequest<'_>, part.set_data());
        round_trip!(CheckVersionRequest<'_>, part.check());
        round_trip!(PathRequest<'_>, PathRequest { path: cow(prefix.as_ref()) });
        round_trip!(SetAclRequest<'_>, SetAclRequest {
            path: part.path(),
            acl: part.acl.clone(),
            version: Version(part.number),
        });
        round_trip!(DeleteContainerRequest<'_>, DeleteContainerRequest {
            path: part.data.as_deref(),
        });
        round_trip!(AuthRequest<'_>, AuthRequest {
            kind: part.number,
            scheme: part.path(),
            auth: part.data.as_deref(),
        });
        round_trip!(SaslRequest<'_>, SaslRequest { token: part.data.as_deref() });
        round_trip!(AddWatchRequest<'_>, AddWatchRequest { path: part.path(), mode: part.number });
        round_trip!(WatchesRequest<'_>, WatchesRequest { path: part.path(), kind: part.number });
    }

    #[test]
    fn lists_of_watches_are_unchanged_after_encoding_and_decoding(
        zxid in any::<i64>(), data in texts(), exist in texts(), child in texts(),
        own in texts(), below in texts(),
    ) {
        round_trip!(SetWatchesRequest<'_>, SetWatchesRequest {
            relative_zxid: Zxid(zxid),
            data: cows(&data),
            exist: cows(&exist),
            child: cows(&child),
        });
        round_trip!(SetWatches2Request<'_>, SetWatches2Request {
            relative_zxid: Zxid(zxid),
            data: cows(&data),
            exist: cows(&exist),
            child: cows(&child),
            persistent: cows(&own),
            persistent_recursive: cows(&below),
        });
    }

    #[test]
    fn reconfigurations_are_unchanged_after_encoding_and_decoding(
        joining in null_text(), leaving in null_text(), members in null_text(), id in any::<i64>(),
    ) {
        round_trip!(ReconfigRequest<'_>, ReconfigRequest {
            joining: cow(joining.as_ref()),
            leaving: cow(leaving.as_ref()),
            new_members: cow(members.as_ref()),
            current_config_id: id,
        });
    }

    #[test]
    fn replies_are_unchanged_after_encoding_and_decoding(
        part in part(),
        users in vec((text(), text()), 0..3),
    ) {
        round_trip!(PathReply<'_>, PathReply { path: part.path() });
        round_trip!(SyncReply<'_>, SyncReply { path: None });
        round_trip!(SyncReply<'_>, SyncReply { path: Some(part.path()) });
        round_trip!(Create2Reply<'_>, part.create2_reply());
        round_trip!(StatReply, StatReply { stat: part.stat });
        round_trip!(DataReply<'_>, part.data_reply());
        round_trip!(AclReply<'_>, AclReply {
            acl: part.acl.clone().unwrap_or_default(),
            stat: part.stat,
        });
        round_trip!(NamesReply<'_>, NamesReply { names: cows(&part.names) });
        round_trip!(Children2Reply<'_>, Children2Reply {
            children: cows(&part.names),
            stat: part.stat,
        });
        round_trip!(CountReply, CountReply { count: part.number });
        round_trip!(ErrorReply, ErrorReply { error: part.number });
        let client_info = users
            .iter()
            .map(|(scheme, user)| ClientInfoRecord {
                scheme: scheme.into(),
                user: user.into(),
            })
            .collect();
        round_trip!(WhoAmIReply<'_>, WhoAmIReply { client_info });
        round_trip!(WatcherEvent<'_>, WatcherEvent {
            kind: part.number,
            state: part.number,
            path: part.path(),
        });
    }

    #[test]
    fn multi_operations_are_unchanged_after_encoding_and_decoding(parts in vec(part(), 0..4)) {
        let ops = parts.iter().map(Part::op).collect();
        round_trip!(MultiRequest<'_>, MultiRequest { ops });
        let results = parts.iter().map(Part::result).collect();
        round_trip!(MultiResponse<'_>, MultiResponse { results });
    }

    /// If arbitrary bytes can be decoded, the result can be encoded and decoded again.
    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes in vec(any::<u8>(), 0..80)) {
        for op in OpCode::ALL {
            for body in [frames::request, frames::reply] {
                let mut reader = Reader::new(&bytes);
                if body(*op, &mut reader).is_err() {
                    continue;
                }
                let reading = reader.finish();
                let mut second = Reader::new(&reading.bytes);
                prop_assert_eq!(body(*op, &mut second), Ok(()));
                prop_assert_eq!(second.finish().text, reading.text);
            }
        }
    }

    /// The bytes are those of a valid record, except for one.
    #[test]
    fn decoding_a_record_with_a_changed_byte_never_panics(
        parts in vec(part(), 1..3), at in any::<prop::sample::Index>(), byte in any::<u8>(),
    ) {
        let mut bytes = Vec::new();
        bytes.put(&MultiRequest { ops: parts.iter().map(Part::op).collect() });
        let index = at.index(bytes.len());
        bytes[index] = byte;
        for op in OpCode::ALL {
            drop(frames::request(*op, &mut Reader::new(&bytes)));
            drop(frames::reply(*op, &mut Reader::new(&bytes)));
        }
    }

    /// A length is compared with the rest of the frame before memory is allocated for it.
    #[test]
    fn a_length_that_exceeds_the_frame_is_an_error(
        len in 64..i32::MAX,
        rest in vec(any::<u8>(), 0..60),
    ) {
        let mut bytes = Vec::new();
        bytes.put(&len);
        bytes.extend_from_slice(&rest);
        prop_assert!(Decoder::new(&bytes).buffer().is_err());
        prop_assert!(Decoder::new(&bytes).string().is_err());
        prop_assert!(Decoder::new(&bytes).vector::<Cow<'_, str>>().is_err());
        prop_assert!(Decoder::new(&bytes).vector::<AclRecord<'_>>().is_err());
        prop_assert!(Decoder::new(&bytes).read::<NamesReply<'_>>().is_err());
    }
}
