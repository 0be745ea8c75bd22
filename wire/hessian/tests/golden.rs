//! Byte-for-byte comparison with Java 17's output from `golden/Golden.java`, using hessian 3.5.5
//! (SOFARPC 5.14.3) and hessian-lite 4.0.4 (Dubbo).

use std::fmt::Debug;

use diwan_wire_hessian::{
    BigDecimal, BigInteger, Bytes, Date, Decode, Decoder, Dialect, Duration, Encode, Encoder,
    Hessian, Instant, JavaArray, JavaClass, JavaMap, Limits, LocalDate, LocalDateTime, LocalTime,
    Locale, MonthDay, OffsetDateTime, OffsetTime, Period, Throwable, Value, Year, YearMonth,
    ZoneId, ZoneOffset, ZonedDateTime,
};

use crate::corpus::{FILES, parse_cases};
use crate::order::Order;

fn golden_bytes(dialect: Dialect, name: &str) -> Vec<u8> {
    let file = if dialect == Dialect::Draft {
        FILES[0].1
    } else {
        FILES[1].1
    };
    parse_cases(file)
        .find(|(case, _)| *case == name)
        .unwrap_or_else(|| panic!("no case {name}"))
        .1
}

/// Returns whether a case's chunking depends on Java's buffer size.
///
/// In the final dialect, a long `byte[]` is chunked by the space left in the buffer. That buffer
/// had 4,096 bytes in the conformance collection and has 8,192 in hessian-lite 4.
fn chunking_depends_on_buffer_size(dialect: Dialect, name: &str) -> bool {
    dialect == Dialect::Final && ["bytes:4094", "bytes:32768", "bytes:32769"].contains(&name)
}

#[test]
fn dynamic_values_reencode_to_the_java_bytes() {
    for (dialect, file) in FILES {
        let mut count = 0;
        for (name, bytes) in parse_cases(file) {
            let mut skipper = Decoder::with(&bytes, Some(dialect), Limits::default());
            let mut values = 0;
            while !skipper.is_empty() {
                skipper
                    .skip()
                    .unwrap_or_else(|error| panic!("{dialect:?} {name}: {error}"));
                values += 1;
            }

            let mut d = Decoder::with(&bytes, Some(dialect), Limits::default());
            let values = d
                .values(values)
                .unwrap_or_else(|error| panic!("{dialect:?} {name}: {error}"));
            assert!(d.is_empty(), "{dialect:?} {name}");

            let mut encoded = Vec::new();
            let mut e = Encoder::new(dialect, &mut encoded);
            values.iter().for_each(|value| value.encode(&mut e));
            assert!(
                encoded == bytes || chunking_depends_on_buffer_size(dialect, name),
                "{dialect:?} {name}"
            );
            count += 1;
        }

        assert!(count > 100, "only {count} cases");
    }
}

/// Rust types encode to exactly Java's bytes, and decode from them.
#[test]
fn typed_values_encode_to_the_java_bytes() {
    fn assert_matches_golden<T: Encode + for<'de> Decode<'de> + PartialEq + Debug>(
        name: &str,
        value: T,
    ) {
        for dialect in [Dialect::Draft, Dialect::Final] {
            let bytes = golden_bytes(dialect, name);
            let mut encoded = Vec::new();
            value.encode(&mut Encoder::new(dialect, &mut encoded));
            assert!(
                encoded == bytes || chunking_depends_on_buffer_size(dialect, name),
                "{dialect:?} {name}"
            );
            assert_decodes_to(dialect, name, &value);
        }
    }

    // The values are on both sides of each boundary between two encodings.
    for int in [
        0,
        -16,
        -17,
        47,
        48,
        -2048,
        -2049,
        2047,
        2048,
        -262_144,
        -262_145,
        262_143,
        262_144,
        i32::MIN,
        i32::MAX,
    ] {
        assert_matches_golden(&format!("int:{int}"), int);
    }

    for long in [
        -8,
        -9,
        15,
        16,
        2048,
        -262_145,
        -2_147_483_649,
        2_147_483_648,
        i64::MIN,
    ] {
        assert_matches_golden(&format!("long:{long}"), long);
    }

    for (name, double) in [
        ("0.5", 0.5),
        ("0.1", 0.1),
        ("12.375", 12.375),
        ("1.0E300", 1e300),
        ("-32769.0", -32769.0),
    ] {
        assert_matches_golden(&format!("double:{name}"), double);
    }

    for date_ms in [0, 60_000, 894_621_091_000, -1, 128_849_018_880_000] {
        assert_matches_golden(&format!("date:{date_ms}"), Date(date_ms));
    }

    for length in [0, 31, 32, 1024, 32_769, 65_537] {
        assert_matches_golden(&format!("string:{length}"), "a".repeat(length));
    }
    assert_matches_golden("string:pairs", "😀".repeat(20_000));
    assert_matches_golden("string:odd-pairs", format!("a{}", "😀".repeat(20_000)));

    for length in [0, 15, 16, 1024, 4094, 32_769] {
        assert_matches_golden(&format!("bytes:{length}"), Bytes(vec![1; length]));
    }

    assert_matches_golden("list:ints", vec![1, 2, 3]);
    assert_matches_golden("list:256", vec![1; 256]);
    assert_matches_golden("array:date", JavaArray(vec![Date(0)]));

    for dialect in [Dialect::Draft, Dialect::Final] {
        let mut bytes = Vec::new();
        let mut e = Encoder::new(dialect, &mut bytes);
        e.value(&JavaArray(vec![JavaArray(vec![1]), JavaArray(vec![2])]));
        e.value(&JavaArray(vec![JavaArray(vec!["a"])]));
        assert_eq!(bytes, golden_bytes(dialect, "array:nested"), "{dialect:?}");

        bytes.clear();
        let mut e = Encoder::new(dialect, &mut bytes);
        e.value(&JavaArray(vec![1i64]));
        e.value(&JavaArray(vec![1f64]));
        e.value(&JavaArray(vec![1i16]));
        e.value(&JavaArray(vec![true]));
        e.value(&JavaArray(vec![1f32]));
        assert_eq!(bytes, golden_bytes(dialect, "array:long"), "{dialect:?}");
    }
}

