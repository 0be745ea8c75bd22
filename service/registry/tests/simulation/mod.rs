//! Deterministic simulation of several nodes and their clients, with dropped connections,
//! partitions, crashes, slow clients and clock jumps. A seed determines every event.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use diwan_service_registry::state::{
    Config, ConnectionId, Now, OutgoingPush, Publication, PushContent, PushId, RegistId, Registry,
    ServiceName, StartState, Subscription,
};
use diwan_sim_cluster::Random;
use diwan_wire_registry::nodes::{Instance, NodesMessage, NodesResponse};
use diwan_wire_registry::{DataBox, Scope, Version};

/// Length of one simulation step, in milliseconds.
const STEP_MS: u64 = 10;
/// Timeout of a call between nodes, in milliseconds.
const CALL_TIMEOUT_MS: u64 = 2_000;
const CELL: &str = "cell";

/// Description of a violated invariant.
pub type SimulationError = Box<dyn std::error::Error + Send + Sync>;

/// The kinds of faults to inject.
#[derive(Clone, Copy, Debug)]
pub struct Faults {
    /// Nodes crash and restart.
    pub crashes: bool,
    /// Network links between nodes are cut.
    pub partitions: bool,
    /// Clients lose their connections and reconnect to any node.
    pub cuts: bool,
    /// All nodes crash at the same time.
    pub power: bool,
    /// Clocks jump.
    pub clocks: bool,
}

type InstanceKey = (usize, RegistId);

struct SimulatedNode {
    registry: Option<Registry>,
    epoch: u64,
    serving: bool,
    version: Version,
    /// Instances in the node's journal.
    disk: BTreeMap<(ServiceName, RegistId), Instance>,
    clock_ms: i64,
    connections: BTreeMap<ConnectionId, usize>,
    starts_at: u64,
}

struct SimulatedClient {
    /// Index of the node that the client is connected to, and the connection's ID.
    connected: Option<(usize, ConnectionId)>,
    connects_at: u64,
    /// Number of registrations sent so far on the current connection.
    registered: usize,
    publishes: BTreeMap<InstanceKey, i64>,
    subscribes: BTreeSet<usize>,
    /// Latest version and instance list received, by service.
    views: BTreeMap<usize, (Version, BTreeSet<String>)>,
    /// Delay before the client acknowledges a push, in milliseconds.
    slow_ms: u64,
}

enum PacketKind {
    Request(NodesMessage),
    /// A request that has timed out, but that TCP delivers once the link is restored.
    Late(NodesMessage),
    Response(NodesResponse),
    /// Tells the sender of a request that it has failed or timed out.
    Failure,
}

struct Packet {
    due_ms: u64,
    from: usize,
    to: usize,
    /// Epoch of the node that sent the request.
    epoch: u64,
    kind: PacketKind,
}

struct Acknowledgement {
    due_ms: u64,
    node: usize,
    epoch: u64,
    connection: ConnectionId,
    push: PushId,
}

pub struct Simulation {
    random: Random,
    now_ms: u64,
    config: Config,
    nodes: Vec<SimulatedNode>,
    clients: Vec<SimulatedClient>,
    packets: Vec<Packet>,
    acknowledgements: Vec<Acknowledgement>,
    cut_links: BTreeSet<(usize, usize)>,
    next_connection: u64,
    next_instance: u64,
    /// Instances that all nodes have listed at the same time and whose clients are alive. They must
    /// not be missing from any list.
    established: BTreeSet<InstanceKey>,
    services: usize,
    quiet_until: u64,
    faults: Faults,
    pub counts: EventCounts,
    /// Instance named by the `TRACE` environment variable. Events of that instance, of nodes and of
    /// links are printed.
    trace: Option<String>,
}

/// Numbers of injected faults and observed events.
#[derive(Clone, Copy, Debug, Default)]
pub struct EventCounts {
    pub crashes: u64,
    pub partitions: u64,
    pub cuts: u64,
    pub power: u64,
    pub clocks: u64,
    pub pushes: u64,
    pub established: u64,
    pub withdrawn: u64,
    pub moved: u64,
}

fn service_name(service: usize) -> ServiceName {
    ServiceName::new(&format!("s{service}"), None, None)
}

fn node_name(node: usize) -> String {
    format!("n{node}")
}

