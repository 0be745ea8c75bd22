//! One simulation run: its actors, the injected faults and the final invariants.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use diwan_sim::Random;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use super::database::{Database, SimConnection};
use super::store::{self, Disk, Store, Way};
use crate::cluster::Counters;
use crate::xa::{Decisions, Logs, Outcome, Part, SharedLogs, commit, say, sweep};

const DATABASES: usize = 3;
const PROXIES: usize = 3;
const CLIENTS: usize = 3;
/// Number of accounts on each database.
pub(super) const ACCOUNTS: u64 = 4;
pub(super) const BALANCE: i64 = 1_000;
const FAULTS: Duration = Duration::from_secs(40);
/// Length of the final fault-free period, in which all open transactions must be resolved.
const CALM: Duration = Duration::from_secs(60);

/// The outcome of a transfer as reported to its client.
#[derive(Debug)]
struct Transfer {
    databases: BTreeSet<usize>,
    /// `None` if the client received no outcome or an unknown one.
    is_committed: Option<bool>,
}

/// Result of a simulation run.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) committed: u64,
    /// Number of branches that recovery resolved instead of their session.
    pub(super) ended_late: u64,
    digest: u64,
}

pub(super) struct Simulation {
    random: Mutex<Random>,
    /// Whether to acknowledge some decisions without storing them, to verify that the checks detect
    /// this.
    pub(super) forgets: bool,
    calm_from: Instant,
    databases: Vec<Mutex<Database>>,
    place: Mutex<Store>,
    disks: Mutex<Vec<Disk>>,
    /// Time until which each proxy is paused. `cut_until` is the time until which it cannot reach
    /// the logs.
    paused_until: Mutex<[Option<Instant>; PROXIES]>,
    cut_until: Mutex<[Option<Instant>; PROXIES]>,
    transfers: Mutex<Vec<Transfer>>,
    ended_late: Mutex<u64>,
}

