//! Tracks orders, which are the coordinator's requests to commit or roll back a branch.

use std::collections::BTreeMap;

use diwan_wire_seata::BranchEndRequest;

use super::Connection;

/// ID of a branch commit or rollback in progress.
pub(crate) type OrderId = u64;

/// Identifies a branch and whether it is being committed or rolled back.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OrderKey {
    xid: String,
    branch_id: i64,
    pub(super) commit: bool,
}

impl OrderKey {
    pub(super) fn new(end: &BranchEndRequest, commit: bool) -> Self {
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
    by_id: BTreeMap<OrderId, (OrderKey, Requesters)>,
    by_key: BTreeMap<OrderKey, OrderId>,
    next: OrderId,
}

/// Decision about an incoming order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    /// The order is new and must be executed.
    New(OrderId),
    /// An identical order is already in progress.
    Duplicate,
    /// Too many orders are in progress.
    TooMany,
}

impl Orders {
    pub(super) fn admit(
        &mut self,
        key: OrderKey,
        connection: Connection,
        id: i32,
        orders_max: usize,
    ) -> Admission {
        if let Some(order) = self.by_key.get(&key)
            && let Some((_, requesters)) = self.by_id.get_mut(order)
        {
            // Keep only the newest request ID per connection, because the coordinator has abandoned
            // the older one.
            requesters.retain(|(requester, _)| *requester != connection);
            requesters.push((connection, id));
            return Admission::Duplicate;
        }

        if self.by_id.len() >= orders_max {
            return Admission::TooMany;
        }

        self.next += 1;
        self.by_id
            .insert(self.next, (key.clone(), vec![(connection, id)]));
        self.by_key.insert(key, self.next);
        Admission::New(self.next)
    }

    pub(super) fn finish(&mut self, order: OrderId) -> Option<(OrderKey, Requesters)> {
        let (key, requesters) = self.by_id.remove(&order)?;
        self.by_key.remove(&key);
        Some((key, requesters))
    }
}
