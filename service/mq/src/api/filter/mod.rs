//! Subscription filters: tag lists and SQL92 expressions.

mod select;
mod sql;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use diwan_wire_rocketmq::{Properties, key};

use super::MessageLog;
use super::deliver::DeliveredMessage;
use crate::state::checksum;

/// Expression type of tag lists.
pub(super) const TAG: &str = "TAG";
/// Expression type of SQL92 filters.
pub(super) const SQL92: &str = "SQL92";
/// Minimum interval between warnings about messages that a filter cannot evaluate.
const WARNING_INTERVAL_MS: u64 = 60_000;

/// The messages of a topic that a consumer subscribes to. The default matches all messages.
#[derive(Clone, Debug, Default)]
pub(super) struct MessageFilter {
    tags: Vec<String>,
    tag_checksums: Vec<u32>,
    sql: Option<Arc<sql::Expression>>,
}

/// Reason why a subscription's filter is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FilterError {
    #[error("filter expressions of type {0} are not supported: use TAG or SQL92")]
    UnknownType(String),
    #[error("invalid SQL92 filter: {0}")]
    Sql(#[from] sql::SyntaxError),
}

/// This node's counters of filter failures.
#[derive(Debug, Default)]
pub(super) struct FilterCounters {
    invalid: AtomicU64,
    evaluation_errors: AtomicU64,
    warned_ms: AtomicU64,
}

impl MessageFilter {
    /// Parses an expression of the given type. An empty type means tags.
    pub(super) fn parse(kind: &str, expression: &str) -> Result<Self, FilterError> {
        match kind {
            "" | TAG => Ok(Self::from_tag_expression(expression)),
            SQL92 => Ok(Self {
                sql: Some(Arc::new(sql::Expression::parse(expression)?)),
                ..Self::default()
            }),
            other => Err(FilterError::UnknownType(other.chars().take(40).collect())),
        }
    }

    /// Parses a tag expression such as `a || b`. The tag `*` matches all messages.
    fn from_tag_expression(expression: &str) -> Self {
        let tags = expression.split("||").map(str::trim);
        let tags: Vec<String> = tags
            .filter(|tag| !tag.is_empty())
            .map(str::to_owned)
            .collect();
        if tags.iter().any(|tag| tag == "*") {
            return Self::default();
        }

        Self {
            tag_checksums: tags.iter().map(|tag| checksum(tag)).collect(),
            tags,
            sql: None,
        }
    }

    /// Returns whether this is an SQL92 filter, which the queue index cannot evaluate.
    pub(super) fn is_sql(&self) -> bool {
        self.sql.is_some()
    }

    /// Returns the subscribed tags. The list is empty if the filter accepts every tag.
    pub(super) fn tag_list(&self) -> &[String] {
        &self.tags
    }

    /// Returns the checksums of the tags, which is the form that the queue index stores.
    pub(super) fn tag_checksums(&self) -> &[u32] {
        &self.tag_checksums
    }

    /// Returns whether a message with this tag checksum may match. Checksums can collide, so false
    /// positives are possible.
    pub(super) fn may_match(&self, tag_checksum: u32) -> bool {
        self.tag_checksums.is_empty() || self.tag_checksums.contains(&tag_checksum)
    }

    /// Returns whether the filter accepts messages with this tag.
    pub(super) fn matches_tag(&self, tag: Option<&str>) -> bool {
        self.tags.is_empty()
            || tag.is_some_and(|tag| self.tags.iter().any(|subscribed| subscribed == tag))
    }

    /// Returns whether a message with these properties matches. Deliveries use
    /// [`MessageLog::matches_sql`] instead, which counts failures.
    pub(super) fn matches(&self, properties: &Properties) -> bool {
        self.matches_tag(properties.get(key::TAGS))
            && self.matches_properties(properties) == Ok(true)
    }