/// Only decoding is checked for types whose field order or fields vary between Java versions.
#[test]
fn time_values_decode_from_the_java_bytes() {
    let date = LocalDate {
        year: 2020,
        month: 3,
        day: 27,
    };
    let time = LocalTime {
        hour: 1,
        minute: 2,
        second: 3,
        nano: 4,
    };
    let date_time = LocalDateTime {
        date: date.clone(),
        time: time.clone(),
    };
    let offset = ZoneOffset { seconds: 28_800 };

    for dialect in [Dialect::Draft, Dialect::Final] {
        assert_decodes_to(dialect, "local-date", &date);
        assert_decodes_to(dialect, "local-time", &time);
        assert_decodes_to(dialect, "local-date-time", &date_time);
        assert_decodes_to(
            dialect,
            "instant",
            &Instant {
                seconds: 5,
                nanos: 6,
            },
        );
        assert_decodes_to(
            dialect,
            "duration",
            &Duration {
                seconds: 5,
                nanos: 6,
            },
        );
        assert_decodes_to(
            dialect,
            "period",
            &Period {
                years: 1,
                months: 2,
                days: 3,
            },
        );
        assert_decodes_to(dialect, "year", &Year { year: 2020 });
        assert_decodes_to(
            dialect,
            "year-month",
            &YearMonth {
                year: 2020,
                month: 3,
            },
        );
        assert_decodes_to(dialect, "month-day", &MonthDay { month: 3, day: 27 });

        assert_decodes_to(dialect, "zone-offset", &offset);
        assert_decodes_to(
            dialect,
            "zone-id",
            &ZoneId {
                id: "Asia/Shanghai".into(),
            },
        );
        assert_decodes_to(
            dialect,
            "offset-time",
            &OffsetTime {
                time: time.clone(),
                offset: offset.clone(),
            },
        );
        assert_decodes_to(
            dialect,
            "offset-date-time",
            &OffsetDateTime {
                date_time: date_time.clone(),
                offset: offset.clone(),
            },
        );
        let zoned = ZonedDateTime {
            zone_id: "Asia/Shanghai".into(),
            date_time: date_time.clone(),
            offset: offset.clone(),
        };
        assert_decodes_to(dialect, "zoned-date-time", &zoned);
    }
}

