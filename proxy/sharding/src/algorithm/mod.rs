//! Sharding algorithms that produce the same results as ShardingSphere's. Source:
//! apache/shardingsphere:features/sharding/core/src/main/java/org/apache/shardingsphere/sharding/algorithm/sharding

mod interval;
mod pattern;
mod read;
pub(crate) mod row_expression;

use std::ops::Bound;
use std::sync::Arc;

use crate::groovy::{ExpressionError, Template};
use crate::key::Key;
pub(crate) use interval::{Interval, Period};

/// The reason why an algorithm cannot map a shard key to a target.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ShardKeyError {
    #[error("the shard key value is missing")]
    Missing,
    #[error("'{0}' is not an integer")]
    NotInteger(String),
    #[error("'{0}' is not a valid datetime")]
    NotDatetime(Key),
    #[error("'{0}' does not match datetime-pattern")]
    PatternMismatch(Key),
    #[error("'{0}' is too short for start-offset and stop-offset")]
    TooShort(Key),
    #[error("the algorithm has no numbered partitions")]
    NoPartitions,
    #[error(transparent)]
    Expression(#[from] ExpressionError),
}

/// An algorithm that maps a shard key to a database or table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Algorithm {
    /// MOD: the key modulo the number of shards.
    Modulo {
        count: u32,
        /// Number of characters to ignore at the start and at the end of the key.
        cut: (usize, usize),
        /// Width to which the shard number is zero-padded.
        padding: usize,
    },
    /// HASH_MOD: the key's Java hash code modulo the number of shards.
    HashModulo { count: u32 },
    /// VOLUME_RANGE and BOUNDARY_RANGE: the partition is the number of boundaries that do not
    /// exceed the key.
    Boundaries(Vec<i64>),
    /// INTERVAL: one shard per calendar interval, selected by its name suffix.
    Interval(Box<Interval>),
    /// AUTO_INTERVAL: numbered shards that each cover a fixed number of seconds.
    AutoInterval {
        from: jiff::civil::DateTime,
        seconds: i64,
        count: u32,
    },
    /// INLINE, COMPLEX_INLINE and HINT_INLINE: a Groovy expression that yields the shard's name.
    Inline(Template),
}

/// Naming scheme of a table's databases or physical tables. For example, `t_order_07` has the
/// prefix `t_order_` and two digits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NamingScheme {
    pub prefix: String,
    pub digits: usize,
}

type Keys<'a> = &'a [(&'a str, &'a Key)];

impl NamingScheme {
    /// Infers the scheme from `names`. A leading `logical` name is kept in the prefix even if it
    /// ends in digits.
    pub(crate) fn infer(names: &[Arc<str>], logical: &str) -> Self {
        let Some(first) = names.first() else {
            return Self::default();
        };

        let logical_prefix = first
            .get(..logical.len())
            .filter(|logical_prefix| logical_prefix.eq_ignore_ascii_case(logical));
        let fixed_length = logical_prefix.map_or(0, str::len);
        let rest = first[fixed_length..].trim_end_matches(|letter: char| letter.is_ascii_digit());
        let prefix = first[..fixed_length + rest.len()].to_owned();

        let lengths = names
            .iter()
            .map(|name| name.len().saturating_sub(prefix.len()));
        let digits = lengths.min().unwrap_or(1);
        Self { prefix, digits }
    }

    fn find_target(&self, targets: &[Arc<str>], number: &str) -> Option<usize> {
        let digits = self.digits;
        let name = format!("{}{number:0>digits$}", self.prefix);
        targets.iter().position(|target| **target == *name)
    }
}

impl Algorithm {
    /// Returns the number of tables if the algorithm determines it, as needed by `autoTables`.
    pub(crate) fn table_count(&self) -> Option<u32> {
        match self {
            Self::Modulo { count, .. }
            | Self::HashModulo { count }
            | Self::AutoInterval { count, .. } => Some(*count),
            Self::Boundaries(boundaries) => Some(boundaries.len() as u32 + 1),
            Self::Interval(_) | Self::Inline(_) => None,
        }
    }

    /// Returns whether this algorithm gives the same result for all keys that `previous` accepts.
    pub(crate) fn extends(&self, previous: &Self) -> bool {
        let (Self::Interval(new), Self::Interval(old)) = (self, previous) else {
            return self == previous;
        };
        let ends_later = new.to.is_none() || old.to.is_some() && new.to >= old.to;
        ends_later
            && Interval {
                to: old.to,
                ..*new.clone()
            } == **old
    }

    /// Returns the target for the key values, or `None` if that target does not exist and no row
    /// can match.
    pub(crate) fn target_for_keys(
        &self,
        naming: &NamingScheme,
        targets: &[Arc<str>],
        keys: Keys<'_>,
    ) -> Result<Option<usize>, ShardKeyError> {
        if let Self::Inline(template) = self {
            let name = template.evaluate(keys)?;
            let position = targets
                .iter()
                .position(|target| target.eq_ignore_ascii_case(&name));
            return Ok(position);
        }

        let Some((_, key)) = keys.first() else {
            return Err(ShardKeyError::Missing);
        };
        if let Self::Interval(interval) = self {
            return interval.target_for_key(targets, key);
        }

        let mut number = self.partition(key)?.to_string();
        if let Self::Modulo { padding, .. } = self {
            let padding = *padding;
            number = format!("{number:0>padding$}");
        }
        Ok(naming.find_target(targets, &number))
    }

