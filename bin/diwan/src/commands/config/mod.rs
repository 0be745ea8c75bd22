//! `diwan config`: configurations, through a node's administration.

mod diff;
pub(super) mod users;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use diwan_config::api::export_format;
use hyper::Method;
use serde_json::{Value, json};

use crate::commands::Operate;
use crate::operator::{self, Node, cell, encoded, list, span};
use crate::table::table;

const HELP: &str = "\
Examples:
  diwan config put limits.yaml ./limits.yaml               publish a file; - reads standard input
  diwan config put limits.yaml ./limits.yaml --percent 10  give it to a tenth of the clients
  diwan config rollout limits.yaml --percent 50            to half of them; --all to everybody
  diwan config halt limits.yaml                            everybody has the old value again
  diwan config watchers limits.yaml                        who has which value
  diwan config history limits.yaml
  diwan config rollback limits.yaml --to 3                 an earlier release again, with all that was said of it
  diwan config diff limits.yaml --from 3                   what has changed since
  diwan config diff --namespaces test public               what is otherwise there
  diwan config users add ann < password                    who may log in, where the node asks for it
  diwan config import nacos.zip                            what Nacos' console has exported

NAME is a data id, GROUP/DATA-ID or NAMESPACE/GROUP/DATA-ID, as `list` prints it; the group is DEFAULT_GROUP if left out. For
Apollo's clients a name is APPLICATION/CLUSTER/NAMESPACE.

Exit codes: 0 done, 1 refused or not answered, 2 command line; of `diff`, 1 if there is a difference.";

#[derive(Args)]
pub(crate) struct ConfigArguments {
    #[command(flatten)]
    node: Node,
    /// Wait for the answer for so long
    #[arg(long, default_value_t = 10_000, global = true)]
    timeout_ms: u64,
    #[command(subcommand)]
    command: ConfigCommand,
}

/// For which clients a release is.
#[derive(Args)]
#[group(multiple = false)]
struct Audience {
    /// So many clients in a hundred
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=100))]
    percent: Option<u8>,
    /// Those at these addresses
    #[arg(long, value_delimiter = ',')]
    ips: Vec<String>,
    /// Those that say this of themselves, such as zone=east
    #[arg(long, value_name = "NAME=VALUE")]
    label: Option<String>,
}

impl Audience {
    fn json(&self) -> Result<Option<Value>, String> {
        Ok(match (&self.percent, &*self.ips, &self.label) {
            (Some(percent), _, _) => Some(json!({ "percent": percent })),
            (_, [_, ..], _) => Some(json!({ "ips": self.ips })),
            (_, _, Some(label)) => {
                let (name, value) = label.split_once('=').ok_or("--label: NAME=VALUE")?;
                Some(json!({ "label": { "name": name, "value": value } }))
            }
            _ => None,
        })
    }
}

