//! Health checks that run periodically for the lifetime of the application.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use diwan_app_rpc::server::HealthCheck;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use crate::thread;

/// Delay between attempts at startup, until a check passes for the first time.
const STARTUP_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Number of fast attempts at startup. After that, the check is retried at the rate of a failing
/// check.
const STARTUP_FAST_ATTEMPTS: u32 = 20;
/// Maximum delay between attempts while a check is failing.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Options that control how a health check runs.
#[derive(Clone, Copy, Debug)]
pub struct CheckOptions {
    /// Maximum duration of one attempt. A slower attempt counts as a failure.
    pub timeout: Duration,
    /// Number of consecutive failures after which the check is down.
    pub tries: u32,
    /// Delay after a successful attempt.
    pub every: Duration,
    /// Whether the check must be up for the services to be published.
    pub required: bool,
}

impl Default for CheckOptions {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(5),
            tries: 3,
            every: Duration::from_secs(5),
            required: true,
        }
    }
}

/// A health check together with its options.
#[derive(Clone)]
pub struct Check {
    check: Arc<dyn HealthCheck>,
    options: CheckOptions,
}

impl Check {
    /// Combines a health check with its options.
    pub fn new(check: impl HealthCheck, options: CheckOptions) -> Self {
        let check = Arc::new(check);
        Self { check, options }
    }
}

/// Creates a health check from an async function.
pub fn check<F>(
    name: impl Into<String>,
    function: impl Fn() -> F + Send + Sync + 'static,
) -> impl HealthCheck
where
    F: Future<Output = Result<(), String>> + Send + 'static,
{
    FunctionCheck {
        name: name.into(),
        function,
    }
}

struct FunctionCheck<A> {
    name: String,
    function: A,
}

impl<A, F> HealthCheck for FunctionCheck<A>
where
    A: Fn() -> F + Send + Sync + 'static,
    F: Future<Output = Result<(), String>> + Send + 'static,
{
    fn name(&self) -> &str {
        &self.name
    }

    fn check(&self) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send + '_>> {
        Box::pin((self.function)())
    }
}

/// Current status of a health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckState {
    /// Name of the check.
    pub name: String,
    /// Whether the check must be up for the services to be published.
    pub required: bool,
    /// Whether the check has passed at least once and is below its threshold of consecutive
    /// failures.
    pub is_up: bool,
    /// Error of the latest attempt, if it failed. The check may still be up.
    pub problem: Option<String>,
}

/// Handle to a set of running health checks. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Checks(watch::Receiver<Vec<CheckState>>);

impl Checks {
    /// Starts the checks on the current Tokio runtime. They stop when the last clone of the handle
    /// is dropped.
    pub fn start(checks: Vec<Check>) -> Self {
        let states = checks.iter().map(|check| CheckState {
            name: check.check.name().to_owned(),
            required: check.options.required,
            is_up: false,
            problem: Some("the check has not run yet".to_owned()),
        });

        let (sender, states) = watch::channel(states.collect());
        let sender = Arc::new(sender);
        for (index, check) in checks.into_iter().enumerate() {
            tokio::spawn(run_check_loop(check, index, sender.clone()));
        }
        Self(states)
    }

    /// Returns the current status of every check.
    pub fn states(&self) -> Vec<CheckState> {
        self.0.borrow().clone()
    }

    /// Returns true if all required checks are up.
    pub fn is_up(&self) -> bool {
        is_up(&self.0.borrow())
    }

    /// Waits until all required checks are up (`wanted` is true) or until one of them is down
    /// (`wanted` is false).
    pub async fn until(&self, wanted: bool) {
        let mut states = self.0.clone();
        if states
            .wait_for(|states| is_up(states) == wanted)
            .await
            .is_err()
        {
            // There are no checks, or all check tasks have exited, so the status can no longer
            // change.
            if self.is_up() != wanted {
                std::future::pending::<()>().await;
            }
        }
    }
}

fn is_up(states: &[CheckState]) -> bool {
    states.iter().all(|state| state.is_up || !state.required)
}

/// Runs one health check periodically, and publishes its state at `index` of the shared list.
/// Returns when no receiver is left.
async fn run_check_loop(check: Check, index: usize, sender: Arc<watch::Sender<Vec<CheckState>>>) {
    let options = check.options;
    let mut consecutive_failures = 0_u32;
    let mut has_passed = false;
    let mut unfinished_attempt = None;

    while !sender.is_closed() {
        let problem = run_attempt(&check, &mut unfinished_attempt).await.err();
        consecutive_failures = match &problem {
            None => 0,
            Some(_) => consecutive_failures.saturating_add(1),
        };

        // A check is down until it first passes. After that, it takes `tries` failures in a row to
        // bring it down.
        has_passed |= problem.is_none();
        let is_up = has_passed && consecutive_failures < options.tries.max(1);

        sender.send_if_modified(|states| {
            let Some(state) = states.get_mut(index) else {
                return false;
            };
            let name = &state.name;
            match (state.is_up, is_up) {
                (false, true) => tracing::info!(check = name, "passed"),
                (true, false) => tracing::warn!(check = name, problem, "failed"),
                _ if !has_passed && state.problem != problem => {
                    tracing::warn!(check = name, problem, "health check has not passed yet");
                }
                _ => {}
            }
            let changed = (state.is_up, &state.problem) != (is_up, &problem);
            (state.is_up, state.problem) = (is_up, problem);
            changed
        });

        // Retry a failing check sooner than usual, and most quickly during startup.
        tokio::time::sleep(match (consecutive_failures, has_passed) {
            (0, _) => options.every,
            (..STARTUP_FAST_ATTEMPTS, false) => STARTUP_RETRY_INTERVAL,
            _ => options.every.min(RETRY_INTERVAL_MAX),
        })
        .await;
    }
}

/// Runs one attempt on a separate thread, so a check that panics, hangs or blocks is reported as
/// failed. No new attempt starts while the previous one is still blocking.
async fn run_attempt(
    check: &Check,
    unfinished: &mut Option<JoinHandle<Option<Result<(), String>>>>,
) -> Result<(), String> {
    let timeout = check.options.timeout;
    let timeout_error = || format!("the check timed out after {timeout:?}");
    let (_cancel_on_drop, cancelled) = oneshot::channel::<()>();
    unfinished.take_if(|task| task.is_finished());

    let task = unfinished.get_or_insert_with(|| {
        let health_check = check.check.clone();
        thread::spawn_cancellable(cancelled, async move { health_check.check().await })
    });

    let result = tokio::time::timeout(timeout, task)
        .await
        .map_err(|_| timeout_error())?;
    *unfinished = None;
    let outcome = result.map_err(|_| "the check panicked")?;
    outcome.ok_or_else(timeout_error)?
}
