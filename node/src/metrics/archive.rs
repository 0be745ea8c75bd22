//! The archives' metrics.

use diwan_archive::Status;
use diwan_metrics::Readings;

/// Each archive with its log's name.
pub(crate) fn read(archives: &[(&'static str, Status)], readings: &Readings) {
    for (log, status) in archives {
        for (name, help, value) in [
            ("entries", "What has ended and is kept", status.entries),
            (
                "written_total",
                "Written down, some of it again after a restart",
                status.written,
            ),
            (
                "lost_total",
                "Not written down: too much ended at once, or the disk refused",
                status.lost,
            ),
        ] {
            let name = format!("diwan_archive_{name}");
            readings.add(&name, help, &[("archive", log)], value as f64);
        }
    }
}
