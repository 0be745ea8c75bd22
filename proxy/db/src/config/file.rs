//! Configuration files as text, which proxies can store, compare, edit and export.

use std::collections::HashMap;
use std::path::Path;

use diwan_core_document::{Entry, Node, TAG, Value, parse};
use diwan_proxy_sharding::{Rejection, write_yaml};
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::Settings;
use super::reader::{map_entries, scalar_text};

/// The top-level keys that define a logical database.
const DATABASE_KEYS: [&str; 5] = [
    "databaseName",
    "schemaName",
    "dataSourceCommon",
    "dataSources",
    "rules",
];

const PLACEMENT_TAGS: [&str; 4] = ["SHARDING", "BROADCAST", "SINGLE", "READWRITE_SPLITTING"];
const COLUMN_TAGS: [&str; 2] = ["ENCRYPT", "MASK"];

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

    pub(crate) fn from_text(name: &str, text: &str) -> Self {
        Self {
            name: name.to_owned(),
            text: text.to_owned(),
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

fn rule_tag(rule: &Node) -> String {
    rule.get(TAG).map(scalar_text).unwrap_or_default()
}

/// Returns whether an item of `rules` concerns tables. Before 5.3, that list also held the global
/// settings.
fn is_table_rule(rule: &Node) -> bool {
    let tag = rule_tag(rule);
    PLACEMENT_TAGS.contains(&&*tag) || COLUMN_TAGS.contains(&&*tag)
}

fn has_table_rules(root: &Node) -> bool {
    let rules = root.get("rules").map(Node::items).unwrap_or_default();
    rules.iter().any(is_table_rule)
}

/// Returns the definition of a logical database, which may be spread over several files.
pub(crate) fn export_database(files: &[ConfigFile], database: &str) -> Node {
    let mut exported: Vec<Entry> = Vec::new();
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

/// Removes the entries of a file that define its database, apart from its name, and returns them.
fn take_definition(root: &mut Node) -> Vec<Entry> {
    let Value::Map(entries) = &mut root.value else {
        return Vec::new();
    };

    let mut definition: Vec<Entry> = entries
        .extract_if(.., |entry| entry.key.starts_with("dataSource"))
        .collect();
    if let Some(entry) = entries.iter_mut().find(|entry| entry.key == "rules")
        && let Value::List(rules) = &mut entry.node.value
    {
        let table_rules: Vec<Node> = rules.extract_if(.., |rule| is_table_rule(rule)).collect();
        let mut taken = entry.clone();
        taken.node.value = Value::List(table_rules);
        definition.extend((!taken.node.items().is_empty()).then_some(taken));
    }

    entries.retain(|entry| entry.key != "rules" || !entry.node.items().is_empty());
    definition
}

/// Returns the rules of a logical database that have one of these tags.
fn rules_with_tags(files: &[ConfigFile], database: &str, tags: &[&str]) -> Node {
    let root = export_database(files, database);
    let rules = root.get("rules").map(Node::items).unwrap_or_default();
    let has_tag = |rule: &&Node| tags.contains(&&*rule_tag(rule));
    Node {
        line: 1,
        value: Value::List(rules.iter().filter(has_tag).cloned().collect()),
    }
}

/// Returns those rules as YAML.
pub(crate) fn rules_text(files: &[ConfigFile], database: &str, tags: &[&str]) -> String {
    write_yaml(&rules_with_tags(files, database, tags))
}

/// Appends rules to the entries of a file.
fn add_rules(entries: &mut Vec<Entry>, rules: Node) {
    match entries
        .iter_mut()
        .find(|entry| entry.key == "rules")
        .map(|entry| &mut entry.node.value)
    {
        Some(Value::List(existing)) => existing.extend_from_slice(rules.items()),
        _ if rules.items().is_empty() => {}
        _ => entries.push(Entry {
            key: "rules".into(),
            line: 1,
            node: rules,
        }),
    }
}

/// Returns what a move replaces, as YAML: the data sources of a logical database, and the rules
/// that place its tables. The rules for its columns belong to neither side.
pub(crate) fn database_definition(files: &[ConfigFile], database: &str) -> String {
    let mut entries = take_definition(&mut export_database(files, database));
    entries.retain(|entry| entry.key != "rules");
    add_rules(
        &mut entries,
        rules_with_tags(files, database, &PLACEMENT_TAGS),
    );
    write_yaml(&Node {
        line: 1,
        value: Value::Map(entries),
    })
}

/// Gives a logical database a result of [`database_definition`].
pub(crate) fn replace_definition(
    files: &mut [ConfigFile],
    database: &str,
    definition: &str,
) -> Result<(), Rejection> {
    let invalid = |cause: &str| Rejection::unsupported(format!("{database}: {cause}"), "");
    let new_root = parse(definition, true).map_err(|error| invalid(&error.problem))?;
    let mut new_entries = map_entries(Some(&new_root)).to_vec();
    add_rules(
        &mut new_entries,
        rules_with_tags(files, database, &COLUMN_TAGS),
    );

    // Without a name, the database would be named after its new first data source.
    let current = export_database(files, database);
    if current
        .get("databaseName")
        .or(current.get("schemaName"))
        .is_none()
    {
        let value = Value::Text(database.to_owned());
        new_entries.push(Entry {
            key: "databaseName".into(),
            line: 1,
            node: Node { line: 1, value },
        });
    }

    for file in files {
        let Some(mut root) = file.root_for(database) else {
            continue;
        };
        let has_sources = root.get("dataSources").is_some();
        if take_definition(&mut root).is_empty() {
            continue;
        }

        if let Value::Map(entries) = &mut root.value
            && has_sources
        {
            // The file keeps its global settings among the rules.
            for entry in new_entries.drain(..) {
                match &*entry.key {
                    "rules" => add_rules(entries, entry.node),
                    _ => entries.push(entry),
                }
            }
        }
        file.text = write_yaml(&root);
    }
    Ok(())
}

/// Returns a string that differs between two settings if they can store a database's rows
/// differently. The addresses, the replicas and the masks are not part of it.
pub(crate) fn routing_rules(settings: &Settings, database: &str) -> String {
    let mut databases = settings.databases.iter();
    let Some(config) = databases.find(|config| config.name == database) else {
        return String::new();
    };

    let tags = ["SHARDING", "BROADCAST", "SINGLE", "ENCRYPT"];
    let rules = rules_text(&settings.files, database, &tags);
    format!("{:?} {rules}", config.rules.sources())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::read_files;

    const SOURCES: &str = "dataSources: {ds: {url: 'jdbc:mysql://old/shop', username: app}}\n";
    const NEW: &str = "dataSources: {a: {url: 'jdbc:mysql://new/a', username: app}, \
        b: {url: 'jdbc:mysql://new/b', username: app}}\nrules:\n- !BROADCAST {tables: [unit]}\n";

    #[test]
    fn replacing_a_definition_keeps_the_name_and_the_global_settings() {
        let users = "authority: {users: [{user: ann@%, password: x}]}\n";
        let old_users = "rules:\n- !AUTHORITY {users: ['ann@%:x']}\n- !SINGLE {tables: ['*.*']}\n";
        for texts in [
            vec![format!("{users}{SOURCES}")],
            vec![format!("{old_users}{SOURCES}")],
            vec![users.to_owned(), format!("databaseName: shop\n{SOURCES}")],
            vec![old_users.to_owned(), format!("schemaName: shop\n{SOURCES}")],
        ] {
            let to_file = |text: &String| ConfigFile::from_text("file.yaml", text);
            let mut files: Vec<ConfigFile> = texts.iter().map(to_file).collect();
            let before = read_files(&files).unwrap();
            let old = database_definition(&files, "shop");
            let new = database_definition(&[ConfigFile::from_text("new.yaml", NEW)], "shop");

            replace_definition(&mut files, "shop", &new).unwrap();
            let switched = read_files(&files).unwrap();
            assert_eq!(switched.databases[0].name, "shop", "{texts:?}");
            assert_eq!(
                (switched.sources.len(), &switched.users),
                (2, &before.users)
            );
            assert_ne!(
                routing_rules(&switched, "shop"),
                routing_rules(&before, "shop")
            );

            replace_definition(&mut files, "shop", &old).unwrap();
            let reverted = read_files(&files).unwrap();
            assert_eq!(
                routing_rules(&reverted, "shop"),
                routing_rules(&before, "shop")
            );
            assert_eq!(reverted.sources[0].address, before.sources[0].address);
        }
    }
}
