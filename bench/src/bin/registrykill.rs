//! Measures the failover time of native registry clients when one of three nodes is killed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Parser;
use diwan::rpc::Server;
use diwan::rpc::client::{Discovery, Provider};
use diwan::rpc::registry::{Announcement, RegistryClient, RegistryEvent, RegistryOptions, Servers};
use diwan_load::BoxError;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

/// Kills a node with SIGKILL and prints the recovery times of its clients as JSON.
#[derive(Parser)]
struct Arguments {
    /// Endpoints that serve the server list, each as `host:9603`
    #[arg(long, value_delimiter = ',')]
    endpoints: Vec<String>,
    /// Session address of the node to kill
    #[arg(long)]
    victim: SocketAddr,
    /// Process ID of the node to kill
    #[arg(long)]
    pid: u32,
    /// Number of subscribers
    #[arg(long, default_value_t = 60)]
    clients: usize,
    /// Number of publishers
    #[arg(long, default_value_t = 12)]
    instances: usize,
}

/// The service that the publishers register.
#[diwan::service(interface = "com.diwan.bench.Killed", version = "1.0")]
trait Killed {
    async fn ping(&self);
}

struct PingService;

impl Killed for PingService {
    async fn ping(&self) {}
}

const SERVICE: &str = "com.diwan.bench.Killed:1.0";
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The latest connection and registration of a client.
#[derive(Default)]
struct ClientHistory {
    /// Address of the client's node, and the time of connecting.
    connected: Option<(SocketAddr, Instant)>,
    registered: Option<Instant>,
}

type ClientHistories = Arc<Mutex<BTreeMap<usize, ClientHistory>>>;

fn start_client(
    arguments: &Arguments,
    histories: &ClientHistories,
    number: usize,
) -> Result<RegistryClient, BoxError> {
    let mut endpoints = arguments.endpoints.clone();
    endpoints.rotate_left(number % arguments.endpoints.len());
    let mut options = RegistryOptions::new(Servers::Ask(endpoints));

    let histories = histories.clone();
    options.events = Some(Arc::new(move |event| {
        let mut histories = histories.lock();
        let history = histories.entry(number).or_default();
        match event {
            RegistryEvent::Connected { addr } => history.connected = Some((*addr, Instant::now())),
            RegistryEvent::Registered { .. } => history.registered = Some(Instant::now()),
            _ => {}
        }
    }));

    Ok(RegistryClient::start(options)?)
}

fn start_provider(registry: &RegistryClient) -> Result<Server, BoxError> {
    let server = Server::builder("127.0.0.1:0")
        .publish(KilledServer::new(PingService))
        .register(registry, Announcement::default())
        .start();
    Ok(server?)
}

type ProviderList = watch::Receiver<Arc<[Provider]>>;

/// Waits until the list has `count` instances. Returns that time and the smallest number of
/// instances seen until then.
async fn wait_for_instance_count(
    list: &mut ProviderList,
    count: usize,
) -> Result<(Instant, usize), BoxError> {
    let mut fewest = usize::MAX;
    let wait = list.wait_for(|providers| {
        fewest = fewest.min(providers.len());
        providers.len() == count
    });
    let result = timeout(WAIT_TIMEOUT, wait)
        .await
        .map_err(|_| format!("the list did not reach {count} instances within {WAIT_TIMEOUT:?}"))?;
    drop(result?);
    Ok((Instant::now(), fewest))
}

/// Kills one registry node under connected publishers and subscribers. Returns a JSON line with the
/// time that its clients needed to reconnect, to register again and to receive updates.
async fn measure_failover(arguments: &Arguments) -> Result<String, BoxError> {
    let histories = ClientHistories::default();
    let client_count = arguments.instances + arguments.clients;
    let clients: Vec<RegistryClient> = (0..client_count)
        .map(|number| start_client(arguments, &histories, number))
        .collect::<Result<_, _>>()?;
    let (publishers, subscribers) = clients.split_at(arguments.instances);
    let servers: Vec<Server> = publishers
        .iter()
        .map(start_provider)
        .collect::<Result<_, _>>()?;

    let mut provider_lists: Vec<ProviderList> = subscribers
        .iter()
        .map(|client| client.subscribe(SERVICE))
        .collect();
    for list in &mut provider_lists {
        wait_for_instance_count(list, servers.len()).await?;
    }

    let victim_clients = clients_connected_to(&histories, arguments.victim);

    let killed_at = Instant::now();
    let status = Command::new("kill")
        .args(["-9", &arguments.pid.to_string()])
        .status();
    if !status.is_ok_and(|status| status.success()) {
        return Err(format!("cannot kill process {}", arguments.pid).into());
    }

    // Publish a new instance on a surviving node. A subscriber has recovered when it receives that
    // instance.
    let survivor = (0..arguments.instances)
        .find(|number| !victim_clients.contains(number))
        .ok_or("all publishers were connected to the killed node")?;
    let _new_provider = start_provider(&publishers[survivor])?;

    let mut recovery_times = Vec::new();
    let mut fewest_instances = usize::MAX;
    for (number, list) in provider_lists.iter_mut().enumerate() {
        let (recovered_at, fewest_seen) = wait_for_instance_count(list, servers.len() + 1).await?;
        fewest_instances = fewest_instances.min(fewest_seen);
        if victim_clients.contains(&(arguments.instances + number)) {
            recovery_times.push(recovered_at.duration_since(killed_at));
        }
    }

    // Wait until the grace period of the killed node's instances has expired.
    tokio::time::sleep(Duration::from_secs(3)).await;
    fewest_instances = provider_lists
        .iter()
        .map(|list| list.borrow().len())
        .fold(fewest_instances, usize::min);

    let histories = histories.lock();
    let mut reconnect_times = Vec::new();
    let mut registration_times = Vec::new();
    for number in &victim_clients {
        let Some(ClientHistory {
            connected: Some((_, connected_at)),
            registered: Some(registered_at),
        }) = histories.get(number)
        else {
            return Err(format!("client {number} did not reconnect").into());
        };
        reconnect_times.push(connected_at.duration_since(killed_at));
        registration_times.push(registered_at.duration_since(*connected_at));
    }

    let longest_ms =
        |times: &[Duration]| times.iter().max().map_or(0.0, Duration::as_secs_f64) * 1e3;
    Ok(format!(
        "{{\"at_victim\": {}, \"connected_ms_max\": {:.1}, \"registered_after_connect_ms_max\": {:.1}, \
         \"served_ms_max\": {:.1}, \"instances\": {}, \"fewest_seen\": {fewest_instances}}}",
        victim_clients.len(),
        longest_ms(&reconnect_times),
        longest_ms(&registration_times),
        longest_ms(&recovery_times),
        servers.len(),
    ))
}

/// Returns the numbers of the clients whose latest connection is to `node`.
fn clients_connected_to(histories: &ClientHistories, node: SocketAddr) -> Vec<usize> {
    histories
        .lock()
        .iter()
        .filter(|(_, history)| history.connected.is_some_and(|(addr, _)| addr == node))
        .map(|(number, _)| *number)
        .collect()
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match measure_failover(&Arguments::parse()).await {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
