//! Translation between Bolt's header entries, which filters and contexts use for every binding, and
//! the attachments or HTTP headers of the other bindings.

use diwan_app_trace::SpanContext;
use diwan_wire_sofarpc::names::{APP, REQUEST_BAGGAGE, RESPONSE_BAGGAGE, TRACE_CONTEXT};

/// The header entries of an outgoing call.
#[derive(Clone, Copy)]
pub(crate) struct Entries<'a>(pub(crate) &'a [(String, String)]);

fn strip_key_prefix<'k>(key: &'k str, prefix: &str) -> Option<&'k str> {
    key.strip_prefix(prefix)?.strip_prefix('.')
}

impl<'a> Entries<'a> {
    fn get(self, key: &str) -> Option<&'a str> {
        let entry = self.0.iter().find(|(name, _)| name == key);
        entry.map(|(_, value)| value.as_str())
    }

    /// Returns the name of the calling application.
    pub(crate) fn application(self) -> Option<&'a str> {
        self.get(APP)
    }

    /// Returns the trace context, which each binding sends in its own format.
    pub(crate) fn trace(self) -> Option<SpanContext> {
        SpanContext::from_bolt(|key| self.get(key))
    }

    /// Returns all entries except the trace context. Each baggage item appears twice: under its
    /// plain key for Dubbo, and under SOFARPC's key, which marks it as an item to propagate.
    pub(crate) fn attachments(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let entries = self
            .0
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()));
        let plain = |(key, value)| Some((strip_key_prefix(key, REQUEST_BAGGAGE)?, value));
        let others = entries
            .clone()
            .filter(|(key, _)| !key.starts_with(TRACE_CONTEXT));
        // A later entry replaces an earlier one, so baggage cannot replace a filter's entry.
        entries.filter_map(plain).chain(others)
    }
}

/// Returns the key of a response's baggage item without SOFARPC's prefix.
pub(crate) fn plain_response_key(key: &str) -> &str {
    strip_key_prefix(key, RESPONSE_BAGGAGE).unwrap_or(key)
}
