//! Random values from a seed.

use crate::value::{Builder, NodeId, Value};

/// A small deterministic random number generator (splitmix64).
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        Random(seed)
    }

    /// Returns the next random number.
    pub fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a random number below `bound`.
    pub fn below(&mut self, bound: usize) -> usize {
        (self.number() % bound as u64) as usize
    }
}

/// Generates a random Hessian value. Covers every type, the boundaries of every compact encoding,
/// classes, shared references and cycles.
pub fn generate(seed: u64) -> Value<'static> {
    ValueGenerator::new(seed, false).finish()
}

/// Generates a random value that Java and JavaScript decode without loss.
///
/// Array elements match their class, map keys are strings, and dates are recent. There are no lone
/// surrogates, and no classes that those libraries treat specially.
pub fn generate_readable(seed: u64) -> Value<'static> {
    ValueGenerator::new(seed, true).finish()
}

struct ValueGenerator {
    random: Random,
    builder: Builder<'static>,
    /// All containers generated so far, including open ones. References choose their targets from
    /// this list.
    containers: Vec<NodeId>,
    /// Remaining budget of nodes.
    nodes_left: usize,
    readable: bool,
}

/// Class names with fixed field lists.
const CLASSES: &[(&str, &[&str])] = &[
    ("com.x.Empty", &[]),
    ("com.x.Node", &["next", "value"]),
    ("com.x.Color", &["name"]),
    ("java.math.BigDecimal", &["value"]),
    ("com.x.Wide", &["a", "b", "c", "d", "e"]),
    (
        "com.\u{4e2d}.Klass",
        &[
            "\u{6587}",
            "a_field_name_with_more_than_thirty_one_characters",
        ],
    ),
];

/// Indexes into `CLASSES` of the classes that no other library treats specially.
const CLASSES_READABLE: &[usize] = &[1, 4];

const LIST_CLASSES: &[&str] = &[
    "[int",
    "[string",
    "java.util.LinkedList",
    "java.util.HashSet",
    "[com.x.Node",
];
const MAP_CLASSES: &[&str] = &[
    "java.util.TreeMap",
    "java.util.Hashtable",
    "java.util.LinkedHashMap",
];

impl ValueGenerator {
    fn new(seed: u64, readable: bool) -> Self {
        ValueGenerator {
            random: Random::new(seed),
            builder: Builder::new(),
            containers: Vec::new(),
            nodes_left: 60,
            readable,
        }
    }

