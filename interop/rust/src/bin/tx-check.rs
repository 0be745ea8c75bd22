//! Tests Diwan's transaction client against a Diwan or Seata coordinator.
//!
//! `tx-check 127.0.0.1:8091` prints `PASS` or `FAIL` for each scenario, and exits with 1 if one
//! failed. Separate several nodes with commas. `tx-check serve 127.0.0.1:8091` runs a participant
//! for applications in other languages, and prints its address.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan::rpc::{ConsumerOptions, NoException, RpcError, Server, ServiceClient};
use diwan::tx::{
    Branch, ExceptionCode, GlobalStatus, PrepareError, Propagation, Tcc, TccAction,
    TransactionError, Transactional, TxClient, TxError, TxOptions, XidFilter, current_xid,
    in_transaction,
};
use parking_lot::Mutex;

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

type Error = Box<dyn std::error::Error>;

/// An error from the body of a transaction.
#[derive(Debug)]
enum WorkError {
    Transaction(TransactionError),
    Other(String),
}

impl From<TransactionError> for WorkError {
    fn from(error: TransactionError) -> Self {
        Self::Transaction(error)
    }
}

impl From<RpcError<NoException>> for WorkError {
    fn from(error: RpcError<NoException>) -> Self {
        Self::Other(error.to_string())
    }
}

/// A fault to inject into the next second-phase call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InjectedFault {
    Fails,
    Panics,
}

/// The steps that were applied, in order, and the faults to inject.
#[derive(Clone, Default)]
struct Account {
    steps: Arc<Mutex<Vec<String>>>,
    faults: Arc<Mutex<VecDeque<InjectedFault>>>,
}

impl Account {
    fn take_steps(&self) -> Vec<String> {
        std::mem::take(&mut *self.steps.lock())
    }
}

struct ChangeBalance {
    name: String,
    account: Account,
}

impl ChangeBalance {
    fn second_phase(&self, phase: &str, cents: i64) -> Result<(), String> {
        let fault = self.account.faults.lock().pop_front();
        assert!(fault != Some(InjectedFault::Panics), "injected panic");
        if fault == Some(InjectedFault::Fails) {
            return Err("injected failure".into());
        }
        self.account.steps.lock().push(format!("{phase} {cents}"));
        Ok(())
    }
}

impl TccAction for ChangeBalance {
    type Arguments = std::collections::BTreeMap<String, i64>;
    type Prepared = ();
    type Error = String;

    fn name(&self) -> &str {
        &self.name
    }

    async fn prepare(&self, _: &Branch, arguments: &Self::Arguments) -> Result<(), String> {
        let cents = cents_argument(arguments)?;
        if cents < 0 {
            return Err("a negative amount".into());
        }
        self.account.steps.lock().push(format!("try {cents}"));
        Ok(())
    }

    async fn commit(&self, _: &Branch, arguments: Self::Arguments) -> Result<(), String> {
        self.second_phase("commit", cents_argument(&arguments)?)
    }

    async fn rollback(&self, _: &Branch, arguments: Self::Arguments) -> Result<(), String> {
        self.second_phase("rollback", cents_argument(&arguments)?)
    }
}

fn cents_argument(arguments: &std::collections::BTreeMap<String, i64>) -> Result<i64, String> {
    let cents = arguments.get("cents").copied();
    cents.ok_or_else(|| "the argument `cents` is missing".to_owned())
}

#[diwan::service(interface = "com.diwan.interop.Participant")]
trait Participant {
    /// Changes the account in the caller's transaction. Returns an error message, or an empty
    /// string on success.
    async fn change(&self, cents: i64) -> String;

    /// Returns and clears the recorded steps.
    async fn steps(&self) -> Vec<String>;

    /// Runs a transaction that changes this account and that of the participant at `url`. Returns
    /// an error message, or an empty string on success.
    async fn transfer(&self, url: String, cents: i64, cents_there: i64) -> String;
}

