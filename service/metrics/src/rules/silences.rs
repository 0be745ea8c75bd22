//! Silences: their matching, and their routes in the admin API.

use axum::Json;
use diwan_core_auth::Principal;
use diwan_wire_admin::alerts::{NewSilence, Silence, SilenceList};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Revision};

use super::admin::{READ_TIMEOUT, submit_change};
use super::selector::{AlertSelector, SentLabels};
use super::state::{Command, StringPairs};
use crate::Metrics;
use crate::service::now_ms;

/// Maximum size of a selector, and of a comment.
const TEXT_BYTES_MAX: usize = 2 << 10;
const DURATION_MS_MAX: u64 = 366 * 86_400_000;

/// The stored silences, with their selectors compiled.
#[derive(Default)]
pub(super) struct Silences(Vec<(Silence, AlertSelector)>);

impl Silences {
    pub(super) fn new(stored: impl IntoIterator<Item = Silence>) -> Self {
        let compile = |silence: Silence| {
            let selector = AlertSelector::parse(&silence.selector).ok()?;
            Some((silence, selector))
        };
        Self(stored.into_iter().filter_map(compile).collect())
    }

    /// Returns the IDs of the active silences that match an alert.
    pub(super) fn matching<'a>(
        &'a self,
        labels: SentLabels<'a>,
        now_ms: i64,
    ) -> impl Iterator<Item = u64> + 'a {
        self.0.iter().filter_map(move |(silence, selector)| {
            let is_active = (silence.starts_ms..silence.ends_ms).contains(&now_ms);
            (is_active && selector.matches(labels)).then_some(silence.id)
        })
    }

    pub(super) fn is_silenced(&self, labels: SentLabels<'_>, now_ms: i64) -> bool {
        self.matching(labels, now_ms).next().is_some()
    }
}

/// Validates a request, and returns its silence without an ID.
fn build_silence(request: NewSilence, now_ms: i64) -> Result<Silence, ApiError> {
    if request.selector.len().max(request.comment.len()) > TEXT_BYTES_MAX {
        return Err(ApiError::invalid(
            "the selector and the comment have at most 2 KiB each",
        ));
    }
    if !(1..=DURATION_MS_MAX).contains(&request.duration_ms) {
        return Err(ApiError::invalid(
            "the duration must be positive and at most a year",
        ));
    }

    // As in Alertmanager, this keeps a typing error from silencing everything.
    let selector = AlertSelector::parse(&request.selector).map_err(ApiError::invalid)?;
    if selector.matches([&StringPairs::new(); 2]) {
        return Err(ApiError::invalid(
            r#"a silence needs a matcher that requires a label, such as alertname="DiskFull""#,
        ));
    }

    let starts_ms = request.starts_ms.unwrap_or(now_ms);
    let ends_ms = starts_ms.saturating_add(request.duration_ms as i64);
    if ends_ms <= now_ms {
        return Err(ApiError::invalid("the silence would end in the past"));
    }

    Ok(Silence {
        selector: request.selector,
        starts_ms,
        ends_ms,
        comment: request.comment,
        ..Silence::default()
    })
}

pub(super) async fn create_silence(metrics: Metrics, call: ApiRequest) -> Reply<Silence> {
    let now_ms = now_ms();
    let mut silence = build_silence(call.json()?, now_ms)?;
    let user = call.extension::<Principal>().ok().and_then(Principal::name);
    silence.created_by = user.map(str::to_owned);

    let command = Command::AddSilence {
        silence: silence.clone(),
        now_ms,
    };
    silence.id = metrics.rules.submit(command).await?;
    Ok(Json(silence))
}

pub(super) async fn delete_silence(metrics: Metrics, call: ApiRequest) -> Reply<Revision> {
    let id = call
        .path_parameter("id")
        .parse()
        .map_err(|_| ApiError::invalid("the ID of a silence is a number"))?;
    submit_change(&metrics, Command::DeleteSilence(id)).await
}

pub(super) async fn list_silences(metrics: Metrics, _: ApiRequest) -> Reply<SilenceList> {
    let host = &metrics.rules.member()?.host;
    host.read_barrier(READ_TIMEOUT).await;

    let silences = host
        .state()
        .lock()
        .silences
        .values()
        .rev()
        .cloned()
        .collect();
    Ok(Json(SilenceList {
        silences,
        now_ms: now_ms(),
    }))
}
