use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use diwan::rpc::{ConsumerOptions, ServiceClient};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::ports::{self, ADDRESSES_PER_NODE, PortBlock};
use super::{Mode, limit, mesh, showcase};
use crate::account::AccountsClient;
use crate::http::JsonClient;
use crate::shard::Shard;

/// Number of accounts. Each of the two account services stores half of them.
const ACCOUNTS: u32 = 1000;
/// Opening balance of each account, in cents.
pub(super) const OPENING_CENTS: i64 = 10_000_000;

/// Maximum time to wait for a node to accept connections.
const NODE_START_TIMEOUT: Duration = Duration::from_secs(30);

/// The commands that start the demo's processes. The demo appends its own arguments.
#[derive(Clone, Debug)]
pub struct Programs {
    /// The name by which the user started `diwan`. Suggested commands begin with it.
    pub invoked_as: String,
    /// Command that starts a node: `diwan server`.
    pub node: Vec<String>,
    /// Command that starts a bank service. The demo appends `account` or `gateway`.
    pub bank: Vec<String>,
    /// Command that starts the network proxy: `diwan mesh`.
    pub mesh: Vec<String>,
}

/// The optional parts of the demo.
#[derive(Clone, Copy)]
pub(super) struct OptionalParts {
    /// Whether calls go through the network proxy.
    pub(super) mesh: bool,
    /// Whether the gateway sends a message for each transfer.
    pub(super) notices: bool,
    /// Whether the nodes also run the roles that the transfers do not need.
    pub(super) all_roles: bool,
}

/// The demo's child processes: the nodes, the services and the proxy.
pub(super) struct BankProcesses {
    programs: Programs,
    mode: Mode,
    /// The nodes of the cluster. The services are configured with the addresses of the first one.
    nodes: Vec<Node>,
    /// Index of the node that was killed last.
    killed: usize,
    accounts: Vec<AccountProcess>,
    gateway: Child,
    gateway_addr: SocketAddr,
    /// The network proxy and its address, if calls go through one.
    mesh: Option<(Child, SocketAddr)>,
    _ports: Vec<PortBlock>,
}

/// A node process and its addresses.
struct Node {
    child: Child,
    data: PathBuf,
    /// The command line, which is reused for a restart.
    command: Vec<String>,
    /// Address of the saga API or the transaction coordinator.
    work: SocketAddr,
    /// Address of the registry's HTTP port, which serves the server list.
    registry: SocketAddr,
    /// Address of the admin API.
    admin: SocketAddr,
    /// Address of the Apollo port, from which the gateway reads the transfer limit.
    config: SocketAddr,
    /// Address of the message queue's name server.
    names: SocketAddr,
    /// Address of the OTLP/HTTP port.
    traces: SocketAddr,
    /// Address of the flow control command port.
    guard: SocketAddr,
    /// Address of Nacos' HTTP port.
    nacos: SocketAddr,
    /// Address of the transaction coordinator, if it runs.
    coordinator: SocketAddr,
}

struct AccountProcess {
    shard: Shard,
    store: PathBuf,
    addr: SocketAddr,
    child: Child,
}

