//! Kills, pauses, partitions and restarts registry nodes while clients publish and subscribe.
//!
//! No pushed list may omit a live instance that all nodes have already reported. At the end, every
//! client must have exactly the live instances.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, SocketAddrV4, TcpStream};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use diwan_kills::BoxError;
use diwan_kills::network::Network;
use diwan_kills::process::{Process, command_in_namespace};
use diwan_sim_cluster::Random;
use diwan_wire_bolt::{Decoded, Frame, FrameWriter, Head, Kind, Status, decode};
use diwan_wire_hessian::Dialect;
use diwan_wire_registry::{
    Answer, BaseRegister, Codec, DataBox, PublisherRegister, Push, Request, SubscriberRegister,
    SyncResult,
};
use parking_lot::{Mutex, MutexGuard};
use rustix::process::Signal;

/// Injects faults into registry nodes and checks the lists that their clients receive.
#[derive(Parser)]
struct Arguments {
    /// Path of the `diwan` binary
    #[arg(long)]
    diwan: PathBuf,
    /// Directory for the nodes' data and logs
    #[arg(long)]
    place: PathBuf,
    /// First port of a free range. Each node uses ten ports
    #[arg(long)]
    port: u16,
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    #[arg(long, default_value_t = 24)]
    clients: usize,
    /// Number of faults to inject
    #[arg(long, default_value_t = 6)]
    faults: u32,
    /// Also inject network partitions. This process must run in its own network namespace
    #[arg(long)]
    partitions: bool,
    /// Random seed
    #[arg(long)]
    seed: Option<u64>,
}

const SERVICES: usize = 3;
/// A long run can trigger the shrink guard, which by default keeps dead instances for five minutes.
const GUARD_MS: u64 = 10_000;
const CODEC: Codec = Codec::Hessian(Dialect::Draft);

/// A service index and an instance name. The name is also the published data.
type InstanceKey = (usize, String);

#[derive(Default)]
struct ExpectedState {
    /// The instances that are currently published.
    live: BTreeSet<InstanceKey>,
    /// For each instance, the nodes that have included it in a push.
    reported_by: BTreeMap<InstanceKey, BTreeSet<usize>>,
    /// The instances that all nodes have pushed. No later list may omit them.
    established: BTreeSet<InstanceKey>,
    /// The latest list of each client and service.
    views: BTreeMap<(usize, usize), BTreeSet<String>>,
    /// For each instance, the times and nodes of its registrations. A violation reports them.
    registrations: BTreeMap<InstanceKey, Vec<(Instant, usize)>>,
    violation: Option<String>,
}

struct TestState {
    expected: Mutex<ExpectedState>,
    sessions: Vec<SocketAddr>,
    stop: AtomicBool,
    churn: AtomicBool,
    pushes: AtomicU64,
    reconnections: AtomicU64,
    next_instance: AtomicU64,
}

impl TestState {
    fn lock_expected(&self) -> MutexGuard<'_, ExpectedState> {
        self.expected.lock()
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let seed = diwan_kills::seed_or_random(arguments.seed);
    println!("seed {seed}");
    diwan_kills::report_outcome(seed, run_scenario(&arguments, seed))
}

struct Node {
    address: SocketAddrV4,
    namespace: Option<PathBuf>,
    config: PathBuf,
    session: SocketAddr,
    process: Process,
}

impl Node {
    fn start(&mut self, program: &PathBuf) -> Result<(), BoxError> {
        let describe_error = |error: std::io::Error| format!("{}: {error}", program.display());
        let mut command = command_in_namespace(self.namespace.as_deref(), program);
        command.args(["server", "--config"]).arg(&self.config);
        Ok(self.process.start(&mut command).map_err(describe_error)?)
    }

    fn stop_with(&mut self, signal: Signal) {
        self.process.signal(signal);
        self.process.wait();
    }
}

