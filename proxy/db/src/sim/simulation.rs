//! One simulation run: its actors, the injected faults and the final invariants.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use diwan_sim_cluster::Random;
use diwan_wire_hash::{FNV_OFFSET_BASIS, fnv1a_extend};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use super::database::{SimConnection, SimDatabase};
use super::store::{self, Disk, SimStore, StoreConnection};
use crate::cluster::Counters;
use crate::xa::{
    CommitBranch, CommitOutcome, DecisionLogs, Decisions, SharedLogs, commit_transaction,
    run_statements, sweep_server,
};

const DATABASES: usize = 3;
const PROXIES: usize = 3;
const CLIENTS: usize = 3;
/// Number of accounts on each database.
pub(super) const ACCOUNTS: u64 = 4;
pub(super) const BALANCE: i64 = 1_000;
const FAULT_PERIOD: Duration = Duration::from_secs(40);
/// Length of the final fault-free period, in which all open transactions must be resolved.
const FAULT_FREE_PERIOD: Duration = Duration::from_secs(60);

/// The outcome of a transfer as reported to its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Transfer {
    databases: BTreeSet<usize>,
    /// `None` if the client received no outcome or an unknown one.
    is_committed: Option<bool>,
}

/// An invariant that does not hold at the end of a simulation run.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Violation {
    #[error("ds_{database} still has prepared branches: {xids:?}")]
    PreparedBranches { database: usize, xids: Vec<String> },
    #[error("the total balance is {actual}, expected {expected}")]
    TotalBalance { actual: i64, expected: i64 },
    /// A transfer is not atomic, or contradicts the outcome reported to its client.
    #[error("transfer {number} is committed on {committed_count} databases: {transfer:?}")]
    Transfer {
        number: u64,
        committed_count: usize,
        transfer: Transfer,
    },
}

/// Result of a simulation run.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SimulationReport {
    pub(super) committed: u64,
    /// Number of branches that recovery resolved instead of their session.
    pub(super) recovered_branches: u64,
    digest: u64,
}

pub(super) struct Simulation {
    random: Mutex<Random>,
    /// Whether to acknowledge some decisions without storing them, to verify that the checks detect
    /// this.
    pub(super) loses_decisions: bool,
    fault_free_from: Instant,
    databases: Vec<Mutex<SimDatabase>>,
    store: Mutex<SimStore>,
    disks: Mutex<Vec<Disk>>,
    /// Time until which each proxy is paused. `partitioned_until` is the time until which it cannot
    /// reach the logs.
    paused_until: Mutex<[Option<Instant>; PROXIES]>,
    partitioned_until: Mutex<[Option<Instant>; PROXIES]>,
    transfers: Mutex<Vec<Transfer>>,
    recovered_branches: Mutex<u64>,
}

