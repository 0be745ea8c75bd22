//! Loading of the configuration files. The keys of ShardingSphere-Proxy 5.0 to 5.5 are accepted.

use std::fs;
use std::path::{Path, PathBuf};

use diwan_document::{Entry, Node, TAG, Value, parse};

use super::authority::Mapping;
use super::database::Section;
use super::{Budget, ConfigFile, Diagnostic, Settings, Severity, TransactionKind, User};

const FILE_BYTES_MAX: u64 = 16 << 20;

/// Top-level ShardingSphere keys that are accepted but ignored.
const WITHOUT_EFFECT: [&str; 10] = [
    "mode",
    "logging",
    "sqlParser",
    "sqlTranslator",
    "sqlFederation",
    "globalClock",
    "governance",
    "scaling",
    "labels",
    "cdc",
];

/// Rules of `server.yaml` before 5.3 that are accepted but ignored.
const RULES_WITHOUT_EFFECT: [&str; 5] = [
    "SQL_PARSER",
    "SQL_TRANSLATOR",
    "SQL_FEDERATION",
    "LOGGING",
    "GLOBAL_CLOCK",
];

#[derive(Default)]
pub(super) struct Reader {
    problems: Vec<Diagnostic>,
    /// The keys of each file that define a logical database.
    pub(super) sections: Vec<Section>,
    transactions: TransactionKind,
    pub(super) users: Vec<User>,
    /// The databases of each user, or `None` if all users may use all databases.
    pub(super) mappings: Option<Vec<Mapping>>,
    budget: Budget,
    worker: Option<u16>,
    skips_verification: bool,
    files: Vec<ConfigFile>,
}

/// Loads a configuration file, or a directory with `global.yaml` and `database-*.yaml`.
///
/// # Errors
///
/// Returns all diagnostics if at least one of them is an error.
pub fn load(path: &Path) -> Result<(Settings, Vec<Diagnostic>), Vec<Diagnostic>> {
    let mut reader = Reader::default();
    for file in reader.files(path) {
        reader.file(&file);
    }
    finish(reader, path)
}

/// Like [`load`], but for the contents of the files.
pub(crate) fn read_files(files: &[ConfigFile]) -> Result<Settings, Vec<Diagnostic>> {
    let mut reader = Reader::default();
    for file in files {
        reader.text(Path::new(&file.name), &file.text);
    }
    finish(reader, Path::new("configuration")).map(|(settings, _)| settings)
}

fn finish(mut reader: Reader, path: &Path) -> Result<(Settings, Vec<Diagnostic>), Vec<Diagnostic>> {
    if reader.users.is_empty() {
        reader.error(path, 1, "authority.users: at least one user is required");
    }
    let (databases, sources) = reader.databases();
    if sources.is_empty() {
        reader.error(path, 1, "dataSources: at least one data source is required");
    }
    reader.grant(&databases);
    if reader
        .problems
        .iter()
        .any(|problem| problem.severity == Severity::Error)
    {
        return Err(reader.problems);
    }
    // A relay does not read statements, so it can apply neither privileges nor column rules.
    let needs_checks =
        reader.users.iter().any(User::is_restricted) || databases[0].rules.has_protected_columns();
    let settings = Settings {
        is_relay: sources.len() == 1 && databases[0].rules.is_plain() && !needs_checks,
        databases,
        sources,
        transactions: reader.transactions,
        users: reader.users,
        budget: reader.budget,
        worker: reader.worker,
        verifies_changes: !reader.skips_verification,
        files: reader.files,
    };
    Ok((settings, reader.problems))
}

impl Reader {
    pub(super) fn problem(
        &mut self,
        file: &Path,
        line: u32,
        text: impl Into<String>,
        severity: Severity,
    ) {
        self.problems.push(Diagnostic {
            file: file.display().to_string(),
            line,
            text: text.into(),
            severity,
        });
    }

    pub(super) fn error(&mut self, file: &Path, line: u32, text: impl Into<String>) {
        self.problem(file, line, text, Severity::Error);
    }

