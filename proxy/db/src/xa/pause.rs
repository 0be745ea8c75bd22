//! A short pause of all two-phase commits, during which snapshots of several servers agree.
//!
//! # Design
//!
//! Proxies coordinate through named locks on the servers, so they need not share a decision log.
//!
//! - The pausing proxy takes [`PAUSE_LOCK`] on every server, and then lists the prepared branches.
//! - A transaction prepares its branches, and then checks that lock. At least one side therefore
//!   sees the other.
//! - A transaction that finds the lock waits before its decision, and holds a lock named after each
//!   branch meanwhile. After releasing those, it checks again.
//! - Once each listed branch has finished or is waiting, no transaction is partly committed.
//!
//! The servers enforce the deadline, by closing the connections of a proxy that has fallen silent.

use std::time::Duration;

use diwan_core_random::random;
use diwan_wire_mysql::ServerError;
use tokio::time::{Instant, sleep};

use super::commit::run_and_detect_pause;
use super::server::{XaServer, run_statements};
use super::{Branch, CommitBranch};
use crate::backend::{Backend, BackendError, is_on};

pub(super) const PAUSE_LOCK: &str = "diwan.pause";

/// Makes the server close a pausing connection after two seconds without a statement.
const LIMIT_IDLE_TIME: &str = "SET SESSION wait_timeout = 2";
/// Maximum wait for the commits in progress. After it, the pause is abandoned.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Wait after which a transaction closes the lock's connection, which cannot be a working proxy's.
const KILL_DELAY: Duration = Duration::from_secs(4);
/// Wait after which a transaction is rolled back.
const WAIT_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The reason why commits could not be paused. A later attempt may succeed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PauseError {
    #[error("transaction {transaction} is unfinished on {database}; see `diwan db tx list`")]
    Unfinished {
        transaction: String,
        database: String,
    },
    #[error("another connection holds the lock {PAUSE_LOCK}")]
    Contended,
    #[error("the pause of commits exceeded its deadline")]
    Expired,
    #[error("{0} has become read-only, so another server may have newer rows")]
    Demoted(String),
    #[error(transparent)]
    Backend(#[from] BackendError),
}

/// Returns the name of the lock that a branch holds while it waits for a pause to end.
fn waiting_lock(branch: &Branch) -> String {
    format!("diwan.{:x}.{}.{}", branch.log, branch.id, branch.connection)
}

/// Delays a prepared transaction until none of its servers is paused.
pub(super) async fn wait_for_resumption<S: XaServer>(
    parts: &mut [CommitBranch<'_, S>],
) -> Result<(), BackendError> {
    let started = Instant::now();
    let release = |branch: &Branch| vec![format!("DO RELEASE_LOCK('{}')", waiting_lock(branch))];
    loop {
        let waited = wait_holding_branch_locks(parts, started).await;
        let is_paused = run_and_detect_pause(parts, release).await;
        if !waited.and(is_paused)? {
            return Ok(());
        }
    }
}

async fn wait_holding_branch_locks<S: XaServer>(
    parts: &mut [CommitBranch<'_, S>],
    started: Instant,
) -> Result<(), BackendError> {
    let acquire = |branch: &Branch| vec![format!("DO GET_LOCK('{}', 0)", waiting_lock(branch))];
    run_and_detect_pause(parts, acquire).await?;

    for server in parts.iter_mut().map(|part| &mut *part.server) {
        loop {
            server.request_readiness().await?;
            let Some(holder) = server.read_readiness().await?.paused_by else {
                break;
            };

            let waited = started.elapsed();
            if waited > WAIT_TIMEOUT {
                let text = format!(
                    "connection {holder} of {} holds the lock {PAUSE_LOCK}",
                    server.name()
                );
                return Err(ServerError::new(1205, b"HY000", text).into());
            }
            if waited > KILL_DELAY {
                // This fails if the connection has closed or belongs to another account.
                let _ = run_statements(server, &[format!("KILL {holder}")]).await;
            }
            sleep(POLL_INTERVAL + waited / 8).await;
        }
    }
    Ok(())
}

/// A pause of two-phase commits. Dropping it closes its connections, and commits resume.
pub(crate) struct CommitPause {
    /// One connection for each distinct server.
    servers: Vec<Backend>,
    /// The name of a lock that only these connections hold.
    token: String,
    started: Instant,
}

impl CommitPause {
    /// Pauses commits on the servers of `connections`, and waits for those in progress.
    pub(crate) async fn begin(connections: Vec<Backend>) -> Result<Self, PauseError> {
        let mut pause = Self {
            servers: Vec::new(),
            started: Instant::now(),
            token: format!("{PAUSE_LOCK}.{:x}", random()),
        };

        for mut connection in connections {
            // If the token is taken, an earlier data source is on the same server.
            if try_lock(&mut connection, &pause.token).await? {
                pause.servers.push(connection);
            }
        }

        // This first wait delays no commit. It lets the transactions that an earlier pause has
        // delayed finish, and it finds the branches that await recovery.
        pause.wait_for_prepared_branches(false).await?;

        pause.started = Instant::now();
        for server in &mut pause.servers {
            server.run_control(&[LIMIT_IDLE_TIME]).await?;
            if !try_lock(server, PAUSE_LOCK).await? {
                return Err(PauseError::Contended);
            }
        }
        pause.wait_for_prepared_branches(true).await?;
        Ok(pause)
    }

    /// Waits until the branches that are prepared now have finished, or optionally are waiting.
    async fn wait_for_prepared_branches(
        &mut self,
        accepts_waiting: bool,
    ) -> Result<(), PauseError> {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        for server in &mut self.servers {
            let mut pending = server.list_prepared().await?;
            while let Some(branch) = pending.last() {
                if accepts_waiting && is_waiting(server, branch).await? {
                    pending.pop();
                    continue;
                }
                if Instant::now() > deadline {
                    return Err(PauseError::Unfinished {
                        transaction: format!("{:016x}-{}", branch.log, branch.id),
                        database: server.name.to_string(),
                    });
                }

                sleep(POLL_INTERVAL).await;
                let prepared = server.list_prepared().await?;
                pending.retain(|branch| prepared.contains(branch));
            }
        }
        Ok(())
    }

    /// Verifies that the pause has lasted until now on the server of `connection`.
    pub(crate) async fn verify(
        &self,
        connection: &mut Backend,
        must_be_writable: bool,
    ) -> Result<(), PauseError> {
        let sql = format!(
            "SELECT IS_USED_LOCK('{}') = IS_USED_LOCK('{PAUSE_LOCK}'), @@read_only",
            self.token
        );
        let [is_paused, read_only] = connection.query_control_row(&sql).await?;

        if must_be_writable && is_on(&read_only) {
            return Err(PauseError::Demoted(connection.name.to_string()));
        }
        if is_paused != "1" {
            return Err(PauseError::Expired);
        }
        Ok(())
    }

    /// Lets commits resume, and returns the length of the pause.
    pub(crate) async fn end(self) -> Duration {
        for server in self.servers {
            server.quit().await;
        }
        self.started.elapsed()
    }
}

async fn try_lock(server: &mut Backend, name: &str) -> Result<bool, BackendError> {
    let [is_granted] = server
        .query_control_row(&format!("SELECT GET_LOCK('{name}', 0)"))
        .await?;
    Ok(is_granted == "1")
}

async fn is_waiting(server: &mut Backend, branch: &Branch) -> Result<bool, BackendError> {
    let sql = format!("SELECT IS_FREE_LOCK('{}')", waiting_lock(branch));
    Ok(server.query_control_row(&sql).await? == ["0"])
}
