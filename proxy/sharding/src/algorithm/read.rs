//! Parsing of an algorithm's `type` and `props`.

use super::Algorithm;
use super::interval::{Interval, Unit, parse_datetime_key};
use super::pattern::DateTimePattern;
use crate::groovy::Template;
use crate::key::Key;

/// Maximum number of partitions of an algorithm.
const PARTITIONS_MAX: i64 = 100_000;

/// The type or the properties of a sharding algorithm are invalid.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct AlgorithmError(String);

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
        Self::from_properties(kind, properties).map_err(AlgorithmError)
    }

    fn from_properties(kind: &str, properties: Properties<'_>) -> Result<Self, String> {
        let kind = kind.to_ascii_uppercase();
        if kind == "CLASS_BASED" {
            let class = find_property(properties, "algorithmClassName").unwrap_or("the class");
            return Err(format!(
                "CLASS_BASED: {class} is Java code and cannot run in Diwan; use an INLINE expression instead"
            ));
        }

        let allowed = PROPERTIES.iter().find(|(name, _)| *name == kind);
        let (_, allowed) = allowed.ok_or_else(|| format!("unknown algorithm type {kind}"))?;
        if let Some((name, _)) = properties
            .iter()
            .find(|(name, _)| !allowed.contains(&&**name))
        {
            return Err(format!("{kind} has no property {name}"));
        }

        let number =
            |name: &str, default: Option<i64>| match (find_property(properties, name), default) {
                (Some(text), _) => text
                    .trim()
                    .parse()
                    .map_err(|_| format!("{name}: '{text}' is not an integer")),
                (None, Some(default)) => Ok(default),
                (None, None) => Err(format!("{kind} needs {name}")),
            };
        let text = |name: &str| {
            find_property(properties, name).ok_or_else(|| format!("{kind} needs {name}"))
        };
        let positive = |name: &str, default| match number(name, default)? {
            value if value > 0 => Ok(value),
            value => Err(format!("{name}: {value} must be greater than 0")),
        };
        let time = |name: &str| {
            let value = text(name)?;
            parse_datetime_key(&Key::Text(value.to_owned()))
                .ok_or_else(|| format!("{name}: '{value}' is not a valid datetime"))
        };

        let read_inline = |expression: &str| {
            Template::read(expression.trim())
                .map(Self::Inline)
                .map_err(|error| error.to_string())
        };

        match &*kind {
            "MOD" | "HASH_MOD" => {
                let count = u32::try_from(positive("sharding-count", None)?)
                    .map_err(|_| "sharding-count is too large".to_owned())?;
                if kind == "HASH_MOD" {
                    return Ok(Self::HashModulo { count });
                }

                let offset = |name: &str| {
                    usize::try_from(number(name, Some(0))?)
                        .map_err(|_| format!("{name} must not be negative"))
                };
                let padding = match find_property(properties, "zero-padding") {
                    Some("true") => (count - 1).to_string().len(),
                    _ => 0,
                };
                Ok(Self::Modulo {
                    count,
                    cut: (offset("start-offset")?, offset("stop-offset")?),
                    padding,
                })
            }

            "VOLUME_RANGE" => {
                let low = number("range-lower", None)?;
                let high = number("range-upper", None)?;
                let volume = positive("sharding-volume", None)?;
                let width = high.checked_sub(low).filter(|&width| width >= volume);
                let width = width.ok_or("the range is smaller than sharding-volume")?;
                let count = width / volume + i64::from(width % volume > 0);
                if count > PARTITIONS_MAX {
                    return Err(format!("the range needs too many tables ({count})"));
                }

                let mut boundaries: Vec<i64> =
                    (0..count).map(|index| low + index * volume).collect();
                boundaries.push(high);
                Ok(Self::Boundaries(boundaries))
            }

            "BOUNDARY_RANGE" => {
                let parts = text("sharding-ranges")?.split(',').map(str::trim);
                let boundaries: Result<Vec<i64>, _> = parts
                    .map(|part| {
                        part.parse()
                            .map_err(|_| format!("sharding-ranges: '{part}' is not an integer"))
                    })
                    .collect();
                let mut boundaries = boundaries?;
                boundaries.sort_unstable();
                boundaries.dedup();
                Ok(Self::Boundaries(boundaries))
            }

            "AUTO_INTERVAL" => {
                let from = time("datetime-lower")?;
                let to = time("datetime-upper")?;
                let seconds = positive("sharding-seconds", None)?;
                // ShardingSphere uses integer division here.
                let count = to.duration_since(from).as_secs() / seconds + 2;
                match u32::try_from(count) {
                    Ok(count) if count > 0 && i64::from(count) <= PARTITIONS_MAX => {
                        Ok(Self::AutoInterval {
                            from,
                            seconds,
                            count,
                        })
                    }
                    _ => Err(format!(
                        "the time range yields an invalid number of tables ({count})"
                    )),
                }
            }

            "INTERVAL" => {
                let read_pattern = |name: &str| {
                    DateTimePattern::read(text(name)?).map_err(|error| error.to_string())
                };
                let pattern = read_pattern("datetime-pattern")?;
                let time = |name: &str| match find_property(properties, name) {
                    Some(value) => {
                        let time = pattern.parse(value);
                        time.map(Some).ok_or_else(|| {
                            format!("{name}: '{value}' does not match datetime-pattern")
                        })
                    }
                    None => Ok(None),
                };

                let unit = find_property(properties, "datetime-interval-unit").unwrap_or("DAYS");
                let unit = match &*unit.to_ascii_uppercase() {
                    "SECONDS" => Unit::Seconds(1),
                    "MINUTES" => Unit::Seconds(60),
                    "HOURS" => Unit::Seconds(3600),
                    "HALFDAYS" => Unit::Seconds(43_200),
                    "DAYS" => Unit::Seconds(86_400),
                    "WEEKS" => Unit::Seconds(7 * 86_400),
                    "MONTHS" => Unit::Months(1),
                    "YEARS" => Unit::Months(12),
                    "DECADES" => Unit::Months(120),
                    unit => return Err(format!("datetime-interval-unit: unknown unit {unit}")),
                };

                Ok(Self::Interval(Box::new(Interval {
                    from: time("datetime-lower")?.ok_or("INTERVAL needs datetime-lower")?,
                    to: time("datetime-upper")?,
                    suffix: read_pattern("sharding-suffix-pattern")?,
                    amount: positive("datetime-interval-amount", Some(1))?,
                    unit,
                    pattern,
                })))
            }

            "HINT_INLINE" => {
                let expression =
                    find_property(properties, "algorithm-expression").unwrap_or("${value}");
                read_inline(expression)
            }
            _ => read_inline(text("algorithm-expression")?),
        }
    }
}

fn find_property<'a>(properties: Properties<'a>, name: &str) -> Option<&'a str> {
    let property = properties.iter().find(|(key, _)| key == name);
    property.map(|(_, value)| &**value)
}
