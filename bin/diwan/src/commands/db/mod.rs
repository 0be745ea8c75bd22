//! `diwan db`: the database proxy.

mod tx;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_db::{Diagnostic, Proxy, Settings, StartOptions};
use diwan_external::Address;
use diwan_net::ServerTls;
use diwan_raft::PeerId;
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::commands::Operate;
use diwan_node::proxies::db_logs;

const HELP: &str = "\
Puts one address in front of MySQL or MariaDB servers. Clients log in with users of the proxy's own.

  diwan db --config database-bank.yaml      a file of ShardingSphere's, or a folder with its global.yaml, too
  diwan db --config conf/ --data /var/lib/diwan-db --admin 127.0.0.1:3380
                                            several databases: what is decided about transactions is kept in --data
  diwan db --config conf/ --log etcd://10.0.0.1:2379
                                            the same for several proxies: each finishes what a dead one has left
  diwan db --config conf/ --cluster 10.0.0.1:8701,10.0.0.2:8701
                                            or the nodes of `diwan server` keep it
  diwan db check database-bank.yaml         would it run? Ends with 0 (yes), 1 (without what it names) or 2 (no)
  diwan db tx list                          transactions that are not over; --admin says which proxy is asked

SIGHUP: clients that come from then on have what the configuration says now; the others stay as they are.
SIGTERM or ctrl-c: no new clients; it ends when all have left, or after 10 s.";

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct DbArguments {
    #[command(subcommand)]
    action: Option<Action>,
    /// ShardingSphere's configuration: a file or a folder
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Where clients connect
    #[arg(long, default_value = "127.0.0.1:3307")]
    listen: SocketAddr,
    /// Clients of one database share maxPoolSize connections between their transactions, as those of several always do
    #[arg(long)]
    pool: bool,
    /// Where decisions about transactions over several databases are kept; one folder for each proxy
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Where several proxies keep them: etcd://HOST:PORT,HOST:PORT/PREFIX or postgres://USER@HOST/DATABASE (see docs/log.md)
    #[arg(long, value_name = "URL", conflicts_with_all = ["data", "worker"])]
    log: Option<Address>,
    /// The same in the nodes of a cluster, some or all of them
    #[arg(long, value_name = "IP:PORT,..", value_delimiter = ',', conflicts_with_all = ["data", "log", "worker"])]
    cluster: Vec<PeerId>,
    /// A node's TOML file: its [cluster] and [tls] are needed where the nodes have a token or speak TLS
    #[arg(long, value_name = "FILE", requires = "cluster")]
    cluster_config: Option<PathBuf>,
    /// Makes SNOWFLAKE's keys differ from those of other proxies, which --log and --cluster see to themselves
    #[arg(long, value_name = "0-1023", default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..1024))]
    worker: u16,
    /// Clients may have TLS with this certificate, a PEM with those between it and its authority
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// The certificate's key
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Health, metrics and transactions over HTTP
    #[arg(long, value_name = "ADDRESS")]
    admin: Option<SocketAddr>,
}

#[derive(Subcommand)]
enum Action {
    /// Say what is wrong with a configuration, and what in it has no effect
    Check {
        /// ShardingSphere's configuration
        config: PathBuf,
    },
    /// Look after transactions over several databases
    Tx(tx::TxArguments),
}

type Error = Box<dyn std::error::Error>;

impl Operate for DbArguments {
    const ABOUT: &'static str =
        "Run the database proxy with a configuration written for ShardingSphere";
    const HELP: &'static str = HELP;

    fn run(&self) -> Result<ExitCode, Error> {
        run(self)
    }
}

fn load(path: &Path, pools: bool) -> Result<(Settings, Vec<Diagnostic>), Vec<Diagnostic>> {
    let (settings, problems) = diwan_db::load(path)?;
    Ok((if pools { settings.pooled() } else { settings }, problems))
}

