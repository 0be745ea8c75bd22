//! The table of this node's gRPC connections that have a session.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::Connection;

#[derive(Default)]
pub(super) struct ConnectionTable(Mutex<BTreeMap<u64, Arc<Connection>>>);

impl ConnectionTable {
    fn lock_table(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Connection>>> {
        self.0.lock()
    }

    pub(super) fn add(&self, connection: &Arc<Connection>) {
        self.lock_table().insert(connection.id, connection.clone());
    }

    pub(super) fn remove(&self, connection: &Connection) {
        self.lock_table().remove(&connection.id);
    }

    /// Returns the connections from oldest to newest.
    pub(super) fn all(&self) -> Vec<Arc<Connection>> {
        self.lock_table().values().cloned().collect()
    }
}
