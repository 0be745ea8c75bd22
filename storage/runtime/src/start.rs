//! Node startup.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, mpsc as std_mpsc};
use std::time::{Duration, Instant};

use diwan_core_net::bolt::{Bolt, Handler, HandlerFactory, SessionOptions};
use diwan_core_net::{Server, ServerOptions};
use diwan_storage_raft::{Configuration, PeerId, SnapshotMeta, Start};
use diwan_storage_replica::hello::ClusterToken;
use diwan_storage_replica::store;
use diwan_storage_wal::{GroupId, OsDirectory, Recovery, Wal};
use diwan_wire_hash::fnv1a;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use crate::admission::JraftAddress;
use crate::clock::NodeClock;
use crate::companion::{Companion, SharedState, StartingCompanion};
use crate::dial::{DialOptions, NodeTls};
use crate::directory::DataDirectory;
use crate::error::StartError;
use crate::group::GroupOptions;
use crate::handle::NodeHandle;
use crate::handler::{AppHandler, NodeHandler};
use crate::integrity::{self, DamageList, StoredGroup, TailMarker};
use crate::node::{Node, Task};
use crate::{clock_exchange, peers, snapshot};

/// Maximum time to wait for the node's own host name to resolve. DNS records may appear only after
/// a host has started.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Settings of a node.
#[derive(Clone)]
pub struct NodeOptions {
    /// ID of the node. It is also the listen address unless `listen` is set.
    pub id: PeerId,
    /// Data directory for the log and the snapshots.
    pub data: PathBuf,
    /// Address to listen on, if it differs from the one in `id`.
    pub listen: Option<SocketAddr>,
    /// Connection limits. The server always uses one worker thread.
    pub server: ServerOptions,
    /// Settings of the write-ahead log.
    pub wal: diwan_storage_wal::Options,
    /// Token that members must authenticate with. Without one, any peer may act as a member. See
    /// also [`GroupOptions::jraft`].
    pub token: Option<ClusterToken>,
    /// Without a token, serves only loopback, the members' addresses and [`GroupOptions::jraft`].
    /// Requests for [`NodeOptions::app`] are not restricted.
    pub members_only: bool,
    /// TLS settings for all connections. They override `server.tls`.
    pub tls: Option<NodeTls>,
    /// Rate limit for snapshot transfers, applied separately to sending and fetching. `None` means
    /// unlimited.
    pub snapshot_bytes_per_second: Option<u64>,
    /// Time for which a starting node tries to download a replacement for a corrupt or missing
    /// snapshot. With `None`, such a snapshot fails the start. See also [`NodeHandle::start_scrub`].
    pub snapshot_repair_timeout: Option<Duration>,
    /// Memory limits for all groups of a thread together.
    pub limits: diwan_storage_replica::Limits,
    /// Runs the groups that [keep their entries](GroupOptions::keeps_entries) on a second thread,
    /// with their own outgoing connections and their own `limits`. A [`Node`] has only the groups of
    /// its thread, so use [`NodeHandle::of`] to reach a group.
    pub entries_thread: bool,
    /// Handler for application requests on the node port.
    pub app: Option<AppHandler>,
    /// Seed for timer jitter. It must differ between restarts.
    pub seed: u64,
    /// The wall clock for log entries. Only a [guarded](NodeClock::guarded) one is compared with the other nodes.
    pub clock: NodeClock,
}

impl NodeOptions {
    /// Returns the default options for a node.
    pub fn new(id: PeerId, data: PathBuf) -> Self {
        Self {
            id,
            data,
            listen: None,
            server: ServerOptions::default(),
            wal: diwan_storage_wal::Options {
                salt: random(),
                ..diwan_storage_wal::Options::default()
            },
            token: None,
            members_only: false,
            tls: None,
            snapshot_bytes_per_second: None,
            snapshot_repair_timeout: None,
            limits: diwan_storage_replica::Limits::default(),
            entries_thread: false,
            app: None,
            seed: random(),
            clock: NodeClock::default(),
        }
    }
}

