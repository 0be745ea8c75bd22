//! Decimals, times and ordered collections in their other forms.

use diwan_wire_hessian::{
    BigDecimal, BigInteger, Date, LocalDateTime, OrderedMap, SqlTimestamp, Value, ZonedDateTime,
};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

#[test]
fn serde_keeps_every_digit() {
    type Row = (BigDecimal, LocalDateTime, ZonedDateTime, Date, SqlTimestamp);
    let json = r#"["1234567890.123456780","2024-02-29T10:00:01.000005","2024-02-29T13:05+08:00[Asia/Shanghai]",7,"1969-12-31T23:59:59.999999999Z"]"#;

    let row: Row = serde_json::from_str(json).unwrap();
    assert_eq!((row.4.unix_ms, row.4.nanos), (-1, 999_999));
    assert_eq!(serde_json::to_string(&row).unwrap(), json);
}

#[test]
fn serde_rejects_a_decimal_that_the_parser_has_rounded() {
    let error = serde_json::from_str::<BigDecimal>("19.90").unwrap_err();
    assert!(
        error.to_string().contains("BigDecimal as a string"),
        "{error}"
    );
    assert_eq!(
        serde_json::from_str::<BigDecimal>("19").unwrap().as_str(),
        "19"
    );
}

#[test]
fn decimals_are_formatted_as_in_java() {
    for (unscaled, scale, text) in [
        ("1990", 2, "19.90"),
        ("-5", 3, "-0.005"),
        ("1", -3, "1E+3"),
        ("0", 8, "0E-8"),
        ("123", 10, "1.23E-8"),
        ("7", i32::MAX, "7E-2147483647"),
    ] {
        let decimal = BigDecimal::from_unscaled(unscaled, scale).unwrap();
        assert_eq!(decimal.as_str(), text);

        let (digits, found_scale) = decimal.to_unscaled().unwrap();
        assert_eq!(
            (digits.parse::<i64>(), found_scale),
            (unscaled.parse(), scale)
        );
    }
}

#[test]
fn ordered_map_keeps_its_order_and_null_values() {
    let entries = [
        (Value::str("b"), Value::null()),
        (Value::str("a"), Value::int(1)),
    ];
    for class in [None, Some("java.util.LinkedHashMap")] {
        let sent = Value::map(class, entries.clone());
        let map: OrderedMap<String, Option<i32>> = sent.to_typed().unwrap();

        assert_eq!(map.get("b"), Some(&None));
        assert_eq!(Value::from_typed(&map).unwrap(), sent);
    }

    let null_key = Value::map(None, [(Value::null(), Value::int(1))]);
    assert!(null_key.to_typed::<OrderedMap<String, i32>>().is_err());
    assert!(
        null_key
            .to_typed::<OrderedMap<Option<String>, i32>>()
            .is_ok()
    );
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(64), ..ProptestConfig::default() })]

    #[test]
    fn integers_survive_their_twos_complement(number: i128, shift in 0..128_u32) {
        let number = number >> shift;
        let big = BigInteger::from(number);

        prop_assert_eq!(&BigInteger::from_signed_bytes_be(&number.to_be_bytes()), &big);
        prop_assert_eq!(BigInteger::from_signed_bytes_be(&big.to_signed_bytes_be()), big);
    }
}

#[cfg(all(feature = "bigdecimal", feature = "rust_decimal"))]
#[test]
fn decimals_of_other_crates_are_never_rounded() {
    let decimal = |text: &str| text.parse::<BigDecimal>().unwrap();
    for text in ["19.90", "-0.005", "1234567890.12345678"] {
        let fixed_decimal = rust_decimal::Decimal::try_from(&decimal(text)).unwrap();
        assert_eq!(BigDecimal::from(fixed_decimal), decimal(text));
    }

    for text in ["1E+40", "0.12345678901234567890123456789012", "0E-40"] {
        assert!(
            rust_decimal::Decimal::try_from(&decimal(text)).is_err(),
            "{text}"
        );

        let big = bigdecimal::BigDecimal::try_from(&decimal(text)).unwrap();
        assert_eq!(BigDecimal::try_from(&big), Ok(decimal(text)));
    }
}

#[cfg(feature = "chrono")]
#[test]
fn times_round_trip_through_chrono() {
    use diwan_wire_hessian::{Duration, LocalDate, OffsetDateTime};

    let time: OffsetDateTime = "2024-02-29T13:05:06.007+08:00".parse().unwrap();
    let converted = chrono::DateTime::<chrono::FixedOffset>::try_from(time.clone()).unwrap();
    assert_eq!(converted.timestamp_millis(), 1_709_183_106_007);
    assert_eq!(OffsetDateTime::from(converted), time);

    let duration: Duration = "PT-0.250S".parse().unwrap();
    let delta = chrono::TimeDelta::try_from(duration.clone()).unwrap();
    assert_eq!((delta.num_milliseconds(), delta.into()), (-250, duration));

    assert!(chrono::NaiveDate::try_from(LocalDate::default()).is_err());
}

#[derive(Debug, PartialEq, diwan_wire_hessian::Hessian)]
#[hessian(class = "T$Shadow")]
struct Shadow {
    id: Option<i64>,
}

#[test]
fn subclass_field_wins_over_the_hidden_field_that_dubbo_sends_first() {
    use diwan_wire_hessian::{Decoder, Dialect, Limits};

    let sent = b"C\x08T$Shadow\x92\x02id\x02id`N\xe5";
    let mut decoder = Decoder::with(sent, Some(Dialect::Final), Limits::default());
    assert_eq!(decoder.get(), Ok(Shadow { id: Some(5) }));
}
