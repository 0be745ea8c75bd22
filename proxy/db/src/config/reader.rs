//! Loading of the configuration files. The keys of ShardingSphere-Proxy 5.0 to 5.5 are accepted.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use diwan_core_cold::ColdSort as _;
use diwan_core_document::{Entry, Node, TAG, Value, parse};

use super::authority::DatabaseMapping;
use super::database::DatabaseSection;
use super::{ConfigFile, Diagnostic, FederationBudget, Settings, Severity, TransactionKind, User};

const FILE_BYTES_MAX: u64 = 16 << 20;
/// The default of `slow-statement-ms`.
const SLOW_STATEMENT_MS: u64 = 1000;

/// Top-level ShardingSphere keys that are accepted but ignored.
const IGNORED_KEYS: [&str; 10] = [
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
const IGNORED_RULES: [&str; 5] = [
    "SQL_PARSER",
    "SQL_TRANSLATOR",
    "SQL_FEDERATION",
    "LOGGING",
    "GLOBAL_CLOCK",
];

#[derive(Default)]
pub(super) struct ConfigReader {
    diagnostics: Vec<Diagnostic>,
    /// The keys of each file that define a logical database.
    pub(super) sections: Vec<DatabaseSection>,
    transactions: TransactionKind,
    pub(super) users: Vec<User>,
    /// The databases of each user, or `None` if all users may use all databases.
    pub(super) mappings: Option<Vec<DatabaseMapping>>,
    budget: FederationBudget,
    worker: Option<u16>,
    skips_verification: bool,
    slow_statement_ms: Option<u64>,
    files: Vec<ConfigFile>,
}

/// Loads a configuration file, or a directory with `global.yaml` and `database-*.yaml`.
///
/// # Errors
///
/// Returns all diagnostics if at least one of them is an error.
pub fn load_settings(path: &Path) -> Result<(Settings, Vec<Diagnostic>), Vec<Diagnostic>> {
    let mut reader = ConfigReader::default();
    for file in reader.list_config_files(path) {
        reader.read_file(&file);
    }
    build_settings(reader, path)
}

/// Like [`load_settings`], but for the contents of the files.
pub(crate) fn read_files(files: &[ConfigFile]) -> Result<Settings, Vec<Diagnostic>> {
    let mut reader = ConfigReader::default();
    for file in files {
        reader.read_text(Path::new(&file.name), &file.text);
    }
    build_settings(reader, Path::new("configuration")).map(|(settings, _)| settings)
}

fn build_settings(
    mut reader: ConfigReader,
    path: &Path,
) -> Result<(Settings, Vec<Diagnostic>), Vec<Diagnostic>> {
    if reader.users.is_empty() {
        reader.report_error(path, 1, "authority.users: at least one user is required");
    }

    let (databases, sources) = reader.build_databases();
    if sources.is_empty() {
        reader.report_error(path, 1, "dataSources: at least one data source is required");
    }
    reader.apply_database_mappings(&databases);

    if reader
        .diagnostics
        .iter()
        .any(|diagnostic| diagnostic.severity == Severity::Error)
    {
        return Err(reader.diagnostics);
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
        slow_statement: Duration::from_millis(
            reader.slow_statement_ms.unwrap_or(SLOW_STATEMENT_MS),
        ),
        files: reader.files,
        moving: None,
        switches: 0,
    };
    Ok((settings, reader.diagnostics))
}

impl ConfigReader {
    pub(super) fn report(
        &mut self,
        file: &Path,
        line: u32,
        text: impl Into<String>,
        severity: Severity,
    ) {
        self.diagnostics.push(Diagnostic {
            file: file.display().to_string(),
            line,
            text: text.into(),
            severity,
        });
    }

    pub(super) fn report_error(&mut self, file: &Path, line: u32, text: impl Into<String>) {
        self.report(file, line, text, Severity::Error);
    }

    pub(super) fn report_ignored(&mut self, file: &Path, line: u32, key: &str) {
        self.report(file, line, format!("{key} is ignored"), Severity::Warning);
    }

    fn list_config_files(&mut self, path: &Path) -> Vec<PathBuf> {
        let Ok(directory) = fs::read_dir(path) else {
            return vec![path.to_owned()];
        };

        let is_config_file = |path: &PathBuf| {
            let name = path
                .file_name()
                .and_then(|name| name.to_str())
                .unwrap_or_default()
                .to_ascii_lowercase();
            let is_database = name.starts_with("database-") || name.starts_with("config-");
            name.ends_with(".yaml")
                && (is_database || name == "global.yaml" || name == "server.yaml")
        };

        let mut files: Vec<PathBuf> = directory.flatten().map(|entry| entry.path()).collect();
        files.retain(is_config_file);
        files.cold_sort();
        if files.is_empty() {
            self.report_error(
                path,
                1,
                "the directory contains neither global.yaml nor database-*.yaml",
            );
        }
        files
    }

    fn read_file(&mut self, file: &Path) {
        match load_text(file) {
            Ok(text) => self.read_text(file, &text),
            Err(error) => self.report_error(file, 1, error.to_string()),
        }
    }

    /// Parses one configuration file and reads its top-level keys. If the file describes a logical
    /// database, adds a section for it.
    fn read_text(&mut self, file: &Path, text: &str) {
        let root = match parse(text, true) {
            Ok(root) => root,
            Err(malformed) => return self.report_error(file, malformed.line, malformed.problem),
        };
        self.files.push(ConfigFile::new(file, &root));

        // ShardingSphere ships example files that consist only of comments.
        if !matches!(root.value, Value::Map(_) | Value::Null) {
            return self.report_error(
                file,
                root.line,
                "the top level of the file must be a mapping",
            );
        }

        let mut section = DatabaseSection {
            file: file.to_owned(),
            ..DatabaseSection::default()
        };
        for entry in map_entries(Some(&root)) {
            let node = &entry.node;
            match &*entry.key {
                "databaseName" | "schemaName" => {
                    section.name = Some((entry.line, scalar_text(node)))
                }
                "dataSources" => {
                    self.read_data_sources(&mut section, node, root.get("dataSourceCommon"))
                }
                // Read together with `dataSources`.
                "dataSourceCommon" => {}
                "rules" => node
                    .items()
                    .iter()
                    .for_each(|rule| self.read_rule(&mut section, rule)),
                "transaction" => self.read_transaction(file, node),
                "authority" | "authentication" => self.read_authority(file, node),
                "users" => self.read_users(file, node),
                "props" => self.read_properties(file, entry),
                key if IGNORED_KEYS.contains(&key) => self.report_ignored(file, entry.line, key),
                key => self.report_error(file, entry.line, format!("unknown key {key}")),
            }
        }

        if section.name.is_some() || !section.sources.is_empty() || !section.rules.is_empty() {
            self.sections.push(section);
        }
    }

    /// Reads an item of `rules`. Before 5.3, that list also held the global settings.
    fn read_rule(&mut self, section: &mut DatabaseSection, rule: &Node) {
        match &*rule.get(TAG).map(scalar_text).unwrap_or_default() {
            "AUTHORITY" => self.read_authority(&section.file, rule),
            "TRANSACTION" => self.read_transaction(&section.file, rule),
            tag if IGNORED_RULES.contains(&tag) => {
                self.report_ignored(&section.file, rule.line, &format!("!{tag}"))
            }
            _ => {
                self.read_worker_id(&section.file, rule);
                section.rules.push(rule.clone());
            }
        }
    }

    /// Reads the `worker-id` of a rule's key generators, which all use one ID.
    fn read_worker_id(&mut self, file: &Path, rule: &Node) {
        let generators = map_entries(rule.get("keyGenerators")).iter();
        for node in generators.filter_map(|entry| entry.node.get("props")?.get("worker-id")) {
            let worker = scalar_text(node)
                .parse()
                .ok()
                .filter(|worker| *worker < 1024);
            self.worker = self.worker.or(worker);
            if worker.is_none() || worker != self.worker {
                let text = "worker-id is ignored: the proxy uses the first one between 0 and 1023";
                self.report(file, node.line, text, Severity::Warning);
            }
        }
    }

    fn read_transaction(&mut self, file: &Path, node: &Node) {
        self.transactions = match &*node.get("defaultType").map(scalar_text).unwrap_or_default() {
            "" | "XA" => TransactionKind::Xa,
            "LOCAL" => TransactionKind::Local,
            other => {
                let text =
                    format!("transaction.defaultType: {other} is not supported; use XA or LOCAL");
                return self.report_error(file, node.line, text);
            }
        };
    }

    fn read_properties(&mut self, file: &Path, properties: &Entry) {
        let mut ignored_keys = Vec::new();
        for entry in map_entries(Some(&properties.node)) {
            let limit = match &*entry.key {
                "federation-max-rows" => &mut self.budget.rows,
                "federation-max-bytes" => &mut self.budget.bytes,
                "slow-statement-ms" => self.slow_statement_ms.insert(SLOW_STATEMENT_MS),
                "verify-rule-changes" => {
                    self.skips_verification = scalar_text(&entry.node) == "false";
                    continue;
                }
                key => {
                    ignored_keys.push(key);
                    continue;
                }
            };

            match scalar_text(&entry.node).parse() {
                Ok(number) => *limit = number,
                Err(_) => self.report_error(
                    file,
                    entry.line,
                    format!("props.{} must be a whole number", entry.key),
                ),
            }
        }

        if !ignored_keys.is_empty() {
            self.report(
                file,
                properties.line,
                format!("these props are ignored: {}", ignored_keys.join(", ")),
                Severity::Warning,
            );
        }
    }
}

/// The reason why a configuration file cannot be read as text.
#[derive(Debug, thiserror::Error)]
enum FileError {
    #[error("the file is too large")]
    TooLarge,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("line {line} is not valid UTF-8")]
    InvalidUtf8 { line: usize },
}

