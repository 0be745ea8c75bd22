//! A simulated database with account balances and MariaDB's XA semantics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use diwan_wire_mysql::ServerError;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::simulation::{ACCOUNTS, BALANCE, Simulation};
use crate::backend::BackendError;
use crate::xa::{Branch, XaServer};

/// `ER_LOCK_WAIT_TIMEOUT`.
const LOCK_WAIT_TIMEOUT: u16 = 1205;
/// `XAER_RMFAIL`: the branch is in the wrong state for the statement.
const WRONG_XA_STATE: u16 = 1399;
/// `ER_CONNECTION_KILLED`.
const CONNECTION_KILLED: u16 = 1927;

/// A transaction branch on the simulated database.
#[derive(Clone)]
struct SimBranch {
    /// XID as it appears in statements.
    name: String,
    is_ended: bool,
    /// Changes as (transfer, account, amount).
    changes: Vec<(u64, u64, i64)>,
}

struct PreparedBranch {
    part: SimBranch,
    /// The connection that prepared the branch. While it is open, no other connection can resolve
    /// the branch.
    owner: Option<u32>,
}

#[derive(Default)]
pub(super) struct SimDatabase {
    down_until: Option<Instant>,
    last_connection: u32,
    /// Open connections, each with its active branch.
    connections: BTreeMap<u32, Option<SimBranch>>,
    /// Connections whose client has disconnected, with the time at which the database detects it.
    closing: BTreeMap<u32, Instant>,
    /// Prepared branches in arrival order, because XIDs are not determined by the seed.
    prepared: Vec<PreparedBranch>,
    changes: BTreeMap<u64, i64>,
    /// Transfers with a committed branch on this database.
    pub(super) transfers: BTreeSet<u64>,
}

fn server_error(number: u16) -> ServerError {
    ServerError::new(number, b"XAE00", "refused")
}

/// Parses an XID in statement syntax: `'diwan-..','7',1146572337`.
fn parse_xid(name: &str) -> Branch {
    let mut parts = name.split(',').map(|part| part.trim_matches('\''));
    let first = parts.next().unwrap();
    let second = parts.next().unwrap();
    let format = parts.next();
    let length = first.len().to_string();
    let data = [first, second].concat();
    Branch::from_recover_row(
        format.unwrap().as_bytes(),
        length.as_bytes(),
        data.as_bytes(),
    )
    .unwrap()
}

impl SimDatabase {
    fn is_down(&self) -> bool {
        self.down_until.is_some_and(|until| Instant::now() < until)
    }

    /// Crashes the database for the given time. Prepared branches and their locks survive.
    pub(super) fn crash(&mut self, downtime: Duration) {
        self.down_until = Some(Instant::now() + downtime);
        self.connections.clear();
        self.closing.clear();
        self.prepared
            .iter_mut()
            .for_each(|entry| entry.owner = None);
    }

    fn connect(&mut self) -> Option<u32> {
        if self.is_down() {
            return None;
        }
        self.last_connection += 1;
        self.connections.insert(self.last_connection, None);
        Some(self.last_connection)
    }

    fn close(&mut self, connection: u32) {
        self.connections.remove(&connection);
        let branches = self.prepared.iter_mut();
        branches
            .filter(|entry| entry.owner == Some(connection))
            .for_each(|entry| entry.owner = None);
    }

    /// Records a client disconnect, which the database detects after a delay.
    pub(super) fn record_disconnect(&mut self, connection: u32, after: Duration) {
        let detected_at = Instant::now() + after;
        let earliest = self.closing.entry(connection).or_insert(detected_at);
        *earliest = detected_at.min(*earliest);
    }

    fn detect_disconnects(&mut self) {
        let now = Instant::now();
        let detected: Vec<u32> = self
            .closing
            .iter()
            .filter(|(_, detected_at)| **detected_at <= now)
            .map(|(connection, _)| *connection)
            .collect();
        for connection in detected {
            self.closing.remove(&connection);
            self.close(connection);
        }
    }

