//! Reads the notices of transfers while those are made, and counts them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use diwan::mq::{Consumer, MqError, MqOptions};
use tokio::time::sleep;

use super::drive::{LineOutcome, Outcome};
use crate::notices::TOPIC;

/// A notice that the node has to ask about comes within seconds; so does one that its reader was given while the node was killed.
const WAIT_TIMEOUT: Duration = Duration::from_secs(45);

/// Somebody who wants to know of each transfer.
pub(super) struct Reader {
    seen: Arc<Mutex<BTreeSet<String>>>,
    consumer: Consumer,
}

/// What was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Count {
    /// Transfers with a notice.
    pub(super) notices: usize,
    /// Those that are done.
    pub(super) transfers: usize,
    /// Of these some had none, or others had one.
    pub(super) differ: bool,
}

impl Reader {
    pub(super) async fn start(names: SocketAddr) -> Result<Self, MqError> {
        let seen = Arc::new(Mutex::new(BTreeSet::new()));
        let ids = seen.clone();
        let options = MqOptions::new([names.to_string()]);
        let consumer = Consumer::start("bank-demo", options, [(TOPIC, "*")], move |message| {
            let ids = ids.clone();
            async move {
                let mut ids = ids.lock().unwrap_or_else(PoisonError::into_inner);
                ids.extend(message.keys().map(str::to_owned));
                Ok(())
            }
        });
        Ok(Self {
            seen,
            consumer: consumer.await?,
        })
    }

    /// Waits until each transfer that is done has its notice, for as long as one may take.
    pub(super) async fn count(self, outcomes: &[LineOutcome]) -> Count {
        let done = outcomes
            .iter()
            .filter(|line| line.outcome == Outcome::Done)
            .filter_map(|line| Some(line.transfer.as_ref()?.id.clone()));
        let done: BTreeSet<String> = done.collect();
        let seen = || self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let began = Instant::now();
        while !seen().is_superset(&done) && began.elapsed() < WAIT_TIMEOUT {
            sleep(Duration::from_millis(20)).await;
        }
        let noticed = seen().clone();
        self.consumer.stop().await;
        Count {
            notices: noticed.len(),
            transfers: done.len(),
            differ: noticed != done,
        }
    }
}
