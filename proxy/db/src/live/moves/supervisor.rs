//! The task that runs the mover while this proxy has that role.
//!
//! A proxy takes the role if no running proxy has it, if a switch is overdue, or if it receives a
//! command. A takeover is cheap, so no command needs to be forwarded.

use std::sync::Weak;
use std::time::Duration;

use diwan_core_random::random;
use diwan_wire_admin::db::{MovePhase, MoveStatus};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::PublishedStatus;
use super::term::Term;
use crate::live::LiveConfig;
use crate::live::members::Member;
use crate::moves::mysql::{MysqlShard, prepare_tables};
use crate::moves::plan::Survey;
use crate::moves::{MoveError, Mover, Shards, Side};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const MEMBER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
pub(super) enum Action {
    Verify,
    Switch {
        to: Side,
        deadline: Duration,
        kills_sessions: bool,
    },
    Finish {
        active: Side,
    },
}

/// A command for the mover. Its result is the time for which transactions were held.
pub(in crate::live) struct Order {
    pub(super) action: Action,
    pub(super) reply: oneshot::Sender<Result<Duration, MoveError>>,
}

struct Supervisor {
    orders: mpsc::Receiver<Order>,
    /// The order that is being executed.
    order: Option<Order>,
    /// The last term of this proxy, unless it must not be continued.
    term: Option<u64>,
    /// The earliest time for the next attempt without an order.
    next_attempt: Instant,
    /// The configuration of the last attempt.
    configuration: u64,
    /// The run of the last attempt.
    run: u64,
    /// The cause of the last failure, until the mover has run for a while.
    problem: Option<String>,
}

pub(in crate::live) async fn supervise_moves(
    live: Weak<LiveConfig>,
    orders: mpsc::Receiver<Order>,
) {
    let mut supervisor = Supervisor {
        orders,
        order: None,
        term: None,
        next_attempt: Instant::now(),
        configuration: 0,
        run: 0,
        problem: None,
    };

    while let Some(live) = live.upgrade() {
        if supervisor.order.is_some() || supervisor.should_run(&live).await {
            supervisor.run(&live).await;
        } else {
            drop(live);
            supervisor.receive_order(POLL_INTERVAL).await;
        }
    }
}

impl Supervisor {
    async fn receive_order(&mut self, wait: Duration) {
        // An order that its sender has given up must not be executed much later.
        self.order = match self.orders.try_recv() {
            Ok(order) => Some(order),
            Err(_) if wait.is_zero() => None,
            Err(_) => timeout(wait, self.orders.recv()).await.ok().flatten(),
        }
        .filter(|order| !order.reply.is_closed());
    }

    fn reply(&mut self, outcome: Result<Duration, MoveError>) {
        if let Some(order) = self.order.take() {
            let _ = order.reply.send(outcome);
        }
    }

    async fn should_run(&mut self, live: &LiveConfig) -> bool {
        if live.cluster().settings.moving.is_none() {
            *live.moves.status.lock() = None;
            self.problem = None;
            return false;
        }

        let version = live.applied.lock().await.version.clone();
        let is_due =
            self.next_attempt <= Instant::now() || version.configuration != self.configuration;
        let other_mover = version
            .mover
            .filter(|mover| mover.proxy_id != live.proxy_id());
        let (Some(logs), Some(mover)) = (&live.options.logs, other_mover) else {
            // The applied version can be older than a successor's term.
            return is_due && !live.has_other_mover().await;
        };

        *live.moves.status.lock() = None;
        self.problem = None;
        // A new mover has its own time to end the hold of its predecessor.
        if live.gate.is_overdue() && version.hold.is_some_and(|hold| hold.term == mover.term) {
            return true;
        }
        if self.next_attempt > Instant::now() {
            return false;
        }

        self.next_attempt = Instant::now() + MEMBER_CHECK_INTERVAL;
        let members = Member::list(logs).await;
        members.is_ok_and(|members| {
            members
                .iter()
                .all(|member| member.proxy_id != mover.proxy_id)
        })
    }

    async fn run(&mut self, live: &LiveConfig) {
        self.next_attempt = Instant::now();
        let mut error = match Box::pin(self.serve(live)).await {
            Ok(()) => return,
            Err(error) => error,
        };

        // A successor closes this mover's connections.
        if live.has_other_mover().await {
            error = MoveError::Replaced;
        }

        self.next_attempt = Instant::now() + RETRY_DELAY;
        if !matches!(error, MoveError::Replaced) {
            let problem = error.to_string();
            if self.problem.as_ref() != Some(&problem) {
                tracing::warn!(problem, "the move has stopped; will retry");
            }
            self.problem = Some(problem);
            self.publish_status(live, MoveStatus::default());
        }
        self.reply(Err(error));
    }

    fn publish_status(&self, live: &LiveConfig, mut status: MoveStatus) {
        if let Some(problem) = &self.problem {
            status.phase = MovePhase::Stopped;
            status.problems.push(problem.clone());
        }

        *live.moves.status.lock() = Some(PublishedStatus {
            run: self.run,
            time: Instant::now(),
            status,
        });
    }