/// Returns a number from the system's random source.
/// # Panics
/// Panics if the system has no random source.
#[expect(clippy::expect_used, reason = "a predictable fallback would be unsafe")]
pub fn random() -> u64 {
    let bytes = ring::rand::generate(&ring::rand::SystemRandom::new());
    u64::from_ne_bytes(bytes.expect("the system's random source failed").expose())
}

/// A group with the state that was recovered from the data directory.
pub(crate) struct RecoveredGroup {
    pub(crate) options: GroupOptions,
    pub(crate) start: Start,
    /// The directory of the group's snapshots.
    pub(crate) directory: PathBuf,
    /// The snapshots before the one in `start`, oldest first.
    pub(crate) older_snapshots: Vec<SnapshotMeta>,
}

/// An open write-ahead log, with what was found in it.
type OpenLog = (Wal<OsDirectory>, Recovery);

/// Resources from which a node is constructed on its own thread.
pub(crate) struct NodeResources {
    pub(crate) options: NodeOptions,
    pub(crate) shared: Arc<SharedState>,
    /// The main write-ahead log, and the one for groups that retain their entries, if any.
    pub(crate) wals: Vec<Wal<OsDirectory>>,
    pub(crate) groups: Vec<RecoveredGroup>,
    pub(crate) tasks: mpsc::UnboundedSender<Task>,
    pub(crate) failed: watch::Sender<Option<String>>,
    pub(crate) companion: Option<Companion>,
    /// Allowed JRaft addresses of the companion's groups.
    pub(crate) companion_jraft: Vec<JraftAddress>,
    /// The main node, if this is the seed of a companion.
    pub(crate) main: Option<mpsc::UnboundedSender<Task>>,
}

impl NodeResources {
    /// Moves the groups that keep their entries to a companion and starts it, if the options ask for
    /// that and other groups remain.
    fn split_off_companion(&mut self) -> Result<Option<StartingCompanion>, StartError> {
        let has_other_groups = self.groups.iter().any(|group| !group.options.keeps_entries);
        if !self.options.entries_thread || !has_other_groups || self.wals.len() < 2 {
            return Ok(None);
        }

        let groups = self
            .groups
            .extract_if(.., |group| group.options.keeps_entries);
        let (tasks, task_receiver) = mpsc::unbounded_channel();
        let resources = Self {
            options: NodeOptions {
                // The IDs of snapshot readers start at the seed, and must differ between the threads.
                seed: self.options.seed ^ (1 << 48),
                members_only: false,
                ..self.options.clone()
            },
            shared: self.shared.clone(),
            wals: self.wals.split_off(1),
            groups: groups.collect(),
            tasks,
            failed: self.failed.clone(),
            companion: None,
            companion_jraft: Vec::new(),
            main: Some(self.tasks.clone()),
        };

        let jraft = resources
            .groups
            .iter()
            .flat_map(|group| &group.options.jraft);
        self.companion_jraft.extend(jraft);
        self.companion = Some(Companion::new(&resources));
        StartingCompanion::spawn(resources, task_receiver).map(Some)
    }
}

