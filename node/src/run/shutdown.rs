//! The requests to stop a node, and its orderly stop.

use std::io::Read as _;
use std::os::unix::process::parent_id;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use super::service_manager;
use crate::admin::state::Admin;
use crate::settings::Overrides;

/// Maximum time to flush the node's own spans during shutdown.
const TRACE_FLUSH_TIMEOUT: Duration = Duration::from_millis(200);
const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Stops the roles and then the logs. A second signal cuts the wait for the logs short.
pub(super) async fn stop_node(admin: &Admin, stop_within: Duration, signals: &mut ShutdownSignals) {
    admin.stopping.store(true, Relaxed);
    service_manager::notify_status("STOPPING=1");

    // Flush the node's own spans while its trace port still accepts them.
    let flush = || diwan_app_trace::Tracer::global().close(TRACE_FLUSH_TIMEOUT);
    let _ = tokio::task::spawn_blocking(flush).await;

    for running in admin.roles.iter().filter_map(|role| role.running.get()) {
        running.stop().await;
    }
    admin.audit_copier.flush(stop_within / 2).await;
    if let Some(logs) = admin.logs.clone() {
        logs.stop(stop_within / 2).await;
    }

    tokio::select! {
        result = tokio::time::timeout(stop_within, admin.node.stop()) => if result.is_err() {
            tracing::warn!(?stop_within, "shutdown timed out before all work in progress had finished");
        },
        () = signals.next() => tracing::warn!("received a second signal: stopping immediately"),
    }
}

/// Sources of shutdown requests.
pub(super) struct ShutdownSignals {
    terminate: Signal,
    interrupt: Signal,
    /// The result of [`watch_lifeline`]. It fires only once.
    lifeline: Option<oneshot::Receiver<()>>,
}

impl ShutdownSignals {
    pub(super) fn new(lifeline: Option<oneshot::Receiver<()>>) -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            lifeline,
        })
    }

    pub(super) async fn next(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
            () = async {
                match self.lifeline.as_mut() {
                    Some(end) => drop(end.await),
                    None => std::future::pending().await,
                }
                self.lifeline = None;
            } => {}
        }
    }
}

/// Returns a receiver that resolves when the process that has started the node is gone, if the
/// command line asks for a stop then.
pub(super) fn watch_lifeline(arguments: &Overrides) -> Option<oneshot::Receiver<()>> {
    if arguments.exits_with_parent {
        Some(end_of_parent())
    } else {
        arguments.lifeline.then(end_of_input)
    }
}

/// Returns a receiver that resolves when the parent process has ended.
///
/// It polls, because Linux's signal also fires when only the parent's thread ends, as in a JVM.
fn end_of_parent() -> oneshot::Receiver<()> {
    let (end, ended) = oneshot::channel();
    let parent = parent_id();
    std::thread::spawn(move || {
        while parent_id() == parent {
            std::thread::sleep(PARENT_POLL_INTERVAL);
        }
        drop(end);
    });
    ended
}

/// Returns a receiver that resolves when standard input is closed.
///
/// The read runs on a dedicated thread, because it may still be blocked when the process exits.
pub fn end_of_input() -> oneshot::Receiver<()> {
    let (end, ended) = oneshot::channel();
    std::thread::spawn(move || {
        let mut buffer = [0; 64];
        while !matches!(std::io::stdin().read(&mut buffer), Ok(0) | Err(_)) {}
        drop(end);
    });
    ended
}
