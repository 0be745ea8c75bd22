//! The label matchers with which a receiver or a silence selects alerts.

use diwan_core_promql::{METRIC_NAME, Matcher, Query};

use super::state::StringPairs;

/// The labels that a message shows: those of the alert, and then the external labels.
pub(super) type SentLabels<'a> = [&'a StringPairs; 2];

#[derive(Debug, thiserror::Error)]
#[error(r#"the selector is invalid: expected label matchers such as {{severity="critical"}}"#)]
pub(super) struct InvalidSelector;

/// Matchers in the syntax of PromQL. Without any, it selects all alerts.
#[derive(Default)]
pub(super) struct AlertSelector(Vec<Matcher>);

impl AlertSelector {
    /// Parses matchers with or without braces around them.
    pub(super) fn parse(text: &str) -> Result<Self, InvalidSelector> {
        let unbraced = text
            .trim()
            .strip_prefix('{')
            .and_then(|rest| rest.strip_suffix('}'));

        // With a metric name, PromQL also accepts a selector that has only negative matchers.
        let query = Query::parse(&format!("ALERTS{{{}}}", unbraced.unwrap_or(text)))
            .ok()
            .filter(Query::is_selector)
            .ok_or(InvalidSelector)?;

        let mut matchers = query.selectors().map_err(|_| InvalidSelector)?.concat();
        matchers.retain(|matcher| matcher.name() != METRIC_NAME);
        Ok(Self(matchers))
    }

    pub(super) fn matches(&self, labels: SentLabels<'_>) -> bool {
        let value = |matcher: &Matcher| {
            labels
                .iter()
                .find_map(|it| it.get(matcher.name()))
                .map_or("", String::as_str)
        };
        self.0.iter().all(|matcher| matcher.matches(value(matcher)))
    }
}
