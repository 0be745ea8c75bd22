//! Runs the saga engine on a replicated log, in a server or embedded in an application.
//!
//! The host proposes commands to the log, calls participants while its node is the leader, and
//! notifies callers when their sagas stop.

mod api;
mod definitions;
mod log;
mod spread;
mod stored_checks;
mod view;

use std::collections::HashMap;
use std::future::Future;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use diwan_archive::{Archive, ArchiveError};
use diwan_service_host::{AttemptError, barrier_fn, proposer_fn};
use serde_json::{Map, Value};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::engine::{Call, Command, Ended, Outcome, Saga, Sagas};
pub use api::{TRACE, TRACE_HEADER};
pub use log::{Shared, Signal, batch};
pub use spread::Hosts;
pub use view::{Counts, RecordView, RetryView, SagaView, Summary};

/// A boxed future that can be sent between threads.
pub type Promise<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Function that proposes a batch to the log's leader and returns the response.
pub type Proposer = Arc<dyn Fn(Bytes) -> Promise<Result<Bytes, String>> + Send + Sync>;

/// Calls participants.
pub trait Invoker: Send + Sync + 'static {
    /// Makes one attempt of a call. The same call may be made again, as a retry or by a new leader.
    fn invoke(&self, call: Call) -> Promise<Outcome>;
}

/// Dependencies of a host.
pub struct Options {
    /// Shared engine state.
    pub shared: Shared,
    /// Notifications from the log.
    pub signals: mpsc::UnboundedReceiver<Signal>,
    /// Function that proposes batches to the log.
    pub propose: Proposer,
    /// Client that calls the participants.
    pub invoker: Arc<dyn Invoker>,
}

/// Error of a host operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostError {
    /// The engine rejected the command.
    #[error("{0}")]
    Refused(String),
    /// The log did not accept the command, or the outcome is unknown. Every command is safe to
    /// retry.
    #[error("{0}")]
    Log(String),
    /// The archive cannot be read.
    #[error("{0}")]
    Archive(String),
}

/// Maximum time to wait for a follower to apply a command that the leader has acknowledged.
const LAG_MOST: Duration = Duration::from_secs(2);
/// Maximum time to wait for a new log to reach the newest feature version.
const RAISED_WITHIN: Duration = Duration::from_secs(3);
/// Interval between checks of the log's feature version.
const PAUSE: Duration = Duration::from_millis(100);
/// Time for which the outcome of a call is resubmitted while there is no leader or the disk is
/// full.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Callers that wait for a saga to stop, by saga ID.
type Waiting = HashMap<Arc<str>, Vec<oneshot::Sender<()>>>;

/// Handle for starting, inspecting and operating on the sagas of one log. Cheap to clone.
#[derive(Clone)]
pub struct Host {
    shared: Shared,
    host: diwan_service_host::Host<Sagas>,
    waiting: Arc<Mutex<Waiting>>,
}

/// Parameters for starting a saga.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Start {
    /// Saga ID. Starting the same ID again refers to the existing saga.
    pub id: String,
    /// Name of the saga definition.
    pub machine: String,
    /// Tenant that owns the saga.
    pub tenant: String,
    /// Business key chosen by the application.
    pub business_key: Option<String>,
    /// Initial variables.
    pub params: Map<String, Value>,
}

/// Starts the host's tasks on this thread's runtime.
pub fn start(options: Options) -> Host {
    let Options {
        shared,
        signals,
        propose,
        invoker,
    } = options;
    // A string does not reveal whether the entry was applied.
    let proposer = proposer_fn(move |entry, _| {
        let proposal = propose(entry);
        async { proposal.await.map_err(AttemptError::Unknown) }
    });
    start_on(proposer, shared, signals, invoker)
}

/// Like [`start`], with the proposer of a Diwan node.
#[doc(hidden)]
pub fn start_on(
    propose: Arc<dyn diwan_service_host::Proposer>,
    shared: Shared,
    signals: mpsc::UnboundedReceiver<Signal>,
    invoker: Arc<dyn Invoker>,
) -> Host {
    let waiting: Arc<Mutex<Waiting>> = Arc::default();
    let options = diwan_service_host::Options {
        state: shared.state.clone(),
        signals,
        propose,
        // The routes of a node pass their own barrier before they read.
        barrier: barrier_fn(|| false),
    };
    let call = move |host: &diwan_service_host::Host<Sagas>, call: Call| {
        let (host, id) = (host.clone(), call.id);
        let outcome = invoker.invoke(call);
        tokio::spawn(async move {
            let (call, outcome) = (id, outcome.await);
            let returned = Command::Returned { call, outcome };
            host.submit_repeatedly(returned, OUTCOME_TIMEOUT).await
        });
    };
    let stopped = {
        let waiting = waiting.clone();
        move |id: Arc<str>| {
            let mut waiting = waiting.lock().unwrap_or_else(PoisonError::into_inner);
            for waits in waiting.remove(&id).into_iter().flatten() {
                let _ = waits.send(());
            }
        }
    };
    Host {
        shared,
        host: diwan_service_host::start(options, call, stopped),
        waiting,
    }
}

