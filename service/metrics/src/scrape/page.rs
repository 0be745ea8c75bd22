//! Turns the page of a target into samples.
//!
//! Source: prometheus/prometheus:scrape/scrape.go

use std::collections::HashSet;

use bytes::Bytes;
use diwan_core_http::server::{DecompressError, decompress_within};
use diwan_core_net::admission::TelemetryMemory;
use diwan_service_role::SamplesError;
use diwan_wire_samples::exposition::{self, Scrape};
use diwan_wire_samples::{Batch, STALE_MARKER, Sample, key};

use super::target::Target;
use crate::ingest::from_decode_error;
use crate::prometheus_file::{LabelSet, PageSettings, apply_relabelling};

/// The usual memory of a page while it is decoded, as a multiple of its size.
const PAGE_EXPANSION: usize = 4;

/// The response of a target.
pub(super) struct Page {
    pub(super) body: Bytes,
    pub(super) encoding: String,
    pub(super) is_open_metrics: bool,
    /// Maximum size after decompression.
    pub(super) bytes_max: usize,
}

#[derive(Clone, Copy, Default)]
pub(super) struct PageCounts {
    pub(super) scraped: usize,
    /// The number of samples after relabelling.
    pub(super) kept: usize,
    /// The number of series that the previous page did not have.
    pub(super) added: usize,
}

/// The keys of a page's series, compressed. Each is followed by a second NUL.
#[derive(Clone, Default)]
pub(super) struct TrackedSeries(Vec<u8>);

impl TrackedSeries {
    /// Adds a stale marker for each tracked series that the batch lacks, and tracks those of the
    /// batch instead. Returns the number of new series.
    ///
    /// Series with timestamps of their own are not tracked, as in Prometheus.
    pub(super) fn mark_stale(&mut self, batch: &mut Batch, time_ms: i64) -> usize {
        let tracked = batch.series().filter(|series| {
            series
                .samples
                .iter()
                .all(|sample| sample.time_ms == time_ms)
        });
        let keys = String::from_iter(tracked.flat_map(|series| [series.key, "\0"]));
        let compressed = snap::raw::Encoder::new()
            .compress_vec(keys.as_bytes())
            .unwrap_or_default();
        if compressed == self.0 {
            return 0;
        }

        let previous = std::mem::replace(&mut self.0, compressed);
        let previous = snap::raw::Decoder::new()
            .decompress_vec(&previous)
            .unwrap_or_default();
        let mut new_keys = HashSet::<&str>::from_iter(keys.split_terminator("\0\0"));
        let previous = String::from_utf8_lossy(&previous);
        for key in HashSet::<&str>::from_iter(previous.split_terminator("\0\0")) {
            if !new_keys.remove(key) {
                batch.start_key(&format!("{key}\0"));
                batch.push(Sample {
                    time_ms,
                    value: STALE_MARKER,
                });
            }
        }
        new_keys.len()
    }
}

/// Applies `metric_relabel_configs`.
fn relabel_batch(settings: &PageSettings, mut batch: Batch) -> Result<Batch, SamplesError> {
    let mut relabelled = Batch::default();
    relabelled.drops = std::mem::take(&mut batch.drops);
    for metadata in batch.take_metadata() {
        relabelled.describe(
            &metadata.name,
            metadata.kind,
            &metadata.help,
            &metadata.unit,
        );
    }

    for series in batch.series() {
        let labels =
            key::labels(series.key).map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut labels = LabelSet::from_iter(labels);
        let is_kept = apply_relabelling(&settings.relabelling, &mut labels);
        if !is_kept.map_err(|error| SamplesError::TooLarge(error.to_string()))? {
            continue;
        }

        relabelled.start(&mut Vec::from_iter(&labels));
        for sample in series.samples {
            relabelled.push(*sample);
        }
        for exemplar in series.exemplars {
            relabelled.push_exemplar(
                &mut Vec::from_iter(key::labels(&exemplar.labels)),
                exemplar.sample,
            );
        }
        relabelled.check_size().map_err(from_decode_error)?;
    }
    Ok(relabelled)
}

/// Checks the job's limits on samples and labels.
fn check_limits(settings: &PageSettings, batch: &Batch) -> Result<(), SamplesError> {
    let check = |name: &str, limit: Option<usize>, measure: &dyn Fn() -> Option<usize>| match limit
    {
        Some(limit) if measure() > Some(limit) => Err(SamplesError::TooLarge(format!(
            "the page exceeds the job's {name} of {limit}"
        ))),
        _ => Ok(()),
    };
    let label_sets = || batch.series().map(|series| key::labels(series.key));

    let limits = settings.limits;
    check("sample_limit", limits.samples, &|| {
        Some(batch.sample_count())
    })?;
    check("label_limit", limits.labels, &|| {
        label_sets().map(Iterator::count).max()
    })?;
    check("label_name_length_limit", limits.label_name_bytes, &|| {
        label_sets().flatten().map(|(name, _)| name.len()).max()
    })?;
    check(
        "label_value_length_limit",
        limits.label_value_bytes,
        &|| label_sets().flatten().map(|(_, value)| value.len()).max(),
    )
}

pub(super) fn page_too_large(bytes_max: usize) -> SamplesError {
    SamplesError::TooLarge(format!(
        "the page exceeds {bytes_max} bytes: raise metrics.scrape_bytes_max or the job's body_size_limit"
    ))
}

impl Page {
    /// Returns the samples of the page with the stale markers, and updates `tracked`.
    pub(super) fn decode(
        self,
        target: &Target,
        time_ms: i64,
        tracked: &mut TrackedSeries,
        memory: &mut TelemetryMemory,
    ) -> Result<(Batch, PageCounts), SamplesError> {
        let body =
            decompress_within(&self.encoding, self.body, self.bytes_max).map_err(|error| {
                match error {
                    DecompressError::TooLarge(bytes_max) => page_too_large(bytes_max),
                    DecompressError::Malformed(reason) => SamplesError::Malformed(reason),
                }
            })?;
        memory.grow_to(PAGE_EXPANSION * body.len())?;

        let settings = &target.page;
        let scrape = Scrape {
            time_ms,
            is_open_metrics: self.is_open_metrics,
            labels: &target.labels,
            prefers_exposed_labels: settings.prefers_exposed_labels,
            ignores_timestamps: settings.ignores_timestamps,
        };
        let mut batch = exposition::decode(&body, scrape).map_err(from_decode_error)?;
        let scraped = batch.sample_count();

        if !settings.relabelling.is_empty() {
            batch = relabel_batch(settings, batch)?;
        }
        check_limits(settings, &batch)?;

        let kept = batch.sample_count();
        let added = tracked.mark_stale(&mut batch, time_ms);
        Ok((
            batch,
            PageCounts {
                scraped,
                kept,
                added,
            },
        ))
    }
}