/// Starts a node with its groups.
///
/// # Errors
///
/// Fails if the data cannot be opened, the address cannot be bound or a thread cannot be started.
/// Nothing keeps running after an error.
pub fn start(options: NodeOptions, groups: Vec<GroupOptions>) -> Result<NodeHandle, StartError> {
    check_distinct_ids(groups.iter().map(|group| group.name.as_str()), group_id)?;

    let mut directory = DataDirectory::lock(&options.data, &options.id.to_string())?;
    let keeps_entries = groups.iter().any(|group| group.keeps_entries);
    let logs = open_logs(&mut directory, options.wal, keeps_entries)?;

    let damage = DamageList::default();
    repair_snapshots(&options, &groups, &directory, &logs, &damage)?;
    let recovered_groups = recover_groups(&options, groups, &directory, &logs)?;
    warn_about_majority_bootstrap(&recovered_groups);

    clock_exchange::resume_hold(&options.clock, directory.path());
    let addr = match options.listen {
        Some(addr) => addr,
        None => resolve_own_address(&options.id)
            .map_err(io_error("cannot resolve this node's own address"))?,
    };

    let server_options = node_port_options(&options);
    let dialing = DialOptions {
        token: options.token.clone(),
        tls: options.tls.as_ref().and_then(NodeTls::for_dialing),
        jraft: recovered_groups
            .iter()
            .flat_map(|group| group.options.jraft.clone())
            .collect(),
        names_node: true,
    };

    let stored_groups = logs
        .iter()
        .flat_map(|(_, recovery)| recovery.groups.keys().copied())
        .collect();

    let (tasks, task_receiver) = mpsc::unbounded_channel();
    let (failed, failure) = watch::channel(None);
    let wal_directories = Arc::new(directory.wal_directories());
    let mut resources = NodeResources {
        options,
        shared: SharedState::new(directory, damage.clone()),
        wals: logs.into_iter().map(|(wal, _)| wal).collect(),
        groups: recovered_groups,
        tasks: tasks.clone(),
        failed,
        companion: None,
        companion_jraft: Vec::new(),
        main: None,
    };

    let starting_companion = resources.split_off_companion()?;
    let companion = resources.companion.clone();
    let server = start_node_thread(addr, server_options, resources, task_receiver)?;

    let workers = server.workers().clone();
    let handle = NodeHandle {
        tasks,
        companion,
        server: Arc::new(Mutex::new(Some(server))),
        failed: failure,
        stored_groups,
        damage,
        wal_directories,
    };

    // The groups start only now that the node's port is open.
    if let Some(starting_companion) = starting_companion
        && let Err(error) = starting_companion.start_groups(dialing.clone())
    {
        handle.run(|node| node.stop());
        return Err(error);
    }
    handle.run(move |node| node.start_groups(workers, dialing));
    Ok(handle)
}

/// Returns a function that describes an I/O error as a failure of `what`.
pub(crate) fn io_error(what: &str) -> impl FnOnce(io::Error) -> StartError + use<> {
    let what = what.to_owned();
    move |error| StartError::Io { what, error }
}

/// Opens the main write-ahead log. If a group keeps its entries, the result has their log second.
fn open_logs(
    directory: &mut DataDirectory,
    wal: diwan_storage_wal::Options,
    keeps_entries: bool,
) -> Result<Vec<OpenLog>, StartError> {
    let path = directory.path().join("wal");
    let entries = keeps_entries
        .then(|| directory.entries_directory())
        .transpose()?;

    // Recovery reads whole files, so open both logs concurrently.
    let logs = std::thread::scope(|scope| {
        let entries = entries.map(|path| scope.spawn(move || open_wal(path, wal)));
        let mut logs = vec![open_wal(path, wal)?];
        if let Some(entries) = entries {
            let thread_exited = |_| {
                io_error("the log recovery thread")(std::io::Error::other("exited unexpectedly"))
            };
            let (mut wal, recovery) = entries.join().map_err(thread_exited)??;
            wal.delete_free_segments();
            logs.push((wal, recovery));
        }
        Ok::<_, StartError>(logs)
    })?;

    directory.mark_log_created()?;
    if keeps_entries {
        directory.mark_entries_created()?;
    }
    Ok(logs)
}

/// Returns the directory of a group's snapshots.
pub(crate) fn group_directory(directory: &DataDirectory, group: &str) -> PathBuf {
    directory
        .path()
        .join("groups")
        .join(group_directory_name(group))
}

/// Replaces damaged snapshots with those of other members, before the groups load them.
fn repair_snapshots(
    options: &NodeOptions,
    groups: &[GroupOptions],
    directory: &DataDirectory,
    logs: &[OpenLog],
    damage: &DamageList,
) -> Result<(), StartError> {
    let stored_groups = Vec::from_iter(groups.iter().map(|group| {
        let (wal, recovery) = &logs[usize::from(group.keeps_entries)];
        StoredGroup {
            options: group,
            cluster_suffix: directory.cluster().unwrap_or_default(),
            directory: group_directory(directory, &group.name),
            reader: wal.reader(),
            recovery,
        }
    }));
    integrity::repair_snapshots(options, &stored_groups, damage)
}

