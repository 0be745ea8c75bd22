use std::sync::Arc;

use diwan_wire_bolt::HeaderMap;
use diwan_wire_sofarpc::names::RESPONSE_BAGGAGE;
use parking_lot::Mutex;

use crate::attachments::plain_response_key;

/// Receives the baggage that a server returns with its response.
///
/// Clones share the same storage. Put one clone in the [`CallOptions`](super::CallOptions) and read
/// another after the call.
#[derive(Clone, Debug, Default)]
pub struct ResponseBaggage(Arc<Mutex<Vec<(String, String)>>>);

impl ResponseBaggage {
    /// Returns the value of `key` in the latest response's baggage.
    pub fn get(&self, key: &str) -> Option<String> {
        let items = self.0.lock();
        items
            .iter()
            .find(|(name, _)| name == key)
            .map(|(_, value)| value.clone())
    }

    /// Replaces the stored items with the baggage in a response header.
    pub(super) fn fill_from_bolt_header(&self, header: &[u8]) {
        let item = |(key, value): (&str, &str)| {
            let key = key.strip_prefix(RESPONSE_BAGGAGE)?.strip_prefix('.')?;
            Some((key.to_owned(), value.to_owned()))
        };
        let items = HeaderMap::new(header).iter().map_while(Result::ok);
        *self.0.lock() = items.filter_map(item).collect();
    }

    /// Replaces the stored items with the attachments or HTTP headers of a response.
    pub(super) fn fill_from_attachments(&self, entries: &[(String, String)]) {
        let item =
            |(key, value): &(String, String)| (plain_response_key(key).to_owned(), value.clone());
        *self.0.lock() = entries.iter().map(item).collect();
    }
}
