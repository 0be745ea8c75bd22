//! Construction of a node from its recovered state.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use diwan_storage_log::Event as LogEvent;
use diwan_storage_log::provider::{Applier, EnvelopeWriter};
use diwan_storage_raft::{ClusterId, Config, Raft, Time};
use diwan_storage_replica::{Budget, Group, Throttle};
use diwan_storage_wal::{OsDirectory, Wal};
use tokio::sync::{Notify, mpsc};

use super::{Node, NodeCounters, Task, WalWriter, spawn_worker};
use crate::admission::Admission;
use crate::clock;
use crate::disk::DiskThread;
use crate::disk_priority::DiskPriority;
use crate::error::StartError;
use crate::group::{GroupOptions, HostedGroup};
use crate::integrity::{FailedRepairs, TailMarker};
use crate::metrics::DiskHistograms;
use crate::retention::SnapshotState;
use crate::snapshot;
use crate::start::{NodeOptions, NodeResources, RecoveredGroup, group_id, io_error, random};
use crate::watch::NodeMonitor;

/// Time per hosted group that a starting node waits for a leader before it sends pre-votes.
const START_TIMEOUT_PER_GROUP: Duration = Duration::from_micros(400);
/// Maximum delay before a commit index is sent without entries. In a busy group, nearly all commits
/// are piggybacked on entries within this time. Without the delay, each commit costs a round trip
/// to each follower, which is a tenth of a command's CPU time.
const COMMIT_DELAY: Duration = Duration::from_millis(2);

impl Node {
    /// Creates a node on the current thread. This loads each group's snapshot and starts the
    /// threads for disk I/O. The groups run once [`Node::start_groups`] is called.
    pub(crate) fn new(resources: NodeResources) -> Result<Rc<Self>, StartError> {
        let NodeResources {
            options,
            shared,
            wals,
            groups,
            tasks,
            failed,
            companion,
            companion_jraft,
            main,
        } = resources;
        let is_companion = main.is_some();

        let now = clock::now();
        let start_timeout =
            START_TIMEOUT_PER_GROUP * u32::try_from(groups.len()).unwrap_or(u32::MAX);
        let election_timeouts = groups.iter().map(|group| group.options.election_timeout);
        let shortest_timeout = election_timeouts.min().unwrap_or(Duration::from_secs(1));
        let jraft = groups
            .iter()
            .map(|group| group.options.jraft.clone())
            .chain([companion_jraft])
            .collect();

        let mut hosted = Vec::new();
        let mut group_indexes = HashMap::new();
        let mut wal_ids = HashMap::new();
        for recovered in groups {
            let config = raft_config(&options, &recovered.options, start_timeout);
            // A companion has only one write-ahead log, which is the one for retained entries.
            let wal_index = usize::from(recovered.options.keeps_entries && !is_companion);
            let group = host_group(&options, recovered, config, wal_index, now)?;

            group_indexes.insert(group.name.clone(), hosted.len());
            wal_ids.insert(group.wal_id, hosted.len());
            hosted.push(group);
        }

        let directories = shared.directory().wal_directories();
        let own_directories = &directories[usize::from(is_companion)..];
        let syncs = &shared.priority_syncs;
        let priorities = [
            DiskPriority::High(syncs.clone()),
            DiskPriority::Low(syncs.clone()),
        ];
        let priorities = priorities.into_iter().skip(usize::from(is_companion));
        let wal_writers = start_wal_writers(
            wals,
            own_directories,
            priorities,
            options.wal.segment_bytes,
            &tasks,
        )?;
        let file_worker =
            spawn_worker("diwan-files").map_err(io_error("cannot start the file I/O thread"))?;
        let snapshot_worker = spawn_worker("diwan-snapshots")
            .map_err(io_error("cannot start the snapshot thread"))?;

        // Reader IDs and tokens start at values derived from the seed. The shifts leave room to
        // count up without overflow.
        let first_reader = i64::try_from(options.seed >> 2).unwrap_or(1);
        let node = Rc::new(Self {
            id: options.id,
            clock: options.clock,
            shared,
            companion,
            main,
            hosted: RefCell::new(hosted),
            dirty_groups: RefCell::new((0..group_indexes.len()).collect()),
            timers: RefCell::default(),
            watch: RefCell::new(NodeMonitor::new(shortest_timeout, options.seed)),
            budget: RefCell::new(Budget::new(options.limits, group_indexes.len())),
            group_indexes,
            wal_ids,
            wal_writers,
            file_worker,
            snapshot_worker,
            peers: OnceCell::new(),
            responders: RefCell::new(HashMap::new()),
            outboxes: RefCell::default(),
            open_requests: RefCell::default(),
            parked_responders: RefCell::new(HashMap::new()),
            services: RefCell::default(),
            audit_callback: RefCell::default(),
            external_logs: RefCell::default(),
            next_token: Cell::new(options.seed >> 1),
            wake: Notify::new(),
            leads_outdated_log: Rc::default(),
            tasks,
            snapshot_readers: RefCell::new(HashMap::new()),
            next_reader: Cell::new(first_reader),
            failed_repairs: FailedRepairs::default(),
            repairs_snapshots: options.snapshot_repair_timeout.is_some(),
            serve_throttle: RefCell::new(Throttle::new(options.snapshot_bytes_per_second, now)),
            fetch_throttle: RefCell::new(Throttle::new(options.snapshot_bytes_per_second, now)),
            failed,
            stopped: Cell::new(false),
            counts: NodeCounters::default(),
            admission: Admission::new(options.token, jraft).with_filter(options.members_only),
        });

        node.record_if_log_started();
        Ok(node)
    }
}

