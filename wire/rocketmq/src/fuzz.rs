//! Fuzz targets of this crate. The test suite runs them on seed inputs, and cargo-fuzz runs them
//! from `fuzz/`.

use prost::Message as _;

use crate::{
    Command, Compression, Decoded, Form, Message, Properties, Route, batch_ack, decode, json,
    proto, split_batch,
};

const UNPACKED_BYTES_MAX: usize = 1 << 16;

/// Runs all fuzz targets of this crate.
pub fn fuzz_all(data: &[u8]) {
    fuzz_commands(data);
    fuzz_messages(data);
}

/// Checks that a decodable command survives a round trip, as JSON and in its original format.
pub fn fuzz_commands(data: &[u8]) {
    if let Ok(Decoded::Whole {
        command,
        body,
        bytes,
    }) = decode(data)
    {
        assert!(bytes <= data.len());
        for form in [Form::Json, command.form] {
            let mut encoded = Vec::new();
            let command = Command {
                form,
                ..command.clone()
            };
            command.write(body, &mut encoded);

            let Ok(Decoded::Whole {
                command: decoded,
                body: decoded_body,
                bytes,
            }) = decode(&encoded)
            else {
                panic!("a re-encoded command failed to decode");
            };
            assert_eq!((bytes, decoded_body), (encoded.len(), body));
            assert_eq!(
                (decoded.code, decoded.opaque),
                (command.code, command.opaque)
            );
            assert_eq!(decoded.fields, command.fields);
        }

        let _ = json::parse(body);
    }
}

/// Fuzzes the decoders of messages, batches, properties, compressed bodies and gRPC requests.
pub fn fuzz_messages(data: &[u8]) {
    if let Ok((message, bytes)) = Message::read(data) {
        assert!(bytes <= data.len());
        let mut encoded = Vec::new();
        message.write(&mut encoded);
        assert_eq!(Message::read(&encoded), Ok((message, encoded.len())));
    }

    if let Ok(messages) = split_batch(data) {
        assert!(messages.len() <= data.len() / 22);
    }

    if let Ok(text) = std::str::from_utf8(data) {
        let properties = Properties::read(text);
        assert_eq!(Properties::read(&properties.write()), properties);
        let _ = text.parse::<crate::OffsetId>();
    }

    for kind in [Compression::Zlib, Compression::Lz4, Compression::Zstd] {
        if let Ok(unpacked) = kind.decompress(data, UNPACKED_BYTES_MAX) {
            assert!(unpacked.len() <= UNPACKED_BYTES_MAX);
        }
    }

    if let Ok(acks) = batch_ack::parse_acks(data) {
        let count: usize = acks.iter().map(|ack| ack.offsets.len()).sum();
        assert!(count <= batch_ack::OFFSETS_MAX);
    }

    let _ = Route::read(data);
    let _ = json::parse(data);
    let _ = proto::SendMessageRequest::decode(data);
    let _ = proto::TelemetryCommand::decode(data);
}

/// Returns typical commands and messages as the seed corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for form in [Form::Json, Form::Binary] {
        let mut command = Command {
            form,
            remark: Some("why".into()),
            ..Command::request(crate::codes::request::SEND_MESSAGE_V2, 7)
        };
        command.fields.add("b", "topic");
        command.fields.add("i", "KEYS\u{1}k\u{2}TAGS\u{1}a\u{2}");
        let mut out = Vec::new();
        command.write(br#"{"t":{{"queueId":0}:1,0:2}}"#, &mut out);
        seeds.push(out);
    }

    let host = std::net::SocketAddr::from(([127, 0, 0, 1], 10911));
    let mut out = Vec::new();
    Message {
        topic: "topic",
        queue_id: 1,
        queue_offset: 2,
        physical_offset: 3,
        flag: 4,
        sys_flag: 0,
        born_ms: 5,
        born_host: host,
        stored_ms: 6,
        store_host: host,
        reconsume_times: 7,
        prepared_offset: 0,
        properties: "TAGS\u{1}a\u{2}",
        body: b"body",
    }
    .write(&mut out);
    seeds.push(out);

    // A batch of two messages, each with a 16-byte header, the body "x" and no properties.
    let mut batch_entry = vec![0; 16];
    batch_entry.extend([0, 0, 0, 1, b'x', 0, 0]);
    seeds.push(batch_entry.repeat(2));

    let acks = br#"{"acks":[{"c":"g","t":"t","r":"0","q":0,"so":1,"pt":2,"it":3,"b":"BQ=="}]}"#;
    seeds.push(acks.to_vec());
    seeds
}
