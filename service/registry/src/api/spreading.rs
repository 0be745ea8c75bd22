//! Closes Bolt connections, so that their clients connect to a random node of their lists.
//!
//! Source:
//! sofastack/sofa-registry:client/impl/src/main/java/com/alipay/sofa/registry/client/remoting/ClientConnection.java

use std::time::Duration;

use diwan_core_net::CloseReason;
use diwan_service_role::MoveOrder;

use super::Handle;

/// The time for which a moved client's instances stay listed in addition to the grace period.
pub(super) const MOVE_GRACE: Duration = Duration::from_secs(8);

impl Handle {
    pub(crate) async fn move_clients(&self, order: MoveOrder) -> usize {
        let moved = self.run_on_registry_thread(move |context| {
            let registry = context.registry.borrow();
            let mut clients = context.clients.borrow_mut();
            let movable = clients.iter_mut().filter(|(id, client)| {
                let host = client.connection.remote().ip().to_canonical().to_string();
                !client.is_moved
                    && order.allows(&host, client.connected.elapsed())
                    && !registry.is_drained(**id)
            });

            let moved = movable.take(order.moves.count).map(|(id, client)| {
                context.record_own_close(*id);
                client.is_moved = true;
                client.connection.clone()
            });
            let connections = Vec::from_iter(moved);
            drop((clients, registry));

            for connection in &connections {
                connection.close(CloseReason::Requested);
            }
            connections.len()
        });
        moved.await.unwrap_or_default()
    }
}
