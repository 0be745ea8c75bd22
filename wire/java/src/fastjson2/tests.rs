#![allow(clippy::unwrap_used, reason = "tests")]

use diwan_wire_hessian::testing::{Random, mutate};
use diwan_wire_hessian::{
    BigDecimal, BigInteger, Date, Decode, Duration, Encode, Hessian, Instant, LocalDateTime,
    OffsetDateTime, OffsetTime, OrderedMap, Shared, SqlTimestamp, Throwable, YearMonth,
    ZonedDateTime,
};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

#[derive(Clone, Copy, Debug, PartialEq, Hessian)]
#[hessian(class = "com.shop.api.Orders$State")]
enum State {
    New,
    Paid,
    Closed,
}

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.shop.api.Orders$Line")]
struct Line {
    sku: String,
    count: i32,
    price: BigDecimal,
}

#[derive(Debug, PartialEq, Hessian)]
#[hessian(class = "com.shop.api.Orders$Order")]
struct Order {
    id: Option<i64>,
    state: Option<State>,
    paid_at: Option<LocalDateTime>,
    lines: Vec<Line>,
}

#[derive(Debug, PartialEq, Hessian)]
#[hessian(class = "com.shop.api.Orders$Node")]
struct Node {
    name: String,
    parent: Option<Shared<Node>>,
    children: Option<Vec<Shared<Node>>>,
}

#[derive(Debug, PartialEq, Hessian)]
#[hessian(class = "com.shop.api.Orders$Times")]
struct Times {
    instant: Instant,
    zoned: ZonedDateTime,
    offset: OffsetDateTime,
    duration: Duration,
    month: YearMonth,
}

#[derive(Debug, PartialEq, Hessian)]
#[hessian(class = "com.shop.api.Orders$Query", default)]
struct Query {
    page_size: i32,
}

impl Default for Query {
    fn default() -> Self {
        Self { page_size: 20 }
    }
}

fn decode_jsonb<T: for<'de> Decode<'de>>(body: &[u8]) -> T {
    let hessian = to_hessian(body, Limits::default()).unwrap();
    decoder(&hessian, Limits::default()).get().unwrap()
}

fn encode_jsonb(value: &impl Encode) -> Vec<u8> {
    let mut hessian = Vec::new();
    let mut encoder = Encoder::new(Dialect::Final, &mut hessian);
    encoder.mark_exact_types();
    value.encode(&mut encoder);
    drop(encoder);

    let mut body = Vec::new();
    from_hessian(&hessian, &mut body).unwrap();
    body
}

/// Reads a value that Java has written, and checks that it survives a round trip.
fn decode_recorded<T: for<'de> Decode<'de> + Encode + PartialEq + std::fmt::Debug>(
    name: &str,
) -> T {
    let (_, body) = fuzz::recorded_bodies()
        .find(|(recorded_name, _)| *recorded_name == name)
        .unwrap();
    let value: T = decode_jsonb(&body);
    assert_eq!(decode_jsonb::<T>(&encode_jsonb(&value)), value);
    value
}

fn with_length_prefix(value: &[u8]) -> Vec<u8> {
    [&(value.len() as u32).to_be_bytes(), value].concat()
}

#[test]
fn objects_without_a_class_and_ordinals_get_their_declared_types() {
    let orders: Vec<Order> = decode_recorded("same-twice");

    assert_eq!(orders[0], orders[1]);
    assert_eq!(
        (orders[0].id, orders[0].state),
        (Some(7), Some(State::Closed))
    );
    assert_eq!(orders[0].lines[0].price.as_str(), "9.90");
    assert_eq!(orders[0].paid_at, "2024-02-29T10:00:01.000005".parse().ok());
}

#[test]
fn reference_path_restores_a_cycle() {
    let root: Shared<Node> = decode_recorded("tree");
    let node = root.get().unwrap();
    let leaf = node.children.as_ref().unwrap()[0].get().unwrap();

    assert!(leaf.parent.as_ref().unwrap().ptr_eq(&root));
}

#[test]
fn times_get_their_declared_types() {
    let times: Times = decode_recorded("times");

    assert_eq!(times.instant.to_string(), "2023-11-14T22:13:20.000000007Z");
    assert!(times.zoned.to_string().ends_with("+08:00[Asia/Shanghai]"));
    assert_eq!(times.offset.date_time, times.zoned.date_time);
    assert_eq!((times.duration.seconds, times.month.month), (1, 2));
}

