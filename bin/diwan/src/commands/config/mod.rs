//! `diwan config`: publishes, rolls out and compares configurations.

mod diff;
mod namespaces;
mod proposals;
mod secrets;
mod transfer;
mod users;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use diwan_app_admin_client::config::{action_path, item_path as path, qualify_name};
use diwan_core_terminal::time::format_age;
use diwan_core_terminal::{TableCell as _, columns, read_exact_text};
use diwan_wire_admin::config::{
    self, ConfigItem, ConfigItemList, ListenedList, ListenerQuery, PublishRequest, PublishResponse,
    ReleaseAction, WatcherList, WatcherQuery,
};
use diwan_wire_admin::proposals::ProposeQuery;
use diwan_wire_admin::{ListQuery, Revision};
use serde_json::json;

use super::{Result, RunCommand};
use crate::api::{Api, Request};
use crate::options::{Filter, Node, with_default, with_help};

#[derive(Args)]
pub(super) struct Config {
    #[command(flatten)]
    node: Node,
    /// Propose the change for another user's approval, instead of making it
    #[arg(long, global = true)]
    propose: bool,
    /// With --propose, the reason that the reviewers see
    #[arg(long, global = true, value_name = "TEXT")]
    reason: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List configurations
    #[command(mut_arg("limit", with_default("1000")))]
    List {
        /// Released spelling of --filter
        #[arg(hide = true, conflicts_with = "filter")]
        text: Option<String>,
        /// List only this namespace
        #[arg(long)]
        namespace: Option<String>,
        #[command(flatten)]
        filter: Filter,
    },
    /// Print the content of a configuration
    Get(Name),
    /// Publish a configuration, to all clients or as a gray release
    #[command(alias = "publish")]
    Put(Put),
    /// Delete a configuration; its history is kept
    #[command(aliases = ["rm", "remove"])]
    Delete(Name),
    /// List the recent releases of a configuration
    History(Name),
    /// Compare two releases, two namespaces or two files
    Diff(diff::Diff),
    /// Publish an earlier release again
    Rollback {
        #[command(flatten)]
        name: Name,
        /// Release number, as `history` lists it; the default is the previous release
        #[arg(long, value_name = "RELEASE")]
        to: Option<u64>,
    },
    /// Widen a gray release, or promote it to all clients
    Rollout {
        #[command(flatten)]
        gray: Gray,
        #[command(flatten)]
        audience: Audience,
        /// Publish the gray release to all clients
        #[arg(long)]
        all: bool,
    },
    /// Stop a gray release; its clients return to the current release
    Halt(Gray),
    /// List the clients that listen to a configuration, with the release that each one has
    #[command(alias = "watchers")]
    #[command(mut_arg(
        "filter",
        with_help("List only clients whose IP or application contains this")
    ))]
    Listeners {
        #[command(flatten)]
        name: Name,
        #[command(flatten)]
        filter: Filter,
    },
    /// List the configurations to which the clients at an IP address listen
    Watched {
        /// IP address of the clients
        ip: String,
    },
    /// Copy configurations to another namespace
    Clone(namespaces::CloneArguments),
    /// Manage namespaces
    #[command(subcommand)]
    Namespace(namespaces::NamespaceCommand),
    /// Review the changes that wait for an approval
    #[command(subcommand)]
    Proposal(proposals::ProposalCommand),
    /// Manage the secrets that replace ${secret:NAME} in configurations
    #[command(subcommand)]
    Secret(secrets::SecretCommand),
    /// Import a zip file exported from Nacos, a directory of files, or an SQL dump of Nacos
    #[cfg(feature = "migrate")]
    Import(transfer::Import),
    /// Write the configurations of a namespace to a zip file that Nacos can import
    Export(transfer::Archive),
    /// Manage the users and permissions that apply when `config.login` is on
    #[command(subcommand, alias = "users")]
    User(users::UserCommand),
    /// Manage the access keys of Apollo applications
    #[command(subcommand, aliases = ["access-key", "keys"])]
    Key(users::KeyCommand),
}

#[derive(Args)]
struct Name {
    /// DATA-ID, GROUP/DATA-ID or NAMESPACE/GROUP/DATA-ID; the default group is DEFAULT_GROUP
    name: String,
    /// Namespace, if NAME has none; the default is public
    #[arg(long)]
    namespace: Option<String>,
}

