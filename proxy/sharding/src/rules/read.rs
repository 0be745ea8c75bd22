//! Parsing of ShardingSphere's YAML rules. Unsupported settings are reported with their line and
//! never silently ignored. Source:
//! apache/shardingsphere:features/sharding/core/src/main/java/org/apache/shardingsphere/sharding/yaml/config

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use diwan_core_document::{Entry, Node, TAG, Value};

use super::{
    DataNode, Diagnostic, GeneratedKey, Generator, Rules, ShardedTable, SinglePattern, Strategy,
    binding,
};
use crate::algorithm::{Algorithm, NamingScheme, row_expression};
use crate::protection;

struct RuleReader<'a> {
    diagnostics: Vec<Diagnostic>,
    rules: Rules,
    /// Algorithms of the current `!SHARDING` rule, by lower-case name.
    algorithms: HashMap<String, Arc<Algorithm>>,
    generators: HashMap<String, Generator>,
    auditors: Vec<String>,
    /// The data nodes used by any table so far.
    used_nodes: HashSet<DataNode>,
    default_column: Option<&'a str>,
}

pub(super) fn read_rules(rules: &[&Node], sources: &[&str]) -> (Rules, Vec<Diagnostic>) {
    let mut reader = RuleReader {
        diagnostics: Vec::new(),
        rules: Rules {
            sources: sources.iter().map(|&name| name.into()).collect(),
            ..Rules::default()
        },
        algorithms: HashMap::new(),
        generators: HashMap::new(),
        auditors: Vec::new(),
        used_nodes: HashSet::new(),
        default_column: None,
    };

    for rule in rules {
        match rule.get(TAG).and_then(scalar_str).unwrap_or_default() {
            "SHARDING" => reader.read_sharding_rule(rule),
            "BROADCAST" => reader.read_broadcast_rule(rule),
            "SINGLE" | "SINGLE_TABLE" => reader.read_single_rule(rule),
            "ENCRYPT" | "MASK" => {}
            tag => reader.report_error(rule.line, format!("rules: unsupported rule !{tag}")),
        }
    }

    for table in &mut reader.rules.tables {
        table.group_nodes_by_source(&reader.rules.sources);
    }
    reader.rules.protection = protection::read_rules(rules, &reader.rules, &mut reader.diagnostics);
    (reader.rules, reader.diagnostics)
}

pub(crate) fn scalar_str(node: &Node) -> Option<&str> {
    match &node.value {
        Value::Text(text) | Value::Number(text) => Some(text),
        Value::Bool(true) => Some("true"),
        Value::Bool(false) => Some("false"),
        _ => None,
    }
}

fn utc_offset_minutes(text: &str) -> Option<i16> {
    let offset = jiff::fmt::strtime::parse("%:z", text).ok()?.offset()?;
    i16::try_from(offset.seconds() / 60).ok()
}

pub(crate) fn map_entries(node: Option<&Node>) -> &[Entry] {
    match node.map(|node| &node.value) {
        Some(Value::Map(entries)) => entries,
        _ => &[],
    }
}

impl<'a> RuleReader<'a> {
    fn report_error(&mut self, line: u32, text: impl Into<String>) {
        self.diagnostics.push(Diagnostic {
            line,
            text: text.into(),
            is_fatal: true,
        });
    }

    fn report_warning(&mut self, line: u32, text: impl Into<String>) {
        self.report_error(line, text);
        if let Some(diagnostic) = self.diagnostics.last_mut() {
            diagnostic.is_fatal = false;
        }
    }

    /// Reports every key of `node` that is not in `keys`.
    fn check_keys(&mut self, node: &Node, path: &str, keys: &[&str]) {
        if !matches!(node.value, Value::Map(_) | Value::Null) {
            self.report_error(
                node.line,
                format!("{path}: expected an object, found {}", node.kind()),
            );
        }
        for entry in map_entries(Some(node)) {
            if !keys.contains(&&*entry.key) && entry.key != TAG {
                self.report_error(entry.line, format!("unknown key {path}.{}", entry.key));
            }
        }
    }