fn load_text(file: &Path) -> Result<String, FileError> {
    if fs::metadata(file).is_ok_and(|metadata| metadata.len() > FILE_BYTES_MAX) {
        return Err(FileError::TooLarge);
    }
    // A comment may be in another encoding than UTF-8, such as GBK.
    decode_skipping_non_utf8_comments(&fs::read(file)?)
}

/// Decodes a file as UTF-8, without the comments that are not valid in that encoding.
fn decode_skipping_non_utf8_comments(bytes: &[u8]) -> Result<String, FileError> {
    let mut text = String::with_capacity(bytes.len());
    for (number, line) in bytes.split(|byte| *byte == b'\n').enumerate() {
        let chunk = line.utf8_chunks().next();
        let valid = chunk.as_ref().map_or("", |chunk| chunk.valid());
        let is_comment = valid.trim_start().starts_with('#') || valid.contains(" #");
        if valid.len() < line.len() && !is_comment {
            return Err(FileError::InvalidUtf8 { line: number + 1 });
        }
        text.extend([valid, "\n"]);
    }
    Ok(text)
}

/// Returns the entries of a mapping, or none if the node is something else.
pub(super) fn map_entries(node: Option<&Node>) -> &[Entry] {
    match node.map(|node| &node.value) {
        Some(Value::Map(entries)) => entries,
        _ => &[],
    }
}

