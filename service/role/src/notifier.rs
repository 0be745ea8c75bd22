//! The parts of the delivery of notifications that alerts and job alarms share.

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_core_cold::ColdCollect as _;
use diwan_core_timer::Backoff;
use diwan_storage_service_host::SubmitError;

use crate::Task;

/// The delays between the attempts to deliver a message.
pub const DELIVERY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// The time after which a message about a past event is no longer retried.
pub const DELIVERY_PERIOD: Duration = Duration::from_secs(24 * 3_600);

/// The reason why a message was not delivered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeliveryError {
    /// The destination cannot take any message at the moment.
    #[error("{0}")]
    Unavailable(String),
    /// The destination has rejected this message. It may accept others, or this one later.
    #[error("{0}")]
    Rejected(String),
    /// The message may have arrived.
    #[error("{0}")]
    NoResponse(String),
}

/// Calls `attempt` with [`DELIVERY_BACKOFF`] until it succeeds, [`DELIVERY_PERIOD`] has passed, or
/// `should_retry` returns false for its error.
///
/// # Errors
///
/// Returns the error of the last attempt.
pub async fn deliver_with_retries<E, F: Future<Output = Result<(), E>>>(
    mut attempt: impl FnMut() -> F,
    mut should_retry: impl FnMut(&E) -> bool,
) -> Result<(), E> {
    let start = tokio::time::Instant::now();
    let mut backoff = DELIVERY_BACKOFF;
    loop {
        match attempt().await {
            Err(error) if should_retry(&error) && start.elapsed() < DELIVERY_PERIOD => {}
            result => return result,
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// A plain text email to one recipient.
pub struct Email<'a> {
    pub to: &'a str,
    pub subject: &'a str,
    pub text: &'a str,
}

/// The mail server of `job.smtp_server`.
pub trait MailService: Send + Sync {
    fn is_address(&self, address: &str) -> bool;

    /// Makes one attempt to send an email.
    fn send<'a>(&'a self, email: Email<'a>) -> Task<'a, Result<(), DeliveryError>>;
}

/// A single event that is sent like a firing alert. It is never repeated or resolved.
#[derive(Clone, Debug)]
pub struct Alarm {
    /// The labels, including `alertname`.
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
}

impl Alarm {
    pub fn new(labels: &[(&str, &str)], summary: &str) -> Self {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        Self {
            labels: labels.iter().map(owned).cold_collect(),
            annotations: [owned(&("summary", summary))].into(),
        }
    }
}

/// The queue of notifications.
pub trait Notifier: Send + Sync {
    /// Queues an alarm durably for all receivers that select it.
    fn notify(&self, alarm: Alarm) -> Task<'_, Result<(), SubmitError>>;
}
