//! A mover's connections to the simulated servers and to the log store.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use super::operator::freeze;
use super::world::{Faults, IDS, Item, SeededBug, Server, State, TABLE, World, decode, encode};
use crate::moves::{
    Changes, Chunk, Environment, Key, LogPosition, MoveError, Physical, ReadMode, Scan, Shard,
    Side, WatchedTable,
};

/// Maximum number of log entries that one read returns.
const READ_ENTRIES: usize = 16;
const LONG_PAUSE: Duration = Duration::from_secs(4);

fn loss_error(what: &str) -> MoveError {
    MoveError::Refused(format!("lost {what}"))
}

/// Lets time pass, and injects the faults that can precede or follow the effect of an operation.
async fn delay_message(world: &World) -> Result<(), MoveError> {
    let (delay, is_lost) = {
        let mut state = world.lock();
        let operation = state.switch_operations;
        state.switch_operations = operation.map(|count| count + 1);

        let odds = if state.is_held { 150 } else { 3000 };
        let faults = state.faults;
        let is_pause = match faults {
            Some(Faults::InSwitch {
                operation: wanted,
                is_pause,
            }) if operation == Some(wanted) => Some(is_pause),
            _ if state.has_fault(odds) => Some(state.below(2) == 0),
            _ => None,
        };
        state.needs_mover |= is_pause.is_some();
        state.report.was_interrupted |= is_pause.is_some();

        let delay = match is_pause {
            Some(true) => state.delay(LONG_PAUSE.as_millis() as u64),
            Some(false) => Duration::from_secs(1 << 20),
            None => state.delay(4),
        };
        (delay, state.has_fault(3000))
    };

    // A process that stands still does not reach its timeouts either.
    freeze(delay).await;
    if is_lost {
        Err(loss_error("a message"))
    } else {
        Ok(())
    }
}

/// Runs an operation between the journeys of its request and its response.
async fn round_trip<T>(
    world: &World,
    operation: impl FnOnce(&mut State) -> Result<T, MoveError>,
) -> Result<T, MoveError> {
    delay_message(world).await?;
    let outcome = operation(&mut world.lock());
    delay_message(world).await?;
    outcome
}

pub(super) struct Connection {
    world: World,
    side: Side,
    index: usize,
    number: u64,
    /// The number of log entries that have been read.
    log_offset: Option<usize>,
}

impl Connection {
    async fn run<T>(
        &self,
        operation: impl FnOnce(&mut Server, Option<SeededBug>) -> Result<T, MoveError>,
    ) -> Result<T, MoveError> {
        round_trip(&self.world, |state| {
            let server = &mut state.servers[self.side][self.index];
            if server.connection != self.number {
                return Err(loss_error("the connection"));
            }
            operation(server, state.bug)
        })
        .await
    }

    /// Returns the rows with `ids` that match, unless a locking read finds one of the IDs locked.
    async fn select(
        &self,
        table: &Physical<'_>,
        mode: ReadMode,
        ids: impl FnOnce(&Server) -> Vec<u64>,
    ) -> Result<Vec<Item>, MoveError> {
        self.run(|server, bug| {
            require_table(server, &table.name)?;
            let ids = ids(server);
            let takes_locks =
                mode != ReadMode::Committed && bug != Some(SeededBug::ReadsWithoutLocks);
            if takes_locks && ids.iter().any(|id| server.locked_ids.contains(id)) {
                return Err(MoveError::Locked);
            }
            Ok(ids
                .iter()
                .filter_map(|id| server.data.rows.get(id).copied())
                .collect())
        })
        .await
    }
}

fn require_table(server: &Server, name: &str) -> Result<(), MoveError> {
    if server.data.name == name {
        Ok(())
    } else {
        Err(MoveError::Refused(format!("{name} does not exist")))
    }
}

fn log_position(server: &Server, offset: usize) -> LogPosition {
    LogPosition {
        server: server.identity.to_string(),
        file: String::new(),
        offset: offset as u64,
    }
}

impl Shard for Connection {
    async fn log_end(&mut self) -> Result<LogPosition, MoveError> {
        self.run(|server, _| Ok(log_position(server, server.log.len())))
            .await
    }

