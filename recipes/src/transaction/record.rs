//! The data format of a transaction's nodes: lines of text that an operator can read, then the
//! payload.
//!
//! This module is sans-IO. Released revisions refuse a record with a line that they do not know, so
//! new state goes into child nodes.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use super::decision::{AbortReason, Decision, TransactionRole, Vote};

/// The first line of a transaction's node, with the version of the format.
const FORMAT_LINE: &str = "znode-transaction-1";

/// The part of a transaction's data that never changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Header {
    /// Distinguishes this transaction from an earlier one with the same id. It is the suffix of the
    /// names of the child nodes.
    pub(super) guid: String,
    /// The timeout: how long a client waits for the decision before it aborts the transaction, in
    /// whole milliseconds.
    pub(super) timeout: Duration,
    /// The names of the participants: at least one, without duplicates.
    pub(super) participants: Vec<String>,
    pub(super) payload: Vec<u8>,
}

/// The data of a transaction's node: what was proposed, and the decision if there is one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) header: Header,
    pub(super) decision: Option<Decision>,
}

impl Header {
    pub(super) fn without_payload(&self) -> Self {
        Self {
            guid: self.guid.clone(),
            timeout: self.timeout,
            participants: self.participants.clone(),
            payload: Vec::new(),
        }
    }

    /// Returns the name of the node that belongs to this participant.
    pub(super) fn node_name(&self, participant: &str) -> String {
        format!("{participant}-{}", self.guid)
    }

    /// Returns the path of this participant's node, below the node at the path `transaction`.
    pub(super) fn node_path(&self, transaction: &str, participant: &str) -> String {
        znode::path::join(transaction, &self.node_name(participant))
    }
}

impl Record {
    pub(super) fn encode(&self) -> Vec<u8> {
        let Header { guid, timeout, participants, payload } = &self.header;
        let mut lines = vec![
            FORMAT_LINE.to_owned(),
            format!("guid {guid}"),
            format!("patience-ms {}", timeout.as_millis()),
        ];
        for name in participants {
            lines.push(format!("participant {name}"));
        }

        if let Some(decision) = &self.decision {
            let verdict = if decision.is_committed() { "committed" } else { "aborted" };
            lines.push(format!("decision {verdict}"));
            lines.push(match decision.by() {
                TransactionRole::Coordinator => "by-coordinator".to_owned(),
                TransactionRole::Participant(name) => format!("by-participant {name}"),
            });
            if let Decision::Aborted { reason, .. } = decision {
                lines.extend(reason_lines(reason));
            }
        }

        // An empty line separates the text from the payload.
        let mut data = lines.join("\n").into_bytes();
        data.extend_from_slice(b"\n\n");
        data.extend_from_slice(payload);
        data
    }

    /// Decodes the data of a transaction's node. Returns `None` if the data is not in this format.
    pub(super) fn decode(data: &[u8]) -> Option<Self> {
        // The first empty line ends the text. The payload can contain any bytes.
        let text_len = data.windows(2).position(|pair| pair == b"\n\n")?;
        let text = std::str::from_utf8(&data[..text_len]).ok()?;
        let payload = &data[text_len + 2..];

        let mut lines = Lines(text.split('\n').collect());
        if lines.next()? != FORMAT_LINE {
            return None;
        }
        let guid = lines.value("guid").filter(|guid| is_valid_name(guid))?.to_owned();
        let timeout = Duration::from_millis(lines.value("patience-ms")?.parse().ok()?);

        let participants = lines.values("participant");
        let distinct: BTreeSet<_> = participants.iter().collect();
        let has_duplicates = distinct.len() != participants.len();
        let are_valid = participants.iter().all(|name| is_valid_name(name));
        if participants.is_empty() || !are_valid || has_duplicates {
            return None;
        }

        let decision = match lines.value("decision") {
            None => None,
            Some(verdict) => Some(lines.decision(verdict, &participants)?),
        };
        // Any line that is left is not part of this format.
        if !lines.0.is_empty() {
            return None;
        }

        let header = Header { guid, timeout, participants, payload: payload.to_vec() };
        Some(Self { header, decision })
    }
}

/// Encodes the data of a participant's node, which is empty until the participant has voted.
pub(super) fn encode_vote(vote: Option<Vote>) -> &'static str {
    match vote {
        None => "",
        Some(Vote::Yes) => "yes",
        Some(Vote::No) => "no",
    }
}

/// Decodes the vote in a participant's node. Returns `Some(None)` if the participant has not voted
/// yet, and `None` if the data is not a vote.
pub(super) fn decode_vote(data: &[u8]) -> Option<Option<Vote>> {
    [None, Some(Vote::Yes), Some(Vote::No)]
        .into_iter()
        .find(|vote| encode_vote(*vote).as_bytes() == data)
}

/// Returns whether this text can be a part of a node's name, and does not contain a line break.
fn is_valid_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(|c: char| c == '/' || c.is_control())
}

fn reason_lines(reason: &AbortReason) -> Vec<String> {
    match reason {
        AbortReason::Refused => vec!["reason refused".to_owned()],
        AbortReason::Withdrawn => vec!["reason withdrawn".to_owned()],
        AbortReason::Late { missing } => {
            let mut lines = vec!["reason late".to_owned()];
            for name in missing {
                lines.push(format!("missing {name}"));
            }
            lines
        }
    }
}

