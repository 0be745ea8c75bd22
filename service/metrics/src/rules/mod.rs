//! Recording rules, alerting rules and notifications.
//!
//! The `metrics` log stores the rule files, the receivers, the silences, the state of each alert and
//! what each receiver has been sent. Its leader evaluates the rules and sends the messages. It writes
//! to the log only when an alert changes its state or a message has been delivered.

mod admin;
mod alerting;
mod catalog;
mod evaluator;
mod file;
pub mod fuzz;
mod leader;
mod lists;
mod notification_log;
mod notify;
mod own_metrics;
mod prometheus;
mod prometheus_file;
mod report;
mod selector;
mod silences;
mod state;
mod succession;
mod template;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use diwan_core_promql::QueryError;
use diwan_service_role::{LogSpec, Node};
use diwan_storage_service_host::{Caller, Host, Options, Signal, Signals, State, SubmitError};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::Metrics;
pub use admin::editable_file_name;
use catalog::RuleCatalog;
pub(crate) use file::{FILE_BYTES_MAX, INTERVAL_MS_MIN};
pub use file::{check_rule_file, rule_names};
use leader::Leader;
pub(crate) use notify::NotificationContext;
use silences::Silences;
use state::{Command, Rejection, RulesLedger};

/// The name of the log.
pub(crate) const LOG_NAME: &str = "metrics";
/// The body limit of the admin routes. JSON can double the size of a rule file.
pub(crate) const BODY_BYTES_MAX: usize = 3 * file::FILE_BYTES_MAX;
/// The class of the request with which a node fetches the leader's report.
const REPORT_CLASS: &str = "diwan.metrics.rules";
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(5);
const UPGRADE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The reason why an evaluation or a change has failed.
#[derive(Debug, thiserror::Error)]
enum RuleError {
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error("the result is neither an instant vector nor a scalar")]
    NotVector,
    #[error("the result has {0} series, which exceeds the limit of {1}")]
    Limit(usize, usize),
    #[error("two series have the same labels after the rule's labels are applied")]
    Duplicate,
    #[error("the labels of an alert exceed 4 KiB")]
    LabelsTooLarge,
    #[error("cannot store the result: {0}")]
    Store(String),
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error(transparent)]
    Log(#[from] SubmitError),
    #[error("this node is not a member of the log `metrics` yet")]
    NotMember,
}

/// The events that this node has counted while it was the leader.
#[derive(Default)]
struct LeaderCounters {
    evaluations: AtomicU64,
    failed_evaluations: AtomicU64,
    missed_evaluations: AtomicU64,
    delivered_messages: AtomicU64,
    retried_messages: AtomicU64,
    rejected_messages: AtomicU64,
    dropped_notifications: AtomicU64,
}

/// The node that evaluates the rules, as far as this node knows.
#[derive(Clone, Default)]
enum Leadership {
    #[default]
    Unknown,
    Local(Arc<Leader>),
    Remote(String),
}

/// The intervals that the settings specify.
#[derive(Clone, Copy)]
pub(crate) struct RuleIntervals {
    /// The interval of the groups that do not specify one.
    pub(crate) evaluation_ms: i64,
    /// The interval at which the leader checks that the other nodes respond.
    pub(crate) probe: Duration,
}

impl RuleIntervals {
    /// Returns the interval of the groups that do not specify one. That of `prometheus.yml` has
    /// priority.
    fn evaluation_ms_for(self, host: &Host<RulesLedger>) -> i64 {
        let ledger = host.state().lock();
        let file = ledger.prometheus_file.as_ref();
        file.and_then(|file| file.evaluation_interval_ms)
            .unwrap_or(self.evaluation_ms)
    }
}

/// The parts that exist once this node is a member of the log.
struct LogMembership {
    host: Host<RulesLedger>,
    caller: Arc<dyn Caller>,
    intervals: RuleIntervals,
    context: NotificationContext,
}

/// The rules of a node. Ingestion and queries do not depend on them.
#[derive(Default)]
pub(crate) struct Rules {
    member: OnceLock<LogMembership>,
    leadership: Mutex<Leadership>,
    /// Is notified of each change of the state.
    changes: watch::Sender<()>,
    catalog: tokio::sync::Mutex<Option<Arc<RuleCatalog>>>,
    counters: LeaderCounters,
}

/// The log before the node has opened it.
pub(crate) struct UnopenedLog(State<RulesLedger>, Signals<RulesLedger>);

impl UnopenedLog {
    pub(crate) fn new() -> (LogSpec, Self) {
        // Nothing is archived, which saves the archive's thread and file.
        let (state, signals) = State::new(RulesLedger::default(), None);
        let replica = state.clone();
        (
            LogSpec::new(LOG_NAME, move || replica.machine()),
            Self(state, signals),
        )
    }

