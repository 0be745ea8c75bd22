//! Tracks orders, which are the coordinator's requests to commit or roll back a branch.

use std::collections::BTreeMap;

use diwan_seata::BranchEnd;

use super::Connection;

/// ID of a branch commit or rollback in progress.
pub(crate) type OrderId = u64;

/// Identifies a branch and whether it is being committed or rolled back.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    xid: String,
    branch_id: i64,
    pub(super) commit: bool,
}

impl Key {
    pub(super) fn new(end: &BranchEnd, commit: bool) -> Self {
        Self {
            xid: end.xid.clone(),
            branch_id: end.branch_id,
            commit,
        }
    }
}

/// The connections and request IDs that await an order's result.
pub(super) type Requesters = Vec<(Connection, i32)>;

/// All orders in progress. The coordinator resends slow orders, so a duplicate waits for the result
/// of the first.
#[derive(Default)]
pub(super) struct Orders {
    all: BTreeMap<OrderId, (Key, Requesters)>,
    by_key: BTreeMap<Key, OrderId>,
    next: OrderId,
}

/// Decision about an incoming order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    /// The order is new and must be executed.
    New(OrderId),
    /// An identical order is already in progress.
    Again,
    /// Too many orders are in progress.
    TooMany,
}

impl Orders {
    pub(super) fn admit(
        &mut self,
        key: Key,
        connection: Connection,
        id: i32,
        orders_max: usize,
    ) -> Admission {
        if let Some(order) = self.by_key.get(&key)
            && let Some((_, asked)) = self.all.get_mut(order)
        {
            // Keep only the newest request ID per connection, because the coordinator has abandoned
            // the older one.
            asked.retain(|(other, _)| *other != connection);
            asked.push((connection, id));
            return Admission::Again;
        }
        if self.all.len() >= orders_max {
            return Admission::TooMany;
        }
        self.next += 1;
        self.all
            .insert(self.next, (key.clone(), vec![(connection, id)]));
        self.by_key.insert(key, self.next);
        Admission::New(self.next)
    }

    pub(super) fn ended(&mut self, order: OrderId) -> Option<(Key, Requesters)> {
        let (key, asked) = self.all.remove(&order)?;
        self.by_key.remove(&key);
        Some((key, asked))
    }
}