    /// Marks the targets that may contain keys within a range.
    pub(crate) fn targets_for_range(
        &self,
        naming: &NamingScheme,
        targets: &[Arc<str>],
        low: Bound<&Key>,
        high: Bound<&Key>,
    ) -> Result<Vec<bool>, ShardKeyError> {
        let partition_of_bound = |bound: Bound<&Key>| match bound {
            Bound::Included(key) | Bound::Excluded(key) => self.partition(key).map(Some),
            Bound::Unbounded => Ok(None),
        };

        let shard_numbers: Vec<u64> = match self {
            Self::Interval(interval) => return interval.targets_for_range(targets, low, high),
            // These algorithms do not preserve the order of keys.
            Self::Inline(_) | Self::HashModulo { .. } => return Ok(vec![true; targets.len()]),
            Self::Modulo { count, cut, .. } => {
                let key = |bound| match bound {
                    Bound::Included(key) | Bound::Excluded(key) => modulo_key(key, (0, 0)).ok(),
                    Bound::Unbounded => None,
                };
                // The keys can be listed only if the range has both bounds and the whole key is
                // used.
                let (Some(low), Some(high), (0, 0)) = (key(low), key(high), *cut) else {
                    return Ok(vec![true; targets.len()]);
                };
                // A range with as many keys as there are shards covers all of them.
                if high.saturating_sub(low) >= i128::from(*count) - 1 {
                    return Ok(vec![true; targets.len()]);
                }
                let count = i128::from(*count);
                (low..=high)
                    .map(|key| key.rem_euclid(count) as u64)
                    .collect()
            }
            Self::Boundaries(_) | Self::AutoInterval { .. } => {
                let last = u64::from(self.table_count().unwrap_or(1)) - 1;
                (partition_of_bound(low)?.unwrap_or(0)..=partition_of_bound(high)?.unwrap_or(last))
                    .collect()
            }
        };

        let mut selected = vec![false; targets.len()];
        for number in shard_numbers {
            let mut number = number.to_string();
            if let Self::Modulo { padding, .. } = self {
                let padding = *padding;
                number = format!("{number:0>padding$}");
            }
            if let Some(position) = naming.find_target(targets, &number) {
                selected[position] = true;
            }
        }
        Ok(selected)
    }

    /// Returns the partition number of a key.
    fn partition(&self, key: &Key) -> Result<u64, ShardKeyError> {
        match self {
            Self::Modulo { count, cut, .. } => {
                Ok(modulo_key(key, *cut)?.rem_euclid(i128::from(*count)) as u64)
            }
            Self::HashModulo { count } => {
                Ok(i64::from(key.java_hash_code()).unsigned_abs() % u64::from(*count))
            }
            Self::Boundaries(boundaries) => {
                let text = key.to_string();
                let value: i64 = text.parse().map_err(|_| ShardKeyError::NotInteger(text))?;
                Ok(boundaries.partition_point(|&boundary| boundary <= value) as u64)
            }
            Self::AutoInterval {
                from,
                seconds,
                count,
            } => {
                let time = interval::parse_datetime_key(key)
                    .ok_or_else(|| ShardKeyError::NotDatetime(key.clone()))?;
                let elapsed_seconds = time.duration_since(*from).as_secs();
                // ShardingSphere formats the quotient with two decimals before it rounds up.
                let rounded: f64 = format!("{:.2}", elapsed_seconds as f64 / *seconds as f64)
                    .parse()
                    .unwrap_or_default();
                let last = f64::from(*count) - 1.0;
                Ok(rounded.ceil().clamp(0.0, last) as u64)
            }
            Self::Interval(_) | Self::Inline(_) => Err(ShardKeyError::NoPartitions),
        }
    }
}

/// Returns the integer value of a key for MOD. Numbers are truncated to 64 bits, whereas strings
/// are parsed in full.
fn modulo_key(key: &Key, cut: (usize, usize)) -> Result<i128, ShardKeyError> {
    if cut == (0, 0) {
        let whole_text = || {
            key.to_string()
                .parse()
                .map_err(|_| ShardKeyError::NotInteger(key.to_string()))
        };
        return key
            .long_value()
            .map_or_else(whole_text, |value| Ok(i128::from(value)));
    }

    let units: Vec<u16> = key.to_string().encode_utf16().collect();
    let end = units.len().saturating_sub(cut.1);
    let part = units
        .get(cut.0..end)
        .filter(|part| !part.is_empty())
        .ok_or_else(|| ShardKeyError::TooShort(key.clone()))?;

    let text = String::from_utf16_lossy(part);
    text.parse().map_err(|_| ShardKeyError::NotInteger(text))
}