fn configure_nodes(arguments: &Arguments, network: &Network) -> Result<Vec<Node>, BoxError> {
    let peers: Vec<String> = network
        .addresses()
        .iter()
        .map(ToString::to_string)
        .collect();

    let mut nodes = Vec::new();
    for (index, address) in network.addresses().iter().enumerate() {
        let ip = address.ip();
        let port = address.port();
        let directory = arguments.place.join(index.to_string());
        std::fs::create_dir_all(&directory)?;
        let config = directory.join("config.toml");

        let text = format!(
            "node = \"{address}\"\nadmin = \"127.0.0.1:{}\"\ndata = {:?}\npeers = {peers:?}\n[tx]\nenabled = false\n[saga]\nenabled = false\n[registry]\nenabled = true\n\
             listen = \"{ip}:{}\"\nsession_http = \"{ip}:{}\"\nmeta_http = \"{ip}:{}\"\nguard_ms = {GUARD_MS}\n",
            port + 1,
            directory.join("data"),
            port + 2,
            port + 3,
            port + 4,
        );
        std::fs::write(&config, text)?;

        nodes.push(Node {
            address: *address,
            namespace: network.namespace(index),
            config,
            session: SocketAddr::from((*ip, port + 2)),
            process: Process::new(directory.join("log")),
        });
    }
    Ok(nodes)
}

/// Starts the nodes and the clients, injects the faults, and returns a summary.
fn run_scenario(arguments: &Arguments, seed: u64) -> Result<String, BoxError> {
    let started = Instant::now();
    let mut random = Random::new(seed);
    // Each node gets a range of ten ports.
    let ports: Vec<u16> = (0..arguments.nodes)
        .map(|node| arguments.port + 10 * node as u16)
        .collect();
    let mut network = if arguments.partitions {
        Network::with_namespaces(&ports)?
    } else {
        Network::loopback(&ports)
    };

    let mut nodes = configure_nodes(arguments, &network)?;
    for node in &mut nodes {
        node.start(&arguments.diwan)?;
    }

    let shared = Arc::new(TestState {
        expected: Mutex::default(),
        sessions: nodes.iter().map(|node| node.session).collect(),
        stop: AtomicBool::new(false),
        churn: AtomicBool::new(true),
        pushes: AtomicU64::new(0),
        reconnections: AtomicU64::new(0),
        next_instance: AtomicU64::new(0),
    });
    let clients: Vec<_> = (0..arguments.clients)
        .map(|number| {
            let shared = shared.clone();
            // Each client gets its own seed.
            let random = Random::new(seed ^ (number as u64 + 1) << 32);
            thread::spawn(move || Client::new(number, shared, random).run())
        })
        .collect();

    let outcome = inject_faults_and_check(
        arguments,
        &mut nodes,
        &mut network,
        &shared,
        &mut random,
        started,
    );

    shared.stop.store(true, Ordering::Relaxed);
    for client in clients {
        let _ = client.join();
    }
    outcome
}