#[derive(Args)]
struct Gray {
    #[command(flatten)]
    name: Name,
    /// Gray release that was made through the Nacos API: `beta` or `tag_TAG`
    #[arg(long)]
    gray: Option<String>,
}

#[derive(Args)]
struct Put {
    #[command(flatten)]
    name: Name,
    /// File with the content; `-` is standard input
    file: PathBuf,
    /// Format of the content, such as yaml; the default is the extension of the data ID, or the current format
    #[arg(long)]
    r#type: Option<String>,
    /// Description of this release; the default is the current one
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Comma-separated tags; the default is the current ones
    #[arg(long, value_name = "TAG,..")]
    tags: Option<String>,
    /// Application that owns the configuration; the default is the current one
    #[arg(long, value_name = "NAME")]
    application: Option<String>,
    /// Publish only if the current content has this MD5
    #[arg(long, value_name = "MD5")]
    expect: Option<String>,
    #[command(flatten)]
    audience: Audience,
    /// List the clients that would receive the release, without publishing it
    #[arg(long)]
    dry_run: bool,
}

/// The clients of a gray release.
#[derive(Args)]
#[group(multiple = false)]
struct Audience {
    /// Make a gray release for this percentage of the clients
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=100))]
    percent: Option<u8>,
    /// Make a gray release for the clients at these IP addresses
    #[arg(long, value_name = "IP,..", value_delimiter = ',')]
    ips: Vec<String>,
    /// Make a gray release for the clients with this label, such as zone=east
    #[arg(long, value_name = "NAME=VALUE")]
    label: Option<String>,
}

impl Audience {
    fn parse(&self) -> Result<Option<config::Audience>> {
        Ok(match (self.percent, &*self.ips, &self.label) {
            (Some(percent), _, _) => Some(config::Audience::Percent(percent)),
            (_, [_, ..], _) => Some(config::Audience::Ips(self.ips.clone())),
            (_, _, Some(label)) => {
                let (name, value) = label.split_once('=').ok_or("--label must be NAME=VALUE")?;
                let name = name.to_owned();
                let value = value.to_owned();
                Some(config::Audience::Label { name, value })
            }
            _ => None,
        })
    }
}

impl Name {
    fn qualified_name(&self) -> Result<String> {
        Ok(qualify_name(&self.name, self.namespace.as_deref())?)
    }
}

impl Command {
    fn can_be_proposed(&self) -> bool {
        #[cfg(feature = "migrate")]
        if matches!(self, Self::Import(_)) {
            return true;
        }
        matches!(
            self,
            Self::Put(_)
                | Self::Delete(_)
                | Self::Rollback { .. }
                | Self::Rollout { .. }
                | Self::Halt(_)
                | Self::Clone(_)
        )
    }
}

/// Returns the current content of the configuration `name`, which may lack its group and namespace.
pub(super) fn fetch_content(node: &Node, name: &str) -> Result<String> {
    let name = qualify_name(name, None)?;
    let item: ConfigItem = node.api("/config/v1").get(&path(&name)).fetch()?;
    Ok(item.into_content().unwrap_or_default())
}

impl RunCommand for Config {
    const ABOUT: &'static str =
        "Publish configurations, roll them out gradually, and roll them back";

