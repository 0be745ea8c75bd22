//! Node startup.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError, mpsc as std_mpsc};
use std::time::{Duration, Instant};

use diwan_net::bolt::{Bolt, Handler, HandlerFactory, SessionOptions};
use diwan_net::{Server, ServerOptions};
use diwan_raft::{Configuration, PeerId, SnapshotMeta, Start};
use diwan_replica::hello::ClusterToken;
use diwan_replica::store;
use diwan_wal::{GroupId, OsDirectory, Recovery, Wal};
use tokio::sync::{mpsc, watch};

use crate::admission::JraftAddress;
use crate::clock::NodeClock;
use crate::companion::{Companion, Shared, Starting};
use crate::dial::{Dialing, NodeTls};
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
const NAMED_WITHIN: Duration = Duration::from_secs(30);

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
    pub wal: diwan_wal::Options,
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
    pub limits: diwan_replica::Limits,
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
            wal: diwan_wal::Options {
                salt: random(),
                ..diwan_wal::Options::default()
            },
            token: None,
            members_only: false,
            tls: None,
            snapshot_bytes_per_second: None,
            snapshot_repair_timeout: None,
            limits: diwan_replica::Limits::default(),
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

/// Resources from which a node is constructed on its own thread.
pub(crate) struct Seed {
    pub(crate) options: NodeOptions,
    pub(crate) shared: Arc<Shared>,
    /// The main write-ahead log, and the one for groups that retain their entries, if any.
    pub(crate) wals: Vec<Wal<OsDirectory>>,
    /// Options, recovered state, snapshot directory and earlier snapshots of each group.
    pub(crate) groups: Vec<(GroupOptions, Start, PathBuf, Vec<SnapshotMeta>)>,
    pub(crate) tasks: mpsc::UnboundedSender<Task>,
    pub(crate) failed: watch::Sender<Option<String>>,
    pub(crate) companion: Option<Companion>,
    /// Allowed JRaft addresses of the companion's groups.
    pub(crate) companion_jraft: Vec<JraftAddress>,
    /// The main node, if this is the seed of a companion.
    pub(crate) main: Option<mpsc::UnboundedSender<Task>>,
}