/// Injects faults while the clients run, and then waits until all of them have exactly the live
/// instances. Progress is printed relative to `started`.
fn inject_faults_and_check(
    arguments: &Arguments,
    nodes: &mut [Node],
    network: &mut Network,
    shared: &TestState,
    random: &mut Random,
    started: Instant,
) -> Result<String, BoxError> {
    if network.can_cut() {
        thread::sleep(Duration::from_secs(1));
        network.verify_cuts()?;
    }
    wait_until(shared, Duration::from_secs(30), |expected| {
        expected.live.len() >= arguments.clients
    })?;

    let mut fault_counts = BTreeMap::<&str, u32>::new();
    for number in 0..arguments.faults {
        mark_established_instances(shared)?;
        // The first fault is always a kill, so that even a short run has one.
        let kinds = if network.can_cut() { 6 } else { 4 };
        let kind = if number == 0 { 0 } else { random.below(kinds) };
        let fault_name = inject_fault(kind, nodes, network, &arguments.diwan, random)?;
        *fault_counts.entry(fault_name).or_default() += 1;
        println!("{:.1} s {fault_name}", started.elapsed().as_secs_f64());

        for node in nodes.iter_mut() {
            let exit_status = node.process.exit_status();
            if let Some(status) = exit_status {
                return Err(format!(
                    "node {} exited ({status}): {}",
                    node.address,
                    node.process.log_tail()
                )
                .into());
            }
        }
    }

    mark_established_instances(shared)?;
    shared.churn.store(false, Ordering::Relaxed);
    // A lost node's instances are kept for 30 s, and then the shrink guard may hold them.
    wait_until(
        shared,
        Duration::from_millis(45_000 + GUARD_MS),
        |expected| all_clients_converged(expected, arguments.clients),
    )?;

    let expected = shared.lock_expected();
    let live = expected.live.len();
    let established = expected.established.len();
    Ok(format!(
        "{fault_counts:?}: {} pushes, {} connections, {} live instances, {} of them reported by \
             all nodes: none was missing",
        shared.pushes.load(Ordering::Relaxed),
        shared.reconnections.load(Ordering::Relaxed),
        live,
        established
    ))
}

fn all_clients_converged(expected: &ExpectedState, clients: usize) -> bool {
    let list = |service: usize| -> BTreeSet<String> {
        let live = expected
            .live
            .iter()
            .filter(|(instance_service, _)| *instance_service == service);
        live.map(|(_, id)| id.clone()).collect()
    };
    (0..SERVICES).all(|service| {
        let list = list(service);
        (0..clients).all(|client| expected.views.get(&(client, service)) == Some(&list))
    })
}

/// Describes how a client's list differs from the live instances, if it does.
fn describe_mismatch(
    expected: &ExpectedState,
    (view_key, view): (&(usize, usize), &BTreeSet<String>),
) -> Option<String> {
    let live = expected
        .live
        .iter()
        .filter(|(service, _)| *service == view_key.1);
    let live: BTreeSet<String> = live.map(|(_, id)| id.clone()).collect();
    let missing = live.difference(view);
    let dead = view.difference(&live);
    let missing: Vec<_> = missing.collect();
    let dead: Vec<_> = dead.collect();
    (live != *view).then(|| {
        format!(
            "client {} of service {}: missing {missing:?}, dead {dead:?}",
            view_key.0, view_key.1
        )
    })
}

fn wait_until(
    shared: &TestState,
    timeout: Duration,
    is_satisfied: impl Fn(&ExpectedState) -> bool,
) -> Result<(), BoxError> {
    let deadline = Instant::now() + timeout;
    loop {
        {
            let expected = shared.lock_expected();
            if let Some(violation) = &expected.violation {
                return Err(violation.clone().into());
            }
            if is_satisfied(&expected) {
                return Ok(());
            }
            if Instant::now() > deadline {
                let views = expected.views.iter();
                let mismatches: Vec<String> = views
                    .filter_map(|view| describe_mismatch(&expected, view))
                    .collect();
                return Err(format!(
                    "the clients' lists did not converge within {timeout:?}: {mismatches:#?}"
                )
                .into());
            }
        }
        thread::sleep(Duration::from_millis(20));
    }
}

/// Waits four seconds without faults, and then marks the instances that all nodes have pushed as
/// established.
fn mark_established_instances(shared: &TestState) -> Result<(), BoxError> {
    let _ = wait_until(shared, Duration::from_secs(4), |_| false);
    let mut expected = shared.lock_expected();
    if let Some(violation) = &expected.violation {
        return Err(violation.clone().into());
    }
    let nodes = shared.sessions.len();
    let reported_by = |key: &&InstanceKey| {
        expected
            .reported_by
            .get(*key)
            .is_some_and(|reporting_nodes| reporting_nodes.len() == nodes)
    };
    let reported_by_all: BTreeSet<InstanceKey> =
        expected.live.iter().filter(reported_by).cloned().collect();
    expected.established.extend(reported_by_all);
    Ok(())
}

