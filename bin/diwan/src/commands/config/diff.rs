//! `diwan config diff`

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgGroup, Args};
use diwan_admin::config::ConfigItem;
use serde::Serialize;
use serde_json::json;
use similar::{Algorithm, DiffTag};

use super::{namespace_items, path, read};
use crate::operator::{Api, Cell as _};

#[derive(Args)]
#[group(skip)]
#[command(group(ArgGroup::new("of").required(true).args(["name", "namespaces", "files"])))]
pub(crate) struct DiffArguments {
    /// A configuration
    #[arg(requires = "from")]
    name: Option<String>,
    /// The number of one of its releases
    #[arg(long, requires = "name")]
    from: Option<u64>,
    /// The number of a later one; the current one if left out
    #[arg(long, requires = "name")]
    to: Option<u64>,
    /// All current values of two namespaces
    #[arg(long, num_args = 2, value_names = ["ONE", "OTHER"])]
    namespaces: Vec<String>,
    /// Two files
    #[arg(long, num_args = 2, value_names = ["ONE", "OTHER"])]
    files: Vec<PathBuf>,
}

/// Two texts of the same name, one of which may be missing.
#[derive(Serialize)]
struct Pair {
    name: String,
    old: Option<String>,
    new: Option<String>,
}

impl DiffArguments {
    /// Ends with 1 if there is a difference.
    pub(super) fn run(&self, api: Api<'_>) -> Result<ExitCode, Box<dyn Error>> {
        let pairs = match (&self.name, &*self.namespaces, &*self.files) {
            (Some(name), ..) => vec![self.two_releases(name, &api.get(&path(name)).fetch()?)?],
            (_, [one, other], _) => two_namespaces(api, one, other)?,
            (.., [one, other]) => vec![Pair {
                name: format!("{} {}", one.display(), other.display()),
                old: Some(read(one)?),
                new: Some(read(other)?),
            }],
            _ => return Err("diff: a configuration, --namespaces or --files".into()),
        };
        let differing: Vec<&Pair> = pairs.iter().filter(|pair| pair.old != pair.new).collect();
        if api.node.json {
            println!("{:#}", json!({ "differences": differing }));
        } else {
            for pair in &differing {
                if !self.namespaces.is_empty() {
                    println!("{}", pair.name);
                }
                let text = |side: &Option<String>| side.clone().unwrap_or_default();
                print!("{}", difference(&text(&pair.old), &text(&pair.new)));
            }
        }
        Ok(ExitCode::from(u8::from(!differing.is_empty())))
    }

    fn two_releases(&self, name: &str, item: &ConfigItem) -> Result<Pair, String> {
        let content = |number: u64| match item.releases().get(&number) {
            Some(release) => Ok(release.content.cell()),
            None => Err(format!("release {number} is not among the last ones")),
        };
        let to = self.to.or(item.live.as_ref().map(|live| live.number));
        Ok(Pair {
            name: name.to_owned(),
            old: self.from.map(content).transpose()?,
            new: to.map(content).transpose()?,
        })
    }
}

/// Returns the items whose live content differs between two namespaces.
fn two_namespaces(api: Api<'_>, one: &str, other: &str) -> Result<Vec<Pair>, Box<dyn Error>> {
    let md5s = |namespace| -> Result<BTreeMap<String, String>, Box<dyn Error>> {
        let items = namespace_items(api, namespace)?.into_iter();
        let md5 = |it: ConfigItem| Some((format!("{}/{}", it.group, it.data_id), it.live?.md5));
        Ok(items.filter_map(md5).collect())
    };
    let (old, new, mut pairs) = (md5s(one)?, md5s(other)?, Vec::new());
    for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        let content = |namespace| {
            let request = api.get(&path(&format!("{namespace}/{name}")));
            request
                .fetch()
                .map(|it: ConfigItem| it.into_content().cell())
        };
        if old.get(name) != new.get(name) {
            pairs.push(Pair {
                name: name.clone(),
                old: old.get(name).map(|_| content(one)).transpose()?,
                new: new.get(name).map(|_| content(other)).transpose()?,
            });
        }
    }
    Ok(pairs)
}

/// Returns the removed and the added lines, each with its line number.
fn difference(old: &str, new: &str) -> String {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    // After the deadline the result is still correct, but it may not be minimal.
    let deadline = Some(std::time::Instant::now() + std::time::Duration::from_secs(2));
    let mut text = String::new();
    for change in similar::capture_diff_slices_deadline(Algorithm::Myers, &old, &new, deadline) {
        if change.tag() == DiffTag::Equal {
            continue;
        }
        for (sign, lines, range) in [
            ('-', &old, change.old_range()),
            ('+', &new, change.new_range()),
        ] {
            for index in range {
                let _ = writeln!(text, "{sign}{:>5} {}", index + 1, lines[index]);
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_that_differ_are_shown() {
        assert_eq!(
            difference("a\nb\nc", "a\nx\ny\nc"),
            "-    2 b\n+    2 x\n+    3 y\n"
        );
        assert_eq!(
            difference("a\nb\nc", "x\nb"),
            "-    1 a\n+    1 x\n-    3 c\n"
        );
        assert_eq!(difference("a", "a"), "");
        assert_eq!(difference("", "a\n"), "+    1 a\n");
    }
}
