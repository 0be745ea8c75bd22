//! `diwan config diff`

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgGroup, Args};
use hyper::Method;
use serde_json::{Value, json};
use similar::{Algorithm, DiffTag};

use super::{Error, listing, path, read, releases};
use crate::operator::{Node, cell, fetch, list};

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
struct Pair {
    name: String,
    old: Option<String>,
    new: Option<String>,
}

impl DiffArguments {
    /// Ends with 1 if there is a difference.
    pub(super) fn run(&self, node: &Node, timeout: Duration) -> Result<ExitCode, Error> {
        let ask = |path: &str| {
            let path = format!("/config/v1/{path}");
            fetch(node, timeout, Method::GET, &path, String::new())
        };
        let pairs = match (&self.name, &*self.namespaces, &*self.files) {
            (Some(name), ..) => vec![self.two_releases(name, &ask(&path(name))?)?],
            (_, [one, other], _) => two_namespaces(one, other, &ask)?,
            (.., [one, other]) => vec![Pair {
                name: format!("{} {}", one.display(), other.display()),
                old: Some(read(one)?),
                new: Some(read(other)?),
            }],
            _ => return Err("diff: a configuration, --namespaces or --files".into()),
        };
        let differing: Vec<&Pair> = pairs.iter().filter(|pair| pair.old != pair.new).collect();
        if node.json {
            let all = differing
                .iter()
                .map(|pair| json!({ "name": pair.name, "old": pair.old, "new": pair.new }));
            let all = json!({ "differences": all.collect::<Vec<_>>() });
            println!("{}", serde_json::to_string_pretty(&all)?);
        } else {
            for pair in &differing {
                if !self.namespaces.is_empty() {
                    println!("{}", pair.name);
                }
                let text = |side: &Option<String>| side.clone().unwrap_or_default();
                print!("{}", difference(&text(&pair.old), &text(&pair.new)));
            }
        }
        Ok(match differing.is_empty() {
            true => ExitCode::SUCCESS,
            false => ExitCode::FAILURE,
        })
    }

    fn two_releases(&self, name: &str, item: &Value) -> Result<Pair, String> {
        let releases = releases(item);
        let content = |number: u64| {
            let release = releases.get(&number);
            let missing = || format!("release {number} is not among the last ones");
            release
                .map(|release| cell(&release["content"]))
                .ok_or_else(missing)
        };
        let to = self.to.or_else(|| item["live"]["number"].as_u64());
        Ok(Pair {
            name: name.to_owned(),
            old: self.from.map(content).transpose()?,
            new: to.map(content).transpose()?,
        })
    }
}

/// What differs by name within two namespaces.
fn two_namespaces(
    one: &str,
    other: &str,
    ask: &dyn Fn(&str) -> Result<Value, Error>,
) -> Result<Vec<Pair>, Error> {
    let md5s = |namespace: &str| -> Result<BTreeSet<(String, String)>, Error> {
        let items = ask(&listing(namespace))?;
        let live = list(&items["items"])
            .iter()
            .filter(|item| !item["live"].is_null());
        let named = live.filter_map(|item| {
            let name = cell(&item["name"]);
            let name = name.strip_prefix(&format!("{namespace}/"))?.to_owned();
            Some((name, cell(&item["live"]["md5"])))
        });
        Ok(named.collect())
    };
    let (old, new) = (md5s(one)?, md5s(other)?);
    let names: BTreeSet<&String> = old
        .symmetric_difference(&new)
        .map(|(name, _)| name)
        .collect();
    let mut pairs = Vec::new();
    for name in names {
        let content = |all: &BTreeSet<(String, String)>, namespace: &str| {
            if !all.iter().any(|(known, _)| known == name) {
                return Ok(None);
            }
            let item = ask(&path(&format!("{namespace}/{name}")))?;
            Ok::<_, Error>(Some(cell(&item["live"]["content"])))
        };
        pairs.push(Pair {
            name: name.clone(),
            old: content(&old, one)?,
            new: content(&new, other)?,
        });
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
