//! Round-trip tests of every message in every serializer and compressor.
#![allow(clippy::unwrap_used, reason = "a test")]

use diwan_wire_seata::body::{self, BodyEncoding, BodyError, Codec, JavaPackage};
use diwan_wire_seata::frame::EncodingCodes;
use diwan_wire_seata::{
    BranchEndRequest, BranchEndResponse, BranchRegister, BranchReport, BranchStatus, BranchType,
    CompressionError, Compressor, ExceptionCode, GlobalStatus, IdentifyRequest, IdentifyResponse,
    Message, Outcome, Xid,
};
use proptest::prelude::*;
use proptest::sample::select;

const CODECS: [Codec; 5] = [
    Codec::Seata,
    Codec::Protobuf(JavaPackage::Apache),
    Codec::Protobuf(JavaPackage::Io),
    Codec::Hessian(JavaPackage::Apache),
    Codec::Hessian(JavaPackage::Io),
];

fn all_encodings() -> impl Iterator<Item = BodyEncoding> {
    let with_each_compressor =
        |codec| Compressor::ALL.map(|compressor| BodyEncoding { codec, compressor });
    CODECS.into_iter().flat_map(with_each_compressor)
}

/// Generates strings, including long ones and ones with multi-byte characters.
fn any_text() -> impl Strategy<Value = String> {
    prop_oneof![4 => "[a-z:.,;^ü€😀]{0,20}", 1 => "x{0,300}"]
}

fn any_outcome() -> impl Strategy<Value = Outcome> {
    // Use only the exception codes that protobuf can also represent.
    let codes: Vec<ExceptionCode> = ExceptionCode::ALL[..19]
        .iter()
        .copied()
        .filter(|code| *code != ExceptionCode::BeginFailed)
        .collect();
    (prop::option::of(any_text()), select(codes))
        .prop_map(|(failure, code)| Outcome { failure, code })
}

fn any_global_status() -> impl Strategy<Value = GlobalStatus> {
    select(GlobalStatus::ALL)
}

fn any_xid() -> impl Strategy<Value = Xid> {
    (any_text(), any_text()).prop_map(|(xid, extra_data)| Xid { xid, extra_data })
}

fn any_identify() -> impl Strategy<Value = IdentifyRequest> {
    [any_text(), any_text(), any_text(), any_text()].prop_map(
        |[version, application_id, transaction_group, extra_data]| IdentifyRequest {
            version,
            application_id,
            transaction_group,
            extra_data,
        },
    )
}

fn any_identified() -> impl Strategy<Value = IdentifyResponse> {
    (any::<bool>(), any_text())
        .prop_map(|(accepted, version)| IdentifyResponse { accepted, version })
}

fn any_branch_register() -> impl Strategy<Value = BranchRegister> {
    let texts = [any_text(), any_text(), any_text(), any_text()];
    (select(BranchType::ALL), texts).prop_map(
        |(branch_type, [xid, resource_id, lock_key, application_data])| BranchRegister {
            xid,
            branch_type,
            resource_id,
            lock_key,
            application_data,
        },
    )
}

fn any_branch_end() -> impl Strategy<Value = BranchEndRequest> {
    let texts = [any_text(), any_text(), any_text()];
    (select(BranchType::ALL), any::<i64>(), texts).prop_map(
        |(branch_type, branch_id, [xid, resource_id, application_data])| BranchEndRequest {
            xid,
            branch_id,
            branch_type,
            resource_id,
            application_data,
        },
    )
}

fn any_branch_ended() -> impl Strategy<Value = BranchEndResponse> {
    (
        any_outcome(),
        any_text(),
        any::<i64>(),
        select(BranchStatus::ALL),
    )
        .prop_map(|(outcome, xid, branch_id, status)| BranchEndResponse {
            outcome,
            xid,
            branch_id,
            status,
        })
}

fn any_branch_report() -> impl Strategy<Value = BranchReport> {
    (any_branch_end(), select(BranchStatus::ALL)).prop_map(|(end, status)| BranchReport {
        xid: end.xid,
        branch_id: end.branch_id,
        status,
        resource_id: end.resource_id,
        application_data: end.application_data,
        branch_type: end.branch_type,
    })
}