impl Simulation {
    /// Runs one simulation.
    pub(super) fn live(seed: u64, forgets: bool) -> Result<Report, String> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        runtime.unwrap().block_on(async {
            let world = Arc::new(Self {
                random: Mutex::new(Random::new(seed)),
                forgets,
                calm_from: Instant::now() + FAULTS,
                databases: (0..DATABASES).map(|_| Mutex::default()).collect(),
                place: Mutex::default(),
                disks: Mutex::new(vec![Disk::default(); PROXIES]),
                paused_until: Mutex::default(),
                cut_until: Mutex::default(),
                transfers: Mutex::default(),
                ended_late: Mutex::default(),
            });
            // In a quarter of the runs, each proxy has its log on a local disk.
            let is_shared = !seed.is_multiple_of(4);
            let mut proxies: Vec<JoinHandle<()>> = (0..PROXIES)
                .map(|proxy| tokio::spawn(proxy_lives(world.clone(), proxy, is_shared)))
                .collect();
            world.disturb(&mut proxies, is_shared).await;
            sleep_until(world.calm_from + CALM).await;
            // The clients have stopped, and recovery has had time to finish.
            let report = world.check();
            proxies.iter().for_each(JoinHandle::abort);
            report
        })
    }

    fn draw<T>(&self, draw: impl FnOnce(&mut Random) -> T) -> T {
        draw(&mut self.random.lock().unwrap())
    }

    pub(super) fn between(&self, from: u64, to: u64) -> u64 {
        self.draw(|random| random.between(from, to))
    }

    pub(super) fn database(&self, number: usize) -> MutexGuard<'_, Database> {
        self.databases[number].lock().unwrap()
    }

    pub(super) fn place(&self) -> MutexGuard<'_, Store> {
        self.place.lock().unwrap()
    }

    pub(super) fn disks(&self) -> MutexGuard<'_, Vec<Disk>> {
        self.disks.lock().unwrap()
    }

    fn is_calm(&self) -> bool {
        Instant::now() >= self.calm_from
    }

    /// Returns a random one-way network delay.
    pub(super) fn delay(&self) -> Duration {
        let is_slow = !self.is_calm() && self.draw(|random| random.permille(5));
        let most = if is_slow { 3_000_000 } else { 5_000 };
        Duration::from_micros(self.between(50, most))
    }

    /// Returns whether to drop a message.
    pub(super) fn loses(&self) -> bool {
        !self.is_calm() && self.draw(|random| random.permille(8))
    }

    /// Returns the delay until a database detects a disconnect: almost none, or a keepalive
    /// timeout.
    pub(super) fn until_noticed(&self) -> Duration {
        let is_late = !self.is_calm() && self.draw(|random| random.chance(1, 5));
        Duration::from_millis(self.between(0, if is_late { 20_000 } else { 5 }))
    }

    /// Waits while the proxy is paused, so that it neither sends nor receives.
    pub(super) async fn not_paused(&self, proxy: usize) {
        let until = self.paused_until.lock().unwrap()[proxy];
        if let Some(until) = until {
            sleep_until(until).await;
        }
    }

    pub(super) async fn travel(&self, proxy: usize) {
        self.not_paused(proxy).await;
        sleep(self.delay()).await;
        self.not_paused(proxy).await;
    }

    /// Returns whether a proxy is partitioned from the log store.
    pub(super) fn is_cut(&self, proxy: usize) -> bool {
        let until = self.cut_until.lock().unwrap()[proxy];
        until.is_some_and(|until| Instant::now() < until)
    }

    /// Injects random faults until the fault-free period starts.
    async fn disturb(self: &Arc<Self>, proxies: &mut [JoinHandle<()>], is_shared: bool) {
        loop {
            sleep(Duration::from_millis(self.between(50, 4_000))).await;
            if self.is_calm() {
                return;
            }
            let proxy = self.between(0, PROXIES as u64 - 1) as usize;
            let soon = Duration::from_millis(self.between(0, 12_000));
            let until = (Instant::now() + soon).min(self.calm_from);
            match self.between(0, 9) {
                0..=3 => {
                    proxies[proxy].abort();
                    let (world, away) = (self.clone(), self.between(0, 3_000));
                    proxies[proxy] = tokio::spawn(async move {
                        sleep(Duration::from_millis(away)).await;
                        proxy_lives(world, proxy, is_shared).await;
                    });
                }
                4 | 5 => {
                    let database = self.between(0, DATABASES as u64 - 1) as usize;
                    let away = until - Instant::now();
                    self.database(database).crash(away);
                }
                6 => self.place().away_until = Some(until),
                7 => self.cut_until.lock().unwrap()[proxy] = Some(until),
                _ => self.paused_until.lock().unwrap()[proxy] = Some(until),
            }
        }
    }

    fn check(&self) -> Result<Report, String> {
        let mut sum = 0;
        for number in 0..DATABASES {
            let database = self.database(number);
            let left = database.prepared();
            if !left.is_empty() {
                return Err(format!("ds_{number} still has prepared branches: {left:?}"));
            }
            sum += database.sum();
        }
        let expected = DATABASES as i64 * ACCOUNTS as i64 * BALANCE;
        if sum != expected {
            return Err(format!("the total balance is {sum}, expected {expected}"));
        }
        let mut report = Report {
            committed: 0,
            ended_late: *self.ended_late.lock().unwrap(),
            digest: 0xcbf2_9ce4_8422_2325,
        };
        for (number, transfer) in (0..).zip(&*self.transfers.lock().unwrap()) {
            let is_there = |at: &&usize| self.database(**at).transfers.contains(&number);
            let there = transfer.databases.iter().filter(is_there).count();
            let is_whole = there == 0 || there == transfer.databases.len();
            let is_committed = there > 0;
            if !is_whole
                || transfer
                    .is_committed
                    .is_some_and(|told| told != is_committed)
            {
                return Err(format!(
                    "transfer {number} is committed on {there} databases: {transfer:?}"
                ));
            }
            report.committed += u64::from(is_committed);
            let bits = u64::from(is_committed) << 1 | u64::from(transfer.is_committed.is_some());
            report.digest = (report.digest ^ bits).wrapping_mul(0x0100_0000_01b3);
        }
        Ok(report)
    }
}