#[derive(Subcommand)]
enum ConfigCommand {
    /// Print a value
    Get { name: String },
    /// Publish a value
    Put {
        name: String,
        /// The file with the value; - for standard input
        file: PathBuf,
        /// Its form, such as yaml; the name's ending if left out
        #[arg(long)]
        r#type: Option<String>,
        /// What it is for
        #[arg(long, default_value = "")]
        description: String,
        /// Only if the current value has this MD5
        #[arg(long, value_name = "MD5")]
        expect: Option<String>,
        #[command(flatten)]
        audience: Audience,
        /// Publish nothing: say which clients would get it
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove a value
    Rm { name: String },
    /// List configurations
    List {
        /// Only those whose name contains this
        #[arg(default_value = "")]
        contains: String,
    },
    /// The last releases
    History { name: String },
    /// What differs between two releases of a configuration, two namespaces, or two files
    Diff(diff::DiffArguments),
    /// An earlier release again
    Rollback {
        name: String,
        /// Its number; the one before the current one if left out
        #[arg(long)]
        to: Option<u64>,
    },
    /// Give a release that some clients have to others, or to all
    Rollout {
        name: String,
        #[command(flatten)]
        audience: Audience,
        /// To everybody
        #[arg(long)]
        all: bool,
        /// Which release, if it was made by Nacos' tools: `beta` or `tag_TAG`
        #[arg(long)]
        gray: Option<String>,
    },
    /// Take a release back from those who have it
    Halt {
        name: String,
        /// Which release, if it was made by Nacos' tools: `beta` or `tag_TAG`
        #[arg(long)]
        gray: Option<String>,
    },
    /// Who has which value
    Watchers { name: String },
    /// Who may log in where `config.login` is on, and what they may do
    #[command(subcommand)]
    Users(users::UserCommand),
    /// Keys with which applications of Apollo's sign their requests
    #[command(subcommand)]
    AccessKey(users::KeyCommand),
    /// Publish what Nacos' console has exported
    Import {
        /// The zip file
        file: PathBuf,
        /// Into this namespace
        #[arg(long, default_value = "public")]
        namespace: String,
        /// What happens to configurations that are there already
        #[arg(long, value_enum, default_value_t = Existing::Abort)]
        existing: Existing,
    },
    /// Write all configurations of a namespace as Nacos' console does
    Export {
        /// The zip file
        file: PathBuf,
        /// Of this namespace
        #[arg(long, default_value = "public")]
        namespace: String,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Existing {
    /// Nothing is published if there is one
    Abort,
    /// They stay as they are
    Skip,
    /// They get the file's values
    Overwrite,
}

type Error = Box<dyn std::error::Error>;

impl Operate for ConfigArguments {
    const ABOUT: &'static str = "Publish configurations, roll them out, see who has which value";
    const HELP: &'static str = HELP;

    fn run(&self) -> Result<ExitCode, Box<dyn std::error::Error>> {
        run(self)
    }
}

fn run(arguments: &ConfigArguments) -> Result<ExitCode, Error> {
    let timeout = Duration::from_millis(arguments.timeout_ms);
    let ask = |method, path: &str, body: Option<Value>, text: &dyn Fn(&Value) -> String| {
        let path = format!("/config/v1/{path}");
        let body = body.map_or_else(String::new, |body| body.to_string());
        operator::ask(&arguments.node, timeout, method, &path, body, text)
    };
    let fetch = |method, path: &str, body: Option<Value>| {
        let path = format!("/config/v1/{path}");
        let body = body.map_or_else(String::new, |body| body.to_string());
        operator::fetch(&arguments.node, timeout, method, &path, body)
    };
    let done = |answer: &Value| format!("done, change {}\n", cell(&answer["revision"]));
    let author = std::env::var("USER").unwrap_or_default();
    match &arguments.command {
        ConfigCommand::Users(command) => {
            let (method, path, body) = command.request()?;
            ask(method, &path, body, &|answer| command.text(answer))?;
        }
        ConfigCommand::AccessKey(command) => {
            let (method, path, body) = command.request();
            ask(method, &path, body, &users::KeyCommand::text)?;
        }
        ConfigCommand::Get { name } => {
            ask(Method::GET, &path(name), None, &|answer| {
                cell(&answer["live"]["content"])
            })?;
        }
        ConfigCommand::Put {
            name,
            file,
            r#type,
            description,
            expect,
            audience,
            dry_run,
        } => {
            let audience = audience.json()?;
            if *dry_run {
                let audience = audience
                    .unwrap_or_else(|| json!({ "percent": 100 }))
                    .to_string();
                let path = format!("{}/watchers?audience={}", path(name), encoded(&audience));
                ask(Method::GET, &path, None, &|answer| watchers(answer, true))?;
                return Ok(ExitCode::SUCCESS);
            }
            let ending = name.rsplit_once('.').map_or("text", |(_, ending)| ending);
            let value = json!({
                "content": read(file)?,
                "type": r#type.as_deref().unwrap_or(ending),
                "description": description,
                "author": author,
                "expected_md5": expect,
                "audience": audience,
            });
            ask(Method::PUT, &path(name), Some(value), &done)?;
        }
        ConfigCommand::Rm { name } => drop(ask(Method::DELETE, &path(name), None, &done)?),
        ConfigCommand::List { contains } => {
            let path = format!("items?contains={}", encoded(contains));
            ask(Method::GET, &path, None, &items)?;
        }
        ConfigCommand::History { name } => {
            ask(Method::GET, &path(name), None, &|answer| {
                let now = diwan_clock::unix_ms();
                let columns = ["type", "bytes", "md5", "author", "description"];
                let rows = releases(answer).into_iter().rev().map(|(number, one)| {
                    let age = now.saturating_sub(one["at_ms"].as_u64().unwrap_or(now));
                    let head = [number.to_string(), span(&age.into())];
                    let rest = columns.map(|column| cell(about(one, column)));
                    head.into_iter().chain(rest).collect()
                });
                let heading = [&["release", "age"], &columns[..]].concat();
                table(&heading, &rows.collect::<Vec<_>>())
            })?;
        }
        ConfigCommand::Diff(wanted) => return wanted.run(&arguments.node, timeout),
        ConfigCommand::Rollback { name, to } => {
            let details = json!({ "number": to, "author": author });
            ask(
                Method::POST,
                &format!("{}/rollback", path(name)),
                Some(details),
                &done,
            )?;
        }
        ConfigCommand::Rollout {
            name,
            audience,
            all,
            gray,
        } => {
            let (action, details) = match (audience.json()?, all) {
                (None, true) => ("promote", json!({ "gray": gray })),
                (Some(audience), false) => {
                    ("rollout", json!({ "audience": audience, "gray": gray }))
                }
                _ => return Err("rollout: one of --percent, --ips, --label and --all".into()),
            };
            ask(
                Method::POST,
                &format!("{}/{action}", path(name)),
                Some(details),
                &done,
            )?;
        }
        ConfigCommand::Halt { name, gray } => {
            ask(
                Method::POST,
                &format!("{}/halt", path(name)),
                Some(json!({ "gray": gray })),
                &done,
            )?;
        }
        ConfigCommand::Watchers { name } => {
            let path = format!("{}/watchers", path(name));
            ask(Method::GET, &path, None, &|answer| watchers(answer, false))?;
        }
        ConfigCommand::Import {
            file,
            namespace,
            existing,
        } => {
            let bytes =
                std::fs::read(file).map_err(|error| format!("{}: {error}", file.display()))?;
            let entries = export_format::read(&bytes, export_format::BYTES_MAX)
                .map_err(|why| format!("{}: {why}", file.display()))?;
            let items = fetch(Method::GET, &listing(namespace), None)?;
            let stored: Vec<String> = list(&items["items"])
                .iter()
                .map(|item| cell(&item["name"]))
                .collect();
            let names = entries
                .iter()
                .map(|entry| format!("{namespace}/{}/{}", entry.group, entry.data_id));
            let known: Vec<String> = names.filter(|name| stored.contains(name)).collect();
            if *existing == Existing::Abort && !known.is_empty() {
                return Err(format!(
                    "nothing is published, for these are there: {}; see --existing",
                    known.join(", ")
                )
                .into());
            }
            let mut published = 0;
            for entry in entries {
                let name = format!("{namespace}/{}/{}", entry.group, entry.data_id);
                if *existing == Existing::Skip && known.contains(&name) {
                    continue;
                }
                fetch(Method::PUT, &path(&name), Some(entry.value))?;
                published += 1;
            }
            match arguments.node.json {
                true => println!("{}", json!({ "published": published, "existing": known })),
                false => println!("{published} published, {} were there", known.len()),
            }
        }
        ConfigCommand::Export { file, namespace } => {
            let items = fetch(Method::GET, &listing(namespace), None)?;
            let mut whole = Vec::new();
            for item in list(&items["items"])
                .iter()
                .filter(|item| !item["live"].is_null())
            {
                whole.push(fetch(Method::GET, &path(&cell(&item["name"])), None)?);
            }
            let archive = export_format::write(&whole).map_err(|error| error.to_string())?;
            std::fs::write(file, archive)
                .map_err(|error| format!("{}: {error}", file.display()))?;
            match arguments.node.json {
                true => println!("{}", json!({ "written": whole.len() })),
                false => println!("{} written", whole.len()),
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn read(file: &Path) -> Result<String, Error> {
    let mut bytes = Vec::new();
    match file.to_str() {
        Some("-") => drop(std::io::stdin().read_to_end(&mut bytes)?),
        _ => bytes = std::fs::read(file).map_err(|error| format!("{}: {error}", file.display()))?,
    }
    let text = String::from_utf8(bytes);
    let text = text.map_err(|error| {
        format!(
            "{}: not UTF-8 from byte {} on",
            file.display(),
            error.utf8_error().valid_up_to()
        )
    });
    Ok(text?)
}

fn path(name: &str) -> String {
    let parts: Vec<&str> = name.splitn(3, '/').collect();
    let (namespace, group, data_id) = match parts[..] {
        [namespace, group, data_id] => (namespace, group, data_id),
        [group, data_id] => ("public", group, data_id),
        _ => ("public", "DEFAULT_GROUP", name),
    };
    format!(
        "items/{}/{}/{}",
        encoded(namespace),
        encoded(group),
        encoded(data_id)
    )
}

/// Everything in a namespace.
fn listing(namespace: &str) -> String {
    format!(
        "items?limit=1000000&contains={}",
        encoded(&format!("{namespace}/"))
    )
}

/// All releases of an item, by number.
fn releases(item: &Value) -> BTreeMap<u64, &Value> {
    let grays = item["grays"].as_object().into_iter().flatten();
    let grays = grays.map(|(_, gray)| &gray["release"]);
    let all = list(&item["earlier"])
        .iter()
        .chain([&item["live"]])
        .chain(grays);
    all.filter_map(|one| Some((one["number"].as_u64()?, one)))
        .collect()
}

/// What is said of a release stands beside its content.
fn about<'a>(release: &'a Value, column: &str) -> &'a Value {
    match &release[column] {
        Value::Null => &release["about"][column],
        value => value,
    }
}

fn items(answer: &Value) -> String {
    let rows = list(&answer["items"]).iter().map(|item| {
        let live = &item["live"];
        let grays = item["grays"].as_object().into_iter().flatten();
        let grays: Vec<&str> = grays.map(|(name, _)| name.as_str()).collect();
        vec![
            cell(&item["name"]),
            cell(&live["number"]),
            cell(about(live, "type")),
            cell(&live["bytes"]),
            cell(&live["md5"]),
            grays.join(" "),
        ]
    });
    table(
        &["name", "release", "type", "bytes", "md5", "for some"],
        &rows.collect::<Vec<_>>(),
    )
}

fn watchers(answer: &Value, only_those_who_get_it: bool) -> String {
    let watchers = list(&answer["watchers"]).iter();
    let rows = watchers
        .filter(|one| !only_those_who_get_it || one["gets_it"] == true)
        .map(|one| {
            ["node", "ip", "application", "release", "is_current"]
                .map(|column| cell(&one[column]))
                .to_vec()
        });
    let heading = ["node", "client", "application", "release", "has its value"];
    let mut text = table(&heading, &rows.collect::<Vec<_>>());
    for one in list(&answer["silent"]) {
        let (node, why) = (cell(&one["node"]), cell(&one["error"]));
        let _ = writeln!(text, "{node} does not answer, and may have others: {why}");
    }
    text
}