/// Generates transaction requests.
fn any_request() -> impl Strategy<Value = Message> {
    prop_oneof![
        (any::<i32>(), any_text())
            .prop_map(|(timeout_ms, name)| Message::GlobalBegin { timeout_ms, name }),
        any_branch_end().prop_map(Message::BranchCommit),
        any_branch_end().prop_map(Message::BranchRollback),
        any_xid().prop_map(Message::GlobalCommit),
        any_xid().prop_map(Message::GlobalRollback),
        any_branch_register().prop_map(Message::BranchRegister),
        any_branch_report().prop_map(Message::BranchReport),
        any_xid().prop_map(Message::GlobalStatus),
        (any_xid(), prop::option::of(any_global_status()))
            .prop_map(|(xid, status)| Message::GlobalReport { xid, status }),
        any_branch_register().prop_map(Message::GlobalLockQuery),
        (select(BranchType::ALL), any_text(), any::<i16>()).prop_map(
            |(branch_type, resource_id, save_days)| Message::UndoLogDelete {
                branch_type,
                resource_id,
                save_days
            }
        ),
    ]
}

/// Generates transaction responses.
fn any_response() -> impl Strategy<Value = Message> {
    let with_status = || (any_outcome(), any_global_status());
    prop_oneof![
        (any_outcome(), any_text(), any_text()).prop_map(|(outcome, xid, extra_data)| {
            Message::GlobalBeginResult {
                outcome,
                xid,
                extra_data,
            }
        }),
        any_branch_ended().prop_map(Message::BranchCommitResult),
        any_branch_ended().prop_map(Message::BranchRollbackResult),
        with_status().prop_map(|(result, status)| Message::GlobalCommitResult(result, status)),
        with_status().prop_map(|(result, status)| Message::GlobalRollbackResult(result, status)),
        with_status().prop_map(|(result, status)| Message::GlobalStatusResult(result, status)),
        with_status().prop_map(|(result, status)| Message::GlobalReportResult(result, status)),
        (any_outcome(), any::<i64>())
            .prop_map(|(outcome, branch_id)| Message::BranchRegisterResult { outcome, branch_id }),
        any_outcome().prop_map(Message::BranchReportResult),
        (any_outcome(), any::<bool>())
            .prop_map(|(outcome, lockable)| Message::GlobalLockQueryResult { outcome, lockable }),
    ]
}

fn with_ids(
    messages: impl Strategy<Value = Message>,
) -> impl Strategy<Value = (Vec<Message>, Vec<i32>)> {
    prop::collection::vec((messages, any::<i32>()), 0..12)
        .prop_map(|pairs| pairs.into_iter().unzip())
}

fn any_message() -> impl Strategy<Value = Message> {
    prop_oneof![
        4 => any_request(),
        4 => any_response(),
        1 => any_identify().prop_map(Message::RegisterTm),
        1 => any_identified().prop_map(Message::RegisterTmResult),
        1 => (any_identify(), any_text())
            .prop_map(|(identify, resource_ids)| Message::RegisterRm { identify, resource_ids }),
        1 => any_identified().prop_map(Message::RegisterRmResult),
        1 => with_ids(any_request()).prop_map(|(messages, ids)| Message::Merge { messages, ids }),
        1 => with_ids(any_response()).prop_map(|(messages, _)| Message::MergeResult(messages)),
        1 => with_ids(any_response()).prop_map(|(messages, ids)| Message::BatchResult { messages, ids }),
    ]
}

fn encode_body(encoding: BodyEncoding, message: &Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    body::encode(encoding, message, &mut bytes);
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn messages_round_trip(message in any_message()) {
        for speech in all_encodings() {
            let bytes = encode_body(speech, &message);
            prop_assert_eq!(body::decode(speech.codes(), &bytes), Ok((message.clone(), speech)));
        }
    }

    #[test]
    fn any_bytes_are_borne(message in any_message(), data in prop::collection::vec(any::<u8>(), 0..200), at in any::<prop::sample::Index>()) {
        for speech in all_encodings() {
            let _ = body::decode(speech.codes(), &data);
            let mut bytes = encode_body(speech, &message);
            let at = at.index(bytes.len());
            bytes.splice(at..at + 1, data.iter().copied().take(3));
            let _ = body::decode(speech.codes(), &bytes);
            bytes.truncate(at);
            let _ = body::decode(speech.codes(), &bytes);
        }
    }
}

#[test]
fn exception_codes_missing_in_protobuf_map_to_the_closest_code() {
    for (code, expected) in [
        (
            ExceptionCode::LockKeyConflictFailFast,
            ExceptionCode::LockKeyConflict,
        ),
        (ExceptionCode::BeginFailed, ExceptionCode::Unknown),
        (ExceptionCode::NotRaftLeader, ExceptionCode::Unknown),
    ] {
        let encoding = BodyEncoding {
            codec: Codec::Protobuf(JavaPackage::Apache),
            compressor: Compressor::None,
        };
        let message = |code| Message::BranchReportResult(Outcome::failure(code, "why"));
        let bytes = encode_body(encoding, &message(code));
        assert_eq!(
            body::decode(encoding.codes(), &bytes).unwrap().0,
            message(expected)
        );
    }
}

