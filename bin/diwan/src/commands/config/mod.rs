//! `diwan config`: publishes, rolls out and compares configurations.

mod diff;
mod users;

use std::error::Error;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_admin::config::{
    self, ConfigItem, ConfigItemList, PublishRequest, ReleaseAction, ReleaseMetadata, WatcherList,
    WatcherQuery,
};
use diwan_admin::{ListQuery, Revision};
use diwan_config::api::export_format;
use serde_json::json;

use crate::commands::Operate;
use crate::operator::{Api, Cell as _, Node, columns, duration};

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
    fn parse(&self) -> Result<Option<config::Audience>, Box<dyn Error>> {
        Ok(match (self.percent, &*self.ips, &self.label) {
            (Some(percent), _, _) => Some(config::Audience::Percent(percent)),
            (_, [_, ..], _) => Some(config::Audience::Ips(self.ips.clone())),
            (_, _, Some(label)) => {
                let (name, value) = label.split_once('=').ok_or("--label: NAME=VALUE")?;
                let (name, value) = (name.to_owned(), value.to_owned());
                Some(config::Audience::Label { name, value })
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

impl Operate for ConfigArguments {
    const ABOUT: &'static str = "Publish configurations, roll them out, see who has which value";
    const HELP: &'static str = HELP;

    fn run(&self) -> Result<ExitCode, Box<dyn Error>> {
        let api = self.node.api("/config/v1", self.timeout_ms);
        let done = |change: Revision| format!("done, change {}\n", change.revision);
        let below = |name, last| [&path(name)[..], &[last]].concat();
        let act = |name, action, body| api.post(&below(name, action)).json(&body).print(done);
        let author = std::env::var("USER").unwrap_or_default();
        let mut body = ReleaseAction::default();
        match &self.command {
            ConfigCommand::Users(command) => command.run(api),
            ConfigCommand::AccessKey(command) => command.run(api),
            ConfigCommand::Get { name } => {
                let request = api.get(&path(name));
                request.print(|item: ConfigItem| item.into_content().cell())
            }
            ConfigCommand::Put {
                name,
                audience,
                dry_run: true,
                ..
            } => {
                let audience = audience.parse()?.unwrap_or(config::Audience::Percent(100));
                let audience = json!(audience).to_string();
                let request = api.get(&below(name, "watchers"));
                request.query(&WatcherQuery { audience }).print(watchers)
            }
            ConfigCommand::Put {
                name,
                file,
                r#type,
                description,
                expect,
                audience,
                ..
            } => {
                let extension = name.rsplit_once('.').map_or("text", |(_, last)| last);
                let release = PublishRequest {
                    audience: audience.parse()?,
                    content: read(file)?,
                    about: ReleaseMetadata {
                        kind: r#type.as_deref().unwrap_or(extension).to_owned(),
                        description: description.clone(),
                        author,
                        ..ReleaseMetadata::default()
                    },
                    expected_md5: expect.clone(),
                };
                api.put(&path(name)).json(&release).print(done)
            }
            ConfigCommand::Rm { name } => api.delete(&path(name)).print(done),
            ConfigCommand::List { contains } => {
                let query = ListQuery::new(contains, None);
                api.get(&["items"]).query(&query).print(items)
            }
            ConfigCommand::History { name } => api.get(&path(name)).print(history),
            ConfigCommand::Diff(arguments) => return arguments.run(api),
            ConfigCommand::Rollback { name, to } => {
                (body.number, body.author) = (*to, author);
                act(name, "rollback", body)
            }
            ConfigCommand::Rollout {
                name,
                audience,
                all,
                gray,
            } => {
                (body.audience, body.gray) = (audience.parse()?, gray.clone());
                if body.audience.is_some() == *all {
                    return Err("rollout: one of --percent, --ips, --label and --all".into());
                }
                act(name, if *all { "promote" } else { "rollout" }, body)
            }
            ConfigCommand::Halt { name, gray } => {
                body.gray.clone_from(gray);
                act(name, "halt", body)
            }
            ConfigCommand::Watchers { name } => api.get(&below(name, "watchers")).print(watchers),
            ConfigCommand::Import {
                file,
                namespace,
                existing,
            } => import(api, file, namespace, *existing),
            ConfigCommand::Export { file, namespace } => export(api, file, namespace),
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

fn import(api: Api<'_>, file: &Path, into: &str, policy: Existing) -> Result<(), Box<dyn Error>> {
    let in_file = |error: &dyn Error| format!("{}: {error}", file.display());
    let bytes = std::fs::read(file).map_err(|error| in_file(&error))?;
    let entries = export_format::read(&bytes, export_format::BYTES_MAX);
    let entries = entries.map_err(|error| in_file(&error))?;
    let name = |entry: &export_format::Entry| format!("{into}/{}/{}", entry.group, entry.data_id);
    let stored = namespace_items(api, into)?;
    let mut existing: Vec<String> = entries.iter().map(name).collect();
    existing.retain(|name| stored.iter().any(|item| item.name == *name));
    if policy == Existing::Abort && !existing.is_empty() {
        let names = existing.join(", ");
        let message = format!("nothing is published, for these are there: {names}; see --existing");
        return Err(message.into());
    }
    let mut published = 0;
    for entry in entries {
        let name = name(&entry);
        if policy == Existing::Skip && existing.contains(&name) {
            continue;
        }
        let release = PublishRequest {
            content: entry.content,
            about: entry.about,
            ..PublishRequest::default()
        };
        api.put(&path(&name)).json(&release).fetch::<Revision>()?;
        published += 1;
    }
    if api.node.json {
        let report = json!({ "published": published, "existing": existing });
        println!("{report}");
    } else {
        println!("{published} published, {} were there", existing.len());
    }
    Ok(())
}

fn export(api: Api<'_>, file: &Path, namespace: &str) -> Result<(), Box<dyn Error>> {
    let mut items = namespace_items(api, namespace)?;
    items.retain(|item| item.live.is_some());
    for item in &mut items {
        *item = api.get(&path(&item.name)).fetch()?;
    }
    let written = items.len();
    std::fs::write(file, export_format::write(items)?)
        .map_err(|error| format!("{}: {error}", file.display()))?;
    if api.node.json {
        println!("{}", json!({ "written": written }));
    } else {
        println!("{written} written");
    }
    Ok(())
}

fn read(file: &Path) -> Result<String, Box<dyn Error>> {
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

/// Returns the path of `DATA-ID`, `GROUP/DATA-ID` or `NAMESPACE/GROUP/DATA-ID`.
fn path(name: &str) -> [&str; 4] {
    match name.splitn(3, '/').collect::<Vec<_>>()[..] {
        [namespace, group, data_id] => ["items", namespace, group, data_id],
        [group, data_id] => ["items", "public", group, data_id],
        _ => ["items", "public", "DEFAULT_GROUP", name],
    }
}

/// Lists the items of a namespace, without their content.
fn namespace_items(api: Api<'_>, namespace: &str) -> Result<Vec<ConfigItem>, Box<dyn Error>> {
    let query = ListQuery::new(&format!("{namespace}/"), Some(1_000_000));
    let mut list: ConfigItemList = api.get(&["items"]).query(&query).fetch()?;
    // The filter also matches a group or a namespace that ends with this name.
    list.items
        .retain(|item| item.name.starts_with(&query.contains));
    Ok(list.items)
}

fn items(list: ConfigItemList) -> String {
    columns!(for (item, live) in list.items.iter().map(|item| (item, item.live.as_ref()));
        "name" => item.name, "release" => live.map(|it| it.number),
        "type" => live.map(|it| &it.about.kind), "bytes" => live.map(|it| it.bytes),
        "md5" => live.map(|it| &it.md5),
        "for some" => Vec::from_iter(item.grays.keys().cloned()).join(" "))
}

fn history(item: ConfigItem) -> String {
    let now_ms = diwan_clock::unix_ms();
    columns!(for one in item.releases().into_values().rev();
        "release" => one.number, "age" => duration(now_ms.saturating_sub(one.at_ms)),
        "type" => one.about.kind, "bytes" => one.bytes, "md5" => one.md5,
        "author" => one.about.author, "description" => one.about.description)
}

/// Formats the watchers, except those outside the audience of the query.
fn watchers(list: WatcherList) -> String {
    let mut text = columns!(for one in list.watchers.iter().filter(|it| it.gets_it != Some(false));
        "node" => one.node, "client" => one.ip, "application" => one.application,
        "release" => one.release, "has its value" => one.is_current);
    for one in list.silent {
        let (node, error) = (one.node, one.error);
        text += &format!("{node} does not answer, and may have others: {error}\n");
    }
    text
}
