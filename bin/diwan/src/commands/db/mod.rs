//! `diwan db`: the database proxy.

mod inspect;
mod moves;
mod shared_logs;
mod tx;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_core_net::ServerTls;
use diwan_proxy_db::{Diagnostic, Proxy, Settings, Severity, StartOptions};
use diwan_storage_external_runtime::Address;
use diwan_storage_raft::PeerId;
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct Db {
    #[command(subcommand)]
    action: Option<Action>,
    /// ShardingSphere configuration: a file, or a directory with global.yaml and database-*.yaml
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Address for MySQL clients
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:3307")]
    listen: SocketAddr,
    /// Share up to maxPoolSize connections among the clients of a single database; with several
    /// databases, connections are always pooled
    #[arg(long)]
    pool: bool,
    /// Directory for the commit decisions of cross-database transactions; one for each proxy
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Share the commit decisions with other proxies in etcd://HOST:PORT,HOST:PORT/PREFIX or
    /// postgres://USER@HOST/DATABASE
    #[arg(long, value_name = "URL", conflicts_with_all = ["data", "worker"])]
    log: Option<Address>,
    /// Share the commit decisions with other proxies in the Diwan cluster that has these nodes
    #[arg(long, value_name = "IP:PORT,..", value_delimiter = ',', conflicts_with_all = ["data", "log", "worker"])]
    cluster: Vec<PeerId>,
    /// Settings file of a node; needed if the cluster uses a token or TLS
    #[arg(long, value_name = "FILE", requires = "cluster")]
    cluster_config: Option<PathBuf>,
    /// Worker ID in SNOWFLAKE keys, unique for each proxy; --log and --cluster assign it themselves
    /// [default: the configuration's worker-id, or 0]
    #[arg(long, value_name = "0-1023", value_parser = clap::value_parser!(u16).range(0..1024))]
    worker: Option<u16>,
    /// PEM file with the certificate chain; clients can then use TLS
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// PEM file with the private key of the certificate
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Address on which the proxy serves health, metrics, open transactions and moves over HTTP
    #[arg(id = "admin_listen", long = "admin", value_name = "IP:PORT")]
    admin: Option<SocketAddr>,
}

#[derive(Subcommand)]
enum Action {
    /// Report the errors in a configuration, the keys that have no effect, and each user's databases
    Check {
        /// ShardingSphere configuration: a file or a directory
        config: PathBuf,
        /// Also connect to the servers, and report their differences and the missing grants
        #[arg(long)]
        connect: bool,
        /// Also read the keys of all sharded tables, and report the rows that are not in their shard
        #[arg(long)]
        rows: bool,
    },
    /// Show the data sources of a running proxy, its readiness and its warnings
    Status(inspect::RunningProxy),
    /// List the statements of a running proxy by their shape, or its slow statements
    Statements(inspect::StatementsQuery),
    /// Inspect and resolve the cross-database transactions of a running proxy
    Tx(tx::Tx),
    /// Move a database into other shards while clients use it
    Move(moves::Move),
}

type Error = Box<dyn std::error::Error>;

impl super::RunCommand for Db {
    const ABOUT: &'static str = "Run the MySQL proxy with a ShardingSphere configuration";

    fn run(self) -> Result<ExitCode, Error> {
        run_command(&self)
    }
}

fn load_settings(
    path: &Path,
    is_pooled: bool,
) -> Result<(Settings, Vec<Diagnostic>), Vec<Diagnostic>> {
    let (settings, problems) = diwan_proxy_db::load_settings(path)?;
    Ok((
        if is_pooled {
            settings.pooled()
        } else {
            settings
        },
        problems,
    ))
}

/// Prints the logical databases that each user may use.
fn print_users(settings: &Settings) {
    for user in &settings.users {
        let names = settings.databases.iter().map(|database| &*database.name);
        let names: Vec<&str> = names.filter(|name| user.may_use(name)).collect();
        let names = if names.is_empty() {
            "no database".to_owned()
        } else {
            names.join(", ")
        };
        println!("{}@{} may use {names}", user.name, user.host);
    }
}

