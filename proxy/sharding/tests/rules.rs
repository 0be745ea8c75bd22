use diwan_core_document::{Node, parse};
use diwan_proxy_sharding::Rules;

fn rule_diagnostics(rules: &str) -> Vec<String> {
    let text = format!("rules:\n{rules}");
    let root = parse(&text, true).unwrap();
    let rules: Vec<&Node> = root.get("rules").unwrap().items().iter().collect();
    let (_, diagnostics) = Rules::read(&rules, &["ds_0", "ds_1"]);
    diagnostics
        .iter()
        .map(|diagnostic| format!("{}: {}", diagnostic.line, diagnostic.text))
        .collect()
}

#[test]
fn typical_rules_are_parsed_without_diagnostics() {
    let rules = "
- !SHARDING
  tables:
    t_order:
      actualDataNodes: ds_$->{0..1}.t_order_$->{0..1}
      tableStrategy: {standard: {shardingAlgorithmName: inline}}
    t_log: {databaseStrategy: {hint: {shardingAlgorithmName: hint}}, tableStrategy: {none: }}
    t_pair:
      actualDataNodes: ds_0.t_pair_0, ds_1.t_pair_1
      databaseStrategy: {complex: {shardingColumns: 'a, b', shardingAlgorithmName: pair}}
  autoTables:
    t_auto:
      actualDataSources: ds_${0..1}
      shardingStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: mod}}
  defaultShardingColumn: order_id
  defaultDatabaseStrategy: {none: }
  defaultKeyGenerateStrategy: {column: id, keyGeneratorName: snowflake}
  shardingAlgorithms:
    inline: {type: INLINE, props: {algorithm-expression: 't_order_$->{order_id % 2}', allow-range-query-with-inline-sharding: true}}
    hint: {type: HINT_INLINE, props: {algorithm-expression: 'ds_${value}'}}
    pair: {type: COMPLEX_INLINE, props: {algorithm-expression: 'ds_${(a + b) % 2}', sharding-columns: 'a,b'}}
    mod: {type: MOD, props: {sharding-count: 4}}
  keyGenerators: {snowflake: {type: SNOWFLAKE}}
- !BROADCAST {tables: [t_config]}
- !SINGLE {tables: ['*.*', ds_1.t_user], defaultDataSource: ds_1}
";

    assert_eq!(rule_diagnostics(rules), Vec::<String>::new());
}

#[test]
fn invalid_rules_are_reported_with_their_line() {
    let table = "- !SHARDING\n  tables:\n    t:\n      actualDataNodes: ds_0.t_${0..1}\n";
    // Each case has the rules and the first diagnostic, which starts with its line number.
    let cases = [
        (
            "- !SHARDING\n  tables: {}\n  color: red\n",
            "4: unknown key !SHARDING.color",
        ),
        (
            &*format!("{table}      colour: red\n"),
            "6: unknown key tables.t.colour",
        ),
        (
            "- !SHARDING\n  shardingAlgorithms:\n    own: {type: CLASS_BASED, props: {strategy: STANDARD, algorithmClassName: com.x.Own}}\n",
            "4: shardingAlgorithms.own: CLASS_BASED: com.x.Own is Java code and cannot run in Diwan; use an INLINE expression instead. \
             If either of two columns selects the shard, shard by one and give the table \
             `alternativeKeys: {OTHER_COLUMN: EXPRESSION}`. Then verify the rule with `diwan db check --rows`",
        ),
        (
            "- !SHARDING\n  shardingAlgorithms:\n    own: {type: MOD, props: {sharding-count: 0}}\n",
            "4: shardingAlgorithms.own: sharding-count: 0 must be greater than 0",
        ),
        (
            &*format!(
                "{table}      tableStrategy: {{standard: {{shardingColumn: id, shardingAlgorithmName: x}}}}\n"
            ),
            "6: tables.t.tableStrategy: unknown algorithm 'x'",
        ),
        (
            "- !SHARDING\n  tables:\n    t: {actualDataNodes: 'ds_7.t'}\n",
            "4: t: unknown data source 'ds_7'",
        ),
        (
            "- !SHARDING\n  tables:\n    t: {actualDataNodes: 'ds_0.t_${0..'}\n",
            "4: tables.t.actualDataNodes: expected a value at ''",
        ),
        (
            "- !SHARDING\n  tables: {a: {actualDataNodes: 'ds_0.a'}, b: {actualDataNodes: 'ds_1.b'}}\n  bindingTables: ['a,b']\n",
            "4: bindingTables: a and b have different data nodes, so they cannot be bound",
        ),
        (
            "- !SINGLE {tables: ['ds_9.t']}\n",
            "2: !SINGLE: unknown data source 'ds_9'",
        ),
        ("- !SHADOW {}\n", "2: rules: unsupported rule !SHADOW"),
    ];

    for (rules, expected) in cases {
        assert_eq!(
            rule_diagnostics(rules).first().map(|message| &**message),
            Some(expected),
            "{rules}"
        );
    }
}
