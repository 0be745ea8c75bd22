//! Tests with frames from Java clients that use non-default serializers and compressors.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::path::Path;

use diwan_wire_seata::body::{self, BodyEncoding, Codec, JavaPackage};
use diwan_wire_seata::frame::{Decoded, FRAME_BYTES_MAX, Frame, decode};
use diwan_wire_seata::{BranchRegister, BranchStatus, BranchType, Compressor, Message, Outcome};

fn decode_hex(hex: &str) -> Vec<u8> {
    let byte = |offset| u8::from_str_radix(&hex[offset..offset + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}

/// Returns the messages of a file, and checks that each survives a round trip.
fn read_recorded_messages(file: &str, encoding: BodyEncoding) -> Vec<Message> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/frames");
    let text = std::fs::read_to_string(root.join(file)).unwrap();
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let decode_line = |line: &str| {
        let frame = decode_hex(line.split(' ').nth(3).unwrap());
        let Ok(Decoded::Frame { frame, .. }) = decode(&frame, FRAME_BYTES_MAX) else {
            panic!("{line}");
        };
        decode_and_round_trip(&frame, encoding)
    };
    lines.map(decode_line).collect()
}

fn decode_and_round_trip(frame: &Frame<'_>, encoding: BodyEncoding) -> Message {
    let (message, detected) = body::decode(frame.encoding, frame.body).unwrap();
    assert_eq!(detected, encoding);
    let mut encoded = Vec::new();
    body::encode(encoding, &message, &mut encoded);
    assert_eq!(
        body::decode(frame.encoding, &encoded),
        Ok((message.clone(), encoding))
    );
    message
}

/// Returns a message's variant name, including that of the first message in a merged one.
fn variant_name(message: &Message) -> String {
    let name = |message: &Message| {
        let text = format!("{message:?}");
        text.split([' ', '(']).next().unwrap_or_default().to_owned()
    };
    match message {
        Message::Merge { messages, ids } => {
            assert_eq!(messages.len(), ids.len());
            format!("Merge {}", name(&messages[0]))
        }
        other => name(other),
    }
}

fn variant_names(messages: &[Message]) -> Vec<String> {
    messages.iter().map(variant_name).collect()
}

fn uncompressed_encoding(codec: Codec) -> BodyEncoding {
    let compressor = Compressor::None;
    BodyEncoding { codec, compressor }
}

const SCENARIO_MESSAGES: [&str; 12] = [
    "RegisterTm",
    "RegisterRm",
    "GlobalBegin",
    "GlobalStatus",
    "GlobalCommit",
    "GlobalRollback",
    "Merge BranchRegister",
    "BranchCommitResult",
    "BranchRollbackResult",
    "Merge BranchReport",
    "Merge GlobalLockQuery",
    "GlobalReport",
];

/// Checks the content of some messages. Both files record the same scenario: an attempted TCC
/// branch and its outcome.
fn assert_scenario_content(messages: &[Message]) {
    // The client registers in both roles, and begins a transaction.
    let [identify, resources, begin, ..] = messages else {
        panic!("{messages:?}");
    };

    let Message::RegisterTm(identify) = identify else {
        panic!("{identify:?}");
    };
    assert_eq!(identify.application_id, "baseline-app");
    assert_eq!(identify.transaction_group, "baseline_group");
    assert!(identify.extra_data.contains("\nvgroup=baseline_group\n"));

    assert!(
        matches!(resources, Message::RegisterRm { resource_ids, .. } if resource_ids == "inventory,payment")
    );

    let name = "empty-commit".to_owned();
    let timeout_ms = 60_000;
    assert_eq!(*begin, Message::GlobalBegin { timeout_ms, name });

    // It registers a branch in a merged message, and later confirms that branch's commit.
    let Message::Merge {
        messages: inner,
        ids,
    } = &messages[6]
    else {
        panic!("{:?}", messages[6]);
    };
    assert_eq!(ids.len(), 1);
    let Message::BranchRegister(branch) = &inner[0] else {
        panic!("{inner:?}");
    };
    assert_eq!(
        *branch,
        BranchRegister {
            xid: branch.xid.clone(),
            branch_type: BranchType::Tcc,
            resource_id: "inventory".into(),
            lock_key: String::new(),
            application_data: r#"{"actionContext":{"sku":1}}"#.into(),
        }
    );

    let Message::BranchCommitResult(ended) = &messages[7] else {
        panic!("{:?}", messages[7]);
    };
    assert_eq!(ended.outcome, Outcome::SUCCESS);
    assert_eq!(ended.status, BranchStatus::PhaseTwoCommitted);
    assert_eq!(ended.xid, branch.xid);
}

#[test]
fn hessian_frames_of_old_and_new_clients_are_decoded() {
    for (file, names) in [
        ("hessian/seata-2.6.0.hex", JavaPackage::Apache),
        ("hessian/seata-2.0.0.hex", JavaPackage::Io),
    ] {
        let messages = read_recorded_messages(file, uncompressed_encoding(Codec::Hessian(names)));
        let mut kinds = variant_names(&messages);
        // These messages belong to the failed attempt.
        assert_eq!(
            kinds.drain(9..11).collect::<Vec<_>>(),
            SCENARIO_MESSAGES[7..9],
            "{file}"
        );
        assert_eq!(kinds, SCENARIO_MESSAGES, "{file}");
        assert_scenario_content(&messages);
    }
}

#[test]
fn protobuf_frames_are_decoded() {
    let messages = read_recorded_messages(
        "protobuf/seata-2.0.0.hex",
        uncompressed_encoding(Codec::Protobuf(JavaPackage::Io)),
    );
    assert_eq!(variant_names(&messages), SCENARIO_MESSAGES);
    assert_scenario_content(&messages);
}

#[test]
fn compressed_frames_are_decoded() {
    for (file, compressor) in [
        ("gzip/seata-2.6.0.hex", Compressor::Gzip),
        ("deflater/seata-2.6.0.hex", Compressor::Deflater),
        ("zstd/seata-2.6.0.hex", Compressor::Zstd),
        ("lz4/seata-2.6.0.hex", Compressor::Lz4),
        ("lz4/seata-2.0.0.hex", Compressor::Lz4Blocks),
    ] {
        let codec = Codec::Seata;
        let messages = read_recorded_messages(file, BodyEncoding { codec, compressor });
        assert_eq!(messages.len(), 6, "{file}");
        let mut kinds = variant_names(&messages);
        kinds.dedup();
        assert_eq!(kinds[..3], SCENARIO_MESSAGES[..3], "{file}");
    }
}

/// Java writes an enum constant once, and a back reference for later uses.
#[test]
fn enum_constants_may_be_back_references() {
    let branch = || {
        Message::BranchRegister(BranchRegister {
            xid: "x".into(),
            branch_type: BranchType::At,
            resource_id: "r".into(),
            lock_key: "t:1".into(),
            application_data: String::new(),
        })
    };

    let merged = Message::Merge {
        messages: vec![branch(), branch()],
        ids: vec![1, 2],
    };

    let encoding = uncompressed_encoding(Codec::Hessian(JavaPackage::Apache));
    let mut bytes = Vec::new();
    body::encode(encoding, &merged, &mut bytes);

    // An object of the third class, whose name is AT.
    let constant = b"\x62\x02AT";
    let offset = bytes
        .windows(constant.len())
        .rposition(|bytes| bytes == constant);
    let offset = offset.unwrap();
    // Replace it with a reference to container 3, which follows the merged message, its list and
    // the first branch.
    bytes.splice(offset..offset + constant.len(), *b"Q\x93");
    assert_eq!(
        body::decode(encoding.codes(), &bytes),
        Ok((merged, encoding))
    );
}