/// Injects one fault, repairs it, and returns its name. `kind` selects a kill (0), a kill of all
/// nodes (1), a pause (2), a rolling restart (3) or a partition (any other value).
fn inject_fault(
    kind: u64,
    nodes: &mut [Node],
    network: &mut Network,
    program: &PathBuf,
    random: &mut Random,
) -> Result<&'static str, BoxError> {
    let victim = random.below(nodes.len() as u64) as usize;
    let sleep_between = |random: &mut Random, low, high| {
        thread::sleep(Duration::from_millis(random.between(low, high)));
    };

    match kind {
        0 => {
            nodes[victim].stop_with(Signal::KILL);
            sleep_between(random, 0, 4_000);
            nodes[victim].start(program)?;
            Ok("killed")
        }

        1 => {
            for node in nodes.iter_mut() {
                node.process.signal(Signal::KILL);
            }
            for node in nodes.iter_mut() {
                node.stop_with(Signal::KILL);
                node.start(program)?;
            }
            Ok("all killed")
        }

        2 => {
            nodes[victim].process.signal(Signal::STOP);
            sleep_between(random, 500, 8_000);
            nodes[victim].process.signal(Signal::CONT);
            Ok("frozen")
        }

        3 => {
            for node in nodes.iter_mut() {
                node.stop_with(Signal::TERM);
                node.start(program)?;
                sleep_between(random, 4_000, 5_000);
            }
            Ok("restarted in turn")
        }

        _ => {
            let cuts_both_directions = random.chance(2, 3);
            for other in 0..nodes.len() {
                network.cut(victim, other)?;
                if cuts_both_directions {
                    network.cut(other, victim)?;
                }
            }
            sleep_between(random, 1_000, 12_000);
            network.heal()?;
            Ok("cut off")
        }
    }
}

struct Client {
    number: usize,
    shared: Arc<TestState>,
    random: Random,
    instances: Vec<InstanceKey>,
    versions: BTreeMap<usize, i64>,
    /// Index of the node that the client is connected to.
    node_index: usize,
}

struct Connection {
    stream: TcpStream,
    input: Vec<u8>,
    next_id: u32,
    last_received: Instant,
}

impl Client {
    fn new(number: usize, shared: Arc<TestState>, random: Random) -> Self {
        Self {
            number,
            shared,
            random,
            instances: Vec::new(),
            versions: BTreeMap::new(),
            node_index: 0,
        }
    }

    fn run(mut self) {
        for _ in 0..2 {
            self.add_instance();
        }

        while !self.shared.stop.load(Ordering::Relaxed) {
            let node = self.random.below(self.shared.sessions.len() as u64) as usize;
            let session = self.shared.sessions[node];
            self.node_index = node;
            if let Ok(connection) = Connection::open(session) {
                self.shared.reconnections.fetch_add(1, Ordering::Relaxed);
                // This returns when the connection fails.
                let _ = self.run_session(connection);
            }
            thread::sleep(Duration::from_millis(self.random.below(200)));
        }
    }

    fn add_instance(&mut self) {
        let service = self.random.below(SERVICES as u64) as usize;
        let number = self.shared.next_instance.fetch_add(1, Ordering::Relaxed);
        self.instances.push((service, format!("instance-{number}")));
    }