struct ParticipantService {
    client: TxClient,
    tcc: Tcc<ChangeBalance>,
    account: Account,
}

impl Participant for ParticipantService {
    async fn change(&self, cents: i64) -> String {
        let arguments = [("cents".to_owned(), cents)].into();
        let result = self.tcc.prepare(&arguments).await;
        result.map_or_else(|error| error.to_string(), |()| String::new())
    }

    async fn steps(&self) -> Vec<String> {
        self.account.take_steps()
    }

    async fn transfer(&self, url: String, cents: i64, cents_there: i64) -> String {
        let work = async {
            error_if_not_empty(self.change(cents).await)?;
            let remote = ParticipantClient::direct(&url, consumer_options())
                .map_err(|error| WorkError::Other(error.to_string()))?;
            error_if_not_empty(remote.change(cents_there).await?)
        };
        match Transactional::new("mixed").run(&self.client, work).await {
            Ok(()) => String::new(),
            Err(WorkError::Other(reason)) => reason,
            Err(WorkError::Transaction(error)) => error.to_string(),
        }
    }
}

fn error_if_not_empty(message: String) -> Result<(), WorkError> {
    if message.is_empty() {
        Ok(())
    } else {
        Err(WorkError::Other(message))
    }
}

fn consumer_options() -> ConsumerOptions {
    ConsumerOptions {
        filters: vec![Arc::new(XidFilter)],
        timeout: WAIT_TIMEOUT,
        ..ConsumerOptions::default()
    }
}

/// A participant with its own connections to the coordinator.
struct RunningParticipant {
    account: Account,
    tcc: Tcc<ChangeBalance>,
    client: ParticipantClient,
    server: Server,
}

impl RunningParticipant {
    fn start(coordinator: &str, name: &str) -> Result<Self, Error> {
        let account = Account::default();
        let options = TxOptions::new(name, coordinator.split(','));

        // A coordinator may remember the actions of an earlier run.
        let name = format!("tx-check-{name}-{}", std::process::id());
        let action = ChangeBalance {
            name,
            account: account.clone(),
        };
        let client = TxClient::start(options)?;
        let tcc = client.tcc(action)?;

        let participant = ParticipantService {
            client,
            tcc: tcc.clone(),
            account: account.clone(),
        };
        let server = Server::builder("127.0.0.1:0")
            .publish(ParticipantServer::new(participant))
            .start()?;

        let url = format!("bolt://{}", server.local_addr());
        Ok(Self {
            account,
            tcc,
            client: ParticipantClient::direct(&url, consumer_options())?,
            server,
        })
    }

    async fn change(&self, cents: i64) -> Result<(), WorkError> {
        error_if_not_empty(self.client.change(cents).await?)
    }

    /// Returns and clears the recorded steps.
    fn take_steps(&self) -> Vec<String> {
        self.account.take_steps()
    }

    fn inject_faults(&self, faults: &[InjectedFault]) {
        self.account.faults.lock().extend(faults);
    }