impl Simulation {
    /// Runs one simulation.
    pub(super) fn run_seed(
        seed: u64,
        loses_decisions: bool,
    ) -> Result<SimulationReport, Violation> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        runtime.unwrap().block_on(async {
            let simulation = Arc::new(Self {
                random: Mutex::new(Random::new(seed)),
                loses_decisions,
                fault_free_from: Instant::now() + FAULT_PERIOD,
                databases: (0..DATABASES).map(|_| Mutex::default()).collect(),
                store: Mutex::default(),
                disks: Mutex::new(vec![Disk::default(); PROXIES]),
                paused_until: Mutex::default(),
                partitioned_until: Mutex::default(),
                transfers: Mutex::default(),
                recovered_branches: Mutex::default(),
            });

            // In a quarter of the runs, each proxy has its log on a local disk.
            let is_shared = !seed.is_multiple_of(4);
            let mut proxies: Vec<JoinHandle<()>> = (0..PROXIES)
                .map(|proxy| tokio::spawn(run_proxy(simulation.clone(), proxy, is_shared)))
                .collect();

            simulation.inject_faults(&mut proxies, is_shared).await;
            sleep_until(simulation.fault_free_from + FAULT_FREE_PERIOD).await;
            // The clients have stopped, and recovery has had time to finish.
            let report = simulation.check_invariants();
            proxies.iter().for_each(JoinHandle::abort);
            report
        })
    }

    fn draw<T>(&self, draw: impl FnOnce(&mut Random) -> T) -> T {
        draw(&mut self.random.lock())
    }

    pub(super) fn random_between(&self, from: u64, to: u64) -> u64 {
        self.draw(|random| random.between(from, to))
    }

    pub(super) fn database(&self, number: usize) -> MutexGuard<'_, SimDatabase> {
        self.databases[number].lock()
    }

    pub(super) fn store(&self) -> MutexGuard<'_, SimStore> {
        self.store.lock()
    }

    pub(super) fn disks(&self) -> MutexGuard<'_, Vec<Disk>> {
        self.disks.lock()
    }

    fn is_fault_free(&self) -> bool {
        Instant::now() >= self.fault_free_from
    }

    /// Returns a random one-way network delay.
    pub(super) fn delay(&self) -> Duration {
        let is_slow = !self.is_fault_free() && self.draw(|random| random.permille(5));
        let delay_us_max = if is_slow { 3_000_000 } else { 5_000 };
        Duration::from_micros(self.random_between(50, delay_us_max))
    }

    /// Returns whether to drop a message.
    pub(super) fn drops_message(&self) -> bool {
        !self.is_fault_free() && self.draw(|random| random.permille(8))
    }

    /// Returns the delay until a database detects a disconnect: almost none, or a keepalive
    /// timeout.
    pub(super) fn disconnect_detection_delay(&self) -> Duration {
        let is_late = !self.is_fault_free() && self.draw(|random| random.chance(1, 5));
        Duration::from_millis(self.random_between(0, if is_late { 20_000 } else { 5 }))
    }

    /// Waits while the proxy is paused, so that it neither sends nor receives.
    pub(super) async fn wait_while_paused(&self, proxy: usize) {
        let until = self.paused_until.lock()[proxy];
        if let Some(until) = until {
            sleep_until(until).await;
        }
    }

    pub(super) async fn simulate_latency(&self, proxy: usize) {
        self.wait_while_paused(proxy).await;
        sleep(self.delay()).await;
        self.wait_while_paused(proxy).await;
    }

    /// Returns whether a proxy is partitioned from the log store.
    pub(super) fn is_partitioned(&self, proxy: usize) -> bool {
        let until = self.partitioned_until.lock()[proxy];
        until.is_some_and(|until| Instant::now() < until)
    }

    /// Injects random faults until the fault-free period starts.
    async fn inject_faults(self: &Arc<Self>, proxies: &mut [JoinHandle<()>], is_shared: bool) {
        loop {
            sleep(Duration::from_millis(self.random_between(50, 4_000))).await;
            if self.is_fault_free() {
                return;
            }

            let proxy = self.random_between(0, PROXIES as u64 - 1) as usize;
            let fault_duration = Duration::from_millis(self.random_between(0, 12_000));
            let until = (Instant::now() + fault_duration).min(self.fault_free_from);

            match self.random_between(0, 9) {
                0..=3 => {
                    proxies[proxy].abort();
                    let simulation = self.clone();
                    let downtime = self.random_between(0, 3_000);
                    proxies[proxy] = tokio::spawn(async move {
                        sleep(Duration::from_millis(downtime)).await;
                        run_proxy(simulation, proxy, is_shared).await;
                    });
                }
                4 | 5 => {
                    let database = self.random_between(0, DATABASES as u64 - 1) as usize;
                    let downtime = until - Instant::now();
                    self.database(database).crash(downtime);
                }
                6 => self.store().down_until = Some(until),
                7 => self.partitioned_until.lock()[proxy] = Some(until),
                _ => self.paused_until.lock()[proxy] = Some(until),
            }
        }
    }

    /// Verifies the final state: no branch is still prepared, the total balance is unchanged, and
    /// each transfer is atomic and has the outcome reported to its client.
    fn check_invariants(&self) -> Result<SimulationReport, Violation> {
        let mut sum = 0;
        for number in 0..DATABASES {
            let database = self.database(number);
            let unresolved = database.prepared_xids();
            if !unresolved.is_empty() {
                return Err(Violation::PreparedBranches {
                    database: number,
                    xids: unresolved.iter().map(ToString::to_string).collect(),
                });
            }
            sum += database.total_balance();
        }

        let expected = DATABASES as i64 * ACCOUNTS as i64 * BALANCE;
        if sum != expected {
            return Err(Violation::TotalBalance {
                actual: sum,
                expected,
            });
        }

        let mut report = SimulationReport {
            committed: 0,
            recovered_branches: *self.recovered_branches.lock(),
            digest: FNV_OFFSET_BASIS,
        };

        for (number, transfer) in (0..).zip(&*self.transfers.lock()) {
            let has_transfer = |index: &&usize| self.database(**index).transfers.contains(&number);
            let committed_count = transfer.databases.iter().filter(has_transfer).count();
            let is_atomic = committed_count == 0 || committed_count == transfer.databases.len();
            let is_committed = committed_count > 0;
            // `transfer.is_committed` is `None` if the client did not learn the outcome.
            if !is_atomic
                || transfer
                    .is_committed
                    .is_some_and(|reported| reported != is_committed)
            {
                return Err(Violation::Transfer {
                    number,
                    committed_count,
                    transfer: transfer.clone(),
                });
            }

            report.committed += u64::from(is_committed);
            // The digest lets a test compare two runs with the same seed.
            let bits = u8::from(is_committed) << 1 | u8::from(transfer.is_committed.is_some());
            report.digest = fnv1a_extend(report.digest, [bits]);
        }
        Ok(report)
    }
}

