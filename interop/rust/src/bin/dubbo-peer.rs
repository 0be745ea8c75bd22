//! The Rust side of the checks of Dubbo's discovery and of `diwan::config`.

use std::error::Error;
use std::time::Duration;

use clap::Parser;
use diwan::config::NacosClient;
use diwan::rpc::client::Discovery as _;
use diwan::rpc::registry::{Announcement, DubboOptions, DubboRegistry, Levels};
use diwan::rpc::server::Published;
use diwan::rpc::{Binding, ConsumerOptions, NO_VERSION, Server, ServiceClient};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

const LEVELS: [(&str, Levels); 2] = [
    ("interface", Levels::Interface),
    ("application", Levels::Application),
];

#[diwan::service(interface = "com.diwan.interop.Greeter")]
trait Greeter {
    async fn greet(&self, name: String) -> String;
}

struct RustGreeter;

impl Greeter for RustGreeter {
    async fn greet(&self, name: String) -> String {
        format!("rust {name}")
    }
}

#[derive(Parser)]
enum Command {
    /// Registers one service at each level, in a group named after the level, until SIGTERM.
    Provide { registry: String, scheme: String },
    /// Calls the Java provider and the Rust providers at each level.
    Call {
        registry: String,
        /// Call only the providers in this language.
        #[arg(long)]
        only: Option<String>,
    },
    /// Waits until the Rust providers are gone.
    Gone { registry: String },
    /// Publishes a configuration and follows its changes.
    Config {
        registry: String,
        /// The server reports success for a conditional write that it has skipped.
        #[arg(long)]
        silent_conflicts: bool,
    },
}

fn connect_registry(
    url: &str,
    levels: Levels,
    binding: Binding,
) -> Result<DubboRegistry, Box<dyn Error>> {
    let options = DubboOptions {
        levels,
        binding,
        ..DubboOptions::new(format!("rust-{binding}"))
    };
    Ok(if url.starts_with("nacos:") {
        DubboRegistry::nacos(&NacosClient::start(url.parse()?)?, options)?
    } else {
        DubboRegistry::zookeeper(url.parse()?, options)?
    })
}

async fn run_providers(url: &str, scheme: &str) -> Result<(), Box<dyn Error>> {
    let binding = Binding::from_scheme(scheme).ok_or("unknown scheme")?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut servers = Vec::new();
    for (group, levels) in LEVELS {
        let registry = connect_registry(url, levels, binding)?;
        let server = Server::builder("127.0.0.1:0")
            .workers(1)
            .publish(Published::from(GreeterServer::new(RustGreeter)).unique_id(group));

        let announcement = Announcement {
            notice: Duration::ZERO,
            ..Announcement::default()
        };
        // The clone keeps the session open, so that only the deregistration can remove the entries.
        servers.push((
            server.register_dubbo(&registry, announcement).start()?,
            registry,
        ));
    }

    println!("listening");
    terminated.recv().await;

    let mut sessions = Vec::new();
    for (server, registry) in servers {
        server.stop(Duration::from_secs(5)).await;
        sessions.push(registry);
    }
    println!("stopped");
    terminated.recv().await;
    Ok(())
}

async fn call_providers(url: &str, only: Option<&str>) -> Result<(), Box<dyn Error>> {
    for (level, levels) in LEVELS {
        let registry = connect_registry(url, levels, Binding::Dubbo)?;
        for (language, version, group) in [("java", NO_VERSION, ""), ("rust", "1.0", level)] {
            if only.is_some_and(|only| only != language) {
                continue;
            }

            let options = ConsumerOptions {
                version: version.into(),
                unique_id: group.into(),
                timeout: Duration::from_secs(30),
                ..ConsumerOptions::default()
            };
            let greeter = GreeterClient::discovered(&registry, options)?;

            let greeting = loop {
                match greeter.greet("Ann".into()).await {
                    Ok(greeting) => break greeting,
                    Err(error) => eprintln!("{language} at the {level} level: {error}"),
                }
                sleep(Duration::from_millis(200)).await;
            };
            assert_eq!(greeting, format!("{language} Ann"));
            println!("ok {language}-{level}");
        }
    }
    Ok(())
}

async fn wait_until_providers_are_gone(url: &str) -> Result<(), Box<dyn Error>> {
    for (level, levels) in LEVELS {
        let mut list = connect_registry(url, levels, Binding::Dubbo)?
            .subscribe(&format!("{}:1.0:{level}", GreeterClient::INTERFACE));
        list.changed().await?;
        list.wait_for(|providers| providers.is_empty()).await?;
        println!("ok {level}");
    }
    Ok(())
}

async fn check_config_updates(url: &str, silent_conflicts: bool) -> Result<(), Box<dyn Error>> {
    #[derive(serde::Deserialize)]
    struct Pool {
        size: u32,
    }

    let writer = NacosClient::start(url.parse()?)?;
    let reader = NacosClient::start(url.parse()?)?;
    writer.publish("pool.yaml", "size: 1").await?;
    // Nacos serves reads from a cache that it updates after the write.
    while reader.get("pool.yaml").await?.is_none() {
        sleep(Duration::from_millis(50)).await;
    }

    let mut pool = reader.watch::<Pool>("pool.yaml").await?;
    assert_eq!(pool.get().size, 1);
    println!("ok read");

    writer
        .replace("pool.yaml", Some("size: 1"), "size: 2")
        .await?;
    assert_eq!(pool.changed().await.size, 2);
    let stale = writer.replace("pool.yaml", Some("size: 1"), "size: 3");
    assert_eq!(stale.await.is_ok(), silent_conflicts);
    println!("ok update");

    writer.publish("pool.yaml", "size: large").await?;
    while pool.rejected_updates() == 0 {
        sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(pool.get().size, 2);
    println!("ok invalid-update");
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    match Command::parse() {
        Command::Provide { registry, scheme } => run_providers(&registry, &scheme).await,
        Command::Call { registry, only } => call_providers(&registry, only.as_deref()).await,
        Command::Gone { registry } => wait_until_providers_are_gone(&registry).await,
        Command::Config {
            registry,
            silent_conflicts,
        } => check_config_updates(&registry, silent_conflicts).await,
    }
}
