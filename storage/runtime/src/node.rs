//! The node's event loop. All work except disk I/O runs on this one thread.

mod cluster;
mod first_leader;
mod messages;
mod proposals;
mod snapshots;

use std::cell::{Cell, OnceCell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, mpsc as std_mpsc};
use std::time::{Duration, Instant};

use diwan_core_net::Workers;
use diwan_core_net::bolt::Responder;
use diwan_storage_log::Event as LogEvent;
use diwan_storage_log::provider::{Applier, EnvelopeWriter, ExternalLog};
use diwan_storage_raft::{
    ChangeError, ClusterId, Config, Configuration, Event, PeerId, Raft, Role, Status, Time, Token,
};
use diwan_storage_replica::{Budget, Group, GroupReady, Throttle, store};
use diwan_storage_wal::{GroupId, OsFile, Reader};
use tokio::sync::{Notify, mpsc, watch};

use crate::address_filter;
use crate::admission::Admission;
use crate::cli::AuditCallback;
use crate::clock::{self, NodeClock};
use crate::clock_exchange;
use crate::companion::{self, Companion, SharedState};
use crate::dial::DialOptions;
use crate::disk::{DiskEvent, DiskThread, WriteJob};
use crate::entries::EntryReader;
use crate::error::StartError;
use crate::group::{ChangeCallback, HostedGroup};
use crate::integrity::{FailedRepairs, TailMarker};
use crate::metrics::{DiskHistograms, GroupMetrics, NodeMetrics};
use crate::peers::PeerConnections;
use crate::retention::SnapshotState;
use crate::service::Services;
use crate::snapshot;
use crate::start::{NodeResources, group_id, random};
use crate::traffic::{OpenRequests, Outboxes};
use crate::version;
use crate::watch::NodeMonitor;
pub(crate) use cluster::strip_cluster_suffix;
pub(crate) use first_leader::CONFIRM_LEADER_CLASS;
pub(crate) use messages::{ReplyTarget, ResponseCallback, send_response};

/// Time per hosted group that a starting node waits for a leader before it sends pre-votes.
const START_TIMEOUT_PER_GROUP: Duration = Duration::from_micros(400);
/// Maximum delay before a commit index is sent without entries. In a busy group, nearly all commits
/// are piggybacked on entries within this time. Without the delay, each commit costs a round trip
/// to each follower, which is a tenth of a command's CPU time.
const COMMIT_DELAY: Duration = Duration::from_millis(2);

/// Handle to a thread for blocking work.
pub(crate) type Worker = std_mpsc::Sender<Box<dyn FnOnce() + Send>>;

/// A closure to run on the node's thread.
pub(crate) type Task = Box<dyn FnOnce(&Rc<Node>) + Send>;

/// A node that hosts Raft groups. It is confined to its own thread.
pub struct Node {
    pub(crate) id: PeerId,
    pub(crate) clock: NodeClock,
    hosted: RefCell<Vec<HostedGroup>>,
    group_indexes: HashMap<String, usize>,
    wal_ids: HashMap<GroupId, usize>,
    /// Indexes of the groups with pending work.
    dirty_groups: RefCell<Vec<usize>>,
    /// Timer heap of the groups. Each group has at most one valid entry, which may expire early.
    timers: RefCell<BinaryHeap<Reverse<(Time, usize)>>>,
    pub(crate) watch: RefCell<NodeMonitor>,
    budget: RefCell<Budget>,
    /// Write-ahead logs. The second one, if present, is for groups that retain their entries.
    wal_writers: Vec<WalWriter>,
    /// Thread for short blocking work, such as reading snapshot chunks and log entries.
    pub(crate) file_worker: Worker,
    /// Thread for writing and loading whole snapshots.
    pub(crate) snapshot_worker: Worker,
    peers: OnceCell<RefCell<PeerConnections>>,
    responders: RefCell<HashMap<Token, ReplyTarget>>,
    outboxes: RefCell<Outboxes>,
    open_requests: RefCell<OpenRequests>,
    parked_responders: RefCell<HashMap<u64, Responder>>,
    pub(crate) services: RefCell<Services>,
    /// Audit callback for changes that operators request on the node port.
    pub(crate) audit_callback: RefCell<Option<AuditCallback>>,
    pub(crate) external_logs: RefCell<HashMap<String, Rc<dyn ExternalLog>>>,
    next_token: Cell<u64>,
    wake: Notify,
    tasks: mpsc::UnboundedSender<Task>,
    /// Snapshots offered to other members, by reader ID.
    pub(crate) snapshot_readers: RefCell<HashMap<i64, SnapshotReader>>,
    pub(crate) next_reader: Cell<i64>,
    /// Rate limiter for snapshots served to other members. `fetch_throttle` limits this node's own
    /// fetches.
    pub(crate) serve_throttle: RefCell<Throttle>,
    pub(crate) fetch_throttle: RefCell<Throttle>,
    pub(crate) failed_repairs: FailedRepairs,
    /// Whether a snapshot is verified, and replaced if necessary, when a member downloads it.
    pub(crate) repairs_snapshots: bool,
    pub(crate) companion: Option<Companion>,
    /// The main node, if this is a companion.
    pub(crate) main: Option<mpsc::UnboundedSender<Task>>,
    pub(crate) shared: Arc<SharedState>,
    /// Reason for a fatal failure. Dropped last, which signals that the node has shut down.
    failed: watch::Sender<Option<String>>,
    /// Whether the event loop has been asked to stop.
    stopped: Cell<bool>,
    pub(crate) counts: NodeCounters,
    pub(crate) admission: Admission,
}