    fn commit(&mut self, part: SimBranch) {
        for (transfer, account, amount) in part.changes {
            *self.changes.entry(account).or_default() += amount;
            self.transfers.insert(transfer);
        }
    }

    fn is_locked(&self, account: u64, own_xid: &str) -> bool {
        let open = self.connections.values().flatten();
        let prepared = self.prepared.iter().map(|entry| &entry.part);
        open.chain(prepared)
            .filter(|part| part.name != own_xid)
            .any(|part| part.changes.iter().any(|change| change.1 == account))
    }

    /// Returns the index of a prepared branch if `connection` may resolve it.
    fn find_resolvable(&self, name: &str, connection: u32) -> Result<usize, ServerError> {
        let found = self
            .prepared
            .iter()
            .position(|entry| entry.part.name == name);
        let index = found.ok_or_else(|| server_error(1397))?;
        match self.prepared[index].owner {
            Some(owner) if owner != connection => Err(server_error(1397)),
            _ => Ok(index),
        }
    }

    /// Executes one statement on a connection. Besides XA statements and `KILL`, there is `MOVE
    /// transfer account amount`, which changes a balance in the open branch.
    fn execute(&mut self, connection: u32, sql: &str) -> Result<(), ServerError> {
        self.detect_disconnects();
        let words: Vec<&str> = sql.split(' ').collect();
        let open_branch = self
            .connections
            .get_mut(&connection)
            .ok_or_else(|| server_error(CONNECTION_KILLED))?;

        match words[..] {
            ["XA", "START", name] => {
                if open_branch.is_some() {
                    return Err(server_error(WRONG_XA_STATE));
                }
                *open_branch = Some(SimBranch {
                    name: name.to_owned(),
                    is_ended: false,
                    changes: Vec::new(),
                });
            }
            ["MOVE", transfer, account, amount] => {
                let own_xid = open_branch
                    .as_ref()
                    .ok_or_else(|| server_error(WRONG_XA_STATE))?
                    .name
                    .clone();
                let account: u64 = account.parse().unwrap();
                if self.is_locked(account, &own_xid) {
                    return Err(server_error(LOCK_WAIT_TIMEOUT));
                }
                let change = (transfer.parse().unwrap(), account, amount.parse().unwrap());
                if let Some(Some(part)) = self.connections.get_mut(&connection) {
                    part.changes.push(change);
                }
            }
            ["XA", "END", name] => match open_branch {
                Some(part) if part.name == name && !part.is_ended => part.is_ended = true,
                _ => return Err(server_error(WRONG_XA_STATE)),
            },
            ["XA", "PREPARE", name] => match open_branch.take() {
                Some(part) if part.name == name && part.is_ended => {
                    self.prepared.push(PreparedBranch {
                        part,
                        owner: Some(connection),
                    })
                }
                other => {
                    *open_branch = other;
                    return Err(server_error(WRONG_XA_STATE));
                }
            },
            ["XA", "COMMIT", name, "ONE", "PHASE"] => match open_branch.take() {
                Some(part) if part.name == name && part.is_ended => self.commit(part),
                other => {
                    *open_branch = other;
                    return Err(server_error(WRONG_XA_STATE));
                }
            },
            ["XA", "COMMIT", name] => {
                let index = self.find_resolvable(name, connection)?;
                let prepared = self.prepared.remove(index);
                self.commit(prepared.part);
            }
            // The branch is either the connection's own ended one, or a prepared one.
            ["XA", "ROLLBACK", name] => match open_branch.take() {
                Some(part) if part.name == name && part.is_ended => {}
                other => {
                    *open_branch = other;
                    let index = self.find_resolvable(name, connection)?;
                    self.prepared.remove(index);
                }
            },
            ["KILL", other] => self.close(other.parse().unwrap()),
            _ => panic!("{sql}"),
        }
        Ok(())
    }

