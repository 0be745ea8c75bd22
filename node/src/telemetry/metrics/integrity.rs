//! Metrics of the verification and repair of stored files.

use diwan_core_metrics::Readings;
use diwan_storage_runtime::IntegrityMetrics;

pub(super) fn read_integrity_metrics(metrics: IntegrityMetrics, readings: &Readings) {
    for (name, help, value) in [
        (
            "diwan_storage_damaged_files",
            "Files that are corrupt or missing, and not repaired yet",
            metrics.damaged_files,
        ),
        (
            "diwan_storage_repairs_total",
            "Damaged files that were repaired or replaced",
            metrics.repairs,
        ),
        (
            "diwan_storage_scrubbed_bytes_total",
            "Bytes of segments, snapshots and write-ahead logs that the scrub has read",
            metrics.scrubbed_bytes,
        ),
        (
            "diwan_storage_scrub_passes_total",
            "Completed passes of the scrub",
            metrics.scrub_passes,
        ),
    ] {
        readings.add(name, help, &[], value as f64);
    }
}