    /// Waits until `count` steps are recorded, and returns them.
    async fn wait_for_steps(&self, count: usize) -> Result<Vec<String>, Error> {
        let started = Instant::now();
        while self.account.steps.lock().len() < count {
            if started.elapsed() > WAIT_TIMEOUT {
                return Err(format!(
                    "timed out waiting for more steps after {:?}",
                    self.take_steps()
                )
                .into());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(self.take_steps())
    }
}

struct Scenarios {
    client: TxClient,
    first: RunningParticipant,
    second: RunningParticipant,
}

fn check_equal<T: PartialEq<U> + Debug, U: Debug>(
    label: &str,
    actual: T,
    expected: U,
) -> Result<(), Error> {
    if actual == expected {
        Ok(())
    } else {
        Err(format!("{label}: {actual:?}, should be {expected:?}").into())
    }
}

impl Scenarios {
    async fn transfer(&self, cents: [i64; 2]) -> Result<String, WorkError> {
        let work = async {
            self.first.change(cents[0]).await?;
            self.second.change(cents[1]).await?;
            Ok(current_xid().unwrap_or_default())
        };
        Transactional::new("transfer").run(&self.client, work).await
    }

    async fn check_transactions_without_branches(&self) -> Result<(), Error> {
        let xid = self.client.begin("empty", WAIT_TIMEOUT).await?;
        check_equal(
            "status",
            self.client.status(&xid).await?,
            GlobalStatus::Begin,
        )?;
        check_equal(
            "commit",
            self.client.commit(&xid).await?,
            GlobalStatus::Committed,
        )?;

        let xid = self.client.begin("empty", WAIT_TIMEOUT).await?;
        check_equal(
            "rollback",
            self.client.rollback(&xid).await?,
            GlobalStatus::Rollbacked,
        )?;
        check_equal(
            "status",
            self.client.status(&xid).await?,
            GlobalStatus::Finished,
        )?;

        let unknown = "127.0.0.1:8091:1";
        let status = self.client.commit(unknown).await?;
        check_equal("commit of an unknown XID", status, GlobalStatus::Finished)?;
        let status = self.client.report(unknown, GlobalStatus::Committed).await?;
        check_equal("report of an unknown XID", status, GlobalStatus::Committed)
    }

    async fn check_commit(&self) -> Result<(), Error> {
        let xid = self
            .transfer([1, 2])
            .await
            .map_err(|error| format!("{error:?}"))?;
        check_equal("one", self.first.take_steps(), ["try 1", "commit 1"])?;
        check_equal("other", self.second.take_steps(), ["try 2", "commit 2"])?;
        check_equal(
            "status",
            self.client.status(&xid).await?,
            GlobalStatus::Finished,
        )
    }

    async fn check_rollback(&self) -> Result<(), Error> {
        match self.transfer([3, -4]).await {
            Err(WorkError::Other(reason)) => check_equal("reason", &*reason, "a negative amount")?,
            other => return Err(format!("{other:?}").into()),
        }
        check_equal("one", self.first.take_steps(), ["try 3", "rollback 3"])?;
        check_equal("other", self.second.take_steps(), ["rollback -4"])
    }

    async fn check_second_phase_retries(&self) -> Result<(), Error> {
        self.first
            .inject_faults(&[InjectedFault::Fails, InjectedFault::Panics]);
        let result = self.transfer([5, 6]).await;
        result.map_err(|error| format!("{error:?}"))?;
        check_equal(
            "one",
            self.first.wait_for_steps(2).await?,
            ["try 5", "commit 5"],
        )?;
        check_equal(
            "other",
            self.second.wait_for_steps(2).await?,
            ["try 6", "commit 6"],
        )?;
        self.first
            .inject_faults(&[InjectedFault::Panics, InjectedFault::Fails]);
        let rejected = self.transfer([7, -8]).await;
        check_equal("refused", rejected.is_err(), true)?;
        check_equal(
            "one",
            self.first.wait_for_steps(2).await?,
            ["try 7", "rollback 7"],
        )?;
        check_equal(
            "other",
            self.second.wait_for_steps(1).await?,
            ["rollback -8"],
        )
    }

    async fn check_timeout(&self) -> Result<(), Error> {
        let short = Transactional {
            timeout: Duration::from_millis(1500),
            ..Transactional::new("short")
        };
        let work = async {
            self.first.change(9).await?;
            let steps = self.first.wait_for_steps(2).await;
            steps.map_err(|error| WorkError::Other(error.to_string()))
        };

        match short.run(&self.client, work).await {
            Err(WorkError::Transaction(TransactionError::TimedOut { .. })) => Ok(()),
            other => Err(format!("{other:?}").into()),
        }
    }

    async fn check_late_branch_is_rejected(&self) -> Result<(), Error> {
        let xid = self.client.begin("late", WAIT_TIMEOUT).await?;
        self.client.rollback(&xid).await?;

        let arguments = [("cents".to_owned(), 1)].into();
        let late = in_transaction(&*xid, self.first.tcc.prepare(&arguments)).await;
        let expected_codes = [
            ExceptionCode::GlobalTransactionNotExist,
            ExceptionCode::GlobalTransactionNotActive,
        ];
        match late {
            Err(PrepareError::Register(TxError::Refused { code, .. }))
                if expected_codes.contains(&code) =>
            {
                check_equal("one", self.first.take_steps(), [""; 0])
            }
            other => Err(format!("{other:?}").into()),
        }
    }

    async fn check_nested_transactions(&self) -> Result<(), Error> {
        for (propagation, joins_outer) in [
            (Propagation::Required, true),
            (Propagation::RequiresNew, false),
        ] {
            let inner = Transactional {
                propagation,
                ..Transactional::new("inner")
            };

            let work = async {
                self.first.change(1).await?;
                // The inner transaction fails, and the outer one ignores the error.
                let inner = inner.run(&self.client, async {
                    self.second.change(2).await?;
                    Err::<(), _>(WorkError::Other("injected failure".into()))
                });
                let _ = inner.await;
                Ok::<_, WorkError>(())
            };

            let result = Transactional::new("outer").run(&self.client, work).await;
            result.map_err(|error| format!("{error:?}"))?;
            check_equal("one", self.first.take_steps(), ["try 1", "commit 1"])?;
            let final_step = if joins_outer {
                "commit 2"
            } else {
                "rollback 2"
            };
            check_equal("other", self.second.take_steps(), ["try 2", final_step])?;
        }
        Ok(())
    }
}

/// Runs every scenario against the comma-separated `coordinator` addresses, and prints its result.
/// Returns whether all passed.
async fn run_scenarios(coordinator: &str) -> Result<bool, Error> {
    let scenarios = Scenarios {
        client: TxClient::start(TxOptions::new("tx-check", coordinator.split(',')))?,
        first: RunningParticipant::start(coordinator, "one")?,
        second: RunningParticipant::start(coordinator, "other")?,
    };

    let mut passed = true;
    let mut report = |name: &str, result: Result<(), Error>| match result {
        Ok(()) => println!("PASS {name}"),
        Err(error) => {
            passed = false;
            println!("FAIL {name}: {error}");
            // Clear the recorded steps, so that they do not affect the next scenario.
            scenarios.first.take_steps();
            scenarios.second.take_steps();
        }
    };

    report(
        "transactions without branches",
        scenarios.check_transactions_without_branches().await,
    );
    report(
        "two participants over SOFARPC commit",
        scenarios.check_commit().await,
    );
    report(
        "two participants over SOFARPC roll back",
        scenarios.check_rollback().await,
    );
    report(
        "a branch that fails or panics is retried",
        scenarios.check_second_phase_retries().await,
    );
    report(
        "the coordinator rolls back a timed-out transaction",
        scenarios.check_timeout().await,
    );
    report(
        "a branch of a finished transaction is rejected",
        scenarios.check_late_branch_is_rejected().await,
    );
    report(
        "nested transactions",
        scenarios.check_nested_transactions().await,
    );
    Ok(passed)
}

/// Runs a participant until the process is killed.
async fn serve_participant(coordinator: &str) -> Result<bool, Error> {
    let participant = RunningParticipant::start(coordinator, "mixed")?;
    println!("listening on bolt://{}", participant.server.local_addr());
    std::future::pending().await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match &arguments[..] {
        [coordinator] => run_scenarios(coordinator).await,
        [serve, coordinator] if serve == "serve" => self::serve_participant(coordinator).await,
        _ => {
            eprintln!("usage: tx-check [serve] HOST:PORT[,HOST:PORT]...");
            return ExitCode::from(2);
        }
    };

    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
