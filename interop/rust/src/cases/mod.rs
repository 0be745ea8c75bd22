//! Test cases for any server of the `Kitchen` service. They have the same names as in the Java
//! client.

mod bindings;
mod failures;
mod generic;
mod greetings;
mod invocation_styles;
mod random_calls;
mod structures;
mod values;

use std::collections::BTreeSet;
use std::fmt::{Debug, Display};
use std::time::Duration;

use diwan::hessian::Limits;
use diwan::net::bolt::ClientOptions;
use diwan::rpc::{Consumer, ConsumerOptions, RpcError, ServiceClient, SetupError};

pub use greetings::run_greeting_cases;

use crate::{KitchenClient, KitchenService};

/// Maximum number of characters of a wrong response to print.
const PRINTED_CHARS_MAX: usize = 300;

/// The reason why a case failed.
#[derive(Debug)]
pub struct CaseFailure(String);

impl<E: Display> From<RpcError<E>> for CaseFailure {
    fn from(error: RpcError<E>) -> Self {
        Self(error.to_string())
    }
}

impl From<SetupError> for CaseFailure {
    fn from(error: SetupError) -> Self {
        Self(error.to_string())
    }
}

impl From<crate::BoxError> for CaseFailure {
    fn from(error: crate::BoxError) -> Self {
        Self(error.to_string())
    }
}

impl From<String> for CaseFailure {
    fn from(reason: String) -> Self {
        Self(reason)
    }
}

/// The result of a case.
pub type Outcome = Result<(), CaseFailure>;

/// The selection of cases to run, and the counts of their results.
#[derive(Debug, Default)]
pub struct CaseRunner {
    only: BTreeSet<String>,
    skip: BTreeSet<String>,
    known_cases: BTreeSet<String>,
    ran: usize,
    failed: usize,
}

impl CaseRunner {
    /// Selects the cases in `only`, or all cases if it is empty, except those in `skip`.
    pub fn new(only: Vec<String>, skip: Vec<String>) -> Self {
        Self {
            only: only.into_iter().collect(),
            skip: skip.into_iter().collect(),
            ..Self::default()
        }
    }

    /// Runs a case if it is selected, and prints its result.
    pub async fn case(&mut self, name: &str, work: impl Future<Output = Outcome>) {
        self.known_cases.insert(name.into());
        if (self.only.is_empty() || self.only.contains(name)) && !self.skip.contains(name) {
            self.execute_case(name, work).await;
        }
    }

    /// Runs a case that needs a specially configured server. It runs only if `only` names it.
    pub async fn opt_in_case(&mut self, name: &str, work: impl Future<Output = Outcome>) {
        self.known_cases.insert(name.into());
        if self.only.contains(name) {
            self.execute_case(name, work).await;
        }
    }

    async fn execute_case(&mut self, name: &str, work: impl Future<Output = Outcome>) {
        self.ran += 1;
        match work.await {
            Ok(()) => println!("ok {name}"),
            Err(CaseFailure(reason)) => {
                self.failed += 1;
                println!("WRONG {name}: {}", shorten(&reason));
            }
        }
    }

    /// Prints the totals. Returns true if at least one case ran, all passed, and all selected names
    /// exist.
    pub fn finish(self) -> bool {
        let unknown: Vec<&String> = (self.only.iter().chain(&self.skip))
            .filter(|name| !self.known_cases.contains(*name))
            .collect();
        if !unknown.is_empty() {
            println!(
                "no such case: {unknown:?}; there are {:?}",
                self.known_cases
            );
        }
        println!("{} cases, {} wrong", self.ran, self.failed);
        self.failed == 0 && self.ran > 0 && unknown.is_empty()
    }
}

/// A client for the `Kitchen` server under test.
pub struct Remote {
    url: String,
    kitchen: KitchenClient,
    /// A local implementation that computes the expected responses.
    local: KitchenService,
}

impl Remote {
    /// Creates a client for the server at `host` and `port`.
    ///
    /// # Errors
    ///
    /// Fails if the address is malformed.
    pub fn new(host: &str, port: u16) -> Result<Self, CaseFailure> {
        Self::from_url(format!("bolt://{host}:{port}"))
    }

