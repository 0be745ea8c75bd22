//! `diwan metrics status`.

use std::collections::BTreeMap;

use diwan_core_terminal::{columns, replace_control_chars};
use diwan_wire_admin::metrics::{MetricsStatus, NodeMetricsStatus};

/// Adds up a table of counts over all nodes, and returns those above zero, the largest first.
fn sum_counts(
    nodes: &[NodeMetricsStatus],
    counts_of: fn(&NodeMetricsStatus) -> &BTreeMap<String, u64>,
) -> Vec<(&str, u64)> {
    let mut sums = BTreeMap::<&str, u64>::new();
    for (name, count) in nodes
        .iter()
        .flat_map(counts_of)
        .filter(|(_, count)| **count > 0)
    {
        *sums.entry(name).or_default() += count;
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    sums
}

/// Formats one table for the nodes, the largest metrics and jobs, the sources of samples, the dropped
/// samples and the remote write buffers. The warnings follow them.
pub(super) fn format_status(status: MetricsStatus) -> String {
    let MetricsStatus {
        nodes,
        mut warnings,
    } = status;
    for entry in &nodes {
        let errors = entry.discovery_errors.iter();
        warnings.extend(errors.map(|error| format!("{}: {error}", entry.node)));
    }

    let largest = |counts_of| sum_counts(&nodes, counts_of).into_iter().take(10);
    let mut parts = vec![
        columns!(for entry in &nodes;
            "NODE" => &entry.node, "SERIES" => entry.series, "SAMPLES" => entry.samples, "BYTES" => entry.bytes,
            "CORRUPT" => entry.corrupt, "TARGETS" => entry.targets, "FAILING" => entry.failing_targets),
        columns!(for (name, series) in largest(|entry| &entry.largest);
            "LARGEST METRICS" => name, "SERIES" => series),
        columns!(for (name, series) in largest(|entry| &entry.largest_jobs);
            "LARGEST JOBS" => name, "SERIES" => series),
    ];

    let sources = nodes
        .iter()
        .flat_map(|entry| entry.sources.iter().map(|source| (&entry.node, source)));
    parts.push(columns!(for (node, (name, entry)) in sources;
        "NODE" => node, "SOURCE" => name, "REQUESTS" => entry.requests, "REJECTED" => entry.malformed + entry.unavailable,
        "SAMPLES" => entry.samples, "LAST ERROR" => &entry.last_error));

    let dropped = sum_counts(&nodes, |entry| &entry.dropped);
    parts.push(if dropped.is_empty() {
        "No sample has been dropped since the start.\n".to_owned()
    } else {
        columns!(for (reason, samples) in dropped; "DROPPED SINCE THE START" => reason, "SAMPLES" => samples)
    });

    let buffers = Vec::from_iter(
        nodes
            .iter()
            .filter_map(|entry| Some((&entry.node, entry.remote_write.as_ref()?))),
    );
    if !buffers.is_empty() {
        parts.push(columns!(for (node, entry) in buffers;
            "REMOTE WRITE OF" => node, "QUEUED BYTES" => entry.queued_bytes, "DROPPED BYTES" => entry.dropped_bytes,
            "REJECTED REQUESTS" => entry.rejected_requests, "ERROR" => &entry.error));
    }

    parts.extend(
        warnings
            .iter()
            .map(|entry| format!("warning: {}\n", replace_control_chars(entry))),
    );
    parts.join("\n")
}
