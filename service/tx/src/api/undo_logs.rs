//! The daily request to resource managers to delete old undo logs.
//!
//! Source:
//! apache/incubator-seata:server/src/main/java/org/apache/seata/server/coordinator/DefaultCoordinator.java
//! (`undoLogDelete`).

use std::rc::{Rc, Weak};
use std::time::Duration;

use diwan_storage_service_host::wait_for_barriers;
use diwan_wire_seata::{BranchType, Message};

use super::queue::RequestQueue;
use crate::state::FrozenTransactions;

const FIRST_DELAY: Duration = Duration::from_secs(3 * 60);
const INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
const BARRIER_TIMEOUT: Duration = Duration::from_secs(60);
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// Days that are added to the age of an open transaction. One rounds it up, and the other covers
/// the difference between the time zones of an application and its database.
const MARGIN_DAYS: u64 = 2;

/// Asks the resource managers on this node to delete undo logs that are older than `days`.
pub(super) async fn delete_periodically(queue: Weak<RequestQueue>, days: u16) {
    tokio::time::sleep(FIRST_DELAY).await;
    while let Some(queue) = queue.upgrade() {
        delete_old_undo_logs(queue, days).await;
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn delete_old_undo_logs(queue: Rc<RequestQueue>, days: u16) {
    // An outdated state could lack an open transaction.
    if !wait_for_barriers(std::slice::from_ref(&queue.barrier), BARRIER_TIMEOUT).await {
        return;
    }

    let open = queue.shared.lock().freeze();
    let now_us = queue.shared.now().0;
    let save_days = days_to_keep(&open, days, now_us, queue.shared.wall_ms());

    // Resource managers that are not databases ignore the message.
    for (resource, channel) in queue.resources.one_channel_per_resource() {
        channel.send_oneway(&Message::UndoLogDelete {
            branch_type: BranchType::At,
            resource_id: resource.to_string(),
            save_days,
        });
    }
}

/// Extends the period so that it covers every open AT branch. A client treats a missing undo log as
/// a branch that never ran, and reports a successful rollback. The period is the same for all
/// resources, because several resource IDs can name one database.
fn days_to_keep(open: &FrozenTransactions, days: u16, now_us: u64, date_ms: u64) -> i16 {
    let needed_days = open
        .globals()
        .filter(|global| {
            let mut branches = global.branches.iter();
            branches.any(|branch| branch.branch_type == BranchType::At)
        })
        .map(|global| global.longest_age_ms(now_us, date_ms) / DAY_MS + MARGIN_DAYS);
    i16::try_from(needed_days.fold(days.into(), u64::max)).unwrap_or(i16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Begin, Config, Coordinator, Kind, Register};

    #[test]
    fn the_undo_logs_of_open_transactions_are_kept() {
        for (branch_type, log_days, wall_days, expected) in [
            (BranchType::At, 1, 1, 7),
            (BranchType::At, 8, 0, 10),
            (BranchType::At, 0, 30, 32),
            (BranchType::At, 0, 40_000, i16::MAX),
            (BranchType::Tcc, 30, 30, 7),
        ] {
            let mut state = Coordinator::new(Config::default(), 1);
            let register = Register {
                transaction: state.apply(Kind::Begin(Begin::default()).into(), 0).id,
                branch_type: branch_type.byte().into(),
                ..Register::default()
            };
            state.apply(Kind::Register(Box::new(register)).into(), 0);

            let now_us = log_days * DAY_MS * 1_000;
            let days = days_to_keep(&state.freeze(), 7, now_us, wall_days * DAY_MS);
            assert_eq!(days, expected);
        }
    }
}
