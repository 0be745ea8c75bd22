//! A simulated database with account balances and MariaDB's XA semantics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use diwan_mysql::ServerError;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::simulation::{ACCOUNTS, BALANCE, Simulation};
use crate::backend::BackendError;
use crate::xa::{Branch, Server};

/// A transaction branch on the simulated database.
#[derive(Clone)]
struct Part {
    /// XID as it appears in statements.
    name: String,
    is_ended: bool,
    /// Changes as (transfer, account, amount).
    changes: Vec<(u64, u64, i64)>,
}

struct Prepared {
    part: Part,
    /// The connection that prepared the branch. While it is open, no other connection can resolve
    /// the branch.
    owner: Option<u32>,
}

#[derive(Default)]
pub(super) struct Database {
    away_until: Option<Instant>,
    last_connection: u32,
    /// Open connections, each with its active branch.
    connections: BTreeMap<u32, Option<Part>>,
    /// Connections whose client has disconnected, with the time at which the database detects it.
    closing: BTreeMap<u32, Instant>,
    /// Prepared branches in arrival order, because XIDs are not determined by the seed.
    prepared: Vec<Prepared>,
    changes: BTreeMap<u64, i64>,
    /// Transfers with a committed branch on this database.
    pub(super) transfers: BTreeSet<u64>,
}

fn refused(number: u16) -> ServerError {
    ServerError::new(number, b"XAE00", "refused")
}

/// Parses an XID in statement syntax: `'diwan-..','7',1146572337`.
fn branch(name: &str) -> Branch {
    let mut parts = name.split(',').map(|part| part.trim_matches('\''));
    let (first, second, format) = (parts.next().unwrap(), parts.next().unwrap(), parts.next());
    let length = first.len().to_string();
    let data = [first, second].concat();
    Branch::read(
        format.unwrap().as_bytes(),
        length.as_bytes(),
        data.as_bytes(),
    )
    .unwrap()
}

impl Database {
    fn is_away(&self) -> bool {
        self.away_until.is_some_and(|until| Instant::now() < until)
    }

    /// Crashes the database for the given time. Prepared branches and their locks survive.
    pub(super) fn crash(&mut self, away: Duration) {
        self.away_until = Some(Instant::now() + away);
        self.connections.clear();
        self.closing.clear();
        self.prepared.iter_mut().for_each(|it| it.owner = None);
    }

    fn connect(&mut self) -> Option<u32> {
        if self.is_away() {
            return None;
        }
        self.last_connection += 1;
        self.connections.insert(self.last_connection, None);
        Some(self.last_connection)
    }

    fn close(&mut self, connection: u32) {
        self.connections.remove(&connection);
        let own = self.prepared.iter_mut();
        own.filter(|it| it.owner == Some(connection))
            .for_each(|it| it.owner = None);
    }

    /// Records a client disconnect, which the database detects after a delay.
    pub(super) fn leave(&mut self, connection: u32, after: Duration) {
        let at = Instant::now() + after;
        let known = self.closing.entry(connection).or_insert(at);
        *known = at.min(*known);
    }

    fn notice(&mut self) {
        let now = Instant::now();
        let gone: Vec<u32> = self
            .closing
            .iter()
            .filter(|(_, at)| **at <= now)
            .map(|(connection, _)| *connection)
            .collect();
        for connection in gone {
            self.closing.remove(&connection);
            self.close(connection);
        }
    }

    fn commit(&mut self, part: Part) {
        for (transfer, account, amount) in part.changes {
            *self.changes.entry(account).or_default() += amount;
            self.transfers.insert(transfer);
        }
    }

    fn is_locked(&self, account: u64, own: &str) -> bool {
        let open = self.connections.values().flatten();
        let prepared = self.prepared.iter().map(|it| &it.part);
        open.chain(prepared)
            .filter(|part| part.name != own)
            .any(|part| part.changes.iter().any(|change| change.1 == account))
    }

    /// Returns the index of a prepared branch if `connection` may resolve it.
    fn endable(&self, name: &str, connection: u32) -> Result<usize, ServerError> {
        let found = self.prepared.iter().position(|it| it.part.name == name);
        let at = found.ok_or_else(|| refused(1397))?;
        match self.prepared[at].owner {
            Some(owner) if owner != connection => Err(refused(1397)),
            _ => Ok(at),
        }
    }