/// Runs a proxy until its task is aborted.
async fn proxy_lives(world: Arc<Simulation>, proxy: usize, is_shared: bool) {
    let names = (0..DATABASES).map(|number| format!("ds_{number}"));
    let logs = if is_shared {
        let world = world.clone();
        let shared = SharedLogs::new(Way { world, proxy });
        Logs::shared(shared, names.collect()).await
    } else {
        Logs::alone(Decisions::new(store::open(&world, proxy)))
    };
    let logs = Arc::new(logs);
    let mut tasks = JoinSet::new();
    let own = logs.clone();
    tasks.spawn(async move {
        own.keep_own().await;
        std::future::pending::<()>().await;
    });
    let own = logs.clone();
    tasks.spawn(async move {
        loop {
            sleep(Duration::from_secs(1)).await;
            let _ = own.look_around().await;
        }
    });
    for database in 0..DATABASES {
        tasks.spawn(finish(world.clone(), proxy, database, logs.clone()));
    }
    for _ in 0..CLIENTS {
        tasks.spawn(move_money(world.clone(), proxy, logs.clone()));
    }
    while tasks.join_next().await.is_some() {}
}

/// Periodically resolves the branches that sessions have left on a database.
async fn finish(world: Arc<Simulation>, proxy: usize, database: usize, logs: Arc<Logs>) {
    let mut line = None;
    loop {
        sleep(Duration::from_secs(2)).await;
        if line.is_none() {
            line = SimConnection::connect(&world, proxy, database).await.ok();
        }
        let Some(server) = &mut line else { continue };
        match sweep(&logs, server).await {
            Ok(swept) => *world.ended_late.lock().unwrap() += swept.committed + swept.rolled_back,
            Err(_) => line = None,
        }
        logs.tidy(|_| tokio::time::Instant::now());
    }
}

/// Runs a client that makes transfers until the fault-free period starts.
async fn move_money(world: Arc<Simulation>, proxy: usize, logs: Arc<Logs>) {
    let counters = Counters::default();
    while !world.is_calm() {
        sleep(Duration::from_millis(world.between(1, 60))).await;
        let any = |count: usize| world.between(0, count as u64 - 1);
        let sides = [any(DATABASES) as usize, any(DATABASES) as usize];
        let amount = any(50) as i64 + 1;
        let changes = [
            (any(ACCOUNTS as usize), -amount),
            (any(ACCOUNTS as usize), amount),
        ];
        let databases: BTreeSet<usize> = sides.into_iter().collect();
        let transfer = {
            let mut transfers = world.transfers.lock().unwrap();
            transfers.push(Transfer {
                databases: databases.clone(),
                is_committed: None,
            });
            transfers.len() - 1
        };
        let mut undecided = logs.begin();
        let mut lines = Vec::new();
        for database in databases {
            let Ok(mut line) = SimConnection::connect(&world, proxy, database).await else {
                break;
            };
            let branch = undecided.branch(line.connection);
            let mut all = vec![format!("XA START {branch}")];
            for (side, (account, amount)) in sides.into_iter().zip(changes) {
                if side == database {
                    all.push(format!("MOVE {transfer} {account} {amount}"));
                }
            }
            if say(&mut line, &all).await.is_err() {
                break;
            }
            lines.push((line, branch));
        }
        // Abandon a partly started transfer. It must leave no changes behind.
        if lines.len() < world.transfers.lock().unwrap()[transfer].databases.len() {
            continue;
        }
        let parts = lines.iter_mut().map(|(server, branch)| Part {
            server,
            branch: *branch,
            has_changed: true,
            is_over: false,
        });
        let mut parts: Vec<_> = parts.collect();
        let outcome = commit(&mut parts, &mut undecided, &counters).await;
        world.transfers.lock().unwrap()[transfer].is_committed = match outcome {
            Outcome::Committed | Outcome::CommittedLate(_) => Some(true),
            Outcome::RolledBack(_) => Some(false),
            Outcome::Unknown(_) => None,
        };
    }
}
