//! Test cases for any server of the `Kitchen` service. They have the same names as in the Java
//! client.

mod bindings;
mod failures;
mod generic;
mod greetings;
mod manners;
mod many;
mod structures;
mod values;

use std::collections::BTreeSet;
use std::fmt::{Debug, Display};
use std::time::Duration;

use diwan::hessian::Limits;
use diwan::net::bolt::ClientOptions;
use diwan::rpc::{Consumer, ConsumerOptions, RpcError, ServiceClient, SetupError};

pub use greetings::greetings;

use crate::{KitchenClient, KitchenService};

/// Maximum number of characters of a wrong response to print.
const SHOWN_MAX: usize = 300;

/// The reason why a case failed.
#[derive(Debug)]
pub struct Wrong(String);

impl<E: Display> From<RpcError<E>> for Wrong {
    fn from(error: RpcError<E>) -> Self {
        Self(error.to_string())
    }
}

impl From<SetupError> for Wrong {
    fn from(error: SetupError) -> Self {
        Self(error.to_string())
    }
}

impl From<String> for Wrong {
    fn from(problem: String) -> Self {
        Self(problem)
    }
}

/// The result of a case.
pub type Outcome = Result<(), Wrong>;

/// The selection of cases to run, and the counts of their results.
#[derive(Debug, Default)]
pub struct Run {
    only: BTreeSet<String>,
    skip: BTreeSet<String>,
    seen: BTreeSet<String>,
    ran: usize,
    wrong: usize,
}

impl Run {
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
        self.seen.insert(name.into());
        if (self.only.is_empty() || self.only.contains(name)) && !self.skip.contains(name) {
            self.check(name, work).await;
        }
    }

    /// Runs a case that needs a specially configured server. It runs only if `only` names it.
    pub async fn special(&mut self, name: &str, work: impl Future<Output = Outcome>) {
        self.seen.insert(name.into());
        if self.only.contains(name) {
            self.check(name, work).await;
        }
    }

    async fn check(&mut self, name: &str, work: impl Future<Output = Outcome>) {
        self.ran += 1;
        match work.await {
            Ok(()) => println!("ok {name}"),
            Err(Wrong(problem)) => {
                self.wrong += 1;
                println!("WRONG {name}: {}", shortened(&problem));
            }
        }
    }

    /// Prints the totals. Returns true if at least one case ran, all passed, and all selected names
    /// exist.
    pub fn finish(self) -> bool {
        let unknown: Vec<&String> = (self.only.iter().chain(&self.skip))
            .filter(|name| !self.seen.contains(*name))
            .collect();
        if !unknown.is_empty() {
            println!("no such case: {unknown:?}; there are {:?}", self.seen);
        }
        println!("{} cases, {} wrong", self.ran, self.wrong);
        self.wrong == 0 && self.ran > 0 && unknown.is_empty()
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
    pub fn new(host: &str, port: u16) -> Result<Self, Wrong> {
        Self::at(format!("bolt://{host}:{port}"))
    }

    /// Creates a client for the server at `url`, in any binding.
    ///
    /// # Errors
    ///
    /// Fails if the URL is malformed.
    pub fn at(url: String) -> Result<Self, Wrong> {
        Ok(Self {
            kitchen: KitchenClient::direct(&url, options())?,
            url,
            local: KitchenService::default(),
        })
    }

    fn kitchen_with(&self, options: ConsumerOptions) -> Result<KitchenClient, Wrong> {
        Ok(KitchenClient::direct(&self.url, options)?)
    }

    /// Returns a consumer for generic calls to `interface`.
    fn any(&self, interface: &str) -> Result<Consumer, Wrong> {
        let version = "1.0".into();
        let options = ConsumerOptions {
            version,
            ..options()
        };
        Ok(Consumer::direct(interface, &self.url, options)?)
    }
}

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the consumer options for all cases. Heartbeats are frequent enough to be observed, and
/// the depth limit fits the `deep` case. Timeouts are long because a 10 MB message blocks the
/// Node.js server on a busy host.
fn options() -> ConsumerOptions {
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
pub async fn kitchen(run: &mut Run, remote: &Remote, calls: u32, seed: u64) {
    values::run(run, remote).await;
    structures::run(run, remote).await;
    failures::run(run, remote).await;
    manners::run(run, remote).await;
    generic::run(run, remote).await;
    bindings::run(run, remote).await;
    many::run(run, remote, calls, seed).await;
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
                let got = $remote.kitchen.$method(input.clone()).await;
                let got = got.map_err(|error| {
                    $crate::cases::Wrong::from(format!(
                        "for {}: {error}",
                        $crate::cases::shortened(&format!("{input:?}"))
                    ))
                })?;
                $crate::cases::equal(&$view(expected), &$view(got))?;
            }
            Ok(())
        })
        .await
    };
}
use each;

fn equal<T: PartialEq + Debug>(expected: &T, got: &T) -> Outcome {
    if expected == got {
        return Ok(());
    }
    let (expected, got) = (format!("{expected:?}"), format!("{got:?}"));
    let same = (expected.chars().zip(got.chars())).take_while(|(a, b)| a == b);
    let at = same.count();
    let from =
        |text: &str| shortened(&text.chars().skip(at.saturating_sub(20)).collect::<String>());
    Err(Wrong(format!(
        "at {at} expected {} but got {}",
        from(&expected),
        from(&got)
    )))
}

fn is_true(what: &str, holds: bool) -> Outcome {
    if holds {
        Ok(())
    } else {
        Err(Wrong(format!("assertion failed: {what}")))
    }
}

fn shortened(text: &str) -> String {
    let line = text.replace(['\n', '\r'], " ");
    match line.char_indices().nth(SHOWN_MAX) {
        Some((end, _)) => format!("{}...", &line[..end]),
        None => line,
    }
}
