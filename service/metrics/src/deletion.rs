//! Deletes series from all nodes at an operator's request.

use axum::Json;
use diwan_core_promql::Query;
use diwan_storage_tsdb::Selection;
use diwan_wire_admin::ApiError;
use diwan_wire_admin::metrics::{DeletedSeries, SeriesDeletion};
use diwan_wire_admin::server::{ApiRequest, Reply};

use crate::Metrics;
use crate::peers::PeerRequest;

/// A node's number of selected series, or the reason why it could not delete them.
pub(crate) type DeletionResponse = Result<u64, String>;

fn parse_selection(selector: &str) -> Result<Selection, ApiError> {
    let query = Query::parse(selector).map_err(ApiError::invalid)?;
    // An offset would suggest that only a period is deleted.
    if !query.is_selector() || query.has_time_modifier() {
        return Err(ApiError::invalid(
            r#"expected a series selector, such as requests_total{job="search"}"#,
        ));
    }

    let matchers = query.selectors().map_err(ApiError::invalid)?.concat();
    Ok(Selection::new(&matchers, i64::MIN..=i64::MAX))
}

pub(crate) async fn delete_series(metrics: Metrics, call: ApiRequest) -> Reply<DeletedSeries> {
    let SeriesDeletion { selector, dry_run } = call.json()?;
    let request = PeerRequest::Delete {
        selector: (&parse_selection(&selector)?).into(),
        dry_run,
    };

    let mut deleted = DeletedSeries::default();
    let caller = &metrics.peers.maintenance_caller;
    for (node, response) in metrics
        .call_all_nodes::<DeletionResponse>(caller, request)
        .await
    {
        match response {
            Ok(Ok(count)) => drop(deleted.series.insert(node, count)),
            Ok(Err(reason)) => deleted.errors.push(format!("node {node}: {reason}")),
            Err(error) => deleted
                .errors
                .push(format!("node {node} has not responded: {error}")),
        }
    }
    Ok(Json(deleted))
}
