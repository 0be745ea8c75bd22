//! Stores `prometheus.yml` in the log, and applies it on each node.

use std::sync::Arc;

use axum::Json;
use diwan_storage_service_host::Host;
use diwan_wire_admin::metrics::{PrometheusFileSummary, PrometheusFileText};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Revision};

use super::admin::{READ_TIMEOUT, find_in_ledger, submit_change};
use super::leader::RETRY_INTERVAL;
use super::state::{Command, RulesLedger, StoredPrometheusFile};
use crate::Metrics;
use crate::prometheus_file::PrometheusFile;

fn stored_text(ledger: &RulesLedger) -> Option<Arc<str>> {
    Some(ledger.prometheus_file.as_ref()?.text.clone())
}

/// Applies the file whenever it changes. It never returns.
pub(super) async fn follow_file(metrics: Metrics, host: Host<RulesLedger>) {
    // While the log is replayed, its state is older than the copy with which the node has started.
    while !host.read_barrier(READ_TIMEOUT).await {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }

    let mut changes = metrics.rules.changes.subscribe();
    let mut applied_text = None;
    loop {
        let text = stored_text(&host.state().lock()).unwrap_or_default();
        if applied_text.as_ref() != Some(&text) {
            if let Err(error) = metrics.apply_prometheus_file(text.clone()).await {
                tracing::error!(%error, "cannot apply prometheus.yml");
            }
            applied_text = Some(text);
        }
        let _ = changes.changed().await;
    }
}

pub(super) async fn get_file(metrics: Metrics, _: ApiRequest) -> Reply<PrometheusFileText> {
    let text = find_in_ledger(&metrics, "prometheus.yml".to_owned(), stored_text).await?;
    Ok(Json(PrometheusFileText {
        text: text.to_string(),
    }))
}

pub(super) async fn put_file(metrics: Metrics, call: ApiRequest) -> Reply<PrometheusFileSummary> {
    let text = Arc::<str>::from(call.json::<PrometheusFileText>()?.text);
    let source = text.clone();
    let file = tokio::task::spawn_blocking(move || PrometheusFile::parse(&source))
        .await
        .map_err(ApiError::internal)?
        .map_err(|reason| ApiError::invalid(format!("prometheus.yml: {reason}")))?;

    let stored = StoredPrometheusFile {
        text,
        evaluation_interval_ms: file.evaluation_interval_ms,
    };
    metrics
        .rules
        .submit(Command::PrometheusFile(Some(stored)))
        .await?;
    Ok(Json(file.summary))
}

pub(super) async fn delete_file(metrics: Metrics, _: ApiRequest) -> Reply<Revision> {
    submit_change(&metrics, Command::PrometheusFile(None)).await
}
