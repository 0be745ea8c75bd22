//! The valid ranges of a node's numeric settings.

use diwan_service_role::settings::{ConfigError, check_in_range};

use super::File;

pub(super) fn check_ranges(file: &File) -> Result<(), ConfigError> {
    check_in_range(
        "raft.election_timeout_ms",
        file.raft.election_timeout_ms,
        50,
        60_000,
    )?;
    check_in_range(
        "raft.snapshot_log_bytes",
        file.raft.snapshot_log_bytes,
        1 << 10,
        1 << 40,
    )?;

    // The largest batch must fit into a segment.
    check_in_range(
        "wal.segment_bytes",
        file.wal.segment_bytes.into(),
        16 << 20,
        1 << 30,
    )?;
    if !file.wal.segment_bytes.is_multiple_of(4096) {
        return Err(ConfigError(
            "wal.segment_bytes: must be a multiple of 4096".to_owned(),
        ));
    }

    check_in_range(
        "limits.connections_max",
        file.limits.connections_max as u64,
        1,
        1 << 24,
    )?;
    check_in_range(
        "limits.in_flight_max",
        file.limits.in_flight_max as u64,
        1,
        1 << 30,
    )?;
    check_in_range(
        "limits.request_memory_bytes_max",
        file.limits.request_memory_bytes_max as u64,
        16 << 20,
        1 << 40,
    )?;
    // 0 selects a quarter of the memory that the process may use.
    if file.limits.telemetry_memory_bytes_max > 0 {
        check_in_range(
            "limits.telemetry_memory_bytes_max",
            file.limits.telemetry_memory_bytes_max as u64,
            32 << 20,
            1 << 40,
        )?;
    }
    check_in_range(
        "limits.cache_bytes_max",
        file.limits.cache_bytes_max as u64,
        1 << 20,
        1 << 40,
    )?;

    // The upper bounds are 100 years for the archive and one day for the clock skew.
    check_in_range(
        "archive.keep_hours",
        file.archive.keep_hours,
        1,
        24 * 36_500,
    )?;
    check_in_range(
        "clock.skew_ms_max",
        file.clock.skew_ms_max,
        1_000,
        86_400_000,
    )?;
    check_in_range(
        "clock.jump_minutes_max",
        file.clock.jump_minutes_max,
        1,
        1 << 30,
    )?;
    check_in_range("archive.entries_max", file.archive.entries_max, 1, 1 << 40)?;

    check_in_range(
        "storage.scrub_interval_s",
        file.storage.scrub_interval_s,
        0,
        1 << 30,
    )?;
    check_in_range(
        "storage.scrub_bytes_per_second",
        file.storage.scrub_bytes_per_second,
        1 << 20,
        1 << 40,
    )?;
    check_in_range("limits.stop_ms", file.limits.stop_ms, 0, 600_000)?;

    check_in_range("engine.lease_ms", file.engine.lease_ms, 100, 600_000)?;
    check_in_range("engine.timeout_ms", file.engine.timeout_ms, 50, 600_000)?;
    check_in_range(
        "engine.snapshot_log_bytes",
        file.engine.snapshot_log_bytes,
        1 << 10,
        1 << 40,
    )?;
    Ok(())
}
