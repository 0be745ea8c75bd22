use diwan_wire_dubbo::{BodyError, Decoded, FASTJSON2, HESSIAN2, RequestBody, decode, fuzz};

fn decode_request_body(frame: &[u8]) -> RequestBody<'_> {
    match decode(frame, 1 << 20) {
        Ok(Decoded::Frame { frame, .. }) => RequestBody::new(frame.head.serialization, frame.body),
        other => panic!("{other:?}"),
    }
}

#[test]
fn head_and_attachments_are_read_in_both_serializations() {
    for (frame, serialization) in fuzz::seeds().iter().zip([HESSIAN2, FASTJSON2]) {
        let body = decode_request_body(frame);
        let head = body.head().unwrap();
        assert_eq!(
            [&head.protocol, &head.path, &head.version, &head.method],
            ["2.0.2", "com.x.Echo", "1.0.0", "echo"],
            "{serialization}"
        );

        assert_eq!(
            body.attachment("group").unwrap().as_deref(),
            Some("g"),
            "{serialization}"
        );
        assert_eq!(body.attachment("nothing").unwrap(), None);
    }

    // A numeric attachment is not returned as a string.
    assert_eq!(
        decode_request_body(&fuzz::seeds()[0])
            .attachment("timeout")
            .unwrap(),
        None
    );
}

#[test]
fn arguments_of_any_type_are_skipped() {
    let mut body = b"\x062.7.23\x07com.t.S\x051.0.0\x04echo".to_vec();
    let types = "Lcom/t/P;[J[[Ljava/lang/String;Z";
    body.extend_from_slice(&[0x30, types.len() as u8]);
    body.extend_from_slice(types.as_bytes());

    // The arguments: an object with two fields, the second of which refers to the object itself; a
    // list; null; true.
    body.extend_from_slice(b"C\x07com.t.P\x92\x01a\x01b`\x91Q\x90r\x05[long\xe1\xe2NT");
    body.extend_from_slice(b"M\x11java.util.HashMap\x05group\x01g\x04path\x07com.t.SZ");

    let body = RequestBody::new(HESSIAN2, &body);
    assert_eq!(body.head().unwrap().path, "com.t.S");
    assert_eq!(body.attachment("group").unwrap().as_deref(), Some("g"));
    assert_eq!(body.attachment("path").unwrap().as_deref(), Some("com.t.S"));
}

#[test]
fn a_null_version_defaults_to_0_0_0() {
    let body = RequestBody::new(HESSIAN2, b"\x052.0.2\x07com.t.SN\x04echo");
    assert_eq!(body.head().unwrap().version, "0.0.0");
}

#[test]
fn malformed_bodies_return_specific_errors() {
    let read_head =
        |serialization, body: &'static [u8]| RequestBody::new(serialization, body).head();
    assert_eq!(
        read_head(27, b"\x052.0.2"),
        Err(BodyError::Serialization(27))
    );
    assert!(matches!(
        read_head(HESSIAN2, b"\x052.0"),
        Err(BodyError::Hessian(_))
    ));
    assert!(matches!(
        read_head(FASTJSON2, b"\0\0\0\x09I"),
        Err(BodyError::Fastjson2(_))
    ));

    let body = RequestBody::new(HESSIAN2, b"\x052.0.2\x01s\x011\x01m\x03Q;;HZ");
    assert_eq!(
        body.attachment("group"),
        Err(BodyError::Types("Q;;".into()))
    );
}
