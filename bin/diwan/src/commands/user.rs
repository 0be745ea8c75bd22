//! `diwan user`: manages the users of the console and the access keys of the queue.

use std::error::Error;
use std::io::BufRead as _;
use std::process::ExitCode;

use clap::{Args, Subcommand, ValueEnum};
use diwan_admin::users::{NewSecret, PutMessageKey, PutUser, UserList, UserRole};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

use crate::operator::{Node, columns};

pub(crate) const HELP: &str = "\
Examples:
  diwan user add ann --role admin < password     the first one is made on the machine itself: there is no default password
  diwan user add bob --role viewer < password    sees everything that is no secret; an operator changes it, too
  diwan user add cat --namespace dev < password  a viewer who reads only the namespace dev
  diwan user list
  diwan user remove bob                          is out at once
  diwan user key shop 'send:orders-*' group:billing
                                                 prints the secret with which RocketMQ's clients sign as `shop`, where `mq.login` is on

The console takes users of other machines at `console.listen`. Where configurations ask for a login, the same users count there, and may have less:
`diwan config users grant`.

Exit codes: 0 done, 1 not done, 2 command line.";

#[derive(Args)]
pub(crate) struct UserArguments {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Subcommand)]
enum UserCommand {
    /// Let somebody log in, or give a user another password and role; the password is read from standard input
    Add {
        /// Up to 64 bytes, without spaces
        name: String,
        /// What this user may do; without it a new user is a viewer, and another keeps the role
        #[arg(long, value_enum)]
        role: Option<Role>,
        /// Limit a viewer to the configurations and services of these namespaces; `*` removes the limit
        #[arg(long = "namespace", value_name = "NAME,..", value_delimiter = ',')]
        namespaces: Option<Vec<String>>,
    },
    /// List who can log in
    List,
    /// Take a user away
    Remove {
        /// Who
        name: String,
    },
    /// Give a program that sends or reads messages a new access key, and print its secret; without rights its key is taken away
    Key {
        /// The key's name, which clients call the access key
        name: String,
        /// `admin`, or `send:TOPIC`, `consume:TOPIC` and `group:GROUP`; a name may end with a star
        may: Vec<String>,
    },
}

#[derive(Clone, Copy, ValueEnum)]
enum Role {
    Viewer,
    Operator,
    Admin,
}

/// The password on standard input. A terminal is asked for one line, and does not show it.
pub(crate) fn password() -> std::io::Result<String> {
    let input = std::io::stdin();
    let text = match tcgetattr(&input) {
        Err(_) => std::io::read_to_string(input)?,
        Ok(usual) => {
            let mut hidden = usual.clone();
            // Ctrl-c ends the line, not the program, which would leave the terminal without its echo.
            let interrupt = usual.special_codes[SpecialCodeIndex::VINTR];
            hidden.special_codes[SpecialCodeIndex::VEOL] = interrupt;
            hidden
                .local_modes
                .remove(LocalModes::ECHO | LocalModes::ISIG);
            hidden.local_modes.insert(LocalModes::ECHONL);
            tcsetattr(&input, OptionalActions::Now, &hidden)?;
            eprint!("password: ");
            let line = input.lock().fill_buf().map(<[u8]>::to_vec);
            tcsetattr(&input, OptionalActions::Now, &usual)?;
            let text = String::from_utf8(line?).map_err(std::io::Error::other)?;
            if text.ends_with(char::from(interrupt)) {
                return Err(std::io::Error::other("interrupted"));
            }
            text
        }
    };
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

pub(crate) fn run(arguments: &UserArguments) -> Result<ExitCode, Box<dyn Error>> {
    let api = arguments.node.api("/config/v1", 30_000);
    match &arguments.command {
        UserCommand::Add {
            name,
            role,
            namespaces,
        } => {
            let password = Some(password()?);
            let role = match role {
                Some(Role::Viewer) => Some(UserRole::Viewer),
                Some(Role::Operator) => Some(UserRole::Operator),
                Some(Role::Admin) => Some(UserRole::Admin),
                None => {
                    let all = api.get(&["users"]).fetch::<UserList>()?.users;
                    let existing = all.iter().find(|user| user.name == *name);
                    existing.map_or(Some(UserRole::Viewer), |user| user.role)
                }
            };
            let namespaces = match namespaces.as_deref() {
                Some([all]) if all == "*" => Some(Vec::new()),
                _ => namespaces.clone(),
            };
            let user = PutUser {
                password,
                admin: false,
                role,
                namespaces,
            };
            api.put(&["users", name]).json(&user).confirm("done")
        }
        UserCommand::Remove { name } => api.delete(&["users", name]).confirm("done"),
        UserCommand::Key { name, may } if may.is_empty() => {
            api.delete(&["message-keys", name]).confirm("done")
        }
        UserCommand::Key { name, may } => api
            .put(&["message-keys", name])
            .json(&PutMessageKey { may: may.clone() })
            .print(|key: NewSecret| key.secret + "\n"),
        UserCommand::List => api.get(&["users"]).print(users),
    }?;
    Ok(ExitCode::SUCCESS)
}

fn users(list: UserList) -> String {
    let mut text = columns!(for user in list.users;
        "USER" => user.name, "ROLE" => user.role.map(UserRole::name),
        "LIMITED TO" => user.namespaces.join(","));
    if !list.message_keys.is_empty() {
        text.push('\n');
        text += &columns!(for key in list.message_keys; "ACCESS KEY" => key.name, "MAY" => key.may);
    }
    text
}