/// A write-ahead log with its disk thread.
struct WalWriter {
    disk: DiskThread,
    reader: Reader<OsFile>,
    counts: DiskHistograms,
}

/// A snapshot that another member is fetching.
pub(crate) struct SnapshotReader {
    pub(crate) group: usize,
    pub(crate) path: PathBuf,
    pub(crate) index: u64,
    pub(crate) last_used_at: Instant,
}

/// Counters of a node.
#[derive(Debug, Default)]
pub(crate) struct NodeCounters {
    pub(crate) malformed: Cell<u64>,
    pub(crate) damaged_entries: Cell<u64>,
    pub(crate) unknown_groups: Cell<u64>,
    pub(crate) refused_steps: Cell<u64>,
    pub(crate) cache_trims: Cell<u64>,
    pub(crate) snapshots_damaged: Cell<u64>,
    pub(crate) pieces_delayed: Cell<u64>,
}

/// Increments a counter.
pub(crate) fn increment(counter: &Cell<u64>) {
    counter.set(counter.get() + 1);
}

impl Node {
    pub(crate) fn new(seed: NodeResources) -> Result<Rc<Self>, StartError> {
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
        } = seed;

        let now = clock::now();
        let start_timeout =
            START_TIMEOUT_PER_GROUP * u32::try_from(groups.len()).unwrap_or(u32::MAX);
        let timeouts = groups.iter().map(|(group, ..)| group.election_timeout);
        let timeout = timeouts.min().unwrap_or(Duration::from_secs(1));
        let jraft = groups
            .iter()
            .map(|(group, ..)| group.jraft.clone())
            .chain([companion_jraft])
            .collect();

