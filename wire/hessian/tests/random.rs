//! Tests with seeded random values. Every failure prints the seed that reproduces it.

use diwan_wire_hessian::testing::generate;
use diwan_wire_hessian::{Decoder, Dialect, Encode, Encoder, Limits, Value};

/// Returns the seeds to run: `count`, or ten times that if `HESSIAN_LONG` is set.
fn seed_range(count: u64) -> std::ops::Range<u64> {
    0..if std::env::var_os("HESSIAN_LONG").is_some() {
        count * 10
    } else {
        count
    }
}

fn encode_to_bytes(dialect: Dialect, value: &Value<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(&mut Encoder::new(dialect, &mut bytes));
    bytes
}

#[test]
fn random_values_round_trip_in_both_dialects() {
    for seed in seed_range(2_000) {
        let value = generate(seed);
        for dialect in [Dialect::Draft, Dialect::Final] {
            let bytes = encode_to_bytes(dialect, &value);
            let mut d = Decoder::with(&bytes, Some(dialect), Limits::default());
            let decoded = d
                .value()
                .unwrap_or_else(|error| panic!("seed {seed} {dialect:?}: {error}"));

            assert!(d.is_empty(), "seed {seed} {dialect:?}");
            assert_eq!(decoded, value, "seed {seed} {dialect:?}");
            assert_eq!(
                decoded.describe(),
                value.describe(),
                "seed {seed} {dialect:?}: identity"
            );
            assert_eq!(
                encode_to_bytes(dialect, &decoded),
                bytes,
                "seed {seed} {dialect:?}: bytes"
            );
            assert_eq!(
                decoded.clone().into_owned(),
                value,
                "seed {seed} {dialect:?}: owned"
            );

            let mut d = Decoder::with(&bytes, Some(dialect), Limits::default());
            assert_eq!(d.skip(), Ok(()), "seed {seed} {dialect:?}: skip");
            assert!(d.is_empty(), "seed {seed} {dialect:?}: skip ends elsewhere");
        }
    }
}

/// Values of one body share classes, types and references, whether they are decoded together or
/// separately.
#[test]
fn bodies_with_several_values_round_trip() {
    for seed in seed_range(500) {
        let values = [
            generate(seed),
            generate(seed + 1),
            generate(seed),
            generate(seed + 2),
        ];

        for dialect in [Dialect::Draft, Dialect::Final] {
            let mut bytes = Vec::new();
            let mut e = Encoder::new(dialect, &mut bytes);
            // The first value is encoded twice. If it is a container, the second occurrence is a
            // back reference.
            values
                .iter()
                .chain([&values[0]])
                .for_each(|value| value.encode(&mut e));

            let mut d = Decoder::with(&bytes, Some(dialect), Limits::default());
            let decoded = d
                .values(5)
                .unwrap_or_else(|error| panic!("seed {seed} {dialect:?}: {error}"));
            assert!(d.is_empty());
            assert_eq!(decoded[..4], values, "seed {seed} {dialect:?}");
            assert_eq!(decoded[4], values[0], "seed {seed} {dialect:?}");

            let mut reencoded = Vec::new();
            let mut e = Encoder::new(dialect, &mut reencoded);
            decoded.iter().for_each(|value| value.encode(&mut e));
            assert_eq!(reencoded, bytes, "seed {seed} {dialect:?}");

            // Decoding the values separately gives equal values, which re-encode to the original
            // body.
            let mut d = Decoder::with(&bytes, Some(dialect), Limits::default());
            let mut reencoded = Vec::new();
            let mut e = Encoder::new(dialect, &mut reencoded);
            for (index, value) in decoded.iter().enumerate() {
                let separate_value = d.value().unwrap_or_else(|error| {
                    panic!("seed {seed} {dialect:?} value {index}: {error}")
                });
                assert_eq!(
                    separate_value, *value,
                    "seed {seed} {dialect:?}: value {index} alone"
                );
                separate_value.into_owned().encode(&mut e);
            }
            assert_eq!(reencoded, bytes, "seed {seed} {dialect:?}: one by one");
        }
    }
}
