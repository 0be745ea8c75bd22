//! Sample arguments, matching `Samples.java`.

use std::collections::{HashMap, HashSet};

use diwan::hessian::{
    BigDecimal, Bytes, Date, Duration, Instant, JavaArray, LocalDate, LocalDateTime, LocalTime,
    Locale, MonthDay, OffsetDateTime, OffsetTime, Period, Shared, Year, YearMonth, ZoneId,
    ZoneOffset, ZonedDateTime,
};
use diwan_core_random::SplitMix64;

use crate::{Cook, Dish, Drawer, Everything, Heat, Item, Knife, Node, Pan, Spice, Times, Tool};

/// A string with UTF-8 sequences of one to four bytes, a flag of two surrogate pairs, a combining
/// accent, NUL and DEL.
pub const UNICODE: &str =
    "a\u{e9}\u{4e2d}\u{1f600}\u{1f1e8}\u{1f1f3}e\u{301}\0\u{7f}\u{7ff}\u{800}\u{ffff}";

/// A seeded SplitMix64 generator.
#[derive(Clone, Debug)]
pub struct Random(SplitMix64);

impl Random {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    /// Returns a random number.
    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a random number below `bound`.
    pub fn below(&mut self, bound: u32) -> u32 {
        (self.next_u64() % u64::from(bound)) as u32
    }

    /// Returns a random string of fewer than `chars_max` characters from all Unicode planes.
    pub fn random_text(&mut self, chars_max: u32) -> String {
        (0..self.below(chars_max))
            .map(|_| self.random_char())
            .collect()
    }

    fn random_char(&mut self) -> char {
        let (first, count) = match self.below(5) {
            0 => (0x1_0000, 0x10_0000),
            1 => (0x4e00, 0x5000),
            2 => (0x80, 0x780),
            _ => (0x20, 0x5f),
        };
        char::from_u32(first + self.below(count)).unwrap_or('?')
    }
}

/// Returns a string of more than 64k UTF-16 units. For one of the two values of `is_odd`, an
/// encoder's chunk boundary falls inside a surrogate pair.
pub fn long_text(is_odd: bool) -> String {
    let first = if is_odd { "x" } else { "" };
    format!("{first}{}\u{4e2d}\u{6587} end", "\u{1f600}".repeat(35_000))
}

/// Returns `length` bytes in a fixed pattern.
pub fn patterned_bytes(length: usize) -> Bytes {
    Bytes((0..length).map(|i| (i * 31 + (i >> 8)) as u8).collect())
}

/// Parses a decimal number. Returns 0 if the string is invalid.
pub fn parse_decimal(text: &str) -> BigDecimal {
    BigDecimal::new(text).unwrap_or_default()
}

/// Returns the sample dish with number `n`.
pub fn sample_dish(n: i32) -> Dish {
    Dish {
        price_cents: 100 * n + 99,
        vegan: n % 2 == 0,
        spice: Some([Spice::Salt, Spice::Pepper, Spice::Chili][n as usize % 3]),
        weight_kg: Some(parse_decimal(&format!("{}.{:03}", n / 4, n % 4 * 250))),
        notes: Some(vec![format!("note {n}"), "hot".into()]),
        item: Item {
            id: 1_000_000_000_000 + i64::from(n),
            name: Some(format!("dish-{n} \u{83dc}\u{1f35c}")),
        },
    }
}

/// Returns the first `count` sample dishes.
pub fn sample_dishes(count: i32) -> Vec<Option<Dish>> {
    (0..count).map(|n| Some(sample_dish(n))).collect()
}

/// Returns a sample with every field set. Its `inner` object has default values.
pub fn sample_everything(n: i32) -> Everything {
    Everything {
        flag: true,
        tiny: (n - 128) as i8,
        small: (n - 32768) as i16,
        number: i32::MAX - 1 - n,
        big: i64::MIN + i64::from(n),
        ratio: 0.1 * n as f32,
        exact: std::f64::consts::PI * f64::from(n),
        letter: '\u{83dc}',
        boxed_flag: Some(false),
        boxed_tiny: Some(n as i8),
        boxed_small: Some((1000 + n) as i16),
        boxed_number: Some(-70_000 - n),
        boxed_big: Some(5_000_000_000 + i64::from(n)),
        boxed_ratio: Some(-2.5),
        boxed_exact: Some(1e300),
        boxed_letter: Some('k'),
        text: Some(format!("{UNICODE}{n}")),
        raw: Some(patterned_bytes(20 + n as usize)),
        when: Some(Date(1_585_267_200_123 + i64::from(n))),
        price: Some(parse_decimal("-12345678901234567890.0123456789")),
        huge: format!(
            "{}",
            123_456_789_012_345_678_901_234_567_890 + i128::from(n)
        )
        .parse()
        .ok(),
        spice: Some(Spice::Pepper),
        locale: Locale::new("zh_CN"),
        dishes: Some(sample_dishes(3)),
        tags: Some(word_set(&["red", "green", "b\u{fc}ro"])),
        counts: Some(HashMap::from([
            ("one".into(), Some(1)),
            ("many".into(), Some(100_000 + n)),
        ])),
        names: Some(JavaArray(vec![Some("x".into()), None, Some("z".into())])),
        numbers: Some(JavaArray(vec![-1, 0, 1, 300_000])),
        menu: Some(JavaArray(vec![Some(sample_dish(7)), None])),
        tool: Some(new_knife(12.5)),
        inner: Some(Box::default()),
    }
}

