//! The handle through which other threads reach a node.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan_core_net::Server;
use diwan_storage_wal::GroupId;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use crate::clock_exchange::LogClock;
use crate::companion::Companion;
use crate::entries::EntryReader;
use crate::integrity::DamageList;
use crate::metrics::NodeMetrics;
use crate::node::{Node, Task};
use crate::start::group_id;

/// Maximum time that a stopping node waits for its groups to elect new leaders.
const HAND_OVER_TIMEOUT: Duration = Duration::from_millis(500);

/// Thread-safe handle to a node. The node runs until `stop` is called.
#[derive(Clone)]
pub struct NodeHandle {
    pub(crate) tasks: mpsc::UnboundedSender<Task>,
    pub(crate) companion: Option<Companion>,
    pub(crate) server: Arc<Mutex<Option<Server>>>,
    pub(crate) failed: watch::Receiver<Option<String>>,
    pub(crate) stored_groups: Arc<[GroupId]>,
    pub(crate) damage: DamageList,
    /// The directories of the main write-ahead log and of the one for retained entries.
    pub(crate) wal_directories: Arc<[PathBuf; 2]>,
}

impl NodeHandle {
    /// Returns a handle whose [`run`](Self::run), [`query`](Self::query) and [`call`](Self::call)
    /// use the thread that hosts `group`. See
    /// [`NodeOptions::entries_thread`](crate::NodeOptions::entries_thread).
    #[must_use]
    pub fn of(&self, group: &str) -> Self {
        self.for_companion(
            self.companion
                .as_ref()
                .filter(|companion| companion.hosts_group(group)),
        )
    }

    fn for_companion(&self, companion: Option<&Companion>) -> Self {
        let mut handle = self.clone();
        if let Some(companion) = companion {
            (handle.tasks, handle.companion) = (companion.tasks.clone(), None);
        }
        handle
    }

    /// Returns a handle for each thread, starting with the main one.
    pub(crate) fn thread_handles(&self) -> Vec<Self> {
        let companion = self
            .companion
            .iter()
            .map(|companion| self.for_companion(Some(companion)));
        std::iter::once(self.clone()).chain(companion).collect()
    }

    /// Runs `task` on each of the node's threads. Returns `None` if the node has stopped.
    pub async fn query_each<T: Send + 'static>(&self, task: fn(&Rc<Node>) -> T) -> Option<Vec<T>> {
        let mut results = Vec::new();
        for thread in self.thread_handles() {
            results.push(thread.query(task).await?);
        }
        Some(results)
    }

    /// The former name of [`Self::query_each`].
    #[doc(hidden)]
    pub async fn ask_each<T: Send + 'static>(&self, task: fn(&Rc<Node>) -> T) -> Option<Vec<T>> {
        self.query_each(task).await
    }

    /// Returns the metrics of all groups, or `None` if the node has stopped.
    pub async fn metrics(&self) -> Option<NodeMetrics> {
        let threads = self.query_each(|node| node.metrics()).await?;
        threads.into_iter().reduce(NodeMetrics::with_companion)
    }

    /// Returns the logs whose entries carry a wall time, or `None` if the node has stopped.
    pub async fn log_clocks(&self) -> Option<Vec<LogClock>> {
        let mut logs = self.query_each(|node| node.log_clocks()).await?.concat();
        logs.sort_by(|a, b| a.log.cmp(&b.log));
        Some(logs)
    }

    /// Returns whether the data directory contained data for `group` at startup, even if the group
    /// is no longer hosted.
    pub fn has_stored(&self, group: &str) -> bool {
        self.stored_groups.contains(&group_id(group))
    }

    /// Queues `task` to run on the node's thread.
    pub fn run(&self, task: impl FnOnce(&Rc<Node>) + Send + 'static) {
        // The node's thread exits only when the process shuts down.
        let _ = self.tasks.send(Box::new(task));
    }

    /// Runs `task` on the node's thread and returns its result, or `None` if the node has stopped.
    pub async fn query<T: Send + 'static>(
        &self,
        task: impl FnOnce(&Rc<Node>) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.run(move |node| {
            let _ = sender.send(task(node));
        });
        receiver.await.ok()
    }

    /// The former name of [`Self::query`].
    #[doc(hidden)]
    pub async fn ask<T: Send + 'static>(
        &self,
        task: impl FnOnce(&Rc<Node>) -> T + Send + 'static,
    ) -> Option<T> {
        self.query(task).await
    }

    /// See [`Node::entries`].
    pub async fn entries(&self, group: &'static str) -> Option<EntryReader> {
        self.of(group)
            .query(move |node| node.entries(group))
            .await?
    }

    /// Returns the statistics and the number of open connections of the node port, or `None` after
    /// `stop`.
    pub fn connections(&self) -> Option<(Arc<diwan_core_net::Stats>, usize)> {
        let server = self.server.lock();
        server
            .as_ref()
            .map(|server| (server.stats().clone(), server.connections()))
    }

    /// Returns the reason for the node's fatal failure, if any.
    pub fn failure(&self) -> Option<String> {
        self.failed.borrow().clone()
    }

    /// Waits until the node fails and returns the reason.
    pub async fn failed(&self) -> String {
        match self.failed.clone().wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            Err(_) => "the node's thread has exited".to_owned(),
        }
    }

    /// Hands over leadership, closes all connections and stops the node. The data directory is then
    /// unlocked.
    pub async fn stop(&self) {
        let started = Instant::now();
        let handed_over = self.query_each(|node| node.hand_over_all()).await;

        // Keep running for a limited time, because the other members may need this node's vote.
        for (thread, mut groups) in self
            .thread_handles()
            .iter()
            .zip(handed_over.unwrap_or_default())
        {
            while !groups.is_empty() && started.elapsed() < HAND_OVER_TIMEOUT {
                tokio::time::sleep(Duration::from_millis(5)).await;
                let leaderless = thread.query(move |node| node.leaderless_groups(groups));
                groups = leaderless.await.unwrap_or_default();
            }
        }

        let server = self.server.lock().take();
        if let Some(server) = server {
            server.stop(Duration::from_secs(1)).await;
        }

        self.query_each(|node| node.stop()).await;

        // The channel closes when the node is dropped. A file read in progress may delay that.
        let mut failed = self.failed.clone();
        let node_dropped = async { while failed.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(Duration::from_secs(2), node_dropped).await;
    }
}