#[test]
fn errors_name_unsupported_serializers_and_compressors() {
    let decode_error = |codec, compressor| {
        let form = EncodingCodes { codec, compressor };
        body::decode(form, &[]).unwrap_err().to_string()
    };

    assert_eq!(
        decode_error(4, 0),
        "serializer 0x04 (kryo) is not supported; set the client's transport.serialization to seata, protobuf or hessian"
    );
    assert!(decode_error(0x32, 0).starts_with("serializer 0x32 (jackson) is not"));
    assert!(decode_error(0x64, 0).starts_with("serializer 0x64 (fastjson2) is not"));
    assert!(decode_error(0x77, 0).starts_with("serializer 0x77 is not"));

    assert_eq!(
        decode_error(1, 4),
        "compressor 4 (bzip2) is not supported; set the client's transport.compressor to none, gzip, lz4, deflater or zstd"
    );
    assert!(decode_error(1, 2).starts_with("compressor 2 (zip) is not"));
    assert!(decode_error(1, 3).starts_with("compressor 3 (7z) is not"));
}

#[test]
fn body_that_decompresses_beyond_the_limit_is_rejected() {
    let name = " ".repeat(diwan_wire_seata::BODY_BYTES_MAX);
    let codec = Codec::Protobuf(JavaPackage::Apache);
    let message = Message::GlobalBegin {
        timeout_ms: 1,
        name,
    };

    for compressor in Compressor::ALL {
        if compressor == Compressor::None {
            continue;
        }
        let encoding = BodyEncoding { codec, compressor };
        let bytes = encode_body(encoding, &message);
        assert!(bytes.len() < 1 << 20, "{compressor:?}: {}", bytes.len());
        let result = body::decode(encoding.codes(), &bytes);
        let too_large = BodyError::Compression(CompressionError::TooLarge);
        assert_eq!(result, Err(too_large), "{compressor:?}");
    }
}

#[test]
fn invalid_bodies_produce_descriptive_errors() {
    let hessian = EncodingCodes {
        codec: 0x16,
        compressor: 0,
    };
    let protobuf = EncodingCodes {
        codec: 2,
        compressor: 0,
    };

    let decode_error = |form, bytes: &[u8]| body::decode(form, bytes).unwrap_err().to_string();
    assert_eq!(
        decode_error(hessian, b"N"),
        "body in hessian: byte 0: unknown or misplaced message: "
    );
    assert_eq!(
        decode_error(hessian, b"C\x10java.lang.Object\x90`"),
        "body in hessian: byte 0: unknown or misplaced message: java.lang.Object"
    );

    assert_eq!(
        decode_error(protobuf, b"\0\0\0\x09ab"),
        "body in protobuf: byte 0: message name truncated: 9 bytes needed, 2 left"
    );
    assert_eq!(
        decode_error(protobuf, b"\0\0\0\x02ab"),
        "body in protobuf: unknown or misplaced message \"ab\""
    );

    // A merged message in a merged message.
    for codec in CODECS {
        let encoding = BodyEncoding {
            codec,
            compressor: Compressor::None,
        };
        let messages = vec![Message::MergeResult(Vec::new())];
        let bytes = encode_body(encoding, &Message::MergeResult(messages));
        let result = body::decode(encoding.codes(), &bytes);
        assert!(result.is_err(), "{codec:?}");
    }
}

/// A Hessian message can take one byte on the wire but a hundred in memory.
#[test]
#[ignore = "slow test of a size limit"]
fn merged_message_with_too_many_messages_is_rejected() {
    let messages = vec![Message::BranchReportResult(Outcome::SUCCESS); 100_001];
    for codec in &CODECS[1..] {
        let encoding = BodyEncoding {
            codec: *codec,
            compressor: Compressor::Zstd,
        };
        let bytes = encode_body(encoding, &Message::MergeResult(messages.clone()));
        let error = body::decode(encoding.codes(), &bytes)
            .unwrap_err()
            .to_string();
        assert!(error.contains("a merged message has"), "{error}");

        let bytes = encode_body(encoding, &Message::MergeResult(messages[1..].to_vec()));
        assert!(body::decode(encoding.codes(), &bytes).is_ok(), "{codec:?}");
    }
}
