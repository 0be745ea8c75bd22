//! Jobs for people and executors.

mod admin;
mod alarm;
mod callback;
mod dispatch_queue;
mod executor;
mod http;
mod send;
mod shares;
mod watch;
mod why;
mod xxl_admin;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use diwan_net::{ClientTls, Workers};
use diwan_service_host::{Host, Options, SubmitError};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::schedule::ScheduleError;
use crate::state::{Command, CommandResult, Effect, Rejection, Scheduler};
use dispatch_queue::Lines;
use executor::Caller;
use http::Client;

pub use executor::traceparent;
pub use xxl_admin::{CALLBACK_BYTES_MAX, TOKEN, admin};

/// How long an operator's change waits for a leader.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(3);
const MARK_PAUSE: Duration = Duration::from_millis(20);
/// How long what the leader has found out is offered to the log.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);

/// Why a change has not been made, as far as is known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// It does not fit what is there.
    #[error(transparent)]
    Refused(#[from] Rejection),
    /// The job cannot be.
    #[error("{0}")]
    Invalid(String),
    /// Its schedule cannot be.
    #[error(transparent)]
    Schedule(#[from] ScheduleError),
    /// The log did not take it, or nobody knows.
    #[error("{0}")]
    Log(#[from] SubmitError),
}

/// The jobs on this node. Cheap to clone.
#[derive(Clone)]
pub struct Jobs {
    host: Host<Scheduler>,
    caller: Caller,
    refused: Arc<AtomicU64>,
}

impl Jobs {
    /// Starts the service on this thread's runtime. Executors and this node show each other `token`, if there is one. At `https://` addresses it
    /// trusts whom `trust` says, or else the system.
    /// # Errors
    /// There is no thread for calls to executors, which the log does not wait for.
    pub fn start(
        options: Options<Scheduler>,
        token: &str,
        trust: Option<ClientTls>,
    ) -> io::Result<Self> {
        let caller = Caller::new(token, Client::new(trust));
        let calls = caller.clone();
        let lines = Lines::default();
        let thread = Workers::start("diwan-job", Some(1))?;
        let watcher = thread.clone();
        let (sent, sent_runs) = mpsc::unbounded_channel();
        let effects = move |host: &Host<Scheduler>, effect| match effect {
            Effect::Plan(request) => {
                let host = host.clone();
                tokio::spawn(async move { submit(&host, request.answer()).await });
            }
            Effect::Send(trigger) => {
                let (host, calls, lines) = (host.clone(), calls.clone(), lines.clone());
                let sent = sent.clone();
                // Here, where they still come in order.
                let mut begun = lines.begin(&trigger);
                thread.spawn(0, move || async move {
                    // A node that leads again, or after a change of the job, may still be at it.
                    let mark = loop {
                        match begun {
                            Some(mark) => break mark,
                            None => sleep(MARK_PAUSE).await,
                        }
                        begun = lines.begin(&trigger);
                    };
                    send::run(host, calls, trigger, mark, sent).await;
                });
            }
            Effect::Alarm(alarm) => {
                let (host, calls) = (host.clone(), calls.clone());
                tokio::spawn(async move { alarm::tell(host, calls, *alarm).await });
            }
        };
        let host = diwan_service_host::start(options, effects, |()| {});
        let (watched, calls) = (host.clone(), caller.clone());
        watcher.spawn(0, move || watch::watch(watched, calls, sent_runs));
        Ok(Self {
            host,
            caller,
            refused: Arc::default(),
        })
    }

    /// Makes a change on whichever node leads.
    /// # Errors
    /// See [`ChangeError`].
    pub async fn change(&self, command: Command) -> Result<u64, ChangeError> {
        Ok(self.host.submit_once(command, SUBMIT_TIMEOUT).await??)
    }

    /// Looks at everything; the log waits as long.
    pub fn look<T>(&self, look: impl FnOnce(&Scheduler) -> T) -> T {
        look(&self.host.state().lock())
    }

    /// Registrations and results that this node has refused since it started.
    pub fn refused(&self) -> u64 {
        self.refused.load(Relaxed)
    }

    /// Calls to executors that had no answer in time, or one that is no executor's, since this node started.
    pub fn wrong_answers(&self) -> u64 {
        self.caller.wrong_answers.load(Relaxed)
    }

    /// Peers at `https://` addresses that this node has not trusted, or that spoke no TLS, each time counted.
    pub fn distrusted(&self) -> u64 {
        self.caller.client.distrusted.load(Relaxed)
    }

    /// Runs that ended long ago.
    pub fn archive(&self) -> Option<&diwan_archive::Archive> {
        self.host.state().archive()
    }
}

/// Brings to the log what the leader has found out.
async fn submit(host: &Host<Scheduler>, command: Command) -> Result<CommandResult, SubmitError> {
    host.submit_repeatedly(command, OUTCOME_TIMEOUT).await
}
