//! Sagas in a process: commands go into a log, calls of participants leave by the node that leads, and whoever started a saga hears
//! what became of it. A server hosts it, or an application.

mod api;
mod log;
mod spread;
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

/// What will be.
pub type Promise<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Carries a batch to the log, wherever its leader is, and brings the answer.
pub type Proposer = Arc<dyn Fn(Bytes) -> Promise<Result<Bytes, String>> + Send + Sync>;

/// Calls participants.
pub trait Invoker: Send + Sync + 'static {
    /// Makes one attempt of a call. It may be made again with the same arguments: by a new leader, or as a repetition.
    fn invoke(&self, call: Call) -> Promise<Outcome>;
}

/// What a host needs.
pub struct Options {
    /// The sagas.
    pub shared: Shared,
    /// What their log says.
    pub signals: mpsc::UnboundedReceiver<Signal>,
    /// The way into the log.
    pub propose: Proposer,
    /// The way to participants.
    pub invoker: Arc<dyn Invoker>,
}

/// Why something was not done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostError {
    /// The engine says no.
    #[error("{0}")]
    Refused(String),
    /// The log did not take it, or nobody knows: it may be said again, all of it can be repeated.
    #[error("{0}")]
    Log(String),
    /// The archive cannot be read.
    #[error("{0}")]
    Archive(String),
}

/// A node that follows knows what the leader has answered after this.
const LAG_MOST: Duration = Duration::from_secs(2);
/// A new log is of the newest version after this.
const RAISED_WITHIN: Duration = Duration::from_secs(3);
/// How long to wait before the log's version is looked at again.
const PAUSE: Duration = Duration::from_millis(100);
/// How long the outcome of a call is submitted again, should nobody lead or the disk be full.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Who waits for sagas to stop.
type Waiting = HashMap<Arc<str>, Vec<oneshot::Sender<()>>>;

/// Sagas, as the rest of a process sees them. Cheap to clone.
#[derive(Clone)]
pub struct Host {
    shared: Shared,
    host: diwan_service_host::Host<Sagas>,
    waiting: Arc<Mutex<Waiting>>,
}

/// What a saga is started with.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Start {
    /// Its id; the same id again is the same saga.
    pub id: String,
    /// The machine's name.
    pub machine: String,
    /// Whose.
    pub tenant: String,
    /// What the business calls it.
    pub business_key: Option<String>,
    /// Its first variables.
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
    /// The sagas, as this node knows them.
    #[must_use]
    pub fn shared(&self) -> &Shared {
        &self.shared
    }

    /// How many there are.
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

    /// Defines a machine; sagas that run keep theirs.
    /// # Errors
    /// It does not load, or the log did not take it.
    pub async fn define(&self, tenant: String, text: String) -> Result<(), HostError> {
        // A log that has just begun is of the newest version soon, and only then reads all of a machine. While a cluster is upgraded this
        // is in vain.
        let until = Instant::now() + RAISED_WITHIN;
        while !self.shared.knows_java() && Instant::now() < until {
            tokio::time::sleep(PAUSE).await;
            // A command brings the version with it.
            self.carry_out(Command::Tick).await?;
        }
        self.carry_out(Command::Define { tenant, text }).await
    }

    /// Starts a saga, unless it is there already, and waits until it has stopped, for `timeout` at most.
    /// # Errors
    /// It cannot start, or the log did not take it.
    pub async fn start(&self, start: Start, timeout: Duration) -> Result<SagaView, HostError> {
        let id: Arc<str> = start.id.as_str().into();
        // Before it starts: it may stop at once.
        let (tell, mut told) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            let all = waiting.entry(id.clone()).or_default();
            all.retain(|one| !one.is_closed());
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
                // It may have stopped long ago.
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
                let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(all) = waiting.get_mut(&id) {
                    all.retain(|one| !one.is_closed());
                    if all.is_empty() {
                        waiting.remove(&id);
                    }
                }
                seen.unwrap_or(Ok(None))
            }
        };
        seen?.ok_or_else(|| HostError::Log(format!("saga `{id}` has left")))
    }

    /// A saga that the log has started, of which this node may hear later than the one that leads. The archive may have an earlier one
    /// of that name until it has stopped.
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

    /// Whether a saga lives, or has ended not long ago.
    fn lives(&self, id: &str) -> bool {
        self.shared.lock().get(id).is_some()
    }

    /// A saga, if it lives, or has ended not long ago.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<SagaView> {
        let sagas = self.shared.lock();
        let saga = sagas.get(id)?;
        Some(SagaView::new(saga, &sagas))
    }

    /// A saga, if it lives, or is in this node's archive.
    /// # Errors
    /// The archive cannot be read.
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

    /// Sagas that have left, the newest first, and whether there are more; `is` says which. None without an archive.
    /// # Errors
    /// The archive cannot be read.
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

    /// What the archive says, on a thread that may wait for the disk.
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

    /// A saga that has left comes back, so that it can be decided about.
    /// # Errors
    /// It is not in this node's archive, lives, or the log did not take it.
    pub async fn reload(&self, id: &str) -> Result<(), HostError> {
        let none = || HostError::Refused(format!("saga `{id}` is not in this node's archive"));
        let ended = self.archived(id).await?.ok_or_else(none)?;
        self.carry_out(Command::Reload(Box::new(ended))).await
    }

    /// Sagas that live, without their histories; `is` says which.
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

    /// A saga that stopped goes on, without the state at which it stopped if `skip`.
    /// # Errors
    /// It cannot, or the log did not take it.
    pub async fn forward(
        &self,
        saga: String,
        params: Map<String, Value>,
        skip: bool,
    ) -> Result<(), HostError> {
        self.carry_out(Command::Forward { saga, params, skip })
            .await
    }

    /// A saga is undone.
    /// # Errors
    /// It cannot be, or the log did not take it.
    pub async fn compensate(
        &self,
        saga: String,
        params: Map<String, Value>,
    ) -> Result<(), HostError> {
        self.carry_out(Command::Compensate { saga, params }).await
    }

    /// A saga that stopped is settled by other means.
    /// # Errors
    /// It runs, or the log did not take it.
    pub async fn forget(&self, saga: String) -> Result<(), HostError> {
        self.carry_out(Command::Forget { saga }).await
    }
}
