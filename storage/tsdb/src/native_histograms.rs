//! Finds the series into which a native histogram was converted. Prometheus sends the histogram's
//! exemplars and its stale marker under its own name, which no stored series has.

use diwan_wire_samples::{METRIC_NAME, key};

use crate::head::Head;

const BOUND_LABEL: &str = "le";

/// Returns the labels that all series of a histogram share.
fn shared_labels(series_key: &str) -> impl Iterator<Item = (&str, &str)> {
    key::labels(series_key).filter(|(label, _)| ![METRIC_NAME, BOUND_LABEL].contains(label))
}

/// Returns the series with a suffix to the histogram's name. Only a bucket has a `bound`.
fn find_part(head: &Head, histogram_key: &str, suffix: &str, bound: &str) -> Option<u32> {
    let name = format!("{}{suffix}", key::label(histogram_key, METRIC_NAME));
    let own_labels = [(METRIC_NAME, &*name), (BOUND_LABEL, bound)];
    let mut labels = Vec::from_iter(shared_labels(histogram_key).chain(own_labels));

    let mut part_key = String::new();
    key::encode(&mut labels, &mut part_key).ok()?;
    head.find_series(&part_key, 0)
}

/// Returns the bucket `+Inf` of a histogram.
pub(crate) fn find_last_bucket(head: &Head, histogram_key: &str) -> Option<u32> {
    find_part(head, histogram_key, "_bucket", "+Inf")
}

/// Returns the buckets, the count and the sum of a histogram, or nothing if the head lacks it.
pub(crate) fn find_all_parts(head: &Head, histogram_key: &str) -> Vec<u32> {
    let Some(last_bucket) = find_last_bucket(head, histogram_key) else {
        return Vec::new();
    };

    let key_of = |id: u32| &*head.series[id as usize].key;
    let bucket_labels = key::labels(key_of(last_bucket)).filter(|(label, _)| *label != BOUND_LABEL);
    let mut postings =
        Vec::from_iter(bucket_labels.map(|(label, value)| head.postings.get(label, value)));
    postings.sort_by_key(|ids| ids.len());

    // The postings also have the series with further labels, which belong to other histograms.
    let candidates = postings.first().copied().unwrap_or_default().iter();
    let buckets = candidates
        .filter(|id| {
            postings[1..]
                .iter()
                .all(|ids| ids.binary_search(id).is_ok())
        })
        .filter(|id| shared_labels(key_of(**id)).eq(shared_labels(histogram_key)));
    let totals = ["_count", "_sum"].map(|suffix| find_part(head, histogram_key, suffix, ""));
    buckets
        .copied()
        .chain(totals.into_iter().flatten())
        .collect()
}
