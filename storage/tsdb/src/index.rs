//! The label index, which maps each label to the ascending IDs of the series that have it.

use std::collections::BTreeMap;
use std::io;

use diwan_core_promql::{Matcher, Operator};
use diwan_wire_samples::key;

#[derive(Debug, Default)]
pub(crate) struct Postings(pub(crate) BTreeMap<Box<str>, BTreeMap<Box<str>, Vec<u32>>>);

impl Postings {
    pub(crate) fn add(&mut self, key: &str, id: u32) {
        for (name, value) in key::labels(key) {
            match self
                .0
                .get_mut(name)
                .and_then(|values| values.get_mut(value))
            {
                Some(ids) => ids.push(id),
                None => drop(
                    self.0
                        .entry(name.into())
                        .or_default()
                        .insert(value.into(), vec![id]),
                ),
            }
        }
    }

    pub(crate) fn get(&self, name: &str, value: &str) -> &[u32] {
        let ids = self.0.get(name).and_then(|values| values.get(value));
        ids.map_or(&[], |ids| ids)
    }

    /// Returns the series that have the label of `matcher` with a value that is `should_match`.
    pub(crate) fn find_series(&self, matcher: &Matcher, should_match: bool) -> Vec<u32> {
        if (matcher.operator() == Operator::Equal) == should_match && matcher.is_exact() {
            return self.get(matcher.name(), matcher.value()).to_vec();
        }
        let values = self.0.get(matcher.name()).into_iter().flatten();
        let matching = values.filter(|(value, _)| matcher.matches(value) == should_match);
        matching.flat_map(|(_, ids)| ids).copied().collect()
    }
}

/// Returns the ascending IDs of the series that satisfy all matchers, among `count` series. `find`
/// behaves like [`Postings::find_series`].
pub(crate) fn select_series(
    matchers: &[Matcher],
    count: u32,
    find: impl Fn(&Matcher, bool) -> io::Result<Vec<u32>>,
) -> io::Result<Vec<u32>> {
    // A matcher that accepts the empty value also accepts the series without its label. The index
    // can only tell which series such a matcher excludes.
    let mut ordered = Vec::from_iter(
        matchers
            .iter()
            .map(|matcher| (!matcher.matches(""), matcher)),
    );
    ordered.sort_by_key(|(is_required, matcher)| (!is_required, !matcher.is_exact()));

    let mut selected: Option<Vec<u32>> = None;
    for (is_required, matcher) in ordered {
        let mut found = find(matcher, is_required)?;
        found.sort_unstable();

        let ids = match selected {
            None if is_required => found,
            _ => {
                let mut ids = selected.unwrap_or_else(|| (0..count).collect());
                ids.retain(|id| found.binary_search(id).is_ok() == is_required);
                ids
            }
        };

        if ids.is_empty() {
            return Ok(ids);
        }
        selected = Some(ids);
    }

    Ok(selected.unwrap_or_else(|| (0..count).collect()))
}