/// Returns the Raft settings of one group.
fn raft_config(options: &NodeOptions, group: &GroupOptions, start_timeout: Duration) -> Config {
    let mut config = Config::new(options.id.clone(), group.initial.clone())
        .with_election_timeout(group.election_timeout);
    config.seed = options.seed ^ group_id(&group.name).0;
    config.start_timeout = config.start_timeout.max(start_timeout);
    config.lease_reads = group.lease_reads;
    config.blank_abstains = true;
    config.begins_with_all = group.begins_with_all;
    config.new_cluster_id = Some(ClusterId {
        created_ms: options.clock.now_ms(),
        random: random(),
    });
    config.commit_delay = COMMIT_DELAY;
    config
}

/// Creates a group's state machine, restores its newest snapshot, and wraps both with the group's
/// Raft member.
fn host_group(
    options: &NodeOptions,
    recovered: RecoveredGroup,
    config: Config,
    wal_index: usize,
    now: Time,
) -> Result<HostedGroup, StartError> {
    let RecoveredGroup {
        options: group,
        start,
        directory,
        older_snapshots,
    } = recovered;

    let mut machine = Applier::new((group.machine)(), group.plain);
    machine.set_wall_clock(options.clock.shared());
    let newest = start.snapshot.clone();
    if let Some(meta) = &newest {
        restore_snapshot(&group.name, &directory, meta.last.index, &mut machine)?;
    }

    Ok(HostedGroup {
        wal_id: group_id(&group.name),
        wal_index,
        group: Group::new(Raft::new(config, start, now)),
        envelope_writer: EnvelopeWriter::new(group.plain),
        machine,
        election_timeout: group.election_timeout,
        entry_checksums: group.entry_checksums,
        after_reset: group.after_reset,
        is_dirty: true,
        deadline: Time::NEVER,
        timer: Time::NEVER,
        next_ticket: 0,
        proposals: HashMap::new(),
        rejected_proposals: (0, 0),
        reads: HashMap::new(),
        change_callbacks: Vec::new(),
        leading_at: None,
        chosen_term: None,
        snapshots: SnapshotState {
            newest_bytes: newest.as_ref().map_or(0, |meta| {
                snapshot::size_on_disk(&directory, meta.last.index)
            }),
            directory,
            newest,
            older: older_snapshots,
            keeps_entries: group.keeps_entries,
            is_writing: false,
            is_loading: false,
            taken_count: 0,
            fetched_bytes: 0,
            log_bytes: 0,
            log_bytes_max: group.snapshot_log_bytes,
            keep_entries: group.snapshot_keep_entries,
            has_files: group.snapshot_files,
            callbacks: Vec::new(),
            open_copies: 0,
            damaged: BTreeSet::new(),
            truncation_requested: 0,
        },
        name: group.name,
    })
}

/// Loads the snapshot at `index` into `machine`.
fn restore_snapshot(
    group: &str,
    directory: &Path,
    index: u64,
    machine: &mut Applier,
) -> Result<(), StartError> {
    let restore_error = |error: io::Error| match error.kind() {
        io::ErrorKind::Unsupported => StartError::Version {
            group: group.to_owned(),
            why: error.to_string(),
        },
        _ => StartError::Snapshot {
            path: snapshot::snapshot_path(directory, index),
            what: error.to_string(),
        },
    };

    snapshot::restore_into(directory, index, machine).map_err(restore_error)?;
    machine.event(&LogEvent::Restored { index });
    Ok(())
}

/// Starts a disk thread for each write-ahead log. The threads report to the node through `tasks`.
fn start_wal_writers(
    wals: Vec<Wal<OsDirectory>>,
    directories: &[PathBuf],
    priorities: impl Iterator<Item = DiskPriority>,
    segment_bytes: u32,
    tasks: &mpsc::UnboundedSender<Task>,
) -> Result<Vec<WalWriter>, StartError> {
    let mut wal_writers = Vec::new();
    for (wal_index, (wal, priority)) in wals.into_iter().zip(priorities).enumerate() {
        let reader = wal.reader();
        let counts = DiskHistograms::new(wal.stats());
        let event_tasks = tasks.clone();
        let marker = TailMarker::read(&directories[wal_index]);
        let disk = DiskThread::start(wal, marker, segment_bytes, priority, move |event| {
            let event = move |node: &Rc<Node>| node.handle_disk_event(wal_index, event);
            let _ = event_tasks.send(Box::new(event));
        });
        wal_writers.push(WalWriter {
            disk: disk.map_err(io_error("cannot start the disk thread"))?,
            reader,
            counts,
        });
    }
    Ok(wal_writers)
}
