use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use diwan_document::{Node, TAG, Value, parse};
use diwan_sharding::Rules;

use super::groups::{Group, read_groups};
use super::url::{place, server_key_of, tls_of};
use super::{DataSource, Diagnostic, ServerKey, Settings, TransactionKind, User};

const FILE_BYTES_MAX: u64 = 16 << 20;
/// Top-level ShardingSphere keys that are accepted but ignored.
const WITHOUT_EFFECT: [&str; 4] = ["mode", "logging", "sqlParser", "props"];
/// Rules that have no effect with a single database.
const PLAIN_RULES: [&str; 2] = ["SINGLE", "BROADCAST"];
/// Default `maxPoolSize` of a data source.
const CONNECTIONS_MAX: usize = 50;

#[derive(Default)]
struct Reader {
    problems: Vec<Diagnostic>,
    database: Option<String>,
    sources: Vec<DataSource>,
    groups: Vec<Group>,
    /// The `rules:` node and the file that contains it.
    rules: Option<(PathBuf, Node)>,
    transactions: TransactionKind,
    users: Vec<User>,
}

/// Loads a configuration file, or a directory with `global.yaml` and one `database-*.yaml`.
///
/// # Errors
///
/// Returns all diagnostics if at least one of them is fatal.
pub fn load(path: &Path) -> Result<(Settings, Vec<Diagnostic>), Vec<Diagnostic>> {
    let mut reader = Reader::default();
    for file in reader.files(path) {
        reader.file(&file);
    }
    if reader.users.is_empty() {
        reader.problem(
            path,
            1,
            "authority.users: at least one user is required",
            true,
        );
    }
    if reader.sources.is_empty() {
        reader.problem(
            path,
            1,
            "dataSources: at least one data source is required",
            true,
        );
    }
    let rules = reader.rules();
    if reader.problems.iter().any(|problem| problem.is_fatal) {
        return Err(reader.problems);
    }
    let database = reader.database.unwrap_or_else(|| {
        // Without `databaseName`, use the database name of the first data source.
        reader.sources[0].database.clone()
    });
    let settings = Settings {
        database,
        sources: reader.sources,
        groups: reader.groups,
        rules,
        transactions: reader.transactions,
        users: reader.users,
    };
    Ok((settings, reader.problems))
}

impl Reader {
    fn problem(&mut self, file: &Path, line: u32, text: impl Into<String>, is_fatal: bool) {
        self.problems.push(Diagnostic {
            file: file.display().to_string(),
            line,
            text: text.into(),
            is_fatal,
        });
    }

    fn files(&mut self, path: &Path) -> Vec<PathBuf> {
        let Ok(folder) = fs::read_dir(path) else {
            return vec![path.to_owned()];
        };
        let is_ours = |path: &PathBuf| {
            let name = path
                .file_name()
                .and_then(|name| name.to_str())
                .unwrap_or_default()
                .to_ascii_lowercase();
            let is_database = name.starts_with("database-") || name.starts_with("config-");
            name.ends_with(".yaml")
                && (is_database || name == "global.yaml" || name == "server.yaml")
        };
        let mut files: Vec<PathBuf> = folder.flatten().map(|entry| entry.path()).collect();
        files.retain(is_ours);
        files.sort();
        if files.is_empty() {
            self.problem(
                path,
                1,
                "the directory contains neither global.yaml nor database-*.yaml",
                true,
            );
        }
        files
    }

    fn file(&mut self, file: &Path) {
        let text = match fs::metadata(file) {
            Ok(metadata) if metadata.len() > FILE_BYTES_MAX => {
                Err("the file is too large".to_owned())
            }
            _ => fs::read_to_string(file).map_err(|error| error.to_string()),
        };
        let root = match text.map(|text| parse(&text, true)) {
            Ok(Ok(root)) => root,
            Ok(Err(malformed)) => {
                return self.problem(file, malformed.line, malformed.problem, true);
            }
            Err(why) => return self.problem(file, 1, why, true),
        };
        let Value::Map(entries) = &root.value else {
            return self.problem(
                file,
                root.line,
                "the top level of the file must be a mapping",
                true,
            );
        };
        for entry in entries {
            let node = &entry.node;
            match &*entry.key {
                "databaseName" | "schemaName" => match self.database {
                    None => self.database = Some(text_of(node)),
                    Some(_) => self.problem(
                        file,
                        entry.line,
                        "databaseName is set twice; only one logical database is supported",
                        true,
                    ),
                },
                "dataSources" => self.sources(file, node),
                "rules" if self.rules.is_some() => {
                    self.problem(file, entry.line, "rules are defined twice", true);
                }
                "rules" => self.rules = Some((file.to_owned(), node.clone())),
                "transaction" => self.transaction(file, node),
                "authority" => self.authority(file, node),
                key if WITHOUT_EFFECT.contains(&key) => {
                    self.problem(file, entry.line, format!("{key} is ignored"), false);
                }
                key => self.problem(file, entry.line, format!("unknown key {key}"), true),
            }
        }
    }

