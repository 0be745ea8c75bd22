//! Fuzz target of this crate. The test suite runs it on seed inputs, and cargo-fuzz runs it from
//! `fuzz/`.

use diwan_wire_hessian::Limits;

use crate::{
    Decoded, Invocation, Kind, RequestBody, ResultKind, Status, decode, read_result, write_error,
    write_event, write_result,
};

/// Decodes frames and their bodies. Checks that nothing panics and that each
/// frame survives a round trip.
pub fn fuzz_frames(data: &[u8]) {
    let mut input = data;
    while let Ok(Decoded::Frame { frame, bytes }) = decode(input, 1 << 20) {
        let head = frame.head;
        let mut encoded = Vec::new();
        write_event(
            &mut encoded,
            head.kind,
            head.serialization,
            head.id,
            frame.body,
        );

        assert_eq!(
            decode(&encoded, 1 << 20),
            Ok(Decoded::Frame {
                frame,
                bytes: encoded.len()
            })
        );

        // A request's body is read in each way that its users do. Its path must fit in an error
        // response.
        if matches!(head.kind, Kind::Request { .. }) {
            let body = RequestBody::new(head.serialization, frame.body);
            if let Ok(request_head) = body.head() {
                encoded.clear();
                let text = &request_head.path;
                write_error(
                    &mut encoded,
                    head.serialization,
                    head.id,
                    Status::BadRequest,
                    text,
                );
                assert!(matches!(
                    decode(&encoded, usize::MAX),
                    Ok(Decoded::Frame { .. })
                ));
            }

            let _ = body.attachment("group");
            if let Ok(invocation) = Invocation::read(frame.body, Limits::default(), |_, _| ()) {
                assert!(invocation.arguments.len() >= invocation.count);
            }
        } else if let Ok(result) = read_result(frame.body, Limits::default(), |_, _| ()) {
            assert!(!result.value.is_empty());
        }

        input = &input[bytes..];
    }
}

/// Returns the seed corpus: a request in each serialization, a heartbeat, a read-only event and an
/// error.
pub fn seeds() -> Vec<Vec<u8>> {
    let request_frame = |serialization, body: &[u8]| {
        let mut out = Vec::new();
        write_event(
            &mut out,
            Kind::Request { two_way: true },
            serialization,
            7,
            body,
        );
        out
    };

    // A short Hessian string is its length and its bytes. The integer 1 and the attachments follow.
    let mut hessian = Vec::new();
    for field in [
        "2.0.2",
        "com.x.Echo",
        "1.0.0",
        "echo",
        "Ljava/lang/String;I",
        "hi",
    ] {
        hessian.push(field.len() as u8);
        hessian.extend_from_slice(field.as_bytes());
    }
    hessian.extend_from_slice(b"\x91H\x05group\x01g\x07timeout\xd4\x00\x00Z");

    // In fastjson2, each value has a length prefix, and the tag of a short ASCII string is 73 plus
    // its length.
    let mut fastjson2 = Vec::new();
    for field in [
        "2.0.2",
        "com.x.Echo",
        "1.0.0",
        "echo",
        "Ljava/lang/String;",
        "hi",
    ] {
        fastjson2.extend_from_slice(&(field.len() as u32 + 1).to_be_bytes());
        fastjson2.push(73 + field.len() as u8);
        fastjson2.extend_from_slice(field.as_bytes());
    }

    let map = b"\xa6\x7f\x4egroup\x00\x4ag\xa5";
    fastjson2.extend_from_slice(&(map.len() as u32).to_be_bytes());
    fastjson2.extend_from_slice(map);

    let mut other_frames = Vec::new();
    crate::write_heartbeat(&mut other_frames, 1);
    crate::write_readonly(&mut other_frames, 2);
    write_error(
        &mut other_frames,
        2,
        3,
        Status::ServiceNotFound,
        "404|no route",
    );
    let attachments = [("served", "yes")];
    write_result(
        &mut other_frames,
        4,
        ResultKind::Value,
        |encoder| encoder.str("hi"),
        &attachments,
    );

    // Serialization 2 is Hessian, and 23 is fastjson2.
    vec![
        request_frame(2, &hessian),
        request_frame(23, &fastjson2),
        other_frames,
    ]
}
