//! Parameters of a simulation run.

use std::time::Duration;

/// Parameters of a simulation run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Seed that determines the whole run.
    pub seed: u64,
    /// Length of the fault phase, in simulated minutes. A fault-free phase follows.
    pub minutes: u64,
    /// Number of nodes. Three or five of them are the initial members.
    pub nodes: usize,
    /// Number of groups that every node hosts, at least one. The groups share each node's WAL, disk
    /// and packets.
    pub groups: usize,
    /// Maximum time for which a leader delays sending a new commit index to followers.
    pub commit_delay: Duration,
    /// Whether leaders serve reads from their leases.
    pub lease_reads: bool,
    /// Whether faults target elections and each message carries at most one entry.
    pub hostile_elections: bool,
    /// Whether membership changes are frequent and usually followed by a partition.
    pub hostile_changes: bool,
    /// Whether clients pause between operations and nodes ping each other, so that idle groups can
    /// quiesce.
    pub idles: bool,
    /// Whether the run ends with a restart of all nodes on slow disks. If `minutes` is zero, the
    /// run has only that phase, so the groups bootstrap on slow disks.
    pub slow_disks: bool,
    /// Padding added to each put, in bytes. Large puts fill disks.
    pub padding_bytes: usize,
    /// Maximum clock drift, in parts per million.
    pub drift_ppm: u64,
    /// Seeded bugs to enable.
    #[cfg(feature = "seeded-bugs")]
    pub bugs: diwan_storage_raft::seeded_bugs::Bugs,
    /// Enables the seeded bug in which the WAL trusts data that a failed sync left in the page
    /// cache.
    #[cfg(feature = "seeded-bugs")]
    pub trusts_page_cache: bool,
}

impl Options {
    /// Returns the options that the tests use for `seed`.
    pub fn new(seed: u64) -> Self {
        // The first case resembles a Diwan node, the second a JRaft node.
        let (groups, commit_delay_ms) = if seed % 13 == 4 { (3, 2) } else { (1, 0) };
        Self {
            seed,
            minutes: 2,
            nodes: 6,
            groups,
            commit_delay: Duration::from_millis(commit_delay_ms),
            lease_reads: seed.is_multiple_of(3),
            hostile_elections: seed % 4 == 1,
            hostile_changes: seed % 8 == 3,
            idles: seed % 8 == 7,
            slow_disks: seed.is_multiple_of(5),
            padding_bytes: if seed % 4 == 2 { 1_500 } else { 0 },
            drift_ppm: 10_000,
            #[cfg(feature = "seeded-bugs")]
            bugs: diwan_storage_raft::seeded_bugs::Bugs::default(),
            #[cfg(feature = "seeded-bugs")]
            trusts_page_cache: false,
        }
    }
}