    /// Creates a client for the server at `url`, in any binding.
    ///
    /// # Errors
    ///
    /// Fails if the URL is malformed.
    pub fn from_url(url: String) -> Result<Self, CaseFailure> {
        Ok(Self {
            kitchen: KitchenClient::direct(&url, consumer_options())?,
            url,
            local: KitchenService::default(),
        })
    }

    fn kitchen_with(&self, options: ConsumerOptions) -> Result<KitchenClient, CaseFailure> {
        Ok(KitchenClient::direct(&self.url, options)?)
    }

    /// Returns a consumer for generic calls to `interface`.
    fn generic_consumer(&self, interface: &str) -> Result<Consumer, CaseFailure> {
        let version = "1.0".into();
        let options = ConsumerOptions {
            version,
            ..consumer_options()
        };
        Ok(Consumer::direct(interface, &self.url, options)?)
    }
}

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the consumer options for all cases. Heartbeats are frequent enough to be observed, and
/// the depth limit fits the `deep` case. Timeouts are long because a 10 MB message blocks the
/// Node.js server on a busy host.
fn consumer_options() -> ConsumerOptions {
    ConsumerOptions {
        timeout: WAIT_TIMEOUT,
        connection: ClientOptions {
            heartbeat_interval: Duration::from_millis(300),
            heartbeat_timeout: WAIT_TIMEOUT,
            ..ClientOptions::default()
        },
        hessian: Limits {
            depth_max: 500,
            ..Limits::default()
        },
        ..ConsumerOptions::default()
    }
}

/// Runs every case, including `calls` calls with random arguments.
pub async fn run_kitchen_cases(run: &mut CaseRunner, remote: &Remote, calls: u32, seed: u64) {
    values::run_cases(run, remote).await;
    structures::run_cases(run, remote).await;
    failures::run_cases(run, remote).await;
    invocation_styles::run_cases(run, remote).await;
    generic::run_cases(run, remote).await;
    bindings::run_cases(run, remote).await;
    random_calls::run_cases(run, remote, calls, seed).await;
}

/// Runs a case that compares the remote and the local response for each input. The optional view
/// converts both before the comparison.
macro_rules! each {
    ($run:ident, $remote:ident, $name:literal, $method:ident, $inputs:expr) => {
        each!(
            $run,
            $remote,
            $name,
            $method,
            $inputs,
            std::convert::identity
        )
    };
    ($run:ident, $remote:ident, $name:literal, $method:ident, $inputs:expr, $view:expr) => {
        $run.case($name, async {
            for input in $inputs {
                let expected = $crate::Kitchen::$method(&$remote.local, input.clone()).await;
                let result = $remote.kitchen.$method(input.clone()).await;
                let got = result.map_err(|error| {
                    $crate::cases::CaseFailure::from(format!(
                        "for {}: {error}",
                        $crate::cases::shorten(&format!("{input:?}"))
                    ))
                })?;
                $crate::cases::check_equal(&$view(expected), &$view(got))?;
            }
            Ok(())
        })
        .await
    };
}
use each;

fn check_equal<T: PartialEq + Debug>(expected: &T, actual: &T) -> Outcome {
    if expected == actual {
        return Ok(());
    }

    let expected = format!("{expected:?}");
    let actual = format!("{actual:?}");
    let common_prefix = (expected.chars().zip(actual.chars())).take_while(|(a, b)| a == b);
    let position = common_prefix.count();
    let excerpt = |text: &str| {
        shorten(
            &text
                .chars()
                .skip(position.saturating_sub(20))
                .collect::<String>(),
        )
    };

    Err(CaseFailure(format!(
        "at {position} expected {} but got {}",
        excerpt(&expected),
        excerpt(&actual)
    )))
}

fn check_true(description: &str, condition: bool) -> Outcome {
    if condition {
        Ok(())
    } else {
        Err(CaseFailure(format!("assertion failed: {description}")))
    }
}

fn shorten(text: &str) -> String {
    let line = text.replace(['\n', '\r'], " ");
    match line.char_indices().nth(PRINTED_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &line[..end]),
        None => line,
    }
}
