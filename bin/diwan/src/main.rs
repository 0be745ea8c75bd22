//! The `diwan` binary: the node, the demonstration and the operator's commands.

// In place of those of the standard library, which panic: nothing ends because nobody reads any more what it prints.
macro_rules! print {
    ($($words:tt)*) => {{
        use std::io::Write as _;
        let _ = write!(std::io::stdout(), $($words)*);
    }};
}
macro_rules! println {
    ($($words:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($words)*);
    }};
}
macro_rules! eprintln {
    ($($words:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stderr(), $($words)*);
    }};
}

mod commands;
mod operator;
mod table;

use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use commands::{
    OPERATORS, Operator, audit, backup, call, cert, clock, cluster, guard, log, mesh, new, raft,
    security, server, sim, top, trace, user,
};
use diwan_bank::demo::{Programs, Verdict};
use diwan_bank::{account, demo, gateway};
use diwan_node::logging;

/// The log's thread frees what client threads allocate, which is slow with glibc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub(crate) const LONG_VERSION: &str =
    concat!(env!("CARGO_PKG_VERSION"), " (", env!("DIWAN_COMMIT"), ")");

const ABOUT: &str = "\
Diwan: the SOFAStack in Rust, in one binary, speaking the wire protocols of the clients you already run.

Start here:
  diwan demo                       run bank transfers, kill a service and the node, and verify that no money is lost
  diwan demo --keep                run the demo and keep its services running
  diwan server                     a node for this machine; it says where everything is
  diwan cluster status             how many nodes may fail; add, remove and replace them
  diwan backup FILE                everything that a node keeps, while it works; `diwan restore` brings it back
  diwan new shop                   the project of a service in Rust; `cargo run` there runs it
  diwan registry services          what is published in the service registry, by whom and to whom
  diwan config list                configurations; `diwan config put` publishes one
  diwan job list                   scheduled jobs; `diwan job add` schedules one
  diwan guard top                  what limits and circuit breakers do now
  diwan trace find --error         calls that failed, in whatever language; `diwan trace show` draws one
  diwan top                        what services do now: calls a second, errors, how long they take
  diwan mq topics                  topics of the message queue; `diwan mq tail TOPIC` prints messages
  diwan tx list --stuck            distributed transactions that wait for somebody
  diwan saga check transfer.json   can this saga lose money, whatever happens?
  diwan call bolt://127.0.0.1:12200 com.x.Hello:1.0 say '[\"Ann\"]'
                                   call any SOFARPC service, Java or Rust, with JSON
  diwan help call                  what each command does, with examples
  source <(diwan completions bash) completion for this shell

Log lines go to standard error; DIWAN_LOG=debug or DIWAN_LOG=diwan_net=trace shows more.";

#[derive(Parser)]
#[command(name = "diwan", version, long_version = LONG_VERSION, about = ABOUT, max_term_width = 100)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a node
    #[command(after_help = server::HELP)]
    Server(server::ServerArguments),
    /// Run the network proxy with a configuration written for MOSN
    #[command(after_help = mesh::HELP)]
    Mesh(mesh::MeshArguments),
    /// Write a backup of a running node, or verify one
    #[command(after_help = backup::BACKUP_HELP)]
    Backup(backup::BackupArguments),
    /// Make a data directory of a backup: a new cluster begins with it
    #[command(after_help = backup::RESTORE_HELP)]
    Restore(backup::RestoreArguments),
    /// Look after a cluster: its members, and how many may fail
    #[command(after_help = cluster::HELP)]
    Cluster(cluster::ClusterArguments),
    /// Show the nodes' clocks, confirm a jump, or repair a future time in the logs
    #[command(after_help = clock::HELP)]
    Clock(clock::ClockArguments),
    /// See who changed what over a node's administration
    #[command(after_help = audit::HELP)]
    Audit(audit::AuditArguments),
    /// Say who may log in at the console, and do what there
    #[command(after_help = user::HELP)]
    User(user::UserArguments),
    /// Check the authentication and encryption of a running node's ports
    #[command(after_help = security::HELP)]
    Security(security::SecurityArguments),
    /// Make certificates to begin with
    #[command(subcommand, after_help = cert::HELP)]
    Cert(cert::Cert),
    /// Look after a Raft group, Diwan's or JRaft's: members, leader, snapshots
    #[command(after_help = raft::HELP)]
    Raft(raft::RaftArguments),
    /// Look after logs that an engine keeps: etcd or PostgreSQL
    #[command(after_help = log::HELP)]
    Log(log::LogArguments),
    /// Watch limits and circuit breakers, give programs their rules, try rules out on recorded calls
    #[command(after_help = guard::HELP)]
    Guard(guard::GuardArguments),
    /// Find the traces that a node keeps, and draw them
    #[command(after_help = trace::HELP)]
    Trace(trace::TraceArguments),
    /// Show what services do: calls a second, errors, how long they take
    #[command(after_help = top::HELP)]
    Top(top::TopArguments),
    /// Put the production code to the test in simulated worlds
    #[command(subcommand)]
    Sim(sim::Sim),
    /// Run bank transfers, kill a service and the node, and verify that no money is lost
    #[command(after_help = DEMO_HELP)]
    Demo(demo::DemoOptions),
    /// Make the project of a service that runs at once
    #[command(after_help = new::HELP)]
    New(new::NewArguments),
    /// Call a method of a SOFARPC service with JSON in and out
    #[command(after_help = call::HELP)]
    Call(call::CallArguments),
    /// Print the completion script of a shell
    Completions {
        /// Which shell
        shell: Shell,
    },
    /// A service of the demonstration
    #[command(subcommand, hide = true)]
    Bank(BankService),
}