    async fn read_changes(
        &mut self,
        from: &LogPosition,
        until: &LogPosition,
        watched: &[WatchedTable<'_>],
    ) -> Result<Changes, MoveError> {
        let start = self.log_offset.unwrap_or(from.offset as usize);
        let end = (until.offset as usize).min(start + READ_ENTRIES);
        let (table, node) = watched[0].indexes;
        let to_key = |entry: &[u64; 2]| Key {
            table,
            node,
            values: encode(entry),
        };

        let changes = self.run(|server, _| {
            if start < server.purged {
                return Err(MoveError::LogGap("purged".into()));
            }
            Ok(Changes {
                keys: server.log[start..end].iter().map(to_key).collect(),
                resume_at: log_position(server, end),
                is_complete: end as u64 == until.offset,
            })
        });
        let changes = changes.await?;
        self.log_offset = Some(end);
        Ok(changes)
    }

    fn close_log(&mut self) {
        self.log_offset = None;
    }

    async fn scan(&mut self, table: &Physical<'_>, scan: Scan<'_>) -> Result<Chunk, MoveError> {
        // The index also has the rows that open transactions have inserted.
        let first = scan.after.map_or(0, |key| decode(key)[0] + 1);
        let ids = |server: &Server| {
            let mut ids = Vec::new();
            let mut rows_left = scan.limit;
            for id in first..IDS {
                if rows_left > 0 {
                    ids.push(id);
                    rows_left -= usize::from(server.data.rows.contains_key(&id));
                }
            }
            ids
        };
        let items = self.select(table, scan.mode, ids).await?;
        Ok(Chunk {
            is_last: items.len() < scan.limit,
            rows: items.into_iter().map(Item::to_row).collect(),
        })
    }

    async fn read(
        &mut self,
        table: &Physical<'_>,
        keys: &[&[u8]],
        mode: ReadMode,
    ) -> Result<Vec<Bytes>, MoveError> {
        let keys: Vec<Vec<u64>> = keys.iter().map(|key| decode(key)).collect();
        let mut ids: Vec<u64> = keys.iter().map(|key| key[0]).collect();
        ids.sort_unstable();
        ids.dedup();

        let mut items = self.select(table, mode, |_| ids).await?;
        items.retain(|item| keys.contains(&vec![item.id, item.owner]));
        Ok(items.into_iter().map(Item::to_row).collect())
    }

    async fn write(
        &mut self,
        table: &Physical<'_>,
        deleted: &[&[u8]],
        rows: &[Bytes],
    ) -> Result<(), MoveError> {
        self.run(|server, _| {
            require_table(server, &table.name)?;
            let mut stored = server.data.rows.clone();
            stored.retain(|_, item| !deleted.contains(&&encode(&[item.id, item.owner])[..]));
            for item in rows.iter().map(|row| Item::from_row(row)) {
                let has_code = stored.values().any(|other| other.code == item.code);
                if has_code || stored.insert(item.id, item).is_some() {
                    return Err(MoveError::Duplicate(format!("{item:?}")));
                }
            }
            server.data.rows = stored;
            Ok(())
        })
        .await
    }

    async fn table_names(&mut self) -> Result<Vec<String>, MoveError> {
        self.run(|server, _| Ok(vec![server.data.name.clone()]))
            .await
    }

    async fn rename(&mut self, names: &[(String, String)]) -> Result<(), MoveError> {
        let (from, to) = &names[0];
        self.run(|server, bug| {
            require_table(server, from)?;
            if server.table_users > 0 && bug != Some(SeededBug::RenamesWithoutWaiting) {
                return Err(MoveError::Locked);
            }
            server.data.name.clone_from(to);
            // The switch waits for the replicas.
            server.replica = None;
            Ok(())
        })
        .await
    }

    async fn load_checkpoint(&mut self) -> Result<Option<String>, MoveError> {
        self.run(|server, _| Ok(server.data.checkpoint.clone()))
            .await
    }

    async fn store_checkpoint(&mut self, checkpoint: &str) -> Result<(), MoveError> {
        self.run(|server, _| {
            server.data.checkpoint = Some(checkpoint.to_owned());
            Ok(())
        })
        .await
    }

    /// The branches of other programs are not listed, so the switch cannot rely on this.
    async fn prepared_branches(&mut self) -> Result<Vec<String>, MoveError> {
        self.run(|_, _| Ok(Vec::new())).await
    }

    async fn key_counter(&mut self, table: &str) -> Result<u64, MoveError> {
        self.run(|server, _| require_table(server, table).map(|()| 0))
            .await
    }

    async fn set_key_counter(&mut self, table: &str, _: u64) -> Result<(), MoveError> {
        self.run(|server, _| require_table(server, table)).await
    }

    async fn replica_lag(&mut self) -> Option<(String, Duration)> {
        let lags = self.world.lock().has_fault(100);
        lags.then(|| ("replica".to_owned(), Duration::from_secs(60)))
    }

    async fn replica_without(&mut self, _: &str) -> Option<String> {
        self.world.lock().has_fault(3).then(|| "replica".to_owned())
    }
}

/// One term of a mover.
pub(super) struct Term {
    pub(super) world: World,
    pub(super) number: u64,
    pub(super) run: u64,
}

impl Term {
    async fn in_term(&self, operation: impl FnOnce(&mut State)) -> Result<(), MoveError> {
        round_trip(&self.world, |state| {
            if (state.term, state.record.run) != (self.number, self.run) {
                return Err(MoveError::Replaced);
            }
            operation(state);
            Ok(())
        })
        .await
    }
}

impl Environment for Term {
    type Shard = Connection;

    async fn connect(&self, side: Side, shard: &str) -> Result<Connection, MoveError> {
        let index: usize = shard["ds_".len()..].parse().unwrap();
        round_trip(&self.world, |state| {
            let server = &mut state.servers[side][index];
            server.connection += u64::from(state.bug != Some(SeededBug::KeepsFormerConnections));
            Ok(Connection {
                world: self.world.clone(),
                side,
                index,
                number: server.connection,
                log_offset: None,
            })
        })
        .await
    }

    async fn confirm_term(&self) -> Result<(), MoveError> {
        self.in_term(|_| {}).await
    }

    async fn hold_transactions(&self, deadline: Instant) -> Result<(), MoveError> {
        self.in_term(|state| state.is_held = true).await?;
        while self.world.lock().open_transactions > 0 {
            if Instant::now() > deadline {
                return Err(MoveError::Deadline("a session".into()));
            }
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    async fn release_transactions(&self) -> Result<(), MoveError> {
        self.in_term(|state| state.is_held = false).await
    }

    async fn commit_switch(&self, run: u64) -> Result<(), MoveError> {
        self.in_term(|state| {
            let former = state.record.active;
            if state.servers[former]
                .iter()
                .any(|server| server.data.name == TABLE)
            {
                state.fail("the former tables still have their names after a switch".into());
            }

            state.record.active = former.other();
            state.record.run = run;
            state.is_held = false;
            state.report.switches += 1;
            state.compare(former.other(), "at a switch");
        })
        .await
    }
}
