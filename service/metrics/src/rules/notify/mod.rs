//! Notifications. [`plan`] compares each group of alerts with the last message about it, and
//! [`delivery`] sends what is due until the receiver has the current state.

pub(super) mod chat;
pub(super) mod delivery;
mod mention;
pub(super) mod message;
pub(super) mod plan;
pub(super) mod receiver;
mod service;

use std::sync::{Arc, OnceLock};

use diwan_core_http::client::Proxy;
use diwan_service_role::{Alarm, LocalConfig, MailService, Notifier, Task, TimeZoneSource};
use diwan_storage_service_host::SubmitError;
use jiff::tz::TimeZone;

use super::state::{Alert, Command};
use super::{RuleError, alerting};
use crate::Metrics;
use crate::service::now_ms;

/// The parts of the node that messages need.
#[derive(Clone, Default)]
pub(crate) struct NotificationContext {
    /// The URL of the console, with a slash at its end.
    pub(crate) console_url: String,
    pub(crate) mailer: Option<Arc<dyn MailService>>,
    pub(crate) chat_proxy: Option<Proxy>,
    pub(crate) config: Arc<LocalConfig>,
    pub(crate) time_zone: Arc<OnceLock<TimeZoneSource>>,
}

impl NotificationContext {
    /// Returns the cluster's time zone, if it has one.
    pub(super) fn cluster_zone(&self) -> Option<TimeZone> {
        let name = self.time_zone.get()?()?;
        TimeZone::get(&name).ok()
    }

    /// Returns the URL of the console's chart of an expression.
    fn chart_url(&self, expression: &str) -> String {
        let query = String::from_iter(form_urlencoded::byte_serialize(expression.as_bytes()));
        format!("{}#/metrics?query={query}", self.console_url)
    }
}

impl Metrics {
    pub(super) fn notification_context(&self) -> NotificationContext {
        let member = self.rules.member.get();
        member
            .map(|member| member.context.clone())
            .unwrap_or_default()
    }
}

/// Returns a firing alert that belongs to no rule.
pub(super) fn standalone_alert(
    Alarm {
        mut labels,
        mut annotations,
    }: Alarm,
) -> Arc<Alert> {
    alerting::truncate_values(&mut labels);
    alerting::truncate_values(&mut annotations);

    let time_ms = now_ms();
    Arc::new(Alert {
        labels,
        annotations,
        active_ms: time_ms,
        fired_ms: Some(time_ms),
        ..Alert::default()
    })
}

impl Notifier for Metrics {
    fn notify(&self, alarm: Alarm) -> Task<'_, Result<(), SubmitError>> {
        Box::pin(async {
            let to_submit_error = |error: RuleError| SubmitError::NotDone(error.to_string());

            let host = &self.rules.member().map_err(to_submit_error)?.host;
            let has_receivers = || !host.state().lock().receivers.is_empty();
            // This node's copy can lag, for example right after a restart.
            if !has_receivers()
                && host.read_barrier(super::SUBMIT_TIMEOUT).await
                && !has_receivers()
            {
                return Ok(());
            }

            self.rules
                .submit(Command::Notify(standalone_alert(alarm)))
                .await
                .map(drop)
                .map_err(to_submit_error)
        })
    }
}
