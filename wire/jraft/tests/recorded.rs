//! Checks that frames recorded from a real JRaft group decode and re-encode to the same bytes.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use diwan_wire_bolt::{Decoded, decode};
use diwan_wire_jraft::{AppendEntriesRequestHeader, Message, fuzz};
use proptest::prelude::*;
use prost::Message as _;

fn recorded_frames() -> Vec<Vec<u8>> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/frames.txt");
    let text = std::fs::read_to_string(path).unwrap();
    let decode_hex = |line: &str| {
        (0..line.len())
            .step_by(2)
            .map(|offset| u8::from_str_radix(&line[offset..offset + 2], 16).unwrap())
            .collect()
    };

    text.lines()
        .filter(|line| !line.starts_with('#') && !line.is_empty())
        .map(decode_hex)
        .collect()
}

#[test]
fn every_recorded_frame_round_trips_to_the_same_bytes() {
    let mut classes = BTreeSet::new();
    for bytes in recorded_frames() {
        let Decoded::Frame { frame, .. } = decode(&bytes, 1 << 20).unwrap() else {
            panic!("a whole frame")
        };
        if frame.class.starts_with(b"harness.") {
            continue;
        }

        let content = Bytes::copy_from_slice(frame.content);
        let message = Message::decode(frame.class, content.clone()).unwrap();
        assert_eq!(message.class().as_bytes(), frame.class);

        let mut encoded = BytesMut::new();
        message.encode(&mut encoded);
        assert_eq!(encoded.freeze(), content, "{message:?}");

        if let Message::AppendEntriesRequest(request) = &message {
            let header = AppendEntriesRequestHeader {
                group_id: request.group_id.clone(),
                server_id: request.server_id.clone(),
                peer_id: request.peer_id.clone(),
            };
            assert_eq!(header.encode_to_vec(), frame.header);
        }

        classes.insert(message.class());
    }

    assert!(classes.len() >= 20, "{classes:?}");
}

proptest! {
    #[test]
    fn damaged_messages_are_errors_or_other_messages(place in any::<prop::sample::Index>(), at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let frames = recorded_frames();
        let bytes = &frames[place.index(frames.len())];
        let Ok(Decoded::Frame { frame, .. }) = decode(bytes, 1 << 20) else { panic!("a whole frame") };
        let mut data = frame.class.to_vec();
        data.push(0);
        data.extend_from_slice(frame.content);
        let at = at.index(data.len());
        data[at] = byte;
        fuzz::fuzz_messages(&data);
        data.truncate(at);
        fuzz::fuzz_messages(&data);
    }
}
