//! Fuzz targets of this crate, run on seeds by the test suite and by cargo-fuzz from `fuzz/`.

use bytes::Bytes;
use diwan_storage_raft::{Body, LogId, Token};
use diwan_storage_wal::GroupId;
use diwan_wire_jraft::Message;

use crate::batch;
use crate::hello;
use crate::wire::{
    RequestKind, decode_request, decode_response, encode_request, encode_response, entry_from_disk,
    entry_to_disk,
};

/// Checks that any decodable message survives a round trip as a JRaft message, as a core message
/// and as WAL entries. The input is the class name, a zero byte and the content.
pub fn fuzz_messages(data: &[u8]) {
    diwan_wire_jraft::fuzz::fuzz_messages(data);

    let end = data.iter().position(|byte| *byte == 0);
    let (class, content) = data.split_at(end.unwrap_or(data.len()));
    let content = Bytes::copy_from_slice(content.get(1..).unwrap_or(&[]));
    check_wal_entry_round_trip(content.clone());

    let Ok(message) = Message::decode(class, content) else {
        return;
    };
    let kind = match &message {
        Message::RequestVoteResponse(_) => RequestKind::Vote,
        Message::InstallSnapshotResponse(_) => RequestKind::Install,
        Message::TimeoutNowResponse(_) => RequestKind::TimeoutNow,
        Message::ReadIndexResponse(_) => RequestKind::ReadIndex,
        _ => RequestKind::Append,
    };

    if let Ok(body) = decode_response(message.clone()) {
        assert_eq!(
            decode_response(encode_response(body.clone(), kind)),
            Ok(body)
        );
    }

    if let Ok(read) = decode_request(message) {
        if let Body::AppendRequest(append) = &read.body {
            for entry in &append.entries {
                let (kind, data) = entry_to_disk(entry);
                assert_eq!(entry_from_disk(entry.id, kind, data).as_ref(), Ok(entry));
            }
        }

        let encoded = encode_request(&read.group, &read.from, &read.to, read.body.clone())
            .expect("a decoded request must be encodable");
        assert_eq!(decode_request(encoded), Ok(read));
    }
}

/// Checks that any decodable handshake message survives a round trip and that neither side accepts
/// it as proof of the token.
pub fn fuzz_hello(data: &[u8]) {
    let token = hello::ClusterToken::new(&[7; hello::TOKEN_BYTES_MIN]).ok();
    let mut listener = hello::Listener::default();
    listener.handle_request(token.as_ref(), "a:1", [1; 32], data);
    assert!(!listener.is_authenticated());

    let Ok(message) = hello::Message::decode(data) else {
        return;
    };
    assert_eq!(message.encode(), data);

    if let Some(token) = token {
        let mut dialer = hello::Dialer::new(token, "a:1", [1; 32]);
        assert!(!matches!(dialer.handle_response(&message), Ok(None)));
    }
}

/// Returns one handshake message of each kind as fuzz seeds.
pub fn hello_seeds() -> Vec<Vec<u8>> {
    let nonce = [3; 32];
    let to = "10.0.0.1:8701".to_owned();
    [
        hello::Message::Hello { nonce, to },
        hello::Message::Challenge { nonce },
        hello::Message::Proof(nonce),
        hello::Message::Accepted(nonce),
        hello::Message::Refused(hello::RejectionReason::OtherToken),
    ]
    .iter()
    .map(hello::Message::encode)
    .collect()
}

/// Checks that each decodable item of a message batch survives a round trip.
pub fn fuzz_batch(data: &[u8]) {
    let mut items = 0;
    for item in batch::read_items(data) {
        items += 1;
        let Ok(decoded) = &item else { continue };
        let mut encoded = Vec::new();
        let is_encoded =
            batch::append_item(&mut encoded, decoded.token, decoded.group, &decoded.message);
        assert!(is_encoded, "a decoded item must be encodable");
        assert_eq!(batch::read_items(&encoded).collect::<Vec<_>>(), [item]);
    }
    assert!(items <= data.len(), "every item must consume input");
}

/// Builds fuzz seeds from messages encoded as class name, zero byte and content: one batch per
/// message, and one with all of them.
pub fn batch_seeds(messages: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let mut combined = Vec::new();
    let mut seeds = Vec::new();

    for (number, message) in (0_u64..).zip(messages) {
        let Some(end) = message.iter().position(|byte| *byte == 0) else {
            continue;
        };
        let content = Bytes::copy_from_slice(&message[end + 1..]);
        let Ok(message) = Message::decode(&message[..end], content) else {
            continue;
        };

        let mut single = Vec::new();
        if batch::append_item(&mut single, Token(number), GroupId(!number), &message) {
            combined.extend_from_slice(&single);
            seeds.push(single);
        }
    }

    seeds.push(combined);
    seeds
}

