//! Parsing of an algorithm's `type` and `props`.

use jiff::civil::DateTime;

use super::Algorithm;
use super::interval::{Interval, Unit, parse_datetime_key};
use super::pattern::{DateTimePattern, PatternError};
use crate::groovy::{ExpressionError, Template};
use crate::key::Key;

/// Maximum number of partitions of an algorithm.
const PARTITIONS_MAX: i64 = 100_000;

/// The type or the properties of a sharding algorithm are invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AlgorithmError {
    #[error(
        "CLASS_BASED: {class} is Java code and cannot run in Diwan; use an INLINE expression instead. \
         If either of two columns selects the shard, shard by one and give the table \
         `alternativeKeys: {{OTHER_COLUMN: EXPRESSION}}`. Then verify the rule with `diwan db check --rows`"
    )]
    JavaClass { class: String },
    #[error("unknown algorithm type {0}")]
    UnknownType(String),
    #[error("unsupported prefix <{0}>; use <GROOVY>, <LITERAL> or <INTERVAL>")]
    UnknownNotation(String),
    #[error("{kind} has no property {name}")]
    UnknownProperty { kind: &'static str, name: String },
    #[error("{kind} needs {name}")]
    MissingProperty {
        kind: &'static str,
        name: &'static str,
    },
    #[error("{name}: '{value}' is not an integer")]
    NotInteger { name: &'static str, value: String },
    #[error("{name}: {value} must be greater than 0")]
    NotPositive { name: &'static str, value: i64 },
    #[error("{name} must not be negative")]
    Negative { name: &'static str },
    #[error("{name}: '{value}' is not a valid datetime")]
    NotDatetime { name: &'static str, value: String },
    #[error("{name}: '{value}' does not match datetime-pattern")]
    PatternMismatch { name: &'static str, value: String },
    #[error("datetime-interval-unit: unknown unit {0}")]
    UnknownUnit(String),
    #[error("sharding-count is too large")]
    CountTooLarge,
    #[error("the range is smaller than sharding-volume")]
    RangeTooSmall,
    #[error("the range needs too many tables ({0})")]
    TooManyTables(i64),
    #[error("the time range yields an invalid number of tables ({0})")]
    InvalidTableCount(i64),
    #[error(transparent)]
    Pattern(#[from] PatternError),
    #[error(transparent)]
    Expression(#[from] ExpressionError),
}

/// The allowed property names of each algorithm type.
const PROPERTIES: [(&str, &[&str]); 9] = [
    (
        "MOD",
        &[
            "sharding-count",
            "start-offset",
            "stop-offset",
            "zero-padding",
        ],
    ),
    ("HASH_MOD", &["sharding-count"]),
    (
        "VOLUME_RANGE",
        &["range-lower", "range-upper", "sharding-volume"],
    ),
    ("BOUNDARY_RANGE", &["sharding-ranges"]),
    (
        "INTERVAL",
        &[
            "datetime-pattern",
            "datetime-lower",
            "datetime-upper",
            "sharding-suffix-pattern",
            "datetime-interval-amount",
            "datetime-interval-unit",
        ],
    ),
    (
        "AUTO_INTERVAL",
        &["datetime-lower", "datetime-upper", "sharding-seconds"],
    ),
    (
        "INLINE",
        &[
            "algorithm-expression",
            "allow-range-query-with-inline-sharding",
        ],
    ),
    (
        "COMPLEX_INLINE",
        &[
            "algorithm-expression",
            "sharding-columns",
            "allow-range-query-with-inline-sharding",
        ],
    ),
    ("HINT_INLINE", &["algorithm-expression"]),
];

/// Property names and values.
type Properties<'a> = &'a [(String, String)];

impl Algorithm {
    /// Creates an algorithm from its type and properties.
    ///
    /// # Errors
    ///
    /// Fails if the type is unknown, or if a property is missing, invalid or unknown.
    pub(crate) fn read(kind: &str, properties: Properties<'_>) -> Result<Self, AlgorithmError> {
        let reader = PropertyReader::new(kind, properties)?;
        match reader.kind {
            "MOD" => reader.read_modulo(),
            "HASH_MOD" => Ok(Self::HashModulo {
                count: reader.sharding_count()?,
            }),
            "VOLUME_RANGE" => reader.read_volume_range(),
            "BOUNDARY_RANGE" => reader.read_boundary_range(),
            "AUTO_INTERVAL" => reader.read_auto_interval(),
            "INTERVAL" => reader.read_interval(),
            "HINT_INLINE" => read_inline(reader.text("algorithm-expression").unwrap_or("${value}")),
            // INLINE and COMPLEX_INLINE.
            _ => read_inline(reader.required_text("algorithm-expression")?),
        }
    }
}

fn read_inline(expression: &str) -> Result<Algorithm, AlgorithmError> {
    let trimmed = expression.trim();
    let expression = trimmed.strip_prefix("<GROOVY>").unwrap_or(trimmed);
    Ok(Algorithm::Inline(Template::read(expression)?))
}

/// The properties of an algorithm of a known type.
struct PropertyReader<'a> {
    /// The type, as it is spelled in [`PROPERTIES`].
    kind: &'static str,
    properties: Properties<'a>,
}

impl<'a> PropertyReader<'a> {
    /// Verifies that the type is supported and has all of these properties.
    fn new(kind: &str, properties: Properties<'a>) -> Result<Self, AlgorithmError> {
        let kind = kind.to_ascii_uppercase();
        if kind == "CLASS_BASED" {
            let class = find_property(properties, "algorithmClassName").unwrap_or("the class");
            return Err(AlgorithmError::JavaClass {
                class: class.to_owned(),
            });
        }

        let Some(&(kind, allowed_names)) = PROPERTIES.iter().find(|(name, _)| *name == kind) else {
            return Err(AlgorithmError::UnknownType(kind));
        };
        if let Some((name, _)) = properties
            .iter()
            .find(|(name, _)| !allowed_names.contains(&&**name))
        {
            return Err(AlgorithmError::UnknownProperty {
                kind,
                name: name.clone(),
            });
        }
        Ok(Self { kind, properties })
    }

    fn read_modulo(&self) -> Result<Algorithm, AlgorithmError> {
        let count = self.sharding_count()?;
        let offset = |name| {
            usize::try_from(self.integer(name, Some(0))?)
                .map_err(|_| AlgorithmError::Negative { name })
        };

        // Shard numbers are padded to the width of the largest one.
        let padding = match self.text("zero-padding") {
            Some("true") => (count - 1).to_string().len(),
            _ => 0,
        };
        Ok(Algorithm::Modulo {
            count,
            cut: (offset("start-offset")?, offset("stop-offset")?),
            padding,
        })
    }

    /// Divides a range into partitions of equal size, of which the last one may be smaller.
    fn read_volume_range(&self) -> Result<Algorithm, AlgorithmError> {
        let low = self.integer("range-lower", None)?;
        let high = self.integer("range-upper", None)?;
        let volume = self.positive_integer("sharding-volume", None)?;

        let width = high
            .checked_sub(low)
            .filter(|&width| width >= volume)
            .ok_or(AlgorithmError::RangeTooSmall)?;
        let count = width / volume + i64::from(width % volume > 0);
        if count > PARTITIONS_MAX {
            return Err(AlgorithmError::TooManyTables(count));
        }

        let mut boundaries: Vec<i64> = (0..count).map(|index| low + index * volume).collect();
        boundaries.push(high);
        Ok(Algorithm::Boundaries(boundaries))
    }

    fn read_boundary_range(&self) -> Result<Algorithm, AlgorithmError> {
        let name = "sharding-ranges";
        let mut boundaries = Vec::new();
        for part in self.required_text(name)?.split(',') {
            boundaries.push(parse_integer(name, part.trim())?);
        }

        boundaries.sort_unstable();
        boundaries.dedup();
        Ok(Algorithm::Boundaries(boundaries))
    }

    fn read_auto_interval(&self) -> Result<Algorithm, AlgorithmError> {
        let from = self.datetime("datetime-lower")?;
        let to = self.datetime("datetime-upper")?;
        let seconds = self.positive_integer("sharding-seconds", None)?;

        // ShardingSphere uses integer division here.
        let count = to.duration_since(from).as_secs() / seconds + 2;
        match u32::try_from(count) {
            Ok(count) if count > 0 && i64::from(count) <= PARTITIONS_MAX => {
                Ok(Algorithm::AutoInterval {
                    from,
                    seconds,
                    count,
                })
            }
            _ => Err(AlgorithmError::InvalidTableCount(count)),
        }
    }

    fn read_interval(&self) -> Result<Algorithm, AlgorithmError> {
        let pattern = DateTimePattern::read(self.required_text("datetime-pattern")?)?;
        let unit = parse_unit(self.text("datetime-interval-unit").unwrap_or("DAYS"))?;

        // The bounds are written in the same pattern as the keys.
        let parse_bound = |name, value: &str| {
            pattern
                .parse(value)
                .ok_or_else(|| AlgorithmError::PatternMismatch {
                    name,
                    value: value.to_owned(),
                })
        };
        let from = parse_bound("datetime-lower", self.required_text("datetime-lower")?)?;
        let to = self
            .text("datetime-upper")
            .map(|value| parse_bound("datetime-upper", value))
            .transpose()?;

        Ok(Algorithm::Interval(Box::new(Interval {
            from,
            to,
            suffix: DateTimePattern::read(self.required_text("sharding-suffix-pattern")?)?,
            amount: self.positive_integer("datetime-interval-amount", Some(1))?,
            unit,
            pattern,
        })))
    }

    fn sharding_count(&self) -> Result<u32, AlgorithmError> {
        u32::try_from(self.positive_integer("sharding-count", None)?)
            .map_err(|_| AlgorithmError::CountTooLarge)
    }

    fn text(&self, name: &str) -> Option<&'a str> {
        find_property(self.properties, name)
    }

    fn required_text(&self, name: &'static str) -> Result<&'a str, AlgorithmError> {
        self.text(name).ok_or(AlgorithmError::MissingProperty {
            kind: self.kind,
            name,
        })
    }

    /// Returns an integer property, which is required unless it has a `default`.
    fn integer(&self, name: &'static str, default: Option<i64>) -> Result<i64, AlgorithmError> {
        match default {
            Some(default) if self.text(name).is_none() => Ok(default),
            _ => parse_integer(name, self.required_text(name)?),
        }
    }

    fn positive_integer(
        &self,
        name: &'static str,
        default: Option<i64>,
    ) -> Result<i64, AlgorithmError> {
        match self.integer(name, default)? {
            value if value > 0 => Ok(value),
            value => Err(AlgorithmError::NotPositive { name, value }),
        }
    }

    fn datetime(&self, name: &'static str) -> Result<DateTime, AlgorithmError> {
        let value = self.required_text(name)?;
        parse_datetime_key(&Key::Text(value.to_owned())).ok_or_else(|| {
            AlgorithmError::NotDatetime {
                name,
                value: value.to_owned(),
            }
        })
    }
}

pub(super) fn parse_integer(name: &'static str, value: &str) -> Result<i64, AlgorithmError> {
    value
        .trim()
        .parse()
        .map_err(|_| AlgorithmError::NotInteger {
            name,
            value: value.to_owned(),
        })
}

/// Parses the name of one of Java's `ChronoUnit` values.
pub(super) fn parse_unit(name: &str) -> Result<Unit, AlgorithmError> {
    Ok(match &*name.to_ascii_uppercase() {
        "SECONDS" => Unit::Seconds(1),
        "MINUTES" => Unit::Seconds(60),
        "HOURS" => Unit::Seconds(3600),
        "HALFDAYS" => Unit::Seconds(43_200),
        "DAYS" => Unit::Seconds(86_400),
        "WEEKS" => Unit::Seconds(7 * 86_400),
        "MONTHS" => Unit::Months(1),
        "YEARS" => Unit::Months(12),
        "DECADES" => Unit::Months(120),
        unit => return Err(AlgorithmError::UnknownUnit(unit.to_owned())),
    })
}

fn find_property<'a>(properties: Properties<'a>, name: &str) -> Option<&'a str> {
    let property = properties.iter().find(|(key, _)| key == name);
    property.map(|(_, value)| &**value)
}
