//! `diwan server`: runs a node.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Args};
use diwan_node::{Overrides, ROLES, ServeError, settings_help};
use diwan_raft::PeerId;

use crate::table::table;

pub(crate) const HELP: &str = "\
Examples:
  diwan server            a cluster of one for this machine, with its data in ./diwan-data
  diwan server --host 10.0.0.1 --data /var/lib/diwan
                          the same for other machines, too: the node is 10.0.0.1:8701, clients' ports are at that address
  diwan server --host 127.0.0.2 --data two --join
                          a second node on this machine; then: diwan cluster add 127.0.0.2:8701
  diwan server --print-config > diwan.toml
                          every key with its default and what it means; --check-config says what counts, and why
  diwan server --data /var/lib/diwan --node 10.0.0.1:8701
                          a cluster of one; more members can be added later
  DIWAN__RAFT__BEGIN_WITH_ALL=true diwan server --host 10.0.0.1 --peers 10.0.0.1:8701,10.0.0.2:8701,10.0.0.3:8701
                          one of three nodes that bootstrap a cluster together; use the same --peers on each
  diwan server --data /var/lib/diwan --node 10.0.0.4:8701 --join
                          then, anywhere: diwan raft add-peer 10.0.0.4:8701 --peers 10.0.0.1:8701
  diwan server --config /etc/diwan.toml

Give all nodes of a cluster the same token: DIWAN__CLUSTER__TOKEN_FILE=/etc/diwan/token (see docs/security.md).

It is a service registry, too, for clients of SOFARegistry on this machine: 127.0.0.1:9600, :9603 and :9615; --no-registry
if it is not to be one (see docs/registry.md); and a coordinator of distributed transactions for Seata's clients at
127.0.0.1:8091, unless --no-tx (see docs/tx.md).

SIGTERM or ctrl-c stops it: it hands leadership on, finishes what has begun, and ends. Health, metrics and administration
are at http://127.0.0.1:8790/ (--admin).

Exit codes: 0 stopped as asked; 1 the node failed, most often its disk; 2 command line or configuration; a data directory
that 3 another process uses, 4 belongs to another node, 5 is of another version, 6 is none or lacks its log; 7 its data
are damaged; 8 an address, file, room or thread is not to be had; 9 the engine that keeps its logs is not to be had, or not fit.";

/// The command line takes precedence over the settings file.
#[derive(Args, Debug, Default)]
pub(crate) struct ServerArguments {
    /// Directory of this node's log and snapshots; made if it is not there; $STATE_DIRECTORY or diwan-data if left out
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// This node's name, and the address at which others reach it: IP:PORT; if left out, that of the directory
    #[arg(long, value_name = "IP:PORT")]
    node: Option<PeerId>,
    /// This machine's address for other nodes and clients: the node is IP:8701, and its clients' ports are there, too, but for those
    /// that need a login first. 127.0.0.2 makes a second node on this machine
    #[arg(long, value_name = "IP")]
    host: Option<IpAddr>,
    /// Give a node that is alone the name of --node or --host, with the data that it has
    #[arg(long)]
    rename: bool,
    /// All members of a cluster that begins, this node among them; without it this node is a cluster of one.
    /// Counts at the first start only: after that the log knows the members
    #[arg(long, value_name = "PEER,..", value_delimiter = ',')]
    peers: Vec<String>,
    /// Begin without members and wait until `diwan cluster add` makes this node one
    #[arg(long, conflicts_with = "peers")]
    join: bool,
    /// Keep the logs in an engine that runs already, instead of on this node's disk:
    /// etcd://HOST:PORT,HOST:PORT/PREFIX or postgres://USER@HOST/DATABASE (see docs/log.md)
    #[arg(long, value_name = "URL", conflicts_with = "join")]
    log: Option<String>,
    #[command(flatten)]
    off: TurnedOff,
    /// Administration over HTTP, on loopback only
    #[arg(long, value_name = "IP:PORT")]
    admin: Option<SocketAddr>,
    /// Health and metrics for other machines: GET /livez, /readyz, /startupz and /metrics, nothing else; such as 0.0.0.0:8791
    #[arg(long, value_name = "IP:PORT")]
    probe: Option<SocketAddr>,
    /// A TOML file with everything else (see docs/server.md)
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Print a configuration file with every key, its default and what it means, and end
    #[arg(long)]
    print_config: bool,
    /// Print each effective setting with its source, and exit; secrets are not shown
    #[arg(long, conflicts_with = "print_config")]
    check_config: bool,
    /// Stop when standard input is closed, as it is when the process that started this one ends
    #[arg(long, hide = true)]
    lifeline: bool,
}

pub(crate) fn run(arguments: ServerArguments) -> ExitCode {
    match start(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(error.exit_code())
        }
    }
}

fn start(arguments: ServerArguments) -> Result<(), ServeError> {
    let overrides = Overrides {
        data: arguments.data,
        node: arguments.node,
        host: arguments.host,
        rename: arguments.rename,
        peers: arguments.peers,
        join: arguments.join,
        log: arguments.log,
        off: arguments.off.0,
        admin: arguments.admin,
        probe: arguments.probe,
        config: arguments.config,
        lifeline: arguments.lifeline,
    };
    if arguments.print_config {
        print!("{}", settings_help::print());
    } else if arguments.check_config {
        let effective = settings_help::check(&overrides).map_err(ServeError::Config)?;
        print!("{}", table(&["KEY", "VALUE", "FROM"], &effective.rows));
        for (key, needed) in &effective.kept_local {
            println!("{key} stays on loopback: it needs {needed}");
        }
    } else {
        diwan_node::run(&overrides, crate::LONG_VERSION)?;
    }
    Ok(())
}

/// The roles that the command line turns off, by name.
#[derive(Debug, Default)]
struct TurnedOff(Vec<&'static str>);

impl clap::FromArgMatches for TurnedOff {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let off = ROLES.iter().filter(|role| matches.get_flag(role.off.0));
        Ok(Self(off.map(|role| role.name).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl clap::Args for TurnedOff {
    fn augment_args(command: clap::Command) -> clap::Command {
        command.args(ROLES.iter().map(|role| {
            let (option, help) = role.off;
            let option = Arg::new(option).long(option);
            option.help(help).action(ArgAction::SetTrue)
        }))
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}
