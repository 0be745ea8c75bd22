//! The data sources and rules of the logical databases.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use diwan_core_document::{Entry, Node, TAG, Value};
use diwan_proxy_sharding::Rules;

use super::groups::{Group, read_groups};
use super::reader::{ConfigReader, map_entries, scalar_text};
use super::url::unused_options;
use super::{DataSource, LogicalDatabase, Severity};

/// Default `maxPoolSize` of a data source.
const DEFAULT_POOL_SIZE: usize = 50;

/// The keys of a data source, each followed by its alternative names.
const URL_KEYS: [&str; 2] = ["url", "jdbcUrl"];
const USER_KEYS: [&str; 2] = ["username", "user"];
const POOL_SIZE_KEYS: [&str; 2] = ["maxPoolSize", "maximumPoolSize"];

/// The keys of one file that define a logical database.
#[derive(Default)]
pub(super) struct DatabaseSection {
    pub(super) file: PathBuf,
    /// The line and value of `databaseName`.
    pub(super) name: Option<(u32, String)>,
    pub(super) sources: Vec<DataSource>,
    pub(super) rules: Vec<Node>,
}

fn is_group_rule(rule: &Node) -> bool {
    let tag = rule.get(TAG).map(scalar_text).unwrap_or_default();
    tag == "READWRITE_SPLITTING" || tag == "REPLICA_QUERY"
}

/// Returns the names that rules can refer to: groups, and data sources outside any group.
fn logical_sources<'a>(sources: &'a [DataSource], groups: &'a [Group]) -> Vec<&'a str> {
    let members: BTreeSet<&String> = groups
        .iter()
        .flat_map(|group| group.replicas.iter().chain([&group.primary]))
        .collect();
    let ungrouped = sources
        .iter()
        .map(|source| &source.name)
        .filter(|name| !members.contains(name));
    groups
        .iter()
        .map(|group| &group.name)
        .chain(ungrouped)
        .map(|name| &**name)
        .collect()
}

impl ConfigReader {
    /// Reads `dataSources`. `common` holds the defaults of `dataSourceCommon`.
    pub(super) fn read_data_sources(
        &mut self,
        section: &mut DatabaseSection,
        node: &Node,
        common: Option<&Node>,
    ) {
        let file = &section.file;
        if !matches!(node.value, Value::Map(_) | Value::Null) {
            return self.report_error(file, node.line, "dataSources must be a mapping");
        }

        for entry in map_entries(Some(node)) {
            // Returns the first of `keys` that is set, in the data source or else in the defaults.
            let field_text = |keys: &[&str]| {
                let mut nodes = [&entry.node].into_iter().chain(common);
                nodes
                    .find_map(|node| keys.iter().find_map(|key| node.get(key)))
                    .map(scalar_text)
                    .unwrap_or_default()
            };

            let url = field_text(&URL_KEYS);
            let key_path = format!("dataSources.{}", entry.key);
            match DataSource::from_url(&url, &field_text(&USER_KEYS), &field_text(&["password"])) {
                Ok(source) => section.sources.push(DataSource {
                    name: entry.key.clone(),
                    connections_max: field_text(&POOL_SIZE_KEYS)
                        .parse()
                        .unwrap_or(DEFAULT_POOL_SIZE)
                        .max(1),
                    ..source
                }),
                Err(reason) => {
                    self.report_error(file, entry.line, format!("{key_path}.url: {reason}"))
                }
            }

            self.report_unused_settings(file, entry, common, &url);
        }
    }

    /// Adds a note for the keys of a data source, and for the options of its URL, that have no
    /// effect.
    fn report_unused_settings(
        &mut self,
        file: &Path,
        entry: &Entry,
        common: Option<&Node>,
        url: &str,
    ) {
        let key_path = format!("dataSources.{}", entry.key);
        let is_used = |key: &&str| {
            [URL_KEYS, USER_KEYS, POOL_SIZE_KEYS, ["password", TAG]]
                .iter()
                .any(|keys| keys.contains(key))
        };
        let keys = map_entries(Some(&entry.node))
            .iter()
            .chain(map_entries(common))
            .map(|entry| &*entry.key);

        for (kind, unused) in [
            ("keys", keys.filter(|key| !is_used(key)).collect()),
            ("URL options", unused_options(url)),
        ] {
            if !Vec::is_empty(&unused) {
                self.report(
                    file,
                    entry.line,
                    format!(
                        "{key_path}: these {kind} have no effect: {}",
                        unused.join(", ")
                    ),
                    Severity::Note,
                );
            }
        }
    }