    /// Registers this client's instances and subscriptions on a new connection. Then it sends
    /// heartbeats, reads pushes and changes its instances, until the run ends or the connection
    /// fails.
    fn run_session(&mut self, mut connection: Connection) -> std::io::Result<()> {
        for key in self.instances.clone() {
            self.publish(&mut connection, &key, true)?;
        }

        for service in 0..SERVICES {
            let request = Request::SubscriberRegister(SubscriberRegister {
                scope: Some("global".into()),
                base: base_register(
                    service,
                    format!("subscriber-{}-{service}", self.number),
                    "REGISTER",
                    1,
                ),
                ..SubscriberRegister::default()
            });
            self.call(&mut connection, &request)?;
        }

        let mut next_beat = Instant::now();
        let mut next_change = Instant::now();
        while !self.shared.stop.load(Ordering::Relaxed) {
            if Instant::now() >= next_beat {
                next_beat = Instant::now() + Duration::from_millis(500);
                connection.send_heartbeat()?;
            }
            self.read_frames(&mut connection, None)?;

            if self.shared.churn.load(Ordering::Relaxed)
                && self.random.chance(1, 100)
                && Instant::now() >= next_change
            {
                next_change = Instant::now() + Duration::from_secs(2);
                // Alternate between adding an instance and removing the oldest one.
                if self.instances.len() > 2 {
                    let key = self.instances.remove(0);
                    {
                        let mut expected = self.shared.lock_expected();
                        expected.live.remove(&key);
                        expected.established.remove(&key);
                    }
                    self.publish(&mut connection, &key, false)?;
                } else {
                    self.add_instance();
                    let key = self.instances[self.instances.len() - 1].clone();
                    self.publish(&mut connection, &key, true)?;
                }
            }
        }
        Ok(())
    }

    fn publish(
        &mut self,
        connection: &mut Connection,
        key: &InstanceKey,
        register: bool,
    ) -> std::io::Result<()> {
        let event = if register { "REGISTER" } else { "UNREGISTER" };
        let request = Request::PublisherRegister(PublisherRegister {
            data_list: Some(vec![DataBox {
                data: Some(key.1.clone()),
            }]),
            base: base_register(key.0, key.1.clone(), event, if register { 1 } else { 2 }),
        });

        if register {
            let mut expected = self.shared.lock_expected();
            expected.live.insert(key.clone());
            let registrations = expected.registrations.entry(key.clone()).or_default();
            registrations.push((Instant::now(), self.node_index));
        }
        self.call(connection, &request)
    }

    fn call(&mut self, connection: &mut Connection, request: &Request) -> std::io::Result<()> {
        let id = connection.send(request)?;
        let deadline = Instant::now() + Duration::from_secs(3);
        while !self.read_frames(connection, Some(id))? {
            if Instant::now() > deadline {
                return Err(ErrorKind::TimedOut.into());
            }
        }
        Ok(())
    }

    /// Reads the available frames and acknowledges pushes. Returns true if the response with the ID
    /// `awaited_id` has arrived.
    fn read_frames(
        &mut self,
        connection: &mut Connection,
        awaited_id: Option<u32>,
    ) -> std::io::Result<bool> {
        let mut buffer = [0; 64 << 10];
        match connection.stream.read(&mut buffer) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => {
                connection.last_received = Instant::now();
                connection.input.extend_from_slice(&buffer[..count]);
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                // A node that has sent nothing for 3 s, despite the heartbeats, counts as failed.
                if connection.last_received.elapsed() > Duration::from_secs(3) {
                    return Err(error);
                }
            }
            Err(error) => return Err(error),
        }

        let input = std::mem::take(&mut connection.input);
        let mut rest = &input[..];
        let mut has_response = false;
        loop {
            match decode(rest, diwan_wire_bolt::FRAME_BYTES_MAX_DEFAULT) {
                Ok(Decoded::Frame { frame, bytes }) => {
                    match frame.head.kind {
                        Kind::Response { .. } => has_response |= Some(frame.head.id) == awaited_id,
                        _ => {
                            self.on_push(&frame);
                            connection.acknowledge(&frame)?;
                        }
                    }
                    rest = &rest[bytes..];
                }
                Ok(_) => break,
                Err(error) => return Err(std::io::Error::other(error)),
            }
        }

