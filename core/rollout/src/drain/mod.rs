//! The drain of one instance, from its start until the restarted process has its full weight.
//!
//! No protocol identifies a process. A drain therefore remembers the instance's open connections.
//! The process has stopped when all of them have closed on a node that has kept running,
//! unless the node has closed them because the process was silent. A process ID in the labels of
//! its registrations takes precedence over this evidence.

mod extent;

use std::collections::BTreeSet;

use diwan_wire_admin::instances::{
    AppInstance, ConnectionKind, DrainQuery, DrainState, DrainStatus, DrainWait, DrainWaitKind,
    InstanceConnection,
};
use serde::{Deserialize, Serialize};

use crate::identity::PROCESS_LABEL;
use crate::join::{HostNames, claimed_ports, instance_id, with_port};
use crate::{FRAMEWORK_LABEL, Framework, Identity, InstanceName};

pub use extent::registered_elsewhere;

/// Spring Cloud LoadBalancer caches a list for 35 s, and Ribbon for 30 s.
const CACHE_MS: u64 = 35_000;
/// SOFARPC applies a pushed list at once. This time lets the calls in flight finish.
const SOFARPC_CACHE_MS: u64 = 2_000;
/// After its first few lists, a Dubbo consumer applies at most one every 5 s.
///
/// Source:
/// apache/dubbo:dubbo-registry/dubbo-registry-api/src/main/java/org/apache/dubbo/registry/RegistryNotifier.java
const DUBBO_CACHE_MS: u64 = 5_000 + SOFARPC_CACHE_MS;
/// Time for which a drain waits for a node that does not respond. A node that is cut off sends its
/// clients to other nodes after 10 s.
const SILENT_NODE_WAIT_MS: u64 = 15_000;
/// Time after which the drain of an instance that has not restarted is forgotten.
const STOPPED_RETENTION_MS: u64 = 3_600_000;
/// Time after which an untracked socket that outlasts the process must belong to a new process.
/// The registry reports the socket of a Nacos client for 4 s after it has closed.
const UNTRACKED_SOCKET_WAIT_MS: u64 = 6_000;
const WARM_UP_STEP_PERCENT: u64 = 10;
const SOCKETS_MAX: usize = 8;
/// Takes the place of a socket that a node has closed. It belongs to no node, so it stays unknown.
const SILENT_SOCKET: &str = "silent";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrainPhase {
    #[default]
    Draining,
    Stopped,
    WarmingUp,
}

/// The way in which an instance keeps its registrations alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Keepalive {
    Heartbeats,
    Connection,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Drain {
    pub host: String,
    pub name: Option<String>,
    pub phase: DrainPhase,
    /// The ports of the instance. They stay known after it has deregistered.
    ports: BTreeSet<u16>,
    /// Whether a named instance was the only process at its address.
    is_alone: bool,
    /// The only port that is drained, if processes without names share the address.
    port: Option<u16>,
    /// The other addresses from which the instance has registered.
    sources: BTreeSet<String>,
    /// The source at which all connections belong to the instance.
    own_source: Option<String>,
    /// If it is not empty, only the registrations in these namespaces are drained.
    pub namespaces: BTreeSet<String>,
    pub is_held: bool,
    /// Whether the drain counts as complete although it cannot attribute some work.
    pub is_forced: bool,
    /// The time at which a node closed the connection of the silent process.
    silent_ms: Option<u64>,
    started_ms: u64,
    phase_started_ms: u64,
    /// The time at which all subscribers had a list without the instance.
    hidden_ms: Option<u64>,
    cache_ms: u64,
    warm_up_ms: u64,
    /// `None` if the instance had no registration.
    keepalive: Option<Keepalive>,
    sockets: BTreeSet<String>,
    /// Whether other sockets were open while the process ran. It may have reconnected over them.
    has_untracked_sockets: bool,
    /// The time since which a draining process has had no connection.
    absent_ms: Option<u64>,
    /// Whether the stopped process has closed all its clients, so that later ones are another's.
    has_exited: bool,
    /// The ID of the drained process, if it has one.
    process: Option<String>,
}