    /// Waits until the node is a member of the log. Then it runs a [`Leader`] whenever the node is
    /// the leader, until the log closes.
    pub(crate) async fn run(
        self,
        metrics: Metrics,
        node: Node,
        intervals: RuleIntervals,
        context: NotificationContext,
    ) {
        let Self(state, mut signals) = self;
        node.until_member(LOG_NAME).await;
        let started_ms = crate::service::now_ms();

        // The loop below reads each signal of the log first, and then passes it on to the host.
        let (forward, forwarded) = mpsc::unbounded_channel::<Signal<RulesLedger>>();
        let options = Options {
            state,
            signals: forwarded,
            propose: node.cluster.proposer(LOG_NAME),
            barrier: node.cluster.barrier(LOG_NAME),
        };
        let host = diwan_storage_service_host::start(options, |_, _| {}, |()| {});

        let rules = &metrics.rules;
        let caller = node.cluster.caller(REPORT_CLASS, CALL_TIMEOUT);
        let _ = rules.member.set(LogMembership {
            host: host.clone(),
            caller,
            intervals,
            context,
        });

        // The other nodes ask the leader for the state of the rules and receivers.
        let report_source = metrics.clone();
        node.serve_nodes(REPORT_CLASS, move |_| {
            report::serve_report(report_source.clone())
        });

        // The set stops this task when the log closes.
        let mut file_task = JoinSet::new();
        file_task.spawn(prometheus_file::follow_file(metrics.clone(), host.clone()));

        // Dropping the set stops all work of a leadership.
        let mut leader_tasks = JoinSet::new();
        while let Some(signal) = signals.recv().await {
            match &signal {
                Signal::Leads { epoch } => {
                    let leader = Arc::new(Leader::new(
                        metrics.clone(),
                        host.clone(),
                        *epoch,
                        started_ms,
                        intervals,
                    ));
                    leader_tasks = JoinSet::new();
                    leader_tasks.spawn(leader.clone().run());
                    *rules.leadership.lock() = Leadership::Local(leader);
                }
                Signal::Follows(leader) => {
                    leader_tasks.abort_all();
                    *rules.leadership.lock() =
                        leader.as_ref().map_or(Leadership::Unknown, |leader| {
                            Leadership::Remote(leader.node.clone())
                        });
                }
                Signal::Effects(dropped) => drop(
                    rules
                        .counters
                        .dropped_notifications
                        .fetch_add(dropped.iter().sum(), Relaxed),
                ),
                Signal::Events(_) => rules.changes.send_replace(()),
            }

            let _ = forward.send(signal);
        }

        *rules.leadership.lock() = Leadership::Unknown;
    }
}

impl Rules {
    fn member(&self) -> Result<&LogMembership, RuleError> {
        self.member.get().ok_or(RuleError::NotMember)
    }

    /// Applies a command at most once, and returns the new revision.
    async fn submit(&self, command: Command) -> Result<u64, RuleError> {
        let host = &self.member()?.host;

        // A leader of an earlier release would drop such a command without a response. A new cluster
        // needs a moment to agree on its version.
        let is_supported = || {
            let ledger = host.state().lock();
            if command.needs_conditions() {
                return ledger.log_version >= state::CONDITIONS_VERSION;
            }
            ledger.is_upgraded || !command.needs_upgrade()
        };
        let deadline = tokio::time::Instant::now() + SUBMIT_TIMEOUT;
        while !is_supported() {
            if tokio::time::Instant::now() > deadline {
                return Err(Rejection::NeedsUpgrade.into());
            }
            host.submit_once(Command::Tick, SUBMIT_TIMEOUT).await??;
            tokio::time::sleep(UPGRADE_POLL_INTERVAL).await;
        }

        Ok(host.submit_once(command, SUBMIT_TIMEOUT).await??)
    }

    /// Returns the parsed rules of the revision that this node has applied.
    async fn catalog(&self, host: &Host<RulesLedger>) -> Arc<RuleCatalog> {
        let mut cached = self.catalog.lock().await;
        let (revision, files, disabled, silences) = {
            let ledger = host.state().lock();
            if let Some(catalog) = cached
                .as_ref()
                .filter(|catalog| catalog.revision == ledger.revision)
            {
                return catalog.clone();
            }
            (
                ledger.revision,
                ledger.files.clone(),
                ledger.disabled.clone(),
                ledger.silences.clone(),
            )
        };

        let build = move || RuleCatalog {
            silences: Silences::new(silences.into_values()),
            ..RuleCatalog::new(revision, &files, disabled)
        };
        match tokio::task::spawn_blocking(build).await {
            Ok(catalog) => cached.insert(Arc::new(catalog)).clone(),
            // The node is shutting down. An empty catalog would resolve all alerts.
            Err(_) => std::future::pending().await,
        }
    }
}
