use diwan_wire_dubbo::{
    DecodeError, Decoded, Kind, Status, decode, fuzz, set_id, write_error, write_heartbeat,
    write_readonly,
};
use proptest::prelude::*;

const FRAME_BYTES_MAX: usize = 1 << 20;

fn decode_hex(text: &str) -> Vec<u8> {
    let text: String = text.split_whitespace().collect();
    let parse_byte = |offset| u8::from_str_radix(&text[offset..offset + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(parse_byte).collect()
}

#[test]
fn heartbeats_and_events_match_the_java_encoding() {
    let mut out = Vec::new();
    write_heartbeat(&mut out, 5);
    assert_eq!(out, decode_hex("dabbe200 0000000000000005 00000001 4e"));
    out.clear();
    write_readonly(&mut out, 6);
    assert_eq!(out, decode_hex("dabba200 0000000000000006 00000002 0152"));
    let Ok(Decoded::Frame { frame, bytes: 18 }) = decode(&out, FRAME_BYTES_MAX) else {
        panic!("not read");
    };
    assert!(frame.is_readonly_event() && !frame.is_writable_event());
}

#[test]
fn an_error_response_uses_the_request_id_and_serialization() {
    for serialization in [2, 23] {
        let mut out = Vec::new();
        write_error(
            &mut out,
            serialization,
            77,
            Status::ServiceNotFound,
            "404|né",
        );

        let Ok(Decoded::Frame { frame, .. }) = decode(&out, FRAME_BYTES_MAX) else {
            panic!("not read");
        };
        assert_eq!(
            (frame.head.id, frame.head.serialization),
            (77, serialization)
        );
        assert_eq!(frame.head.kind, Kind::Response { status: 60 });

        let text: &[u8] = match serialization {
            2 => b"\x06404|n\xc3\xa9",
            _ => b"\0\0\0\x0d\x7a\x48\0\0\0\x07404|n\xc3\xa9",
        };
        assert_eq!(frame.body, text);
    }

    let mut fallback = Vec::new();
    write_error(&mut fallback, 27, 1, Status::ServiceNotFound, "x");
    assert_eq!(
        fallback[2], 2,
        "an unsupported serialization must fall back to Hessian"
    );
}

#[test]
fn truncated_and_invalid_frames_are_detected() {
    let request = &fuzz::seeds()[0];
    for prefix_len in 0..request.len() {
        let Ok(Decoded::Incomplete { bytes }) = decode(&request[..prefix_len], FRAME_BYTES_MAX)
        else {
            panic!("{prefix_len} bytes are no frame");
        };
        assert!(bytes > prefix_len && bytes <= request.len());
    }

    assert_eq!(
        decode(b"GET /", FRAME_BYTES_MAX),
        Err(DecodeError::Magic {
            offset: 0,
            value: b'G'
        })
    );
    assert_eq!(
        decode(b"\xda\xbc", FRAME_BYTES_MAX),
        Err(DecodeError::Magic {
            offset: 1,
            value: 0xbc
        })
    );

    let mut oversized = request.clone();
    oversized[12] = 0x70;
    let Ok(Decoded::TooLarge(rejected)) = decode(&oversized, FRAME_BYTES_MAX) else {
        panic!("taken");
    };
    assert_eq!((rejected.head.id, rejected.bytes >> 24), (7, 0x70));

    oversized[12] = 0xff;
    assert!(matches!(
        decode(&oversized, FRAME_BYTES_MAX),
        Err(DecodeError::NegativeLength(_))
    ));
}

#[test]
fn set_id_changes_only_the_request_id() {
    let mut request = fuzz::seeds()[0].clone();
    let Ok(Decoded::Frame { frame, .. }) = decode(&request, FRAME_BYTES_MAX) else {
        panic!("not read");
    };
    let kind = frame.head.kind;
    let body = frame.body.to_vec();

    set_id(&mut request, u64::MAX - 1);
    let Ok(Decoded::Frame { frame, .. }) = decode(&request, FRAME_BYTES_MAX) else {
        panic!("not read");
    };

    assert_eq!(
        (frame.head.id, frame.head.kind, frame.body),
        (u64::MAX - 1, kind, &body[..])
    );
}

proptest! {
    #[test]
    fn no_bytes_make_it_panic(seed in 0..3usize, changes in prop::collection::vec((any::<u16>(), any::<u8>()), 0..6), cut in any::<u16>()) {
        let mut data = fuzz::seeds().swap_remove(seed);
        for (at, byte) in changes {
            let at = usize::from(at) % data.len();
            data[at] = byte;
        }
        fuzz::fuzz_frames(&data);
        data.truncate(usize::from(cut) % (data.len() + 1));
        fuzz::fuzz_frames(&data);
    }
}
