//! Configuration files as text, which proxies can store, compare, edit and export.

use std::collections::HashMap;
use std::path::Path;

use diwan_core_document::{Node, TAG, Value, parse};
use diwan_proxy_sharding::{Rejection, write_yaml};
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::reader::{map_entries, scalar_text};

/// The top-level keys that define a logical database.
const DATABASE_KEYS: [&str; 5] = [
    "databaseName",
    "schemaName",
    "dataSourceCommon",
    "dataSources",
    "rules",
];

/// A configuration file, without its comments and formatting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConfigFile {
    pub(crate) name: String,
    pub(super) text: String,
}

impl ConfigFile {
    pub(super) fn new(path: &Path, root: &Node) -> Self {
        Self {
            name: path
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned(),
            text: write_yaml(root),
        }
    }

    /// Returns the parsed file, unless it defines a logical database other than `database`.
    fn root_for(&self, database: &str) -> Option<Node> {
        let root = parse(&self.text, true).ok()?;
        let name = root.get("databaseName").or(root.get("schemaName"));
        name.is_none_or(|name| scalar_text(name) == database)
            .then_some(root)
    }
}

/// Returns a hash of the contents of the files.
pub(crate) fn content_fingerprint(files: &[ConfigFile]) -> String {
    let mut hash = Context::new(&SHA256);
    files
        .iter()
        .for_each(|file| hash.update(file.text.as_bytes()));
    hex::encode(&hash.finish().as_ref()[..16])
}

/// Returns whether `edited` lacks an addition or a removal of a line that led from `base` to `current`.
pub(crate) fn omits_changes(
    base: &[ConfigFile],
    current: &[ConfigFile],
    edited: &[ConfigFile],
) -> bool {
    let mut line_counts = HashMap::<&str, [usize; 3]>::new();
    for (version, files) in [base, current, edited].into_iter().enumerate() {
        for line in files.iter().flat_map(|file| file.text.lines()) {
            line_counts.entry(line).or_default()[version] += 1;
        }
    }

    line_counts
        .values()
        .any(|[base, current, edited]| current != base && edited == base)
}

/// Returns whether a file has rules for tables. Before 5.3, `rules` also held the global settings.
fn has_table_rules(root: &Node) -> bool {
    let tags = [
        "SHARDING",
        "BROADCAST",
        "SINGLE",
        "READWRITE_SPLITTING",
        "ENCRYPT",
        "MASK",
    ];
    let rules = root.get("rules").map(Node::items).unwrap_or_default();
    rules
        .iter()
        .filter_map(|rule| rule.get(TAG))
        .any(|tag| tags.contains(&&*scalar_text(tag)))
}

/// Returns the definition of a logical database, which may be spread over several files.
pub(crate) fn export_database(files: &[ConfigFile], database: &str) -> Node {
    let mut exported: Vec<diwan_core_document::Entry> = Vec::new();
    for root in files.iter().filter_map(|file| file.root_for(database)) {
        for entry in map_entries(Some(&root)) {
            if !DATABASE_KEYS.contains(&&*entry.key)
                || entry.key == "rules" && !has_table_rules(&root)
            {
                continue;
            }

            let earlier = exported.iter_mut().find(|earlier| earlier.key == entry.key);
            match earlier.map(|earlier| &mut earlier.node.value) {
                Some(Value::Map(earlier)) => {
                    earlier.extend_from_slice(map_entries(Some(&entry.node)))
                }
                _ => exported.push(entry.clone()),
            }
        }
    }
    Node {
        line: 1,
        value: Value::Map(exported),
    }
}

/// Edits the file that has the rules of a logical database, or else its data sources.
pub(crate) fn edit_database(
    files: &mut [ConfigFile],
    database: &str,
    edit: impl FnOnce(&mut Node) -> Result<(), Rejection>,
) -> Result<(), Rejection> {
    let (mut root, file) = files
        .iter_mut()
        .filter_map(|file| Some((file.root_for(database)?, file)))
        .filter(|(root, _)| has_table_rules(root) || root.get("dataSources").is_some())
        .max_by_key(|(root, _)| has_table_rules(root))
        .ok_or_else(|| Rejection::unsupported(format!("{database} has been removed"), ""))?;

    edit(&mut root)?;
    file.text = write_yaml(&root);
    Ok(())
}