impl Simulation {
    /// Creates a cluster whose nodes have not started yet, and clients that each have up to three
    /// instances and subscribe to about half of the services.
    pub fn new(seed: u64, nodes: usize, clients: usize, services: usize, faults: Faults) -> Self {
        let mut random = Random::new(seed);
        let clock_offset_ms = |random: &mut Random| {
            if faults.clocks {
                random.below(10_000) as i64 - 5_000
            } else {
                0
            }
        };

        let mut simulation = Self {
            now_ms: 1_000_000,
            config: Config {
                // Some runs keep so few changes that a lagging node needs a full synchronisation.
                changes_max: if seed.is_multiple_of(3) { 10 } else { 1_000 },
                message_bytes: 1 << random.between(8, 18),
                ..Config::default()
            },
            nodes: (0..nodes)
                .map(|_| SimulatedNode {
                    registry: None,
                    epoch: 0,
                    serving: false,
                    version: Version::NO_DATUM,
                    disk: BTreeMap::new(),
                    clock_ms: clock_offset_ms(&mut random),
                    connections: BTreeMap::new(),
                    starts_at: 0,
                })
                .collect(),
            clients: (0..clients)
                .map(|_| SimulatedClient {
                    connected: None,
                    connects_at: 1_000_000 + random.below(1_000),
                    registered: 0,
                    publishes: BTreeMap::new(),
                    subscribes: (0..services).filter(|_| random.chance(1, 2)).collect(),
                    views: BTreeMap::new(),
                    // One client in eight is slow to acknowledge.
                    slow_ms: if random.chance(1, 8) {
                        2_500
                    } else {
                        random.below(20)
                    },
                })
                .collect(),
            packets: Vec::new(),
            acknowledgements: Vec::new(),
            cut_links: BTreeSet::new(),
            next_connection: 1,
            next_instance: 1,
            established: BTreeSet::new(),
            services,
            quiet_until: 0,
            faults,
            counts: EventCounts::default(),
            trace: std::env::var("TRACE").ok(),
            random,
        };

        for client in 0..clients {
            for _ in 0..simulation.random.below(4) {
                simulation.publish_new(client);
            }
        }
        simulation
    }

    fn now(&self, node: usize) -> Now {
        Now {
            monotonic: Duration::from_millis(self.now_ms),
            unix_ms: (1_800_000_000_000 + self.now_ms as i64 + self.nodes[node].clock_ms) as u64,
        }
    }

    /// Gives a client a new instance with a unique ID.
    fn publish_new(&mut self, client: usize) {
        let service = self.random.below(self.services as u64) as usize;
        let id = RegistId::new(&format!("i{}", self.next_instance));
        self.next_instance += 1;
        self.clients[client].publishes.insert((service, id), 1);
    }

    /// Runs the simulation for `millis`, injecting faults if `with_faults` is true.
    pub fn run(&mut self, millis: u64, with_faults: bool) -> Result<(), SimulationError> {
        if !with_faults {
            self.cut_links.clear();
        }

        let end = self.now_ms + millis;
        while self.now_ms < end {
            self.now_ms += STEP_MS;
            if with_faults {
                self.inject_faults();
            }
            self.start_nodes();
            self.deliver_due_packets();
            for client in 0..self.clients.len() {
                self.step_client(client, with_faults);
            }
            for node in 0..self.nodes.len() {
                self.step_node(node)?;
            }
            self.mark_established_instances();
        }
        Ok(())
    }

    fn trace_event(&self, id: Option<&RegistId>, description: &str) {
        if let Some(trace) = &self.trace
            && id.is_none_or(|id| id.to_string() == *trace)
        {
            eprintln!("{} {description}", self.now_ms);
        }
    }

