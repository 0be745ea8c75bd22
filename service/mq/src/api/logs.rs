//! Support for a message queue with several logs. Clients see each log as a separate broker, and a
//! topic has queues in every log.

use std::sync::{OnceLock, Weak};

use super::{Inner, Messages};

/// All logs of this node's message queue, including this one.
#[derive(Default)]
pub(super) struct Siblings(OnceLock<Vec<Weak<Inner>>>);

impl Messages {
    /// Links several logs into one message queue.
    pub fn join(logs: &[Self]) {
        for one in logs {
            let all = logs.iter().map(|log| std::sync::Arc::downgrade(&log.0));
            // This is called only once, so `set` cannot fail.
            let _ = one.0.siblings.0.set(all.collect());
        }
    }

    /// Returns all logs of the message queue, in order.
    pub(super) fn all(&self) -> Vec<Self> {
        let siblings = self.0.siblings.0.get().into_iter().flatten();
        let all: Vec<Self> = siblings.filter_map(Weak::upgrade).map(Self).collect();
        if all.is_empty() {
            vec![self.clone()]
        } else {
            all
        }
    }
}
