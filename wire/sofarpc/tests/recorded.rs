//! Tests with frames recorded between SOFARPC implementations in `interop/frames`. All must decode,
//! and no truncation or mutation may cause a panic.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::path::Path;

use diwan_wire_bolt::{Command, Decoded, Frame, Kind, decode};
use diwan_wire_hessian::{Decode, Decoder, Dialect, Encoder, Limits, Throwable, Value};
use diwan_wire_sofarpc::{
    CallResult, Request, RequestHead, fuzz::fuzz_messages, read_response, write_request,
};
use proptest::prelude::*;

/// Returns every frame in a directory with the name of its file. In the files, `>` marks a request
/// and `<` a response.
fn recorded_frames(directory: &str) -> Vec<(String, Vec<u8>)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../interop/frames")
        .join(directory);
    let mut frames = Vec::new();
    for entry in std::fs::read_dir(&directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        for line in std::fs::read_to_string(&path).unwrap().lines() {
            if let Some(hex) = line.strip_prefix("> ").or(line.strip_prefix("< ")) {
                let byte_at =
                    |offset: usize| u8::from_str_radix(&hex[offset..offset + 2], 16).unwrap();
                frames.push((
                    name.clone(),
                    (0..hex.len()).step_by(2).map(byte_at).collect(),
                ));
            }
        }
    }

    frames.sort();
    assert!(frames.len() > 20, "{}", directory.display());
    frames
}

fn decode_complete_frame(name: &str, bytes: &[u8]) -> Frame<'static> {
    let leaked: &'static [u8] = Box::leak(bytes.to_vec().into_boxed_slice());
    match decode(leaked, 64 << 20) {
        Ok(Decoded::Frame { frame, bytes }) if bytes == leaked.len() => frame,
        other => panic!("{name}: {other:?}"),
    }
}

#[test]
fn every_recorded_frame_decodes() {
    // Counts values, exceptions, errors, failures and requests, to show that each kind is covered.
    let mut counts_by_kind = [0; 5];
    for directory in ["java-java", "java-node", "node-java", "node-node"] {
        for (name, bytes) in recorded_frames(directory) {
            let frame = decode_complete_frame(&name, &bytes);
            if frame.head.command == Command::Heartbeat {
                continue;
            }

            if let Kind::Response { .. } = frame.head.kind {
                let response = read_response(
                    &frame,
                    Limits::default(),
                    |decoder| decoder.value().map(drop),
                    |decoder| Throwable::decode(decoder).map(drop),
                    |_| Ok(()),
                );
                match response.unwrap_or_else(|error| panic!("{directory}/{name}: {error}")) {
                    CallResult::Value(()) => counts_by_kind[0] += 1,
                    CallResult::Exception(()) => counts_by_kind[1] += 1,
                    CallResult::Error(message) => {
                        assert!(!message.is_empty(), "{directory}/{name}");
                        counts_by_kind[2] += 1;
                    }
                    CallResult::Failure { .. } => counts_by_kind[3] += 1,
                }
                continue;
            }

            let mut decoder = Decoder::new(frame.content);
            let request = Request::read(&frame, &mut decoder)
                .unwrap_or_else(|error| panic!("{directory}/{name}: {error}"));
            assert!(
                request.service.starts_with("com.diwan."),
                "{directory}/{name}: {}",
                request.service
            );
            if let Some(signatures) = request.signatures {
                let arguments = decoder.values(signatures.len());
                assert!(arguments.is_ok(), "{directory}/{name}: {arguments:?}");
                assert!(
                    decoder.is_empty(),
                    "{directory}/{name}: {} bytes left",
                    frame.content.len() - decoder.position()
                );
            }
            counts_by_kind[4] += 1;
        }
    }

    assert!(
        counts_by_kind.iter().all(|count| *count > 2),
        "{counts_by_kind:?}"
    );
}

#[test]
fn truncated_content_is_always_an_error() {
    for (name, bytes) in recorded_frames("java-java")
        .into_iter()
        .filter(|(_, bytes)| bytes.len() < 2000)
    {
        let frame = decode_complete_frame(&name, &bytes);
        // Only Hessian (1) content is decoded here.
        if frame.head.codec != 1 || frame.head.command == Command::Heartbeat {
            continue;
        }

        for end in 0..frame.content.len() {
            let truncated = Frame {
                content: &frame.content[..end],
                ..frame
            };
            let was_accepted = match truncated.head.kind {
                Kind::Response { .. } => read_response(
                    &truncated,
                    Limits::default(),
                    Decoder::skip,
                    Decoder::skip,
                    |_| Ok(()),
                )
                .is_ok_and(|response| !matches!(response, CallResult::Failure { .. })),
                _ => {
                    let mut decoder = Decoder::new(truncated.content);
                    let result = Request::read(&truncated, &mut decoder);
                    result.is_ok_and(|request| {
                        decoder.values(request.signatures.unwrap().len()).is_ok()
                    })
                }
            };
            assert!(
                !was_accepted,
                "{name}: cut at {end} of {} and still read",
                frame.content.len()
            );
        }
    }
}