    /// Injects the faults of one step. Disconnects and clock jumps can happen at any time. After a
    /// partition or a crash, the cluster first gets a quiet period to recover.
    fn inject_faults(&mut self) {
        let faults = self.faults;
        if faults.cuts && self.random.chance(1, 100) {
            let client = self.random.below(self.clients.len() as u64) as usize;
            let client_state = &self.clients[client];
            // Disconnect only fully registered clients. Repeated disconnects would keep a client
            // away for longer than any grace period.
            if client_state.connected.is_some()
                && client_state.registered >= client_state.publishes.len()
            {
                self.counts.cuts += 1;
                let wait = self.random.below(1_200);
                self.disconnect(client, wait);
            }
        }

        if faults.clocks && self.random.chance(1, 1_000) {
            let node = self.random.below(self.nodes.len() as u64) as usize;
            self.counts.clocks += 1;
            self.nodes[node].clock_ms += self.random.below(4_000) as i64 - 2_000;
        }

        if self.now_ms < self.quiet_until {
            return;
        }

        if faults.partitions && !self.cut_links.is_empty() {
            // Links recover at different times, because each has its own retransmission timer.
            self.cut_links.retain(|_| self.random.chance(1, 3));
            self.trace_event(None, &format!("still cut: {:?}", self.cut_links));
            let pause = if self.cut_links.is_empty() {
                12_000
            } else {
                700
            };
            self.quiet_until = self.now_ms + pause;
            return;
        }

        match self.random.below(600) {
            0 if faults.partitions => {
                self.counts.partitions += 1;
                self.cut_random_links();

                self.quiet_until = self.now_ms + 500 + self.random.below(18_000);
                self.trace_event(None, &format!("cut: {:?}", self.cut_links));
            }
            1 if faults.crashes => {
                self.counts.crashes += 1;
                let node = self.random.below(self.nodes.len() as u64) as usize;
                self.crash(node);
                self.quiet_until = self.now_ms + 15_000;
            }
            2 if faults.power => {
                self.counts.power += 1;
                for node in 0..self.nodes.len() {
                    self.crash(node);
                }
                self.quiet_until = self.now_ms + 20_000;
            }
            _ => {}
        }
    }

    /// Cuts the links of one node, the link between two nodes, or all links.
    fn cut_random_links(&mut self) {
        let count = self.nodes.len();
        match self.random.below(3) {
            // Isolate one node in one or both directions.
            0 => {
                let first = self.random.below(count as u64) as usize;
                let directions = self.random.between(1, 3);
                for second in 0..count {
                    if directions & 1 > 0 {
                        self.cut_links.insert((first, second));
                    }
                    if directions & 2 > 0 {
                        self.cut_links.insert((second, first));
                    }
                }
            }
            // Cut the link between two nodes.
            1 => {
                let first = self.random.below(count as u64) as usize;
                let second = (first + 1) % count;
                self.cut_links.extend([(first, second), (second, first)]);
            }
            // Cut all links.
            _ => {
                for first in 0..count {
                    for second in 0..count {
                        self.cut_links.insert((first, second));
                    }
                }
            }
        }
    }

    pub fn crash(&mut self, node: usize) {
        self.trace_event(None, &format!("node {node} stops"));
        self.nodes[node].registry = None;
        self.nodes[node].starts_at = self.now_ms + 100 + self.random.below(6_000);

        for client in 0..self.clients.len() {
            if self.clients[client]
                .connected
                .is_some_and(|(to, _)| to == node)
            {
                // Like the Java client, wait up to 5 s for each unresponsive address.
                let wait = 100 + self.random.below(5_000);
                self.disconnect(client, wait);
            }
        }
        self.nodes[node].connections.clear();
    }

    /// Performs a rolling restart, giving each node time to serve again before the next one
    /// restarts.
    pub fn rolling_restart(&mut self) -> Result<(), SimulationError> {
        for node in 0..self.nodes.len() {
            self.crash(node);
            self.run(12_000, false)?;
        }
        Ok(())
    }

    fn start_nodes(&mut self) {
        for node in 0..self.nodes.len() {
            if self.nodes[node].registry.is_some() || self.now_ms < self.nodes[node].starts_at {
                continue;
            }

            let disk = self.nodes[node].disk.iter();
            let recovered = disk.map(|((service, id), instance)| {
                Publication::new(service.clone(), id.clone(), instance.clone())
            });
            let recovered = recovered.collect();

            self.nodes[node].epoch += 1;
            self.nodes[node].serving = false;
            let start = StartState {
                node: node_name(node),
                epoch: self.nodes[node].epoch,
                address: node_name(node),
                nodes: (0..self.nodes.len()).map(node_name).collect(),
                recovered,
                version: self.nodes[node].version,
                ref_time_unit: Default::default(),
            };

            let mut registry = Registry::start(self.config.clone(), start, self.now(node));
            registry.enable_journaling();
            self.trace_event(None, &format!("node {node} starts"));
            self.nodes[node].registry = Some(registry);
        }
    }

    fn disconnect(&mut self, client: usize, wait_ms: u64) {
        let client_state = &mut self.clients[client];
        client_state.connects_at = self.now_ms + wait_ms;
        if let Some((node, connection)) = client_state.connected.take() {
            self.nodes[node].connections.remove(&connection);
            let now = self.now(node);
            for (_, id) in self.clients[client].publishes.keys() {
                self.trace_event(Some(id), &format!("its client leaves node {node}"));
            }
            if let Some(registry) = &mut self.nodes[node].registry {
                registry.handle_disconnect(connection, now);
            }
        }
    }