impl BankProcesses {
    /// Starts the Diwan nodes, the optional proxy, an account service for each shard, and the
    /// gateway.
    pub(super) async fn start(
        programs: Programs,
        mode: Mode,
        parts: OptionalParts,
        (directory, nodes): (&Path, usize),
    ) -> io::Result<Self> {
        let ports = ports::reserve_blocks(nodes)?;
        let addresses: Vec<_> = ports.iter().map(|block| block.addresses).collect();
        let mesh = parts.mesh.then_some(addresses[0][MESH_ADDRESS_INDEX]);
        let nodes = start_nodes(&programs.node, (mode, parts), &addresses, mesh, directory).await?;
        let node = &nodes[0];

        let mesh = match mesh {
            Some(addr) => {
                let child =
                    mesh::start_proxy(&programs.mesh, addr, node.registry, directory).await?;
                Some((child, addr))
            }
            None => None,
        };

        limit::publish_initial_limit(node.admin).await?;
        let mesh_addr = mesh.as_ref().map(|(_, addr)| *addr);
        let mut arguments = gateway_arguments(node, mode, parts, mesh_addr);
        let mut accounts = Vec::new();

        for (from, to) in SHARDS {
            let shard = Shard::new(from, to);
            let store = directory.join(format!("accounts-{from}.redb"));
            let (child, addr) = start_account(&programs.bank, mode, shard, &store, node).await?;
            arguments.extend(["--accounts".to_owned(), shard.to_string()]);
            accounts.push(AccountProcess {
                shard,
                store,
                addr,
                child,
            });
        }

        let (gateway, gateway_addr) =
            start_service(&programs.bank, &arguments, node.traces).await?;
        Ok(Self {
            programs,
            mode,
            nodes,
            killed: 0,
            accounts,
            gateway,
            gateway_addr,
            mesh,
            _ports: ports,
        })
    }

    pub(super) fn gateway_addr(&self) -> SocketAddr {
        self.gateway_addr
    }

    pub(super) fn mode(&self) -> Mode {
        self.mode
    }

    /// Returns the address that lists running sagas or open transactions.
    pub(super) fn open_transactions_addr(&self) -> SocketAddr {
        match self.mode {
            Mode::Sagas => self.nodes[0].work,
            Mode::Tcc => self.nodes[0].admin,
        }
    }

    /// Returns the address of the admin API.
    pub(super) fn admin_addr(&self) -> SocketAddr {
        self.nodes[0].admin
    }

    /// Returns the address of the message queue's name server.
    pub(super) fn name_server_addr(&self) -> SocketAddr {
        self.nodes[0].names
    }

    pub(super) fn showcase_addresses(&self, has_queue: bool) -> showcase::Addresses {
        let node = &self.nodes[0];
        showcase::Addresses {
            admin: node.admin,
            nacos: node.nacos,
            jobs: node.config,
            names: has_queue.then_some(node.names),
            coordinator: node.coordinator,
            guard: node.guard,
            traces: node.traces,
            gateway: self.gateway_addr,
        }
    }

    pub(super) fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Kills the leader with SIGKILL.
    pub(super) async fn kill_node(&mut self) -> io::Result<()> {
        self.killed = self.leader_index().await;
        self.nodes[self.killed].child.kill().await
    }

    /// Returns the index of the leader of the saga or transaction log.
    async fn leader_index(&self) -> usize {
        let path = match self.mode {
            Mode::Sagas => "/raft/saga",
            Mode::Tcc => "/raft/tx",
        };
        for (index, node) in self.nodes.iter().enumerate() {
            let state: io::Result<Value> = JsonClient::new(node.admin).get(path).await;
            if state.is_ok_and(|state| state["role"] == "leader") {
                return index;
            }
        }
        0
    }

    /// Restarts the killed node with the same data and addresses.
    pub(super) async fn restart_killed_node(&mut self) -> io::Result<()> {
        let node = &mut self.nodes[self.killed];
        node.child = spawn_node(&node.command)?;
        wait_until_listening(&mut node.child, node.work).await
    }

    pub(super) fn describe(&self) -> String {
        let accounts: Vec<String> = self
            .accounts
            .iter()
            .map(|account| format!("account {} on {}", account.shard, account.addr))
            .collect();

        format!(
            "{} with the registry on {} and {} on {}, {}, gateway on {}{}",
            match self.nodes.len() {
                1 => "a node".to_owned(),
                count => format!("{count} nodes, the first"),
            },
            self.nodes[0].registry,
            match self.mode {
                Mode::Sagas => "sagas",
                Mode::Tcc => "transactions",
            },
            self.nodes[0].work,
            accounts.join(", "),
            self.gateway_addr,
            match &self.mesh {
                Some((_, addr)) => format!("; calls go through the network proxy on {addr}"),
                None => String::new(),
            }
        )
    }