#[test]
fn other_jdk_values_decode_from_the_java_bytes() {
    for dialect in [Dialect::Draft, Dialect::Final] {
        assert_decodes_to(
            dialect,
            "decimal",
            &BigDecimal::new("12345678.90").expect("a decimal"),
        );
        let big: BigInteger = "-123456789012345678901234567890"
            .parse()
            .expect("an integer");
        assert_decodes_to(dialect, "integer:big", &big);
        assert_eq!(big.to_string(), "-123456789012345678901234567890");

        assert_decodes_to(dialect, "locale", &Locale::new("zh_CN").expect("a locale"));
        assert_decodes_to(
            dialect,
            "class",
            &JavaClass::new("java.lang.String").expect("a class"),
        );

        assert_decodes_to(dialect, "array:int", &JavaArray(vec![1, 2]));
        assert_decodes_to(
            dialect,
            "array:string",
            &JavaArray(vec![Some("a".to_string()), None]),
        );
        assert_decodes_to(
            dialect,
            "array:nested",
            &JavaArray(vec![JavaArray(vec![1]), JavaArray(vec![2])]),
        );
        assert_decodes_to(dialect, "list:linked", &vec!["a".to_string()]);
        assert_decodes_to(dialect, "map", &JavaMap(vec![("k".to_string(), 1)]));
        assert_decodes_to(dialect, "chars", &'x');

        let throwable: Throwable = decode_case(dialect, "exception");
        assert_eq!(throwable.to_string(), "java.io.IOException: disk");
        assert_eq!(
            (throwable.cause, throwable.stack[0].line_number),
            (None, 12)
        );

        let throwable: Throwable = decode_case(dialect, "exception:cause");
        assert_eq!(throwable.to_string(), "Golden$OrderException: no stock");
        assert_eq!(
            throwable.cause.expect("a cause").to_string(),
            "java.lang.IllegalStateException: inner"
        );
        assert_eq!(throwable.fields.len(), 2);
    }
}

#[derive(Debug, PartialEq, Hessian)]
#[hessian(class = "Golden$Entity")]
struct Entity {
    created: Date,
    id: i64,
    note: String,
}

#[derive(Debug, PartialEq, Hessian)]
#[hessian(class = "Golden$User")]
struct User {
    #[hessian(extends)]
    entity: Entity,
    roles: Vec<String>,
    name: String,
    age: Option<i32>,
    any: Value<'static>,
    raw: Bytes,
}

#[derive(Debug, PartialEq, Hessian)]
#[hessian(class = "Golden$Numbers")]
struct Numbers {
    b: i8,
    s: i16,
    i: i32,
    l: i64,
    f: f32,
    d: f64,
    z: bool,
    c: char,
}

/// Structs declared like the Java classes encode to Java's bytes in the draft. Dubbo orders fields
/// differently, which does not affect decoding by name.
#[test]
fn derived_structs_match_the_java_bytes() {
    let user = User {
        entity: Entity {
            created: Date(5),
            id: 9,
            note: "inherited".into(),
        },
        roles: vec!["r".into()],
        name: "n".into(),
        age: Some(7),
        any: Value::str("o"),
        raw: Bytes(vec![1, 2]),
    };

    let numbers = Numbers {
        b: 1,
        s: 2,
        i: 3,
        l: 4,
        f: 0.5,
        d: 0.25,
        z: true,
        c: 'x',
    };

    for dialect in [Dialect::Draft, Dialect::Final] {
        assert_decodes_to(dialect, "user", &user);
        assert_decodes_to(dialect, "numbers", &numbers);
    }

    let mut bytes = Vec::new();
    user.encode(&mut Encoder::new(Dialect::Draft, &mut bytes));
    assert_eq!(bytes, golden_bytes(Dialect::Draft, "user"));

    bytes.clear();
    numbers.encode(&mut Encoder::new(Dialect::Draft, &mut bytes));
    assert_eq!(bytes, golden_bytes(Dialect::Draft, "numbers"));
}

/// A request of Dubbo 3's Java client: 16 bytes of header, then final Hessian values.
#[test]
fn recorded_dubbo_request_is_decoded() {
    let frame = include_bytes!("golden/dubbo-order.bin");
    let mut d = Decoder::new(&frame[16..]);
    let mut strings = Vec::new();
    for _ in 0..5 {
        strings.push(d.str().expect("a string").expect("not null").into_owned());
    }
    assert_eq!(
        strings,
        [
            "2.0.2",
            "com.diwan.bench.Echo",
            "1.0",
            "order",
            "Lcom/diwan/bench/Order;"
        ]
    );

    assert_eq!(d.dialect(), None, "strings tell nothing");
    assert_eq!(Order::decode(&mut d).expect("an order"), Order::sample());
    assert_eq!(d.dialect(), Some(Dialect::Final));

    let attachments: JavaMap<String, String> = d.get().expect("attachments");
    assert!(attachments.0.contains(&("timeout".into(), "3000".into())));
    assert!(d.is_empty());
}

fn decode_case<T: for<'de> Decode<'de>>(dialect: Dialect, name: &str) -> T {
    let bytes = golden_bytes(dialect, name);
    let mut d = Decoder::with(&bytes, Some(dialect), Limits::default());
    T::decode(&mut d).unwrap_or_else(|error| panic!("{dialect:?} {name}: {error}"))
}

fn assert_decodes_to<T: for<'de> Decode<'de> + PartialEq + Debug>(
    dialect: Dialect,
    name: &str,
    expected: &T,
) {
    assert_eq!(
        decode_case::<T>(dialect, name),
        *expected,
        "{dialect:?} {name}"
    );
}
