//! Tests that the simulated disk has exactly the documented failure modes.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::io::ErrorKind;

use diwan_sim_cluster::{DiskCounts, SimDisk};
use diwan_storage_wal::{Directory, File};

/// Returns a disk with a synced file of four sectors filled with 1. Two sectors are then
/// overwritten with 2, and one of those again with 3, without a sync.
fn disk_with_unsynced_writes(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    let file = disk.create("a").unwrap();
    file.write_at(&[1; 2048], 0).unwrap();
    file.sync().unwrap();
    Directory::sync(&disk).unwrap();
    file.write_at(&[2; 1024], 512).unwrap();
    file.write_at(&[3; 512], 1024).unwrap();
    disk
}

fn sector_fill_bytes(disk: &SimDisk) -> Vec<u8> {
    let content = disk.content("a").unwrap();
    let sectors = content.chunks(512);
    assert!(
        sectors
            .clone()
            .all(|sector| sector.iter().all(|byte| *byte == sector[0]))
    );
    sectors.map(|sector| sector[0]).collect()
}

#[test]
fn a_crash_keeps_any_version_of_each_sector() {
    let mut outcomes = std::collections::BTreeSet::new();
    for seed in 0..300 {
        let disk = disk_with_unsynced_writes(seed);
        assert_eq!(sector_fill_bytes(&disk), [1, 2, 3, 1]);
        let same_seed_disk = disk_with_unsynced_writes(seed).crash();
        let disk = disk.crash();
        assert_eq!(
            sector_fill_bytes(&disk),
            sector_fill_bytes(&same_seed_disk),
            "the same seed does the same"
        );
        outcomes.insert(sector_fill_bytes(&disk));
    }

    let expected: Vec<Vec<u8>> = [1, 2]
        .iter()
        .flat_map(|&a| [1, 2, 3].map(|b| vec![1, a, b, 1]))
        .collect();
    assert_eq!(Vec::from_iter(outcomes), expected);
}

#[test]
fn synced_data_survives_a_crash_and_all_data_survives_a_kill() {
    for seed in 0..50 {
        let disk = disk_with_unsynced_writes(seed);
        let file = disk.open("a").unwrap();
        file.sync().unwrap();
        assert_eq!(sector_fill_bytes(&disk.crash()), [1, 2, 3, 1]);
        assert_eq!(
            file.sync().unwrap_err().kind(),
            ErrorKind::Other,
            "the handle is dead"
        );

        assert_eq!(
            sector_fill_bytes(&disk_with_unsynced_writes(seed).kill()),
            [1, 2, 3, 1]
        );
    }
}

#[test]
fn rename_may_be_lost_until_the_directory_is_synced() {
    let mut kept = 0;
    let mut lost = 0;
    for seed in 0..50 {
        let disk = SimDisk::new(seed);
        disk.create("a").unwrap().sync().unwrap();
        Directory::sync(&disk).unwrap();
        disk.rename("a", "b").unwrap();

        let names = disk.crash().names();
        match names[0].as_str() {
            "a" => lost += 1,
            _ => kept += 1,
        }
        assert_eq!(names.len(), 1);
    }

    assert!(kept > 10 && lost > 10);
}

/// As on Linux, the second sync writes nothing, readers still see the data, and the next crash
/// loses it.
#[test]
fn data_dropped_by_a_failed_sync_is_not_written_by_a_later_sync() {
    let mut lost = 0;
    for seed in 0..50 {
        let disk = disk_with_unsynced_writes(seed);
        let file = disk.open("a").unwrap();
        disk.fail_syncs(1);
        file.sync().unwrap_err();
        assert_eq!(sector_fill_bytes(&disk), [1, 2, 3, 1]);
        file.sync().unwrap();
        lost += u64::from(sector_fill_bytes(&disk.crash()) != [1, 2, 3, 1]);
    }
    assert!(lost > 20);
}

#[test]
fn faults_are_injected_on_demand_and_counted() {
    let disk = disk_with_unsynced_writes(1);
    let file = disk.open("a").unwrap();

    disk.fail_writes(1);
    file.write_at(&[4; 512], 0).unwrap_err();

    disk.set_capacity(Some(2048));
    file.write_at(&[4; 512], 0).unwrap();
    let full_error = file.write_at(&[4; 512], 2048).unwrap_err();
    assert_eq!(full_error.kind(), ErrorKind::StorageFull);

    disk.set_read_only(true);
    let read_only_error = file.write_at(&[4; 512], 0).unwrap_err();
    assert_eq!(read_only_error.kind(), ErrorKind::ReadOnlyFilesystem);
    disk.set_read_only(false);

    disk.misdirect_writes(1);
    file.write_at(&[5; 512], 512).unwrap();
    disk.corrupt("a", 700, 1);

    disk.fail_power_after(1);
    file.sync().unwrap();
    file.sync().unwrap_err();
    assert!(disk.has_power_failed());

    let counts = disk.counts();
    let expected = DiskCounts {
        writes_failed: 1,
        writes_refused_full: 1,
        writes_refused_read_only: 1,
        writes_misdirected: 1,
        sectors_corrupted: 1,
        ..counts
    };
    assert_eq!(counts, expected);
}
