#![allow(clippy::unwrap_used, reason = "helpers of tests")]
//! Tests with frames captured from real peers, and with truncated and corrupted copies of them.

use diwan_wire_bolt::*;
use proptest::prelude::*;

/// A captured `plus(1, 2)` request of npm sofa-rpc-node 2.10.0. The server's response follows
/// below.
const NODE_REQUEST: &str = "0101000101000000010100000bb8002c002e000000ef636f6d2e616c697061792e736f66612e7270632e636f72652e726571756573742e536f66615265717565737400000007736572766963650000001f636f6d2e6e6f64656a732e746573742e54657374536572766963653a312e304fbc636f6d2e616c697061792e736f66612e7270632e636f72652e726571756573742e536f666152657175657374950a6d6574686f644e616d650d6d6574686f64417267536967731774617267657453657276696365556e697175654e616d650d7461726765744170704e616d650c7265717565737450726f70736f9004706c7573567400115b6a6176612e6c616e672e537472696e676e0203696e7403696e747a1f636f6d2e6e6f64656a732e746573742e54657374536572766963653a312e304e4d07736572766963651f636f6d2e6e6f64656a732e746573742e54657374536572766963653a312e307a9192";
const NODE_RESPONSE: &str = "010000020100000001010000002e000000000062636f6d2e616c697061792e736f66612e7270632e636f72652e726573706f6e73652e536f6661526573706f6e73654fbe636f6d2e616c697061792e736f66612e7270632e636f72652e726573706f6e73652e536f6661526573706f6e7365940769734572726f72086572726f724d73670b617070526573706f6e73650d726573706f6e736550726f70736f90464e934e";
/// Heartbeat of sofa-bolt, Bolt v1.
const HEARTBEAT: &str = "01010000010000002a010000000000000000000000000000";

fn decode_hex(hex: &str) -> Vec<u8> {
    hex.as_bytes()
        .chunks(2)
        .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
        .collect()
}

fn decode_whole_frame(input: &[u8]) -> Frame<'_> {
    match decode(input, FRAME_BYTES_MAX_DEFAULT) {
        Ok(Decoded::Frame { frame, bytes }) => {
            assert_eq!(bytes, input.len());
            frame
        }
        other => panic!("{other:?}"),
    }
}

fn encode_frame(head: Head, class: &[u8], header: &[u8], content: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut writer = FrameWriter::begin(&mut out, head, class);
    writer.header(|out| out.extend_from_slice(header));
    writer.content().extend_from_slice(content);
    writer.finish().unwrap();
    out
}

#[test]
fn a_captured_nodejs_request_round_trips() {
    let input = decode_hex(NODE_REQUEST);
    let request = decode_whole_frame(&input);

    assert_eq!(request.head, Head::request(1, 1, 3000));
    assert_eq!(
        request.class,
        b"com.alipay.sofa.rpc.core.request.SofaRequest"
    );
    assert_eq!(
        HeaderMap::new(request.header).get("service"),
        Some("com.nodejs.test.TestService:1.0")
    );
    assert_eq!(request.content.len(), 0xef);

    assert_eq!(
        encode_frame(request.head, request.class, request.header, request.content),
        input
    );
}

#[test]
fn a_captured_nodejs_response_round_trips() {
    let input = decode_hex(NODE_RESPONSE);
    let response = decode_whole_frame(&input);
    assert_eq!(
        response.head,
        Head::request(1, 1, 3000).response(Status::Success)
    );
    assert!(!response.head.wants_response());
    assert_eq!(
        encode_frame(response.head, response.class, b"", response.content),
        input
    );
}

#[test]
fn a_heartbeat_response_uses_the_heartbeat_command() {
    let input = decode_hex(HEARTBEAT);
    let input = &input[..22];
    let heartbeat = decode_whole_frame(input);
    assert_eq!(heartbeat.head, Head::heartbeat(42, 1));
    assert_eq!(encode_frame(heartbeat.head, b"", b"", b""), input);
    let response = encode_frame(heartbeat.head.response(Status::Success), b"", b"", b"");
    assert_eq!(
        response,
        decode_hex("01000000010000002a0100000000000000000000")
    );
}

#[test]
fn every_truncated_frame_is_reported_as_incomplete() {
    for golden in [NODE_REQUEST, NODE_RESPONSE] {
        let input = decode_hex(golden);
        for end in 0..input.len() {
            match decode(&input[..end], FRAME_BYTES_MAX_DEFAULT) {
                Ok(Decoded::Incomplete { bytes }) => {
                    assert!(bytes > end && bytes <= input.len(), "{end}: {bytes}");
                }
                other => panic!("{end}: {other:?}"),
            }
        }
    }
}