    fn execute(&mut self, connection: u32, sql: &str) -> Result<(), ServerError> {
        self.notice();
        let words: Vec<&str> = sql.split(' ').collect();
        let open = self.connections.get_mut(&connection);
        let open = open.ok_or_else(|| refused(1927))?;
        match words[..] {
            ["XA", "START", name] => {
                if open.is_some() {
                    return Err(refused(1399));
                }
                *open = Some(Part {
                    name: name.to_owned(),
                    is_ended: false,
                    changes: Vec::new(),
                });
            }
            ["MOVE", transfer, account, amount] => {
                let own = open.as_ref().ok_or_else(|| refused(1399))?.name.clone();
                let account: u64 = account.parse().unwrap();
                if self.is_locked(account, &own) {
                    return Err(refused(1205));
                }
                let change = (transfer.parse().unwrap(), account, amount.parse().unwrap());
                if let Some(Some(part)) = self.connections.get_mut(&connection) {
                    part.changes.push(change);
                }
            }
            ["XA", "END", name] => match open {
                Some(part) if part.name == name && !part.is_ended => part.is_ended = true,
                _ => return Err(refused(1399)),
            },
            ["XA", "PREPARE", name] => match open.take() {
                Some(part) if part.name == name && part.is_ended => self.prepared.push(Prepared {
                    part,
                    owner: Some(connection),
                }),
                other => {
                    *open = other;
                    return Err(refused(1399));
                }
            },
            ["XA", "COMMIT", name, "ONE", "PHASE"] => match open.take() {
                Some(part) if part.name == name && part.is_ended => self.commit(part),
                other => {
                    *open = other;
                    return Err(refused(1399));
                }
            },
            ["XA", "COMMIT", name] => {
                let at = self.endable(name, connection)?;
                let prepared = self.prepared.remove(at);
                self.commit(prepared.part);
            }
            ["XA", "ROLLBACK", name] => match open.take() {
                Some(part) if part.name == name && part.is_ended => {}
                other => {
                    *open = other;
                    let at = self.endable(name, connection)?;
                    self.prepared.remove(at);
                }
            },
            ["KILL", other] => self.close(other.parse().unwrap()),
            _ => panic!("{sql}"),
        }
        Ok(())
    }

    /// Returns the XIDs of the prepared branches.
    pub(super) fn prepared(&self) -> Vec<String> {
        self.prepared
            .iter()
            .map(|it| it.part.name.clone())
            .collect()
    }

    pub(super) fn sum(&self) -> i64 {
        ACCOUNTS as i64 * BALANCE + self.changes.values().sum::<i64>()
    }
}

/// A proxy's connection to a database.
pub(super) struct SimConnection {
    world: Arc<Simulation>,
    proxy: usize,
    database: usize,
    pub(super) connection: u32,
    name: Arc<str>,
    answers: Option<oneshot::Receiver<Vec<Result<(), ServerError>>>>,
}

impl SimConnection {
    pub(super) async fn connect(
        world: &Arc<Simulation>,
        proxy: usize,
        database: usize,
    ) -> Result<Self, BackendError> {
        let name: Arc<str> = format!("ds_{database}").into();
        world.travel(proxy).await;
        let connection = world.database(database).connect();
        world.travel(proxy).await;
        let Some(connection) = connection else {
            let why = "away".into();
            return Err(BackendError::Away { name, why });
        };
        Ok(Self {
            world: world.clone(),
            proxy,
            database,
            connection,
            name,
            answers: None,
        })
    }

    fn lost(&self) -> BackendError {
        BackendError::Lost {
            name: self.name.clone(),
            why: "lost".into(),
        }
    }
}

impl Drop for SimConnection {
    fn drop(&mut self) {
        let after = self.world.until_noticed();
        let mut database = self.world.database(self.database);
        database.leave(self.connection, after);
    }
}

impl Server for SimConnection {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    async fn tell(&mut self, all: &[String]) -> Result<(), BackendError> {
        self.world.not_paused(self.proxy).await;
        let (answer, answers) = oneshot::channel();
        self.answers = Some(answers);
        let (world, database, connection) = (self.world.clone(), self.database, self.connection);
        let all = all.to_vec();
        // The database executes the statements even if the proxy has crashed.
        tokio::spawn(async move {
            sleep(world.delay()).await;
            let is_lost = world.loses();
            let mut done = Vec::new();
            {
                let mut database = world.database(database);
                if is_lost || database.is_away() {
                    return database.leave(connection, Duration::ZERO);
                }
                for sql in &all {
                    done.push(database.execute(connection, sql));
                }
            }
            sleep(world.delay()).await;
            if world.loses() {
                world.database(database).leave(connection, Duration::ZERO)
            } else {
                drop(answer.send(done))
            }
        });
        Ok(())
    }

    async fn hear(&mut self, _: usize) -> Result<(), BackendError> {
        let answers = self.answers.take().ok_or_else(|| self.lost())?;
        let answered = answers.await;
        self.world.not_paused(self.proxy).await;
        let answered = answered.map_err(|_| self.lost())?;
        // A real server sends no error on a killed connection, so report it as lost.
        if answered.iter().any(|it| it == &Err(refused(1927))) {
            return Err(self.lost());
        }
        let first = answered.into_iter().find_map(Result::err);
        first.map_or(Ok(()), |error| Err(error.into()))
    }

    async fn branches(&mut self) -> Result<Vec<Branch>, BackendError> {
        self.world.travel(self.proxy).await;
        let all = {
            let mut database = self.world.database(self.database);
            database.notice();
            if database.is_away() || !database.connections.contains_key(&self.connection) {
                return Err(self.lost());
            }
            database.prepared()
        };
        self.world.travel(self.proxy).await;
        Ok(all.iter().map(|name| branch(name)).collect())
    }
}
