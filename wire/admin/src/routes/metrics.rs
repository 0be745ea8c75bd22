//! The routes of the metrics store.

#[cfg(test)]
use crate::metrics::*;

routes! {
    EVALUATE_QUERY: Get "/metrics/v1/query", Viewer,
        "Evaluate a PromQL expression",
        [.query::<MetricsQuery>().returns::<QueryResult>()];

    CLUSTER_STATUS: Get "/metrics/v1/status", Viewer,
        "Show the status of the metrics stores",
        [.returns::<MetricsStatus>()];
}