#[test]
fn request_round_trips_in_hessian_and_protobuf() {
    let entries = [("rpc_req_baggage.user", "ann"), ("app", "till")]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
    let head = RequestHead {
        service: "com.x.Hello:1.0",
        method: "say",
        target_app: Some("shop"),
        invoke_type: "sync",
        deadline_remain_ms: Some(250),
        entries: &entries,
    };

    // Codec 1 is Hessian, and 11 is Protobuf.
    for codec in [1, 11] {
        let mut out = Vec::new();
        let content = (codec == 11).then_some(&b"message"[..]);
        let bolt = diwan_wire_bolt::Head::request(9, codec, 3000);
        write_request(
            &mut out,
            bolt,
            &head,
            ["int"].into_iter(),
            |encoder| encoder.int(7),
            content,
        )
        .unwrap();

        let frame = decode_complete_frame("own", &out);
        let mut decoder = Decoder::new(frame.content);
        let request = Request::read(&frame, &mut decoder).unwrap();
        assert_eq!(
            (&*request.service, &*request.method),
            ("com.x.Hello:1.0", "say")
        );
        assert_eq!(request.deadline_remain_ms, Some(250));
        assert_eq!(request.header.get("rpc_req_baggage.user"), Some("ann"));

        match request.signatures {
            Some(signatures) => {
                // Java servers read the caller's name only from the request properties.
                let object: Value<'_> = Decoder::new(frame.content).get().unwrap();
                let properties = object.get("requestProps").unwrap();
                let app = properties
                    .entries()
                    .find(|(key, _)| key.as_str() == Some("app"));
                assert_eq!(app.and_then(|(_, value)| value.as_str()), Some("till"));
                assert_eq!(signatures[..], ["int"]);
                assert_eq!(decoder.int(), Ok(7));
            }
            None => assert_eq!(frame.content, b"message"),
        }
    }
}

/// npm's sofa-rpc-node sends the trace context in the body.
#[test]
fn trace_context_in_the_body_is_used_if_the_header_has_none() {
    let trace = Value::map(
        None,
        [
            (Value::str("sofaTraceId"), Value::str("c0")),
            (Value::str("samp"), Value::bool(true)),
        ],
    );
    let properties = [
        (Value::str("rpc_trace_context"), trace),
        (
            Value::str("sofa_head_deadline_remain_time"),
            Value::long(250),
        ),
    ];
    let fields = [
        ("targetServiceUniqueName", Value::str("com.x.Hello:1.0")),
        ("requestProps", Value::map(None, properties)),
        ("methodName", Value::str("say")),
    ];

    let class = "com.alipay.sofa.rpc.core.request.SofaRequest";
    let mut content = Vec::new();
    Encoder::new(Dialect::Draft, &mut content).value(&Value::object(class, fields));

    let mut header = Vec::new();
    diwan_wire_bolt::write_entry(&mut header, "rpc_trace_context.sofaTraceId", "c1");
    let body = [("rpc_trace_context.sofaTraceId".to_owned(), "c0".to_owned())];

    // `request.trace` has the body's entries only if the header has no trace context.
    for (header, expected) in [(&[][..], &body[..]), (&header, &[])] {
        let frame = Frame {
            head: diwan_wire_bolt::Head::request(9, 1, 3000),
            class: class.as_bytes(),
            header,
            content: &content,
        };
        let request = Request::read(&frame, &mut Decoder::new(&content)).unwrap();
        assert_eq!(request.trace, expected);
        assert_eq!(request.deadline_remain_ms, Some(250));
    }
}

proptest! {
    #[test]
    fn mutated_frames_never_panic(which: prop::sample::Index, at: prop::sample::Index, value: u8, cut: prop::sample::Index) {
        let frames = recorded_frames("java-java");
        let small: Vec<_> = frames.into_iter().filter(|(_, bytes)| bytes.len() < 5000).collect();
        let mut bytes = which.get(&small).1.clone();
        let at = at.index(bytes.len());
        bytes[at] = value;
        fuzz_messages(&bytes);
        bytes.truncate(cut.index(bytes.len()));
        fuzz_messages(&bytes);
    }

    #[test]
    fn arbitrary_bytes_never_panic(data: Vec<u8>) {
        fuzz_messages(&data);
    }
}
