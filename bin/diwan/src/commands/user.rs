//! `diwan user`: who may log in at the console, and what they may do there.

use std::io::BufRead as _;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use hyper::Method;
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};
use serde_json::{Value, json};

use crate::operator::{self, Node, cells, encoded, list};
use crate::table::table;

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

const USERS: &str = "/config/v1/users";
const TIMEOUT: Duration = Duration::from_secs(30);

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

impl Role {
    fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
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

/// None if there is no such user; null if the user has grants only.
fn present_role(node: &Node, name: &str) -> Result<Option<Value>, Box<dyn std::error::Error>> {
    let all = operator::fetch(node, TIMEOUT, Method::GET, USERS, String::new())?;
    let user = list(&all["users"]).iter().find(|user| user["name"] == name);
    Ok(user.map(|user| user["role"].clone()))
}

pub(crate) fn run(arguments: &UserArguments) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let path = |name: &str| format!("{USERS}/{}", encoded(name));
    let (method, path, body) = match &arguments.command {
        UserCommand::Add {
            name,
            role,
            namespaces,
        } => {
            let password = password()?;
            let role = match role {
                Some(role) => role.name().into(),
                None => present_role(&arguments.node, name)?.unwrap_or(Role::Viewer.name().into()),
            };
            let mut user = json!({ "password": password, "role": role });
            match namespaces.as_deref() {
                None => {}
                Some([all]) if all == "*" => user["namespaces"] = json!([]),
                Some(namespaces) => user["namespaces"] = json!(namespaces),
            }
            (Method::PUT, path(name), user.to_string())
        }
        UserCommand::Remove { name } => (Method::DELETE, path(name), String::new()),
        UserCommand::Key { name, may } => {
            let path = format!("/config/v1/message-keys/{}", encoded(name));
            match may.is_empty() {
                true => (Method::DELETE, path, String::new()),
                false => (Method::PUT, path, json!({ "may": may }).to_string()),
            }
        }
        UserCommand::List => (Method::GET, USERS.to_owned(), String::new()),
    };
    operator::ask(&arguments.node, TIMEOUT, method, &path, body, |answer| {
        if !matches!(arguments.command, UserCommand::List) {
            let secret = answer["secret"].as_str().unwrap_or("done");
            return format!("{secret}\n");
        }
        let rows = |what: &str, columns: &[&str]| {
            let rows = list(&answer[what]).iter();
            rows.map(|row| cells(row, columns)).collect::<Vec<_>>()
        };
        let users = list(&answer["users"]).iter().map(|user| {
            let namespaces = list(&user["namespaces"]).iter().filter_map(Value::as_str);
            let mut row = cells(user, &["name", "role"]);
            row.push(namespaces.collect::<Vec<_>>().join(","));
            row
        });
        let mut text = table(&["USER", "ROLE", "LIMITED TO"], &users.collect::<Vec<_>>());
        let keys = rows("message_keys", &["name", "may"]);
        if !keys.is_empty() {
            text += &format!("\n{}", table(&["ACCESS KEY", "MAY"], &keys));
        }
        text
    })?;
    Ok(ExitCode::SUCCESS)
}