    /// Reads the `!SHARDING` rule: its algorithms, its tables and the bindings between them.
    fn read_sharding_rule(&mut self, rule: &'a Node) {
        let keys = [
            "tables",
            "autoTables",
            "bindingTables",
            "defaultDatabaseStrategy",
            "defaultTableStrategy",
            "defaultKeyGenerateStrategy",
            "defaultAuditStrategy",
            "defaultShardingColumn",
            "shardingAlgorithms",
            "keyGenerators",
            "auditors",
            "shardingCache",
            "broadcastTables",
            "scaling",
            "scalingName",
        ];

        self.check_keys(rule, "!SHARDING", &keys);
        for key in ["shardingCache", "scaling", "scalingName"] {
            if let Some(node) = rule.get(key) {
                self.report_warning(node.line, format!("{key} is ignored"));
            }
        }

        self.default_column = rule.get("defaultShardingColumn").and_then(scalar_str);

        // Algorithms, generators and auditors are read first, because the tables refer to them by
        // name.
        for entry in map_entries(rule.get("shardingAlgorithms")) {
            self.read_algorithm(entry);
        }
        for entry in map_entries(rule.get("keyGenerators")) {
            self.read_generator(entry);
        }
        for entry in map_entries(rule.get("auditors")) {
            self.read_auditor(entry);
        }

        for entry in map_entries(rule.get("tables")) {
            self.read_table(rule, entry);
        }
        for entry in map_entries(rule.get("autoTables")) {
            self.read_auto_table(rule, entry);
        }

        for group in rule
            .get("bindingTables")
            .map(Node::items)
            .unwrap_or_default()
        {
            self.read_binding_group(group);
        }
        // Before 5.4, broadcast tables had no rule of their own.
        self.read_broadcast_tables(rule.get("broadcastTables"));
    }

    fn read_algorithm(&mut self, entry: &Entry) {
        let path = format!("shardingAlgorithms.{}", entry.key);
        if let Some((kind, properties)) = self.read_type_and_props(entry, &path) {
            match Algorithm::read(&kind, &properties) {
                Ok(algorithm) => {
                    let name = entry.key.to_lowercase();
                    self.algorithms.insert(name, Arc::new(algorithm));
                }
                Err(reason) => self.report_error(entry.line, format!("{path}: {reason}")),
            }
        }
    }

    fn read_auditor(&mut self, entry: &Entry) {
        let path = format!("auditors.{}", entry.key);
        match self.read_type_and_props(entry, &path) {
            Some((kind, _)) if kind == "DML_SHARDING_CONDITIONS" => {
                self.auditors.push(entry.key.to_lowercase());
            }
            Some((kind, _)) => {
                self.report_error(entry.line, format!("{path}: unknown auditor type {kind}"))
            }
            None => {}
        }
    }

    /// Reads the `type` and `props` of an entry.
    fn read_type_and_props(
        &mut self,
        entry: &Entry,
        path: &str,
    ) -> Option<(String, Vec<(String, String)>)> {
        self.check_keys(&entry.node, path, &["type", "props"]);
        let Some(kind) = entry.node.get("type").and_then(scalar_str) else {
            self.report_error(entry.line, format!("{path} has no type"));
            return None;
        };

        let properties = map_entries(entry.node.get("props")).iter().map(|property| {
            (
                property.key.clone(),
                scalar_str(&property.node).unwrap_or_default().to_owned(),
            )
        });
        Some((kind.to_ascii_uppercase(), properties.collect()))
    }