impl Seed {
    /// Moves the groups that keep their entries to a companion and starts it, if the options ask for
    /// that and other groups remain.
    fn split_off_companion(&mut self) -> Result<Option<Starting>, StartError> {
        let has_others = self.groups.iter().any(|(group, ..)| !group.keeps_entries);
        if !self.options.entries_thread || !has_others || self.wals.len() < 2 {
            return Ok(None);
        }
        let groups = self
            .groups
            .extract_if(.., |(group, ..)| group.keeps_entries);
        let (tasks, todo) = mpsc::unbounded_channel();
        let seed = Self {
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
        let jraft = seed.groups.iter().flat_map(|(group, ..)| &group.jraft);
        self.companion_jraft.extend(jraft);
        self.companion = Some(Companion::new(&seed));
        Starting::spawn(seed, todo).map(Some)
    }
}

/// Starts a node with its groups.
///
/// # Errors
///
/// Fails if the data cannot be opened, the address cannot be bound or a thread cannot be started.
/// Nothing keeps running after an error.
pub fn start(options: NodeOptions, groups: Vec<GroupOptions>) -> Result<NodeHandle, StartError> {
    tell_apart(groups.iter().map(|group| group.name.as_str()), group_id)?;
    let mut directory = DataDirectory::take(&options.data, &options.id.to_string())?;
    let io = |what: &str| {
        let what = what.to_owned();
        move |error| StartError::Io { what, error }
    };
    let (path, wal) = (directory.path().join("wal"), options.wal);
    let keeps_entries = groups.iter().any(|group| group.keeps_entries);
    let entries = keeps_entries.then(|| directory.entries()).transpose()?;
    // Recovery reads whole files, so open both logs concurrently.
    let logs = std::thread::scope(|scope| {
        let entries = entries.map(|path| scope.spawn(move || open_log(path, wal)));
        let mut logs = vec![open_log(path, wal)?];
        if let Some(entries) = entries {
            let ended =
                |_| io("the log recovery thread")(std::io::Error::other("exited unexpectedly"));
            let (mut wal, recovery) = entries.join().map_err(ended)??;
            wal.delete_free_segments();
            logs.push((wal, recovery));
        }
        Ok::<_, StartError>(logs)
    })?;
    directory.log_begun()?;
    if keeps_entries {
        directory.entries_begun()?;
    }
    let damage = DamageList::default();
    let stored_groups = Vec::from_iter(groups.iter().map(|group| {
        let (wal, recovery) = &logs[usize::from(group.keeps_entries)];
        StoredGroup {
            options: group,
            cluster_suffix: directory.cluster().unwrap_or_default(),
            directory: directory.path().join("groups").join(file_name(&group.name)),
            reader: wal.reader(),
            recovery,
        }
    }));
    integrity::repair_snapshots(&options, &stored_groups, &damage)?;
    let mut ready: Vec<(GroupOptions, Start, _, _)> = Vec::new();
    for mut group in groups {
        let elder = ready
            .iter()
            .find(|(elder, ..)| Some(&elder.name) == group.begins_as.as_ref());
        let members = elder.and_then(|(_, start, ..)| start.members());
        if let Some(members) = members.filter(|_| !group.initial.is_empty()) {
            group.initial = Configuration::of(members.peers.clone());
            group.begins_with_all = true;
        }
        let path = directory.path().join("groups").join(file_name(&group.name));
        let mut older = snapshot::find_all(&path, group.keeps_entries)?;
        let newest = older.pop();
        let wal_id = group_id(&group.name);
        let (wal, recovery) = &logs[usize::from(group.keeps_entries)];
        let start =
            store::start(&wal.reader(), wal_id, &recovery.groups, newest).map_err(|error| {
                StartError::Store {
                    group: group.name.clone(),
                    error,
                }
            })?;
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
        ready.push((group, start, path, older));
    }
    let bootstraps_with_majority = |(group, start, ..): &(GroupOptions, Start, _, _)| {
        start.members().is_none() && group.initial.peers.len() > 2 && !group.begins_with_all
    };
    if ready.iter().any(bootstraps_with_majority) {
        tracing::warn!(
            "this node has no data and will bootstrap a new cluster with any majority of empty peers, even if another peer has data. Set raft.begin_with_all, or add nodes with --join"
        );
    }
    clock_exchange::resume_hold(&options.clock, directory.path());
    let addr = match options.listen {
        Some(addr) => addr,
        None => own_address(&options.id).map_err(io("cannot resolve this node's own address"))?,
    };
    let mut server_options = options.server.clone();
    server_options.workers = Some(1);
    if let Some(tls) = &options.tls {
        server_options.tls = Some(tls.listen.clone());
        if tls.accepts_plaintext {
            server_options.without_tls = diwan_net::WithoutTls::Serve;
        }
    }
    let dialing = Dialing {
        token: options.token.clone(),
        tls: options.tls.as_ref().and_then(NodeTls::for_dialing),
        jraft: ready
            .iter()
            .flat_map(|(group, ..)| group.jraft.clone())
            .collect(),
        names_node: true,
    };
    let stored = logs
        .iter()
        .flat_map(|(_, found)| found.groups.keys().copied());
    let stored = stored.collect();
    let (tasks, todo) = mpsc::unbounded_channel();
    let (failed, failure) = watch::channel(None);
    let wal_directories = Arc::new(directory.wal_directories());
    let mut seed = Seed {
        options,
        shared: Shared::new(directory, damage.clone()),
        wals: logs.into_iter().map(|(wal, _)| wal).collect(),
        groups: ready,
        tasks: tasks.clone(),
        failed,
        companion: None,
        companion_jraft: Vec::new(),
        main: None,
    };
    let starting = seed.split_off_companion()?;
    let companion = seed.companion.clone();
    let (tell, told) = std_mpsc::channel();
    let once = Mutex::new(Some((seed, todo, tell)));
    let factory: HandlerFactory = Arc::new(move || {
        let Some((seed, todo, tell)) = once.lock().unwrap_or_else(PoisonError::into_inner).take()
        else {
            // The factory is called only once, because there is one worker.
            return Rc::new(NodeHandler::none());
        };
        let app = seed.options.app.clone();
        match Node::new(seed) {
            Ok(node) => {
                tokio::task::spawn_local(node.clone().run(todo));
                let _ = tell.send(Ok(()));
                Rc::new(NodeHandler::new(node, app)) as Rc<dyn Handler>
            }
            Err(error) => {
                let _ = tell.send(Err(error));
                Rc::new(NodeHandler::none())
            }
        }
    });
    let session = SessionOptions::default();
    let server = Server::start(addr, vec![Bolt::new(factory, session)], server_options)
        .map_err(io(&addr.to_string()))?;
    told.recv()
        .map_err(|_| io("the node's thread")(std::io::Error::other("exited unexpectedly")))??;
    let workers = server.workers().clone();
    let handle = NodeHandle {
        tasks,
        companion,
        server: Arc::new(Mutex::new(Some(server))),
        failed: failure,
        stored,
        damage,
        wal_directories,
    };
    if let Some(Err(error)) = starting.map(|it| it.begin(dialing.clone())) {
        handle.run(|node| node.stop());
        return Err(error);
    }
    handle.run(move |node| node.begin(workers, dialing));
    Ok(handle)
}

/// Resolves this node's own name, retrying for a limited time.
fn own_address(node: &PeerId) -> io::Result<SocketAddr> {
    let began = Instant::now();
    let mut first = true;
    loop {
        let error = match peers::resolve(node) {
            Err(error) if began.elapsed() < NAMED_WITHIN => error,
            resolved => return resolved.map(|addrs| addrs[0]),
        };
        if std::mem::take(&mut first) {
            tracing::warn!(%node, %error, within = ?NAMED_WITHIN, "this node's host name does not resolve yet; retrying");
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}

fn open_log(
    path: PathBuf,
    options: diwan_wal::Options,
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
    let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    GroupId(hash)
}

/// Checks that all group names map to distinct IDs.
fn tell_apart<'a>(
    names: impl Iterator<Item = &'a str>,
    id_of: impl Fn(&str) -> GroupId,
) -> Result<(), StartError> {
    let mut known = HashMap::new();
    for name in names {
        let id = id_of(name);
        if let Some(first) = known.insert(id, name) {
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
pub(crate) fn file_name(group: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    group
        .bytes()
        .map(|byte| {
            if plain(byte) {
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
    fn groups_of_one_number_are_refused_by_name() {
        let names = ["orders", "stock", "users"];
        tell_apart(names.into_iter(), group_id).unwrap();
        let by_length = |name: &str| GroupId(name.len() as u64);
        let error = tell_apart(names.into_iter(), by_length).unwrap_err();
        assert_eq!(
            error.to_string(),
            "groups `stock` and `users` have the same ID 0000000000000005 in the write-ahead log; rename one of them"
        );
        assert!(matches!(
            tell_apart(["a", "b", "a"].into_iter(), group_id),
            Err(StartError::GroupIds { first, second, .. }) if (first.as_str(), second.as_str()) == ("a", "a")
        ));
    }

    /// Group IDs are 64-bit FNV-1a hashes. They are stored on disk and must never change.
    #[test]
    fn a_groups_number() {
        assert_eq!(group_id("").0, 0xcbf2_9ce4_8422_2325);
        assert_eq!(group_id("foobar").0, 0x8594_4171_f739_67e8);
    }
}
