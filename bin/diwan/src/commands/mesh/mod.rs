//! `diwan mesh`: the network proxy.

mod applications;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_mesh::{Diagnostic, RouteQuery, check_with_notes, why};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct Mesh {
    #[command(subcommand)]
    action: Option<Action>,
    /// MOSN configuration in JSON or YAML
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Stop when standard input is closed
    #[arg(long, hide = true)]
    lifeline: bool,
}

#[derive(Subcommand)]
enum Action {
    /// Report the errors in a configuration, and the keys that have no effect
    Check {
        /// MOSN configuration in JSON or YAML
        file: PathBuf,
    },
    /// Show the listener, route and hosts for a request, and why the others do not match
    Why {
        /// MOSN configuration in JSON or YAML
        file: PathBuf,
        /// Protocol of the request: bolt, boltv2, dubbo, Http1 or Http2
        protocol: String,
        /// Service name, or for HTTP a path with an optional host in front
        target: String,
        /// Method name, and headers or attachments as KEY=VALUE
        more: Vec<String>,
    },
}

impl super::Run for Mesh {
    const ABOUT: &'static str = "Run the network proxy with a MOSN configuration";

    fn run(self) -> crate::Result<ExitCode> {
        run(&self)
    }
}

fn run(arguments: &Mesh) -> crate::Result<ExitCode> {
    match (&arguments.action, &arguments.config) {
        (Some(Action::Check { file }), _) => {
            let (problems, code) = match check_with_notes(&file.to_string_lossy()) {
                Ok((problems, notes)) => {
                    notes.iter().for_each(|note| eprintln!("note: {note}"));
                    let code = u8::from(!problems.is_empty());
                    (problems, code)
                }
                Err(problems) => (problems, 2),
            };
            for problem in &problems {
                println!("{problem}");
            }
            match code {
                0 => println!("{} is valid", file.display()),
                1 => println!(
                    "{} is valid, but the keys above are ignored",
                    file.display()
                ),
                _ => println!("{} is invalid", file.display()),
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
            let query = RouteQuery {
                protocol: protocol.clone(),
                target: target.clone(),
                headers: headers.collect(),
            };
            match why(&file.to_string_lossy(), &query) {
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
            let code = crate::block_on(serve(&file.to_string_lossy(), arguments.lifeline))?;
            diwan::trace::Tracer::global().close(TRACE_FLUSH_TIMEOUT);
            Ok(code)
        }
        (None, None) => Err("--config FILE is required".into()),
    }
}

/// Maximum time to export the remaining spans at shutdown.
const TRACE_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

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
        tracing::error!(%error, "cannot set up the export of traces");
        return ExitCode::from(2);
    }
    let (mesh, problems) = match diwan_mesh::Mesh::start(file) {
        Ok(started) => started,
        Err(problems) => {
            warn(&problems);
            return ExitCode::from(2);
        }
    };
    warn(&problems);
    if let Some(applications) = mesh.applications() {
        tokio::spawn(applications::serve(applications));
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
        tracing::error!("cannot install the signal handlers");
        return ExitCode::FAILURE;
    };
    let mut lifeline = lifeline.then(diwan_node::end_of_input);
    loop {
        tokio::select! {
            () = ended(&mut lifeline) => break,
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            () = mesh.replaced() => {
                // One-way requests may still be in flight to an upstream host.
                tokio::time::sleep(Duration::from_millis(200)).await;
                return ExitCode::SUCCESS;
            }
            _ = hangup.recv() => match mesh.reload() {
                Ok(problems) => warn(&problems),
                Err(problems) => {
                    warn(&problems);
                    tracing::error!("the configuration is invalid; keeping the previous one");
                }
            },
        }
    }
    mesh.stop().await;
    ExitCode::SUCCESS
}