    /// Reads an entry of `keyGenerators`. Only SNOWFLAKE has properties.
    fn read_generator(&mut self, entry: &Entry) {
        let path = format!("keyGenerators.{}", entry.key);
        let Some((kind, properties)) = self.read_type_and_props(entry, &path) else {
            return;
        };

        let mut vibration_max = 1;
        let mut offset_minutes = None;
        for (name, value) in &properties {
            match &**name {
                "epoch-utc-offset" if kind == "SNOWFLAKE" => {
                    offset_minutes = utc_offset_minutes(value);
                    if offset_minutes.is_none() {
                        self.report_error(
                            entry.line,
                            format!("{path}: {name} must be an offset such as '+09:00'"),
                        );
                    }
                }
                "max-vibration-offset" if kind == "SNOWFLAKE" => {
                    // The offset is a starting value of the key's sequence, which has 12 bits.
                    match value.parse().ok().filter(|&value: &u16| value < 4096) {
                        Some(value) => vibration_max = value,
                        None => self.report_error(
                            entry.line,
                            format!("{path}: {name} must be between 0 and 4095"),
                        ),
                    }
                }
                // The proxy reads this property itself, because it has one ID for all databases.
                "worker-id" if kind == "SNOWFLAKE" => {}
                // The generator never waits for the clock.
                "max-tolerate-time-difference-milliseconds" if kind == "SNOWFLAKE" => {
                    self.report_warning(entry.line, format!("{path}: {name} is ignored"));
                }
                _ => {
                    self.report_error(entry.line, format!("{path}: {kind} has no property {name}"))
                }
            }
        }

        let generator = match &*kind {
            "SNOWFLAKE" => Generator::Snowflake {
                vibration_max,
                offset_minutes,
            },
            "UUID" => Generator::Uuid,
            "SEQUENCE" => Generator::Sequence,
            #[cfg(test)]
            "REWRITE.FIXTURE" => Generator::Fixed(1),
            _ => {
                return self.report_error(
                    entry.line,
                    format!("{path}: unknown key generator type {kind}"),
                );
            }
        };
        self.generators.insert(entry.key.to_lowercase(), generator);
    }

    /// Reads a table's strategy from `explicit`, or else from the rule's key `default`. Returns
    /// [`Strategy::None`] if there is none, and after reporting an error.
    fn read_strategy(
        &mut self,
        rule: &Node,
        explicit: Option<&Node>,
        default: &str,
        path: &str,
    ) -> Strategy {
        let Some(node) = explicit.or_else(|| rule.get(default)) else {
            return Strategy::None;
        };

        self.check_keys(node, path, &["standard", "complex", "hint", "none"]);
        let [entry] = map_entries(Some(node)) else {
            if !map_entries(Some(node)).is_empty() {
                self.report_error(node.line, format!("{path}: expected exactly one strategy"));
            }
            return Strategy::None;
        };

        let keys: &[&str] = match &*entry.key {
            "standard" => &["shardingColumn", "shardingAlgorithmName"],
            "complex" => &["shardingColumns", "shardingAlgorithmName"],
            "hint" => &["shardingAlgorithmName"],
            _ => return Strategy::None,
        };
        self.check_keys(&entry.node, path, keys);

        let name = entry
            .node
            .get("shardingAlgorithmName")
            .and_then(scalar_str)
            .unwrap_or_default();
        let Some(algorithm) = self.algorithms.get(&name.to_lowercase()).cloned() else {
            self.report_error(entry.line, format!("{path}: unknown algorithm '{name}'"));
            return Strategy::None;
        };
        if entry.key == "hint" {
            return Strategy::Hint(algorithm);
        }

        // The first of `keys` names the columns.
        let columns = entry
            .node
            .get(keys[0])
            .and_then(scalar_str)
            .or(self.default_column);
        let columns: Vec<String> = columns
            .unwrap_or_default()
            .split(',')
            .map(|column| column.trim().to_lowercase())
            .filter(|column| !column.is_empty())
            .collect();
        if columns.is_empty() {
            self.report_error(entry.line, format!("{path}: {} is missing", keys[0]));
            return Strategy::None;
        }

        // An expression that ignores a shard key is probably a mistake.
        if let Algorithm::Inline(template) = &*algorithm {
            let missing = columns.iter().find(|column| {
                !template.has_variable(column) && !template.has_variable(&column.to_uppercase())
            });
            if let Some(missing) = missing {
                self.report_error(
                    entry.line,
                    format!("{path}: the expression does not use the column {missing}"),
                );
            }
        }

        Strategy::Columns(columns, algorithm)
    }

