//! Tag filters of subscriptions.

use crate::state::checksum;

/// The tags that a consumer subscribes to. An empty filter matches all messages.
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
    /// Parses an expression of the given type. An empty type means tags.
    ///
    /// Every subscription must be parsed here. An expression of another type that is treated as
    /// tags would match nothing, and the group would then commit past all messages.
    pub(super) fn parse(kind: &str, expression: &str) -> Result<Self, UnsupportedFilter> {
        match kind {
            "" | "TAG" => Ok(Self::tags(expression)),
            other => Err(UnsupportedFilter(other.to_owned())),
        }
    }

    /// Parses a tag expression such as `a || b`. The tag `*` matches all messages.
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

    /// Returns the checksums of the tags, which is the form that the queue index stores.
    pub(super) fn sums(&self) -> &[u32] {
        &self.sums
    }

    /// Returns whether a message with this tag checksum may match. Checksums can collide, so false
    /// positives are possible.
    pub(super) fn may_match(&self, sum: u32) -> bool {
        self.sums.is_empty() || self.sums.contains(&sum)
    }

    /// Returns whether a message with this tag matches the filter.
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
