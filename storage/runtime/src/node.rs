//! The node's event loop. All work except disk I/O runs on this one thread.

mod cluster;
mod construction;
mod first_leader;
mod messages;
mod proposals;
mod snapshots;

use std::cell::{Cell, OnceCell, RefCell};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, mpsc as std_mpsc};
use std::time::{Duration, Instant};

use diwan_core_net::Workers;
use diwan_core_net::bolt::Responder;
use diwan_storage_log::Event as LogEvent;
use diwan_storage_log::provider::ExternalLog;
use diwan_storage_raft::{
    ChangeError, Configuration, Event, PeerId, Raft, Role, Status, Time, Token,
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
use crate::group::{ChangeCallback, HostedGroup};
use crate::integrity::FailedRepairs;
use crate::metrics::{DiskHistograms, GroupMetrics, NodeMetrics};
use crate::peers::PeerConnections;
use crate::service::Services;
use crate::traffic::{OpenRequests, Outboxes};
use crate::version;
use crate::watch::NodeMonitor;
pub(crate) use cluster::strip_cluster_suffix;
pub(crate) use first_leader::CONFIRM_LEADER_CLASS;
pub(crate) use messages::{ReplyTarget, ResponseCallback, send_response};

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
    /// Signals that this node has started to lead a group whose command version is outdated.
    leads_outdated_log: Rc<Notify>,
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
    pub(crate) fn start_groups(self: &Rc<Self>, workers: Workers, dialing: DialOptions) {
        let peers = PeerConnections::new(workers, self.tasks.clone(), dialing);
        let _ = self.peers.set(RefCell::new(peers));

        tokio::task::spawn_local(version::upgrade_log_versions(
            Rc::downgrade(self),
            self.leads_outdated_log.clone(),
        ));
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
            // The writes of all groups are combined into one job for each write-ahead log.
            let mut jobs: Vec<WriteJob> = self.wal_writers.iter().map(|_| Vec::new()).collect();

            self.mark_expired_timers(now);
            let expired = self.open_requests.borrow_mut().expire(now);
            self.fail_unanswered_requests(expired);
            let next_ping_at = self.send_due_pings(now);

            let mut groups = self.hosted.borrow_mut();
            for group_index in self.dirty_groups.take() {
                let hosted = &mut groups[group_index];
                let job = &mut jobs[hosted.wal_index];
                self.process_group(group_index, hosted, now, job, &mut callbacks);
            }

            // Keep the node within its limits on memory and log size.
            self.trim_caches(&mut groups);
            let longest = self.budget.borrow_mut().longest_log();
            if let Some(group_index) = longest {
                self.shorten_log(group_index, &mut groups[group_index]);
            }
            drop(groups);

            self.outboxes.borrow_mut().flush();
            for (writer, job) in self.wal_writers.iter().zip(jobs) {
                if !job.is_empty() {
                    self.record_if_log_started();
                    writer.disk.submit(job);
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
            callbacks.into_iter().for_each(|callback| callback());
        }
    }

    /// Performs the pending work of one group, and updates its resource usage and its timer.
    fn process_group(
        self: &Rc<Self>,
        group_index: usize,
        hosted: &mut HostedGroup,
        now: Time,
        job: &mut WriteJob,
        callbacks: &mut Vec<Box<dyn FnOnce()>>,
    ) {
        hosted.is_dirty = false;
        hosted.group.advance(now);
        loop {
            let ready = hosted.group.take_ready(hosted.election_timeout * 2, now);
            if ready.is_empty() {
                break;
            }
            self.perform_ready(group_index, hosted, ready, job, callbacks);
        }

        self.budget
            .borrow_mut()
            .set_usage(group_index, hosted.resource_usage());

        // A later deadline keeps the old timer, which then just expires early.
        hosted.deadline = hosted.group.next_deadline();
        if hosted.deadline < hosted.timer {
            hosted.timer = hosted.deadline;
            self.timers
                .borrow_mut()
                .push(Reverse((hosted.timer, group_index)));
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

    /// Performs one round of a group's output. Its write is added to `job`, and the callers'
    /// callbacks to `callbacks`.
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

        // Read entries that are no longer in memory on the file thread.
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

    /// Logs a Raft event, and passes it on to the state machine or to the callers that wait for it.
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

            // The state machine is notified once it has applied the entry at `index`.
            Event::Leading { term, index } => hosted.leading_at = Some((term, index)),

            Event::Configuration {
                configuration,
                index,
            } => {
                tracing::info!(group = hosted.name, node = %self.id, index, %configuration, "configuration committed");
                self.watch.borrow_mut().schedule_refresh();
                // A joint configuration is temporary, so the state machine is not notified of it.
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

    /// Returns the groups whose leadership an operator has transferred from this node, each with
    /// the term of the chosen leader.
    pub fn chosen_terms(&self) -> Vec<(String, u64)> {
        let groups = self.hosted.borrow();
        let terms = groups.iter();
        terms
            .filter_map(|hosted| Some((hosted.name.clone(), hosted.chosen_term?)))
            .collect()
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