#[derive(Subcommand)]
enum BankService {
    /// Keeps balances
    Account(account::AccountOptions),
    /// Takes transfers over HTTP
    Gateway(gateway::GatewayOptions),
}

const DEMO_HELP: &str = "\
The exit code is 0 only if all of these checks pass after a restart from disk:
  - Every balance equals its opening balance plus the transfers in the result file.
  - Each transfer was booked exactly once on each side, and every input line is accounted for.
  - With the built-in file, at least 97% of the valid transfers completed, and transfers were in
    flight when the service and the node were killed.
  - With --tcc, no money is held and no transaction is open.

The built-in file has 10,000 transfers. An unoptimised build runs the first 2,000.

Your own file needs the header id,from,to,amount,currency,memo. The accounts are A0000 to A0999,
each with 100,000.00 CNY. Invalid lines are reported with their line number and the reason.";

fn main() -> ExitCode {
    match run(command_line().get_matches()) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// All commands: those below, and those of a node's roles.
fn command_line() -> clap::Command {
    Arguments::command().subcommands(OPERATORS.iter().map(Operator::command))
}

fn run(matches: ArgMatches) -> Result<ExitCode, Box<dyn std::error::Error>> {
    if let Some((name, arguments)) = matches.subcommand()
        && let Some(operator) = OPERATORS.iter().find(|operator| operator.name == name)
    {
        logging::init("warn", logging::Format::Text)?;
        return operator.run(arguments);
    }
    let command = Arguments::from_arg_matches(&matches)?.command;
    // A node's configuration says how it logs.
    if !matches!(command, Command::Server(_)) {
        logging::init("warn", logging::Format::Text)?;
    }
    match command {
        Command::Demo(options) => {
            let program = std::env::current_exe()?.to_string_lossy().into_owned();
            let log = options.log.iter();
            let log = log.flat_map(|url| ["--log".to_owned(), url.clone()]);
            let invoked_as = std::env::args_os().next().unwrap_or_else(|| "diwan".into());
            let programs = Programs {
                invoked_as: invoked_as.to_string_lossy().into_owned(),
                node: [program.clone(), "server".into()]
                    .into_iter()
                    .chain(log)
                    .collect(),
                mesh: vec![program.clone(), "mesh".into()],
                bank: vec![program, "bank".into()],
            };
            let verdict = demo::run(&options, programs)?;
            return Ok(if verdict == Verdict::Passed {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            });
        }
        Command::Call(arguments) => return call::run(&arguments),
        Command::Server(arguments) => return Ok(server::run(arguments)),
        Command::Mesh(arguments) => return mesh::run(&arguments),
        Command::Sim(command) => return Ok(sim::sim(&command)),
        Command::Backup(arguments) => return backup::backup(&arguments),
        Command::Restore(arguments) => return backup::restore(&arguments),
        Command::Cluster(arguments) => return cluster::run(&arguments),
        Command::Clock(arguments) => return clock::run(&arguments),
        Command::New(arguments) => return new::run(&arguments),
        Command::Cert(command) => return cert::run(&command),
        Command::Security(arguments) => return security::run(&arguments),
        Command::Audit(arguments) => return audit::run(&arguments),
        Command::User(arguments) => return user::run(&arguments),
        Command::Raft(arguments) => return raft::run(arguments),
        Command::Log(arguments) => return log::run(&arguments),
        Command::Guard(arguments) => return guard::run(arguments),
        Command::Trace(arguments) => return trace::run(arguments),
        Command::Top(arguments) => return top::run(&arguments),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut command_line(), "diwan", &mut script);
            print!("{}", String::from_utf8_lossy(&script));
        }
        Command::Bank(BankService::Account(options)) => account::run(&options)?,
        Command::Bank(BankService::Gateway(options)) => gateway::run(&options)?,
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_command_line_is_well_formed() {
        super::command_line().debug_assert();
    }
}