    fn finish(mut self) -> Value<'static> {
        let root = self.random_value(0);
        self.builder.finish(root)
    }

    fn random_value(&mut self, depth: usize) -> NodeId {
        self.nodes_left = self.nodes_left.saturating_sub(1);
        let must_be_scalar = depth >= 6 || self.nodes_left == 0;

        match self.random.below(if must_be_scalar { 9 } else { 14 }) {
            0 => self.builder.null(),
            1 => {
                let value = self.random.below(2) == 0;
                self.builder.bool(value)
            }
            2 => {
                let value = self.boundary_number() as i32;
                self.builder.int(value)
            }
            3 => {
                let value = self.boundary_number();
                self.builder.long(value)
            }
            4 => {
                let value = self.random_double();
                self.builder.double(value)
            }
            5 => {
                let value = self.random_date();
                self.builder.date_ms(value)
            }
            6 | 7 => self.random_string(),
            8 => self.random_bytes(),
            9 | 10 => self.random_list(depth),
            11 => self.random_map(depth),
            12 => self.random_object(depth),
            _ => match self.containers.len() {
                0 => self.builder.null(),
                count => self.containers[self.random.below(count)],
            },
        }
    }

    /// Returns a number at or next to the boundary of a compact encoding, or sometimes an arbitrary
    /// one.
    fn boundary_number(&mut self) -> i64 {
        const BOUNDARIES: &[i64] = &[
            0,
            -16,
            47,
            -8,
            15,
            -2048,
            2047,
            -262_144,
            262_143,
            -0x8000_0000,
            0x7fff_ffff,
        ];

        match self.random.below(4) {
            0 => self.random.number().cast_signed(),
            1 => i64::from((self.random.number() as i32) >> self.random.below(32)),
            _ => BOUNDARIES[self.random.below(BOUNDARIES.len())] + self.random.below(3) as i64 - 1,
        }
    }

    fn random_double(&mut self) -> f64 {
        match self.random.below(7) {
            0 => f64::from_bits(self.random.number()),
            1 => self.boundary_number() as f64,
            2 => self.boundary_number() as f64 / 1000.0,
            3 => f64::from(f32::from_bits(self.random.number() as u32)),
            4 => self.random.below(300) as f64 - 150.0,
            5 => 0.001 * (self.boundary_number() as i32) as f64,
            _ => [
                f64::INFINITY,
                f64::NEG_INFINITY,
                f64::NAN,
                f64::MIN,
                f64::MIN_POSITIVE,
            ][self.random.below(5)],
        }
    }

    fn random_date(&mut self) -> i64 {
        match self.random.below(3) {
            0 if self.readable => 60_000 * self.random.below(1 << 25) as i64,
            _ if self.readable => 1_585_267_200_000 + self.random.below(1 << 30) as i64,
            0 => self.boundary_number().wrapping_mul(60_000),
            1 => 1_585_267_200_000 + self.random.below(1 << 30) as i64,
            _ => self.boundary_number(),
        }
    }

    fn random_length(&mut self) -> usize {
        const LENGTHS: &[usize] = &[15, 16, 31, 32, 255, 256, 1023, 1024];
        match self.random.below(60) {
            0 => 0x8000 + self.random.below(3) - 1,
            1 => 0x10000 + self.random.below(3) - 1,
            2..=9 => LENGTHS[self.random.below(LENGTHS.len())],
            _ => self.random.below(20),
        }
    }

    fn random_string(&mut self) -> NodeId {
        let length = self.random_length();
        let alphabet = self.random.below(if self.readable { 3 } else { 4 });
        let units: Vec<u16> = (0..length)
            .flat_map(|_| self.random_char_units(alphabet))
            .take(length)
            .collect();

        // Truncation may have split a surrogate pair.
        let ends_in_high_surrogate = self.readable
            && units
                .last()
                .is_some_and(|unit| (0xd800..0xdc00).contains(unit));
        self.builder
            .str_utf16(&units[..units.len() - usize::from(ends_in_high_surrogate)])
    }

    /// Returns the UTF-16 units of a random character, or a lone surrogate.
    fn random_char_units(&mut self, alphabet: usize) -> Vec<u16> {
        match (alphabet, self.random.below(40)) {
            (3, 0) => vec![0xd800 + self.random.below(0x800) as u16],
            (2 | 3, 1..=10) => {
                let code_point = 0x1_f600 + self.random.below(64) as u32;
                char::from_u32(code_point).map_or(vec![], |c| c.encode_utf16(&mut [0; 2]).to_vec())
            }
            (1.., 11..=25) => vec![0x4e00 + self.random.below(0x100) as u16],
            (1.., 26..=30) => vec![0x80 + self.random.below(0x780) as u16],
            (_, 31) => vec![self.random.below(0x20) as u16],
            _ => vec![0x20 + self.random.below(0x5f) as u16],
        }
    }

    fn random_bytes(&mut self) -> NodeId {
        let length = self.random_length();
        let bytes: Vec<u8> = (0..length).map(|_| self.random.number() as u8).collect();
        self.builder.bytes(bytes)
    }

    fn random_child_count(&mut self) -> usize {
        match self.random.below(20) {
            0 => 7 + self.random.below(3),
            1 => 20,
            _ => self.random.below(5),
        }
    }

    /// Reserves a node for a container, so that its children can refer to it.
    fn reserve_container(&mut self) -> NodeId {
        let node = self.builder.reserve();
        self.containers.push(node);
        node
    }

    fn random_list(&mut self, depth: usize) -> NodeId {
        let node = self.reserve_container();
        let class = LIST_CLASSES
            .get(self.random.below(2 * LIST_CLASSES.len()))
            .copied();

        let count = self.random_child_count();
        let items: Vec<_> = match class {
            Some(class) if self.readable => (0..count)
                .map(|_| self.random_list_item(class, depth))
                .collect(),
            _ => (0..count).map(|_| self.random_value(depth + 1)).collect(),
        };

        let list = self.builder.list(class, &items);
        self.builder.put(node, list);
        node
    }

    /// Generates an item that is valid in a Java list of `class`.
    fn random_list_item(&mut self, class: &str, depth: usize) -> NodeId {
        match class {
            "[int" => {
                let value = self.boundary_number() as i32;
                self.builder.int(value)
            }
            "[string" | "java.util.HashSet" => {
                let text = format!("item{}", self.random.number());
                self.builder.str(text)
            }
            "[com.x.Node" => self.builder.null(),
            _ => self.random_value(depth + 1),
        }
    }

    fn random_map(&mut self, depth: usize) -> NodeId {
        let node = self.reserve_container();
        let entries: Vec<_> = (0..self.random_child_count())
            .map(|index| (self.unique_key(index), self.random_value(depth + 1)))
            .collect();

        // Java's `Hashtable` cannot contain null.
        let class = MAP_CLASSES
            .get(self.random.below(2 * MAP_CLASSES.len()))
            .copied()
            .filter(|class| !self.readable || *class != "java.util.Hashtable");

        let map = self.builder.map(class, &entries);
        self.builder.put(node, map);
        node
    }

    /// Generates a key that is unique within its map, so that every language keeps all entries.
    fn unique_key(&mut self, index: usize) -> NodeId {
        match self.random.below(3) {
            0 if !self.readable => self.builder.int(index as i32),
            _ => self.builder.str(format!("key{index}")),
        }
    }

    fn random_object(&mut self, depth: usize) -> NodeId {
        let node = self.reserve_container();
        let index = if self.readable {
            CLASSES_READABLE[self.random.below(CLASSES_READABLE.len())]
        } else {
            self.random.below(CLASSES.len())
        };

        let (class, names) = CLASSES[index];
        let fields: Vec<_> = names
            .iter()
            .map(|name| (*name, self.random_value(depth + 1)))
            .collect();

        let object = self.builder.object(class, &fields);
        self.builder.put(node, object);
        node
    }
}
