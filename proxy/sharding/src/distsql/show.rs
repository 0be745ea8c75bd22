//! The result of `SHOW SHARDING TABLE RULES`.

use diwan_core_document::{Entry, Node, TAG};

use super::yaml::scalar_text;
use crate::rules::read::map_entries;

/// The columns of [`describe_table_rules`].
pub const TABLE_RULE_COLUMNS: [&str; 16] = [
    "table",
    "actual_data_nodes",
    "actual_data_sources",
    "database_strategy_type",
    "database_sharding_column",
    "database_sharding_algorithm_type",
    "database_sharding_algorithm_props",
    "table_strategy_type",
    "table_sharding_column",
    "table_sharding_algorithm_type",
    "table_sharding_algorithm_props",
    "key_generate_column",
    "key_generator_type",
    "key_generator_props",
    "auditor_types",
    "allow_hint_disable",
];

/// Returns one row for each sharded table in the configuration of a logical database.
pub fn describe_table_rules(root: &Node) -> Vec<Vec<String>> {
    let rules = root.get("rules").map(Node::items).unwrap_or_default();
    let mut rows = Vec::new();
    for rule in rules
        .iter()
        .filter(|rule| scalar_text(rule.get(TAG)) == "SHARDING")
    {
        let tables = map_entries(rule.get("tables"))
            .iter()
            .chain(map_entries(rule.get("autoTables")));
        rows.extend(tables.map(|table| describe_table(rule, table)));
    }
    rows
}

/// Returns a table's row of `SHOW SHARDING TABLE RULES`, in the order of [`TABLE_RULE_COLUMNS`].
fn describe_table(
    rule: &Node,
    Entry {
        key: name,
        node: table,
        ..
    }: &Entry,
) -> Vec<String> {
    // A table without a strategy of its own uses the rule's default.
    let strategy = |kind: &str| {
        table
            .get(&format!("{kind}Strategy"))
            .or_else(|| rule.get(&format!("default{kind}Strategy")))
    };
    let setting = |kind: &str, key: &str| strategy(kind)?.get(key);
    // An auto table has one strategy, which is shown as its table strategy.
    let auto_strategy = table.get("shardingStrategy");

    let mut row = vec![
        name.clone(),
        scalar_text(table.get("actualDataNodes")),
        scalar_text(table.get("actualDataSources")),
    ];
    row.extend(describe_strategy(
        rule,
        strategy("database").filter(|_| auto_strategy.is_none()),
    ));
    row.extend(describe_strategy(rule, auto_strategy.or(strategy("table"))));

    row.push(scalar_text(setting("keyGenerate", "column")));
    row.extend(describe_algorithm(
        rule.get("keyGenerators"),
        setting("keyGenerate", "keyGeneratorName"),
    ));

    let auditors = setting("audit", "auditorNames")
        .map(Node::items)
        .unwrap_or_default();
    let auditors = auditors
        .iter()
        .map(|name| describe_algorithm(rule.get("auditors"), Some(name)));
    row.push(auditors.map(|[kind, _]| kind).collect::<Vec<_>>().join(","));
    row.push(scalar_text(setting("audit", "allowHintDisable")));
    row
}

/// Returns a strategy's type, its columns, and the type and properties of its algorithm.
fn describe_strategy(rule: &Node, strategy: Option<&Node>) -> [String; 4] {
    let Some(Entry {
        key: kind, node, ..
    }) = map_entries(strategy).first()
    else {
        return Default::default();
    };

    let default_column = rule
        .get("defaultShardingColumn")
        .filter(|_| kind == "standard");
    let columns = node
        .get("shardingColumn")
        .or(node.get("shardingColumns"))
        .or(default_column);
    let [algorithm, properties] = describe_algorithm(
        rule.get("shardingAlgorithms"),
        node.get("shardingAlgorithmName"),
    );

    [
        kind.to_ascii_uppercase(),
        scalar_text(columns),
        algorithm,
        properties,
    ]
}

/// Returns the type and the properties of a named algorithm.
fn describe_algorithm(algorithms: Option<&Node>, name: Option<&Node>) -> [String; 2] {
    let setting = |key: &str| algorithms?.get(&scalar_text(name))?.get(key);
    let properties = map_entries(setting("props"))
        .iter()
        .map(|entry| format!("{}={}", entry.key, scalar_text(Some(&entry.node))));
    [
        scalar_text(setting("type")),
        properties.collect::<Vec<_>>().join(","),
    ]
}