    fn read_generated_key(
        &mut self,
        rule: &Node,
        explicit: Option<&Node>,
        path: &str,
    ) -> Option<GeneratedKey> {
        let default = rule.get("defaultKeyGenerateStrategy");
        let node = explicit.or(default)?;
        self.check_keys(node, path, &["column", "keyGeneratorName"]);

        let setting = |key: &str| {
            let explicit = explicit.and_then(|node| node.get(key)).and_then(scalar_str);
            explicit.or_else(|| default.and_then(|node| node.get(key)).and_then(scalar_str))
        };
        let column = setting("column")?.to_owned();
        let name = setting("keyGeneratorName").map(str::to_lowercase);

        // The default generator is SNOWFLAKE.
        let generator = match &name {
            None => Some(Generator::Snowflake {
                vibration_max: 1,
                offset_minutes: None,
            }),
            Some(name) => self.generators.get(name).copied(),
        };
        match generator {
            Some(generator) => Some(GeneratedKey { column, generator }),
            None => {
                let name = name.unwrap_or_default();
                self.report_error(node.line, format!("{path}: unknown key generator '{name}'"));
                None
            }
        }
    }

    fn read_audit_strategy(&mut self, rule: &Node, explicit: Option<&Node>, path: &str) -> bool {
        let Some(node) = explicit.or_else(|| rule.get("defaultAuditStrategy")) else {
            return false;
        };
        self.check_keys(node, path, &["auditorNames", "allowHintDisable"]);
        let names = node
            .get("auditorNames")
            .map(Node::items)
            .unwrap_or_default();

        for name in names {
            let name = scalar_str(name).unwrap_or_default().to_lowercase();
            if !self.auditors.contains(&name) {
                self.report_error(node.line, format!("{path}: unknown auditor '{name}'"));
            }
        }
        !names.is_empty()
    }

    fn read_exact_key(&mut self, table: &Entry) -> Option<bool> {
        let node = table.node.get("exactShardingKey")?;
        let value = scalar_str(node).and_then(|value| value.parse().ok());
        if value.is_none() {
            self.report_error(
                node.line,
                format!("{}: exactShardingKey must be true or false", table.key),
            );
        }
        value
    }

    /// Reads an entry of `tables`, which lists its data nodes and has a strategy for each level.
    fn read_table(&mut self, rule: &Node, entry: &Entry) {
        let path = format!("tables.{}", entry.key);
        let node = &entry.node;
        let keys = [
            "logicTable",
            "actualDataNodes",
            "databaseStrategy",
            "tableStrategy",
            "keyGenerateStrategy",
            "alternativeKeys",
            "auditStrategy",
            "exactShardingKey",
            "createAhead",
        ];
        self.check_keys(node, &path, &keys);

        let names = match node.get("actualDataNodes").and_then(scalar_str) {
            Some(names) => names.to_owned(),
            // By default, the table exists under its logical name in every data source.
            None => {
                let names = self
                    .rules
                    .sources
                    .iter()
                    .map(|source| format!("{source}.{}", entry.key));
                names.collect::<Vec<_>>().join(",")
            }
        };
        let nodes = match row_expression::expand_names(&names) {
            Ok(names) => names,
            Err(reason) => {
                return self.report_error(entry.line, format!("{path}.actualDataNodes: {reason}"));
            }
        };

        let by_source = self.read_strategy(
            rule,
            node.get("databaseStrategy"),
            "defaultDatabaseStrategy",
            &format!("{path}.databaseStrategy"),
        );
        let by_table = self.read_strategy(
            rule,
            node.get("tableStrategy"),
            "defaultTableStrategy",
            &format!("{path}.tableStrategy"),
        );
        self.add_table(rule, entry, &nodes, by_source, by_table, false);
        self.read_alternative_keys(entry);
    }