pub(super) fn scalar_text(node: &Node) -> String {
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
    fn shardingsphere_configuration_loads_and_reports_ignored_keys() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("database-bank.yaml");
        let global = directory.path().join("global.yaml");
        fs::write(&global, "mode:\n  type: Standalone\nauthority:\n  users:\n    - user: ann@%\n      password: 123\n").unwrap();
        let text = "databaseName: bank\ndataSources:\n  ds_0:\n    url: jdbc:mysql://127.0.0.1:3411/accounts?useSSL=false\n    username: root\n    password: diwan\nrules:\n- !SINGLE\n  tables:\n    - \"*.*\"\n";
        fs::write(&file, text).unwrap();

        let (settings, diagnostics) = load_settings(directory.path()).unwrap();
        assert_eq!(
            (&*settings.databases[0].name, &*settings.sources[0].address),
            ("bank", "127.0.0.1:3411")
        );
        assert_eq!(
            (&*settings.sources[0].database, &*settings.users[0].password),
            ("accounts", "123")
        );
        assert_eq!(diagnostics.len(), 1);
        assert!(
            diagnostics[0]
                .to_string()
                .ends_with("global.yaml:1: mode is ignored")
        );

        assert!(settings.is_relay);
        assert!(load_settings(&directory.path().join("none.yaml")).is_err());
    }

    #[test]
    fn a_directory_of_release_5_1_is_read() {
        let directory = tempfile::tempdir().unwrap();
        // The files have a byte order mark, CRLF line ends and the keys of release 5.1.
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
            fs::write(directory.path().join(name), text).unwrap();
        }

        let (settings, diagnostics) = load_settings(directory.path()).unwrap();
        // Both databases call their data source `ds_0`, so the names are qualified.
        let sources = settings.sources.iter().map(|source| &*source.name);
        assert_eq!(Vec::from_iter(sources), ["shop.ds_0", "staff.ds_0"]);
        let [root, ann] = &settings.users[..] else {
            panic!("{:?}", settings.users);
        };
        // A password may contain a colon, and an empty host means any host.
        assert_eq!((&*root.password, &*ann.host), ("ro:ot", "%"));
        assert!(root.may_use("staff") && ann.may_use("shop") && !ann.may_use("staff"));
        assert_eq!(settings.transactions, TransactionKind::Local);
        // Settings without an effect, such as the URL option, cause only notes.
        assert!(
            diagnostics
                .iter()
                .all(|diagnostic| diagnostic.severity == Severity::Note)
        );
        assert!(
            diagnostics
                .iter()
                .any(|diagnostic| diagnostic.text.contains("serverTimezone"))
        );
    }

    #[test]
    fn primaries_and_replicas_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("database-bank.yaml");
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
        let (settings, _) = load_settings(&file).unwrap();
        let group = &settings.databases[0].groups[0];
        assert_eq!((&*group.name, &*group.primary), ("bank", "one"));
        assert_eq!(group.replicas, ["two", "three"]);
        assert_eq!(group.balancer, LoadBalancer::Weighted(vec![1, 2]));
        assert_eq!(settings.sources[2].connections_max, 7);
        assert_eq!(settings.transactions, TransactionKind::Local);
        assert!(!settings.is_relay);

        fs::write(&file, text.replace("[two, three]", "[two, four]")).unwrap();
        let diagnostics = load_settings(&file).unwrap_err();
        let is_reported = diagnostics
            .iter()
            .any(|diagnostic| diagnostic.text == "bank: unknown data source four");
        assert!(is_reported, "{diagnostics:?}");
    }
}
