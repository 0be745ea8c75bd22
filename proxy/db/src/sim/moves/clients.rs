//! Clients that change rows in XA transactions, through a proxy or directly on the servers.

use std::collections::BTreeSet;

use tokio::time::sleep;

use super::world::{IDS, Item, State, TABLE, World};
use crate::moves::Side;

/// The old and the new version of each row that a transaction changes.
type Changes = Vec<(u64, Option<Item>, Option<Item>)>;

/// Draws the changes of two rows. Codes move between rows, so that a copy which is out of date can
/// conflict with a current one.
fn draw_changes(state: &mut State) -> Option<Changes> {
    let ids = [state.below(IDS), state.below(IDS)];
    if ids[0] == ids[1] || ids.iter().any(|id| state.busy_ids.contains(id)) {
        return None;
    }

    let amount = state.below(1000);
    let new_item = Item {
        id: ids[0],
        owner: state.below(IDS),
        code: IDS + state.below(u64::MAX / 2),
        amount,
    };
    let before = ids.map(|id| state.reference.get(&id).copied());
    let after = match (before, state.below(4)) {
        ([None, second], _) => [Some(new_item), second],
        ([Some(_), second], 0) => [None, second],
        ([Some(first), second], 1) => [
            Some(Item {
                owner: new_item.owner,
                ..first
            }),
            second,
        ],
        ([Some(first), None], _) => [
            None,
            Some(Item {
                id: ids[1],
                ..first
            }),
        ],
        ([Some(first), Some(second)], _) => {
            [(first, second), (second, first)].map(|(own, other)| {
                Some(Item {
                    code: other.code,
                    amount,
                    ..own
                })
            })
        }
    };
    Some(
        (0..2)
            .map(|row| (ids[row], before[row], after[row]))
            .collect(),
    )
}

/// Returns each version of a changed row, with its shard.
fn row_versions(changes: &Changes, side: Side) -> Vec<(usize, Item)> {
    let items = changes
        .iter()
        .flat_map(|(_, before, after)| before.iter().chain(after));
    items.map(|item| (item.shard(side), *item)).collect()
}

/// Locks the rows and their tables, unless a table is missing.
fn begin_transaction(
    state: &mut State,
    side: Side,
    is_direct: bool,
) -> Option<(Changes, BTreeSet<usize>)> {
    // A switch gives the inactive tables their names shortly before its commit, so clients keep to
    // the active side. The commit verifies that the former tables have lost their names.
    if side != state.record.active || state.is_held && !is_direct {
        return None;
    }

    let changes = draw_changes(state)?;
    let versions = row_versions(&changes, side);
    let shards: BTreeSet<usize> = versions.iter().map(|(shard, _)| *shard).collect();
    if shards
        .iter()
        .any(|shard| state.servers[side][*shard].data.name != TABLE)
    {
        return None;
    }

    for (shard, item) in versions {
        state.servers[side][shard].locked_ids.insert(item.id);
    }
    for shard in &shards {
        state.servers[side][*shard].table_users += 1;
    }
    state.busy_ids.extend(changes.iter().map(|(id, ..)| *id));
    state.open_transactions += u64::from(!is_direct);
    Some((changes, shards))
}

fn finish_transaction(state: &mut State, side: Side, changes: &Changes, commits: bool) {
    for (shard, item) in row_versions(changes, side) {
        state.servers[side][shard].locked_ids.remove(&item.id);
    }
    for (id, ..) in changes {
        state.busy_ids.remove(id);
    }
    if !commits {
        return;
    }

    if side != state.record.active {
        state.fail(format!(
            "a client has committed to the inactive side: {changes:?}"
        ));
    }
    for (id, before, after) in changes {
        if let Some(item) = before {
            state.reference.remove(id);
            state.servers[side][item.shard(side)].data.rows.remove(id);
        }
        if let Some(item) = after {
            state.reference.insert(*id, *item);
            state.servers[side][item.shard(side)]
                .data
                .rows
                .insert(*id, *item);
        }
    }
    state.report.transactions += 1;
}

/// Waits briefly, or now and then for longer than a switch may take.
async fn pause_client(world: &World) {
    let pause = {
        let mut state = world.lock();
        let limit_ms = if state.has_fault(150) { 4000 } else { 30 };
        state.delay(limit_ms)
    };
    sleep(pause).await;
}

/// Runs transactions. A direct client ignores holds, and keeps to the old side.
pub(super) async fn run_client(world: World, is_direct: bool) {
    while world.lock().has_clients {
        pause_client(&world).await;
        let side = if is_direct {
            Side::Old
        } else {
            world.lock().record.active
        };
        let Some((changes, shards)) = begin_transaction(&mut world.lock(), side, is_direct) else {
            sleep(std::time::Duration::from_millis(1)).await;
            continue;
        };
        let release_tables = |state: &mut State| {
            for shard in &shards {
                state.servers[side][*shard].table_users -= 1;
            }
            state.open_transactions -= u64::from(!is_direct);
        };
        pause_client(&world).await;

        // A server logs the rows when it prepares the branch. If the client then disconnects,
        // MariaDB keeps only the locks of the rows.
        let is_orphaned = {
            let mut state = world.lock();
            for (shard, item) in row_versions(&changes, side) {
                state.servers[side][shard].log.push([item.id, item.owner]);
            }
            let is_orphaned = state.has_fault(10);
            if is_orphaned {
                release_tables(&mut state);
            }
            is_orphaned
        };
        pause_client(&world).await;

        let mut state = world.lock();
        let commits = state.below(5) != 0;
        finish_transaction(&mut state, side, &changes, commits);
        if !is_orphaned {
            release_tables(&mut state);
        }
    }
}
