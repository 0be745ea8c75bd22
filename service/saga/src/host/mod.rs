//! Runs the saga engine on a replicated log, in a server or embedded in an application.
//!
//! The host proposes commands to the log, calls participants while its node is the leader, and
//! notifies callers when their sagas stop.

mod api;
mod definitions;
mod log;
mod sharding;
mod signals;
mod start;
mod stored_checks;
#[cfg(feature = "role")]
mod timed_work;
mod unwind_safety;
mod view;

use std::future::Future;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_archive::{Archive, ArchiveError};
use diwan_storage_service_host::{AttemptError, barrier_fn, proposer_fn};
use diwan_wire_admin::ApiError;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::engine::{Call, Command, Ended, Outcome, RememberLimits, Request, Saga, Sagas};
pub use api::{TRACE, TRACE_HEADER};
pub use log::{Shared, Signal, batch};
pub use sharding::Hosts;
pub use start::Start;
use start::StopWaiters;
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

/// Maximum time to wait for a new log to reach the newest feature version.
const VERSION_UPGRADE_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between checks of the log's feature version.
const VERSION_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which the outcome of a call is resubmitted while there is no leader or the disk is
/// full.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Handle for starting, inspecting and operating on the sagas of one log. Cheap to clone.
#[derive(Clone)]
pub struct Host {
    shared: Shared,
    host: diwan_storage_service_host::Host<Sagas>,
    waiting: Arc<Mutex<StopWaiters>>,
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
    propose: Arc<dyn diwan_storage_service_host::Proposer>,
    shared: Shared,
    signals: mpsc::UnboundedReceiver<Signal>,
    invoker: Arc<dyn Invoker>,
) -> Host {
    let waiting: Arc<Mutex<StopWaiters>> = Arc::default();
    let options = diwan_storage_service_host::Options {
        state: shared.state.clone(),
        signals,
        propose,
        // The routes of a node pass their own barrier before they read.
        barrier: barrier_fn(|| false),
    };

    let on_call = move |host: &diwan_storage_service_host::Host<Sagas>, call: Call| {
        spawn_call(host.clone(), &*invoker, call);
    };

    let on_stopped = {
        let waiting = waiting.clone();
        move |id: Arc<str>| {
            let mut waiting = waiting.lock();
            for waiter in waiting.remove(&id).into_iter().flatten() {
                let _ = waiter.send(());
            }
        }
    };

    Host {
        shared,
        host: diwan_storage_service_host::start(options, on_call, on_stopped),
        waiting,
    }
}

