//! `diwan mesh`: the network proxy.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_mesh::{Diagnostic, Mesh, RouteQuery, check, why};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

pub const HELP: &str = "\
Runs a configuration written for MOSN, JSON or YAML by the file's name. Keys that have no effect are named in warnings.

  diwan mesh --config mosn.json         run it; SIGHUP reads the file again, SIGTERM ends when all requests are answered.
                                        A second one with the same uds_dir takes its place, with all that is open
  diwan mesh check mosn.json            what would it do without? Ends with 0 (runs), 1 (runs without what it names)
                                        or 2 (does not run)
  diwan mesh why mosn.json dubbo com.x.Echo group=g
  diwan mesh why mosn.json Http1 api.example.com/users
                                        which listener, route, cluster and hosts, and what turned the others down";

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct MeshArguments {
    #[command(subcommand)]
    action: Option<Action>,
    /// MOSN's configuration
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// End when standard input is closed
    #[arg(long, hide = true)]
    lifeline: bool,
}

#[derive(Subcommand)]
enum Action {
    /// Say what is wrong with a configuration, and what in it has no effect
    Check {
        /// MOSN's configuration
        file: PathBuf,
    },
    /// Say which way a request takes, and why no other
    Why {
        /// MOSN's configuration
        file: PathBuf,
        /// bolt, boltv2, dubbo, Http1 or Http2
        protocol: String,
        /// The service, or a path with or without a host in front
        target: String,
        /// A method, and headers or attachments as KEY=VALUE
        more: Vec<String>,
    },
}

pub fn run(arguments: &MeshArguments) -> Result<ExitCode, Box<dyn std::error::Error>> {
    match (&arguments.action, &arguments.config) {
        (Some(Action::Check { file }), _) => {
            let (problems, code) = match check(&file.to_string_lossy()) {
                Ok(problems) => {
                    let code = u8::from(!problems.is_empty());
                    (problems, code)
                }
                Err(problems) => (problems, 2),
            };
            for problem in &problems {
                println!("{problem}");
            }
            match code {
                0 => println!("{} runs", file.display()),
                1 => println!("{} runs without that", file.display()),
                _ => println!("{} does not run", file.display()),
            }
            Ok(ExitCode::from(code))
        }
        (
            Some(Action::Why {
                file,
                protocol,
                target,
                more,
            }),
            _,
        ) => {
            let headers = more.iter().map(|word| match word.split_once('=') {
                Some((key, value)) => (key.to_owned(), value.to_owned()),
                None => ("method".to_owned(), word.clone()),
            });
            let question = RouteQuery {
                protocol: protocol.clone(),
                target: target.clone(),
                headers: headers.collect(),
            };
            match why(&file.to_string_lossy(), &question) {
                Ok(text) => {
                    print!("{text}");
                    Ok(ExitCode::SUCCESS)
                }
                Err(problems) => {
                    for problem in &problems {
                        println!("{problem}");
                    }
                    Ok(ExitCode::from(2))
                }
            }
        }
        (None, Some(file)) => {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            let code = runtime.block_on(serve(&file.to_string_lossy(), arguments.lifeline));
            diwan::trace::Tracer::global().close(TRACES_WITHIN);
            Ok(code)
        }
        (None, None) => Err("which configuration? diwan mesh --config FILE".into()),
    }
}

/// The last spans reach their node within this, or are lost.
const TRACES_WITHIN: Duration = Duration::from_secs(2);

fn warn(problems: &[Diagnostic]) {
    for problem in problems {
        if problem.fatal {
            tracing::error!("{problem}");
        } else {
            tracing::warn!("{problem}");
        }
    }
}

async fn ended(lifeline: &mut Option<oneshot::Receiver<()>>) {
    match lifeline {
        Some(end) => drop(end.await),
        None => std::future::pending().await,
    }
}

async fn serve(file: &str, lifeline: bool) -> ExitCode {
    if let Err(error) = diwan::trace::Tracer::global().connect_by_environment("mesh") {
        tracing::error!(%error, "nobody is told of traces");
        return ExitCode::from(2);
    }
    let (mesh, problems) = match Mesh::start(file) {
        Ok(started) => started,
        Err(problems) => {
            warn(&problems);
            return ExitCode::from(2);
        }
    };
    warn(&problems);
    if let Some(applications) = mesh.applications() {
        tokio::spawn(diwan_node::proxies::mesh_applications::serve(applications));
    }
    let mut level = mesh.log_level();
    tokio::spawn(async move {
        while level.changed().await.is_ok() {
            let wanted = *level.borrow_and_update();
            diwan_node::logging::change(match wanted.level {
                _ if wanted.is_off => "off",
                "FATAL" => "error",
                other => other,
            });
        }
    });
    let kinds = [
        SignalKind::terminate(),
        SignalKind::interrupt(),
        SignalKind::hangup(),
    ];
    let [Ok(mut terminate), Ok(mut interrupt), Ok(mut hangup)] = kinds.map(signal) else {
        tracing::error!("signals cannot be waited for");
        return ExitCode::FAILURE;
    };
    let mut lifeline = lifeline.then(diwan_node::end_of_input);
    loop {
        tokio::select! {
            () = ended(&mut lifeline) => break,
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            () = mesh.replaced() => {
                // What callers want no answer to may still be on its way to a host.
                tokio::time::sleep(Duration::from_millis(200)).await;
                return ExitCode::SUCCESS;
            }
            _ = hangup.recv() => match mesh.reload() {
                Ok(problems) => warn(&problems),
                Err(problems) => {
                    warn(&problems);
                    tracing::error!("the configuration stays as it was");
                }
            },
        }
    }
    mesh.stop().await;
    ExitCode::SUCCESS
}