impl Host {
    /// Returns this node's replica of the engine state.
    #[must_use]
    pub fn shared(&self) -> &Shared {
        &self.shared
    }

    /// Returns the numbers of sagas and calls.
    #[must_use]
    pub fn counts(&self) -> Counts {
        Counts::new(&self.shared)
    }

    async fn command(&self, command: Command) -> Result<log::CommandResult, HostError> {
        self.host
            .submit(command)
            .await
            .map_err(|error| HostError::Log(error.to_string()))
    }

    async fn carry_out(&self, command: Command) -> Result<(), HostError> {
        match self.command(command).await?.refused {
            None => Ok(()),
            Some(why) => Err(HostError::Refused(why)),
        }
    }

    /// Registers a saga definition. Running sagas keep the definition that they started with.
    ///
    /// # Errors
    ///
    /// Returns an error if the definition is invalid or the log did not accept the command.
    pub async fn define(&self, tenant: String, text: String) -> Result<(), HostError> {
        // A new log soon reaches the newest feature version, which some definitions require. During
        // a rolling upgrade this wait times out.
        let until = Instant::now() + RAISED_WITHIN;
        while !self.shared.knows_java() && Instant::now() < until {
            tokio::time::sleep(PAUSE).await;
            // The engine learns the log's version only when it applies a command.
            self.carry_out(Command::Tick).await?;
        }
        self.carry_out(Command::Define { tenant, text }).await
    }