/// The state of the cluster at one moment.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    pub nodes: Vec<NodeObservation>,
    /// All connections at the addresses of interest.
    pub connections: Vec<InstanceConnection>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeObservation {
    pub name: String,
    pub state: NodeState,
    /// The start of the IDs of the node's sockets. It is `None` unless the node serves clients, so
    /// that a closed socket means that the client has closed it.
    pub socket_prefix: Option<String>,
    /// The sockets that the node has closed, because it moved a client or a drained one was silent.
    pub silent_sockets: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// The node has applied the current rules.
    Current,
    Lagging,
    /// The node does not respond.
    Silent,
}

/// Returns the start of the IDs of a node's sockets. It changes when the node restarts.
pub fn socket_prefix(node: &str, started_ms: u64) -> String {
    format!("{node}@{started_ms}/")
}

impl Drain {
    /// Starts to drain `instance`. `is_alone` states that no other process shares its address.
    pub fn start(
        instance: &AppInstance,
        is_alone: bool,
        options: &DrainQuery,
        now_ms: u64,
    ) -> Self {
        let connections = Vec::from_iter(&instance.connections);
        let registrations = connections.iter().filter(|it| is_registration(it));
        let keepalive = registrations.clone().map(|it| match it.socket {
            Some(_) => Keepalive::Connection,
            None => Keepalive::Heartbeats,
        });
        let process = process_ids(&connections).next();
        let cache_ms = registrations.map(|it| default_cache_ms(it)).max();

        let mut drain = Self {
            host: instance.host.clone(),
            name: instance.name.clone(),
            phase: DrainPhase::Draining,
            ports: instance
                .connections
                .iter()
                .flat_map(claimed_ports)
                .collect(),
            is_alone,
            sources: connections
                .iter()
                .filter_map(|it| it.source.clone())
                .collect(),
            is_held: options.hold,
            is_forced: options.force,
            started_ms: now_ms,
            phase_started_ms: now_ms,
            hidden_ms: None,
            cache_ms: options.cache_ms.or(cache_ms).unwrap_or(0),
            warm_up_ms: options.warm_up_ms.unwrap_or(0),
            keepalive: keepalive.max(),
            // The registrations of a killed predecessor may still be listed.
            process: process
                .filter(|id| process_ids(&connections).all(|other| other == *id))
                .cloned(),
            ..Self::default()
        };
        drain.sockets = drain.current_sockets(&connections, &Observation::default());
        drain
    }

    /// Applies the options of a repeated request. They can only make the drain safer or longer.
    pub fn extend(&mut self, options: &DrainQuery) {
        self.is_held |= options.hold;
        self.is_forced |= options.force;
        self.cache_ms = self.cache_ms.max(options.cache_ms.unwrap_or(0));
        self.warm_up_ms = self.warm_up_ms.max(options.warm_up_ms.unwrap_or(0));
    }

    /// Returns the ID of the drained instance.
    pub fn id(&self) -> String {
        with_port(&instance_id(&self.host, self.name.as_deref()), self.port)
    }

    /// Returns whether `name` can mean the drained instance.
    pub fn is_named(&self, name: &InstanceName) -> bool {
        let mut hosts = self.observed_hosts();
        hosts.any(|host| name.matches_process(&host, self.name.as_ref()))
            && name.port().is_none_or(|port| self.ports.contains(&port))
    }

    /// Returns whether a node of release 0.3 would apply or store the drain incorrectly.
    pub fn needs_upgrade(&self) -> bool {
        self.is_held || self.port.is_some() || !self.namespaces.is_empty()
    }

    pub(crate) fn awaits_acknowledgements(&self) -> bool {
        self.phase == DrainPhase::Draining && self.hidden_ms.is_none()
    }

    /// Returns the share of its weight that the instance has during its warm-up.
    pub(crate) fn weight_percent(&self, now_ms: u64) -> Option<u8> {
        let elapsed_ms = now_ms.saturating_sub(self.phase_started_ms);
        if self.phase != DrainPhase::WarmingUp || elapsed_ms >= self.warm_up_ms {
            return None;
        }

        let steps = elapsed_ms.saturating_mul(100) / self.warm_up_ms / WARM_UP_STEP_PERCENT;
        u8::try_from((steps + 1) * WARM_UP_STEP_PERCENT).ok()
    }

