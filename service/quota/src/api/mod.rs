//! Tokens for Sentinel's clients, commands for its dashboard, and what nodes tell each other.

mod admin;
mod applications;
mod commands;
mod general;
mod java;
mod leadership;
mod nodes;
mod programs;
mod recordings;
mod tokens;

pub use commands::COMMAND_BYTES_MAX;

pub(crate) use commands::fuzz;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use diwan_sentinel::Status;
use diwan_service_host::Caller;
use diwan_service_host::{Host, Signal, SubmitError};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout;

use crate::share::{Grant, Ledger, Moment, Permit, TokenDemand, Witness};
use crate::state::{Command, Quotas, Rejection, Ruleset};
use applications::Applications;
use general::General;
use nodes::{Lease, Peer};
use programs::Programs;
use recordings::Recordings;

/// How long an operator's change waits for a leader.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a question waits until this node knows again that it leads. Clients wait 20 ms.
const PERMIT_TIMEOUT: Duration = Duration::from_millis(15);

/// What the service needs.
pub struct Options {
    /// Its log.
    pub host: diwan_service_host::Options<Quotas>,
    /// This node's name in the log.
    pub node: String,
    /// The nodes that have the log.
    pub all: watch::Receiver<Vec<String>>,
    /// Sends requests to the other nodes.
    pub caller: Arc<dyn Caller>,
    /// Where clients find this node's tokens.
    pub advertise: String,
    /// Applications may name another address than the one that they call from.
    pub trusts_addresses: bool,
}

/// Who grants tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Leads {
    Nobody,
    Here(u64),
    There(String, u64),
}

impl Leads {
    fn epoch(&self) -> Option<u64> {
        match self {
            Self::Nobody => None,
            Self::Here(epoch) | Self::There(_, epoch) => Some(*epoch),
        }
    }
}

/// What is decided by.
struct Decider {
    ledger: Ledger,
    /// The rules whose tokens it counts.
    rules: Arc<Ruleset>,
    permit: Permit,
    witness: Witness,
}

/// What this node did.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    /// Tokens that it gave to clients.
    pub granted: u64,
    /// Tokens that it refused them.
    pub blocked: u64,
    /// Questions without a decision: clients decide by themselves.
    pub undecided: u64,
    /// Connections that ended because their bytes meant nothing.
    pub garbled: u64,
    /// Applications that were sent to a living node.
    pub moved: u64,
}

struct Inner {
    node: String,
    advertise: String,
    trusts_addresses: bool,
    all: watch::Receiver<Vec<String>>,
    caller: Arc<dyn Caller>,
    runtime: tokio::runtime::Handle,
    rules: Arc<RwLock<Arc<Ruleset>>>,
    leads: watch::Receiver<Leads>,
    desk: Mutex<Decider>,
    /// Somebody wants a decision and the permit has run out.
    wanted: Notify,
    /// It has been renewed.
    permitted: Notify,
    peers: Mutex<HashMap<String, Peer>>,
    /// Clients at the other nodes, as the leader told.
    elsewhere: Mutex<HashMap<String, u32>>,
    clients: Mutex<HashMap<String, u32>>,
    leases: Mutex<HashMap<i64, Lease>>,
    applications: Applications,
    programs: Programs,
    recordings: Recordings,
    general: General,
    totals: Mutex<Totals>,
}

/// The limits on this node. Cheap to clone.
#[derive(Clone)]
pub struct Quota {
    inner: Arc<Inner>,
    host: Host<Quotas>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Clients decide by themselves.
fn undecided(asks: &[TokenDemand]) -> Vec<Grant> {
    vec![Grant::none(Status::Fail); asks.len()]
}

/// This node's own clock.
fn now_ms() -> u64 {
    diwan_call::now_ns() / 1_000_000
}

/// Why a change has not been made, as far as is known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// It does not fit what is there.
    #[error(transparent)]
    Refused(#[from] Rejection),
    /// The log did not take it, or nobody knows.
    #[error(transparent)]
    Log(#[from] SubmitError),
}

impl Quota {
    /// Starts the service on this thread's runtime.
    pub fn start(options: Options) -> Self {
        let diwan_service_host::Options {
            state,
            mut signals,
            propose,
            barrier,
        } = options.host;
        let rules = Arc::new(RwLock::new(Arc::new(Ruleset::new(&state.lock()))));
        let (tell, leads) = watch::channel(Leads::Nobody);
        let (forward, forwarded) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some(signal) = signals.recv().await {
                match &signal {
                    Signal::Leads { epoch } => drop(tell.send_replace(Leads::Here(*epoch))),
                    Signal::Follows(Some(leader)) => {
                        let leader = Leads::There(leader.node.clone(), leader.epoch);
                        tell.send_replace(leader);
                    }
                    Signal::Follows(None) => drop(tell.send_replace(Leads::Nobody)),
                    Signal::Effects(_) | Signal::Events(_) => {}
                }
                if forward.send(signal).is_err() {
                    return;
                }
            }
        });
        let host = diwan_service_host::Options {
            state: state.clone(),
            signals: forwarded,
            propose,
            barrier,
        };
        let known = rules.clone();
        let host = diwan_service_host::start(
            host,
            |_, ()| {},
            move |()| {
                let frozen = state.lock().clone();
                let newer = Arc::new(Ruleset::new(&frozen));
                *known.write().unwrap_or_else(PoisonError::into_inner) = newer;
            },
        );
        let quota = Self {
            inner: Arc::new(Inner {
                node: options.node,
                advertise: options.advertise,
                trusts_addresses: options.trusts_addresses,
                all: options.all,
                caller: options.caller,
                runtime: tokio::runtime::Handle::current(),
                rules,
                leads,
                desk: Mutex::new(Decider {
                    ledger: Ledger::default(),
                    rules: Arc::default(),
                    permit: Permit::default(),
                    witness: Witness::new(now_ms()),
                }),
                wanted: Notify::new(),
                permitted: Notify::new(),
                peers: Mutex::default(),
                elsewhere: Mutex::default(),
                clients: Mutex::default(),
                leases: Mutex::default(),
                applications: Applications::default(),
                programs: Programs::default(),
                recordings: Recordings::default(),
                general: General::default(),
                totals: Mutex::default(),
            }),
            host,
        };
        tokio::spawn(quota.clone().lead());
        quota
    }

