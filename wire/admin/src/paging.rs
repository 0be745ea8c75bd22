//! Filtering and paging of lists.

use serde::{Deserialize, Serialize};

/// The header with the number of matches, in responses that are a bare array or map.
pub const TOTAL_HEADER: &str = "x-total-count";

/// The query parameters of every list route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ListQuery {
    /// Selects the entries whose name contains this string.
    pub contains: String,
    /// Makes `contains` ignore the case of ASCII letters.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_case: bool,
    /// The number of matches to skip.
    pub offset: usize,
    /// The maximum number of entries to return. The default depends on the route.
    pub limit: Option<usize>,
    /// Computes the total number of matches, even if that requires scanning beyond the page.
    pub count: bool,
}

/// The query parameters that select a period. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Period {
    /// The start of the period, in milliseconds since the Unix epoch.
    pub from_ms: Option<u64>,
    /// The inclusive end of the period, in milliseconds since the Unix epoch.
    pub to_ms: Option<u64>,
}

impl Period {
    pub fn includes(self, time_ms: u64) -> bool {
        (self.from_ms.unwrap_or(0)..=self.to_ms.unwrap_or(u64::MAX)).contains(&time_ms)
    }
}

/// One page of the matches of a [`ListQuery`].
#[derive(Debug, PartialEq, Eq)]
pub struct Page<T> {
    pub items: Vec<T>,
    /// Whether further matches may follow this page.
    pub more: bool,
    /// The number of matches, unless the scan stopped after the page.
    pub total: Option<usize>,
}

impl ListQuery {
    pub fn new(contains: &str, limit: Option<usize>) -> Self {
        Self {
            contains: contains.to_owned(),
            limit,
            ..Self::default()
        }
    }

    /// Applies a route's default and maximum to the limit.
    #[must_use]
    pub fn with_limit_bounds(mut self, default: usize, max: usize) -> Self {
        self.limit = Some(self.limit.unwrap_or(default).min(max));
        self
    }

    pub fn matches(&self, name: &str) -> bool {
        if self.ignore_case {
            Self::contains_ignoring_case(name, &self.contains)
        } else {
            name.contains(&self.contains)
        }
    }

    /// Returns whether `text` contains `part`, ignoring the case of ASCII letters.
    pub fn contains_ignoring_case(text: &str, part: &str) -> bool {
        let part = part.as_bytes();
        part.is_empty()
            || text
                .as_bytes()
                .windows(part.len())
                .any(|window| window.eq_ignore_ascii_case(part))
    }

    /// Returns the position after the page's last entry.
    pub fn end(&self) -> usize {
        self.offset.saturating_add(self.limit.unwrap_or(usize::MAX))
    }

    /// Returns whether the match at `position` belongs to the page.
    pub fn includes(&self, position: usize) -> bool {
        (self.offset..self.end()).contains(&position)
    }

    /// Returns how many matches a scan must find: one more than the page needs, or all of them.
    pub fn scan_limit(&self) -> usize {
        if self.count {
            usize::MAX
        } else {
            self.end().saturating_add(1)
        }
    }

    /// Selects the page from all matches.
    pub fn page<T>(&self, matches: Vec<T>) -> Page<T> {
        self.page_of_prefix(matches, false)
    }

    /// Selects the page from the first matches. `is_truncated` means that others may follow.
    pub fn page_of_prefix<T>(&self, mut items: Vec<T>, is_truncated: bool) -> Page<T> {
        let match_count = items.len();
        items.truncate(self.end());
        items.drain(..self.offset.min(items.len()));
        Page {
            items,
            more: is_truncated || match_count > self.end(),
            total: (!is_truncated).then_some(match_count),
        }
    }

    /// Selects the page from a long sequence. It stops after the page unless `count` is set.
    pub fn scan<T>(&self, matches: &mut dyn Iterator<Item = T>) -> Page<T> {
        let mut items = Vec::new();
        let mut match_count = 0;
        for item in matches.take(self.scan_limit()) {
            if self.includes(match_count) {
                items.push(item);
            }
            match_count += 1;
        }

        Page {
            items,
            more: match_count > self.end(),
            total: (match_count < self.scan_limit()).then_some(match_count),
        }
    }
}

/// One page of a list whose response has no other fields.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(inline))]
pub struct Rows<T> {
    pub rows: Vec<T>,
    pub more: bool,
    pub total: Option<usize>,
}

impl<T> From<Page<T>> for Rows<T> {
    fn from(Page { items, more, total }: Page<T>) -> Self {
        Self {
            rows: items,
            more,
            total,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_and_limit_select_a_window_of_the_matches() {
        // Offset, limit, items, more.
        let cases: [(usize, Option<usize>, &[u8], bool); 7] = [
            (0, None, &[0, 1, 2, 3, 4], false),
            (0, Some(0), &[], true),
            (1, Some(2), &[1, 2], true),
            (3, Some(2), &[3, 4], false),
            (4, None, &[4], false),
            (9, Some(2), &[], false),
            (usize::MAX, Some(usize::MAX), &[], false),
        ];
        for (offset, limit, items, more) in cases {
            let mut query = ListQuery {
                offset,
                ..ListQuery::new("", limit)
            };
            let page = |total| Page {
                items: items.to_vec(),
                more,
                total,
            };

            assert_eq!(query.page((0..5).collect()), page(Some(5)));
            assert_eq!(query.scan(&mut (0..5)), page((!more).then_some(5)));
            query.count = true;
            assert_eq!(query.scan(&mut (0..5)), page(Some(5)));
        }
    }

    #[test]
    fn a_scan_stops_after_the_page() {
        let mut endless = 0..;
        assert!(ListQuery::new("", Some(2)).scan(&mut endless).more);
        assert_eq!(endless.next(), Some(3));
    }

    #[test]
    fn a_truncated_list_has_no_total() {
        let page = ListQuery::default().page_of_prefix(vec![1], true);
        assert_eq!((page.more, page.total), (true, None));
    }
}
