//! Hands the stored samples over to the target of `metrics.remote_write`.
//!
//! Source: prometheus/docs:docs/specs/prw/remote_write_spec.md

use std::sync::Arc;

use axum::http::StatusCode;
use diwan_storage_spool::{Forwarder, Protocol, Records};
use diwan_storage_tsdb::SampleTap;
use diwan_wire_samples::{Batch, remote_write};
use tokio::sync::watch;

use crate::prometheus_file::{LabelSet, PrometheusFile};

/// Each record is a compressed request.
pub(crate) static REMOTE_WRITE: Protocol = Protocol {
    signal: "metrics",
    headers: &[
        ("content-type", "application/x-protobuf"),
        ("content-encoding", "snappy"),
        ("x-prometheus-remote-write-version", "0.1.0"),
    ],
    // The records are compressed, by a factor of up to 20.
    request_bytes: 256 << 10,
    body: |records| snappy_compress(&join_records(records)),
    is_retried: |status| status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS,
    split: split_records,
};

fn snappy_compress(plain: &[u8]) -> Vec<u8> {
    // This fails only above 4 GiB.
    snap::raw::Encoder::new()
        .compress_vec(plain)
        .unwrap_or_default()
}

/// Returns one uncompressed request with the samples of all records.
fn join_records(records: &[Vec<u8>]) -> Vec<u8> {
    let requests = records
        .iter()
        .flat_map(|record| snap::raw::Decoder::new().decompress_vec(record));
    Vec::from_iter(requests).concat()
}

/// Divides by series instead of by records, because one record can hold many senders' samples.
fn split_records(records: Records) -> Vec<Records> {
    let batch = remote_write::decode_v1(&join_records(&records)).unwrap_or_default();
    let encode_part = |part: &Batch| {
        let mut records = Records::new();
        let no_labels = LabelSet::new();
        remote_write::encode_v1(part, &no_labels, |request| {
            records.push(snappy_compress(request))
        });
        records
    };
    remote_write::split_rejected(&batch)
        .iter()
        .map(encode_part)
        .collect()
}

/// Returns the store's callback that queues its samples.
pub(crate) fn forwarding_tap(
    forwarder: Forwarder,
    file: watch::Receiver<Arc<PrometheusFile>>,
) -> SampleTap {
    Box::new(move |batch: &Batch| {
        let labels = file.borrow().external_labels.clone();
        remote_write::encode_v1(batch, &labels, |request| {
            forwarder.push(&snappy_compress(request))
        });
    })
}