    /// Reads an entry of `autoTables`, whose algorithm determines the number of physical tables.
    fn read_auto_table(&mut self, rule: &Node, entry: &Entry) {
        let path = format!("autoTables.{}", entry.key);
        let node = &entry.node;
        let keys = [
            "logicTable",
            "actualDataSources",
            "shardingStrategy",
            "keyGenerateStrategy",
            "alternativeKeys",
            "auditStrategy",
            "exactShardingKey",
        ];
        self.check_keys(node, &path, &keys);

        let sources = match node.get("actualDataSources").and_then(scalar_str) {
            Some(names) => row_expression::expand_names(names),
            None => Ok(self.rules.sources.iter().map(ToString::to_string).collect()),
        };
        let sources = match sources {
            Ok(sources) if !sources.is_empty() => sources,
            Ok(_) => return self.report_error(entry.line, format!("{path} has no data sources")),
            Err(reason) => {
                return self
                    .report_error(entry.line, format!("{path}.actualDataSources: {reason}"));
            }
        };

        let path = format!("{path}.shardingStrategy");
        let strategy = self.read_strategy(rule, node.get("shardingStrategy"), "", &path);
        let count = match &strategy {
            Strategy::Columns(_, algorithm) => algorithm.table_count(),
            _ => None,
        };
        let Some(count) = count else {
            let text = "expected MOD, HASH_MOD, VOLUME_RANGE, BOUNDARY_RANGE or AUTO_INTERVAL";
            return self.report_error(entry.line, format!("{path}: {text}"));
        };

        // The tables `NAME_0`, `NAME_1` and so on are assigned to the data sources in turn.
        let nodes: Vec<String> = (0..count as usize)
            .map(|index| format!("{}.{}_{index}", sources[index % sources.len()], entry.key))
            .collect();
        self.add_table(rule, entry, &nodes, Strategy::None, strategy, true);
        self.read_alternative_keys(entry);
    }

    fn read_alternative_keys(&mut self, table: &Entry) {
        if let Some(node) = table.node.get("alternativeKeys")
            && let Some(index) = self.rules.table_index(&table.key)
            && let Err(reason) = self.rules.tables[index].set_alternative_keys(node)
        {
            self.report_error(
                node.line,
                format!("{}.alternativeKeys: {reason}", table.key),
            );
        }
    }

    /// Adds a sharded table with the data nodes `names`, each of the form `SOURCE.TABLE`. Reports
    /// an error instead if a node is invalid or already in use.
    fn add_table(
        &mut self,
        rule: &Node,
        entry: &Entry,
        names: &[String],
        by_source: Strategy,
        by_table: Strategy,
        is_auto: bool,
    ) {
        let path = &entry.key;

        let mut nodes: Vec<DataNode> = Vec::with_capacity(names.len());
        for name in names {
            let Some((source, table)) = name.split_once('.') else {
                return self.report_error(
                    entry.line,
                    format!("{path}: '{name}' is not of the form SOURCE.TABLE"),
                );
            };
            let Some(index) = self.rules.source_index(source) else {
                return self.report_error(
                    entry.line,
                    format!("{path}: unknown data source '{source}'"),
                );
            };

            let node = DataNode {
                source: index,
                table: table.into(),
            };
            if !self.used_nodes.insert(node.clone()) {
                let text =
                    format!("{path}: data node '{name}' is listed twice, here or by another table");
                return self.report_error(entry.line, text);
            }
            nodes.push(node);
        }

        if nodes.is_empty() {
            return self.report_error(entry.line, format!("{path} has no data nodes"));
        }
        if self.rules.table_index(path).is_some() {
            return self.report_error(entry.line, format!("table {path} is defined twice"));
        }

        let key = self.read_generated_key(rule, entry.node.get("keyGenerateStrategy"), path);
        let needs_key = self.read_audit_strategy(rule, entry.node.get("auditStrategy"), path);
        let has_exact_key = self.read_exact_key(entry);
        let sources: Vec<Arc<str>> = nodes
            .iter()
            .map(|node| self.rules.sources[node.source].clone())
            .collect();
        let tables: Vec<Arc<str>> = nodes.iter().map(|node| node.table.clone()).collect();

        // Each table starts in a binding group of its own. Its layout is computed later.
        self.rules.tables.push(ShardedTable {
            name: path.clone(),
            binding: self.rules.tables.len(),
            source_naming: NamingScheme::infer(&sources, ""),
            table_naming: NamingScheme::infer(&tables, path),
            nodes,
            layout: Vec::new(),
            source_names: Vec::new(),
            by_source,
            by_table,
            alternative_keys: Vec::new(),
            is_auto,
            key,
            needs_key,
            has_exact_key,
            create_ahead: None,
        });

        if let Some(node) = entry.node.get("createAhead")
            && let Some(table) = self.rules.tables.last_mut()
            && let Err(reason) = table.set_create_ahead(scalar_str(node).unwrap_or_default())
        {
            self.report_error(node.line, format!("{path}: createAhead {reason}"));
        }
    }

