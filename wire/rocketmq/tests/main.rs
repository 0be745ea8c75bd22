//! Tests with frames and messages of RocketMQ 5.5, and round-trip tests.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::net::SocketAddr;

use diwan_wire_rocketmq::{
    Broker, Command, Decoded, Form, FrameError, Message, OffsetId, Properties, Route, check_group,
    check_topic, decode, key, split_batch,
};
use proptest::prelude::*;

fn decode_complete(bytes: &[u8]) -> (Command, Vec<u8>) {
    match decode(bytes).unwrap() {
        Decoded::Whole {
            command,
            body,
            bytes: total_bytes,
        } => {
            assert_eq!(total_bytes, bytes.len());
            (command, body.to_vec())
        }
        Decoded::Incomplete { bytes } => panic!("{bytes} bytes are wanted"),
    }
}

fn build_frame(header_format: u32, header: &[u8], body: &[u8]) -> Vec<u8> {
    let mut out = ((4 + header.len() + body.len()) as u32)
        .to_be_bytes()
        .to_vec();
    out.extend((header_format << 24 | header.len() as u32).to_be_bytes());
    out.extend(header);
    out.extend(body);
    out
}

/// The response of broker 5.5.0 to a send request.
const SEND_RESPONSE_HEADER: &str = r#"{"code":0,"extFields":{"queueId":"0","transactionId":"ABC","msgId":"7F00000100002A9F0000000000000403","TRACE_ON":"true","MSG_REGION":"DefaultRegion","queueOffset":"0"},"flag":1,"language":"JAVA","opaque":7,"serializeTypeCurrentRPC":"JSON","version":513}"#;

#[test]
fn rocketmq_send_response_round_trips() {
    let (command, body) = decode_complete(&build_frame(0, SEND_RESPONSE_HEADER.as_bytes(), b""));
    assert!(command.is_response() && !command.is_oneway() && body.is_empty());
    assert_eq!((command.code, command.opaque, command.version), (0, 7, 513));
    assert_eq!(command.fields.get("transactionId"), Some("ABC"));

    let id: OffsetId = command.fields.get("msgId").unwrap().parse().unwrap();
    let host: SocketAddr = "127.0.0.1:10911".parse().unwrap();
    assert_eq!(
        id,
        OffsetId {
            host,
            offset: 0x403
        }
    );
    assert_eq!(id.to_string(), "7F00000100002A9F0000000000000403");

    let mut encoded = Vec::new();
    command.write(&body, &mut encoded);
    assert_eq!(
        std::str::from_utf8(&encoded[8..]).unwrap(),
        SEND_RESPONSE_HEADER
    );
}

/// Decodes a message from a pull response of broker 5.5.0, with its timestamps set to 1.
#[test]
fn rocketmq_pulled_message_round_trips() {
    let bytes = b"\x00\x00\x00\xb7\xda\xa3 \xa76\x10\xa6\x86\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x04\x03\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x7f\x00\x00\x01\x00\x00\xb3\xaa\x00\x00\x00\x00\x00\x00\x00\x01\x7f\x00\x00\x01\x00\x00*\x9f\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x05hello\x05Probe\x00RMSG_REGION\x01DefaultRegion\x02UNIQ_KEY\x01ABC\x02CLUSTER\x01DefaultCluster\x02TAGS\x01a\x02TRACE_ON\x01true\x02";
    let (message, length) = Message::read(bytes).unwrap();
    assert_eq!(length, bytes.len());
    assert_eq!((message.topic, message.body), ("Probe", &b"hello"[..]));
    assert_eq!(message.physical_offset, 0x403);
    assert_eq!(Properties::find(message.properties, key::TAGS), Some("a"));

    let mut encoded = Vec::new();
    message.write(&mut encoded);
    assert_eq!(encoded, bytes);

    for cut in 0..bytes.len() {
        Message::read(&bytes[..cut]).unwrap_err();
    }
}

#[test]
fn route_keys_are_quoted_only_for_new_clients() {
    let broker = Broker {
        name: "broker-a".into(),
        cluster: "DefaultCluster".into(),
        addresses: [(0, "127.0.0.1:10911".to_owned())].into(),
    };
    let route = Route {
        brokers: vec![broker],
        queues: vec![("broker-a".into(), 1, 1, 6)],
        ..Route::default()
    };

    let legacy_json = r#"{"brokerDatas":[{"brokerAddrs":{0:"127.0.0.1:10911"},"brokerName":"broker-a","cluster":"DefaultCluster","enableActingMaster":false}],"filterServerTable":{},"queueDatas":[{"brokerName":"broker-a","perm":6,"readQueueNums":1,"topicSysFlag":0,"writeQueueNums":1}]}"#;
    assert_eq!(route.write(false), legacy_json);
    assert_eq!(route.write(true), legacy_json.replace("{0:", "{\"0\":"));
}

