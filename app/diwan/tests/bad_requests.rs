//! Tests of requests with valid Bolt framing but invalid content. Each gets a typed error response,
//! and the connection stays usable.
#![allow(clippy::unwrap_used, reason = "tests")]

use diwan::hessian::{Decode, Decoder, Encoder, Throwable};
use diwan_wire_bolt::{FrameWriter, Head, HeaderMap, Kind, Status, write_entry};
use diwan_wire_sofarpc::names::{REQUEST_CLASS, RESPONSE_CLASS, SERVER_EXCEPTION_CLASS};
use diwan_wire_sofarpc::{CallResult, RequestHead, read_response, write_request};

use crate::support::*;

const HELLO: &str = "com.x.Hello:1.0";

pub(crate) fn request_head<'a>(service: &'a str, method: &'a str) -> RequestHead<'a> {
    RequestHead {
        service,
        method,
        target_app: None,
        invoke_type: "sync",
        deadline_remain_ms: None,
        entries: &[],
    }
}

fn write_call(
    out: &mut Vec<u8>,
    id: u32,
    codec: u8,
    (service, method): (&str, &str),
    signatures: &[&str],
    arguments: impl FnOnce(&mut Encoder<'_>),
) {
    let frame = Head::request(id, codec, 1000);
    write_request(
        out,
        frame,
        &request_head(service, method),
        signatures.iter().copied(),
        arguments,
        None,
    )
    .unwrap();
}

/// Writes a request with the given raw content.
fn write_raw_request(out: &mut Vec<u8>, id: u32, content: &[u8]) {
    let mut writer = FrameWriter::begin(out, Head::request(id, 1, 1000), REQUEST_CLASS.as_bytes());
    writer.header(|out| {
        write_entry(out, "service", HELLO);
        write_entry(out, "sofa_head_method_name", "say");
    });
    writer.content().extend_from_slice(content);
    writer.finish().unwrap();
}

/// Summarizes a response in one line.
fn summarize_response(frame: &diwan::net::bolt::OwnedFrame) -> String {
    let frame = frame.frame();
    let Kind::Response { status } = frame.head.kind else {
        panic!("{frame:?}")
    };

    if status == Status::Success.code() {
        assert_eq!(frame.class, RESPONSE_CLASS.as_bytes());
        let response = read_response(
            &frame,
            Default::default(),
            |decoder| Ok(decoder.value()?.describe()),
            |decoder| Throwable::decode(decoder).map(|thrown| thrown.to_string()),
            |content| Ok(String::from_utf8_lossy(content).into_owned()),
        );
        return match response.unwrap() {
            CallResult::Value(value) => format!("value {value}"),
            CallResult::Exception(thrown) => format!("exception {thrown}"),
            CallResult::Error(message) => {
                assert_eq!(
                    HeaderMap::new(frame.header).get("sofa_head_response_error"),
                    Some("true")
                );
                format!("error {message}")
            }
            CallResult::Failure { .. } => unreachable!(),
        };
    }

    assert_eq!(frame.class, SERVER_EXCEPTION_CLASS.as_bytes());
    assert_eq!(frame.head.codec, 1, "whatever codec was asked in");
    let thrown = Throwable::decode(&mut Decoder::new(frame.content)).unwrap();
    format!("status {status:#x} {}", thrown.message.unwrap())
}

/// Asserts that the response is Bolt's error for a request that cannot be deserialized.
#[track_caller]
fn assert_deserialization_error(response: &diwan::net::bolt::OwnedFrame) {
    let deserialization = "status 0x12 [Server]OriginErrorMsg: com.alipay.remoting.exception.DeserializationException: ";
    let summary = summarize_response(response);
    assert!(summary.starts_with(deserialization), "{summary}");
}

#[tokio::test]
async fn invalid_requests_get_sofarpc_errors_and_keep_the_connection() {
    let server = start_hello_server();
    let raw = RawConnection::connect(server.local_addr());

    // An unknown service.
    let response = raw
        .call(|out, id| write_call(out, id, 1, ("com.x.Nowhere:1.0", "say"), &[], |_| ()))
        .await;
    assert_eq!(
        summarize_response(&response),
        "error RPC-020100010: RPC cannot find service: [com.x.Nowhere:1.0] "
    );

    // An unknown method, and a known method with the wrong number of parameters.
    for (method, signatures) in [
        ("shout", &[] as &[&str]),
        ("say", &[]),
        ("say", &["int", "int"]),
    ] {
        let response = raw
            .call(|out, id| write_call(out, id, 1, (HELLO, method), signatures, |_| ()))
            .await;
        let expected = format!(
            "error RPC-020100011: Cannot find invoke method: [{method}], service: [{HELLO}] "
        );
        assert_eq!(summarize_response(&response), expected);
    }

    // Three invalid requests: fewer arguments than signatures, an argument of the wrong type, and a
    // gadget class in place of a `Person`.
    let string = &["java.lang.String"];
    let response = raw
        .call(|out, id| write_call(out, id, 1, (HELLO, "say"), string, |_| ()))
        .await;
    assert_deserialization_error(&response);

    let response = raw
        .call(|out, id| {
            write_call(out, id, 1, (HELLO, "say"), string, |e| {
                e.list_begin(None, 0)
            })
        })
        .await;
    assert_deserialization_error(&response);

    let response = raw
        .call(|out, id| {
            write_call(
                out,
                id,
                1,
                (HELLO, "greet"),
                &["com.x.Person", "int"],
                |e| {
                    e.object_dyn("com.sun.rowset.JdbcRowSetImpl", &["dataSourceName"]);
                    e.str("ldap://evil/x");
                    e.int(1);
                },
            );
        })
        .await;
    assert!(
        summarize_response(&response).contains("com.sun.rowset.JdbcRowSetImpl"),
        "{}",
        summarize_response(&response)
    );
    assert_deserialization_error(&response);

    // Codecs other than Hessian (1), which this service does not support.
    for codec in [2, 11, 12, 99] {
        let response = raw
            .call(|out, id| write_call(out, id, codec, (HELLO, "say"), string, |e| e.str("x")))
            .await;
        assert!(
            summarize_response(&response).contains(&format!("codec {codec} is not supported")),
            "{}",
            summarize_response(&response)
        );
    }

    // A Bolt request whose class is not SOFARPC's request class.
    let response = raw
        .call(|out, id| {
            FrameWriter::begin(out, Head::request(id, 1, 0), b"com.example.Nothing")
                .finish()
                .unwrap()
        })
        .await;
    assert_eq!(
        summarize_response(&response),
        "status 0x2 No user processor found for request: com.example.Nothing"
    );

    // Content that is no request object: empty, garbage, a Hessian null and a Hessian integer.
    for content in [&b""[..], b"\xff\xfe garbage", b"N", b"\x91"] {
        let response = raw
            .call(|out, id| write_raw_request(out, id, content))
            .await;
        assert_deserialization_error(&response);
    }

    // A truncated header map.
    let response = raw
        .call(|out, id| {
            let mut writer =
                FrameWriter::begin(out, Head::request(id, 1, 0), REQUEST_CLASS.as_bytes());
            writer.header(|out| out.extend_from_slice(b"\0\0\0\x07service\0\0\x7f\xff"));
            writer.finish().unwrap();
        })
        .await;
    assert!(
        summarize_response(&response)
            .contains("header truncated at byte 15: 32767 bytes needed, 0 left"),
        "{}",
        summarize_response(&response)
    );

    let response = raw
        .call(|out, id| write_call(out, id, 1, (HELLO, "say"), string, |e| e.str("Ann")))
        .await;
    assert_eq!(
        summarize_response(&response),
        "value \"Hello, Ann!\"",
        "the connection is still usable"
    );
    assert_eq!(server.connections(), 1);
}

#[tokio::test]
async fn hostile_hessian_is_rejected_with_bounded_work() {
    let server = start_hello_server();
    let raw = RawConnection::connect(server.local_addr());
    // Builds the content of a call to `say`, with raw bytes in place of its argument.
    let content_with = |arguments: &dyn Fn(&mut Vec<u8>)| {
        let mut frame = Vec::new();
        write_call(
            &mut frame,
            0,
            1,
            (HELLO, "say"),
            &["java.lang.String"],
            |_| (),
        );
        let diwan_wire_bolt::Decoded::Frame { frame, .. } =
            diwan_wire_bolt::decode(&frame, 1 << 20).unwrap()
        else {
            panic!()
        };
        let mut content = frame.content.to_vec();
        arguments(&mut content);
        content
    };

    let cases: [(&str, Vec<u8>); 4] = [
        // Lists nested 100,000 deep.
        (
            "nested",
            content_with(&|out| out.extend_from_slice(&b"Vn\x01".repeat(100_000))),
        ),
        // A list that contains itself. References 0 to 2 are the request's own containers.
        (
            "cycle",
            content_with(&|out| out.extend_from_slice(b"Vn\x01\x4a\x03z")),
        ),
        // A string whose declared length exceeds the request.
        (
            "length",
            content_with(&|out| out.extend_from_slice(b"S\xff\xffab")),
        ),
        // A list with a declared length of 2 billion.
        (
            "count",
            content_with(&|out| out.extend_from_slice(b"Vl\x7f\xff\xff\xff")),
        ),
    ];

    // Status 0x12 is Bolt's deserialization error.
    for (name, content) in cases {
        let response = raw
            .call(|out, id| write_raw_request(out, id, &content))
            .await;
        let summary = summarize_response(&response);
        assert!(summary.starts_with("status 0x12 "), "{name}: {summary}");
    }

    // An expansion bomb: each list references the previous one twice, so expanding it would take
    // 2^64 steps.
    let bomb = content_with(&|out| {
        out.extend_from_slice(b"Vn\x40");
        out.extend_from_slice(b"Vn\x00z");
        for level in 4u8..67 {
            out.extend_from_slice(&[b'V', b'n', 2, 0x4a, level, 0x4a, level, b'z']);
        }
        out.push(b'z');
    });

    let response = raw.call(|out, id| write_raw_request(out, id, &bomb)).await;
    assert!(
        summarize_response(&response).starts_with("status 0x12 "),
        "{}",
        summarize_response(&response)
    );

    // The server still responds to valid calls.
    assert_eq!(
        hello_client(&server).say("Ann".into()).await.unwrap(),
        "Hello, Ann!"
    );
}
