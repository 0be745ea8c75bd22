//! Support for a message queue with several logs. Clients see each log as a separate broker, and a
//! topic has queues in every log.

use std::sync::{OnceLock, Weak};

use super::{MessageLog, MessageLogState};

/// All logs of this node's message queue, including this one.
#[derive(Default)]
pub(super) struct SiblingLogs(OnceLock<Vec<Weak<MessageLogState>>>);

impl MessageLog {
    /// Links several logs into one message queue.
    pub fn link_logs(logs: &[Self]) {
        for current_log in logs {
            let handles = logs.iter().map(|log| std::sync::Arc::downgrade(&log.0));
            // This is called only once, so `set` cannot fail.
            let _ = current_log.0.siblings.0.set(handles.collect());
        }
    }

    /// Returns all logs of the message queue, in order.
    pub(super) fn all_logs(&self) -> Vec<Self> {
        let siblings = self.0.siblings.0.get().into_iter().flatten();
        let logs: Vec<Self> = siblings.filter_map(Weak::upgrade).map(Self).collect();
        if logs.is_empty() {
            vec![self.clone()]
        } else {
            logs
        }
    }
}