    /// Parses a binding group such as `t_order, t_item` or `name:t_order,t_item`.
    fn read_binding_group(&mut self, group: &Node) {
        let text = scalar_str(group).unwrap_or_default();
        let names = text.split_once(':').map_or(text, |(_, names)| names);

        let mut first = None;
        for name in names.split(',').map(str::trim) {
            let Some(index) = self.rules.table_index(name) else {
                self.report_error(
                    group.line,
                    format!("bindingTables: '{name}' is not a sharded table"),
                );
                continue;
            };
            let Some(first) = &first else {
                first = Some(self.rules.tables[index].clone());
                continue;
            };
            if let Err(reason) = binding::align_nodes(first, &mut self.rules.tables[index]) {
                self.report_error(
                    group.line,
                    format!("bindingTables: {reason}, so they cannot be bound"),
                );
            }
        }
    }

    fn read_broadcast_rule(&mut self, rule: &Node) {
        self.check_keys(rule, "!BROADCAST", &["tables"]);
        self.read_broadcast_tables(rule.get("tables"));
    }

    fn read_broadcast_tables(&mut self, tables: Option<&Node>) {
        for table in tables.map(Node::items).unwrap_or_default() {
            for name in scalar_str(table)
                .unwrap_or_default()
                .split(',')
                .map(str::trim)
            {
                if self.rules.table_index(name).is_some() {
                    self.report_error(
                        table.line,
                        format!("!BROADCAST: {name} is already a sharded table"),
                    );
                }
                self.rules.broadcast.insert(name.to_lowercase());
            }
        }
    }

    /// Reads the `!SINGLE` rule: the default data source, and the patterns that place unsharded
    /// tables.
    fn read_single_rule(&mut self, rule: &Node) {
        self.check_keys(rule, "!SINGLE", &["tables", "defaultDataSource"]);

        if let Some(node) = rule.get("defaultDataSource") {
            let name = scalar_str(node).unwrap_or_default();
            match self.rules.source_index(name) {
                Some(index) => self.rules.default_source = index,
                None => {
                    self.report_error(node.line, format!("!SINGLE: unknown data source '{name}'"))
                }
            }
        }

        for table in rule.get("tables").map(Node::items).unwrap_or_default() {
            for name in scalar_str(table)
                .unwrap_or_default()
                .split(',')
                .map(str::trim)
            {
                // `*.*.*` and `ds_0.public.t` include a schema name, which is ignored because MySQL
                // has none.
                let parts: Vec<&str> = name.split('.').collect();
                let [source_name, .., table_name] = parts[..] else {
                    self.report_error(
                        table.line,
                        format!("!SINGLE: '{name}' is not of the form SOURCE.TABLE"),
                    );
                    continue;
                };

                let source = self.rules.source_index(source_name);
                if source.is_none() && source_name != "*" {
                    self.report_error(
                        table.line,
                        format!("!SINGLE: unknown data source '{source_name}'"),
                    );
                }
                self.rules.single.push(SinglePattern {
                    source,
                    table: (table_name != "*").then(|| table_name.to_lowercase()),
                });
            }
        }
    }
}