#[test]
fn invalid_lengths_and_headers_are_rejected() {
    let decode_error = |bytes: &[u8]| decode(bytes).unwrap_err();
    assert_eq!(decode_error(&[0, 0, 0, 3]), FrameError::Length(3));
    assert_eq!(decode_error(&[0xff; 4]), FrameError::Length(-1));
    let too_long = [1, 0, 0, 1, 0, 0, 0, 0];
    assert_eq!(decode_error(&too_long), FrameError::Length((16 << 20) + 1));

    // A header that is longer than its command.
    let header = decode_error(&[0, 0, 0, 8, 0, 0, 0, 5, 0, 0, 0, 0]);
    let expected = FrameError::HeaderLength {
        header: 5,
        command: 8,
    };
    assert_eq!(header, expected);

    // The header formats are JSON (0) and binary (1).
    assert_eq!(
        decode_error(&build_frame(2, b"{}", b"")),
        FrameError::Form(2)
    );
    for header in [
        &b"[]"[..],
        b"{",
        b"{\"code\":\"x\"}",
        b"{\"code\":1,\"extFields\":7}",
    ] {
        assert!(matches!(
            decode_error(&build_frame(0, header, b"")),
            FrameError::Header { .. }
        ));
    }

    // A binary header that is too short.
    assert!(matches!(
        decode_error(&build_frame(1, &[0; 12], b"")),
        FrameError::Header { at: 17, .. }
    ));

    // The length of the remark exceeds the header.
    let mut binary = vec![0; 21];
    binary[13] = 0x7f;
    assert!(matches!(
        decode_error(&build_frame(1, &binary, b"")),
        FrameError::Header { .. }
    ));
}

#[test]
fn rocketmq_batch_is_split_into_messages() {
    let encode_message = |flag: u8, body: &[u8], properties: &[u8]| {
        let mut out = vec![0; 15];
        out.push(flag);
        out.extend((body.len() as u32).to_be_bytes());
        out.extend(body);
        out.extend((properties.len() as u16).to_be_bytes());
        out.extend(properties);
        out
    };

    let body_of_two = [
        encode_message(1, b"a", b"x\x01y\x02"),
        encode_message(2, b"", b""),
    ]
    .concat();
    let expected = vec![(1, &b"a"[..], "x\u{1}y\u{2}"), (2, &b""[..], "")];
    assert_eq!(split_batch(&body_of_two).unwrap(), expected);
    split_batch(&body_of_two[..body_of_two.len() - 1]).unwrap_err();
}

#[test]
fn topic_and_group_names_are_validated() {
    check_topic("a-Z_0|%").unwrap();
    check_topic(&format!("%RETRY%{}", "g".repeat(120))).unwrap();
    for name in ["", "a b", "ä", &"t".repeat(128)] {
        check_topic(name).unwrap_err();
    }
    check_group(&"g".repeat(121)).unwrap_err();
}

#[test]
fn fuzz_targets_accept_their_seeds() {
    for seed in diwan_wire_rocketmq::fuzz::seeds() {
        diwan_wire_rocketmq::fuzz::fuzz_commands(&seed);
        diwan_wire_rocketmq::fuzz::fuzz_messages(&seed);
    }
}

proptest! {
    #[test]
    fn commands_are_read_as_written(
        binary: bool, code: i32, opaque: i32, flag: i32, remark in ".{1,9}", values in prop::collection::vec(".*", 0..4), body: Vec<u8>,
    ) {
        let form = if binary { Form::Binary } else { Form::Json };
        let mut command = Command { form, flag, remark: Some(remark), ..Command::request(code, opaque) };
        for (name, value) in ["a", "b", "topic", "queueId"].into_iter().zip(values) {
            command.fields.add(name, value);
        }
        let mut out = Vec::new();
        command.write(&body, &mut out);
        let (read, same) = decode_complete(&out);
        if i16::try_from(code).is_err() {
            command.form = Form::Json;
        }
        prop_assert_eq!((read, same), (command, body));
        for cut in 0..out.len().min(40) {
            let wanted = matches!(decode(&out[..cut]), Ok(Decoded::Incomplete { bytes }) if bytes <= out.len());
            prop_assert!(wanted);
        }
    }

    #[test]
    fn any_bytes_are_read_or_refused(data: Vec<u8>) {
        diwan_wire_rocketmq::fuzz::fuzz_commands(&data);
        diwan_wire_rocketmq::fuzz::fuzz_messages(&data);
    }
}
