//! Change notifications between nodes, using PostgreSQL's LISTEN and NOTIFY.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_postgres::AsyncMessage;

use super::session::Dialer;

/// Delay before the listening connection is reestablished.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// Notification state of all logs of a node.
#[derive(Default)]
pub(super) struct ChangeNotifier {
    listening: AtomicBool,
    subscribers: Mutex<HashMap<String, watch::Sender<()>>>,
    /// Logs with a NOTIFY in flight, and whether another one must follow it.
    pending_notifies: Mutex<HashMap<String, bool>>,
}

impl ChangeNotifier {
    /// Subscribes to the changes of a log.
    pub(super) fn subscribe(&self, log: &str) -> watch::Receiver<()> {
        let mut subscribers = self.subscribers.lock();
        let sender = subscribers.entry(log.to_owned()).or_default();
        sender.subscribe()
    }

    /// Returns true for the first caller, which must then start the listener task.
    pub(super) fn claim_listener(&self) -> bool {
        !self.listening.swap(true, Relaxed)
    }

    fn wake_subscribers(&self, log: &str) {
        if let Some(sender) = self.subscribers.lock().get(log) {
            sender.send_replace(());
        }
    }

    /// Returns true if the caller must send a NOTIFY for this log. If one is already in flight,
    /// records that another is needed.
    pub(super) fn claim_notify(&self, log: &str) -> bool {
        let mut pending_notifies = self.pending_notifies.lock();
        match pending_notifies.get_mut(log) {
            Some(changed_again) => {
                *changed_again = true;
                false
            }
            None => pending_notifies.insert(log.to_owned(), false).is_none(),
        }
    }

    /// Returns whether the log changed again while the last NOTIFY was in flight.
    pub(super) fn has_changed_again(&self, log: &str) -> bool {
        let mut pending_notifies = self.pending_notifies.lock();
        let changed_again = pending_notifies.get_mut(log).is_some_and(std::mem::take);
        if !changed_again {
            pending_notifies.remove(log);
        }
        changed_again
    }
}

/// Listens for changes of all logs until the client is dropped. If the database does not support
/// notifications, nodes rely on polling.
pub(super) async fn listen_for_changes(dialer: Arc<Dialer>, changes: Weak<ChangeNotifier>) {
    while changes.strong_count() > 0 && dialer.supports_notify() {
        let listening = dialer.listen(|message| {
            if let AsyncMessage::Notification(notification) = message
                && let Some(changes) = changes.upgrade()
            {
                changes.wake_subscribers(notification.payload());
            }
        });

        let client_dropped = async {
            while changes.strong_count() > 0 {
                tokio::time::sleep(RECONNECT_DELAY).await;
            }
        };

        tokio::select! {
            Err(failure) = listening => tracing::debug!(%failure, "PostgreSQL LISTEN connection failed; reconnecting"),
            () = client_dropped => return,
            else => {}
        }

        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}
