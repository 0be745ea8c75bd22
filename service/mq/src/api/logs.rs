//! Several logs of one message queue: each is a broker of its own to clients, and a topic has queues in all of them.

use std::sync::{OnceLock, Weak};

use super::{Inner, Messages};

/// All logs of this node's queue, this one among them.
#[derive(Default)]
pub(super) struct Siblings(OnceLock<Vec<Weak<Inner>>>);

impl Messages {
    /// Makes several logs one message queue.
    pub fn join(logs: &[Self]) {
        for one in logs {
            let all = logs.iter().map(|log| std::sync::Arc::downgrade(&log.0));
            // Nobody does so twice.
            let _ = one.0.siblings.0.set(all.collect());
        }
    }

    /// All logs of the queue, in their order.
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