#[test]
fn a_wrong_crc_is_an_error() {
    let head = Head {
        version: Version::V2Crc,
        switch: 1,
        ..Head::request(7, 1, 100)
    };

    let valid = encode_frame(head, b"C", b"", b"content");
    assert_eq!(decode_whole_frame(&valid).content, b"content");

    for offset in 24..valid.len() {
        let mut corrupted = valid.clone();
        corrupted[offset] ^= 0x40;
        assert!(
            matches!(
                decode(&corrupted, FRAME_BYTES_MAX_DEFAULT),
                Err(DecodeError::Crc { offset: 32, .. })
            ),
            "byte {offset}"
        );
    }
}

#[test]
fn version_2_without_the_switch_has_no_crc() {
    for (version, switch, trailer) in [
        (Version::V2, 1, 0),
        (Version::V2Crc, 0, 0),
        (Version::V2Crc, 1, 4),
    ] {
        let head = Head {
            version,
            switch,
            ..Head::request(7, 1, 100)
        };
        assert_eq!(encode_frame(head, b"", b"", b"x").len(), 24 + 1 + trailer);
    }
}

#[test]
fn invalid_header_fields_return_specific_errors() {
    let valid = decode_hex(NODE_REQUEST);
    let patched = |offset: usize, value: &[u8]| {
        let mut corrupted = valid.clone();
        corrupted[offset..offset + value.len()].copy_from_slice(value);
        corrupted
    };

    let cases: [(&str, Vec<u8>, DecodeError); 6] = [
        ("protocol", patched(0, &[13]), DecodeError::Protocol(13)),
        (
            "type",
            patched(1, &[9]),
            DecodeError::Type {
                offset: 1,
                value: 9,
            },
        ),
        ("version", vec![2, 3], DecodeError::Version(3)),
        (
            "class",
            patched(14, &[0xff, 0xff]),
            DecodeError::NegativeLength {
                offset: 14,
                field: "class name",
                value: -1,
            },
        ),
        (
            "header",
            patched(16, &[0x80, 0]),
            DecodeError::NegativeLength {
                offset: 16,
                field: "header",
                value: -32768,
            },
        ),
        (
            "content",
            patched(18, &[0x80, 0, 0, 0]),
            DecodeError::NegativeLength {
                offset: 18,
                field: "content",
                value: i32::MIN,
            },
        ),
    ];

    for (name, input, expected) in cases {
        assert_eq!(
            decode(&input, FRAME_BYTES_MAX_DEFAULT),
            Err(expected),
            "{name}"
        );
    }
}

#[test]
fn a_2_gb_frame_is_rejected_from_its_header_alone() {
    let mut input = decode_hex(NODE_REQUEST)[..22].to_vec();
    input[18..22].copy_from_slice(&i32::MAX.to_be_bytes());
    let Ok(Decoded::TooLarge(oversized)) = decode(&input, FRAME_BYTES_MAX_DEFAULT) else {
        panic!("not refused");
    };
    assert_eq!(oversized.head, Head::request(1, 1, 3000));
    assert_eq!(oversized.bytes, 22 + 0x2c + 0x2e + i32::MAX as u64);
}

#[test]
fn an_oversized_header_fails_and_restores_the_buffer() {
    let mut out = b"before".to_vec();
    let mut writer = FrameWriter::begin(&mut out, Head::request(1, 1, 0), b"C");
    writer.header(|out| out.resize(out.len() + 32768, 0));

    assert_eq!(
        writer.finish(),
        Err(FrameTooLarge {
            part: "header",
            bytes: 32768,
            max: 32767
        })
    );
    assert_eq!(out, b"before");
}

fn arbitrary_head() -> impl Strategy<Value = Head> {
    (
        prop_oneof![Just(Version::V1), Just(Version::V2), Just(Version::V2Crc)],
        prop_oneof![
            any::<i32>().prop_map(|timeout_ms| Kind::Request { timeout_ms }),
            any::<i32>().prop_map(|timeout_ms| Kind::Oneway { timeout_ms }),
            any::<u16>().prop_map(|status| Kind::Response { status }),
        ],
        prop_oneof![
            Just(Command::Heartbeat),
            Just(Command::Request),
            Just(Command::Response),
            (3u16..).prop_map(Command::Other),
        ],
        any::<u32>(),
        any::<u8>(),
        any::<u8>(),
    )
        .prop_map(|(version, kind, command, id, codec, switch)| Head {
            version,
            kind,
            command,
            id,
            codec,
            switch: if version == Version::V1 { 0 } else { switch },
        })
}

proptest! {
    #[test]
    fn frames_round_trip(head in arbitrary_head(), class: Vec<u8>, header: Vec<u8>, content: Vec<u8>) {
        let out = encode_frame(head, &class, &header, &content);
        let expected = Frame { head, class: &class, header: &header, content: &content };
        prop_assert_eq!(decode_whole_frame(&out), expected);
    }

    #[test]
    fn arbitrary_bytes_never_panic(data: Vec<u8>) {
        fuzz::fuzz_frames(&data);
    }

    #[test]
    fn a_mutated_frame_never_panics(at in 0usize..400, value: u8) {
        let mut data = decode_hex(NODE_REQUEST);
        let at = at % data.len();
        data[at] = value;
        fuzz::fuzz_frames(&data);
    }
}
