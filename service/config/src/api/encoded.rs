//! A message is written once for all who get it at the same time.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use diwan_nacos::Payload;

/// Messages that are kept, the last ones needed.
const KEPT: usize = 32;

/// What a message is about: its class, a revision of all configurations, and the namespace as its clients write it.
pub(super) type Subject<'a> = (&'static str, u64, &'a str);

/// Messages by what they are about.
#[derive(Debug, Default)]
pub(super) struct Encoded(Mutex<VecDeque<(&'static str, u64, String, Payload)>>);

impl Encoded {
    /// The message about something; `write` makes it if nobody has needed it lately.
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
        // Whoever comes meanwhile writes it, too: nobody waits for a long one.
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
