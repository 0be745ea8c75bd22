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

use diwan_log::Event as LogEvent;
use diwan_log::provider::{Applier, EnvelopeWriter, ExternalLog};
use diwan_net::Workers;
use diwan_net::bolt::Responder;
use diwan_raft::{
    ChangeError, ClusterId, Config, Configuration, Event, PeerId, Raft, Role, Status, Time, Token,
};
use diwan_replica::{Budget, Group, GroupReady, Throttle, store};
use diwan_wal::{GroupId, OsFile, Reader};
use tokio::sync::{Notify, mpsc, watch};

use crate::address_filter;
use crate::admission::Admission;
use crate::cli::Witness;
use crate::clock::{self, NodeClock};
use crate::clock_exchange;
use crate::companion::{self, Companion, Shared};
use crate::dial::Dialing;
use crate::disk::{Disk, DiskEvent, Job};
use crate::entries::EntryReader;
use crate::error::StartError;
use crate::group::{Changed, Hosted};
use crate::integrity::{FailedRepairs, TailMarker};
use crate::metrics::{DiskCounts, GroupMetrics, NodeMetrics};
use crate::peers::Peers;
use crate::retention::Snapshots;
use crate::service::Services;
use crate::snapshot;
use crate::start::{Seed, group_id, random};
use crate::traffic::{OpenRequests, Outboxes};
use crate::version;
use crate::watch::Watch;
pub(crate) use cluster::without_cluster;
pub(crate) use first_leader::CONFIRM_LEADER;
pub(crate) use messages::{Reply, Respond, respond};

/// Time per hosted group that a starting node waits for a leader before it sends pre-votes.
const START_TIMEOUT: Duration = Duration::from_micros(400);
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
    hosted: RefCell<Vec<Hosted>>,
    names: HashMap<String, usize>,
    wal_ids: HashMap<GroupId, usize>,
    /// Indexes of the groups with pending work.
    dirty: RefCell<Vec<usize>>,
    /// Timer heap of the groups. Each group has at most one valid entry, which may expire early.
    timers: RefCell<BinaryHeap<Reverse<(Time, usize)>>>,
    pub(crate) watch: RefCell<Watch>,
    budget: RefCell<Budget>,
    /// Write-ahead logs. The second one, if present, is for groups that retain their entries.
    lanes: Vec<Lane>,
    /// Thread for short blocking work, such as reading snapshot chunks and log entries.
    pub(crate) files: Worker,
    /// Thread for writing and loading whole snapshots.
    pub(crate) snapshots: Worker,
    peers: OnceCell<RefCell<Peers>>,
    responders: RefCell<HashMap<Token, Reply>>,
    outboxes: RefCell<Outboxes>,
    open: RefCell<OpenRequests>,
    parked: RefCell<HashMap<u64, Responder>>,
    pub(crate) services: RefCell<Services>,
    /// Audit callback for changes that operators request on the node port.
    pub(crate) witness: RefCell<Option<Witness>>,
    pub(crate) guests: RefCell<HashMap<String, Rc<dyn ExternalLog>>>,
    next_token: Cell<u64>,
    wake: Notify,
    tasks: mpsc::UnboundedSender<Task>,
    /// Snapshots offered to other members, by reader ID.
    pub(crate) readers: RefCell<HashMap<i64, Pulled>>,
    pub(crate) next_reader: Cell<i64>,
    /// Rate limiter for snapshots served to other members. `pulled` limits this node's own fetches.
    pub(crate) served: RefCell<Throttle>,
    pub(crate) pulled: RefCell<Throttle>,
    pub(crate) failed_repairs: FailedRepairs,
    /// Whether a snapshot is verified, and replaced if necessary, when a member downloads it.
    pub(crate) repairs_snapshots: bool,
    pub(crate) companion: Option<Companion>,
    /// The main node, if this is a companion.
    pub(crate) main: Option<mpsc::UnboundedSender<Task>>,
    pub(crate) shared: Arc<Shared>,
    /// Reason for a fatal failure. Dropped last, which signals that the node has shut down.
    failed: watch::Sender<Option<String>>,
    /// Whether the event loop has been asked to stop.
    stopped: Cell<bool>,
    pub(crate) counts: Counts,
    pub(crate) admission: Admission,
}

/// A write-ahead log with its disk thread.
struct Lane {
    disk: Disk,
    reader: Reader<OsFile>,
    counts: DiskCounts,
}