    /// Kills an account service with SIGKILL, so that it cannot shut down cleanly.
    pub(super) async fn kill_account(&mut self, index: usize) -> io::Result<()> {
        self.accounts[index].child.kill().await
    }

    /// Starts a replacement for a killed account service, with its store and a new address. Clients
    /// find that address through the registry.
    pub(super) async fn replace_account(&mut self, index: usize) -> io::Result<()> {
        let account = &mut self.accounts[index];
        (account.child, account.addr) = start_account(
            &self.programs.bank,
            self.mode,
            account.shard,
            &account.store,
            &self.nodes[0],
        )
        .await?;
        Ok(())
    }

    /// Kills and replaces both account services.
    pub(super) async fn replace_accounts(&mut self) -> io::Result<()> {
        for index in 0..self.accounts.len() {
            self.kill_account(index).await?;
            self.replace_account(index).await?;
        }
        Ok(())
    }

    /// Returns a direct client for each account service.
    pub(super) fn account_clients(&self) -> Result<Vec<AccountsClient>, diwan::rpc::SetupError> {
        let client = |account: &AccountProcess| {
            let options = ConsumerOptions {
                unique_id: account.shard.unique_id(),
                timeout: Duration::from_secs(10),
                ..ConsumerOptions::default()
            };
            AccountsClient::direct(&format!("bolt://{}", account.addr), options)
        };
        self.accounts.iter().map(client).collect()
    }

    pub(super) fn usage_hints(&self) -> String {
        let list = match self.mode {
            Mode::Sagas => "saga",
            Mode::Tcc => "tx",
        };
        let diwan = &self.programs.invoked_as;
        let admin = self.admin_addr();
        let gateway = self.gateway_addr;
        let account = self.accounts[0].addr;
        let shard = self.accounts[0].shard.unique_id();
        format!(
            r#"
The services are still running, next to a sample shop with some deliberate problems.
Open the console at http://{admin}/, or try:
  {diwan} call bolt://{account} com.diwan.bank.Accounts:1.0:{shard} view '["A0042"]'
  {diwan} registry list --admin {admin}
  {diwan} {list} list --admin {admin}
  {diwan} guard top --admin {admin}
  curl http://{gateway}/accounts/A0042
  curl http://{gateway}/transfers -H 'content-type: application/json' -d '{{"id": "mine-1", "from": "A0042", "to": "A0700", "amount": "1.50"}}'
Press Ctrl-C to stop them.
"#
        )
    }

    pub(super) fn remove_stores(&self, directory: &Path) -> io::Result<()> {
        for node in &self.nodes {
            std::fs::remove_dir_all(&node.data)?;
            std::fs::remove_file(node.data.with_extension("toml"))?;
        }
        if self.mesh.is_some() {
            std::fs::remove_file(directory.join("mesh.json"))?;
        }
        self.accounts
            .iter()
            .try_for_each(|account| std::fs::remove_file(&account.store))
    }

    pub(super) async fn stop(&mut self) {
        let children = self.accounts.iter_mut().map(|account| &mut account.child);
        let mesh = self.mesh.iter_mut().map(|(child, _)| child);
        for child in children
            .chain([&mut self.gateway])
            .chain(mesh)
            .chain(self.nodes.iter_mut().map(|node| &mut node.child))
        {
            // Closing standard input stops the child. Wait until it has released the lock on its
            // store.
            drop(child.stdin.take());
            let _ = child.wait().await;
        }
    }
}

/// Starts the nodes of one cluster and waits until their registries accept connections.
async fn start_nodes(
    program: &[String],
    (mode, parts): (Mode, OptionalParts),
    cluster_addresses: &[[SocketAddr; ADDRESSES_PER_NODE]],
    mesh: Option<SocketAddr>,
    directory: &Path,
) -> io::Result<Vec<Node>> {
    let peers: Vec<String> = cluster_addresses
        .iter()
        .map(|node_addresses| format!("\"{}\"", node_addresses[0]))
        .collect();

    let mut nodes = Vec::new();
    for (number, addresses) in (1..).zip(cluster_addresses) {
        let data = match number {
            1 => directory.join("node"),
            _ => directory.join(format!("node-{number}")),
        };
        nodes.push(start_node(
            program,
            (mode, parts),
            addresses,
            &peers,
            mesh,
            data,
        )?);
    }

    for node in &mut nodes {
        wait_until_listening(&mut node.child, node.registry).await?;
    }
    Ok(nodes)
}