    /// Gives tokens to the clients that connect.
    pub fn serve_tokens(&self, listener: impl Into<diwan_net::Listener>) {
        tokio::spawn(tokens::serve(self.clone(), listener.into()));
    }

    /// Makes a change on whichever node leads.
    /// # Errors
    /// See [`ChangeError`].
    pub async fn change(&self, command: Command) -> Result<u64, ChangeError> {
        Ok(self.host.submit_once(command, SUBMIT_TIMEOUT).await??)
    }

    /// Reads a frozen copy of the rules, without holding the state lock.
    pub fn look<T>(&self, look: impl FnOnce(&Quotas) -> T) -> T {
        let frozen = self.host.state().lock().clone();
        look(&frozen)
    }

    /// Rules from long ago.
    pub fn archive(&self) -> Option<&diwan_archive::Archive> {
        self.host.state().archive()
    }

    /// What this node did.
    pub fn totals(&self) -> Totals {
        *lock(&self.inner.totals)
    }

    /// Clients by application, on this node.
    pub fn clients(&self) -> Vec<(String, u32)> {
        let clients = lock(&self.inner.clients);
        let mut clients: Vec<_> = clients.iter().map(|(name, n)| (name.clone(), *n)).collect();
        clients.sort_unstable();
        clients
    }

    fn rules(&self) -> Arc<Ruleset> {
        let rules = self.inner.rules.read();
        rules.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Decides questions of this node's clients, wherever the leader is.
    async fn decide(&self, asks: Vec<TokenDemand>) -> Vec<Grant> {
        let leads = self.inner.leads.borrow().clone();
        let grants = match leads {
            Leads::Nobody => undecided(&asks),
            Leads::Here(epoch) => self
                .decide_here(epoch, &asks)
                .await
                .unwrap_or_else(|| undecided(&asks)),
            Leads::There(node, epoch) => self.decide_there(&node, epoch, &asks).await,
        };
        let mut totals = lock(&self.inner.totals);
        for (ask, grant) in asks.iter().zip(&grants) {
            let count = ask.count.max(0) as u64;
            match grant.status {
                Status::Ok | Status::Wait => totals.granted += count,
                Status::Blocked => totals.blocked += count,
                _ => totals.undecided += 1,
            }
        }
        grants
    }

    /// Decides as the leader. If it is not certain to be that, it asks the others first.
    async fn decide_here(&self, epoch: u64, asks: &[TokenDemand]) -> Option<Vec<Grant>> {
        if let Some(grants) = self.decide_now(epoch, asks) {
            return Some(grants);
        }
        let permitted = self.inner.permitted.notified();
        self.inner.wanted.notify_one();
        let _ = timeout(PERMIT_TIMEOUT, permitted).await;
        self.decide_now(epoch, asks)
    }

    fn decide_now(&self, epoch: u64, asks: &[TokenDemand]) -> Option<Vec<Grant>> {
        let rules = self.rules();
        let mut desk = lock(&self.inner.desk);
        if !Arc::ptr_eq(&desk.rules, &rules) {
            desk.ledger.keep(&rules);
            desk.rules = rules.clone();
        }
        // After the lock: whoever had to wait for it must not decide for a time that is over.
        let now_ms = now_ms();
        let foreign_ms = desk.permit.foreign_until(epoch, now_ms)?;
        let clients = |namespace: &str| self.clients_of(namespace);
        let at = Moment {
            now_ms,
            foreign_ms,
            clients: &clients,
        };
        let grants = asks.iter().map(|ask| desk.ledger.decide(&rules, &at, ask));
        Some(grants.collect())
    }

    /// Clients of an application in the whole cluster.
    fn clients_of(&self, namespace: &str) -> u32 {
        let here = lock(&self.inner.clients).get(namespace).copied();
        here.unwrap_or(0) + self.clients_elsewhere(namespace)
    }
}