    fn run(self) -> Result<ExitCode> {
        let api = self.node.api("/config/v1");
        if self.reason.is_some() && !self.propose {
            return Err("--reason needs --propose".into());
        }
        let propose = &ProposeQuery {
            propose: self.propose,
            reason: self.reason.unwrap_or_default(),
        };
        if self.propose && !self.command.can_be_proposed() {
            let message =
                "--propose applies to put, delete, rollback, rollout, halt, clone and import";
            return Err(message.into());
        }

        // Posts `action` for a configuration, and reports the change with `verb`.
        let run_action = |name: &Name, action, body: ReleaseAction, verb: &str| {
            let name = name.qualified_name()?;
            let request = api
                .post(&action_path(&name, action))
                .json(&body)
                .query(propose);
            request.print(|change| describe_change(api, propose, verb, &name, change))
        };
        let gray_action = |gray: &Gray| ReleaseAction {
            gray: gray.gray.clone(),
            ..Default::default()
        };

        match self.command {
            Command::List {
                text,
                namespace,
                mut filter,
            } => {
                filter.filter = text.or(filter.filter);
                list_request(api, namespace.as_deref(), &filter).print(format_items)
            }
            Command::Get(name) => api
                .get(&path(&name.qualified_name()?))
                .print(|item: ConfigItem| item.into_content().cell()),
            Command::Put(put) => put.run(api, propose),
            Command::Delete(name) => {
                let name = name.qualified_name()?;
                api.delete(&path(&name))
                    .query(propose)
                    .print(|change| describe_change(api, propose, "Deleted", &name, change))
            }
            Command::History(name) => api
                .get(&path(&name.qualified_name()?))
                .print(format_history),
            Command::Diff(arguments) => return arguments.run(api),
            Command::Rollback { name, to } => {
                let body = ReleaseAction {
                    number: to,
                    author: current_author(),
                    ..Default::default()
                };
                run_action(&name, "rollback", body, "Rolled back")
            }
            Command::Rollout {
                gray,
                audience,
                all,
            } => {
                let body = ReleaseAction {
                    audience: audience.parse()?,
                    ..gray_action(&gray)
                };
                if body.audience.is_some() == all {
                    return Err("give exactly one of --percent, --ips, --label and --all".into());
                } else if all {
                    run_action(&gray.name, "promote", body, "Promoted the gray release of")
                } else {
                    run_action(&gray.name, "rollout", body, "Changed the audience of")
                }
            }
            Command::Halt(gray) => run_action(
                &gray.name,
                "halt",
                gray_action(&gray),
                "Stopped the gray release of",
            ),
            Command::Listeners { name, filter } => api
                .get(&action_path(&name.qualified_name()?, "watchers"))
                .query(&filter.query())
                .print(format_listeners),
            Command::Watched { ip } => api
                .get(&["listeners"])
                .query(&ListenerQuery { ip })
                .print(format_watched_items),
            Command::Clone(arguments) => arguments.run(api, propose),
            Command::Proposal(command) => command.run(api),
            Command::Secret(command) => command.run(api),
            Command::Namespace(command) => command.run(api),
            #[cfg(feature = "migrate")]
            Command::Import(import) => import.run(api.node, propose),
            Command::Export(archive) => archive.export(api),
            Command::User(command) => command.run(api),
            Command::Key(command) => command.run(api),
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

impl Put {
    /// Publishes the file, as a gray release if an audience is given. A dry run only lists the
    /// clients that would receive it.
    fn run(self, api: Api<'_>, propose: &ProposeQuery) -> Result {
        let name = self.name.qualified_name()?;
        let audience = self.audience.parse()?;
        if self.dry_run {
            let audience = json!(audience.unwrap_or(config::Audience::Percent(100))).to_string();
            let request = api.get(&action_path(&name, "watchers"));
            return request
                .query(&WatcherQuery { audience })
                .print(format_listeners);
        }

        let [_, namespace, ..] = path(&name);
        let verb = if audience.is_some() {
            "Published a gray release of"
        } else {
            "Published"
        };
        let release = PublishRequest {
            audience,
            // Clients must receive the bytes of the file, even a byte order mark.
            content: read_exact_text(&self.file)?,
            kind: Some(self.r#type.map_or_else(|| default_format(api, &name), Ok)?),
            tags: self.tags,
            description: self.description,
            application: self.application,
            encrypted_data_key: None,
            author: current_author(),
            expected_md5: self.expect,
        };

        if release.content.trim().is_empty() {
            eprintln!("note: {} is empty", self.file.display());
        }

        // A new namespace may be a typing error, so the user gets a note about it below.
        let first_item = api
            .get(&["items"])
            .query(&ListQuery::new(&format!("{namespace}/"), Some(1)));
        let is_new_namespace =
            namespace != "public" && first_item.fetch::<ConfigItemList>()?.items.is_empty();

        let response = api
            .put(&path(&name))
            .query(propose)
            .json(&release)
            .print_and_return(|&PublishResponse { revision, .. }| {
                describe_change(api, propose, verb, &name, Revision { revision })
            })
            .map_err(|error| format!("publishing {}: {error}", self.file.display()))?;

        if let Some(problem) = response.warning {
            eprintln!(
                "warning: applications may fail to load {name}: line {}, column {}: {}",
                problem.line,
                problem.column,
                diwan_core_terminal::replace_control_chars(&problem.message)
            );
        }
        if is_new_namespace && !propose.propose {
            eprintln!("note: this is the first configuration in namespace {namespace}");
        }
        Ok(())
    }
}

/// Returns the format that a data ID's extension names, or else the configuration's current one.
fn default_format(api: Api<'_>, name: &str) -> Result<String> {
    const FORMATS: [&str; 7] = ["html", "json", "properties", "toml", "xml", "yaml", "yml"];

    let [.., data_id] = path(name);
    let extension = data_id
        .rsplit_once('.')
        .map_or("text", |(_, last)| last)
        .to_ascii_lowercase();
    if FORMATS.contains(&&*extension) {
        return Ok(extension);
    }

    let item = api.get(&path(name)).fetch_if_exists::<ConfigItem>()?;
    let current = item.and_then(|item| Some(item.live?.about.kind));
    Ok(current.filter(|kind| !kind.is_empty()).unwrap_or(extension))
}

fn current_author() -> String {
    let name = std::env::var("USER").or_else(|_| std::env::var("LOGNAME"));
    name.unwrap_or_else(|_| diwan_core_platform::user_name(rustix::process::getuid().as_raw()))
}

/// Describes a change with the number of the release that it created, or a proposal with its ID.
fn describe_change(
    api: Api<'_>,
    &ProposeQuery { propose, .. }: &ProposeQuery,
    verb: &str,
    name: &str,
    Revision { revision }: Revision,
) -> String {
    if propose {
        return format!(
            "Proposed a change of {name}. Another user can review it with \
             `diwan config proposal show {revision}`.\n"
        );
    }

    // The change has succeeded, so a failed lookup only shortens the message.
    let item: ConfigItem = api.get(&path(name)).fetch().unwrap_or_default();
    match item
        .releases()
        .values()
        .find(|release| release.revision == revision)
    {
        Some(release) => format!("{verb} {name}: release {}.\n", release.number),
        None => format!("{verb} {name}.\n"),
    }
}

fn list_request<'a>(api: Api<'a>, namespace: Option<&str>, filter: &Filter) -> Request<'a> {
    let Some(prefix) = namespace.map(|namespace| format!("{namespace}/")) else {
        return api.get(&["items"]).query(&filter.query());
    };
    let query = ListQuery::new(filter.filter.as_ref().unwrap_or(&prefix), Some(usize::MAX));
    api.get(&["items"])
        .query(&query)
        .select("items", filter.limit, move |item| {
            item["name"]
                .as_str()
                .is_some_and(|name| name.starts_with(&prefix))
        })
}

/// Lists all items of a namespace, without their content.
fn namespace_items(api: Api<'_>, namespace: &str) -> Result<Vec<ConfigItem>> {
    let no_filter = Filter {
        filter: None,
        limit: None,
    };
    Ok(list_request(api, Some(namespace), &no_filter)
        .fetch::<ConfigItemList>()?
        .items)
}

fn format_items(list: ConfigItemList) -> String {
    columns!(for (item, live) in list.items.iter().map(|item| (item, item.live.as_ref()));
        "NAME" => item.name, "RELEASE" => live.map(|release| release.number),
        "TYPE" => live.map(|release| &release.about.kind), "BYTES" => live.map(|release| release.bytes),
        "MD5" => live.map(|release| &release.md5),
        "GRAY" => Vec::from_iter(item.grays.keys().cloned()).join(" "))
}

fn format_history(item: ConfigItem) -> String {
    let now_ms = diwan_core_clock::unix_ms();
    columns!(for release in item.releases().into_values().rev();
        "RELEASE" => release.number, "AGE" => format_age(now_ms.saturating_sub(release.at_ms)),
        "TYPE" => release.about.kind, "BYTES" => release.bytes, "MD5" => release.md5,
        "AUTHOR" => release.about.author, "DESCRIPTION" => release.about.description)
}

fn format_watched_items(list: ListenedList) -> String {
    columns!(for item in list.items;
        "NAME" => item.name, "RELEASE" => item.release, "UP TO DATE" => item.is_current)
}

/// Formats the listeners, except those outside the audience of the query.
fn format_listeners(list: WatcherList) -> String {
    let mut text = columns!(for entry in list.watchers.iter().filter(|watcher| watcher.gets_it != Some(false));
        "NODE" => entry.node, "CLIENT" => entry.ip, "APPLICATION" => entry.application,
        "RELEASE" => entry.release, "UP TO DATE" => entry.is_current);
    if list
        .watchers
        .iter()
        .any(|watcher| watcher.application == "unknown")
    {
        text += "A Java client reports its application only if it runs with -Dproject.name=NAME.\n";
    }
    for entry in list.silent {
        let node = entry.node;
        let error = entry.error;
        text += &format!("{node} did not respond, so its clients are not listed: {error}\n");
    }
    text
}