/// Returns the gateway's command line, without its account shards.
fn gateway_arguments(
    node: &Node,
    mode: Mode,
    parts: OptionalParts,
    mesh: Option<SocketAddr>,
) -> Vec<String> {
    let registry = node.registry.to_string();
    let work = node.work.to_string();

    let option = match mode {
        Mode::Sagas => "--sagas",
        Mode::Tcc => "--coordinator",
    };
    let mut arguments = [
        "gateway",
        "--lifeline",
        "--registry",
        &registry,
        option,
        &work,
    ]
    .map(str::to_owned)
    .to_vec();
    arguments.extend(["--config".to_owned(), node.config.to_string()]);
    arguments.extend(["--guard".to_owned(), node.guard.to_string()]);
    if parts.notices {
        arguments.extend(["--notices".to_owned(), node.names.to_string()]);
    }
    if let Some(addr) = mesh {
        arguments.extend(["--mesh".to_owned(), addr.to_string()]);
    }
    arguments
}

/// Writes the configuration of one Diwan node next to its `data` directory, and starts the node.
fn start_node(
    program: &[String],
    (mode, parts): (Mode, OptionalParts),
    addresses: &[SocketAddr; ADDRESSES_PER_NODE],
    peers: &[String],
    mesh: Option<SocketAddr>,
    data: PathBuf,
) -> io::Result<Node> {
    let [
        node,
        admin,
        listen,
        registry,
        meta,
        work,
        console,
        config,
        nacos,
        names,
        broker,
        messages,
        traces,
        guard,
        tokens,
        spare,
        _,
    ] = *addresses;

    // With a proxy, sagas call the account services through it.
    let services = SHARDS.map(|(from, to)| {
        let name = format!(
            "com.diwan.bank.Accounts:1.0:{}",
            Shard::new(from, to).unique_id()
        );
        mesh.map_or_else(String::new, |mesh| {
            format!("\"{name}\" = \"bolt://{mesh}/{name}\"\n")
        })
    });

    // The role that runs the transfers gets the `work` address.
    let (coordinator, sagas) = if mode == Mode::Tcc {
        (work, spare)
    } else {
        (spare, work)
    };
    let roles = match mode {
        _ if parts.all_roles => format!(
            "[job]\nlisten = \"{config}\"\n[tx]\nlisten = \"{coordinator}\"\nhttp = \"{console}\"\n\
             [saga]\nlisten = \"{sagas}\"\n[saga.services]\n{}",
            services.concat()
        ),
        Mode::Sagas => format!(
            "[tx]\nenabled = false\n[saga]\nlisten = \"{work}\"\n[saga.services]\n{}",
            services.concat()
        ),
        Mode::Tcc => {
            format!("[saga]\nenabled = false\n[tx]\nlisten = \"{work}\"\nhttp = \"{console}\"")
        }
    };

    // A single node needs no list of peers.
    let peers = match peers {
        [_] => String::new(),
        peers => format!("peers = [{}]\n", peers.join(", ")),
    };

    std::fs::create_dir_all(&data)?;
    let file = data.with_extension("toml");
    let text = format!(
        "node = \"{node}\"\nadmin = \"{admin}\"\n{peers}[log]\nlevel = \"error\"\n[quota]\nlisten = \"{tokens}\"\ncommands = \"{guard}\"\n{roles}\n[registry]\nlisten = \"{listen}\"\n\
         session_http = \"{registry}\"\nmeta_http = \"{meta}\"\n[config]\nnacos = \"{nacos}\"\napollo = \"{config}\"\n\
         [observe]\notlp_http = \"{traces}\"\n[mq]\nname_server = \"{names}\"\nbroker = \"{broker}\"\ngrpc = \"{messages}\"\n\
         transaction_check_after_ms = 1000\ntransaction_check_every_ms = 1000\n"
    );
    std::fs::write(&file, text)?;

    let mut command = program.to_vec();
    command.extend(["--lifeline", "--config"].map(str::to_owned));
    command.push(file.to_string_lossy().into_owned());
    command.push("--data".to_owned());
    command.push(data.to_string_lossy().into_owned());

    Ok(Node {
        child: spawn_node(&command)?,
        data,
        command,
        work,
        registry,
        admin,
        config,
        names,
        traces,
        guard,
        nacos,
        coordinator,
    })
}