    pub(super) fn ignored(&mut self, file: &Path, line: u32, key: &str) {
        self.problem(file, line, format!("{key} is ignored"), Severity::Warning);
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
            self.error(
                path,
                1,
                "the directory contains neither global.yaml nor database-*.yaml",
            );
        }
        files
    }

    fn file(&mut self, file: &Path) {
        let text = match fs::metadata(file) {
            Ok(metadata) if metadata.len() > FILE_BYTES_MAX => {
                Err("the file is too large".to_owned())
            }
            // A comment may be in another encoding than UTF-8, such as GBK.
            _ => fs::read(file)
                .map_err(|error| error.to_string())
                .and_then(|bytes| without_foreign_comments(&bytes)),
        };
        match text {
            Ok(text) => self.text(file, &text),
            Err(why) => self.error(file, 1, why),
        }
    }

    fn text(&mut self, file: &Path, text: &str) {
        let root = match parse(text, true) {
            Ok(root) => root,
            Err(malformed) => return self.error(file, malformed.line, malformed.problem),
        };
        self.files.push(ConfigFile::new(file, &root));

        // ShardingSphere ships example files that consist only of comments.
        if !matches!(root.value, Value::Map(_) | Value::Null) {
            return self.error(
                file,
                root.line,
                "the top level of the file must be a mapping",
            );
        }
        let mut section = Section {
            file: file.to_owned(),
            ..Section::default()
        };
        for entry in entries(Some(&root)) {
            let node = &entry.node;
            match &*entry.key {
                "databaseName" | "schemaName" => section.name = Some((entry.line, text_of(node))),
                "dataSources" => self.sources(&mut section, node, root.get("dataSourceCommon")),
                "dataSourceCommon" => {}
                "rules" => node
                    .items()
                    .iter()
                    .for_each(|rule| self.rule(&mut section, rule)),
                "transaction" => self.transaction(file, node),
                "authority" | "authentication" => self.authority(file, node),
                "users" => self.users(file, node),
                "props" => self.properties(file, entry),
                key if WITHOUT_EFFECT.contains(&key) => self.ignored(file, entry.line, key),
                key => self.error(file, entry.line, format!("unknown key {key}")),
            }
        }
        if section.name.is_some() || !section.sources.is_empty() || !section.rules.is_empty() {
            self.sections.push(section);
        }
    }

    /// Reads an item of `rules`. Before 5.3, that list also held the global settings.
    fn rule(&mut self, section: &mut Section, rule: &Node) {
        match &*rule.get(TAG).map(text_of).unwrap_or_default() {
            "AUTHORITY" => self.authority(&section.file, rule),
            "TRANSACTION" => self.transaction(&section.file, rule),
            tag if RULES_WITHOUT_EFFECT.contains(&tag) => {
                self.ignored(&section.file, rule.line, &format!("!{tag}"))
            }
            _ => {
                self.worker_id(&section.file, rule);
                section.rules.push(rule.clone());
            }
        }
    }

    /// Reads the `worker-id` of a rule's key generators, which all use one ID.
    fn worker_id(&mut self, file: &Path, rule: &Node) {
        let generators = entries(rule.get("keyGenerators")).iter();
        for node in generators.filter_map(|entry| entry.node.get("props")?.get("worker-id")) {
            let worker = text_of(node).parse().ok().filter(|worker| *worker < 1024);
            self.worker = self.worker.or(worker);
            if worker.is_none() || worker != self.worker {
                let text = "worker-id is ignored: the proxy uses the first one between 0 and 1023";
                self.problem(file, node.line, text, Severity::Warning);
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
                return self.error(file, node.line, text);
            }
        };
    }

    fn properties(&mut self, file: &Path, properties: &Entry) {
        let mut others = Vec::new();
        for entry in entries(Some(&properties.node)) {
            let limit = match &*entry.key {
                "federation-max-rows" => &mut self.budget.rows,
                "federation-max-bytes" => &mut self.budget.bytes,
                "verify-rule-changes" => {
                    self.skips_verification = text_of(&entry.node) == "false";
                    continue;
                }
                key => {
                    others.push(key);
                    continue;
                }
            };
            match text_of(&entry.node).parse() {
                Ok(number) => *limit = number,
                Err(_) => self.error(
                    file,
                    entry.line,
                    format!("props.{} must be a whole number", entry.key),
                ),
            }
        }
        if !others.is_empty() {
            self.problem(
                file,
                properties.line,
                format!("these props are ignored: {}", others.join(", ")),
                Severity::Warning,
            );
        }
    }
}

