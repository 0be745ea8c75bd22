//! Which messages a consumer wants.

use crate::state::checksum;

/// Tags that a consumer wants; none for all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Filter {
    tags: Vec<String>,
    sums: Vec<u32>,
}

/// A subscription whose expression type is not supported, such as SQL92.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("filter expressions of type {0} are not supported: subscribe by tags")]
pub(super) struct UnsupportedFilter(String);

impl Filter {
    /// Parses an expression of the given type. An empty type means tags. Every subscription passes
    /// through here: another type that is read as tags matches nothing, and the group would then
    /// commit past all messages.
    pub(super) fn parse(kind: &str, expression: &str) -> Result<Self, UnsupportedFilter> {
        match kind {
            "" | "TAG" => Ok(Self::tags(expression)),
            other => Err(UnsupportedFilter(other.to_owned())),
        }
    }

    /// `a || b`, or `*` for all.
    fn tags(expression: &str) -> Self {
        let tags = expression.split("||").map(str::trim);
        let tags: Vec<String> = tags
            .filter(|tag| !tag.is_empty())
            .map(str::to_owned)
            .collect();
        if tags.iter().any(|tag| tag == "*") {
            return Self::default();
        }
        Self {
            sums: tags.iter().map(|tag| checksum(tag)).collect(),
            tags,
        }
    }

    /// What the index knows the tags by.
    pub(super) fn sums(&self) -> &[u32] {
        &self.sums
    }

    /// Whether a message may match, by the checksum of its tag.
    pub(super) fn may_match(&self, sum: u32) -> bool {
        self.sums.is_empty() || self.sums.contains(&sum)
    }

    /// Whether a message matches.
    pub(super) fn matches(&self, tag: Option<&str>) -> bool {
        self.tags.is_empty() || tag.is_some_and(|tag| self.tags.iter().any(|one| one == tag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_as_consumers_write_them() {
        for (expression, tag, wanted) in [
            ("*", None, true),
            ("", Some("a"), true),
            ("a || b", Some("b"), true),
            ("a||b", Some("a"), true),
            ("a || b", Some("c"), false),
            ("a", None, false),
        ] {
            let filter = Filter::tags(expression);
            assert_eq!(filter.matches(tag), wanted, "{expression} {tag:?}");
            assert!(!wanted || filter.may_match(checksum(tag.unwrap_or_default())));
        }
    }
}