/// A snapshot that another member is fetching.
pub(crate) struct Pulled {
    pub(crate) group: usize,
    pub(crate) path: PathBuf,
    pub(crate) index: u64,
    pub(crate) used: Instant,
}

/// Counters of a node.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) malformed: Cell<u64>,
    pub(crate) damaged_entries: Cell<u64>,
    pub(crate) unknown_groups: Cell<u64>,
    pub(crate) refused_steps: Cell<u64>,
    pub(crate) cache_trims: Cell<u64>,
    pub(crate) snapshots_damaged: Cell<u64>,
    pub(crate) pieces_delayed: Cell<u64>,
}

/// Increments a counter.
pub(crate) fn count(counter: &Cell<u64>) {
    counter.set(counter.get() + 1);
}

impl Node {
    pub(crate) fn new(seed: Seed) -> Result<Rc<Self>, StartError> {
        let Seed {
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
        let start_timeout = START_TIMEOUT * u32::try_from(groups.len()).unwrap_or(u32::MAX);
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
                let refused = |error: std::io::Error| match error.kind() {
                    std::io::ErrorKind::Unsupported => StartError::Version {
                        group: group.name.clone(),
                        why: error.to_string(),
                    },
                    _ => StartError::Snapshot {
                        path: snapshot::path_of(&path, meta.last.index),
                        what: error.to_string(),
                    },
                };
                snapshot::restore(&path, meta.last.index, &mut machine).map_err(refused)?;
                machine.event(&LogEvent::Restored {
                    index: meta.last.index,
                });
            }
            names.insert(group.name.clone(), hosted.len());
            wal_ids.insert(group_id(&group.name), hosted.len());
            hosted.push(Hosted {
                wal_id: group_id(&group.name),
                lane: usize::from(group.keeps_entries && main.is_none()),
                group: Group::new(Raft::new(config, start, now)),
                scribe: EnvelopeWriter::new(group.plain),
                machine,
                election_timeout: group.election_timeout,
                entry_checksums: group.entry_checksums,
                after_reset: group.after_reset,
                dirty: true,
                deadline: Time::NEVER,
                timer: Time::NEVER,
                next_ticket: 0,
                proposals: HashMap::new(),
                refused: (0, 0),
                reads: HashMap::new(),
                changes: Vec::new(),
                leading_at: None,
                snapshots: Snapshots {
                    newest_bytes: newest
                        .as_ref()
                        .map_or(0, |meta| snapshot::bytes_of(&path, meta.last.index)),
                    directory: path,
                    newest,
                    older,
                    keeps_entries: group.keeps_entries,
                    busy: false,
                    loading: false,
                    taken: 0,
                    fetched_bytes: 0,
                    log_bytes: 0,
                    log_bytes_max: group.snapshot_log_bytes,
                    keep_entries: group.snapshot_keep_entries,
                    has_files: group.snapshot_files,
                    waiting: Vec::new(),
                    copies: 0,
                    damaged: BTreeSet::new(),
                    truncation_requested: 0,
                },
                name: group.name,
            });
        }
        let thread = |what: &str| {
            let what = what.to_owned();
            move |error| StartError::Io { what, error }
        };
        let mut lanes = Vec::new();
        for (lane, wal) in wals.into_iter().enumerate() {
            let (reader, counts) = (wal.reader(), DiskCounts::new(wal.stats()));
            let tell = tasks.clone();
            let directories = shared.directory().wal_directories();
            let marker = TailMarker::read(&directories[lane + usize::from(main.is_some())]);
            let disk = Disk::start(wal, marker, options.wal.segment_bytes, move |event| {
                let event = move |node: &Rc<Self>| node.disk_event(lane, event);
                let _ = tell.send(Box::new(event));
            });
            lanes.push(Lane {
                disk: disk.map_err(thread("cannot start the disk thread"))?,
                reader,
                counts,
            });
        }
        let files = worker("diwan-files").map_err(thread("cannot start the file I/O thread"))?;
        let snapshots =
            worker("diwan-snapshots").map_err(thread("cannot start the snapshot thread"))?;
        let first_reader = i64::try_from(options.seed >> 2).unwrap_or(1);
        let node = Rc::new(Self {
            id: options.id,
            clock: options.clock,
            shared,
            companion,
            main,
            hosted: RefCell::new(hosted),
            dirty: RefCell::new((0..names.len()).collect()),
            timers: RefCell::default(),
            watch: RefCell::new(Watch::new(timeout, options.seed)),
            budget: RefCell::new(Budget::new(options.limits, names.len())),
            names,
            wal_ids,
            lanes,
            files,
            snapshots,
            peers: OnceCell::new(),
            responders: RefCell::new(HashMap::new()),
            outboxes: RefCell::default(),
            open: RefCell::default(),
            parked: RefCell::new(HashMap::new()),
            services: RefCell::default(),
            witness: RefCell::default(),
            guests: RefCell::default(),
            next_token: Cell::new(options.seed >> 1),
            wake: Notify::new(),
            tasks,
            readers: RefCell::new(HashMap::new()),
            next_reader: Cell::new(first_reader),
            failed_repairs: FailedRepairs::default(),
            repairs_snapshots: options.snapshot_repair_timeout.is_some(),
            served: RefCell::new(Throttle::new(options.snapshot_bytes_per_second, now)),
            pulled: RefCell::new(Throttle::new(options.snapshot_bytes_per_second, now)),
            failed,
            stopped: Cell::new(false),
            counts: Counts::default(),
            admission: Admission::new(options.token, jraft).with_filter(options.members_only),
        });
        node.note_log();
        Ok(node)
    }

    pub(crate) fn begin(self: &Rc<Self>, workers: Workers, dialing: Dialing) {
        let peers = Peers::new(workers, self.tasks.clone(), dialing);
        let _ = self.peers.set(RefCell::new(peers));
        tokio::task::spawn_local(version::raise_all(Rc::downgrade(self)));
        if let Some(filter) = self.admission.filter.clone() {
            tokio::task::spawn_local(address_filter::run(Rc::downgrade(self), filter));
        }
        if self.main.is_some() {
            tokio::task::spawn_local(companion::keep_publishing(Rc::downgrade(self)));
        } else if self.clock.with_guard(|_, _| ()).is_some() {
            self.update_clock_peers();
            tokio::task::spawn_local(clock_exchange::run(Rc::downgrade(self)));
        }
        self.wake.notify_one();
    }

    /// Stops the event loop. The files are closed and the directory is unlocked when the last
    /// reference is dropped.
    pub(crate) fn stop(&self) {
        self.stopped.set(true);
        self.wake.notify_one();
    }

    pub(crate) async fn run(self: Rc<Self>, mut todo: mpsc::UnboundedReceiver<Task>) {
        while !self.stopped.get() {
            let deadline = if self.peers.get().is_some() {
                self.turn()
            } else {
                Time::NEVER
            };
            let wait = deadline.since(clock::now()).min(Duration::from_secs(3600));
            tokio::select! {
                biased;
                task = todo.recv() => {
                    let Some(task) = task else { return };
                    task(&self);
                    while let Ok(task) = todo.try_recv() {
                        task(&self);
                    }
                }
                () = self.wake.notified() => {}
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Processes the groups' pending work until none is left. Returns the next timer deadline.
    fn turn(self: &Rc<Self>) -> Time {
        loop {
            let now = clock::now();
            let mut done: Vec<Box<dyn FnOnce()>> = Vec::new();
            let mut jobs: Vec<Job> = self.lanes.iter().map(|_| Vec::new()).collect();
            self.timers_ended(now);
            let expired = self.open.borrow_mut().expire(now);
            self.unanswered(expired);
            let next = self.watch_nodes(now);
            let mut all = self.hosted.borrow_mut();
            for place in self.dirty.take() {
                let hosted = &mut all[place];
                hosted.dirty = false;
                hosted.group.advance(now);
                loop {
                    let ready = hosted.group.ready(hosted.election_timeout * 2, now);
                    if ready.is_empty() {
                        break;
                    }
                    let job = &mut jobs[hosted.lane];
                    self.perform(place, hosted, ready, job, &mut done);
                }
                self.budget.borrow_mut().set(place, hosted.held());
                hosted.deadline = hosted.group.next_deadline();
                if hosted.deadline < hosted.timer {
                    hosted.timer = hosted.deadline;
                    self.timers
                        .borrow_mut()
                        .push(Reverse((hosted.timer, place)));
                }
            }
            self.trim_caches(&mut all);
            let longest = self.budget.borrow_mut().longest_log();
            if let Some(place) = longest {
                self.shorten_log(place, &mut all[place]);
            }
            drop(all);
            self.outboxes.borrow_mut().flush();
            for (lane, job) in self.lanes.iter().zip(jobs) {
                if !job.is_empty() {
                    self.note_log();
                    lane.disk.write(job);
                }
            }
            // Run the callbacks now that no group is borrowed, because they may submit new
            // requests.
            if done.is_empty() {
                let timers = self.timers.borrow();
                let timer = timers
                    .peek()
                    .map_or(Time::NEVER, |Reverse((timer, _))| *timer);
                return next.min(timer).min(self.open.borrow().next_deadline());
            }
            done.into_iter().for_each(|done| done());
        }
    }

    /// Trims the largest entry caches if the total exceeds the node's limit.
    fn trim_caches(&self, all: &mut [Hosted]) {
        let mut budget = self.budget.borrow_mut();
        let Some((bytes_max, places)) = budget.too_large() else {
            return;
        };
        count(&self.counts.cache_trims);
        for place in places {
            all[place].group.raft_mut().trim_cache(bytes_max);
            budget.set(place, all[place].held());
        }
    }

    /// Marks the groups whose timers have expired as having pending work.
    fn timers_ended(&self, now: Time) {
        let (mut timers, mut all) = (self.timers.borrow_mut(), self.hosted.borrow_mut());
        while let Some(&Reverse((timer, place))) = timers.peek().filter(|timer| timer.0.0 <= now) {
            timers.pop();
            let hosted = &mut all[place];
            if timer != hosted.timer {
                // This entry was superseded by an earlier deadline.
                continue;
            }
            hosted.timer = Time::NEVER;
            if now >= hosted.deadline {
                self.mark(place, hosted);
            } else if hosted.deadline < Time::NEVER {
                hosted.timer = hosted.deadline;
                timers.push(Reverse((hosted.timer, place)));
            }
        }
    }

    fn mark(&self, place: usize, hosted: &mut Hosted) {
        if !std::mem::replace(&mut hosted.dirty, true) {
            self.dirty.borrow_mut().push(place);
        }
    }

    fn perform(
        self: &Rc<Self>,
        place: usize,
        hosted: &mut Hosted,
        ready: GroupReady,
        job: &mut Job,
        done: &mut Vec<Box<dyn FnOnce()>>,
    ) {
        if let Some(write) = ready.write {
            job.push((hosted.wal_id, write));
        }
        for message in ready.messages {
            self.send(place, hosted, message);
        }
        for event in ready.events {
            self.event(hosted, event, done);
        }
        self.apply(place, hosted, ready.apply, done);
        self.ended(hosted, ready.outcomes, ready.reads, done);
        for wanted in ready.read_back {
            let (reader, wal_id) = (self.lanes[hosted.lane].reader.clone(), hosted.wal_id);
            self.on(
                &self.files,
                move || {
                    store::read_back(
                        &reader,
                        wal_id,
                        wanted.low,
                        wanted.high,
                        wanted.bytes_max as u64,
                    )
                    .map(|entries| (wanted.purpose, entries))
                },
                move |node, result| match result {
                    Ok((purpose, entries)) => node.with_group(place, |hosted| {
                        hosted.group.raft_mut().entries_read(&purpose, entries)
                    }),
                    Err(error) => node.fail(format!(
                        "cannot read entries from the write-ahead log: {error}"
                    )),
                },
            );
        }
        for peer in ready.offers {
            self.offer(place, hosted, &peer);
        }
        if let Some(fetch) = ready.fetch {
            tokio::task::spawn_local(self.clone().fetch(place, fetch));
        }
    }

    fn event(&self, hosted: &mut Hosted, event: Event, done: &mut Vec<Box<dyn FnOnce()>>) {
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
                    if let Some(epoch) = hosted.scribe.end() {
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
                self.watch.borrow_mut().members_changed();
                if !configuration.is_joint() {
                    let names = |peers: &[PeerId]| peers.iter().map(PeerId::to_string).collect();
                    let (voters, learners) =
                        (names(&configuration.peers), names(&configuration.learners));
                    hosted
                        .machine
                        .event(&LogEvent::Members { voters, learners });
                }
            }
            Event::ChangeEnded(result) => {
                tracing::info!(group = hosted.name, node = %self.id, ?result, "membership change finished");
                for changed in hosted.changes.drain(..) {
                    let result = result.clone();
                    done.push(Box::new(move || changed(result)));
                }
            }
            Event::TransferFailed(to) => {
                tracing::warn!(group = hosted.name, node = %self.id, %to, "leadership transfer timed out");
            }
        }
    }

    pub(crate) fn with_group<T>(&self, place: usize, act: impl FnOnce(&mut Hosted) -> T) -> T {
        let hosted = &mut self.hosted.borrow_mut()[place];
        self.mark(place, hosted);
        self.wake.notify_one();
        if hosted.group.raft().is_quiesced() {
            // A quiescent group has no timers, so its clock is stale.
            hosted.group.advance(clock::now());
        }
        act(hosted)
    }

    pub(crate) fn group_count(&self) -> usize {
        self.names.len()
    }

    pub(crate) fn each_group(&self, look: impl FnMut(&Hosted)) {
        self.hosted.borrow().iter().for_each(look);
    }

    /// Returns the index of a group on this node.
    pub(crate) fn place_of(&self, group: &str) -> Option<usize> {
        self.names.get(group).copied()
    }

    /// Runs `work` on a blocking thread, then passes its result to `then` on the node's thread.
    pub(crate) fn on<T: Send + 'static>(
        &self,
        worker: &Worker,
        work: impl FnOnce() -> T + Send + 'static,
        then: impl FnOnce(&Rc<Self>, T) + Send + 'static,
    ) {
        let tasks = self.tasks.clone();
        let _ = worker.send(Box::new(move || {
            let result = work();
            let _ = tasks.send(Box::new(move |node: &Rc<Self>| then(node, result)));
        }));
    }

    fn disk_event(&self, lane: usize, event: DiskEvent) {
        match event {
            DiskEvent::Durable {
                flushed,
                synced,
                wal,
            } => {
                self.lanes[lane].counts.add(synced.as_ref(), wal);
                for (wal_id, sequence) in flushed.hard_states {
                    self.with_wal_id(wal_id, |raft| raft.hard_state_persisted(sequence));
                }
                for (wal_id, sequence) in flushed.groups {
                    self.with_wal_id(wal_id, |raft| raft.persisted(sequence));
                }
            }
            DiskEvent::Full(full) => {
                if full {
                    tracing::error!(node = %self.id, "the disk is full; writes are rejected until space is freed")
                } else {
                    tracing::info!(node = %self.id, "the disk has free space again")
                }
                for place in 0..self.names.len() {
                    self.with_group(place, |hosted| {
                        if hosted.lane == lane {
                            hosted.group.raft_mut().disk_full(full);
                        }
                    });
                }
            }
            DiskEvent::Failed(error) => self.fail(error.to_string()),
        }
    }

    fn with_wal_id(&self, wal_id: GroupId, act: impl FnOnce(&mut Raft)) {
        if let Some(&place) = self.wal_ids.get(&wal_id) {
            self.with_group(place, |hosted| act(hosted.group.raft_mut()));
        }
    }

    /// Marks the node as failed after an unrecoverable error and drops all pending responses. The
    /// reason is reported through [`crate::NodeHandle::failed`], and the caller of that method must
    /// stop the node.
    pub fn fail(&self, why: String) {
        tracing::error!(node = %self.id, why, "this node has failed");
        self.responders.borrow_mut().clear();
        let first = self.failed.send_if_modified(|failed| {
            let first = failed.is_none();
            failed.get_or_insert(why.clone());
            first
        });
        if first {
            // Notify the state machines later, because the caller may have borrowed a group.
            let companion = self.companion.as_ref().map(|it| &it.tasks);
            for thread in [&self.tasks].into_iter().chain(companion).chain(&self.main) {
                let why = why.clone();
                let _ = thread.send(Box::new(move |node: &Rc<Self>| {
                    node.responders.borrow_mut().clear();
                    for hosted in node.hosted.borrow_mut().iter_mut() {
                        hosted.machine.event(&LogEvent::Failed { why: why.clone() });
                    }
                }));
            }
        }
    }

    /// Hands over leadership of all groups. Returns the groups that are expected to elect a new
    /// leader.
    pub(crate) fn hand_over_all(&self) -> Vec<usize> {
        let mut handed_over = Vec::new();
        for place in 0..self.names.len() {
            self.with_group(place, |hosted| {
                let raft = hosted.group.raft_mut();
                let others = raft.configuration().peers.iter().any(|it| *it != self.id);
                if raft.role() == Role::Leader && others {
                    handed_over.push(place);
                }
                raft.hand_over();
            });
        }
        handed_over
    }

    /// Returns the subset of `groups` that has no known leader.
    pub(crate) fn leaderless(&self, mut groups: Vec<usize>) -> Vec<usize> {
        let all = self.hosted.borrow();
        groups.retain(|&place| all[place].group.raft().leader().is_none());
        groups
    }

    /// Starts a membership change in a group of which this node is the leader.
    pub(crate) fn change(&self, place: usize, target: Configuration, done: Changed) {
        let refused = self.with_group(place, |hosted| {
            match hosted.group.raft_mut().change_members(target) {
                Ok(()) => {
                    hosted.changes.push(done);
                    None
                }
                Err(error) => Some((done, error)),
            }
        });
        self.publish_members();
        if let Some((done, error)) = refused {
            done(Err(error));
        }
    }

    /// Returns the Raft status of a group, or `None` if this node does not host it.
    pub fn status(&self, group: &str) -> Option<Status> {
        let place = self.place_of(group)?;
        Some(self.hosted.borrow()[place].group.raft().status())
    }

    /// Returns whether the disk that holds a group's log is full.
    pub(crate) fn is_disk_full(&self, group: &str) -> bool {
        let place = self.place_of(group);
        place.is_some_and(|place| self.hosted.borrow()[place].group.raft().is_disk_full())
    }

    /// Returns this node's ID.
    pub fn id(&self) -> &PeerId {
        &self.id
    }

    /// Returns the metrics of the node and its groups.
    pub fn metrics(&self) -> NodeMetrics {
        let (hosted, now) = (self.hosted.borrow(), self.clock.both());
        let mut groups: Vec<GroupMetrics> = hosted.iter().map(|it| it.metrics(now)).collect();
        groups.sort_by(|one, other| one.name.cmp(&other.name));
        NodeMetrics {
            id: self.id.clone(),
            groups,
            disk: self.lanes[0].counts.state(),
            entries_disk: self.lanes.get(1).map(|lane| lane.counts.state()),
            batches_sent: self.outboxes.borrow().sent,
            malformed: self.counts.malformed.get(),
            damaged_entries: self.counts.damaged_entries.get(),
            unknown_groups: self.counts.unknown_groups.get(),
            refused_steps: self.counts.refused_steps.get(),
            address_rejected: self.admission.address_rejected.get(),
            untokened: self.admission.untokened.get(),
            hellos_refused: self.admission.hellos_refused.get(),
            hellos_failed: self.admission.hellos_failed.get(),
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
        let hosted = &self.hosted.borrow()[self.place_of(group)?];
        let keeps = hosted.snapshots.keeps_entries;
        let reader = self.lanes[hosted.lane].reader.clone();
        keeps.then(|| {
            EntryReader::new(
                reader,
                hosted.wal_id,
                &hosted.snapshots.directory,
                &self.shared,
            )
        })
    }

    /// Returns a reader for the write-ahead log that stores a group's entries.
    pub(crate) fn reader_of(&self, place: usize) -> Reader<OsFile> {
        let lane = self.hosted.borrow()[place].lane;
        self.lanes[lane].reader.clone()
    }

    /// Returns a reader for each write-ahead log of this thread.
    pub(crate) fn wal_readers(&self) -> Vec<Reader<OsFile>> {
        self.lanes.iter().map(|lane| lane.reader.clone()).collect()
    }

    /// Returns the sorted names of the groups on this node.
    pub fn groups(&self) -> Vec<String> {
        let mut names: Vec<String> = self.names.keys().cloned().collect();
        names.sort();
        names
    }

    /// Starts transferring leadership of a group to `to`.
    ///
    /// # Errors
    ///
    /// Fails if this node is not the leader, `to` is not a voter, or another change is in progress.
    pub fn transfer(&self, group: &str, to: &PeerId) -> Result<(), ChangeError> {
        let place = self.place_of(group).ok_or(ChangeError::NotLeader)?;
        self.with_group(place, |hosted| hosted.group.raft_mut().transfer_leader(to))
    }
}

/// Spawns a thread for blocking work. It exits when the returned sender is dropped.
fn worker(name: &str) -> std::io::Result<Worker> {
    let (worker, todo) = std_mpsc::channel::<Box<dyn FnOnce() + Send>>();
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || todo.into_iter().for_each(|task| task()))?;
    Ok(worker)
}

fn leader_name(group: &Group) -> Option<String> {
    group.raft().leader().map(PeerId::to_string)
}
