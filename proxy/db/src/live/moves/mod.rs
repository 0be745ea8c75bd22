//! The part of a move that involves the proxies: its commands, and the choice of its mover.

mod commands;
mod supervisor;
mod term;

use diwan_wire_admin::db::MoveStatus;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::LiveConfig;
use crate::moves::{MoveRecord, Side};
pub(super) use supervisor::{Order, supervise_moves};

/// The connection between a proxy's commands and the task that can run its mover.
pub(super) struct MoveHandle {
    pub(super) orders: mpsc::Sender<Order>,
    pub(super) status: Mutex<Option<PublishedStatus>>,
}

/// The fields of the status that this proxy's mover knew after its last step.
#[derive(Clone)]
pub(super) struct PublishedStatus {
    run: u64,
    time: Instant,
    status: MoveStatus,
}

/// Adds what the record knows to a status.
fn complete_status(record: &MoveRecord, status: MoveStatus) -> MoveStatus {
    MoveStatus {
        database: record.database.clone(),
        is_switched: record.active == Side::New,
        tables: record.tables.len(),
        rows_per_second_max: record.rows_per_second_max,
        ..status
    }
}

impl LiveConfig {
    /// Returns the status of the move if this proxy runs it. That of an earlier run is void.
    fn own_move_status(&self) -> Option<MoveStatus> {
        let record = self.cluster().settings.moving.clone()?;
        let PublishedStatus {
            run,
            time,
            mut status,
        } = self.moves.status.lock().clone()?;
        // The lag grows while the mover pauses or waits for a server.
        let age_ms = time.elapsed().as_millis() as u64;
        status.lag_ms = status.lag_ms.map(|lag_ms| lag_ms + age_ms);
        status.proxy.clone_from(&self.options.name);
        (run == record.run).then(|| complete_status(&record, status))
    }

    /// Like [`Self::own_move_status`], but without the values of rows.
    pub(super) fn public_move_status(&self) -> Option<MoveStatus> {
        let mut status = self.own_move_status()?;
        status.examples.clear();
        Some(status)
    }

    /// Returns the problems of the move, if this proxy runs it.
    pub(crate) fn move_warnings(&self) -> Vec<String> {
        let status = self.public_move_status().unwrap_or_default();
        let describe = |problem| format!("the move of {}: {problem}", status.database);
        status.problems.iter().map(describe).collect()
    }
}
