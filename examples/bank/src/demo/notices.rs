//! Consumes and counts the transfer notifications while the transfers run.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan::mq::{Consumer, MqError, MqOptions};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::drive::{LineOutcome, Outcome};
use crate::notices::TOPIC;

/// Maximum time to wait for outstanding notifications. Those that need a transaction check, or a
/// redelivery after the node was killed, take several seconds.
const WAIT_TIMEOUT: Duration = Duration::from_secs(45);

/// A consumer that records the ID of each notified transfer.
pub(super) struct NotificationConsumer {
    seen: Arc<Mutex<BTreeSet<String>>>,
    consumer: Consumer,
}

/// A comparison of the notifications with the completed transfers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NotificationCounts {
    /// Number of transfers with a notification.
    pub(super) notices: usize,
    /// Number of completed transfers.
    pub(super) transfers: usize,
    /// True if the notified transfers are not exactly the completed ones.
    pub(super) differ: bool,
}

impl NotificationConsumer {
    pub(super) async fn start(name_server: SocketAddr) -> Result<Self, MqError> {
        let seen = Arc::new(Mutex::new(BTreeSet::new()));
        let ids = seen.clone();
        let options = MqOptions::new([name_server.to_string()]);
        let consumer = Consumer::start("bank-demo", options, [(TOPIC, "*")], move |message| {
            let ids = ids.clone();
            async move {
                let mut ids = ids.lock();
                ids.extend(message.keys().map(str::to_owned));
                Ok(())
            }
        });

        Ok(Self {
            seen,
            consumer: consumer.await?,
        })
    }

    /// Waits until every completed transfer has a notification or the timeout expires, and compares
    /// the two sets.
    pub(super) async fn wait_and_compare(self, outcomes: &[LineOutcome]) -> NotificationCounts {
        let done = outcomes
            .iter()
            .filter(|line| line.outcome == Outcome::Done)
            .filter_map(|line| Some(line.transfer.as_ref()?.id.clone()));
        let done: BTreeSet<String> = done.collect();

        let seen = || self.seen.lock();
        let started = Instant::now();
        while !seen().is_superset(&done) && started.elapsed() < WAIT_TIMEOUT {
            sleep(Duration::from_millis(20)).await;
        }

        let notified = seen().clone();
        self.consumer.stop().await;
        NotificationCounts {
            notices: notified.len(),
            transfers: done.len(),
            differ: notified != done,
        }
    }
}
