//! A cache of encoded messages, so that a message sent to many clients is encoded only once.

use std::collections::VecDeque;

use diwan_wire_nacos::Payload;
use parking_lot::Mutex;

/// Maximum number of encoded messages in the cache. The oldest is evicted first.
const CACHED_MESSAGES_MAX: usize = 32;

/// Cache key of a message: its Nacos class name, the global revision, and the namespace as the
/// client spells it.
pub(super) type MessageKey<'a> = (&'static str, u64, &'a str);

/// Cache of recently encoded messages, keyed by subject.
#[derive(Debug, Default)]
pub(super) struct MessageCache(Mutex<VecDeque<(&'static str, u64, String, Payload)>>);

impl MessageCache {
    /// Returns the cached message for `subject`, or encodes it with `encode` and caches it.
    pub(super) fn get_or_encode(
        &self,
        subject: MessageKey<'_>,
        encode: impl FnOnce() -> Payload,
    ) -> Payload {
        let lookup = |entries: &VecDeque<(&'static str, u64, String, Payload)>| {
            let mut entries = entries.iter();
            let entry = entries.find(|(class, revision, namespace, _)| {
                (*class, *revision, namespace.as_str()) == subject
            });
            entry.map(|(.., message)| message.clone())
        };

        let entries = || self.0.lock();
        if let Some(message) = lookup(&entries()) {
            return message;
        }

        // Encode without holding the lock, so that a large message blocks no other caller.
        // Concurrent callers may encode the same message twice.
        let message = encode();
        let mut entries = entries();
        if lookup(&entries).is_none() {
            let (class, revision, namespace) = subject;
            entries.push_front((class, revision, namespace.to_owned(), message.clone()));
            entries.truncate(CACHED_MESSAGES_MAX);
        }

        message
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_is_encoded_once_per_revision_and_namespace_spelling() {
        let cache = MessageCache::default();
        let mut encode_count = 0;
        for (revision, namespace) in [(1, ""), (1, ""), (1, "public"), (2, ""), (1, "")] {
            let message = cache.get_or_encode(("Notify", revision, namespace), || {
                encode_count += 1;
                Payload::new("Notify", format!("{revision}{namespace}").into())
            });
            assert_eq!(message.json(), format!("{revision}{namespace}").as_bytes());
        }
        assert_eq!(encode_count, 3);
    }
}