#[test]
fn an_exception_keeps_its_cause_and_its_stack() {
    let exception: Throwable = decode_recorded("ex2");
    let cause = exception.cause.unwrap();

    assert_eq!(exception.class, "java.lang.IllegalStateException");
    assert_eq!(cause.message.as_deref(), Some("sold"));
    assert_eq!(cause.stack[0].declaring_class, "a.B");
    assert_eq!(cause.fields[0].1.as_i64(), Some(4));
}

#[test]
fn every_recorded_value_converts_in_both_directions() {
    for (name, body) in fuzz::recorded_bodies() {
        let hessian = to_hessian(&body, Limits::default());
        let converted = hessian.and_then(|hessian| from_hessian(&hessian, &mut Vec::new()));
        assert_eq!(converted, Ok(()), "{name}");
    }
}

#[test]
fn an_omitted_field_is_zero_and_not_its_initial_value() {
    // fastjson2 2.0.56 omits a zero even if the constructor sets another value.
    let empty = [tag::OBJECT, tag::OBJECT_END];
    assert_eq!(
        decode_jsonb::<Query>(&with_length_prefix(&empty)).page_size,
        0
    );

    let generic = diwan_wire_hessian::Value::map(None, []);
    assert_eq!(generic.to_typed(), Ok(Query::default()));
}

#[test]
fn a_dynamic_value_keeps_the_class_of_a_small_number() {
    let sent = encode_jsonb(&vec![3_i16]);
    let hessian = to_hessian(&sent, Limits::default()).unwrap();
    let value = decoder(&hessian, Limits::default()).value().unwrap();

    assert_eq!(value.items().next().unwrap().as_i64(), Some(3));
    assert_eq!(value.to_typed(), Ok(vec![3_i32]));
    assert_eq!(encode_jsonb(&value), sent);
}

#[test]
fn limits_bound_the_depth_and_the_size() {
    let limits = Limits {
        depth_max: u32::MAX,
        elements_max: 100_000,
    };
    let convert = |value: &[u8]| to_hessian(&with_length_prefix(value), limits).unwrap_err();

    assert_eq!(
        convert(&[tag::SHORT_ARRAY + 1; 50_000]),
        Error::TooDeep(DEPTH_MAX)
    );
    let huge_array = [tag::ARRAY, tag::INT, 0x7f, 0xff, 0xff, 0xff];
    assert_eq!(convert(&huge_array), Error::Truncated(10));
    assert_eq!(
        convert(&[&huge_array[..], &[0; 200_000]].concat()),
        Error::TooLarge
    );

    // A long name is sent once, and each use of its number would copy it.
    let name = [
        &[tag::OBJECT, tag::SYMBOL, tag::LATIN1, 0x3f, 0xff][..],
        &[b'a'; 2047],
        &[0, 0],
    ];
    let uses = [tag::SYMBOL, 0, 0].repeat(1_000);
    assert_eq!(convert(&[name.concat(), uses].concat()), Error::TooLarge);
}

#[test]
fn corrupt_bodies_do_not_panic() {
    let seeds = fuzz::seeds();
    let mut random = Random::new(64);
    for seed in seeds.iter().cycle().take(10_000) {
        let mut value = seed[LENGTH_BYTES..].to_vec();
        mutate(&mut value, &mut random);
        fuzz::fuzz_body(&with_length_prefix(&value));
    }
}

#[derive(Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.Scalars")]
struct Scalars {
    small: Vec<i16>,
    int: i32,
    long: i64,
    float: f32,
    decimal: BigDecimal,
    integer: BigInteger,
    date: Date,
    timestamp: SqlTimestamp,
    time: OffsetTime,
    map: OrderedMap<String, Option<State>>,
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(64), ..ProptestConfig::default() })]

    #[test]
    fn values_survive_a_round_trip(
        small: Vec<i16>,
        (number, shift) in (any::<i128>(), 0..128_u32),
        scale in -40..40_i32,
        float in -1e30..1e30_f32,
        nanos in 0..1_000_000_i32,
        keys: Vec<String>,
    ) {
        let number = number >> shift;
        let sent = Scalars {
            small,
            int: number as i32,
            long: number as i64,
            float,
            decimal: BigDecimal::from_unscaled(&number.to_string(), scale).unwrap(),
            integer: number.into(),
            date: Date(number as i64),
            timestamp: SqlTimestamp { unix_ms: 1_700_000_000_123, nanos },
            time: "13:05:06-03:30".parse().unwrap(),
            map: keys.into_iter().zip([Some(State::Paid), None, Some(State::New)]).collect(),
        };
        prop_assert_eq!(decode_jsonb::<Scalars>(&encode_jsonb(&sent)), sent);
    }
}