/// Collects the words into a set.
pub fn word_set(words: &[&str]) -> HashSet<Option<String>> {
    words.iter().map(|word| Some((*word).to_owned())).collect()
}

/// Creates a knife.
pub fn new_knife(length_cm: f64) -> Tool {
    Tool::Knife(Knife { length_cm })
}

/// Creates a pan.
pub fn new_pan(diameter_cm: i32, lid: bool) -> Tool {
    Tool::Pan(Pan { diameter_cm, lid })
}

/// Returns a drawer whose favourite is not one of its tools.
pub fn sample_drawer(extra_tools: &[Tool]) -> Drawer {
    let tools = [
        Some(new_knife(20.25)),
        Some(new_pan(24, false)),
        None,
        Some(new_knife(9.0)),
    ];
    let tools = tools
        .into_iter()
        .chain(extra_tools.iter().cloned().map(Some));
    Drawer {
        favourite: Some(Shared::new(new_pan(28, true))),
        tools: tools.map(|tool| tool.map(Shared::new)).collect(),
    }
}

/// Returns a sample with every `java.time` type.
pub fn sample_times() -> Times {
    let local = |nano| LocalDateTime {
        date: new_local_date(2020, 3, 27),
        time: new_local_time(8, 0, 0, nano),
    };
    let offset = |seconds| ZoneOffset { seconds };

    Times {
        local_date: Some(new_local_date(2024, 2, 28)),
        local_time: Some(new_local_time(23, 59, 58, 123_456_789)),
        local_date_time: Some(LocalDateTime {
            date: new_local_date(1969, 12, 31),
            time: new_local_time(23, 30, 0, 1),
        }),
        instant: Some(new_instant(-1, 999_999_999)),
        duration: Some(new_duration(-3, 5)),
        period: Some(Period {
            years: 1,
            months: -2,
            days: 3,
        }),
        year: Some(Year { year: 2020 }),
        year_month: Some(YearMonth {
            year: 2020,
            month: 3,
        }),
        month_day: Some(MonthDay { month: 2, day: 29 }),
        offset_date_time: Some(OffsetDateTime {
            date_time: local(5),
            offset: offset(19_800),
        }),
        offset_time: Some(OffsetTime {
            time: new_local_time(8, 0, 0, 6),
            offset: offset(-10_800),
        }),
        zoned_date_time: Some(ZonedDateTime {
            zone_id: "Asia/Shanghai".into(),
            date_time: local(7),
            offset: offset(28_800),
        }),
        zone_offset: Some(offset(28_800)),
        zone_id: Some(ZoneId {
            id: "Europe/Berlin".into(),
        }),
    }
}

/// Creates a `LocalDate`.
pub fn new_local_date(year: i32, month: i32, day: i32) -> LocalDate {
    LocalDate { year, month, day }
}

/// Creates a `LocalTime`.
pub fn new_local_time(hour: i32, minute: i32, second: i32, nano: i32) -> LocalTime {
    LocalTime {
        hour,
        minute,
        second,
        nano,
    }
}

/// Creates an `Instant`.
pub fn new_instant(seconds: i64, nanos: i32) -> Instant {
    Instant { seconds, nanos }
}

/// Creates a `Duration`.
pub fn new_duration(seconds: i64, nanos: i32) -> Duration {
    Duration { seconds, nanos }
}

/// Returns the cycle a -> b -> c -> a. Some peers are shared, and one node is its own peer.
pub fn sample_cycle() -> Shared<Node> {
    let node = |name: &str, next: Shared<Node>, peers: Vec<Shared<Node>>| Node {
        name: Some(name.into()),
        next: Some(next),
        peers,
    };
    Shared::new_cyclic(|a| {
        let c = Shared::new(node("c", a.clone(), Vec::new()));
        let b = Shared::new(node("b", c.clone(), vec![c.clone(), c.clone()]));
        node("a", b.clone(), vec![c, a, b])
    })
}

/// Returns a node without neighbours.
pub fn isolated_node(name: &str) -> Shared<Node> {
    Shared::new(Node {
        name: Some(name.into()),
        ..Node::default()
    })
}

/// Returns a protobuf message with every field set.
pub fn sample_cook_request() -> Cook {
    Cook {
        dish: "dish \u{83dc}\u{1f35c}".into(),
        portions: -1,
        raw: patterned_bytes(300).0,
        notes: vec!["a".into(), String::new(), "c".into()],
        counts: HashMap::from([("k".into(), 1 << 40)]),
        weight_kg: 0.3,
        heat: Heat::Warm.into(),
        side: Some(Box::new(Cook {
            dish: "side".into(),
            heat: Heat::Hot.into(),
            ..Cook::default()
        })),
    }
}