/// Decodes the content as a WAL entry whose first byte is the kind, and checks the round trip.
fn check_wal_entry_round_trip(mut content: Bytes) {
    if content.is_empty() {
        return;
    }
    let kind = content.split_to(1)[0];
    let id = LogId { term: 1, index: 1 };
    if let Ok(entry) = entry_from_disk(id, kind, content) {
        let (kind, data) = entry_to_disk(&entry);
        assert_eq!(entry_from_disk(id, kind, data), Ok(entry));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use diwan_storage_raft::{AppendRequest, Configuration, Entry, Payload, PeerId};
    use proptest::prelude::*;

    use super::*;
    use crate::wire::{Request, WireError, add_checksums};

    fn any_peers() -> impl Strategy<Value = Vec<PeerId>> {
        let peer = "[a-z0-9.]{1,20}:[1-9][0-9]{0,3}(:[0-9]{1,2}(:-?[0-9]{1,3})?)?";
        prop::collection::vec(peer.prop_map(|name| name.parse().unwrap()), 1..5)
    }

    fn any_payload() -> impl Strategy<Value = Payload> {
        let members =
            (any_peers(), any_peers(), any_peers()).prop_map(|(peers, learners, old_peers)| {
                Payload::Configuration(Arc::new(Configuration {
                    peers,
                    learners,
                    old_peers,
                    ..Configuration::default()
                }))
            });
        let data = prop::collection::vec(any::<u8>(), 0..50);

        prop_oneof![
            Just(Payload::NoOp),
            any::<[u8; 16]>()
                .prop_map(|id| Payload::ClusterId(diwan_storage_raft::ClusterId::from_bytes(id))),
            data.prop_map(|data| Payload::Data(data.into())),
            members,
        ]
    }

    proptest! {
        #[test]
        fn append_request_round_trips(
            payloads in prop::collection::vec(any_payload(), 0..6),
            heartbeat: bool,
            (term, index, committed) in (1..1_u64 << 40, 0..1_u64 << 40, 0..1_u64 << 40),
        ) {
            let ids = (index + 1..).map(|index| LogId { term, index });
            let append = AppendRequest {
                term,
                prev: LogId { term, index },
                committed,
                heartbeat: heartbeat && payloads.is_empty(),
                quiesce: heartbeat && payloads.is_empty() && committed % 2 == 0,
                entries: ids.zip(payloads).map(|(id, payload)| Entry { id, payload }).collect(),
            };
            let from = PeerId::new("a", 1);
            let to = PeerId::new("b", 2);
            let request = Request { group: "g".into(), from, sender: None, to, body: Body::AppendRequest(append) };
            let mut message = encode_request(&request.group, &request.from, &request.to, request.body.clone()).unwrap();
            prop_assert_eq!(decode_request(message.clone()), Ok(request.clone()));
            add_checksums(&mut message);
            prop_assert_eq!(decode_request(message), Ok(request));
        }

        /// A flipped bit is detected in any entry and any payload type.
        #[test]
        fn corrupt_entry_fails_its_checksum(
            payloads in prop::collection::vec(any_payload(), 1..6),
            index in 0..1_u64 << 40,
            at: prop::sample::Index,
            bit in 0_u8..40,
        ) {
            let prev = LogId { term: 1, index };
            let ids = (index + 1..).map(|index| LogId { term: 1, index });
            let append = AppendRequest {
                term: 1,
                prev,
                committed: 0,
                heartbeat: false,
                quiesce: false,
                entries: ids.zip(payloads).map(|(id, payload)| Entry { id, payload }).collect(),
            };
            let from = PeerId::new("a", 1);
            let to = PeerId::new("b", 2);
            let mut message = encode_request("g", &from, &to, Body::AppendRequest(append)).unwrap();
            add_checksums(&mut message);
            let Message::AppendEntriesRequest(append) = &mut message else { unreachable!() };
            let place = at.index(append.entries.len());
            match append.data.take().filter(|data| !data.is_empty()) {
                Some(data) => {
                    let mut data = data.to_vec();
                    let place = at.index(data.len());
                    data[place] ^= 1 << (bit % 8);
                    append.data = Some(data.into());
                }
                None => append.entries[place].term ^= 1 << bit,
            }
            let damaged = matches!(decode_request(message), Err(WireError::Checksum { .. }));
            prop_assert!(damaged);
        }
    }
}