fn spawn_node(command: &[String]) -> io::Result<Child> {
    Command::new(&command[0])
        .args(&command[1..])
        .stdin(Stdio::piped())
        // On a terminal the node would print its list of ports into the demo's output.
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
}

async fn wait_until_listening(child: &mut Child, address: SocketAddr) -> io::Result<()> {
    let listening = async {
        while TcpStream::connect(address).await.is_err() {
            if let Some(status) = child.try_wait()? {
                return Err(io::Error::other(format!("the node exited: {status}")));
            }
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    };

    timeout(NODE_START_TIMEOUT, listening)
        .await
        .unwrap_or_else(|_| {
            Err(io::Error::other(format!(
                "the node did not accept connections within {NODE_START_TIMEOUT:?}"
            )))
        })
}

/// The shards of the bank's accounts.
const SHARDS: [(u32, u32); 2] = [(0, ACCOUNTS / 2), (ACCOUNTS / 2, ACCOUNTS)];
/// The last port of the first node's block is for the proxy.
const MESH_ADDRESS_INDEX: usize = ADDRESSES_PER_NODE - 1;

async fn start_account(
    program: &[String],
    mode: Mode,
    shard: Shard,
    store: &Path,
    node: &Node,
) -> io::Result<(Child, SocketAddr)> {
    let registry = node.registry.to_string();
    let work = node.work.to_string();
    let store = store.to_string_lossy();
    let accounts = shard.to_string();
    let opening = OPENING_CENTS.to_string();
    let guard = node.guard.to_string();

    let arguments = [
        "account",
        "--lifeline",
        "--registry",
        &registry,
        "--guard",
        &guard,
        "--store",
        &store,
        "--accounts",
        &accounts,
        "--opening-cents",
        &opening,
    ];
    let mut arguments = arguments.map(str::to_owned).to_vec();
    if mode == Mode::Tcc {
        arguments.extend(["--coordinator".to_owned(), work]);
    }
    start_service(program, &arguments, node.traces).await
}

/// Returns the environment variable that limits logging to errors, unless the user has set
/// `DIWAN_LOG`. The deliberate kills would otherwise cause warnings.
pub(super) fn quiet_log_variable() -> Option<(&'static str, &'static str)> {
    std::env::var_os("DIWAN_LOG")
        .is_none()
        .then_some(("DIWAN_LOG", "error"))
}

/// Starts a service and waits for its `listening on` line.
async fn start_service(
    program: &[String],
    arguments: &[String],
    traces: SocketAddr,
) -> io::Result<(Child, SocketAddr)> {
    let mut child = Command::new(&program[0])
        .args(&program[1..])
        .args(arguments)
        .envs(quiet_log_variable())
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{traces}"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;

    let stdout = child
        .stdout
        .take()
        .ok_or_else(|| io::Error::other("cannot capture the standard output of the service"))?;
    let mut lines = BufReader::new(stdout).lines();
    while let Some(line) = lines.next_line().await? {
        if let Some(addr) = line.strip_prefix("listening on ") {
            let addr = addr
                .parse()
                .map_err(|_| io::Error::other(format!("{line:?} has no address")))?;
            return Ok((child, addr));
        }
    }

    let status = child.wait().await?;
    Err(io::Error::other(format!(
        "{} exited during startup: {status}",
        arguments[0]
    )))
}