/// Recovers the groups in order, so that each can take its first members from an earlier one.
fn recover_groups(
    options: &NodeOptions,
    groups: Vec<GroupOptions>,
    directory: &DataDirectory,
    logs: &[OpenLog],
) -> Result<Vec<RecoveredGroup>, StartError> {
    let mut recovered_groups: Vec<RecoveredGroup> = Vec::new();
    for mut group in groups {
        let predecessor = recovered_groups
            .iter()
            .find(|predecessor| Some(&predecessor.options.name) == group.begins_as.as_ref());
        let members = predecessor.and_then(|predecessor| predecessor.start.members());
        if let Some(members) = members.filter(|_| !group.initial.is_empty()) {
            group.initial = Configuration::of(members.peers.clone());
            group.begins_with_all = true;
        }

        let log = &logs[usize::from(group.keeps_entries)];
        recovered_groups.push(recover_group(options, group, directory, log)?);
    }
    Ok(recovered_groups)
}

/// Reads a group's snapshots, and builds its Raft state from the newest one and the log.
fn recover_group(
    options: &NodeOptions,
    group: GroupOptions,
    directory: &DataDirectory,
    (wal, recovery): &OpenLog,
) -> Result<RecoveredGroup, StartError> {
    let path = group_directory(directory, &group.name);
    let mut older = snapshot::recover_snapshots(&path, group.keeps_entries)?;
    let newest = older.pop();
    let wal_id = group_id(&group.name);

    let start = store::build_start_state(&wal.reader(), wal_id, &recovery.groups, newest).map_err(
        |error| StartError::Store {
            group: group.name.clone(),
            error,
        },
    )?;

    // Ignore snapshots from before the start of the log, because a member could not catch up
    // from them. The next snapshot deletes their files.
    older.retain(|meta| meta.last.index >= start.log.compacted.index);
    // Members catch up from the snapshot at the start of the log. A later one would make them
    // skip entries that the state refers to.
    if group.keeps_entries && options.snapshot_repair_timeout.is_some() {
        integrity::add_missing_base(&start, &mut older);
    } else if group.keeps_entries {
        snapshot::check_complete(&path, start.log.compacted.index)?;
    }

    Ok(RecoveredGroup {
        options: group,
        start,
        directory: path,
        older_snapshots: older,
    })
}

/// Warns if an empty group could form a new cluster without a peer that still has the data.
fn warn_about_majority_bootstrap(groups: &[RecoveredGroup]) {
    let bootstraps_with_majority = |RecoveredGroup { options, start, .. }: &RecoveredGroup| {
        start.members().is_none() && options.initial.peers.len() > 2 && !options.begins_with_all
    };
    if groups.iter().any(bootstraps_with_majority) {
        tracing::warn!(
            "this node has no data and will bootstrap a new cluster with any majority of empty peers, even if another peer has data. Set raft.begin_with_all, or add nodes with --join"
        );
    }
}

/// Returns the options of the server on the node's port. Its only worker is the node's thread.
fn node_port_options(options: &NodeOptions) -> ServerOptions {
    let mut server_options = options.server.clone();
    server_options.workers = Some(1);
    if let Some(tls) = &options.tls {
        server_options.tls = Some(tls.listen.clone());
        if tls.accepts_plaintext {
            server_options.without_tls = diwan_core_net::WithoutTls::Serve;
        }
    }
    server_options
}

/// Starts the server at `addr`, and waits until its worker has created the node.
fn start_node_thread(
    addr: SocketAddr,
    server_options: ServerOptions,
    resources: NodeResources,
    task_receiver: mpsc::UnboundedReceiver<Task>,
) -> Result<Server, StartError> {
    // The node cannot move between threads, so the worker creates it together with its handler.
    let (started_sender, started_receiver) = std_mpsc::channel();
    let startup = Mutex::new(Some((resources, task_receiver, started_sender)));
    let factory: HandlerFactory = Arc::new(move || {
        let Some((resources, task_receiver, started_sender)) = startup.lock().take() else {
            // The factory is called only once, because there is one worker.
            return Rc::new(NodeHandler::ignoring_requests());
        };
        let app = resources.options.app.clone();
        match Node::new(resources) {
            Ok(node) => {
                tokio::task::spawn_local(node.clone().run(task_receiver));
                let _ = started_sender.send(Ok(()));
                Rc::new(NodeHandler::new(node, app)) as Rc<dyn Handler>
            }
            Err(error) => {
                let _ = started_sender.send(Err(error));
                Rc::new(NodeHandler::ignoring_requests())
            }
        }
    });

    let session = SessionOptions::default();
    let server = Server::start(addr, vec![Bolt::new(factory, session)], server_options)
        .map_err(io_error(&addr.to_string()))?;
    started_receiver.recv().map_err(|_| {
        io_error("the node's thread")(std::io::Error::other("exited unexpectedly"))
    })??;
    Ok(server)
}