    /// Returns the logical databases and all their data sources.
    pub(super) fn build_databases(&mut self) -> (Vec<LogicalDatabase>, Vec<DataSource>) {
        let sections = self.one_section_per_database();
        // Several logical databases may use the same name for one of their data sources.
        let is_name_ambiguous = |name: &str| {
            let owners = sections
                .iter()
                .filter(|section| section.sources.iter().any(|source| source.name == name));
            owners.count() > 1
        };

        let mut databases: Vec<LogicalDatabase> = Vec::new();
        let mut sources = Vec::new();
        for section in &sections {
            // A section without `databaseName` is named after the database of its first data
            // source.
            let (line, name) = match (&section.name, section.sources.first()) {
                (Some((line, name)), None) => {
                    self.report_ignored(
                        &section.file,
                        *line,
                        &format!("the database {name}, which has no data sources,"),
                    );
                    continue;
                }
                (None, None) => continue,
                (Some(name), _) => name.clone(),
                (None, Some(first)) => (1, first.database.clone()),
            };

            if section.name.is_some() && name.is_empty() {
                self.report_error(&section.file, line, "databaseName is empty");
            }
            if databases
                .iter()
                .any(|other| other.name.eq_ignore_ascii_case(&name))
            {
                self.report_error(
                    &section.file,
                    line,
                    format!("the database {name} is defined twice"),
                );
            }

            let (groups, rules) = self.read_rules(section);
            let mut source_indexes = Vec::new();
            for source in &section.sources {
                // The members of a replica group form one shard. Any other data source is its own
                // shard.
                let as_primary = groups.iter().find(|group| group.primary == source.name);
                let as_replica = groups
                    .iter()
                    .find(|group| group.replicas.contains(&source.name));
                let shard = as_primary
                    .or(as_replica)
                    .map_or(&source.name, |group| &group.name);

                source_indexes.push((source.name.clone(), sources.len()));
                sources.push(DataSource {
                    // The decision log and the metrics identify a data source by its name.
                    name: if is_name_ambiguous(&source.name) {
                        format!("{name}.{}", source.name)
                    } else {
                        source.name.clone()
                    },
                    is_replica: as_primary.is_none() && as_replica.is_some(),
                    shard: format!("{name}.{shard}"),
                    ..source.clone()
                });
            }

            databases.push(LogicalDatabase {
                name,
                sources: source_indexes,
                groups,
                rules,
            });
        }
        (databases, sources)
    }

    /// Returns the sections. The keys of a proxy's only database may be spread over several files.
    fn one_section_per_database(&mut self) -> Vec<DatabaseSection> {
        let sections = std::mem::take(&mut self.sections);
        if sections
            .iter()
            .filter(|section| section.name.is_some())
            .count()
            > 1
        {
            for section in sections.iter().filter(|section| section.name.is_none()) {
                self.report_error(
                    &section.file,
                    1,
                    "databaseName is missing, and there are several databases",
                );
            }
            return sections;
        }

        let mut merged = DatabaseSection::default();
        for section in sections {
            if !section.rules.is_empty() && !merged.rules.is_empty() {
                self.report_error(
                    &section.file,
                    section.rules[0].line,
                    "rules are defined twice",
                );
            } else if !section.rules.is_empty() || merged.file.as_os_str().is_empty() {
                (merged.file, merged.rules) = (section.file, section.rules);
            }
            merged.name = merged.name.or(section.name);
            merged.sources.extend(section.sources);
        }
        vec![merged]
    }

    /// Reads the rules of one logical database, and reports their errors. Returns its replica
    /// groups and its rules for tables.
    fn read_rules(&mut self, section: &DatabaseSection) -> (Vec<Group>, Rules) {
        let file = &section.file;
        let mut groups: Vec<Group> = Vec::new();
        for rule in section.rules.iter().filter(|rule| is_group_rule(rule)) {
            for group in read_groups(rule, &mut |line, text| self.report_error(file, line, text)) {
                for name in group.replicas.iter().chain([&group.primary]) {
                    if !section.sources.iter().any(|source| source.name == *name) {
                        self.report_error(
                            file,
                            rule.line,
                            format!("{}: unknown data source {name}", group.name),
                        );
                    }
                }
                if let Some(other) = groups.iter().find(|other| group.competes_with(other)) {
                    let text = format!(
                        "{} and {} share a data source, which followPrimary does not allow",
                        other.name, group.name
                    );
                    self.report_error(file, rule.line, text);
                }
                groups.push(group);
            }
        }

        let is_placement = |rule: &Node| {
            matches!(
                rule.get(TAG).map(scalar_text).as_deref(),
                Some("SINGLE" | "BROADCAST")
            )
        };

        // These two rules have no effect with a single data source.
        let ignores_rules = section.sources.len() == 1 && section.rules.iter().all(is_placement);
        let table_rules: Vec<&Node> = section
            .rules
            .iter()
            .filter(|rule| !ignores_rules && !is_group_rule(rule))
            .collect();

        let (rules, diagnostics) =
            Rules::read(&table_rules, &logical_sources(&section.sources, &groups));
        for diagnostic in diagnostics {
            let severity = if diagnostic.is_fatal {
                Severity::Error
            } else {
                Severity::Warning
            };
            self.report(file, diagnostic.line, diagnostic.text, severity);
        }

        for exempt in rules.exempt_users() {
            if !self
                .users
                .iter()
                .any(|user| exempt.matches(&user.name, &user.host))
            {
                let text = format!("!MASK.exemptUsers: there is no user {}", exempt.text);
                self.report(file, exempt.line, text, Severity::Warning);
            }
        }
        (groups, rules)
    }
}
