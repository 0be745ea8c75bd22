//! Parsing of ShardingSphere's YAML rules. Unsupported settings are reported with their line and
//! never silently ignored. Source:
//! apache/shardingsphere:features/sharding/core/src/main/java/org/apache/shardingsphere/sharding/yaml/config

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use diwan_document::{Entry, Node, TAG, Value};

use super::{
    DataNode, Diagnostic, GeneratedKey, Generator, Rules, ShardedTable, SinglePattern, Strategy,
    binding,
};
use crate::algorithm::{Algorithm, Naming};
use crate::{groovy, protection};

struct Reader<'a> {
    problems: Vec<Diagnostic>,
    rules: Rules,
    /// Algorithms of the current `!SHARDING` rule, by lower-case name.
    algorithms: HashMap<String, Arc<Algorithm>>,
    generators: HashMap<String, Generator>,
    auditors: Vec<String>,
    /// The data nodes used by any table so far.
    taken: HashSet<DataNode>,
    default_column: Option<&'a str>,
}

pub(super) fn read(rules: &[&Node], sources: &[&str]) -> (Rules, Vec<Diagnostic>) {
    let mut reader = Reader {
        problems: Vec::new(),
        rules: Rules {
            sources: sources.iter().map(|&name| name.into()).collect(),
            ..Rules::default()
        },
        algorithms: HashMap::new(),
        generators: HashMap::new(),
        auditors: Vec::new(),
        taken: HashSet::new(),
        default_column: None,
    };
    for rule in rules {
        match rule.get(TAG).and_then(text).unwrap_or_default() {
            "SHARDING" => reader.sharding(rule),
            "BROADCAST" => reader.broadcast(rule),
            "SINGLE" | "SINGLE_TABLE" => reader.single(rule),
            "ENCRYPT" | "MASK" => {}
            tag => reader.fail(rule.line, format!("rules: unsupported rule !{tag}")),
        }
    }
    for table in &mut reader.rules.tables {
        table.lay_out(&reader.rules.sources);
    }
    reader.rules.protection = protection::read_rules(rules, &reader.rules, &mut reader.problems);
    (reader.rules, reader.problems)
}