    /// Runs a mover until it fails or becomes outdated.
    async fn serve(&mut self, live: &LiveConfig) -> Result<(), MoveError> {
        let mut term = Term::acquire(live, &mut self.term).await?;
        self.configuration = term.configuration;
        if std::mem::replace(&mut self.run, term.record.run) != self.run {
            self.problem = None;
        }
        self.publish_status(live, MoveStatus::default());
        if let Some(Action::Finish { active }) = self.order.as_ref().map(|order| order.action) {
            let outcome = remove_move(&term, active).await;
            self.reply(outcome.map(|()| Duration::ZERO));
            return Ok(());
        }

        let mut shards = Shards::open(&term, term.record.clone()).await?;
        let tables = prepare_tables(&mut shards, &term.sides).await?;
        let mut mover = Mover::resume(shards, tables).await?;

        while !term.is_outdated() {
            let pause = mover.step().await?;
            // A problem in the binary log returns when the mover has read that far again.
            if mover.is_caught_up() {
                self.problem = None;
            }
            self.publish_status(live, mover.status());

            match self.order.as_ref().map(|order| order.action) {
                None => self.receive_order(pause).await,
                Some(Action::Verify) => {
                    let outcome = mover.start_verification().await;
                    self.publish_status(live, mover.status());
                    self.reply(outcome.map(|()| Duration::ZERO));
                }
                Some(Action::Finish { .. }) => break,
                Some(Action::Switch {
                    to,
                    deadline,
                    kills_sessions,
                }) => {
                    if let Err(error) = check_switch(live, &term, &mover, to).await {
                        self.reply(Err(error));
                        continue;
                    }
                    term.kills_sessions = kills_sessions;
                    let outcome = self.switch(live, &term, mover, deadline).await;
                    self.reply(outcome);
                    break;
                }
            }
        }
        Ok(())
    }

    async fn switch(
        &mut self,
        live: &LiveConfig,
        term: &Term<'_>,
        mut mover: Mover<MysqlShard>,
        deadline: Duration,
    ) -> Result<Duration, MoveError> {
        mover.approach(deadline).await?;
        let interruption = async {
            if let Some(order) = &mut self.order {
                order.reply.closed().await;
            }
        };

        let started = Instant::now();
        let outcome = mover.switch(term, deadline, random(), interruption).await;
        // Only a new term shows for certain that a failed commit will not take effect.
        self.term = None;
        self.publish_status(live, MoveStatus::default());
        let Err(error) = outcome else {
            tracing::info!(pause = ?started.elapsed(), "switched the tables of the move");
            return Ok(started.elapsed());
        };

        tracing::warn!(%error, "the switch of the move has failed");
        let recovery = async {
            let next = Term::acquire(live, &mut self.term).await?;
            Shards::open_active_side(&next, next.record.clone()).await?;
            Ok::<_, MoveError>(next.record.active)
        };
        match recovery.await {
            Ok(active) if active != term.record.active => Ok(started.elapsed()),
            Ok(_) => Err(MoveError::Refused(format!("{error}. Nothing has changed"))),
            Err(_) => Err(MoveError::Refused(format!(
                "{error}. `diwan db move status` shows which tables are in use"
            ))),
        }
    }
}

/// Repeats the checks of the plan, and fails unless all proxies can take part.
async fn check_switch(
    live: &LiveConfig,
    term: &Term<'_>,
    mover: &Mover<MysqlShard>,
    to: Side,
) -> Result<(), MoveError> {
    let record = &term.record;
    if record.active == to {
        let text = format!("clients already use the {} tables", to.name());
        return Err(MoveError::Refused(text));
    }
    mover.require_verified()?;

    let survey = Survey::run(&record.database, &term.sides, Some(record)).await?;
    if !survey.plan.problems.is_empty() {
        return Err(MoveError::Refused(survey.plan.problems.join("; ")));
    }
    if let Some(added) = survey
        .tables
        .iter()
        .find(|table| !record.tables.contains(table))
    {
        return Err(MoveError::Refused(format!(
            "the table {} is not part of the move yet: run `diwan db move start` again",
            added.name
        )));
    }

    // This waits for a proxy that has crashed to be removed, while the clients still run.
    live.announce_schema().await?;
    live.require_move_support().await
}

async fn remove_move(term: &Term<'_>, active: Side) -> Result<(), MoveError> {
    if term.record.active != active {
        return Err(MoveError::Refused(
            "a switch has just happened; try again".into(),
        ));
    }
    // The servers of the other side may be gone.
    let mut shards = match Shards::open(term, term.record.clone()).await {
        Ok(shards) => shards,
        Err(_) => Shards::open_active_side(term, term.record.clone()).await?,
    };
    term.finish().await?;

    for shard in shards.connections[active].values_mut() {
        if let Err(error) = shard.drop_state_table().await {
            tracing::warn!(%error, "cannot drop the table of the move's checkpoints");
        }
    }
    Ok(())
}
