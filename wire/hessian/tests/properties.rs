//! Property tests of both dialects over arbitrary values and bytes. On failure, proptest prints the
//! shrunk input and its seed.

use std::collections::{BTreeMap, BTreeSet};

use diwan_wire_hessian::testing::{fuzz_draft, fuzz_final, generate};
use diwan_wire_hessian::{
    BigDecimal, BigInteger, Bytes, Date, Decode, Decoder, Dialect, Encode, Encoder, Hessian,
    Instant, JavaArray, JavaMap, Limits, LocalDate, LocalDateTime, LocalTime, Shared, StackFrame,
    Throwable, Value,
};
use proptest::collection::{btree_map, btree_set, vec};
use proptest::option::of;
use proptest::prelude::*;

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.Everything")]
struct Everything {
    flag: bool,
    byte: i8,
    short: i16,
    int: i32,
    long: i64,
    float: f32,
    double: f64,
    letter: char,
    text: String,
    maybe: Option<String>,
    boxed: Option<Box<Everything>>,
    date: Date,
    raw: Bytes,
    decimal: BigDecimal,
    integer: BigInteger,
    list: Vec<Option<i64>>,
    array: JavaArray<i32>,
    nested: Vec<Vec<String>>,
    set: BTreeSet<i32>,
    map: BTreeMap<String, f64>,
    pairs: JavaMap<i32, Vec<bool>>,
    when: LocalDateTime,
    instant: Instant,
    color: Color,
    shape: Option<Shape>,
    error: Option<Throwable>,
    any: Value<'static>,
}

#[derive(Clone, Copy, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.Color")]
enum Color {
    Red,
    Green,
}

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.Shape")]
enum Shape {
    Circle(Circle),
    Dot(Dot),
}

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.Circle")]
struct Circle {
    radius: f64,
}

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.Dot")]
struct Dot {}

/// Generates any double except NaN, which is not equal to itself, and -0.0, which Java writes as
/// 0.0.
fn any_double() -> impl Strategy<Value = f64> {
    prop_oneof![
        any::<f64>(),
        any::<i32>().prop_map(f64::from),
        any::<i32>().prop_map(|n| f64::from(n) / 1000.0)
    ]
    .prop_filter_map("NaN", |d| (!d.is_nan()).then_some(d + 0.0))
}

fn any_string() -> impl Strategy<Value = String> {
    prop_oneof![
        "[ -~]{0,40}",
        any::<String>(),
        vec(any::<char>(), 0..100).prop_map(|chars| chars.into_iter().collect())
    ]
}

fn any_throwable() -> impl Strategy<Value = Throwable> {
    let frame = (any_string(), any_string(), of(any_string()), any::<i32>()).prop_map(
        |(declaring_class, method_name, file_name, line_number)| StackFrame {
            declaring_class,
            method_name,
            file_name,
            line_number,
        },
    );

    let single_throwable = (
        "[a-zA-Z.]{1,40}",
        of(any_string()),
        vec(frame, 0..4),
        vec(any::<i32>(), 0..3),
    )
        .prop_map(|(class, message, stack, numbers)| Throwable {
            class,
            message,
            stack,
            fields: numbers
                .iter()
                .enumerate()
                .map(|(i, n)| (format!("field{i}"), Value::int(*n)))
                .collect(),
            ..Throwable::default()
        });

    vec(single_throwable, 1..4).prop_map(|chain| {
        let wrap_cause = |cause: Option<Box<Throwable>>, throwable| {
            Some(Box::new(Throwable { cause, ..throwable }))
        };
        *chain
            .into_iter()
            .fold(None, wrap_cause)
            .expect("one at least")
    })
}

/// Generates a struct with a field of every supported type. The strategies are grouped, because a
/// tuple of strategies has a limited length.
fn any_all_types() -> impl Strategy<Value = Everything> {
    let scalars = (
        any::<bool>(),
        any::<i8>(),
        any::<i16>(),
        any::<i32>(),
        any::<i64>(),
        any::<i32>(),
        any_double(),
        any::<char>(),
    );

    let strings_and_bytes = (
        any_string(),
        of(any_string()),
        any::<i64>(),
        vec(any::<u8>(), 0..5000),
        "-?[0-9]{1,30}(\\.[0-9]{1,10})?",
        any::<i128>(),
    );

    let lists = (
        vec(of(any::<i64>()), 0..20),
        vec(any::<i32>(), 0..300),
        vec(vec(any_string(), 0..3), 0..10),
        btree_set(any::<i32>(), 0..10),
        btree_map(any_string(), any_double(), 0..10),
        vec((any::<i32>(), vec(any::<bool>(), 0..4)), 0..5),
    );

    let objects = (
        any::<[i32; 3]>(),
        any::<[i32; 4]>(),
        any::<i64>(),
        any::<bool>(),
        of(of(any_double())),
        of(any_throwable()),
        any::<u64>(),
    );

    (scalars, strings_and_bytes, lists, objects).prop_map(
        |(scalars, strings_and_bytes, lists, objects)| {
            let (flag, byte, short, int, long, float, double, letter) = scalars;
            let (text, maybe, date, raw, decimal, integer) = strings_and_bytes;
            let (list, array, nested, set, map, pairs) = lists;
            let (day, time, seconds, green, shape, error, seed) = objects;

            let local_date = LocalDate {
                year: day[0],
                month: day[1],
                day: day[2],
            };
            let local_time = LocalTime {
                hour: time[0],
                minute: time[1],
                second: time[2],
                nano: time[3],
            };

            Everything {
                flag,
                byte,
                short,
                int,
                long,
                float: float as f32 / 8.0,
                double,
                letter,
                text,
                maybe,
                boxed: None,
                date: Date(date),
                raw: Bytes(raw),
                decimal: BigDecimal::new(decimal).expect("a decimal"),
                integer: integer.into(),
                list,
                array: JavaArray(array),
                nested,
                set,
                map,
                pairs: JavaMap(pairs),
                when: LocalDateTime {
                    date: local_date,
                    time: local_time,
                },
                instant: Instant {
                    seconds,
                    nanos: day[0],
                },
                color: if green { Color::Green } else { Color::Red },
                shape: shape.map(|radius| {
                    radius.map_or(Shape::Dot(Dot {}), |radius| {
                        Shape::Circle(Circle { radius })
                    })
                }),
                error,
                any: generate(seed),
            }
        },
    )
}