fn run(arguments: &DbArguments) -> Result<ExitCode, Error> {
    let path = match (&arguments.action, &arguments.config) {
        (Some(Action::Tx(arguments)), _) => return tx::run(arguments),
        (Some(Action::Check { config }), _) | (None, Some(config)) => config,
        (None, None) => return Err("--config FILE is missing".into()),
    };
    let (settings, problems) = match load(path, arguments.pool) {
        Ok(loaded) => loaded,
        Err(problems) => {
            problems.iter().for_each(|problem| eprintln!("{problem}"));
            return Ok(ExitCode::from(2));
        }
    };
    problems.iter().for_each(|problem| eprintln!("{problem}"));
    if arguments.action.is_some() {
        return Ok(ExitCode::from(u8::from(!problems.is_empty())));
    }
    let runtime = tokio::runtime::Runtime::new()?;
    let served = runtime.block_on(serve(arguments, settings));
    // Whoever is still there has had its time.
    runtime.shutdown_background();
    served?;
    Ok(ExitCode::SUCCESS)
}

/// SIGHUP: clients that come from then on have what the configuration says now.
async fn reload(proxy: Proxy, config: PathBuf, pools: bool, mut hangup: Signal) {
    while hangup.recv().await.is_some() {
        let loaded = load(&config, pools);
        let (Ok((_, problems)) | Err(problems)) = &loaded;
        problems.iter().for_each(|problem| eprintln!("{problem}"));
        let Ok((settings, _)) = loaded else {
            tracing::error!("the configuration is not reloaded: clients have what it said before");
            continue;
        };
        match proxy.reload(settings).await {
            Ok(()) => println!("reloaded {}", config.display()),
            Err(error) => tracing::error!(%error, "the configuration is not reloaded"),
        }
    }
}

async fn serve(arguments: &DbArguments, settings: Settings) -> Result<(), Error> {
    let named = |addr: SocketAddr| move |error: std::io::Error| format!("{addr}: {error}");
    let listener = diwan_net::listen(arguments.listen, false).and_then(TcpListener::from_std);
    let listener = listener.map_err(named(arguments.listen))?;
    let databases: Vec<String> = settings
        .sources
        .iter()
        .map(|it| it.address.clone())
        .collect();
    let tls = match (&arguments.tls_cert, &arguments.tls_key) {
        (Some(certificate), Some(key)) => Some(ServerTls::from_files(certificate, key, None)?),
        _ => None,
    };
    let mut terminate = signal(SignalKind::terminate())?;
    let logs = async {
        Ok::<_, Error>(match (&arguments.log, &arguments.cluster[..]) {
            (Some(address), _) => Some(db_logs::engine(address).await?),
            (None, []) => None,
            (None, nodes) => Some(db_logs::nodes(nodes, arguments.cluster_config.as_deref())?),
        })
    };
    let logs = tokio::select! {
        logs = logs => logs?,
        _ = terminate.recv() => return Ok(()),
        _ = tokio::signal::ctrl_c() => return Ok(()),
    };
    let options = StartOptions {
        data: arguments.data.clone(),
        logs,
        tls,
        worker: arguments.worker,
    };
    let proxy = tokio::select! {
        proxy = Proxy::start(settings, &options) => proxy?,
        _ = terminate.recv() => return Ok(()),
        _ = tokio::signal::ctrl_c() => return Ok(()),
    };
    if let Some(admin) = arguments.admin {
        let listener = TcpListener::bind(admin).await.map_err(named(admin))?;
        let router = diwan_db::admin::router(proxy.clone());
        tokio::spawn(diwan_http::server::serve(listener, router));
    }
    if let Some(config) = arguments.config.clone() {
        tokio::spawn(reload(
            proxy.clone(),
            config,
            arguments.pool,
            signal(SignalKind::hangup())?,
        ));
    }
    println!(
        "listening at {}, for {}",
        listener.local_addr()?,
        databases.join(", ")
    );
    tokio::select! {
        () = proxy.serve(&listener) => {}
        why = proxy.failed() => {
            return Err(format!("the log of decisions has failed: {why}. Started again, the proxy knows what was decided").into());
        }
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    drop(listener);
    let left = proxy.drain(Duration::from_secs(10)).await;
    if left > 0 {
        tracing::warn!(clients = left, "ended under clients");
    }
    Ok(())
}