    /// Returns the XIDs of the prepared branches.
    pub(super) fn prepared_xids(&self) -> Vec<String> {
        self.prepared
            .iter()
            .map(|entry| entry.part.name.clone())
            .collect()
    }

    pub(super) fn total_balance(&self) -> i64 {
        ACCOUNTS as i64 * BALANCE + self.changes.values().sum::<i64>()
    }
}

/// A proxy's connection to a database.
pub(super) struct SimConnection {
    simulation: Arc<Simulation>,
    proxy: usize,
    database: usize,
    pub(super) connection: u32,
    name: Arc<str>,
    responses: Option<oneshot::Receiver<Vec<Result<(), ServerError>>>>,
}

impl SimConnection {
    pub(super) async fn connect(
        simulation: &Arc<Simulation>,
        proxy: usize,
        database: usize,
    ) -> Result<Self, BackendError> {
        let name: Arc<str> = format!("ds_{database}").into();
        simulation.simulate_latency(proxy).await;
        let connection = simulation.database(database).connect();
        simulation.simulate_latency(proxy).await;
        let Some(connection) = connection else {
            let reason = "away".into();
            return Err(BackendError::Unavailable { name, reason });
        };
        Ok(Self {
            simulation: simulation.clone(),
            proxy,
            database,
            connection,
            name,
            responses: None,
        })
    }

    fn connection_lost(&self) -> BackendError {
        BackendError::Lost {
            name: self.name.clone(),
            reason: "lost".into(),
        }
    }
}

impl Drop for SimConnection {
    fn drop(&mut self) {
        let after = self.simulation.disconnect_detection_delay();
        let mut database = self.simulation.database(self.database);
        database.record_disconnect(self.connection, after);
    }
}

impl XaServer for SimConnection {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    async fn send_statements(&mut self, statements: &[String]) -> Result<(), BackendError> {
        self.simulation.wait_while_paused(self.proxy).await;
        let (sender, responses) = oneshot::channel();
        self.responses = Some(responses);
        let simulation = self.simulation.clone();
        let database = self.database;
        let connection = self.connection;
        let statements = statements.to_vec();

        // The database executes the statements even if the proxy has crashed.
        tokio::spawn(async move {
            sleep(simulation.delay()).await;
            let is_lost = simulation.drops_message();
            let mut results = Vec::new();
            {
                let mut database = simulation.database(database);
                if is_lost || database.is_down() {
                    return database.record_disconnect(connection, Duration::ZERO);
                }
                for sql in &statements {
                    results.push(database.execute(connection, sql));
                }
            }

            sleep(simulation.delay()).await;
            if simulation.drops_message() {
                simulation
                    .database(database)
                    .record_disconnect(connection, Duration::ZERO)
            } else {
                drop(sender.send(results))
            }
        });
        Ok(())
    }

    async fn read_responses(&mut self, _: usize) -> Result<(), BackendError> {
        let responses = self
            .responses
            .take()
            .ok_or_else(|| self.connection_lost())?;
        let results = responses.await;
        self.simulation.wait_while_paused(self.proxy).await;
        let results = results.map_err(|_| self.connection_lost())?;
        // A real server sends no error on a killed connection, so report it as lost.
        if results
            .iter()
            .any(|entry| entry == &Err(server_error(1927)))
        {
            return Err(self.connection_lost());
        }
        let first = results.into_iter().find_map(Result::err);
        first.map_or(Ok(()), |error| Err(error.into()))
    }

    async fn list_prepared(&mut self) -> Result<Vec<Branch>, BackendError> {
        self.simulation.simulate_latency(self.proxy).await;
        let xids = {
            let mut database = self.simulation.database(self.database);
            database.detect_disconnects();
            if database.is_down() || !database.connections.contains_key(&self.connection) {
                return Err(self.connection_lost());
            }
            database.prepared_xids()
        };
        self.simulation.simulate_latency(self.proxy).await;
        Ok(xids.iter().map(|name| parse_xid(name)).collect())
    }
}
