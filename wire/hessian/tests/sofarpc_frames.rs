//! Requests that the Java client of SOFARPC 5.14.3 (hessian 3.5.5) sent, captured as whole Bolt frames in `golden/`.

use diwan_wire_hessian::{Decode, Decoder, Dialect, Encode, Encoder, Value};

use crate::bolt::{SofaRequest, bolt_content};
use crate::order::Order;

const ORDER: &[u8] = include_bytes!("golden/bolt-order.bin");
const ECHO_100: &[u8] = include_bytes!("golden/bolt-echo100.bin");
const ECHO_1K: &[u8] = include_bytes!("golden/bolt-echo1k.bin");

/// Request and argument share class definitions, type names and reference numbers.
#[test]
fn typed_order_round_trips_the_java_bytes() {
    let content = bolt_content(ORDER);
    let mut d = Decoder::new(content);
    let request = SofaRequest::decode(&mut d).unwrap();
    let order = Order::decode(&mut d).unwrap();
    assert!(d.is_empty());
    assert_eq!(d.dialect(), Some(Dialect::Draft));
    assert_eq!(request.method_name, "order");
    assert_eq!(request.method_arg_sigs.0, ["com.diwan.bench.Order"]);
    assert_eq!(order, Order::sample());

    let mut bytes = Vec::new();
    let mut e = Encoder::new(Dialect::Draft, &mut bytes);
    request.encode(&mut e);
    order.encode(&mut e);
    assert_eq!(bytes, content);
}

#[test]
fn dynamic_values_round_trip_the_java_bytes() {
    for frame in [ORDER, ECHO_100, ECHO_1K] {
        let content = bolt_content(frame);
        let mut d = Decoder::new(content);
        let values = d.values(2).unwrap();
        assert!(d.is_empty());

        let mut bytes = Vec::new();
        let mut e = Encoder::new(Dialect::Draft, &mut bytes);
        values.iter().for_each(|value| value.encode(&mut e));
        assert_eq!(bytes, content);

        // Decoding one value at a time gives the same result, including for classes defined by an
        // earlier value.
        let mut d = Decoder::new(content);
        let request = Value::decode(&mut d).unwrap();
        let argument = Value::decode(&mut d).unwrap();
        assert_eq!([request, argument], [values[0].clone(), values[1].clone()]);
    }
}

#[test]
fn skipping_consumes_the_same_bytes_as_decoding() {
    for frame in [ORDER, ECHO_100, ECHO_1K] {
        let mut d = Decoder::new(bolt_content(frame));
        d.skip().unwrap();
        d.skip().unwrap();
        assert!(d.is_empty());
    }
}

/// A skipped value still defines classes and types for later values.
#[test]
fn typed_argument_decodes_after_a_skipped_request() {
    let mut d = Decoder::new(bolt_content(ORDER));
    d.skip().unwrap();
    assert_eq!(Order::decode(&mut d).unwrap(), Order::sample());
}
