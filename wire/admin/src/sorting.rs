//! Sorting of lists.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::{ApiError, ListQuery, Page};

/// The parsed `sort` parameter: a field's name, with the prefix `-` for descending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortOrder {
    pub field: &'static str,
    pub is_descending: bool,
}

impl SortOrder {
    /// Parses `sort`. An empty string selects the first of `fields`.
    pub fn parse(sort: &str, fields: &[&'static str]) -> Result<Self, ApiError> {
        let descending_field = sort.strip_prefix('-');
        let mut candidates = fields.iter();
        let field =
            candidates.find(|field| sort.is_empty() || **field == descending_field.unwrap_or(sort));
        let unknown_field_error = || {
            let detail = format!("unknown field {sort:.64}: use {}", fields.join(", "));
            ApiError::invalid_field("sort", detail)
        };
        Ok(Self {
            field: field.ok_or_else(unknown_field_error)?,
            is_descending: descending_field.is_some(),
        })
    }

    /// Selects a page of `matches` in this order. `compare` gives the ascending order, and must
    /// not consider two entries equal. Only the entries up to the end of the page are sorted.
    pub fn page<T>(
        self,
        query: &ListQuery,
        mut matches: Vec<T>,
        compare: impl Fn(&T, &T) -> Ordering,
    ) -> Page<T> {
        let compare = |left: &T, right: &T| {
            if self.is_descending {
                compare(right, left)
            } else {
                compare(left, right)
            }
        };

        let end = query.end().min(matches.len());
        if 0 < end && end < matches.len() {
            matches.select_nth_unstable_by(end, compare);
        }
        matches[..end].sort_unstable_by(compare);

        query.page(matches)
    }
}

/// The query parameter that sorts a list.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SortQuery {
    /// The field to sort by, with the prefix `-` for descending order.
    pub sort: String,
}

/// The value by which an entry is sorted.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SortKey {
    Number(u64),
    /// Text in lower case.
    Text(String),
}

impl From<u64> for SortKey {
    fn from(number: u64) -> Self {
        Self::Number(number)
    }
}

impl From<&str> for SortKey {
    fn from(text: &str) -> Self {
        Self::Text(text.to_lowercase())
    }
}

/// The name of a field that a list can be sorted by, and the function that reads it.
pub type SortField<T> = (&'static str, fn(&T) -> SortKey);

impl SortQuery {
    /// Sorts `entries` by the requested field. Without one, it keeps their order.
    pub fn apply<T>(&self, entries: &mut [T], fields: &[SortField<T>]) -> Result<(), ApiError> {
        if self.sort.is_empty() {
            return Ok(());
        }
        let order = SortOrder::parse(
            &self.sort,
            &Vec::from_iter(fields.iter().map(|sort_field| sort_field.0)),
        )?;
        if let Some((_, key)) = fields.iter().find(|sort_field| sort_field.0 == order.field) {
            entries.sort_by_cached_key(key);
        }
        if order.is_descending {
            entries.reverse();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_selected_in_the_requested_sort_order() {
        for (sort, offset, limit, expected) in [
            ("", 0, 2, vec![1, 2]),
            ("size", 2, 2, vec![3, 4]),
            ("-size", 1, 3, vec![4, 3, 2]),
            ("-size", 4, 3, vec![1]),
            ("size", 9, 3, vec![]),
            ("size", 0, 0, vec![]),
        ] {
            let query = ListQuery {
                offset,
                ..ListQuery::new("", Some(limit))
            };

            let order = SortOrder::parse(sort, &["size"]).unwrap();
            let page = order.page(&query, vec![3, 5, 1, 4, 2], i32::cmp);
            assert_eq!(
                (page.items, page.total),
                (expected, Some(5)),
                "{sort} {offset}"
            );
        }
    }

    #[test]
    fn an_unknown_field_is_rejected() {
        for sort in ["-", "colour", "--size"] {
            assert_eq!(SortOrder::parse(sort, &["size"]).unwrap_err().status, 400);
        }
    }
}
