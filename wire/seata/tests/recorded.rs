//! Tests with frames recorded between the Java client 2.6.0 and Seata server 2.0.0.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::path::Path;

use diwan_wire_seata::binary::{self, BodyError};
use diwan_wire_seata::frame::{
    Decoded, EncodingCodes, FRAME_BYTES_MAX, FrameError, Kind, decode, write,
};
use diwan_wire_seata::fuzz::fuzz_frames;
use diwan_wire_seata::{BranchStatus, GlobalStatus, Message};
use proptest::prelude::*;

/// Returns all frames of all recordings.
fn recorded_frames() -> Vec<Vec<u8>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/frames");
    let mut frames = Vec::new();
    for directory in [root.clone(), root.join("unmerged")] {
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.extension().is_none_or(|extension| extension != "hex") {
                continue;
            }
            let text = std::fs::read_to_string(path).unwrap();
            let lines = text.lines().filter(|line| !line.starts_with('#'));
            frames.extend(lines.filter_map(|line| decode_hex(line.split(' ').nth(3)?)));
        }
    }
    frames
}

fn decode_hex(hex: &str) -> Option<Vec<u8>> {
    let byte = |offset| u8::from_str_radix(hex.get(offset..offset + 2)?, 16).ok();
    (0..hex.len()).step_by(2).map(byte).collect()
}

fn decode_frame(frame: &[u8]) -> (Kind, i32, EncodingCodes, Option<Message>) {
    let Ok(Decoded::Frame {
        frame: decoded,
        bytes,
    }) = decode(frame, FRAME_BYTES_MAX)
    else {
        panic!("{frame:02x?}");
    };
    assert_eq!(bytes, frame.len());
    assert_eq!(
        (decoded.encoding, decoded.head_map.len()),
        (EncodingCodes::DEFAULT, 0)
    );
    let message = match decoded.kind {
        Kind::Ping | Kind::Pong => None,
        _ => Some(binary::decode(decoded.body).unwrap()),
    };
    (decoded.kind, decoded.id, decoded.encoding, message)
}

#[test]
fn recorded_frames_round_trip_byte_for_byte() {
    let frames = recorded_frames();
    assert!(frames.len() > 900, "{}", frames.len());

    for frame in frames {
        let (kind, id, form, message) = decode_frame(&frame);
        let mut encoded = Vec::new();
        write(&mut encoded, kind, form, id, |out| {
            message
                .iter()
                .for_each(|message| binary::encode(message, out));
        });
        assert_eq!(encoded, frame, "{message:?}");
    }
}

#[test]
fn recorded_frames_decode_to_the_expected_messages() {
    let begin =
        decode_hex("dada010000002400100001000000000200010000ea60000c656d7074792d636f6d6d6974")
            .unwrap();
    let (kind, id, _, message) = decode_frame(&begin);
    assert_eq!((kind, id), (Kind::Request, 2));
    let name = "empty-commit".to_owned();
    assert_eq!(
        message,
        Some(Message::GlobalBegin {
            timeout_ms: 60_000,
            name
        })
    );

    let frames = recorded_frames();
    let messages: Vec<Message> = frames
        .iter()
        .filter_map(|frame| decode_frame(frame).3)
        .collect();
    let assert_contains =
        |predicate: &dyn Fn(&Message) -> bool| assert!(messages.iter().any(predicate));
    assert_contains(&|message| {
        matches!(
            message,
            Message::GlobalCommitResult(_, GlobalStatus::Committed)
        )
    });
    assert_contains(
        &|message| matches!(message, Message::Merge { messages, ids } if !messages.is_empty() && ids.len() == messages.len()),
    );
    assert_contains(
        &|message| matches!(message, Message::BranchRollbackResult(ended) if ended.status == BranchStatus::PhaseTwoRollbacked),
    );
}

#[test]
fn truncated_frames_are_incomplete_and_truncated_bodies_fail_cleanly() {
    for frame in recorded_frames().iter().take(400) {
        for length in 0..frame.len() {
            let Ok(Decoded::Incomplete { bytes }) = decode(&frame[..length], FRAME_BYTES_MAX)
            else {
                panic!("{length} of {frame:02x?}");
            };
            assert!(bytes > length && bytes <= frame.len());
        }

        let body = &frame[16..];
        for length in 0..body.len() {
            // Some trailing fields are optional, so a truncated body may still be valid.
            if let Err(error) = binary::decode(&body[..length]) {
                assert!(matches!(error.problem, BodyError::Short { .. }), "{error}");
                assert!(error.offset <= length);
            }
        }
    }
}

#[test]
fn invalid_frame_headers_produce_specific_errors() {
    let frame = |corrupt: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = Vec::new();
        write(&mut bytes, Kind::Ping, EncodingCodes::DEFAULT, 7, |_| {});
        corrupt(&mut bytes);
        decode(&bytes, 100).map(drop)
    };

    let magic = FrameError::Magic {
        offset: 1,
        value: 0,
    };
    assert_eq!(frame(&|bytes| bytes[1] = 0), Err(magic));
    assert_eq!(frame(&|bytes| bytes[2] = 9), Err(FrameError::Version(9)));
    assert_eq!(frame(&|bytes| bytes[2] = 0), Err(FrameError::Old));

    let limit = 100;
    assert_eq!(
        frame(&|bytes| bytes[3] = 9),
        Err(FrameError::Length {
            bytes: 0x0900_0010,
            limit
        })
    );
    assert_eq!(
        frame(&|bytes| bytes[6] = 9),
        Err(FrameError::Length { bytes: 9, limit })
    );

    let head = |head| Err(FrameError::HeadLength { head, bytes: 16 });
    assert_eq!(frame(&|bytes| bytes[8] = 9), head(9));
    assert_eq!(frame(&|bytes| bytes[8] = 17), head(17));
    assert_eq!(frame(&|bytes| bytes[9] = 5), Err(FrameError::Kind(5)));
    assert_eq!(frame(&|_| {}), Ok(()));
}

#[test]
fn invalid_bodies_are_rejected_with_their_offset() {
    let decode_error = |hex: &str| {
        binary::decode(&decode_hex(hex).unwrap())
            .unwrap_err()
            .to_string()
    };

    assert_eq!(
        decode_error("0000"),
        "byte 0: unknown or misplaced message type 0"
    );
    assert_eq!(decode_error("0007ffff"), "byte 4: negative length -1");
    assert_eq!(
        decode_error("00070001ff0000"),
        "byte 4: a string is not valid UTF-8"
    );
    assert_eq!(
        decode_error("000801001f"),
        "byte 4: 31 is not a valid global transaction status"
    );

    // A nested merged message, and one whose count exceeds its content.
    assert_eq!(
        decode_error("003b000000000001003b"),
        "byte 8: unknown or misplaced message type 59"
    );
    assert!(decode_error("003b00000000ffff").contains("more bytes"));
}

proptest! {
    #[test]
    fn any_bytes_are_borne(data in prop::collection::vec(any::<u8>(), 0..400), number in any::<prop::sample::Index>(), at in any::<prop::sample::Index>()) {
        fuzz_frames(&data);
        let _ = binary::decode(&data);
        let frames = recorded_frames();
        let mut frame = frames[number.index(frames.len())].clone();
        let at = at.index(frame.len());
        frame.splice(at..at + 1, data.iter().copied().take(3));
        fuzz_frames(&frame);
    }
}