/// Resolves this node's own name, retrying for a limited time.
fn resolve_own_address(node: &PeerId) -> io::Result<SocketAddr> {
    let started = Instant::now();
    let mut is_first_failure = true;

    loop {
        let error = match peers::resolve_blocking(node) {
            Err(error) if started.elapsed() < RESOLVE_TIMEOUT => error,
            resolved => return resolved.map(|addrs| addrs[0]),
        };
        if std::mem::take(&mut is_first_failure) {
            tracing::warn!(%node, %error, within = ?RESOLVE_TIMEOUT, "this node's host name does not resolve yet; retrying");
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}

fn open_wal(
    path: PathBuf,
    options: diwan_storage_wal::Options,
) -> Result<(Wal<OsDirectory>, Recovery), StartError> {
    let marker = TailMarker::read(&path);
    let directory = OsDirectory::open(path).map_err(|error| StartError::Io {
        what: "cannot open the write-ahead log directory".to_owned(),
        error,
    })?;

    marker.check(&directory)?;
    let (wal, recovery) = Wal::open(directory, options)?;

    if recovery.headers_damaged > 0 {
        tracing::warn!(
            files = recovery.headers_damaged,
            "repaired a corrupt or outdated header in the write-ahead log"
        );
    }
    if let Some(torn) = &recovery.torn {
        tracing::info!(
            file = torn.file,
            bytes = torn.bytes,
            "discarded writes that were not synced before the node stopped"
        );
    }

    Ok((wal, recovery))
}

/// Derives a group's ID in the write-ahead log from its name with FNV-1a, so that no mapping needs
/// to be stored.
pub(crate) fn group_id(name: &str) -> GroupId {
    GroupId(fnv1a(name.bytes()))
}

/// Checks that all group names map to distinct IDs.
fn check_distinct_ids<'a>(
    names: impl Iterator<Item = &'a str>,
    id_of: impl Fn(&str) -> GroupId,
) -> Result<(), StartError> {
    let mut names_by_id = HashMap::new();
    for name in names {
        let id = id_of(name);
        if let Some(first) = names_by_id.insert(id, name) {
            return Err(StartError::GroupIds {
                first: first.to_owned(),
                second: name.to_owned(),
                id: id.0,
            });
        }
    }
    Ok(())
}

/// Percent-encodes a group name for use as a directory name.
pub(crate) fn group_directory_name(group: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    group
        .bytes()
        .map(|byte| {
            if is_plain(byte) {
                char::from(byte).to_string()
            } else {
                format!("%{byte:02x}")
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_with_the_same_id_are_rejected_and_named() {
        let names = ["orders", "stock", "users"];
        check_distinct_ids(names.into_iter(), group_id).unwrap();

        let by_length = |name: &str| GroupId(name.len() as u64);
        let error = check_distinct_ids(names.into_iter(), by_length).unwrap_err();
        assert_eq!(
            error.to_string(),
            "groups `stock` and `users` have the same ID 0000000000000005 in the write-ahead log; rename one of them"
        );

        assert!(matches!(
            check_distinct_ids(["a", "b", "a"].into_iter(), group_id),
            Err(StartError::GroupIds { first, second, .. }) if (first.as_str(), second.as_str()) == ("a", "a")
        ));
    }

    /// Group IDs are 64-bit FNV-1a hashes. They are stored on disk and must never change.
    #[test]
    fn group_id_is_a_stable_fnv1a_hash() {
        assert_eq!(group_id("").0, 0xcbf2_9ce4_8422_2325);
        assert_eq!(group_id("foobar").0, 0x8594_4171_f739_67e8);
    }
}