/// The lines of a transaction's data that were not read yet.
struct Lines<'a>(VecDeque<&'a str>);

impl<'a> Lines<'a> {
    fn next(&mut self) -> Option<&'a str> {
        self.0.pop_front()
    }

    /// Consumes the next line if it begins with `key`, and returns the rest of the line.
    fn value(&mut self, key: &str) -> Option<&'a str> {
        let value = self.0.front()?.strip_prefix(key)?.strip_prefix(' ')?;
        self.0.pop_front();
        Some(value)
    }

    /// Consumes lines as long as they begin with `key`, and returns their values.
    fn values(&mut self, key: &str) -> Vec<String> {
        std::iter::from_fn(|| self.value(key)).map(str::to_owned).collect()
    }

    /// Decodes the lines after `decision <verdict>`. All names in them must be `participants`.
    fn decision(&mut self, verdict: &str, participants: &[String]) -> Option<Decision> {
        let by = self.role(participants)?;
        match verdict {
            "committed" => Some(Decision::Committed { by }),
            "aborted" => Some(Decision::Aborted { by, reason: self.abort_reason(participants)? }),
            _ => None,
        }
    }

    /// Decodes the line that says who has written the decision.
    fn role(&mut self, participants: &[String]) -> Option<TransactionRole> {
        if let Some(name) = self.value("by-participant") {
            let participant = participants.iter().find(|participant| *participant == name)?;
            return Some(TransactionRole::Participant(participant.clone()));
        }
        match self.next()? {
            "by-coordinator" => Some(TransactionRole::Coordinator),
            _ => None,
        }
    }

    fn abort_reason(&mut self, participants: &[String]) -> Option<AbortReason> {
        match self.value("reason")? {
            "refused" => Some(AbortReason::Refused),
            "withdrawn" => Some(AbortReason::Withdrawn),
            "late" => {
                let missing = self.values("missing");
                let are_participants = missing.iter().all(|name| participants.contains(name));
                are_participants.then_some(AbortReason::Late { missing })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    fn record(names: Vec<String>, variant: u8, ms: u64, payload: Vec<u8>) -> Record {
        let by = match variant % 2 {
            0 => TransactionRole::Coordinator,
            _ => TransactionRole::Participant(names[0].clone()),
        };
        let aborted = |reason| Some(Decision::Aborted { by: by.clone(), reason });
        let decision = match variant / 2 {
            0 => None,
            1 => Some(Decision::Committed { by }),
            2 => aborted(AbortReason::Refused),
            3 => aborted(AbortReason::Withdrawn),
            _ => aborted(AbortReason::Late { missing: names[..names.len() / 2].to_vec() }),
        };
        let (guid, timeout) = ("0-1".to_owned(), Duration::from_millis(ms));
        Record { header: Header { guid, timeout, participants: names, payload }, decision }
    }

    #[test]
    fn transaction_is_stored_as_readable_text() {
        let names = vec!["payments".to_owned(), "stock".to_owned()];
        let text = String::from_utf8(record(names, 8, 30_000, b"17".to_vec()).encode()).unwrap();
        let expected = "znode-transaction-1\nguid 0-1\npatience-ms 30000\nparticipant payments\n\
                        participant stock\ndecision aborted\nby-coordinator\nreason late\n\
                        missing payments\n\n17";
        assert_eq!(text, expected);
        assert_eq!([None, Some(Vote::Yes), Some(Vote::No)].map(encode_vote), ["", "yes", "no"]);
        assert_eq!(decode_vote(b"maybe"), None);
    }

    #[test]
    fn contradictory_transaction_data_is_refused() {
        let head = "znode-transaction-1\nguid g\npatience-ms 1\n";
        for rest in [
            "\n",
            "participant a\nparticipant a\n\n",
            "participant a/b\n\n",
            "participant a\ndecision committed\nby-participant b\n\n",
            "participant a\ndecision aborted\nby-coordinator\nreason late\nmissing b\n\n",
            "participant a\ndecision aborted\nby-coordinator\n\n",
            "participant a\ndecision perhaps\nby-coordinator\n\n",
            "participant a\nmore\n\n",
        ] {
            assert_eq!(Record::decode(format!("{head}{rest}").as_bytes()), None, "{rest}");
        }
        assert!(Record::decode(format!("{head}participant a\n\n").as_bytes()).is_some());
    }

    proptest! {
        /// A participant's name has no slash and no control character.
        #[test]
        fn encoded_transaction_is_decoded_to_the_same_transaction(
            names in btree_set(r"[^/\p{Cc}]{1,5}", 1..5), variant in 0_u8..10, ms: u64,
            payload in vec(any::<u8>(), 0..20),
        ) {
            let record = record(names.into_iter().collect(), variant, ms, payload);
            prop_assert_eq!(Record::decode(&record.encode()), Some(record));
        }

        #[test]
        fn decoding_arbitrary_data_never_panics(
            mut data in vec(any::<u8>(), 0..60), at in 0_usize..90, byte: u8, is_garbled: bool,
        ) {
            if is_garbled {
                data = record(vec!["a".to_owned(), "b".to_owned()], 9, 5, data).encode();
                let at = at % data.len();
                data[at] = byte;
            }
            if let Some(read) = Record::decode(&data) {
                prop_assert!(read.encode().len() <= data.len() + 1);
                prop_assert!(!read.header.participants.is_empty());
            }
        }
    }
}