    /// Lets a client do one thing: connect, send its next publication or subscription, or
    /// occasionally change its instances.
    fn step_client(&mut self, client: usize, with_faults: bool) {
        let Some((node, connection)) = self.clients[client].connected else {
            return self.connect(client);
        };

        let now = self.now(node);
        let cell = CELL.to_owned();
        let Some(registry) = &mut self.nodes[node].registry else {
            return;
        };
        let client_state = &mut self.clients[client];

        // Send one registration at a time, as the Java client does.
        let index = client_state.registered;
        client_state.registered += 1;

        if index < client_state.publishes.len() {
            if let Some(((service, id), version)) = client_state.publishes.iter().nth(index) {
                let publication = Publication {
                    service: service_name(*service),
                    id: id.clone(),
                    data: vec![DataBox {
                        data: Some(format!("{id}")),
                    }],
                    cell,
                    version: *version,
                    timestamp: 0,
                };
                let _ = registry.publish(connection, publication, now);
                let id = id.clone();
                self.trace_event(Some(&id), &format!("published at node {node}"));
            }
        } else if let Some(service) = client_state
            .subscribes
            .iter()
            .nth(index - client_state.publishes.len())
        {
            let subscription = Subscription {
                service: service_name(*service),
                id: RegistId::new(&format!("c{client}-{service}")),
                scope: Scope::Global,
                cell,
            };
            let _ = registry.subscribe(connection, subscription, now);
        } else if with_faults && self.random.chance(1, 400) {
            // Randomly unregister an instance or publish a new one.
            if self.random.chance(1, 2) && !client_state.publishes.is_empty() {
                let index = self.random.below(client_state.publishes.len() as u64) as usize;
                let key = client_state.publishes.keys().nth(index).cloned();
                if let Some(key) = key {
                    let version = client_state.publishes.remove(&key).unwrap_or_default();
                    self.established.remove(&key);
                    self.counts.withdrawn += 1;
                    registry.unpublish(
                        connection,
                        &service_name(key.0),
                        &key.1,
                        (version + 1, 0),
                        now,
                    );
                    client_state.registered -= 1;
                }
            } else {
                self.publish_new(client);
                // Register everything again. Repeated registrations change nothing.
                self.clients[client].registered = 0;
            }
        }
    }

    fn connect(&mut self, client: usize) {
        if self.now_ms < self.clients[client].connects_at {
            return;
        }

        let up = (0..self.nodes.len()).filter(|node| self.nodes[*node].registry.is_some());
        let up: Vec<usize> = up.collect();
        if up.is_empty() {
            return;
        }

        let node = *self.random.pick(&up);
        let Some(registry) = &mut self.nodes[node].registry else {
            return;
        };

        self.counts.moved += 1;
        let connection = ConnectionId(self.next_connection);
        self.next_connection += 1;
        registry.add_connection(connection);
        self.nodes[node].connections.insert(connection, client);
        self.clients[client].connected = Some((node, connection));
        self.clients[client].registered = 0;
    }

    /// Delivers the packets between nodes and the clients' acknowledgements that are due.
    fn deliver_due_packets(&mut self) {
        let now = self.now_ms;
        let (due, rest) = std::mem::take(&mut self.packets)
            .into_iter()
            .partition::<Vec<_>, _>(|packet| packet.due_ms <= now);
        self.packets = rest;
        for packet in due {
            self.deliver_packet(packet);
        }

        let (due, rest) = std::mem::take(&mut self.acknowledgements)
            .into_iter()
            .partition::<Vec<_>, _>(|acknowledgement| acknowledgement.due_ms <= now);
        self.acknowledgements = rest;
        for acknowledgement in due {
            let node_now = self.now(acknowledgement.node);
            let node = &mut self.nodes[acknowledgement.node];
            if let Some(registry) = &mut node.registry
                && node.epoch == acknowledgement.epoch
            {
                registry.acknowledge_push(
                    acknowledgement.connection,
                    acknowledgement.push,
                    true,
                    node_now,
                );
            }
        }
    }