/// Calls a participant in a new task, and submits the outcome to the log.
fn spawn_call(host: diwan_storage_service_host::Host<Sagas>, invoker: &dyn Invoker, call: Call) {
    let id = call.id;
    let logged_saga = tracing::enabled!(tracing::Level::DEBUG).then(|| call.saga.clone());
    tracing::debug!(
        saga = &*call.saga,
        call = id.number,
        state = &*call.service.state,
        service = &*call.service.name,
        attempt = call.attempt,
        is_compensation = call.is_compensation,
        "calling a participant"
    );

    let outcome = invoker.invoke(call);
    tokio::spawn(async move {
        let outcome = outcome.await;
        if let Some(saga) = logged_saga {
            let is_success = matches!(outcome, Outcome::Value(_));
            tracing::debug!(
                saga = &*saga,
                call = id.number,
                is_success,
                "a participant call returned"
            );
        }

        let returned = Request::Command(Command::Returned { call: id, outcome });
        host.submit_repeatedly(returned, OUTCOME_TIMEOUT).await
    });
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
        Counts::with_waiting(&self.shared).0
    }

    async fn submit(&self, request: Request) -> Result<log::CommandResult, HostError> {
        self.host
            .submit(request)
            .await
            .map_err(|error| HostError::Log(error.to_string()))
    }

    async fn submit_command(&self, command: Command) -> Result<log::CommandResult, HostError> {
        self.submit(Request::Command(command)).await
    }

    async fn execute(&self, request: Request) -> Result<(), HostError> {
        match self.submit(request).await?.refused {
            None => Ok(()),
            Some(reason) => Err(HostError::Refused(reason)),
        }
    }

    async fn execute_command(&self, command: Command) -> Result<(), HostError> {
        self.execute(Request::Command(command)).await
    }

    /// Returns whether all members of the log can decode every kind of [`Request`].
    async fn supports_requests(&self) -> Result<bool, HostError> {
        // This replica may lag, and learns the log's version only when it applies a command.
        let is_known = self.shared.lock().version() >= crate::version::REQUESTS_SINCE;
        Ok(is_known || self.submit_command(Command::Tick).await?.has_requests)
    }

    /// Registers a saga definition. Running sagas keep the definition that they started with.
    ///
    /// # Errors
    ///
    /// Returns an error if the definition is invalid or the log did not accept the command.
    pub async fn define(&self, tenant: String, text: String) -> Result<(), HostError> {
        // A new log soon reaches the newest feature version, which some definitions require. During
        // a rolling upgrade this wait times out.
        let deadline = Instant::now() + VERSION_UPGRADE_TIMEOUT;
        while !self.shared.knows_java() && Instant::now() < deadline {
            tokio::time::sleep(VERSION_CHECK_INTERVAL).await;
            // The engine learns the log's version only when it applies a command.
            self.execute_command(Command::Tick).await?;
        }
        self.execute_command(Command::Define { tenant, text }).await
    }

    /// Sets how long, and how many, finished sagas the log remembers. The default is a week.
    ///
    /// # Errors
    ///
    /// Returns an error if a member has an older release or the log did not accept the request.
    pub async fn remember(&self, limits: RememberLimits) -> Result<(), HostError> {
        if !self.supports_requests().await? {
            return Err(HostError::Refused(ApiError::not_upgraded().to_string()));
        }
        self.execute(Request::Remember(limits)).await
    }

    /// Returns whether the engine holds the saga, either live or recently ended.
    fn holds_saga(&self, id: &str) -> bool {
        self.shared.lock().find(id).is_some()
    }

    /// Returns whether the engine holds or remembers the saga.
    fn knows_saga(&self, id: &str) -> bool {
        let sagas = self.shared.lock();
        sagas.find(id).is_some() || sagas.final_outcome(id).is_some()
    }

    /// Returns a saga that is live or recently ended.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<SagaView> {
        let sagas = self.shared.lock();
        Some(SagaView::new(&sagas.find(id)?.read(), &sagas))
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
        let ended = self.read_archived_saga(id).await?;
        let sagas = self.shared.lock();
        let view = ended.map(|ended| SagaView::new(&ended.saga, &sagas));
        Ok(view.map(|view| SagaView {
            summary: view.summary.mark_archived(),
            ..view
        }))
    }

    async fn read_archived_saga(&self, id: &str) -> Result<Option<Ended>, HostError> {
        let id = id.to_owned();
        self.query_archive(move |archive| {
            let record = archive.get(&id)?;
            Ok(record.and_then(|record| serde_json::from_slice(&record.value).ok()))
        })
        .await
        .map(Option::flatten)
    }

    /// Returns up to `limit` archived sagas that `filter` accepts, newest first, and whether there
    /// are more. Returns `None` if there is no archive.
    ///
    /// # Errors
    ///
    /// Returns an error if the archive cannot be read.
    pub async fn ended(
        &self,
        limit: usize,
        filter: impl Fn(&Saga, &Sagas) -> bool + Send + 'static,
    ) -> Result<Option<(Vec<Summary>, bool)>, HostError> {
        let shared = self.shared.clone();
        self.query_archive(move |archive| {
            let page = archive.list(None, limit, |record| {
                let ended: Ended = serde_json::from_slice(&record.value).ok()?;
                let sagas = shared.lock();
                filter(&ended.saga, &sagas)
                    .then(|| Summary::new(&ended.saga, &sagas).mark_archived())
            })?;
            Ok((page.entries, page.more.is_some()))
        })
        .await
    }

    /// Runs an archive query on the blocking thread pool. Returns `None` if there is no archive.
    async fn query_archive<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Archive) -> Result<T, ArchiveError> + Send + 'static,
    ) -> Result<Option<T>, HostError> {
        let Some(archive) = self.shared.archive().cloned() else {
            return Ok(None);
        };
        let result = tokio::task::spawn_blocking(move || query(&archive))
            .await
            .map_err(|error| HostError::Archive(error.to_string()))?;
        result
            .map(Some)
            .map_err(|error| HostError::Archive(error.to_string()))
    }

    /// Restores a saga from the archive, so that it can be resumed or compensated.
    ///
    /// # Errors
    ///
    /// Returns an error if the saga is not in this node's archive or is still live, or if the log
    /// did not accept the command.
    pub async fn reload(&self, id: &str) -> Result<(), HostError> {
        let not_archived =
            || HostError::Refused(format!("saga `{id}` is not in this node's archive"));
        let ended = self
            .read_archived_saga(id)
            .await?
            .ok_or_else(not_archived)?;
        self.execute_command(Command::Reload(Box::new(ended))).await
    }

    /// Returns summaries of up to `limit` live root sagas that `filter` accepts.
    #[must_use]
    pub fn list(&self, limit: usize, filter: impl Fn(&Saga, &Sagas) -> bool) -> Vec<Summary> {
        let mut summaries = Vec::new();
        self.shared.scan(|saga, sagas| {
            if summaries.len() == limit {
                return ControlFlow::Break(());
            }
            let saga = saga.read();
            if saga.parent.is_none() && filter(&saga, sagas) {
                summaries.push(Summary::new(&saga, sagas));
            }
            ControlFlow::Continue(())
        });
        summaries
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
        self.execute_command(Command::Forward { saga, params, skip })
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
        self.execute_command(Command::Compensate { saga, params })
            .await
    }

    /// Removes a stopped saga that was resolved by other means.
    ///
    /// # Errors
    ///
    /// Returns an error if the saga is running or the log did not accept the command.
    pub async fn forget(&self, saga: String) -> Result<(), HostError> {
        self.execute_command(Command::Forget { saga }).await
    }

    /// Applies [`Command::Forward`], [`Command::Compensate`] or [`Command::Forget`] although it can
    /// create money, lose money or pay twice. The other methods reject such a command.
    ///
    /// # Errors
    ///
    /// Returns an error if the command is rejected for another reason or the log did not accept it.
    pub async fn allow_unbalanced(&self, command: Command) -> Result<(), HostError> {
        // An older log checks no command.
        if self.supports_requests().await? {
            self.execute(Request::AllowUnbalanced(command)).await
        } else {
            self.execute_command(command).await
        }
    }
}