    fn sources(&mut self, file: &Path, node: &Node) {
        let Value::Map(entries) = &node.value else {
            return self.problem(file, node.line, "dataSources must be a mapping", true);
        };
        for entry in entries {
            let of = |key: &str| entry.node.get(key).map(text_of).unwrap_or_default();
            let url = of("url");
            let mut problems = Vec::new();
            let tls = tls_of(&url).unwrap_or_else(|why| {
                problems.push(why);
                None
            });
            let server_key = server_key_of(&url).unwrap_or_else(|why| {
                problems.push(why);
                ServerKey::Unknown
            });
            for why in problems {
                let text = format!("dataSources.{}.url: {why}", entry.key);
                self.problem(file, entry.line, text, true);
            }
            match place(&url) {
                Some((address, database)) => self.sources.push(DataSource {
                    tls,
                    server_key,
                    name: entry.key.clone(),
                    address,
                    database,
                    user: of("username"),
                    password: of("password"),
                    connections_max: of("maxPoolSize").parse().unwrap_or(CONNECTIONS_MAX).max(1),
                }),
                None => {
                    let text = format!(
                        "dataSources.{}.url: expected jdbc:mysql://HOST:PORT/DATABASE",
                        entry.key
                    );
                    self.problem(file, entry.line, text, true);
                }
            }
        }
    }

    fn transaction(&mut self, file: &Path, node: &Node) {
        self.transactions = match &*node.get("defaultType").map(text_of).unwrap_or_default() {
            "" | "XA" => TransactionKind::Xa,
            "LOCAL" => TransactionKind::Local,
            other => {
                let text =
                    format!("transaction.defaultType: {other} is not supported; use XA or LOCAL");
                return self.problem(file, node.line, text, true);
            }
        };
    }

    /// Returns the planner's rules, or `None` if all traffic can be relayed to a single database.
    fn rules(&mut self) -> Option<Rules> {
        let (file, node) = match self.rules.take() {
            Some(rules) => rules,
            None if self.sources.len() <= 1 => return None,
            // Without rules, each table is routed to the data source that contains it.
            None => (
                PathBuf::new(),
                Node {
                    line: 1,
                    value: Value::Null,
                },
            ),
        };
        let kind = |rule: &Node| rule.get(TAG).map(text_of).unwrap_or_default();
        let items = node.items();
        let is_plain = |rule: &Node| PLAIN_RULES.contains(&&*kind(rule));
        if self.sources.len() == 1 && items.iter().all(is_plain) {
            return None;
        }
        let mut own = Vec::new();
        for rule in items
            .iter()
            .filter(|rule| kind(rule) == "READWRITE_SPLITTING")
        {
            let problems = &mut own;
            let groups = read_groups(rule, &mut |line, text| problems.push((line, text)));
            self.groups.extend(groups);
        }
        for group in &self.groups {
            for name in group.replicas.iter().chain([&group.primary]) {
                if !self.sources.iter().any(|source| source.name == *name) {
                    own.push((
                        node.line,
                        format!("{}: unknown data source {name}", group.name),
                    ));
                }
            }
        }
        for (line, text) in own {
            self.problem(&file, line, text, true);
        }
        let names = logical_sources(&self.sources, &self.groups);
        let names: Vec<&str> = names.iter().map(|name| &**name).collect();
        let others: Vec<&Node> = items
            .iter()
            .filter(|rule| kind(rule) != "READWRITE_SPLITTING")
            .collect();
        let (rules, problems) = Rules::read(&others, &names);
        for problem in problems {
            self.problem(&file, problem.line, problem.text, problem.is_fatal);
        }
        Some(rules)
    }