/// Runs a proxy until its task is aborted.
async fn run_proxy(simulation: Arc<Simulation>, proxy: usize, is_shared: bool) {
    let names = (0..DATABASES).map(|number| format!("ds_{number}"));
    let logs = if is_shared {
        let simulation = simulation.clone();
        let shared = SharedLogs::new(StoreConnection { simulation, proxy });
        DecisionLogs::shared(shared, names.collect()).await
    } else {
        DecisionLogs::unshared(Decisions::new(store::open_disk_log(&simulation, proxy)))
    };

    let logs = Arc::new(logs);
    let mut tasks = JoinSet::new();
    let task_logs = logs.clone();
    tasks.spawn(async move {
        task_logs.reacquire_when_lost().await;
        std::future::pending::<()>().await;
    });

    let task_logs = logs.clone();
    tasks.spawn(async move {
        loop {
            sleep(Duration::from_secs(1)).await;
            let _ = task_logs.check_peer_logs().await;
        }
    });

    for database in 0..DATABASES {
        tasks.spawn(run_recovery(
            simulation.clone(),
            proxy,
            database,
            logs.clone(),
        ));
    }
    for _ in 0..CLIENTS {
        tasks.spawn(run_transfers(simulation.clone(), proxy, logs.clone()));
    }
    while tasks.join_next().await.is_some() {}
}

/// Periodically resolves the branches that sessions have left on a database.
async fn run_recovery(
    simulation: Arc<Simulation>,
    proxy: usize,
    database: usize,
    logs: Arc<DecisionLogs>,
) {
    let mut connection = None;
    loop {
        sleep(Duration::from_secs(2)).await;
        if connection.is_none() {
            connection = SimConnection::connect(&simulation, proxy, database)
                .await
                .ok();
        }
        let Some(server) = &mut connection else {
            continue;
        };
        match sweep_server(&logs, server).await {
            Ok(swept) => {
                *simulation.recovered_branches.lock() += swept.committed + swept.rolled_back
            }
            Err(_) => connection = None,
        }
        logs.forget_expired(|_| tokio::time::Instant::now());
    }
}

/// Runs a client that makes transfers until the fault-free period starts.
async fn run_transfers(simulation: Arc<Simulation>, proxy: usize, logs: Arc<DecisionLogs>) {
    let counters = Counters::default();
    while !simulation.is_fault_free() {
        sleep(Duration::from_millis(simulation.random_between(1, 60))).await;
        let random_below = |count: usize| simulation.random_between(0, count as u64 - 1);
        // Choose two accounts, which may be on the same database.
        let account_databases = [
            random_below(DATABASES) as usize,
            random_below(DATABASES) as usize,
        ];
        let amount = random_below(50) as i64 + 1;
        let changes = [
            (random_below(ACCOUNTS as usize), -amount),
            (random_below(ACCOUNTS as usize), amount),
        ];

        let databases: BTreeSet<usize> = account_databases.into_iter().collect();
        let transfer_id = {
            let mut transfers = simulation.transfers.lock();
            transfers.push(Transfer {
                databases: databases.clone(),
                is_committed: None,
            });
            transfers.len() - 1
        };

        // Start one branch on each database, and apply that database's changes in it.
        let mut transaction = logs.begin();
        let mut connections = Vec::new();
        for database in databases {
            let Ok(mut connection) = SimConnection::connect(&simulation, proxy, database).await
            else {
                break;
            };
            let branch = transaction.branch(connection.connection);
            let mut statements = vec![format!("XA START {branch}")];
            for (side, (account, amount)) in account_databases.into_iter().zip(changes) {
                if side == database {
                    statements.push(format!("MOVE {transfer_id} {account} {amount}"));
                }
            }
            if run_statements(&mut connection, &statements).await.is_err() {
                break;
            }
            connections.push((connection, branch));
        }

        // Abandon a partly started transfer. It must leave no changes behind.
        if connections.len() < simulation.transfers.lock()[transfer_id].databases.len() {
            continue;
        }

        let parts = connections.iter_mut().map(|(server, branch)| CommitBranch {
            server,
            branch: *branch,
            has_changed: true,
            is_finished: false,
        });
        let mut parts: Vec<_> = parts.collect();
        let outcome = commit_transaction(&mut parts, &mut transaction, &counters).await;
        simulation.transfers.lock()[transfer_id].is_committed = match outcome {
            CommitOutcome::Committed | CommitOutcome::CommittedLate(_) => Some(true),
            CommitOutcome::RolledBack(_) => Some(false),
            CommitOutcome::Unknown(_) => None,
        };
    }
}
