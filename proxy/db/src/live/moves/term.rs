//! One term of a proxy as the mover. Each of its orders to the proxies names the term, and fails
//! once another one has started.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::live::gate::Hold;
use crate::live::members::Member;
use crate::live::shared_config::{ConfigVersion, Transition, read_version};
use crate::live::stored::StoredConfig;
use crate::live::{ChangeError, LiveConfig};
use crate::moves::mysql::{MysqlShard, SideConfig};
use crate::moves::{BySide, Environment, MoveError, MoveRecord, Side};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const STORE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn no_move() -> MoveError {
    MoveError::Refused("no move has been started".into())
}

impl StoredConfig {
    /// Returns the rules and the servers of both sides of a move.
    pub(super) fn sides(&self, record: &MoveRecord) -> Result<BySide<SideConfig>, ChangeError> {
        let side_config = |side: Side, stored: &Self| {
            SideConfig::new(side, &stored.settings()?, &record.database)
                .ok_or_else(|| ChangeError::Invalid(format!("{} is not defined", record.database)))
        };

        let mut switched = self.clone();
        switched.exchange_definition(&mut record.clone())?;
        Ok(BySide::with_active(
            record.active,
            side_config(record.active, self)?,
            side_config(record.active.other(), &switched)?,
        ))
    }
}

impl LiveConfig {
    /// Returns whether the log store promptly names another proxy as the mover.
    pub(super) async fn has_other_mover(&self) -> bool {
        let Some(logs) = &self.options.logs else {
            return false;
        };
        let Ok(Ok(version)) = timeout(STORE_TIMEOUT, read_version(logs)).await else {
            return false;
        };
        version
            .mover
            .is_some_and(|mover| mover.proxy_id != self.proxy_id())
    }
}

pub(super) struct Term<'a> {
    live: &'a LiveConfig,
    number: u64,
    /// The epoch of `stored`. The mover starts again when it changes.
    pub(super) configuration: u64,
    stored: StoredConfig,
    pub(super) record: MoveRecord,
    pub(super) sides: BySide<SideConfig>,
    /// Whether a switch closes the sessions that stay open.
    pub(super) kills_sessions: bool,
}

impl<'a> Term<'a> {
    /// Continues the term `known` if it is still the current one, and otherwise starts a new one.
    pub(super) async fn acquire(
        live: &'a LiveConfig,
        known: &mut Option<u64>,
    ) -> Result<Self, MoveError> {
        let mut applied = live.current_config().await?;
        if applied.stored.moving.is_none() {
            return Err(no_move());
        }
        if known.is_none() || applied.version.term() != *known {
            let proxy_id = live.proxy_id();
            *known = live.store(Transition::Lead { proxy_id }).await?.term();
            applied = live.current_config().await?;
        }

        let number = known
            .filter(|number| applied.version.term() == Some(*number))
            .ok_or(MoveError::Replaced)?;
        let record = applied.stored.moving.clone().ok_or_else(no_move)?;
        Ok(Self {
            live,
            number,
            configuration: applied.version.configuration,
            sides: applied.stored.sides(&record)?,
            stored: applied.stored,
            record,
            kills_sessions: false,
        })
    }

    fn is_in(&self, version: &ConfigVersion) -> bool {
        version.term() == Some(self.number) && version.configuration == self.configuration
    }

    /// Returns whether this proxy has learnt of another term or configuration.
    pub(super) fn is_outdated(&self) -> bool {
        let applied = self.live.applied.try_lock();
        applied.is_ok_and(|applied| !self.is_in(&applied.version))
    }

    async fn stored_version(&self) -> Result<ConfigVersion, ChangeError> {
        match &self.live.options.logs {
            Some(logs) => read_version(logs).await,
            None => Ok(self.live.applied.lock().await.version.clone()),
        }
    }

    /// Replaces the configuration on all proxies.
    async fn configure(&self, stored: &StoredConfig) -> Result<(), MoveError> {
        let transition = Transition::Move {
            term: self.number,
            configuration: self.configuration,
            stored,
        };
        Ok(self.live.publish(transition).await?)
    }

    /// Removes the move's record.
    pub(super) async fn finish(&self) -> Result<(), MoveError> {
        let mut stored = self.stored.clone();
        stored.moving = None;
        self.configure(&stored).await
    }

    /// Describes what keeps a hold from being complete, if anything does.
    async fn find_open_session(&self, epoch: u64) -> Result<Option<String>, ChangeError> {
        let describe = |sessions: &[String], proxy: &str| {
            let sessions = sessions.join(", ");
            (!sessions.is_empty())
                .then(|| format!("{sessions} on {proxy}; --kill closes such sessions"))
        };
        let Some(logs) = &self.live.options.logs else {
            let sessions = self.live.gate.open_sessions(&self.live.cluster());
            return Ok(describe(&sessions, &self.live.options.name));
        };

        let members = Member::list(logs).await?;
        Ok(members.iter().find_map(|Member { report, .. }| {
            if report.epoch < epoch {
                return Some(format!("the proxy {}", report.name));
            }
            describe(&report.open_sessions, &report.name)
        }))
    }
}

impl Environment for Term<'_> {
    type Shard = MysqlShard;

    async fn connect(&self, side: Side, shard: &str) -> Result<MysqlShard, MoveError> {
        MysqlShard::connect(&self.sides[side], shard).await
    }

    async fn confirm_term(&self) -> Result<(), MoveError> {
        if self.is_in(&self.stored_version().await?) {
            Ok(())
        } else {
            Err(MoveError::Replaced)
        }
    }

    async fn hold_transactions(&self, deadline: Instant) -> Result<(), MoveError> {
        let hold = &Hold {
            term: self.number,
            database: self.record.database.clone(),
            deadline_ms: (deadline - Instant::now()).as_millis() as u64,
            kills_sessions: self.kills_sessions,
        };
        let epoch = self.live.store(Transition::Hold(hold)).await?.epoch;

        while let Some(awaited) = self.find_open_session(epoch).await? {
            if Instant::now() > deadline {
                return Err(MoveError::Deadline(awaited));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn release_transactions(&self) -> Result<(), MoveError> {
        if self.stored_version().await?.hold.is_some() {
            let term = self.number;
            self.live.store(Transition::Release { term }).await?;
        }
        Ok(())
    }

    async fn commit_switch(&self, run: u64) -> Result<(), MoveError> {
        let mut record = MoveRecord {
            active: self.record.active.other(),
            run,
            ..self.record.clone()
        };
        let mut stored = self.stored.clone();
        stored.exchange_definition(&mut record)?;
        stored.moving = Some(record);
        stored.switches += 1;
        self.configure(&stored).await
    }
}