        connection.input = rest.to_vec();
        Ok(has_response)
    }

    /// Records a pushed list, and reports a violation if it lacks an established instance.
    fn on_push(&mut self, frame: &Frame<'_>) {
        let Ok((Push::ReceivedData(data), _)) =
            Push::decode(frame.class, frame.head.codec, frame.content)
        else {
            return;
        };

        self.shared.pushes.fetch_add(1, Ordering::Relaxed);
        let service = data
            .data_id
            .as_deref()
            .and_then(|name| name.strip_prefix("service-"));
        let service: usize = service.and_then(|number| number.parse().ok()).unwrap_or(0);
        let zones = data.data.unwrap_or_default();
        let list: BTreeSet<String> = zones
            .into_values()
            .flatten()
            .filter_map(|item| item.data)
            .collect();
        let version = data.version.unwrap_or_default();

        let mut expected = self.shared.lock_expected();
        for id in &list {
            let reporting_nodes = expected
                .reported_by
                .entry((service, id.clone()))
                .or_default();
            reporting_nodes.insert(self.node_index);
        }

        let established = expected
            .established
            .iter()
            .filter(|(instance_service, _)| *instance_service == service);
        let missing = established.map(|(_, id)| id).find(|id| !list.contains(*id));
        if let Some(missing) = missing
            && expected.violation.is_none()
        {
            let registrations = expected.registrations[&(service, missing.clone())].iter();
            let registrations: Vec<String> = registrations
                .map(|(registered_at, node)| {
                    format!("node {node} {:.1?} ago", registered_at.elapsed())
                })
                .collect();
            expected.violation = Some(format!(
                "client {} on node {} received a list of service {service} without the live \
                 instance {missing}, registered at {registrations:?}: {list:?}, version {version}",
                self.number, self.node_index
            ));
        }

        // Like real clients, ignore a push whose version is not newer.
        let latest_version = self.versions.entry(service).or_default();
        if version > *latest_version {
            *latest_version = version;
            expected.views.insert((self.number, service), list);
        }
    }
}

fn base_register(service: usize, id: String, event: &str, version: i64) -> BaseRegister {
    BaseRegister {
        data_id: Some(format!("service-{service}")),
        regist_id: Some(id),
        event_type: Some(event.into()),
        version: Some(version),
        timestamp: Some(version),
        ..BaseRegister::default()
    }
}

impl Connection {
    fn open(address: SocketAddr) -> std::io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, Duration::from_millis(500))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_millis(50)))?;
        stream.set_write_timeout(Some(Duration::from_secs(1)))?;
        Ok(Self {
            stream,
            input: Vec::new(),
            next_id: 1,
            last_received: Instant::now(),
        })
    }

    fn write_frame(
        &mut self,
        head: Head,
        class: &str,
        content: impl FnOnce(&mut Vec<u8>),
    ) -> std::io::Result<()> {
        let mut out = Vec::new();
        let mut writer = FrameWriter::begin(&mut out, head, class.as_bytes());
        content(writer.content());
        writer.finish().map_err(std::io::Error::other)?;
        self.stream.write_all(&out)
    }

    fn next_id(&mut self) -> u32 {
        self.next_id += 1;
        self.next_id
    }

    fn send(&mut self, request: &Request) -> std::io::Result<u32> {
        let id = self.next_id();
        let head = Head::request(id, CODEC.byte(), 3_000);
        self.write_frame(head, request.class(CODEC), |out| request.encode(CODEC, out))?;
        Ok(id)
    }

    fn send_heartbeat(&mut self) -> std::io::Result<()> {
        let id = self.next_id();
        self.write_frame(Head::heartbeat(id, CODEC.byte()), "", |_| {})
    }

    fn acknowledge(&mut self, push: &Frame<'_>) -> std::io::Result<()> {
        let response = Answer::Result(SyncResult {
            success: true,
            message: None,
        });
        let head = push.head.response(Status::Success);
        self.write_frame(head, response.class(CODEC), |out| {
            response.encode(CODEC, out)
        })
    }
}