    /// Starts a saga unless it already exists, and waits up to `timeout` for it to stop.
    ///
    /// # Errors
    ///
    /// Returns an error if the engine rejects the saga or the log did not accept the command.
    pub async fn start(&self, start: Start, timeout: Duration) -> Result<SagaView, HostError> {
        let id: Arc<str> = start.id.as_str().into();
        // Declared before the receiver, so that it is dropped after it.
        let _cleanup = WaiterCleanup(&self.waiting, &id);
        // Register the waiter first, because the saga may stop immediately.
        let (tell, mut told) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            let all = waiting.entry(id.clone()).or_default();
            all.push(tell);
        }
        let answer = self
            .command(Command::Start {
                id: id.clone(),
                machine: start.machine.into(),
                tenant: start.tenant.into(),
                business_key: start.business_key,
                params: start.params.into(),
            })
            .await?;
        match answer {
            log::CommandResult {
                refused: Some(why),
                exists: false,
            } => return Err(HostError::Refused(why)),
            log::CommandResult { exists: true, .. } => {
                // The existing saga may have stopped already.
                if let Some(view) = self.get(&id)
                    && !view.is_running
                {
                    return Ok(view);
                }
            }
            log::CommandResult { refused: None, .. } => {}
        }
        let seen = match tokio::time::timeout(timeout, &mut told).await {
            Ok(_) => self.find(&id).await,
            Err(_) => {
                let seen = tokio::time::timeout(LAG_MOST, self.seen(&id, told)).await;
                seen.unwrap_or(Ok(None))
            }
        };
        seen?.ok_or_else(|| {
            HostError::Log(format!(
                "saga `{id}` was started but is not available on this node"
            ))
        })
    }

    /// Waits until a started saga is visible on this node, which may lag behind the leader. The
    /// archive is read only after the saga stops, because it may hold an earlier saga with the same
    /// ID.
    async fn seen(
        &self,
        id: &str,
        mut stopped: oneshot::Receiver<()>,
    ) -> Result<Option<SagaView>, HostError> {
        loop {
            let changed = self.shared.state.changed();
            if let Some(view) = self.get(id) {
                return Ok(Some(view));
            }
            tokio::select! {
                () = changed => {}
                _ = &mut stopped => return self.find(id).await,
            }
        }
    }

    /// Returns whether the engine holds the saga, either live or recently ended.
    fn lives(&self, id: &str) -> bool {
        self.shared.lock().get(id).is_some()
    }

    /// Returns a saga that is live or recently ended.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<SagaView> {
        let sagas = self.shared.lock();
        let saga = sagas.get(id)?;
        Some(SagaView::new(saga, &sagas))
    }

    /// Returns a saga that is live or in this node's archive.
    ///
    /// # Errors
    ///
    /// Returns an error if the archive cannot be read.
    pub async fn find(&self, id: &str) -> Result<Option<SagaView>, HostError> {
        if let Some(view) = self.get(id) {
            return Ok(Some(view));
        }
        let ended = self.archived(id).await?;
        let sagas = self.shared.lock();
        let view = ended.map(|ended| SagaView::new(&ended.saga, &sagas));
        Ok(view.map(|view| SagaView {
            summary: view.summary.archived(),
            ..view
        }))
    }

    async fn archived(&self, id: &str) -> Result<Option<Ended>, HostError> {
        let id = id.to_owned();
        self.in_archive(move |archive| {
            let kept = archive.get(&id)?;
            Ok(kept.and_then(|kept| serde_json::from_slice(&kept.value).ok()))
        })
        .await
        .map(Option::flatten)
    }

    /// Returns up to `limit` archived sagas that `is` accepts, newest first, and whether there are
    /// more. Returns `None` if there is no archive.
    ///
    /// # Errors
    ///
    /// Returns an error if the archive cannot be read.
    pub async fn ended(
        &self,
        limit: usize,
        is: impl Fn(&Saga, &Sagas) -> bool + Send + 'static,
    ) -> Result<Option<(Vec<Summary>, bool)>, HostError> {
        let shared = self.shared.clone();
        self.in_archive(move |archive| {
            let page = archive.list(None, limit, |kept| {
                let ended: Ended = serde_json::from_slice(&kept.value).ok()?;
                let sagas = shared.lock();
                is(&ended.saga, &sagas).then(|| Summary::new(&ended.saga, &sagas).archived())
            })?;
            Ok((page.entries, page.more.is_some()))
        })
        .await
    }

    /// Runs an archive query on the blocking thread pool. Returns `None` if there is no archive.
    async fn in_archive<T: Send + 'static>(
        &self,
        ask: impl FnOnce(&Archive) -> Result<T, ArchiveError> + Send + 'static,
    ) -> Result<Option<T>, HostError> {
        let Some(archive) = self.shared.archive().cloned() else {
            return Ok(None);
        };
        let said = tokio::task::spawn_blocking(move || ask(&archive)).await;
        let said = said.map_err(|error| HostError::Archive(error.to_string()))?;
        said.map(Some)
            .map_err(|error| HostError::Archive(error.to_string()))
    }

    /// Restores a saga from the archive, so that it can be resumed or compensated.
    ///
    /// # Errors
    ///
    /// Returns an error if the saga is not in this node's archive or is still live, or if the log
    /// did not accept the command.
    pub async fn reload(&self, id: &str) -> Result<(), HostError> {
        let none = || HostError::Refused(format!("saga `{id}` is not in this node's archive"));
        let ended = self.archived(id).await?.ok_or_else(none)?;
        self.carry_out(Command::Reload(Box::new(ended))).await
    }

    /// Returns summaries of up to `limit` live root sagas that `is` accepts.
    #[must_use]
    pub fn list(&self, limit: usize, is: impl Fn(&Saga, &Sagas) -> bool) -> Vec<Summary> {
        let mut found = Vec::new();
        self.shared.scan(|saga, sagas| {
            if found.len() == limit {
                return ControlFlow::Break(());
            }
            if saga.parent.is_none() && is(saga, sagas) {
                found.push(Summary::new(saga, sagas));
            }
            ControlFlow::Continue(())
        });
        found
    }

    /// Resumes a stopped saga. If `skip` is set, the state at which it stopped is skipped.
    ///
    /// # Errors
    ///
    /// Returns an error if the saga cannot be resumed or the log did not accept the command.
    pub async fn forward(
        &self,
        saga: String,
        params: Map<String, Value>,
        skip: bool,
    ) -> Result<(), HostError> {
        self.carry_out(Command::Forward { saga, params, skip })
            .await
    }

    /// Starts compensating a saga.
    ///
    /// # Errors
    ///
    /// Returns an error if the saga cannot be compensated or the log did not accept the command.
    pub async fn compensate(
        &self,
        saga: String,
        params: Map<String, Value>,
    ) -> Result<(), HostError> {
        self.carry_out(Command::Compensate { saga, params }).await
    }

    /// Removes a stopped saga that was resolved by other means.
    ///
    /// # Errors
    ///
    /// Returns an error if the saga is running or the log did not accept the command.
    pub async fn forget(&self, saga: String) -> Result<(), HostError> {
        self.carry_out(Command::Forget { saga }).await
    }
}

/// Removes the closed waiters of a saga when a start request ends, however it ends.
struct WaiterCleanup<'a>(&'a Mutex<Waiting>, &'a str);

impl Drop for WaiterCleanup<'_> {
    fn drop(&mut self) {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(all) = waiting.get_mut(self.1) {
            all.retain(|one| !one.is_closed());
            if all.is_empty() {
                waiting.remove(self.1);
            }
        }
    }
}