    /// Delivers a packet to its node, unless the link is cut or the node is down.
    fn deliver_packet(&mut self, packet: Packet) {
        let now = self.now_ms;
        let Packet {
            from,
            to,
            epoch,
            kind,
            ..
        } = packet;
        let node_now = self.now(to);
        let is_cut = self.cut_links.contains(&(from, to));

        match kind {
            // TCP retransmits until the link is restored.
            PacketKind::Late(_) if is_cut => self.packets.push(Packet {
                due_ms: now + 1 + self.random.below(300),
                from,
                to,
                epoch,
                kind,
            }),
            PacketKind::Late(message) => {
                if let Some(registry) = &mut self.nodes[to].registry {
                    registry.handle_node_message(message, node_now);
                }
            }
            PacketKind::Request(message) => {
                // Half of the requests on a cut link arrive later.
                if is_cut && self.random.chance(1, 2) {
                    self.packets.push(Packet {
                        due_ms: now,
                        from,
                        to,
                        epoch,
                        kind: PacketKind::Late(message.clone()),
                    });
                }

                let response = match &mut self.nodes[to].registry {
                    Some(registry) if !is_cut => {
                        Some(registry.handle_node_message(message, node_now))
                    }
                    _ => None,
                };

                // A cut link is detected only by timeout, whereas a stopped node fails the call
                // almost immediately.
                let (kind, wait) = match response {
                    Some(response) => (PacketKind::Response(response), 1 + self.random.below(10)),
                    None if is_cut => (PacketKind::Failure, CALL_TIMEOUT_MS),
                    None => (PacketKind::Failure, 10),
                };
                self.packets.push(Packet {
                    due_ms: now + wait,
                    from: to,
                    to: from,
                    epoch,
                    kind,
                });
            }
            // The node has restarted since it sent the request.
            PacketKind::Response(_) | PacketKind::Failure if epoch != self.nodes[to].epoch => {}
            PacketKind::Response(response) => {
                if is_cut {
                    let kind = PacketKind::Failure;
                    self.packets.push(Packet {
                        due_ms: now + CALL_TIMEOUT_MS,
                        from,
                        to,
                        epoch,
                        kind,
                    });
                } else if let Some(registry) = &mut self.nodes[to].registry {
                    registry.handle_node_response(&node_name(from), response, node_now);
                }
            }
            PacketKind::Failure => {
                if let Some(registry) = &mut self.nodes[to].registry {
                    registry.handle_request_failure(&node_name(from), node_now);
                }
            }
        }
    }

    /// Advances a node's registry, writes its journal, and sends its messages and pushes.
    fn step_node(&mut self, node: usize) -> Result<(), SimulationError> {
        let now = self.now(node);
        let SimulatedNode {
            registry,
            serving,
            disk,
            epoch,
            version,
            ..
        } = &mut self.nodes[node];
        let (Some(registry), epoch) = (registry, *epoch) else {
            return Ok(());
        };

        registry.advance(now);
        if registry.is_serving() && !std::mem::replace(serving, true) {
            // The recovered instances have been adopted or are no longer needed, so rewrite the
            // journal.
            let snapshots = (0..).map_while(|service| registry.service_snapshot(service));
            let instances = snapshots.flatten().filter_map(|change| {
                let key = ((*change.service).clone(), change.id);
                Some((key, change.instance?))
            });
            *disk = instances.collect();
            if self.trace.is_some() {
                eprintln!("{} node {node} serves", self.now_ms);
            }
        }

        let outgoing = registry.take_outgoing_pushes(now);
        *version = registry.version();
        let messages = registry.due_node_messages(now);

        for change in registry.take_journal_changes() {
            let key = ((*change.service).clone(), change.id);
            if self
                .trace
                .as_ref()
                .is_some_and(|trace| key.1.to_string() == *trace)
            {
                let verb = if change.instance.is_some() {
                    "shows"
                } else {
                    "hides"
                };
                eprintln!("{} node {node} {verb} it", self.now_ms);
            }
            match change.instance {
                Some(instance) => drop(disk.insert(key, instance)),
                None => drop(disk.remove(&key)),
            }
        }

        for (to, message) in messages {
            // Nodes are named `n0`, `n1` and so on.
            let to = to[1..].parse().unwrap_or(0);
            let due_ms = self.now_ms + 1 + self.random.below(10);
            let kind = PacketKind::Request(message);
            self.packets.push(Packet {
                due_ms,
                from: node,
                to,
                epoch,
                kind,
            });
        }

        self.send_pushes(node, epoch, outgoing)
    }

