//! `diwan config diff`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgGroup, Args};
use diwan_core_terminal::{TableCell as _, line_diff, print_text, read_text};
use diwan_wire_admin::config::ConfigItem;
use serde::Serialize;
use serde_json::json;

use super::{namespace_items, path, qualify_name};
use crate::Result;
use crate::api::Api;

#[derive(Args)]
#[group(skip)]
#[command(group(ArgGroup::new("of").required(true).args(["name", "namespaces", "files"])))]
pub(super) struct Diff {
    /// Configuration whose releases are compared
    #[arg(requires = "from")]
    name: Option<String>,
    /// Namespace, if NAME has none; the default is public
    #[arg(long, requires = "name")]
    namespace: Option<String>,
    /// Number of the older release, as `history` lists it
    #[arg(long, value_name = "RELEASE", requires = "name")]
    from: Option<u64>,
    /// Number of the newer release; the default is the current one
    #[arg(long, value_name = "RELEASE", requires = "name")]
    to: Option<u64>,
    /// Compare all current configurations of two namespaces
    #[arg(long, num_args = 2, value_names = ["OLD", "NEW"])]
    namespaces: Vec<String>,
    /// Compare two local files
    #[arg(long, num_args = 2, value_names = ["OLD", "NEW"])]
    files: Vec<PathBuf>,
}

/// Two versions of a configuration, one of which may be missing.
#[derive(Serialize)]
struct ContentPair {
    name: String,
    old: Option<String>,
    new: Option<String>,
}

impl Diff {
    /// Returns the exit code 1 if there is a difference.
    pub(super) fn run(&self, api: Api<'_>) -> Result<ExitCode> {
        let pairs = match (&self.name, &*self.namespaces, &*self.files) {
            (Some(name), ..) => {
                let item = api
                    .get(&path(&qualify_name(name, self.namespace.as_deref())?))
                    .fetch()?;
                vec![self.compare_releases(name, &item)?]
            }
            (_, [first, second], _) => compare_namespaces(api, first, second)?,
            (.., [first, second]) => vec![ContentPair {
                name: format!("{} {}", first.display(), second.display()),
                old: Some(read_text(first)?),
                new: Some(read_text(second)?),
            }],
            _ => return Err("give a configuration, --namespaces or --files".into()),
        };

        let differing: Vec<&ContentPair> =
            pairs.iter().filter(|pair| pair.old != pair.new).collect();
        if api.node.json {
            println!("{:#}", json!({ "differences": differing }));
        } else {
            for pair in &differing {
                if !self.namespaces.is_empty() {
                    println!("{}", pair.name);
                }
                let text = |side: &Option<String>| side.clone().unwrap_or_default();
                print_text(&line_diff(&text(&pair.old), &text(&pair.new)));
            }
        }

        Ok(crate::exit_code(differing.is_empty()))
    }

    fn compare_releases(&self, name: &str, item: &ConfigItem) -> Result<ContentPair> {
        let content = |number: u64| match item.releases().get(&number) {
            Some(release) => Ok(release.content.cell()),
            None => Err(format!(
                "{name} has no release {number}; see `diwan config history`"
            )),
        };
        let to = self.to.or(item.live.as_ref().map(|live| live.number));
        Ok(ContentPair {
            name: name.to_owned(),
            old: self.from.map(content).transpose()?,
            new: to.map(content).transpose()?,
        })
    }
}

/// Returns the items whose live content differs between two namespaces.
fn compare_namespaces(api: Api<'_>, first: &str, second: &str) -> Result<Vec<ContentPair>> {
    let md5s = |namespace| -> Result<BTreeMap<String, String>> {
        let items = namespace_items(api, namespace)?
            .into_iter()
            .filter(|item| item.group != diwan_service_config::api::NAMESPACES_GROUP);
        let md5 =
            |item: ConfigItem| Some((format!("{}/{}", item.group, item.data_id), item.live?.md5));
        Ok(items.filter_map(md5).collect())
    };

    let old = md5s(first)?;
    let new = md5s(second)?;
    let mut pairs = Vec::new();
    for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        let content = |namespace| {
            let request = api.get(&path(&format!("{namespace}/{name}")));
            request
                .fetch()
                .map(|item: ConfigItem| item.into_content().cell())
        };
        if old.get(name) != new.get(name) {
            pairs.push(ContentPair {
                name: name.clone(),
                old: old.get(name).map(|_| content(first)).transpose()?,
                new: new.get(name).map(|_| content(second)).transpose()?,
            });
        }
    }

    Ok(pairs)
}
