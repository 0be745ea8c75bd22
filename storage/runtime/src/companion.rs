//! A second event loop for the groups that must not delay the others.
//!
//! The *companion* is a [`Node`] on its own thread, with its own write-ahead log, memory budget and
//! outgoing connections. It has no listener. The main node reads all incoming connections, checks
//! their access, and passes on the requests for the companion's groups. The messages are the same,
//! so a cluster can mix nodes with and without a companion.

use std::collections::{BTreeSet, HashSet};
use std::rc::{Rc, Weak};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, mpsc as std_mpsc};
use std::time::Duration;

use diwan_core_net::Workers;
use diwan_storage_raft::PeerId;
use diwan_storage_wal::GroupId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;

use crate::dial::DialOptions;
use crate::directory::{DataDirectory, DirectoryError};
use crate::disk_priority::{PrioritySyncs, share_a_device};
use crate::error::StartError;
use crate::integrity::DamageList;
use crate::node::{Node, Task, strip_cluster_suffix};
use crate::start::{NodeResources, group_id};

/// Interval at which the companion publishes the members of its groups.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(500);

/// State that both threads of a node use.
pub(crate) struct SharedState {
    /// Lock on the data directory. It is released after the logs are closed.
    directory: Mutex<DataDirectory>,
    /// A copy of the directory's suffix. Every Raft message needs it, and must not wait for a sync
    /// of the directory.
    cluster_suffix: Mutex<Option<Arc<str>>>,
    /// Whether a group on either thread has started a log.
    pub(crate) has_log: AtomicBool,
    companion_members: Mutex<BTreeSet<PeerId>>,
    pub(crate) damage: DamageList,
    pub(crate) priority_syncs: Arc<PrioritySyncs>,
}

impl SharedState {
    pub(crate) fn new(directory: DataDirectory, damage: DamageList) -> Arc<Self> {
        let shares_device = share_a_device(&directory.wal_directories());
        Arc::new(Self {
            cluster_suffix: Mutex::new(directory.cluster().map(Arc::from)),
            directory: Mutex::new(directory),
            has_log: AtomicBool::new(false),
            companion_members: Mutex::default(),
            damage,
            priority_syncs: Arc::new(PrioritySyncs::new(shares_device)),
        })
    }

    pub(crate) fn directory(&self) -> MutexGuard<'_, DataDirectory> {
        self.directory.lock()
    }

    pub(crate) fn cluster_suffix(&self) -> Option<Arc<str>> {
        self.cluster_suffix.lock().clone()
    }

    pub(crate) fn set_cluster_suffix(&self, suffix: &str) -> Result<(), DirectoryError> {
        let mut directory = self.directory();
        directory.set_cluster(suffix)?;
        *self.cluster_suffix.lock() = Some(suffix.into());
        Ok(())
    }

    /// Returns the nodes that are members of the companion's groups.
    pub(crate) fn companion_members(&self) -> MutexGuard<'_, BTreeSet<PeerId>> {
        self.companion_members.lock()
    }
}

/// A thread-safe handle to the companion.
#[derive(Clone)]
pub(crate) struct Companion {
    pub(crate) tasks: mpsc::UnboundedSender<Task>,
    groups: Arc<HashSet<GroupId>>,
}

impl Companion {
    pub(crate) fn new(seed: &NodeResources) -> Self {
        let groups = seed
            .groups
            .iter()
            .map(|group| group_id(&group.options.name));
        Self {
            tasks: seed.tasks.clone(),
            groups: Arc::new(groups.collect()),
        }
    }

    pub(crate) fn hosts_id(&self, group: GroupId) -> bool {
        self.groups.contains(&group)
    }

    /// Returns whether the companion hosts a group. The name may have a cluster suffix.
    pub(crate) fn hosts_group(&self, group: &str) -> bool {
        self.hosts_id(group_id(group)) || self.hosts_id(group_id(strip_cluster_suffix(group)))
    }

    pub(crate) fn run(&self, task: impl FnOnce(&Rc<Node>) + Send + 'static) {
        // A task for a stopped node is dropped, like the requests on its connections.
        let _ = self.tasks.send(Box::new(task));
    }
}

/// A companion that is loading its snapshots. Its groups start when `start_groups` is called.
pub(crate) struct StartingCompanion {
    workers: Workers,
    companion: Option<Companion>,
    loaded: std_mpsc::Receiver<Result<(), StartError>>,
}

impl StartingCompanion {
    pub(crate) fn spawn(
        seed: NodeResources,
        tasks: mpsc::UnboundedReceiver<Task>,
    ) -> Result<Self, StartError> {
        let workers = Workers::start("diwan-entries", Some(1)).map_err(|error| StartError::Io {
            what: "cannot start the thread for retained entries".to_owned(),
            error,
        })?;

        let companion = Some(Companion::new(&seed));
        let (sender, loaded) = std_mpsc::channel();
        workers.spawn(0, async move || match Node::new(seed) {
            Ok(node) => {
                let _ = sender.send(Ok(()));
                node.run(tasks).await;
            }
            Err(error) => drop(sender.send(Err(error))),
        });

        Ok(Self {
            workers,
            companion,
            loaded,
        })
    }

    /// Waits until the snapshots are loaded, and starts the groups.
    pub(crate) fn start_groups(mut self, dialing: DialOptions) -> Result<(), StartError> {
        self.loaded.recv().map_err(|_| StartError::Io {
            what: "the thread for retained entries".to_owned(),
            error: std::io::Error::other("exited unexpectedly"),
        })??;
        let workers = self.workers.clone();
        if let Some(companion) = self.companion.take() {
            companion.run(move |node| node.start_groups(workers, dialing));
        }
        Ok(())
    }
}

impl Drop for StartingCompanion {
    fn drop(&mut self) {
        if let Some(companion) = &self.companion {
            companion.run(|node| node.stop());
        }
    }
}

impl Node {
    /// Returns the companion if it hosts `group`.
    pub(crate) fn companion_of(&self, group: &str) -> Option<&Companion> {
        self.companion
            .as_ref()
            .filter(|companion| companion.hosts_group(group))
    }

    /// Runs `task` on the thread that hosts `group`.
    pub(crate) fn on_thread_of(
        self: &Rc<Self>,
        group: &str,
        task: impl FnOnce(&Rc<Self>) + Send + 'static,
    ) {
        match self.companion_of(group) {
            Some(companion) => companion.run(task),
            None => task(self),
        }
    }

    /// Shows the members of the companion's groups to the main node's address filter.
    pub(crate) fn publish_members(&self) {
        if self.main.is_some() {
            *self.shared.companion_members() = self.group_members();
        }
    }
}

/// Publishes the members periodically, until the companion stops.
pub(crate) async fn publish_members_periodically(node: Weak<Node>) {
    while node.upgrade().map(|node| node.publish_members()).is_some() {
        tokio::time::sleep(PUBLISH_INTERVAL).await;
    }
}
