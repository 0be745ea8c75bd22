//! Fuzz targets: properties that must hold for arbitrary input.

use crate::types::{BigDecimal, BigInteger, Date, Shared, Throwable};
use crate::{Decode, Decoder, Dialect, Encode, Encoder, Hessian, Limits, Value};

/// Fuzz target for the draft dialect.
pub fn fuzz_draft(data: &[u8]) {
    check_decoder_properties(Dialect::Draft, data);
}

/// Fuzz target for the final dialect.
pub fn fuzz_final(data: &[u8]) {
    check_decoder_properties(Dialect::Final, data);
}

/// Checks that nothing panics, that skipping a decodable value ends at the same position, and that
/// the value survives a round trip.
fn check_decoder_properties(dialect: Dialect, data: &[u8]) {
    let decoder = || Decoder::with(data, Some(dialect), LIMITS);
    let mut d = decoder();
    let value = d.value();
    let mut skipper = decoder();
    let skipped = skipper.skip();

    if let Ok(value) = value {
        // Skipping validates less than decoding: it decodes no strings and follows no references.
        skipped.expect("a decodable value must be skippable");
        assert_eq!(
            skipper.position(),
            d.position(),
            "skipping and decoding ended at different positions"
        );
        check_round_trip(dialect, &value);
    }

    // Also decode the input as several values, with dialect detection.
    let _ = Decoder::with(data, None, LIMITS).values(3);

    check_typed_decode::<Vec<Value<'static>>>(dialect, data);
    check_typed_decode::<Vec<Vec<String>>>(dialect, data);
    check_typed_decode::<Vec<Option<i64>>>(dialect, data);
    check_typed_decode::<crate::types::JavaMap<String, f64>>(dialect, data);
    check_typed_decode::<Vec<Shared<Vec<Shared<Date>>>>>(dialect, data);
    check_typed_decode::<Node>(dialect, data);
    check_typed_decode::<Vec<Option<Wide>>>(dialect, data);
    check_typed_decode::<Vec<Either>>(dialect, data);
    check_typed_decode::<Throwable>(dialect, data);
    check_typed_decode::<BigDecimal>(dialect, data);
    check_typed_decode::<BigInteger>(dialect, data);
    check_typed_decode::<crate::types::ZonedDateTime>(dialect, data);
}

/// A class that `generate` produces, decoded with object identity.
#[derive(Hessian)]
#[hessian(crate = "crate", class = "com.x.Node")]
struct Node {
    next: Option<Shared<Node>>,
    value: Value<'static>,
}

/// A class that `generate` produces, decoded again at every back reference.
#[derive(Hessian)]
#[hessian(crate = "crate", class = "com.x.Wide")]
struct Wide {
    a: Option<Box<Wide>>,
    b: Vec<Value<'static>>,
    c: String,
    d: Option<i64>,
    e: Value<'static>,
}

#[derive(Hessian)]
#[hessian(crate = "crate")]
enum Either {
    Node(Box<Node>),
    Wide(Wide),
    #[hessian(other)]
    Other(Value<'static>),
}

/// Limits below the defaults, so that a reference bomb does not stall the fuzzer for seconds.
const LIMITS: Limits = Limits {
    depth_max: 64,
    elements_max: 100_000,
};

fn check_typed_decode<T: for<'de> Decode<'de>>(dialect: Dialect, data: &[u8]) {
    if let Err(error) = T::decode(&mut Decoder::with(data, Some(dialect), LIMITS)) {
        assert!(error.offset() <= data.len(), "{error}");
    }
}

fn check_round_trip(dialect: Dialect, value: &Value<'_>) {
    let mut bytes = Vec::new();
    value.encode(&mut Encoder::new(dialect, &mut bytes));
    let mut d = Decoder::with(&bytes, Some(dialect), Limits::default());
    let redecoded = d.value().expect("an encoded value must be decodable");
    assert!(d.is_empty(), "bytes left after the value that was written");
    assert_eq!(*value, redecoded);
    assert_eq!(
        value.describe(),
        redecoded.describe(),
        "the round trip must preserve object identity"
    );
}