        let mut hosted = Vec::new();
        let mut names = HashMap::new();
        let mut wal_ids = HashMap::new();
        for (group, start, path, older) in groups {
            let mut config = Config::new(options.id.clone(), group.initial)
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

            let mut machine = Applier::new((group.machine)(), group.plain);
            machine.set_wall_clock(options.clock.shared());
            let newest = start.snapshot.clone();
            if let Some(meta) = &newest {
                let restore_error = |error: std::io::Error| match error.kind() {
                    std::io::ErrorKind::Unsupported => StartError::Version {
                        group: group.name.clone(),
                        why: error.to_string(),
                    },
                    _ => StartError::Snapshot {
                        path: snapshot::snapshot_path(&path, meta.last.index),
                        what: error.to_string(),
                    },
                };
                snapshot::restore_into(&path, meta.last.index, &mut machine)
                    .map_err(restore_error)?;
                machine.event(&LogEvent::Restored {
                    index: meta.last.index,
                });
            }

            names.insert(group.name.clone(), hosted.len());
            wal_ids.insert(group_id(&group.name), hosted.len());
            hosted.push(HostedGroup {
                wal_id: group_id(&group.name),
                wal_index: usize::from(group.keeps_entries && main.is_none()),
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
                snapshots: SnapshotState {
                    newest_bytes: newest
                        .as_ref()
                        .map_or(0, |meta| snapshot::size_on_disk(&path, meta.last.index)),
                    directory: path,
                    newest,
                    older,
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
            });
        }

        let thread_error = |what: &str| {
            let what = what.to_owned();
            move |error| StartError::Io { what, error }
        };
        let mut wal_writers = Vec::new();
        for (wal_index, wal) in wals.into_iter().enumerate() {
            let reader = wal.reader();
            let counts = DiskHistograms::new(wal.stats());
            let event_tasks = tasks.clone();
            let directories = shared.directory().wal_directories();
            let marker = TailMarker::read(&directories[wal_index + usize::from(main.is_some())]);
            let disk = DiskThread::start(wal, marker, options.wal.segment_bytes, move |event| {
                let event = move |node: &Rc<Self>| node.handle_disk_event(wal_index, event);
                let _ = event_tasks.send(Box::new(event));
            });
            wal_writers.push(WalWriter {
                disk: disk.map_err(thread_error("cannot start the disk thread"))?,
                reader,
                counts,
            });
        }

        let files = spawn_worker("diwan-files")
            .map_err(thread_error("cannot start the file I/O thread"))?;
        let snapshots = spawn_worker("diwan-snapshots")
            .map_err(thread_error("cannot start the snapshot thread"))?;

        let first_reader = i64::try_from(options.seed >> 2).unwrap_or(1);
        let node = Rc::new(Self {
            id: options.id,
            clock: options.clock,
            shared,
            companion,
            main,
            hosted: RefCell::new(hosted),
            dirty_groups: RefCell::new((0..names.len()).collect()),
            timers: RefCell::default(),
            watch: RefCell::new(NodeMonitor::new(timeout, options.seed)),
            budget: RefCell::new(Budget::new(options.limits, names.len())),
            group_indexes: names,
            wal_ids,
            wal_writers,
            file_worker: files,
            snapshot_worker: snapshots,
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

    pub(crate) fn start_groups(self: &Rc<Self>, workers: Workers, dialing: DialOptions) {
        let peers = PeerConnections::new(workers, self.tasks.clone(), dialing);
        let _ = self.peers.set(RefCell::new(peers));

        tokio::task::spawn_local(version::upgrade_log_versions(Rc::downgrade(self)));
        if let Some(filter) = self.admission.filter.clone() {
            tokio::task::spawn_local(address_filter::refresh_address_filter(
                Rc::downgrade(self),
                filter,
            ));
        }
        if self.main.is_some() {
            tokio::task::spawn_local(companion::publish_members_periodically(Rc::downgrade(self)));
        } else if self.clock.with_guard(|_, _| ()).is_some() {
            self.update_clock_peers();
            tokio::task::spawn_local(clock_exchange::run_clock_exchange(Rc::downgrade(self)));
        }

        self.wake.notify_one();
    }

    /// Stops the event loop. The files are closed and the directory is unlocked when the last
    /// reference is dropped.
    pub(crate) fn stop(&self) {
        self.stopped.set(true);
        self.wake.notify_one();
    }

    pub(crate) async fn run(self: Rc<Self>, mut tasks: mpsc::UnboundedReceiver<Task>) {
        while !self.stopped.get() {
            let deadline = if self.peers.get().is_some() {
                self.process_groups()
            } else {
                Time::NEVER
            };

            let delay = deadline.since(clock::now()).min(Duration::from_secs(3600));
            tokio::select! {
                biased;
                task = tasks.recv() => {
                    let Some(task) = task else { return };
                    task(&self);
                    while let Ok(task) = tasks.try_recv() {
                        task(&self);
                    }
                }
                () = self.wake.notified() => {}
                () = tokio::time::sleep(delay) => {}
            }
        }
    }

    /// Processes the groups' pending work until none is left. Returns the next timer deadline.
    fn process_groups(self: &Rc<Self>) -> Time {
        loop {
            let now = clock::now();
            let mut callbacks: Vec<Box<dyn FnOnce()>> = Vec::new();
            let mut jobs: Vec<WriteJob> = self.wal_writers.iter().map(|_| Vec::new()).collect();

            self.mark_expired_timers(now);
            let expired = self.open_requests.borrow_mut().expire(now);
            self.fail_unanswered_requests(expired);
            let next_ping_at = self.send_due_pings(now);

            let mut groups = self.hosted.borrow_mut();
            for group_index in self.dirty_groups.take() {
                let hosted = &mut groups[group_index];
                hosted.is_dirty = false;
                hosted.group.advance(now);
                loop {
                    let ready = hosted.group.take_ready(hosted.election_timeout * 2, now);
                    if ready.is_empty() {
                        break;
                    }
                    let job = &mut jobs[hosted.wal_index];
                    self.perform_ready(group_index, hosted, ready, job, &mut callbacks);
                }

                self.budget
                    .borrow_mut()
                    .set_usage(group_index, hosted.resource_usage());
                hosted.deadline = hosted.group.next_deadline();
                if hosted.deadline < hosted.timer {
                    hosted.timer = hosted.deadline;
                    self.timers
                        .borrow_mut()
                        .push(Reverse((hosted.timer, group_index)));
                }
            }

            self.trim_caches(&mut groups);
            let longest = self.budget.borrow_mut().longest_log();
            if let Some(group_index) = longest {
                self.shorten_log(group_index, &mut groups[group_index]);
            }
            drop(groups);

            self.outboxes.borrow_mut().flush();
            for (wal_index, job) in self.wal_writers.iter().zip(jobs) {
                if !job.is_empty() {
                    self.record_if_log_started();
                    wal_index.disk.submit(job);
                }
            }

            // Run the callbacks now that no group is borrowed, because they may submit new
            // requests.
            if callbacks.is_empty() {
                let timers = self.timers.borrow();
                let timer = timers
                    .peek()
                    .map_or(Time::NEVER, |Reverse((timer, _))| *timer);
                return next_ping_at
                    .min(timer)
                    .min(self.open_requests.borrow().next_deadline());
            }
            callbacks.into_iter().for_each(|callbacks| callbacks());
        }
    }

    /// Trims the largest entry caches if the total exceeds the node's limit.
    fn trim_caches(&self, groups: &mut [HostedGroup]) {
        let mut budget = self.budget.borrow_mut();
        let Some((bytes_max, group_indexes)) = budget.oversized_caches() else {
            return;
        };
        increment(&self.counts.cache_trims);
        for group_index in group_indexes {
            groups[group_index].group.raft_mut().trim_cache(bytes_max);
            budget.set_usage(group_index, groups[group_index].resource_usage());
        }
    }

    /// Marks the groups whose timers have expired as having pending work.
    fn mark_expired_timers(&self, now: Time) {
        let mut timers = self.timers.borrow_mut();
        let mut groups = self.hosted.borrow_mut();
        while let Some(&Reverse((timer, group_index))) =
            timers.peek().filter(|timer| timer.0.0 <= now)
        {
            timers.pop();
            let hosted = &mut groups[group_index];
            if timer != hosted.timer {
                // This entry was superseded by an earlier deadline.
                continue;
            }

            hosted.timer = Time::NEVER;
            if now >= hosted.deadline {
                self.mark_dirty(group_index, hosted);
            } else if hosted.deadline < Time::NEVER {
                hosted.timer = hosted.deadline;
                timers.push(Reverse((hosted.timer, group_index)));
            }
        }
    }

    fn mark_dirty(&self, group_index: usize, hosted: &mut HostedGroup) {
        if !std::mem::replace(&mut hosted.is_dirty, true) {
            self.dirty_groups.borrow_mut().push(group_index);
        }
    }

    fn perform_ready(
        self: &Rc<Self>,
        group_index: usize,
        hosted: &mut HostedGroup,
        ready: GroupReady,
        job: &mut WriteJob,
        callbacks: &mut Vec<Box<dyn FnOnce()>>,
    ) {
        if let Some(write) = ready.write {
            job.push((hosted.wal_id, write));
        }
        for message in ready.messages {
            self.send_raft_message(group_index, hosted, message);
        }
        for event in ready.events {
            self.handle_raft_event(hosted, event, callbacks);
        }

        self.apply_committed(group_index, hosted, ready.apply, callbacks);
        self.complete_proposals_and_reads(hosted, ready.outcomes, ready.reads, callbacks);

        for read in ready.read_back {
            let reader = self.wal_writers[hosted.wal_index].reader.clone();
            let wal_id = hosted.wal_id;
            self.run_on_worker(
                &self.file_worker,
                move || {
                    store::read_back(&reader, wal_id, read.low, read.high, read.bytes_max as u64)
                        .map(|entries| (read.purpose, entries))
                },
                move |node, result| match result {
                    Ok((purpose, entries)) => node.with_group(group_index, |hosted| {
                        hosted.group.raft_mut().entries_read(&purpose, entries)
                    }),
                    Err(error) => node.fail(format!(
                        "cannot read entries from the write-ahead log: {error}"
                    )),
                },
            );
        }

        for peer in ready.offers {
            self.offer_snapshot_to(group_index, hosted, &peer);
        }
        if let Some(fetch) = ready.fetch {
            tokio::task::spawn_local(self.clone().fetch_and_install_snapshot(group_index, fetch));
        }
    }

    fn handle_raft_event(
        &self,
        hosted: &mut HostedGroup,
        event: Event,
        callbacks: &mut Vec<Box<dyn FnOnce()>>,
    ) {
        match event {
            Event::Role { role, term, leader } => {
                let name = leader.as_ref().map(PeerId::to_string);
                // A member without a majority starts a pre-vote after every election timeout.
                if role == Role::PreCandidate {
                    tracing::debug!(group = hosted.name, node = %self.id, term, "starting a pre-vote");
                } else {
                    tracing::info!(group = hosted.name, node = %self.id, ?role, term, leader = name, "Raft role changed");
                }

                if role != Role::Leader {
                    hosted.leading_at = None;
                    if let Some(epoch) = hosted.envelope_writer.end() {
                        hosted.machine.event(&LogEvent::StopLeading { epoch });
                    }
                    hosted.machine.event(&match name {
                        Some(leader) => LogEvent::Following {
                            leader,
                            epoch: term,
                        },
                        None => LogEvent::NoLeader,
                    });
                }
            }

            Event::Leading { term, index } => hosted.leading_at = Some((term, index)),

            Event::Configuration {
                configuration,
                index,
            } => {
                tracing::info!(group = hosted.name, node = %self.id, index, %configuration, "configuration committed");
                self.watch.borrow_mut().schedule_refresh();
                if !configuration.is_joint() {
                    let names = |peers: &[PeerId]| peers.iter().map(PeerId::to_string).collect();
                    let voters = names(&configuration.peers);
                    let learners = names(&configuration.learners);
                    hosted
                        .machine
                        .event(&LogEvent::Members { voters, learners });
                }
            }

            Event::ChangeEnded(result) => {
                tracing::info!(group = hosted.name, node = %self.id, ?result, "membership change finished");
                for callback in hosted.change_callbacks.drain(..) {
                    let result = result.clone();
                    callbacks.push(Box::new(move || callback(result)));
                }
            }

            Event::TransferFailed(to) => {
                tracing::warn!(group = hosted.name, node = %self.id, %to, "leadership transfer timed out");
            }
        }
    }

    pub(crate) fn with_group<T>(
        &self,
        group_index: usize,
        action: impl FnOnce(&mut HostedGroup) -> T,
    ) -> T {
        let hosted = &mut self.hosted.borrow_mut()[group_index];
        self.mark_dirty(group_index, hosted);
        self.wake.notify_one();
        if hosted.group.raft().is_quiesced() {
            // A quiescent group has no timers, so its clock is stale.
            hosted.group.advance(clock::now());
        }
        action(hosted)
    }

    pub(crate) fn group_count(&self) -> usize {
        self.group_indexes.len()
    }

    pub(crate) fn for_each_group(&self, visit: impl FnMut(&HostedGroup)) {
        self.hosted.borrow().iter().for_each(visit);
    }

    /// Returns the index of a group on this node.
    pub(crate) fn group_index_of(&self, group: &str) -> Option<usize> {
        self.group_indexes.get(group).copied()
    }

    /// Runs `work` on a blocking thread, then passes its result to `on_done` on the node's thread.
    pub(crate) fn run_on_worker<T: Send + 'static>(
        &self,
        worker: &Worker,
        work: impl FnOnce() -> T + Send + 'static,
        on_done: impl FnOnce(&Rc<Self>, T) + Send + 'static,
    ) {
        let tasks = self.tasks.clone();
        let _ = worker.send(Box::new(move || {
            let result = work();
            let _ = tasks.send(Box::new(move |node: &Rc<Self>| on_done(node, result)));
        }));
    }

    fn handle_disk_event(&self, wal_index: usize, event: DiskEvent) {
        match event {
            DiskEvent::Durable {
                flushed,
                synced,
                wal,
            } => {
                self.wal_writers[wal_index]
                    .counts
                    .record(synced.as_ref(), wal);

                for (wal_id, sequence) in flushed.hard_states {
                    self.with_raft_by_wal_id(wal_id, |raft| raft.hard_state_persisted(sequence));
                }
                for (wal_id, sequence) in flushed.groups {
                    self.with_raft_by_wal_id(wal_id, |raft| raft.persisted(sequence));
                }
            }
            DiskEvent::Full(full) => {
                if full {
                    tracing::error!(node = %self.id, "the disk is full; writes are rejected until space is freed")
                } else {
                    tracing::info!(node = %self.id, "the disk has free space again")
                }

                for group_index in 0..self.group_indexes.len() {
                    self.with_group(group_index, |hosted| {
                        if hosted.wal_index == wal_index {
                            hosted.group.raft_mut().disk_full(full);
                        }
                    });
                }
            }
            DiskEvent::Failed(error) => self.fail(error.to_string()),
        }
    }

    fn with_raft_by_wal_id(&self, wal_id: GroupId, action: impl FnOnce(&mut Raft)) {
        if let Some(&group_index) = self.wal_ids.get(&wal_id) {
            self.with_group(group_index, |hosted| action(hosted.group.raft_mut()));
        }
    }

    /// Marks the node as failed after an unrecoverable error and drops all pending responses. The
    /// reason is reported through [`crate::NodeHandle::failed`], and the caller of that method must
    /// stop the node.
    pub fn fail(&self, reason: String) {
        tracing::error!(node = %self.id, reason, "this node has failed");
        self.responders.borrow_mut().clear();

        let is_first_failure = self.failed.send_if_modified(|failed| {
            let is_first_failure = failed.is_none();
            failed.get_or_insert(reason.clone());
            is_first_failure
        });

        if is_first_failure {
            // Notify the state machines later, because the caller may have borrowed a group.
            let companion = self.companion.as_ref().map(|companion| &companion.tasks);
            for thread in [&self.tasks].into_iter().chain(companion).chain(&self.main) {
                let reason = reason.clone();
                let _ = thread.send(Box::new(move |node: &Rc<Self>| {
                    node.responders.borrow_mut().clear();
                    for hosted in node.hosted.borrow_mut().iter_mut() {
                        hosted.machine.event(&LogEvent::Failed {
                            why: reason.clone(),
                        });
                    }
                }));
            }
        }
    }

    /// Hands over leadership of all groups. Returns the groups that are expected to elect a new
    /// leader.
    pub(crate) fn hand_over_all(&self) -> Vec<usize> {
        let mut handed_over = Vec::new();
        for group_index in 0..self.group_indexes.len() {
            self.with_group(group_index, |hosted| {
                let raft = hosted.group.raft_mut();
                let has_other_voters = raft
                    .configuration()
                    .peers
                    .iter()
                    .any(|peer| *peer != self.id);
                if raft.role() == Role::Leader && has_other_voters {
                    handed_over.push(group_index);
                }
                raft.hand_over();
            });
        }

        handed_over
    }

    /// Returns the subset of `groups` that has no known leader.
    pub(crate) fn leaderless_groups(&self, mut groups: Vec<usize>) -> Vec<usize> {
        let all = self.hosted.borrow();
        groups.retain(|&group_index| all[group_index].group.raft().leader().is_none());
        groups
    }

    /// Starts a membership change in a group of which this node is the leader.
    pub(crate) fn start_membership_change(
        &self,
        group_index: usize,
        target: Configuration,
        done: ChangeCallback,
    ) {
        let rejected = self.with_group(group_index, |hosted| {
            match hosted.group.raft_mut().change_members(target) {
                Ok(()) => {
                    hosted.change_callbacks.push(done);
                    None
                }
                Err(error) => Some((done, error)),
            }
        });

        self.publish_members();
        if let Some((done, error)) = rejected {
            done(Err(error));
        }
    }

    /// Returns the Raft status of a group, or `None` if this node does not host it.
    pub fn status(&self, group: &str) -> Option<Status> {
        let group_index = self.group_index_of(group)?;
        Some(self.hosted.borrow()[group_index].group.raft().status())
    }

    /// Returns whether the disk that holds a group's log is full.
    pub(crate) fn is_disk_full(&self, group: &str) -> bool {
        let group_index = self.group_index_of(group);
        group_index.is_some_and(|group_index| {
            self.hosted.borrow()[group_index]
                .group
                .raft()
                .is_disk_full()
        })
    }

    /// Returns this node's ID.
    pub fn id(&self) -> &PeerId {
        &self.id
    }

    /// Returns the metrics of the node and its groups.
    pub fn metrics(&self) -> NodeMetrics {
        let hosted = self.hosted.borrow();
        let now = self.clock.trusted_clocks();
        let mut groups: Vec<GroupMetrics> = hosted.iter().map(|group| group.metrics(now)).collect();
        groups.sort_by(|left, right| left.name.cmp(&right.name));

        NodeMetrics {
            id: self.id.clone(),
            groups,
            disk: self.wal_writers[0].counts.to_metrics(),
            entries_disk: self
                .wal_writers
                .get(1)
                .map(|wal_index| wal_index.counts.to_metrics()),
            batches_sent: self.outboxes.borrow().sent,
            malformed: self.counts.malformed.get(),
            damaged_entries: self.counts.damaged_entries.get(),
            unknown_groups: self.counts.unknown_groups.get(),
            refused_steps: self.counts.refused_steps.get(),
            address_rejected: self.admission.address_rejected.get(),
            untokened: self.admission.unauthenticated_rejected.get(),
            hellos_refused: self.admission.handshakes_rejected.get(),
            hellos_failed: self.admission.handshakes_failed.get(),
            held: self.budget.borrow().total(),
            cache_trims: self.counts.cache_trims.get(),
            snapshots_damaged: self.counts.snapshots_damaged.get(),
            pieces_delayed: self.counts.pieces_delayed.get(),
            integrity: self.shared.damage.metrics(),
        }
    }

    /// Returns a thread-safe reader for a group that retains its entries, or `None` if this node
    /// has no such group.
    pub fn entries(&self, group: &str) -> Option<EntryReader> {
        let hosted = &self.hosted.borrow()[self.group_index_of(group)?];
        let keeps_entries = hosted.snapshots.keeps_entries;
        let reader = self.wal_writers[hosted.wal_index].reader.clone();
        keeps_entries.then(|| {
            EntryReader::new(
                reader,
                hosted.wal_id,
                &hosted.snapshots.directory,
                &self.shared,
            )
        })
    }

    /// Returns a reader for the write-ahead log that stores a group's entries.
    pub(crate) fn wal_reader_of(&self, group_index: usize) -> Reader<OsFile> {
        let wal_index = self.hosted.borrow()[group_index].wal_index;
        self.wal_writers[wal_index].reader.clone()
    }

    /// Returns a reader for each write-ahead log of this thread.
    pub(crate) fn wal_readers(&self) -> Vec<Reader<OsFile>> {
        self.wal_writers
            .iter()
            .map(|wal_index| wal_index.reader.clone())
            .collect()
    }

    /// Returns the sorted names of the groups on this node.
    pub fn groups(&self) -> Vec<String> {
        let mut names: Vec<String> = self.group_indexes.keys().cloned().collect();
        names.sort();
        names
    }

    /// Starts transferring leadership of a group to `to`.
    ///
    /// # Errors
    ///
    /// Fails if this node is not the leader, `to` is not a voter, or another change is in progress.
    pub fn transfer(&self, group: &str, to: &PeerId) -> Result<(), ChangeError> {
        let group_index = self.group_index_of(group).ok_or(ChangeError::NotLeader)?;
        self.with_group(group_index, |hosted| {
            hosted.group.raft_mut().transfer_leader(to)
        })
    }
}

/// Spawns a thread for blocking work. It exits when the returned sender is dropped.
fn spawn_worker(name: &str) -> std::io::Result<Worker> {
    let (worker, jobs) = std_mpsc::channel::<Box<dyn FnOnce() + Send>>();
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || jobs.into_iter().for_each(|task| task()))?;
    Ok(worker)
}

fn leader_name(group: &Group) -> Option<String> {
    group.raft().leader().map(PeerId::to_string)
}
