//! The receivers of alerts, for the roles that raise alarms of their own.

use std::collections::BTreeMap;

use diwan_storage_service_host::SubmitError;

use crate::Task;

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
            labels: labels.iter().map(owned).collect(),
            annotations: [owned(&("summary", summary))].into(),
        }
    }
}

/// The queue of notifications.
pub trait Notifier: Send + Sync {
    /// Queues an alarm durably for all receivers that select it.
    fn notify(&self, alarm: Alarm) -> Task<'_, Result<(), SubmitError>>;
}
