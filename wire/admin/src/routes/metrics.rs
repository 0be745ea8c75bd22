//! The routes of the metrics store.

#[cfg(test)]
use crate::{Revision, metrics::*};

routes! {
    EVALUATE_QUERY: Get "/metrics/v1/query", Viewer,
        "Evaluate a PromQL expression",
        [.query::<MetricsQuery>().returns::<QueryResult>()];

    LIST_EXEMPLARS: Get "/metrics/v1/exemplars", Viewer,
        "List example traces for a PromQL expression",
        [.query::<ExemplarQuery>().returns::<ExemplarList>()];

    DELETE_SERIES: Post "/metrics/v1/series/delete", Operator,
        "Delete the selected series from all nodes",
        [.body::<SeriesDeletion>().returns::<DeletedSeries>()];

    LIST_TARGETS: Get "/metrics/v1/targets", Viewer,
        "List the scrape targets",
        [.returns::<ScrapeTargetList>()];

    GET_PROMETHEUS_FILE: Get "/metrics/v1/config", Admin,
        "Show prometheus.yml, including its credentials",
        [.returns::<PrometheusFileText>()];

    PUT_PROMETHEUS_FILE: Put "/metrics/v1/config", Admin,
        "Create or replace prometheus.yml",
        [.body::<PrometheusFileText>().returns::<PrometheusFileSummary>()];

    DELETE_PROMETHEUS_FILE: Delete "/metrics/v1/config", Admin,
        "Delete prometheus.yml",
        [.returns::<Revision>()];

    CLUSTER_STATUS: Get "/metrics/v1/status", Viewer,
        "Show the status of the metrics stores",
        [.returns::<MetricsStatus>()];
}