fn run_command(arguments: &Db) -> Result<ExitCode, Error> {
    let path = match (&arguments.action, &arguments.config) {
        (Some(Action::Tx(arguments)), _) => return tx::run_tx_command(arguments),
        (Some(Action::Move(arguments)), _) => return moves::run_move_command(arguments),
        (Some(Action::Status(proxy)), _) => return inspect::print_status(proxy),
        (Some(Action::Statements(query)), _) => return inspect::print_statements(query),
        (Some(Action::Check { config, .. }), _) | (None, Some(config)) => config,
        (None, None) => return Err("--config FILE is required".into()),
    };

    let (settings, problems) = match load_settings(path, arguments.pool) {
        Ok(loaded) => loaded,
        Err(problems) => {
            problems.iter().for_each(|problem| eprintln!("{problem}"));
            return Ok(ExitCode::from(2));
        }
    };
    problems.iter().for_each(|problem| eprintln!("{problem}"));

    if let Some(Action::Check { connect, rows, .. }) = &arguments.action {
        print_users(&settings);
        for database in &settings.databases {
            for suggestion in database.rules.suggestions() {
                println!("suggestion for {}: {suggestion}", database.name);
            }
        }
        let mut has_warnings = problems
            .iter()
            .any(|problem| problem.severity > Severity::Note);
        if *connect {
            let survey = diwan_proxy_db::survey_servers(&settings);
            let findings = tokio::runtime::Runtime::new()?.block_on(survey);
            findings.iter().for_each(|finding| println!("{finding}"));
            has_warnings |= !findings.is_empty();
        }
        if *rows {
            let check = diwan_proxy_db::check_rows(&settings);
            let report = tokio::runtime::Runtime::new()?.block_on(check)?;
            report
                .problems
                .iter()
                .for_each(|problem| println!("{problem}"));
            println!(
                "rows checked: {}, problems: {}",
                report.rows,
                report.problems.len()
            );
            has_warnings |= !report.problems.is_empty();
        }
        return Ok(ExitCode::from(u8::from(has_warnings)));
    }

    let runtime = tokio::runtime::Runtime::new()?;
    let served = runtime.block_on(serve_proxy(arguments, settings));
    // The drain timeout has passed, so the remaining clients are disconnected.
    runtime.shutdown_background();
    served?;
    Ok(ExitCode::SUCCESS)
}

/// Reloads the configuration on SIGHUP.
async fn reload_on_hangup(proxy: Proxy, config: PathBuf, is_pooled: bool, mut hangup: Signal) {
    while hangup.recv().await.is_some() {
        let loaded = load_settings(&config, is_pooled);
        let (Ok((_, problems)) | Err(problems)) = &loaded;
        problems.iter().for_each(|problem| eprintln!("{problem}"));
        let Ok((settings, _)) = loaded else {
            tracing::error!("the configuration is invalid; keeping the previous one");
            continue;
        };
        match proxy.reload(settings).await {
            Ok(()) => println!("reloaded {}", config.display()),
            Err(error) => {
                tracing::error!(%error, "the reload has not completed")
            }
        }
    }
}

/// Starts the proxy and serves clients until SIGTERM, Ctrl-C or a failure of the decision log.
/// After a signal, connected clients get ten seconds to finish.
async fn serve_proxy(arguments: &Db, settings: Settings) -> Result<(), Error> {
    let with_address = |addr: SocketAddr| move |error: std::io::Error| format!("{addr}: {error}");
    let listener = diwan_core_net::listen(arguments.listen, false)
        .and_then(TcpListener::from_std)
        .map_err(with_address(arguments.listen))?;

    let databases: Vec<String> = settings
        .sources
        .iter()
        .map(|source| source.address.clone())
        .collect();
    let tls = match (&arguments.tls_cert, &arguments.tls_key) {
        (Some(certificate), Some(key)) => Some(ServerTls::from_files(certificate, key, None)?),
        _ => None,
    };

    // Both startup steps can wait indefinitely for other servers, so a signal must interrupt them.
    let mut terminate = signal(SignalKind::terminate())?;
    let logs = tokio::select! {
        logs = connect_shared_logs(arguments) => logs?,
        _ = terminate.recv() => return Ok(()),
        _ = tokio::signal::ctrl_c() => return Ok(()),
    };

    let options = StartOptions {
        data: arguments.data.clone(),
        logs,
        tls,
        worker: arguments.worker,
        name: format!("{} {}", host_name(), listener.local_addr()?),
    };
    let proxy = tokio::select! {
        proxy = Proxy::start(settings, &options) => proxy?,
        _ = terminate.recv() => return Ok(()),
        _ = tokio::signal::ctrl_c() => return Ok(()),
    };

    if let Some(admin) = arguments.admin {
        let listener = TcpListener::bind(admin)
            .await
            .map_err(with_address(admin))?;
        let router = diwan_proxy_db::admin::router(proxy.clone());
        tokio::spawn(diwan_core_http::server::serve(listener, router));
    }
    if let Some(config) = arguments.config.clone() {
        tokio::spawn(reload_on_hangup(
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
        reason = proxy.wait_for_log_failure() => {
            return Err(format!("the decision log has failed: {reason}; restart the proxy to recover its transactions").into());
        }
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }

    drop(listener);
    let remaining_clients = proxy.drain(Duration::from_secs(10)).await;
    if remaining_clients > 0 {
        tracing::warn!(
            clients = remaining_clients,
            "stopped while clients were still connected"
        );
    }
    Ok(())
}

/// Connects to the external store or the cluster that holds the decision logs, if one is given.
async fn connect_shared_logs(arguments: &Db) -> Result<Option<diwan_proxy_db::SharedLogs>, Error> {
    Ok(match (&arguments.log, &arguments.cluster[..]) {
        (Some(address), _) => Some(shared_logs::connect_external_store(address).await?),
        (None, []) => None,
        (None, nodes) => Some(shared_logs::connect_cluster(
            nodes,
            arguments.cluster_config.as_deref(),
        )?),
    })
}

fn host_name() -> String {
    let name = diwan_core_platform::host_name().or_else(|| std::env::var("HOSTNAME").ok());
    name.unwrap_or_default().trim().to_owned()
}