    /// Splits the connections at the drain's addresses into those that it covers and the others.
    fn partition_connections<'a>(
        &self,
        observation: &'a Observation,
    ) -> (Vec<&'a InstanceConnection>, Vec<&'a InstanceConnection>) {
        let connections = observation.connections.iter();
        let at_host = connections.clone().filter(|it| it.host() == self.host);
        let names = HostNames::collect(at_host).names;
        connections
            .filter(|it| self.covered_hosts().any(|host| it.host() == *host))
            .partition(|connection| self.covers(*connection, Some(&names)))
    }

    /// Returns the drain after an observation, or `None` if it has ended.
    pub fn advance(&self, observation: &Observation, now_ms: u64) -> Option<Self> {
        let (mut connections, others) = self.partition_connections(observation);
        if self.phase == DrainPhase::Stopped && self.name.is_none() && self.port.is_none() {
            // Without a name, any process at the address counts as the restarted one.
            connections.extend(others.into_iter().filter(|it| it.host() == self.host));
        }

        let elapsed_ms = now_ms.saturating_sub(self.phase_started_ms);
        let enter = |phase| Self {
            phase,
            phase_started_ms: now_ms,
            ..self.clone()
        };

        let is_silent = |socket: &String| {
            let mut nodes = observation.nodes.iter();
            nodes.any(|node| node.silent_sockets.contains(socket))
        };
        let absent_ms = connections
            .is_empty()
            .then(|| self.absent_ms.unwrap_or(now_ms));
        let is_gone = absent_ms.is_some_and(|ms| now_ms >= ms + STOPPED_RETENTION_MS);

        let is_same_process = process_ids(&connections).any(|id| Some(id) == self.process.as_ref());
        let successor = process_ids(&connections).find(|id| Some(*id) != self.process.as_ref());
        let has_restarted = self.process.is_some() && successor.is_some();
        let resume = |process: Option<&String>| Self {
            sockets: self
                .open_sockets(&connections)
                .into_iter()
                .take(SOCKETS_MAX)
                .collect(),
            process: process.cloned(),
            absent_ms: None,
            has_exited: false,
            silent_ms: None,
            ..enter(DrainPhase::Draining)
        };

        match self.phase {
            DrainPhase::Draining if has_restarted && !self.is_held => {
                (self.warm_up_ms > 0).then(|| enter(DrainPhase::WarmingUp))
            }
            DrainPhase::Draining if self.sockets.iter().any(is_silent) => {
                let sockets = self.sockets.iter().filter(|it| !is_silent(it)).cloned();
                Some(Self {
                    sockets: sockets.chain([SILENT_SOCKET.to_owned()]).collect(),
                    silent_ms: Some(now_ms),
                    absent_ms: Some(now_ms),
                    ..self.clone()
                })
            }
            DrainPhase::Draining if is_gone && !self.is_held => None,
            DrainPhase::Draining if self.has_stopped(&connections, observation) => Some(Self {
                hidden_ms: self.hidden_ms.or(Some(now_ms)),
                silent_ms: None,
                ..enter(DrainPhase::Stopped)
            }),
            DrainPhase::Draining => {
                let is_hidden = self
                    .waits_until_hidden(&connections, observation, now_ms)
                    .is_empty();
                let sockets = self.current_sockets(&connections, observation);
                Some(Self {
                    hidden_ms: self.hidden_ms.or(is_hidden.then_some(now_ms)),
                    absent_ms,
                    has_untracked_sockets: !self.open_sockets(&connections).is_subset(&sockets),
                    sockets,
                    ..self.clone()
                })
            }
            DrainPhase::Stopped
                if self.has_untracked_sockets
                    && !has_restarted
                    && elapsed_ms < UNTRACKED_SOCKET_WAIT_MS =>
            {
                Some(self.clone())
            }
            DrainPhase::Stopped
                if (self.is_held || is_same_process && !has_restarted)
                    && self.has_returned(&connections) =>
            {
                Some(resume(successor.or(self.process.as_ref())))
            }
            DrainPhase::Stopped if self.has_returned(&connections) => {
                (self.warm_up_ms > 0).then(|| enter(DrainPhase::WarmingUp))
            }
            DrainPhase::Stopped => {
                let is_complete = observation
                    .nodes
                    .iter()
                    .all(|it| it.state == NodeState::Current);
                let has_exited = is_complete
                    && self.keepalive.is_some()
                    && connections.iter().all(|it| is_registration(it));
                (self.is_held || elapsed_ms < STOPPED_RETENTION_MS).then(|| Self {
                    has_exited: self.has_exited || has_exited,
                    ..self.clone()
                })
            }
            DrainPhase::WarmingUp => (elapsed_ms < self.warm_up_ms).then(|| self.clone()),
        }
    }

    fn has_stopped(&self, connections: &[&InstanceConnection], observation: &Observation) -> bool {
        if self.sockets.is_empty() {
            // A registration or an executor is known to all nodes, so its absence is certain.
            let is_complete = observation
                .nodes
                .iter()
                .all(|it| it.state != NodeState::Lagging);
            return is_complete && !connections.iter().any(|it| self.is_sign_of_life(it));
        }

        self.sockets.is_disjoint(&self.open_sockets(connections))
            && self
                .sockets
                .iter()
                .any(|it| is_on_serving_node(it, observation))
    }

    /// Prefers the sockets of registrations, because the others could belong to a sidecar.
    fn open_sockets(&self, connections: &[&InstanceConnection]) -> BTreeSet<String> {
        let has_registered_sockets = self.keepalive == Some(Keepalive::Connection);
        let tracked = connections
            .iter()
            .filter(|it| is_registration(it) || !has_registered_sockets);
        tracked.filter_map(|it| it.socket.clone()).collect()
    }

    /// A registration that an operator has disabled still belongs to a running process.
    fn is_sign_of_life(&self, connection: &InstanceConnection) -> bool {
        !connection.is_unhealthy && (self.keepalive.is_none() || is_registration(connection))
    }

    /// Returns the sockets by which the process is recognised from now on. New ones count only
    /// after the old ones were lost with their nodes, because they may belong to a new process.
    fn current_sockets(
        &self,
        connections: &[&InstanceConnection],
        observation: &Observation,
    ) -> BTreeSet<String> {
        let open = self.open_sockets(connections);
        if self.sockets.is_disjoint(&open) && !open.is_empty() {
            return open.into_iter().take(SOCKETS_MAX).collect();
        }

        let mut sockets = self.sockets.clone();
        sockets.retain(|socket| open.contains(socket) || !is_on_serving_node(socket, observation));
        sockets
    }

    /// The registrations of a killed process stay listed for a while, so only a new one counts.
    fn has_returned(&self, connections: &[&InstanceConnection]) -> bool {
        let is_new = |connection: &InstanceConnection| {
            let socket = connection.socket.as_ref();
            socket.is_some_and(|socket| !self.sockets.contains(socket))
        };
        let is_ready = |connection: &InstanceConnection| {
            connection.is_available
                && self.is_sign_of_life(connection)
                && (self.keepalive != Some(Keepalive::Connection) || is_new(connection))
        };

        connections.iter().any(|it| is_ready(it))
            && (self.sockets.is_empty() || connections.iter().any(|it| is_new(it)))
    }

    /// Lists the nodes and subscribers that may still send work to the instance.
    fn waits_until_hidden(
        &self,
        connections: &[&InstanceConnection],
        observation: &Observation,
        now_ms: u64,
    ) -> Vec<DrainWait> {
        let is_awaited = |node: &&NodeObservation| match node.state {
            NodeState::Current => false,
            NodeState::Lagging => true,
            NodeState::Silent => now_ms < self.started_ms + SILENT_NODE_WAIT_MS,
        };
        let nodes = observation
            .nodes
            .iter()
            .filter(is_awaited)
            .map(|node| DrainWait {
                kind: DrainWaitKind::Node,
                name: node.name.clone(),
                count: 1,
            });

        let registrations = connections.iter().filter(|it| is_registration(it));
        nodes
            .chain(registrations.filter_map(|it| pending_work(it)))
            .collect()
    }

    pub fn status(&self, observation: &Observation, now_ms: u64) -> DrainStatus {
        let (connections, others) = self.partition_connections(observation);

        // A process that has deregistered counts as stopped, but it may still be working.
        let waiting = match self.phase {
            DrainPhase::WarmingUp => Vec::new(),
            _ => self.all_waits(&connections, observation, now_ms),
        };

        let gaps = self.find_gaps(observation, &connections, &others);
        DrainStatus {
            instance: self.id(),
            state: match self.phase {
                _ if !waiting.is_empty() => DrainState::Draining,
                DrainPhase::Draining => DrainState::Drained,
                DrainPhase::Stopped => DrainState::Stopped,
                DrainPhase::WarmingUp => DrainState::WarmingUp,
            },
            started_ms: self.started_ms,
            waiting,
            is_incomplete: !gaps.undrained.is_empty()
                && !self.is_forced
                && self.phase == DrainPhase::Draining,
            warnings: gaps.undrained.into_iter().chain(gaps.remarks).collect(),
            is_held: self.is_held,
        }
    }

    fn all_waits(
        &self,
        connections: &[&InstanceConnection],
        observation: &Observation,
        now_ms: u64,
    ) -> Vec<DrainWait> {
        let mut waits = match self.hidden_ms {
            None => self.waits_until_hidden(connections, observation, now_ms),
            Some(_) => Vec::new(),
        };
        let others = connections.iter().filter(|it| !is_registration(it));
        waits.extend(others.filter_map(|it| pending_work(it)));

        let cached_until_ms = self
            .hidden_ms
            .unwrap_or(now_ms)
            .saturating_add(self.cache_ms);
        if self.hidden_ms.is_none() || now_ms < cached_until_ms {
            waits.push(DrainWait {
                kind: DrainWaitKind::CallerCaches,
                name: String::new(),
                count: cached_until_ms.saturating_sub(now_ms).div_ceil(1_000),
            });
        }
        waits
    }
}