fn encode_to_bytes(dialect: Dialect, value: &impl Encode) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(&mut Encoder::new(dialect, &mut bytes));
    bytes
}

fn decode_exact<T: for<'de> Decode<'de>>(dialect: Dialect, bytes: &[u8]) -> T {
    let mut d = Decoder::with(bytes, Some(dialect), Limits::default());
    let value = T::decode(&mut d).expect("what was written");
    assert!(d.is_empty(), "bytes left");
    value
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn typed_values_survive(inner in any_all_types(), outer in any_all_types()) {
        let value = Everything { boxed: Some(Box::new(inner)), ..outer };
        for dialect in [Dialect::Draft, Dialect::Final] {
            let bytes = encode_to_bytes(dialect, &value);
            prop_assert_eq!(&decode_exact::<Everything>(dialect, &bytes), &value);
            // A round trip through `Value` gives the same bytes, and decoding as `Shared` gives the
            // same value.
            let any: Value<'static> = decode_exact(dialect, &bytes);
            prop_assert_eq!(&encode_to_bytes(dialect, &any), &bytes);
            let shared: Shared<Everything> = decode_exact(dialect, &bytes);
            prop_assert_eq!(&*shared.get().expect("finished"), &value);
            let mut d = Decoder::with(&bytes, Some(dialect), Limits::default());
            prop_assert_eq!(d.skip(), Ok(()));
            prop_assert!(d.is_empty());
        }
    }

    #[test]
    fn one_dialect_becomes_the_other(seed in any::<u64>()) {
        let value = generate(seed);
        let draft: Value<'static> = decode_exact(Dialect::Draft, &encode_to_bytes(Dialect::Draft, &value));
        let last: Value<'static> = decode_exact(Dialect::Final, &encode_to_bytes(Dialect::Final, &draft));
        prop_assert_eq!(last.describe(), value.describe());
    }

    #[test]
    fn strings_survive(text in prop_oneof![any_string(), (any::<char>(), 32_760usize..32_780).prop_map(|(c, n)| c.to_string().repeat(n))]) {
        for dialect in [Dialect::Draft, Dialect::Final] {
            let bytes = encode_to_bytes(dialect, &text);
            prop_assert_eq!(&decode_exact::<String>(dialect, &bytes), &text);
        }
    }

    #[test]
    fn numbers_survive(int in any::<i32>(), long in any::<i64>(), shift in 0u32..64, double in any_double(), ms in any::<i64>()) {
        for dialect in [Dialect::Draft, Dialect::Final] {
            prop_assert_eq!(decode_exact::<i32>(dialect, &encode_to_bytes(dialect, &(int >> (shift % 32)))), int >> (shift % 32));
            prop_assert_eq!(decode_exact::<i64>(dialect, &encode_to_bytes(dialect, &(long >> shift))), long >> shift);
            prop_assert_eq!(decode_exact::<f64>(dialect, &encode_to_bytes(dialect, &double)).to_bits(), double.to_bits());
            prop_assert_eq!(decode_exact::<Date>(dialect, &encode_to_bytes(dialect, &Date(ms >> shift))), Date(ms >> shift));
            // An int also decodes as a long or a double, and a whole double decodes as an int.
            prop_assert_eq!(decode_exact::<i64>(dialect, &encode_to_bytes(dialect, &int)), i64::from(int));
            prop_assert_eq!(decode_exact::<f64>(dialect, &encode_to_bytes(dialect, &int)), f64::from(int));
            prop_assert_eq!(decode_exact::<i32>(dialect, &encode_to_bytes(dialect, &f64::from(int))), int);
        }
    }

    #[test]
    fn big_integers_print_as_numbers(number in any::<i128>()) {
        let big = BigInteger::from(number);
        prop_assert_eq!(big.to_string(), number.to_string());
        prop_assert_eq!(number.to_string().parse::<BigInteger>(), Ok(big));
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in vec(any::<u8>(), 0..300)) {
        fuzz_draft(&bytes);
        fuzz_final(&bytes);
    }
}
