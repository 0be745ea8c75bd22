//! Moves clients of the registry and the configuration to a node that has restarted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_metrics::Meter;
use diwan_core_rollout::{ClientLoad, Drain, plan_moves};
use diwan_service_role::{Availability, MoveOrder};
use diwan_storage_runtime::ServiceReply;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::Rollouts;
use super::observation::query_other_nodes;

/// Class name of the request for a node's [`Loads`]. Nodes of earlier releases reject it.
const LOADS_CLASS: &str = "diwan.ClientLoads";
const ROUND_INTERVAL: Duration = Duration::from_secs(3);

/// The load of each role that serves its clients, by the role's name.
type Loads = BTreeMap<String, ClientLoad>;

pub(super) async fn spread_clients(rollouts: Rollouts) {
    let published = Arc::new(Mutex::new(Loads::new()));
    let loads = published.clone();
    let handler = move |_: Bytes, reply: ServiceReply| {
        reply.send(
            serde_json::to_vec(&*loads.lock())
                .unwrap_or_default()
                .into(),
        );
    };
    rollouts.node.serve(LOADS_CLASS, Arc::new(handler));

    let mut serving_since = BTreeMap::new();
    loop {
        let own = measure_loads(&rollouts, &mut serving_since).await;
        published.lock().clone_from(&own);
        if own.values().any(|load| load.connections > 1) {
            move_excess_clients(&rollouts, &own).await;
        }
        sleep(ROUND_INTERVAL).await;
    }
}

async fn measure_loads(rollouts: &Rollouts, serving_since: &mut BTreeMap<&str, Instant>) -> Loads {
    let mut loads = Loads::new();
    for state in rollouts.roles.iter() {
        let name = state.role.name;
        let is_serving = !rollouts.stopping.load(Relaxed)
            && rollouts.view.availability(state.role.logs) == Availability::Serving;
        let running = state.running.get().filter(|_| is_serving);
        let Some(connections) = running.and_then(|it| it.movable_client_count()) else {
            serving_since.remove(name);
            continue;
        };

        let since = serving_since.entry(name).or_insert_with(Instant::now);
        let load = ClientLoad {
            connections,
            // The role may have accepted clients since the previous round.
            served_for: since.elapsed() + ROUND_INTERVAL,
        };
        loads.insert(name.to_owned(), load);
    }
    loads
}

async fn move_excess_clients(rollouts: &Rollouts, own: &Loads) {
    // While a node is missing, a restart may still be in progress.
    let responses = query_other_nodes::<Loads>(rollouts, LOADS_CLASS).await;
    let Some(others) = Option::<Vec<_>>::from_iter(responses) else {
        return;
    };

    for state in rollouts.roles.iter() {
        let name = state.role.name;
        let loads = Vec::from_iter(others.iter().filter_map(|it| it.get(name).copied()));
        let moves = own
            .get(name)
            .and_then(|it| plan_moves(it.connections, &loads));
        let Some((moves, running)) = moves.zip(state.running.get()) else {
            continue;
        };

        let routing = rollouts.routing.current();
        let drains = routing.rules().drains.iter();
        let order = MoveOrder {
            moves,
            spared_hosts: drains.flat_map(Drain::observed_hosts).collect(),
        };
        let moved = running.move_clients(order).await;

        let help = "Clients that the node has asked to reconnect, because another node had fewer";
        let counter = Meter::global().counter("diwan_clients_moved", help, &[("role", name)]);
        counter.add(moved as u64);
    }
}
