//! Health checks that go on for as long as the application runs.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use diwan_rpc::server::HealthCheck;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use crate::thread;

/// Between two tries before the first one that passes.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// So many of those; then it is asked as one that fails.
const FIRST_TRIES: u32 = 20;
/// Between two tries while it fails.
const PAUSE: Duration = Duration::from_secs(1);

/// How a check is asked.
#[derive(Clone, Copy, Debug)]
pub struct CheckOptions {
    /// An answer that takes longer is a failure.
    pub timeout: Duration,
    /// It is down after so many failures in a row.
    pub tries: u32,
    /// Pause after one that passed.
    pub every: Duration,
    /// Without it nothing is served.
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

/// A check with how it is asked.
#[derive(Clone)]
pub struct Check {
    check: Arc<dyn HealthCheck>,
    options: CheckOptions,
}

impl Check {
    /// Of any health check.
    pub fn new(check: impl HealthCheck, options: CheckOptions) -> Self {
        let check = Arc::new(check);
        Self { check, options }
    }
}

/// Makes a health check of a function.
pub fn check<F>(
    name: impl Into<String>,
    ask: impl Fn() -> F + Send + Sync + 'static,
) -> impl HealthCheck
where
    F: Future<Output = Result<(), String>> + Send + 'static,
{
    Function {
        name: name.into(),
        ask,
    }
}

struct Function<A> {
    name: String,
    ask: A,
}

impl<A, F> HealthCheck for Function<A>
where
    A: Fn() -> F + Send + Sync + 'static,
    F: Future<Output = Result<(), String>> + Send + 'static,
{
    fn name(&self) -> &str {
        &self.name
    }

    fn check(&self) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send + '_>> {
        Box::pin((self.ask)())
    }
}

/// What is known of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckState {
    /// Its name.
    pub name: String,
    /// Whether nothing is served without it.
    pub required: bool,
    /// It has passed, and has not failed too often since.
    pub is_up: bool,
    /// What it said last, if that was no success; it may be up yet.
    pub problem: Option<String>,
}

/// Checks that go on. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Checks(watch::Receiver<Vec<CheckState>>);

impl Checks {
    /// Begins to ask them, in a runtime of tokio's. It ends with the last clone.
    pub fn start(checks: Vec<Check>) -> Self {
        let states = checks.iter().map(|check| CheckState {
            name: check.check.name().to_owned(),
            required: check.options.required,
            is_up: false,
            problem: Some("not asked yet".to_owned()),
        });
        let (tell, states) = watch::channel(states.collect());
        let tell = Arc::new(tell);
        for (place, check) in checks.into_iter().enumerate() {
            tokio::spawn(go_on(check, place, tell.clone()));
        }
        Self(states)
    }

    /// All of them.
    pub fn states(&self) -> Vec<CheckState> {
        self.0.borrow().clone()
    }

    /// Whether all that are required are up.
    pub fn is_up(&self) -> bool {
        is_up(&self.0.borrow())
    }

    /// Waits until all that are required are up, or one of them is not.
    pub async fn until(&self, wanted: bool) {
        let mut states = self.0.clone();
        if states
            .wait_for(|states| is_up(states) == wanted)
            .await
            .is_err()
        {
            // There are none, or they have ended: nothing changes any more.
            if self.is_up() != wanted {
                std::future::pending::<()>().await;
            }
        }
    }
}

fn is_up(states: &[CheckState]) -> bool {
    states.iter().all(|state| state.is_up || !state.required)
}

async fn go_on(check: Check, place: usize, tell: Arc<watch::Sender<Vec<CheckState>>>) {
    let options = check.options;
    let (mut failures, mut has_passed) = (0_u32, false);
    let mut unfinished = None;
    while !tell.is_closed() {
        let problem = ask(&check, &mut unfinished).await.err();
        failures = match &problem {
            None => 0,
            Some(_) => failures.saturating_add(1),
        };
        has_passed |= problem.is_none();
        let is_up = has_passed && failures < options.tries.max(1);
        tell.send_if_modified(|states| {
            let Some(state) = states.get_mut(place) else {
                return false;
            };
            let name = &state.name;
            match (state.is_up, is_up) {
                (false, true) => tracing::info!(check = name, "passed"),
                (true, false) => tracing::warn!(check = name, problem, "failed"),
                _ if !has_passed && state.problem != problem => {
                    tracing::warn!(check = name, problem, "has not passed yet");
                }
                _ => {}
            }
            let changed = (state.is_up, &state.problem) != (is_up, &problem);
            (state.is_up, state.problem) = (is_up, problem);
            changed
        });
        tokio::time::sleep(match (failures, has_passed) {
            (0, _) => options.every,
            (..FIRST_TRIES, false) => FIRST_PAUSE,
            _ => options.every.min(PAUSE),
        })
        .await;
    }
}

/// On a thread of its own: a check that panics, hangs or blocks is one that has failed. While a try blocks there is no other.
async fn ask(
    check: &Check,
    unfinished: &mut Option<JoinHandle<Option<Result<(), String>>>>,
) -> Result<(), String> {
    let timeout = check.options.timeout;
    let late = || format!("no answer within {timeout:?}");
    let (_waits, given_up) = oneshot::channel::<()>();
    unfinished.take_if(|task| task.is_finished());
    let task = unfinished.get_or_insert_with(|| {
        let asked = check.check.clone();
        thread::spawn(given_up, async move { asked.check().await })
    });
    let ended = tokio::time::timeout(timeout, task).await;
    let ended = ended.map_err(|_| late())?;
    *unfinished = None;
    let answer = ended.map_err(|_| "the check panicked")?;
    answer.ok_or_else(late)?
}
