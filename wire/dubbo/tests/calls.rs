//! Whole request and response bodies.

use diwan_wire_dubbo::{
    HEAD_BYTES, Invocation, RequestHead, ResultKind, jvm_descriptor, read_result, write_invocation,
    write_result,
};
use diwan_wire_hessian::{Decoder, Limits};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

#[test]
fn a_captured_java_request_is_decoded() {
    let frame = include_bytes!("../../hessian/tests/golden/dubbo-order.bin");
    let mut keys = Vec::new();
    let invocation = Invocation::read(&frame[HEAD_BYTES..], Limits::default(), |key, _| {
        keys.push(key)
    });
    let invocation = invocation.unwrap();
    assert_eq!((&*invocation.head.method, invocation.count), ("order", 1));
    assert_eq!(invocation.descriptor, "Lcom/diwan/bench/Order;");
    assert!(invocation.accepts_attachments() && keys.contains(&"interface".into()));
    let order = Decoder::new(invocation.arguments).value().unwrap();
    assert_eq!(order.class_name(), Some("com.diwan.bench.Order"));
}

#[test]
fn class_names_convert_to_jvm_descriptors() {
    let types = ["int", "java.lang.String", "[J", "[[Lcom.x.A$B;"];
    assert_eq!(jvm_descriptor(types), "ILjava/lang/String;[J[[Lcom/x/A$B;");
}

#[test]
fn null_has_its_own_result_type() {
    let mut out = Vec::new();
    write_result(
        &mut out,
        1,
        ResultKind::Value,
        |encoder| encoder.null(),
        &[],
    );
    assert_eq!(out[HEAD_BYTES..], [0x92]);
    assert!(read_result(&[0x96, b'N'], Limits::default(), |_, _| ()).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(50), ..ProptestConfig::default() })]

    #[test]
    fn calls_survive_a_round_trip_and_no_prefix_is_accepted(text: Option<String>, key: String, value: String) {
        let head = RequestHead {
            protocol: "2.0.2".into(),
            path: "com.x.A".into(),
            version: "1".into(),
            method: "m".into(),
        };
        let mut request = Vec::new();
        let mut response = Vec::new();
        let mut seen = Vec::new();
        let attachments = [(&*key, &*value)];
        write_invocation(&mut request, (1, true), &head, "Ljava/lang/String;", |encoder| encoder.value(&text), attachments);
        write_result(&mut response, 1, ResultKind::Value, |encoder| encoder.value(&text), &attachments);
        let request = &request[HEAD_BYTES..];
        let response = &response[HEAD_BYTES..];
        let limits = Limits::default();
        let invocation = Invocation::read(request, limits, |key, value| seen.push((key, value))).unwrap();
        let result = read_result(response, limits, |key, value| seen.push((key, value))).unwrap();
        prop_assert_eq!(&invocation.head, &head);
        prop_assert_eq!(invocation.arguments, result.value);
        prop_assert_eq!(Decoder::new(result.value).get::<Option<String>>().unwrap(), text);
        prop_assert_eq!(seen, vec![((&key).into(), (&value).into()); 2]);
        for end in 0..request.len() {
            prop_assert!(Invocation::read(&request[..end], limits, |_, _| ()).is_err());
        }
        for end in 0..response.len() {
            prop_assert!(read_result(&response[..end], limits, |_, _| ()).is_err());
        }
    }
}
