//! Metrics of the archives of finished transactions and sagas.

use diwan_core_metrics::Readings;
use diwan_storage_archive::Status;

/// Adds the metrics of each archive, labelled with the name of its log.
pub(crate) fn read_archive_metrics(archives: &[(&'static str, Status)], readings: &Readings) {
    for (log, status) in archives {
        for (name, help, value) in [
            ("entries", "Finished records in the archive", status.entries),
            (
                "written_total",
                "Records written to the archive, including records written again after a restart",
                status.written,
            ),
            (
                "lost_total",
                "Records dropped because the archive could not keep up or a disk write failed",
                status.lost,
            ),
        ] {
            let name = format!("diwan_archive_{name}");
            readings.add(&name, help, &[("archive", log)], value as f64);
        }
    }
}
