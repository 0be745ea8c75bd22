//! Change notifications between nodes, using PostgreSQL's LISTEN and NOTIFY.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio_postgres::AsyncMessage;

use super::session::Dialer;

/// Delay before the listening connection is reestablished.
const PAUSE: Duration = Duration::from_millis(500);

/// Notification state of all logs of a node.
#[derive(Default)]
pub(super) struct Changes {
    listening: AtomicBool,
    told: Mutex<HashMap<String, watch::Sender<()>>>,
    /// Logs with a NOTIFY in flight, and whether another one must follow it.
    telling: Mutex<HashMap<String, bool>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Changes {
    /// Subscribes to the changes of a log.
    pub(super) fn of(&self, log: &str) -> watch::Receiver<()> {
        let mut told = lock(&self.told);
        let tell = told.entry(log.to_owned()).or_default();
        tell.subscribe()
    }

    /// Returns true for the first caller, which must then start the listener task.
    pub(super) fn begins_to_listen(&self) -> bool {
        !self.listening.swap(true, Relaxed)
    }

    fn notify(&self, log: &str) {
        if let Some(tell) = lock(&self.told).get(log) {
            tell.send_replace(());
        }
    }

    /// Returns true if the caller must send a NOTIFY for this log. If one is already in flight,
    /// records that another is needed.
    pub(super) fn begins_to_notify(&self, log: &str) -> bool {
        let mut telling = lock(&self.telling);
        match telling.get_mut(log) {
            Some(again) => {
                *again = true;
                false
            }
            None => telling.insert(log.to_owned(), false).is_none(),
        }
    }

    /// Returns whether the log changed again while the last NOTIFY was in flight.
    pub(super) fn has_changed_again(&self, log: &str) -> bool {
        let mut telling = lock(&self.telling);
        let again = telling.get_mut(log).is_some_and(std::mem::take);
        if !again {
            telling.remove(log);
        }
        again
    }
}

/// Listens for changes of all logs until the client is dropped. If the database does not support
/// notifications, nodes rely on polling.
pub(super) async fn listen(dialer: Arc<Dialer>, changes: Weak<Changes>) {
    while changes.strong_count() > 0 && dialer.notifies() {
        let listens = dialer.listen(|message| {
            if let AsyncMessage::Notification(notification) = message
                && let Some(changes) = changes.upgrade()
            {
                changes.notify(notification.payload());
            }
        });
        let gone = async {
            while changes.strong_count() > 0 {
                tokio::time::sleep(PAUSE).await;
            }
        };
        tokio::select! {
            Err(failure) = listens => tracing::debug!(%failure, "PostgreSQL LISTEN connection failed; reconnecting"),
            () = gone => return,
            else => {}
        }
        tokio::time::sleep(PAUSE).await;
    }
}