pub(crate) fn text(node: &Node) -> Option<&str> {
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

pub(crate) fn entries(node: Option<&Node>) -> &[Entry] {
    match node.map(|node| &node.value) {
        Some(Value::Map(entries)) => entries,
        _ => &[],
    }
}

impl<'a> Reader<'a> {
    fn fail(&mut self, line: u32, text: impl Into<String>) {
        self.problems.push(Diagnostic {
            line,
            text: text.into(),
            is_fatal: true,
        });
    }

    fn note(&mut self, line: u32, text: impl Into<String>) {
        self.fail(line, text);
        if let Some(problem) = self.problems.last_mut() {
            problem.is_fatal = false;
        }
    }

    /// Reports every key of `node` that is not in `keys`.
    fn known(&mut self, node: &Node, place: &str, keys: &[&str]) {
        if !matches!(node.value, Value::Map(_) | Value::Null) {
            self.fail(
                node.line,
                format!("{place}: expected an object, found {}", node.kind()),
            );
        }
        for entry in entries(Some(node)) {
            if !keys.contains(&&*entry.key) && entry.key != TAG {
                self.fail(entry.line, format!("unknown key {place}.{}", entry.key));
            }
        }
    }

    fn sharding(&mut self, rule: &'a Node) {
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
        self.known(rule, "!SHARDING", &keys);
        for key in ["shardingCache", "scaling", "scalingName"] {
            if let Some(node) = rule.get(key) {
                self.note(node.line, format!("{key} is ignored"));
            }
        }
        self.default_column = rule.get("defaultShardingColumn").and_then(text);
        for entry in entries(rule.get("shardingAlgorithms")) {
            let place = format!("shardingAlgorithms.{}", entry.key);
            if let Some((kind, properties)) = self.kind(entry, &place) {
                match Algorithm::read(&kind, &properties) {
                    Ok(algorithm) => {
                        let name = entry.key.to_lowercase();
                        self.algorithms.insert(name, Arc::new(algorithm));
                    }
                    Err(why) => self.fail(entry.line, format!("{place}: {why}")),
                }
            }
        }
        for entry in entries(rule.get("keyGenerators")) {
            self.generator(entry);
        }
        for entry in entries(rule.get("auditors")) {
            let place = format!("auditors.{}", entry.key);
            match self.kind(entry, &place) {
                Some((kind, _)) if kind == "DML_SHARDING_CONDITIONS" => {
                    self.auditors.push(entry.key.to_lowercase());
                }
                Some((kind, _)) => {
                    self.fail(entry.line, format!("{place}: unknown auditor type {kind}"))
                }
                None => {}
            }
        }
        for entry in entries(rule.get("tables")) {
            self.table(rule, entry);
        }
        for entry in entries(rule.get("autoTables")) {
            self.auto_table(rule, entry);
        }
        for group in rule
            .get("bindingTables")
            .map(Node::items)
            .unwrap_or_default()
        {
            self.bind(group);
        }
        // Before 5.4, broadcast tables had no rule of their own.
        self.broadcast_tables(rule.get("broadcastTables"));
    }

    /// Reads the `type` and `props` of an entry.
    fn kind(&mut self, entry: &Entry, place: &str) -> Option<(String, Vec<(String, String)>)> {
        self.known(&entry.node, place, &["type", "props"]);
        let Some(kind) = entry.node.get("type").and_then(text) else {
            self.fail(entry.line, format!("{place} has no type"));
            return None;
        };
        let properties = entries(entry.node.get("props")).iter();
        let properties = properties.map(|it| {
            (
                it.key.clone(),
                text(&it.node).unwrap_or_default().to_owned(),
            )
        });
        Some((kind.to_ascii_uppercase(), properties.collect()))
    }

    fn generator(&mut self, entry: &Entry) {
        let place = format!("keyGenerators.{}", entry.key);
        let Some((kind, properties)) = self.kind(entry, &place) else {
            return;
        };
        let mut vibration_max = 1;
        let mut offset_minutes = None;
        for (name, value) in &properties {
            match &**name {
                "epoch-utc-offset" if kind == "SNOWFLAKE" => {
                    offset_minutes = utc_offset_minutes(value);
                    if offset_minutes.is_none() {
                        self.fail(
                            entry.line,
                            format!("{place}: {name} must be an offset such as '+09:00'"),
                        );
                    }
                }
                "max-vibration-offset" if kind == "SNOWFLAKE" => {
                    match value.parse().ok().filter(|&value: &u16| value < 4096) {
                        Some(value) => vibration_max = value,
                        None => self.fail(
                            entry.line,
                            format!("{place}: {name} must be between 0 and 4095"),
                        ),
                    }
                }
                // The proxy reads this property itself, because it has one ID for all databases.
                "worker-id" if kind == "SNOWFLAKE" => {}
                // The generator never waits for the clock.
                "max-tolerate-time-difference-milliseconds" if kind == "SNOWFLAKE" => {
                    self.note(entry.line, format!("{place}: {name} is ignored"));
                }
                _ => self.fail(
                    entry.line,
                    format!("{place}: {kind} has no property {name}"),
                ),
            }
        }
        let generator = match &*kind {
            "SNOWFLAKE" => Generator::Snowflake {
                vibration_max,
                offset_minutes,
            },
            "UUID" => Generator::Uuid,
            #[cfg(test)]
            "REWRITE.FIXTURE" => Generator::Fixed(1),
            _ => {
                return self.fail(
                    entry.line,
                    format!("{place}: unknown key generator type {kind}"),
                );
            }
        };
        self.generators.insert(entry.key.to_lowercase(), generator);
    }

    /// Reads a table's strategy, falling back to the rule's default strategy.
    fn strategy(
        &mut self,
        rule: &Node,
        own: Option<&Node>,
        default: &str,
        place: &str,
    ) -> Strategy {
        let Some(node) = own.or_else(|| rule.get(default)) else {
            return Strategy::None;
        };
        self.known(node, place, &["standard", "complex", "hint", "none"]);
        let [entry] = entries(Some(node)) else {
            if !entries(Some(node)).is_empty() {
                self.fail(node.line, format!("{place}: expected exactly one strategy"));
            }
            return Strategy::None;
        };
        let keys: &[&str] = match &*entry.key {
            "standard" => &["shardingColumn", "shardingAlgorithmName"],
            "complex" => &["shardingColumns", "shardingAlgorithmName"],
            "hint" => &["shardingAlgorithmName"],
            _ => return Strategy::None,
        };
        self.known(&entry.node, place, keys);
        let name = entry
            .node
            .get("shardingAlgorithmName")
            .and_then(text)
            .unwrap_or_default();
        let Some(algorithm) = self.algorithms.get(&name.to_lowercase()).cloned() else {
            self.fail(entry.line, format!("{place}: unknown algorithm '{name}'"));
            return Strategy::None;
        };
        if entry.key == "hint" {
            return Strategy::Hint(algorithm);
        }
        let columns = entry
            .node
            .get(keys[0])
            .and_then(text)
            .or(self.default_column);
        let columns: Vec<String> = columns
            .unwrap_or_default()
            .split(',')
            .map(|column| column.trim().to_lowercase())
            .filter(|column| !column.is_empty())
            .collect();
        if columns.is_empty() {
            self.fail(entry.line, format!("{place}: {} is missing", keys[0]));
            return Strategy::None;
        }
        if let Algorithm::Inline(template) = &*algorithm {
            let missing = columns.iter().find(|column| {
                !template.has_variable(column) && !template.has_variable(&column.to_uppercase())
            });
            if let Some(missing) = missing {
                self.fail(
                    entry.line,
                    format!("{place}: the expression does not use the column {missing}"),
                );
            }
        }
        Strategy::Columns(columns, algorithm)
    }

    fn key(&mut self, rule: &Node, own: Option<&Node>, place: &str) -> Option<GeneratedKey> {
        let default = rule.get("defaultKeyGenerateStrategy");
        let node = own.or(default)?;
        self.known(node, place, &["column", "keyGeneratorName"]);
        let of = |key: &str| {
            let own = own.and_then(|node| node.get(key)).and_then(text);
            own.or_else(|| default.and_then(|node| node.get(key)).and_then(text))
        };
        let column = of("column")?.to_owned();
        let name = of("keyGeneratorName").map(str::to_lowercase);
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
                self.fail(
                    node.line,
                    format!("{place}: unknown key generator '{name}'"),
                );
                None
            }
        }
    }

    fn needs_key(&mut self, rule: &Node, own: Option<&Node>, place: &str) -> bool {
        let Some(node) = own.or_else(|| rule.get("defaultAuditStrategy")) else {
            return false;
        };
        self.known(node, place, &["auditorNames", "allowHintDisable"]);
        let names = node
            .get("auditorNames")
            .map(Node::items)
            .unwrap_or_default();
        for name in names {
            let name = text(name).unwrap_or_default().to_lowercase();
            if !self.auditors.contains(&name) {
                self.fail(node.line, format!("{place}: unknown auditor '{name}'"));
            }
        }
        !names.is_empty()
    }

    fn exact_key(&mut self, table: &Entry) -> Option<bool> {
        let node = table.node.get("exactShardingKey")?;
        let value = text(node).and_then(|value| value.parse().ok());
        if value.is_none() {
            self.fail(
                node.line,
                format!("{}: exactShardingKey must be true or false", table.key),
            );
        }
        value
    }

    fn table(&mut self, rule: &Node, entry: &Entry) {
        let (place, node) = (format!("tables.{}", entry.key), &entry.node);
        let keys = [
            "logicTable",
            "actualDataNodes",
            "databaseStrategy",
            "tableStrategy",
            "keyGenerateStrategy",
            "auditStrategy",
            "exactShardingKey",
        ];
        self.known(node, &place, &keys);
        let names = match node.get("actualDataNodes").and_then(text) {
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
        let nodes = match groovy::expand(&names) {
            Ok(names) => names,
            Err(why) => return self.fail(entry.line, format!("{place}.actualDataNodes: {why}")),
        };
        let by_source = self.strategy(
            rule,
            node.get("databaseStrategy"),
            "defaultDatabaseStrategy",
            &format!("{place}.databaseStrategy"),
        );
        let by_table = self.strategy(
            rule,
            node.get("tableStrategy"),
            "defaultTableStrategy",
            &format!("{place}.tableStrategy"),
        );
        self.add(rule, entry, &nodes, by_source, by_table, false);
    }

    fn auto_table(&mut self, rule: &Node, entry: &Entry) {
        let (place, node) = (format!("autoTables.{}", entry.key), &entry.node);
        let keys = [
            "logicTable",
            "actualDataSources",
            "shardingStrategy",
            "keyGenerateStrategy",
            "auditStrategy",
            "exactShardingKey",
        ];
        self.known(node, &place, &keys);
        let sources = match node.get("actualDataSources").and_then(text) {
            Some(names) => groovy::expand(names),
            None => Ok(self.rules.sources.iter().map(ToString::to_string).collect()),
        };
        let sources = match sources {
            Ok(sources) if !sources.is_empty() => sources,
            Ok(_) => return self.fail(entry.line, format!("{place} has no data sources")),
            Err(why) => return self.fail(entry.line, format!("{place}.actualDataSources: {why}")),
        };
        let place = format!("{place}.shardingStrategy");
        let strategy = self.strategy(rule, node.get("shardingStrategy"), "", &place);
        let count = match &strategy {
            Strategy::Columns(_, algorithm) => algorithm.tables(),
            _ => None,
        };
        let Some(count) = count else {
            let text = "expected MOD, HASH_MOD, VOLUME_RANGE, BOUNDARY_RANGE or AUTO_INTERVAL";
            return self.fail(entry.line, format!("{place}: {text}"));
        };
        let nodes: Vec<String> = (0..count as usize)
            .map(|at| format!("{}.{}_{at}", sources[at % sources.len()], entry.key))
            .collect();
        self.add(rule, entry, &nodes, Strategy::None, strategy, true);
    }

    fn add(
        &mut self,
        rule: &Node,
        entry: &Entry,
        names: &[String],
        by_source: Strategy,
        by_table: Strategy,
        is_auto: bool,
    ) {
        let place = &entry.key;
        let mut nodes: Vec<DataNode> = Vec::with_capacity(names.len());
        for name in names {
            let Some((source, table)) = name.split_once('.') else {
                return self.fail(
                    entry.line,
                    format!("{place}: '{name}' is not of the form SOURCE.TABLE"),
                );
            };
            let Some(at) = self.rules.sources.iter().position(|it| **it == *source) else {
                return self.fail(
                    entry.line,
                    format!("{place}: unknown data source '{source}'"),
                );
            };
            let node = DataNode {
                source: at,
                table: table.into(),
            };
            if !self.taken.insert(node.clone()) {
                let text = format!(
                    "{place}: data node '{name}' is listed twice, here or by another table"
                );
                return self.fail(entry.line, text);
            }
            nodes.push(node);
        }
        if nodes.is_empty() {
            return self.fail(entry.line, format!("{place} has no data nodes"));
        }
        if self.rules.table(place).is_some() {
            return self.fail(entry.line, format!("table {place} is defined twice"));
        }
        let key = self.key(rule, entry.node.get("keyGenerateStrategy"), place);
        let needs_key = self.needs_key(rule, entry.node.get("auditStrategy"), place);
        let has_exact_key = self.exact_key(entry);
        let sources: Vec<Arc<str>> = nodes
            .iter()
            .map(|node| self.rules.sources[node.source].clone())
            .collect();
        let tables: Vec<Arc<str>> = nodes.iter().map(|node| node.table.clone()).collect();
        self.rules.tables.push(ShardedTable {
            name: place.clone(),
            binding: self.rules.tables.len(),
            source_naming: Naming::of(&sources, ""),
            table_naming: Naming::of(&tables, place),
            nodes,
            layout: Vec::new(),
            source_names: Vec::new(),
            by_source,
            by_table,
            is_auto,
            key,
            needs_key,
            has_exact_key,
        });
    }

    /// Parses a binding group such as `t_order, t_item` or `name:t_order,t_item`.
    fn bind(&mut self, group: &Node) {
        let names = text(group).unwrap_or_default();
        let names = names.split_once(':').map_or(names, |(_, names)| names);
        let mut first = None;
        for name in names.split(',').map(str::trim) {
            let Some(at) = self.rules.table(name) else {
                self.fail(
                    group.line,
                    format!("bindingTables: '{name}' is not a sharded table"),
                );
                continue;
            };
            let Some(first) = &first else {
                first = Some(self.rules.tables[at].clone());
                continue;
            };
            if let Err(why) = binding::align(first, &mut self.rules.tables[at]) {
                self.fail(
                    group.line,
                    format!("bindingTables: {why}, so they cannot be bound"),
                );
            }
        }
    }

    fn broadcast(&mut self, rule: &Node) {
        self.known(rule, "!BROADCAST", &["tables"]);
        self.broadcast_tables(rule.get("tables"));
    }

    fn broadcast_tables(&mut self, tables: Option<&Node>) {
        for table in tables.map(Node::items).unwrap_or_default() {
            for name in text(table).unwrap_or_default().split(',').map(str::trim) {
                if self.rules.table(name).is_some() {
                    self.fail(
                        table.line,
                        format!("!BROADCAST: {name} is already a sharded table"),
                    );
                }
                self.rules.broadcast.insert(name.to_lowercase());
            }
        }
    }

    fn single(&mut self, rule: &Node) {
        self.known(rule, "!SINGLE", &["tables", "defaultDataSource"]);
        let source = |rules: &Rules, name: &str| rules.sources.iter().position(|it| **it == *name);
        if let Some(node) = rule.get("defaultDataSource") {
            let name = text(node).unwrap_or_default();
            match source(&self.rules, name) {
                Some(at) => self.rules.default_source = at,
                None => self.fail(node.line, format!("!SINGLE: unknown data source '{name}'")),
            }
        }
        for table in rule.get("tables").map(Node::items).unwrap_or_default() {
            for name in text(table).unwrap_or_default().split(',').map(str::trim) {
                // `*.*.*` and `ds_0.public.t` include a schema name, which is ignored because MySQL
                // has none.
                let parts: Vec<&str> = name.split('.').collect();
                let (Some(&first), Some(&last), true) =
                    (parts.first(), parts.last(), parts.len() > 1)
                else {
                    self.fail(
                        table.line,
                        format!("!SINGLE: '{name}' is not of the form SOURCE.TABLE"),
                    );
                    continue;
                };
                let at = source(&self.rules, first);
                if at.is_none() && first != "*" {
                    self.fail(
                        table.line,
                        format!("!SINGLE: unknown data source '{first}'"),
                    );
                }
                self.rules.single.push(SinglePattern {
                    source: at,
                    table: (last != "*").then(|| last.to_lowercase()),
                });
            }
        }
    }
}
