//! `diwan completions`, `diwan version` and the hidden `diwan command-tree`.

use std::process::ExitCode;

use clap::{Arg, ArgAction, Args};
use clap_complete::Shell;
use serde_json::{Value, json};

use super::{Result, RunCommand, command_line};

#[derive(Args)]
pub(super) struct Completions {
    /// Shell for which to print the script
    shell: Shell,
}

impl RunCommand for Completions {
    const ABOUT: &'static str = "Print a shell completion script";

    fn run(self) -> Result<ExitCode> {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut command_line(), "diwan", &mut script);
        print!("{}", String::from_utf8_lossy(&script));
        Ok(ExitCode::SUCCESS)
    }
}

#[derive(Args)]
pub(super) struct Version {}

impl RunCommand for Version {
    const ABOUT: &'static str = "Print the version of this binary";

    fn run(self) -> Result<ExitCode> {
        println!("diwan {}", crate::LONG_VERSION);
        Ok(ExitCode::SUCCESS)
    }
}

#[derive(Args)]
pub(super) struct CommandTree {}

impl RunCommand for CommandTree {
    const ABOUT: &'static str = "Print all commands and options as JSON, including hidden ones";

    fn run(self) -> Result<ExitCode> {
        let mut root = command_line();
        root.build();
        println!("{}", describe_command(&root));
        Ok(ExitCode::SUCCESS)
    }
}

fn describe_command(command: &clap::Command) -> Value {
    let commands = command
        .get_subcommands()
        .filter(|item| item.get_name() != "help");
    let arguments = command
        .get_arguments()
        .filter(|item| item.get_id() != "help");

    json!({
        "name": command.get_name(),
        "aliases": Vec::from_iter(command.get_all_aliases()),
        "hidden": command.is_hide_set(),
        "about": command.get_about().map(ToString::to_string),
        "after_help": command.get_after_help().map(ToString::to_string),
        "arguments": Vec::from_iter(arguments.map(describe_argument)),
        "commands": Vec::from_iter(commands.map(describe_command)),
    })
}

fn describe_argument(argument: &Arg) -> Value {
    let takes_value = argument.get_action().takes_values();
    let defaults = argument.get_default_values().iter().filter(|_| takes_value);
    let values = argument
        .get_possible_values()
        .into_iter()
        .filter(|_| takes_value);

    json!({
        "syntax": argument.to_string(),
        "long": argument.get_long(),
        "short": argument.get_short(),
        "aliases": argument.get_all_aliases().unwrap_or_default(),
        "position": argument.get_index(),
        "hidden": argument.is_hide_set(),
        "global": argument.is_global_set(),
        "required": argument.is_required_set(),
        "takes_value": takes_value,
        "repeats": matches!(argument.get_action(), ArgAction::Append),
        "defaults": Vec::from_iter(defaults.map(|value| value.to_string_lossy())),
        "values": Vec::from_iter(values.map(|value| value.get_name().to_owned())),
        "help": argument.get_help().map(ToString::to_string),
    })
}
