//! The labels that identify a series.

use std::fmt;
use std::sync::Arc;

use crate::METRIC_NAME;

/// Returns whether a label describes the metric, and so no longer applies to a derived value.
pub(crate) fn is_metadata(name: &str) -> bool {
    matches!(name, METRIC_NAME | "__type__" | "__unit__")
}

/// A set of labels, sorted by name. A label with an empty value is the same as an absent one.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Labels(Vec<(Arc<str>, Arc<str>)>);

impl Labels {
    /// Returns the value of a label, which is empty if the label is absent.
    pub fn get(&self, name: &str) -> &str {
        self.position(name).map_or("", |index| &self.0[index].1)
    }

    /// Sets a label. An empty value removes it.
    pub fn set(&mut self, name: impl Into<Arc<str>>, value: impl Into<Arc<str>>) {
        let name = name.into();
        let value = value.into();
        match (self.position(&name), value.is_empty()) {
            (Ok(index), true) => drop(self.0.remove(index)),
            (Ok(index), false) => self.0[index].1 = value,
            (Err(_), true) => {}
            (Err(index), false) => self.0.insert(index, (name, value)),
        }
    }

    /// Returns the names and values in the order of the names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Replaces the labels with `pairs`, which must be sorted by name and have no empty values.
    /// Strings that stay the same at their position are not allocated again.
    pub fn assign_sorted<'a>(&mut self, pairs: impl Iterator<Item = (&'a str, &'a str)>) {
        let mut count = 0;
        for (name, value) in pairs {
            match self.0.get_mut(count) {
                Some(existing) if *existing.0 != *name => *existing = (name.into(), value.into()),
                Some(existing) if *existing.1 != *value => existing.1 = value.into(),
                Some(_) => {}
                None => self.0.push((name.into(), value.into())),
            }
            count += 1;
        }
        self.0.truncate(count);
    }

    /// Returns the total length of the names and values.
    pub fn text_bytes(&self) -> usize {
        self.iter()
            .map(|(name, value)| name.len() + value.len())
            .sum()
    }

    /// Returns a copy with the labels whose names are `wanted`.
    pub(crate) fn filtered(&self, wanted: impl Fn(&str) -> bool) -> Self {
        Self(
            self.0
                .iter()
                .filter(|(name, _)| wanted(name))
                .cloned()
                .collect(),
        )
    }

    fn position(&self, name: &str) -> Result<usize, usize> {
        self.0
            .binary_search_by(|(existing, _)| (**existing).cmp(name))
    }
}

impl<N: Into<Arc<str>>, V: Into<Arc<str>>> FromIterator<(N, V)> for Labels {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(pairs: I) -> Self {
        let mut labels = Self::default();
        for (name, value) in pairs {
            labels.set(name, value);
        }
        labels
    }
}

/// Formats the labels as `{a="1", b="2"}`.
impl fmt::Display for Labels {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("{")?;
        for (index, (name, value)) in self.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            write!(out, "{separator}{name}={value:?}")?;
        }
        out.write_str("}")
    }
}