/// Decodes a file as UTF-8, without the comments that are not valid in that encoding.
fn without_foreign_comments(bytes: &[u8]) -> Result<String, String> {
    let mut text = String::with_capacity(bytes.len());
    for (number, line) in bytes.split(|byte| *byte == b'\n').enumerate() {
        let chunk = line.utf8_chunks().next();
        let valid = chunk.as_ref().map_or("", |chunk| chunk.valid());
        let is_comment = valid.trim_start().starts_with('#') || valid.contains(" #");
        if valid.len() < line.len() && !is_comment {
            return Err(format!("line {} is not valid UTF-8", number + 1));
        }
        text.extend([valid, "\n"]);
    }
    Ok(text)
}

/// Returns the entries of a mapping, or none if the node is something else.
pub(super) fn entries(node: Option<&Node>) -> &[Entry] {
    match node.map(|node| &node.value) {
        Some(Value::Map(entries)) => entries,
        _ => &[],
    }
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
            (&*settings.databases[0].name, &*settings.sources[0].address),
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

        assert!(settings.is_relay);
        assert!(load(&folder.path().join("none.yaml")).is_err());
    }

    #[test]
    fn a_directory_of_release_5_1_is_read() {
        let folder = tempfile::tempdir().unwrap();
        let database = |name: &str| {
            format!(
                "\u{feff}schemaName: {name}\r\ndataSources:\r\n  ds_0:\r\n    url: jdbc:mysql://db/{name}?serverTimezone=UTC\r\n    \
                 username: root\r\n    maxLifetimeMilliseconds: 1800000\r\nrules: []\r\n"
            )
        };
        let server = "rules:\n- !AUTHORITY\n  users: ['root@%:ro:ot', 'ann@:ann']\n  provider:\n    type: SCHEMA_PRIVILEGES_PERMITTED\n    \
            props: {user-schema-mappings: 'root@%=shop, root@%=staff, ann@=shop'}\n- !TRANSACTION {defaultType: LOCAL}\n";
        for (name, text) in [
            ("server.yaml", server),
            ("config-shop.yaml", &database("shop")),
            ("config-staff.yaml", &database("staff")),
            ("config-encrypt.yaml", "#schemaName: encrypt_db\n#\n"),
            ("logback.xml", "<configuration/>"),
        ] {
            fs::write(folder.path().join(name), text).unwrap();
        }
        let (settings, problems) = load(folder.path()).unwrap();
        let sources = settings.sources.iter().map(|source| &*source.name);
        assert_eq!(Vec::from_iter(sources), ["shop.ds_0", "staff.ds_0"]);
        let [root, ann] = &settings.users[..] else {
            panic!("{:?}", settings.users);
        };
        assert_eq!((&*root.password, &*ann.host), ("ro:ot", "%"));
        assert!(root.may_use("staff") && ann.may_use("shop") && !ann.may_use("staff"));
        assert_eq!(settings.transactions, TransactionKind::Local);
        assert!(problems.iter().all(|it| it.severity == Severity::Note));
        assert!(problems.iter().any(|it| it.text.contains("serverTimezone")));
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
        let group = &settings.databases[0].groups[0];
        assert_eq!((&*group.name, &*group.primary), ("bank", "one"));
        assert_eq!(group.replicas, ["two", "three"]);
        assert_eq!(group.balancer, LoadBalancer::Weighted(vec![1, 2]));
        assert_eq!(settings.sources[2].connections_max, 7);
        assert_eq!(settings.transactions, TransactionKind::Local);
        assert!(!settings.is_relay);

        fs::write(&file, text.replace("[two, three]", "[two, four]")).unwrap();
        let problems = load(&file).unwrap_err();
        let said = problems
            .iter()
            .any(|it| it.text == "bank: unknown data source four");
        assert!(said, "{problems:?}");
    }
}