    /// Passes a node's pushes to their clients, which acknowledge them after their own delay.
    fn send_pushes(
        &mut self,
        node: usize,
        epoch: u64,
        pushes: Vec<OutgoingPush>,
    ) -> Result<(), SimulationError> {
        for push in pushes {
            let Some(&client) = self.nodes[node].connections.get(&push.connection) else {
                continue;
            };
            self.counts.pushes += 1;
            self.acknowledgements.push(Acknowledgement {
                due_ms: self.now_ms + self.clients[client].slow_ms,
                node,
                epoch,
                connection: push.connection,
                push: push.push,
            });

            let PushContent::Instances {
                version, instances, ..
            } = &push.content
            else {
                continue;
            };
            let boxes = instances.zones().values().flatten();
            let list: BTreeSet<String> = boxes.filter_map(|item| item.data.clone()).collect();
            let service = push.service.data_id[1..].parse().unwrap_or(0);
            self.check_pushed_list(client, node, service, *version, list)?;
        }
        Ok(())
    }

    /// Checks and records a list that was pushed to a client.
    fn check_pushed_list(
        &mut self,
        client: usize,
        node: usize,
        service: usize,
        version: Version,
        list: BTreeSet<String>,
    ) -> Result<(), SimulationError> {
        let missing = self.established.iter().filter(|(instance_service, id)| {
            *instance_service == service && !list.contains(&id.to_string())
        });
        if let Some((_, id)) = missing.into_iter().next() {
            return Err(format!(
                "at {} node {node} tells client {client} of service {service} without {id}, which lives: {list:?}",
                self.now_ms
).into());
        }

        let view = self.clients[client].views.entry(service).or_default();
        if version > view.0 {
            *view = (version, list);
        }
        Ok(())
    }

    /// Marks the instances that all nodes currently list as established.
    fn mark_established_instances(&mut self) {
        if !self.now_ms.is_multiple_of(200) || self.nodes.iter().any(|node| node.registry.is_none())
        {
            return;
        }

        let listed: Vec<BTreeSet<InstanceKey>> = (0..self.nodes.len())
            .map(|node| self.listed_instances(node))
            .collect();
        let live = self
            .clients
            .iter()
            .flat_map(|client| client.publishes.keys());
        for key in live {
            if listed.iter().all(|listed| listed.contains(key))
                && self.established.insert(key.clone())
            {
                self.counts.established += 1;
            }
        }
    }

    fn listed_instances(&self, node: usize) -> BTreeSet<InstanceKey> {
        let disk = self.nodes[node].disk.keys();
        disk.map(|(service, id)| (service.data_id[1..].parse().unwrap_or(0), id.clone()))
            .collect()
    }

    /// Checks that, after a quiet period, all nodes and clients have exactly the live instances.
    pub fn check_converged(&self) -> Result<(), SimulationError> {
        let live: BTreeSet<InstanceKey> = self
            .clients
            .iter()
            .flat_map(|client| client.publishes.keys().cloned())
            .collect();

        for node in 0..self.nodes.len() {
            let Some(registry) = &self.nodes[node].registry else {
                return Err(format!("node {node} is down").into());
            };
            if !registry.is_serving() {
                return Err(format!("node {node} does not serve").into());
            }

            let states = registry.nodes();
            if states.iter().any(|state| !state.synced || state.behind > 0) {
                return Err(format!("node {node}: {states:?}").into());
            }

            // No state of departed clients may remain, and each node may hold at most one copy per
            // origin.
            let counts = registry.counts(self.now(node));
            let live_count = live.len() as u64;
            let nodes = self.nodes.len() as u64;
            if counts.instances > live_count
                || counts.copies > live_count * nodes
                || counts.withdrawn > self.counts.withdrawn
                || counts.connections > self.clients.len() as u64
            {
                return Err(
                    format!("node {node} keeps too much of {live_count}: {counts:?}").into(),
                );
            }

            let listed = self.listed_instances(node);
            if listed != live {
                let missing: Vec<_> = live.difference(&listed).collect();
                let dead: Vec<_> = listed.difference(&live).collect();
                return Err(
                    format!("node {node} misses {missing:?} and shows the dead {dead:?}").into(),
                );
            }
        }

        for (number, client) in self.clients.iter().enumerate() {
            for service in &client.subscribes {
                let expected_list: BTreeSet<String> = live
                    .iter()
                    .filter(|(instance_service, _)| instance_service == service)
                    .map(|(_, id)| id.to_string())
                    .collect();
                let view = client.views.get(service).map(|(_, list)| list);
                if view != Some(&expected_list) {
                    return Err(format!(
                        "client {number} at {:?} sees {view:?} of service {service} instead of {expected_list:?}",
                        client.connected
).into());
                }
            }
        }

        Ok(())
    }

    pub fn established_count(&self) -> usize {
        self.established.len()
    }
}