    fn matches_properties(&self, properties: &Properties) -> Result<bool, sql::EvaluationError> {
        let Some(sql) = &self.sql else {
            return Ok(true);
        };
        // RocketMQ drops properties with an empty value when it decodes a message.
        let property = |name: &str| properties.get(name).filter(|value| !value.is_empty());
        Ok(sql.evaluate(&property)? == Some(true))
    }
}

impl MessageLog {
    /// Parses a subscription's filter, and counts it if it is invalid.
    ///
    /// Every subscription must be parsed here. An expression of another type that is treated as
    /// tags would match nothing, and the group would then commit past all messages.
    pub(super) fn parse_filter(
        &self,
        kind: &str,
        expression: &str,
    ) -> Result<MessageFilter, FilterError> {
        MessageFilter::parse(kind, expression).inspect_err(|_| self.count_invalid_filter())
    }

    /// Counts a request that is rejected because its filter is invalid.
    pub(super) fn count_invalid_filter(&self) {
        self.0.filters.invalid.fetch_add(1, Relaxed);
    }

    /// Returns whether a message passes the SQL92 expression of a filter, if it has one.
    ///
    /// A message for which the evaluation fails does not match, as in RocketMQ. It is counted and
    /// logged, because the consumer gets no sign of it.
    pub(super) fn matches_sql(
        &self,
        filter: &MessageFilter,
        group: &str,
        message: &DeliveredMessage,
    ) -> bool {
        let error = match filter.matches_properties(&message.properties) {
            Ok(matches) => return matches,
            Err(error) => error,
        };

        let counters = &self.0.filters;
        let now_ms = self.now_ms();
        let total = counters.evaluation_errors.fetch_add(1, Relaxed) + 1;
        if now_ms.abs_diff(counters.warned_ms.load(Relaxed)) >= WARNING_INTERVAL_MS {
            counters.warned_ms.store(now_ms, Relaxed);
            tracing::warn!(
                group,
                topic = %message.topic,
                queue = message.queue,
                offset = message.offset,
                total,
                %error,
                "skipped a message because the group's SQL92 filter cannot be evaluated for it"
            );
        }

        false
    }

    /// Returns the number of invalid filters that clients have sent to this node.
    pub fn invalid_filter_count(&self) -> u64 {
        self.0.filters.invalid.load(Relaxed)
    }

    /// Returns the number of times that this node could not evaluate a filter for a message.
    pub fn filter_error_count(&self) -> u64 {
        self.0.filters.evaluation_errors.load(Relaxed)
    }
}

/// Fuzzes the SQL92 parser and evaluator. The expression is followed by a NUL character and encoded
/// properties.
pub(crate) fn fuzz_filter(text: &str) {
    let (expression, properties) = text.split_once('\0').unwrap_or((text, ""));
    let properties = Properties::read(properties);
    let matches = |expression: &str| {
        let filter = MessageFilter::parse(SQL92, expression).ok()?;
        Some(filter.matches_properties(&properties))
    };

    if let Some(plain) = matches(expression)
        && let Some(negated) = matches(&format!("NOT ({expression})"))
    {
        assert_eq!(plain.err(), negated.err());
        assert!(plain != Ok(true) || negated != Ok(true));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_filter_matches_the_listed_tags() {
        for (expression, tag, expected) in [
            ("*", None, true),
            ("", Some("a"), true),
            ("a || b", Some("b"), true),
            ("a||b", Some("a"), true),
            ("a || b", Some("c"), false),
            ("a", None, false),
        ] {
            let filter = MessageFilter::from_tag_expression(expression);
            assert_eq!(filter.matches_tag(tag), expected, "{expression} {tag:?}");
            assert!(!expected || filter.may_match(checksum(tag.unwrap_or_default())));
        }
    }

    #[test]
    fn an_empty_property_is_null() {
        let filter = MessageFilter::parse(SQL92, "a IS NULL").unwrap();
        let properties = Properties::read("a\u{1}\u{2}");
        assert_eq!(filter.matches_properties(&properties), Ok(true));
    }
}
