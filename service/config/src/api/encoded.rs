//! A cache of encoded messages, so that a message sent to many clients is encoded only once.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use diwan_nacos::Payload;

/// Maximum number of encoded messages in the cache. The oldest is evicted first.
const KEPT: usize = 32;

/// Cache key of a message: its Nacos class name, the global revision, and the namespace as the
/// client spells it.
pub(super) type Subject<'a> = (&'static str, u64, &'a str);

/// Cache of recently encoded messages, keyed by subject.
#[derive(Debug, Default)]
pub(super) struct Encoded(Mutex<VecDeque<(&'static str, u64, String, Payload)>>);

impl Encoded {
    /// Returns the cached message for `subject`, or encodes it with `write` and caches it.
    pub(super) fn get(&self, subject: Subject<'_>, write: impl FnOnce() -> Payload) -> Payload {
        let known = |kept: &VecDeque<(&'static str, u64, String, Payload)>| {
            let mut kept = kept.iter();
            let found = kept.find(|(class, revision, namespace, _)| {
                (*class, *revision, namespace.as_str()) == subject
            });
            found.map(|(.., message)| message.clone())
        };
        let kept = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(message) = known(&kept()) {
            return message;
        }
        // Encode without holding the lock, so that a large message blocks no other caller.
        // Concurrent callers may encode the same message twice.
        let message = write();
        let mut kept = kept();
        if known(&kept).is_none() {
            let (class, revision, namespace) = subject;
            kept.push_front((class, revision, namespace.to_owned(), message.clone()));
            kept.truncate(KEPT);
        }
        message
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_written_once_for_all_who_write_the_namespace_alike() {
        let (encoded, mut written) = (Encoded::default(), 0);
        for (revision, namespace) in [(1, ""), (1, ""), (1, "public"), (2, ""), (1, "")] {
            let message = encoded.get(("Notify", revision, namespace), || {
                written += 1;
                Payload::new("Notify", format!("{revision}{namespace}").into())
            });
            assert_eq!(message.json(), format!("{revision}{namespace}").as_bytes());
        }
        assert_eq!(written, 3);
    }
}
