//! The intermediate results of an evaluation: series with one value for each step.

use std::collections::HashMap;
use std::hash::Hash;

use foldhash::quality::RandomState;
use promql_parser::parser::LabelModifier;

use crate::{Labels, METRIC_NAME, QueryError, STALE_MARKER};

/// The times at which an expression is evaluated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Steps {
    pub(crate) first_ms: i64,
    pub(crate) interval_ms: i64,
    pub(crate) count: usize,
}

impl Steps {
    pub(crate) fn time_ms(&self, step: usize) -> i64 {
        self.first_ms + self.interval_ms * step as i64
    }

    pub(crate) fn last_ms(&self) -> i64 {
        self.time_ms(self.count.saturating_sub(1))
    }

    pub(crate) fn times_ms(self) -> impl Iterator<Item = i64> {
        (0..self.count).map(move |step| self.time_ms(step))
    }
}

/// An optional value in eight bytes. No result is a staleness marker, so that stands for none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slot(f64);

impl Slot {
    pub(crate) const EMPTY: Self = Self(STALE_MARKER);

    #[inline]
    pub(crate) fn get(self) -> Option<f64> {
        (self.0.to_bits() != STALE_MARKER.to_bits()).then_some(self.0)
    }

    pub(crate) fn is_set(self) -> bool {
        self.get().is_some()
    }
}

impl From<Option<f64>> for Slot {
    #[inline]
    fn from(value: Option<f64>) -> Self {
        Self(value.unwrap_or(STALE_MARKER))
    }
}

/// One series of an instant vector, at all steps.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) labels: Labels,
    /// Whether the metric name is removed from the final result.
    pub(crate) drops_name: bool,
    pub(crate) values: Vec<Slot>,
}

impl Row {
    pub(crate) fn new(labels: Labels, values: impl Iterator<Item = Option<f64>>) -> Self {
        Self {
            labels,
            drops_name: false,
            values: values.map(Slot::from).collect(),
        }
    }

    /// Replaces each value by the result of `change`, which also receives the step.
    pub(crate) fn map(mut self, mut change: impl FnMut(usize, f64) -> Option<f64>) -> Self {
        for (step, slot) in self.values.iter_mut().enumerate() {
            *slot = slot.get().and_then(|value| change(step, value)).into();
        }
        self
    }

    pub(crate) fn without_name(self) -> Self {
        Self {
            drops_name: true,
            ..self
        }
    }

    pub(crate) fn has_values(&self) -> bool {
        self.values.iter().any(|slot| slot.is_set())
    }
}

/// Receives the rows of an instant vector.
pub(crate) type Sink<'a> = dyn FnMut(Row) -> Result<(), QueryError> + 'a;

/// A map that keeps the order of insertion, which is that of a query's result.
pub(crate) struct Groups<K, V> {
    positions: HashMap<K, usize, RandomState>,
    values: Vec<V>,
}

impl<K, V> Default for Groups<K, V> {
    fn default() -> Self {
        Self {
            positions: HashMap::default(),
            values: Vec::new(),
        }
    }
}

impl<K: Hash + Eq, V> Groups<K, V> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        Some(&self.values[*self.positions.get(key)?])
    }

    /// Returns the value of `key`, which `new` creates if necessary.
    pub(crate) fn entry(
        &mut self,
        key: K,
        new: impl FnOnce(&K) -> Result<V, QueryError>,
    ) -> Result<&mut V, QueryError> {
        if let Some(&position) = self.positions.get(&key) {
            return Ok(&mut self.values[position]);
        }
        let position = self.values.len();
        self.values.push(new(&key)?);
        self.positions.insert(key, position);
        Ok(&mut self.values[position])
    }

    pub(crate) fn values(&self) -> &[V] {
        &self.values
    }

    pub(crate) fn into_values(self) -> Vec<V> {
        self.values
    }
}

/// Combines rows that have the same labels. They must not have values at the same step.
pub(crate) fn merge_rows(rows: Vec<Row>) -> Result<Vec<Row>, QueryError> {
    let mut merged: Groups<_, Option<Row>> = Groups::default();
    for row in rows {
        let entry = merged.entry((row.labels.clone(), row.drops_name), |_| Ok(None))?;
        let Some(existing) = entry else {
            *entry = Some(row);
            continue;
        };
        for (existing, new) in existing.values.iter_mut().zip(row.values) {
            if new.is_set() && std::mem::replace(existing, new).is_set() {
                return Err(QueryError::DuplicateSeries);
            }
        }
    }

    Ok(merged.into_values().into_iter().flatten().collect())
}

/// Returns the labels that `by` or `on` selects, or those that `without` or `ignoring` leaves.
pub(crate) fn select_labels(labels: &Labels, modifier: &LabelModifier) -> Labels {
    let is_listed = |name: &str| modifier.labels().labels.iter().any(|label| label == name);
    match modifier {
        LabelModifier::Include(_) => labels.filtered(is_listed),
        LabelModifier::Exclude(_) => {
            labels.filtered(|label| label != METRIC_NAME && !is_listed(label))
        }
    }
}