    fn authority(&mut self, file: &Path, node: &Node) {
        for user in node.get("users").map(Node::items).unwrap_or_default() {
            let name = user.get("user").map(text_of).unwrap_or_default();
            let (name, host) = name.rsplit_once('@').unwrap_or((&name, "%"));
            if name.is_empty() {
                self.problem(file, user.line, "authority.users: expected NAME@HOST", true);
                continue;
            }
            self.users.push(User {
                name: name.to_owned(),
                host: host.to_owned(),
                password: user.get("password").map(text_of).unwrap_or_default(),
                is_admin: user.get("admin").map(text_of).as_deref() == Some("true"),
            });
        }
    }
}

/// Returns the names that rules can refer to: groups, and data sources outside any group.
fn logical_sources(sources: &[DataSource], groups: &[Group]) -> Vec<String> {
    let members: BTreeSet<&String> = groups
        .iter()
        .flat_map(|group| group.replicas.iter().chain([&group.primary]))
        .collect();
    let alone = sources.iter().map(|source| &source.name);
    let alone = alone.filter(|name| !members.contains(name));
    let names = groups.iter().map(|group| &group.name).chain(alone);
    names.cloned().collect()
}

pub(super) fn text_of(node: &Node) -> String {
    match &node.value {
        Value::Text(text) | Value::Number(text) => text.clone(),
        Value::Bool(value) => value.to_string(),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::LoadBalancer;

    #[test]
    fn a_configuration_of_shardingsphere_is_read_or_named() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("database-bank.yaml");
        let global = folder.path().join("global.yaml");
        fs::write(&global, "mode:\n  type: Standalone\nauthority:\n  users:\n    - user: ann@%\n      password: 123\n").unwrap();
        let text = "databaseName: bank\ndataSources:\n  ds_0:\n    url: jdbc:mysql://127.0.0.1:3411/accounts?useSSL=false\n    username: root\n    password: diwan\nrules:\n- !SINGLE\n  tables:\n    - \"*.*\"\n";
        fs::write(&file, text).unwrap();
        let (settings, problems) = load(folder.path()).unwrap();
        assert_eq!(
            (&*settings.database, &*settings.sources[0].address),
            ("bank", "127.0.0.1:3411")
        );
        assert_eq!(
            (&*settings.sources[0].database, &*settings.users[0].password),
            ("accounts", "123")
        );
        assert_eq!(problems.len(), 1);
        assert!(
            problems[0]
                .to_string()
                .ends_with("global.yaml:1: mode is ignored")
        );

        assert!(settings.rules.is_none());
        assert!(load(&folder.path().join("none.yaml")).is_err());
    }

    #[test]
    fn primaries_and_replicas_are_read() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("database-bank.yaml");
        let source = |name: &str| {
            format!("  {name}:\n    url: jdbc:mysql://127.0.0.1:3411/{name}\n    maxPoolSize: 7\n")
        };
        let text = format!(
            "dataSources:\n{}{}{}rules:\n- !READWRITE_SPLITTING\n  dataSourceGroups:\n    bank:\n      writeDataSourceName: one\n      \
             readDataSourceNames: [two, three]\n      loadBalancerName: heavy\n  loadBalancers:\n    heavy:\n      type: WEIGHT\n      \
             props: {{two: 1, three: 2}}\nauthority:\n  users:\n  - user: ann\ntransaction:\n  defaultType: LOCAL\n",
            source("one"),
            source("two"),
            source("three")
        );
        fs::write(&file, &text).unwrap();
        let (settings, _) = load(&file).unwrap();
        let group = &settings.groups[0];
        assert_eq!((&*group.name, &*group.primary), ("bank", "one"));
        assert_eq!(group.replicas, ["two", "three"]);
        assert_eq!(group.balancer, LoadBalancer::Weighted(vec![1, 2]));
        assert_eq!(settings.sources[2].connections_max, 7);
        assert_eq!(settings.transactions, TransactionKind::Local);
        assert!(settings.rules.is_some());

        fs::write(&file, text.replace("[two, three]", "[two, four]")).unwrap();
        let problems = load(&file).unwrap_err();
        let said = problems
            .iter()
            .any(|it| it.text == "bank: unknown data source four");
        assert!(said, "{problems:?}");
    }
}