fn is_registration(connection: &InstanceConnection) -> bool {
    connection.kind == ConnectionKind::Registration
}

fn process_ids<'a>(connections: &[&'a InstanceConnection]) -> impl Iterator<Item = &'a String> {
    let registrations = connections.iter().filter(|it| is_registration(it));
    registrations.filter_map(|it| it.labels.get(PROCESS_LABEL))
}

fn is_on_serving_node(socket: &str, observation: &Observation) -> bool {
    let mut prefixes = observation
        .nodes
        .iter()
        .flat_map(|node| &node.socket_prefix);
    prefixes.any(|prefix| socket.starts_with(prefix))
}

fn default_cache_ms(registration: &InstanceConnection) -> u64 {
    let framework = registration.label(FRAMEWORK_LABEL).unwrap_or_default();
    if framework == Framework::Dubbo.as_str() {
        DUBBO_CACHE_MS
    } else if framework == Framework::SofaRpc.as_str() {
        SOFARPC_CACHE_MS
    } else {
        CACHE_MS
    }
}

fn wait_kind(kind: ConnectionKind) -> Option<DrainWaitKind> {
    match kind {
        ConnectionKind::Registration => Some(DrainWaitKind::Pushes),
        ConnectionKind::Consumer => Some(DrainWaitKind::Messages),
        ConnectionKind::Executor => Some(DrainWaitKind::Jobs),
        ConnectionKind::Transactions => Some(DrainWaitKind::Transactions),
        ConnectionKind::Discovery | ConnectionKind::Configuration => None,
    }
}

fn pending_work(connection: &InstanceConnection) -> Option<DrainWait> {
    let kind = wait_kind(connection.kind).filter(|_| connection.pending > 0)?;
    Some(DrainWait {
        kind,
        name: connection.name.clone(),
        count: connection.pending,
    })
}
