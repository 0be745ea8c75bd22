//! A provider or consumer that finds a peer in another language through a registry.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use clap::{Parser, Subcommand};
use diwan::rpc::client::Discovery;
use diwan::rpc::registry::{Announcement, RegistryClient, RegistryOptions, Servers, ZooKeeper};
use diwan::rpc::server::Published;
use diwan::rpc::{ConsumerOptions, Server, ServiceClient};
use diwan_interop::serve_until_terminated;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

/// Maximum time to wait for a provider to appear or disappear.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Publishes a service, or calls it.
#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    side: Side,
    /// Address that serves the registry's server list.
    #[arg(long, global = true, default_value = "127.0.0.1:9603")]
    endpoint: String,
    /// Use ZooKeeper as the registry, such as `zookeeper://127.0.0.1:2181/root`.
    #[arg(long, global = true)]
    zookeeper: Option<ZooKeeper>,
    /// ZooKeeper session timeout, in milliseconds.
    #[arg(long, global = true, default_value_t = 4000)]
    session_timeout_ms: u64,
    /// Unique ID of the service, which separates test runs.
    #[arg(long, global = true, default_value = "")]
    unique_id: String,
}

#[derive(Subcommand)]
enum Side {
    /// Publishes the service until SIGTERM.
    Provide {
        /// Port to listen on, on 127.0.0.1.
        #[arg(long)]
        port: u16,
    },
    /// Makes 1,000 calls and then waits for the provider to deregister.
    Consume,
    /// Calls in a loop until SIGTERM, and prints provider changes and failed calls.
    Follow,
}

/// The echo service, under the Java peer's interface name.
#[diwan::service(interface = "harness.SofaRpcPeer$Echo")]
trait Echo {
    async fn echo(&self, text: String) -> String;
}

struct EchoService;

impl Echo for EchoService {
    async fn echo(&self, text: String) -> String {
        text
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Arguments::parse();
    let servers = match arguments.zookeeper {
        Some(zookeeper) => Servers::ZooKeeper(ZooKeeper {
            session_timeout: Duration::from_millis(arguments.session_timeout_ms),
            ..zookeeper
        }),
        None => Servers::Ask(vec![arguments.endpoint]),
    };

    let registry = RegistryClient::start(RegistryOptions {
        app: Some("registry-peer".to_owned()),
        events: Some(Arc::new(|event| eprintln!("{event:?}"))),
        ..RegistryOptions::new(servers)
    })?;

    match arguments.side {
        Side::Provide { port } => run_provider(&registry, port, &arguments.unique_id).await,
        Side::Consume => run_consumer(&registry, arguments.unique_id).await,
        Side::Follow => follow_providers(&registry, arguments.unique_id).await,
    }
}

async fn run_provider(
    registry: &RegistryClient,
    port: u16,
    unique_id: &str,
) -> Result<(), Box<dyn Error>> {
    let server = Server::builder(format!("127.0.0.1:{port}"))
        .publish(Published::from(EchoServer::new(EchoService)).unique_id(unique_id))
        .register(registry, Announcement::default())
        .start()?;
    Ok(serve_until_terminated(server).await?)
}

async fn run_consumer(registry: &RegistryClient, unique_id: String) -> Result<(), Box<dyn Error>> {
    let mut list = registry.subscribe(&format!("harness.SofaRpcPeer$Echo:1.0:{unique_id}"));
    let listed = list.wait_for(|providers| !providers.is_empty());
    let provider = timeout(WAIT_TIMEOUT, listed).await??[0].clone();
    if provider.weight != 70
        || provider.attributes.get("timeout").map(String::as_str) != Some("2000")
    {
        return Err(
            format!("the provider has an unexpected weight or timeout: {provider:?}").into(),
        );
    }

    let options = ConsumerOptions {
        unique_id,
        // On a busy host, a JVM's first response takes longer than the 2 s timeout that it
        // publishes.
        timeout: WAIT_TIMEOUT,
        ..ConsumerOptions::default()
    };
    let echo = EchoClient::discovered(registry, options)?;

    for call in 0..1000 {
        let text = format!("call {call}");
        if echo.echo(text.clone()).await? != text {
            return Err("the echo differs from the request".into());
        }
    }

    println!("ready");
    let deregistered = list.wait_for(|providers| providers.is_empty());
    timeout(WAIT_TIMEOUT, deregistered).await??;
    println!("ok 1000 calls");
    Ok(())
}

/// Calls the service in a loop. Only calls that are in flight when their server exits are expected
/// to fail.
async fn follow_providers(
    registry: &RegistryClient,
    unique_id: String,
) -> Result<(), Box<dyn Error>> {
    let mut list = registry.subscribe(&format!("harness.SofaRpcPeer$Echo:1.0:{unique_id}"));
    let options = ConsumerOptions {
        unique_id,
        ..ConsumerOptions::default()
    };
    let echo = EchoClient::discovered(registry, options)?;

    let first_providers = list.wait_for(|providers| !providers.is_empty());
    timeout(WAIT_TIMEOUT, first_providers).await??;

    let mut terminated = signal(SignalKind::terminate())?;
    let mut calls = 0;
    let mut failed = 0;
    let mut printed_count = 0;
    loop {
        let provider_count = list.borrow().len();
        if std::mem::replace(&mut printed_count, provider_count) != provider_count {
            println!("providers {provider_count}");
        }

        let text = format!("call {calls}");
        match echo.echo(text.clone()).await {
            Ok(response) if response == text => {}
            Ok(_) => return Err("the echo differs from the request".into()),
            Err(error) => {
                failed += 1;
                println!("failed: {error}");
            }
        }

        calls += 1;
        let pause = sleep(Duration::from_millis(1));
        // Check for SIGTERM without waiting.
        if timeout(Duration::ZERO, terminated.recv()).await.is_ok() {
            println!("ok {calls} calls, {failed} failed");
            return Ok(());
        }
        pause.await;
    }
}
