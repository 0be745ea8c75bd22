//! Conformance tests derived from ShardingSphere's own test cases; see tests/data/README.md.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use diwan_core_document::{Node, Value as Json, parse};

use crate::algorithm::{Algorithm, NamingScheme};
use crate::key::Key;
use crate::{Action, Argument, Context, Options, Planner, Rules, Schema, Value};

fn scalar_text(node: &Node) -> String {
    match &node.value {
        Json::Text(text) | Json::Number(text) => text.clone(),
        _ => String::new(),
    }
}

fn parse_json_lines(file: &str) -> impl Iterator<Item = Node> {
    file.lines().map(|line| parse(line, false).unwrap())
}

fn parse_key(kind: &str, value: &str) -> Key {
    match kind {
        "int" => Key::Int(value.parse().unwrap()),
        "long" => Key::Long(value.parse().unwrap()),
        "bigint" => Key::Big(value.parse().unwrap()),
        "double" => Key::Double(value.parse().unwrap()),
        "decimal" => {
            let scale = value
                .split_once('.')
                .map_or(0, |(_, fraction)| fraction.len());
            Key::Decimal(value.replace('.', "").parse().unwrap(), scale as u32)
        }
        "datetime" => Key::Time(value.parse().unwrap()),
        _ => Key::Text(value.to_owned()),
    }
}

/// Parses a range in Guava's notation, such as `[3..5)`.
fn parse_range(kind: &str, text: &str) -> (Bound<Key>, Bound<Key>) {
    let inner = &text[1..text.len() - 1];
    let (low, high) = inner.split_once("..").unwrap();
    let kind = if kind.is_empty() { "int" } else { kind };

    let bound = |value: &str, is_closed: bool| match value {
        "-∞" | "+∞" => Bound::Unbounded,
        value if is_closed => Bound::Included(parse_key(kind, value)),
        value => Bound::Excluded(parse_key(kind, value)),
    };
    (
        bound(low, text.starts_with('[')),
        bound(high, text.ends_with(']')),
    )
}

/// Replays ShardingSphere's recorded results. Each line has an algorithm, its targets and its
/// cases, and a case is `[kind, Java type, input, result, exception]`.
#[test]
fn algorithms_match_shardingsphere() {
    let mut case_count = 0;
    for line in parse_json_lines(include_str!("../tests/data/algorithms.jsonl")) {
        let kind = scalar_text(line.get("algorithm").unwrap());
        let Json::Map(properties) = &line.get("props").unwrap().value else {
            panic!("no properties");
        };
        let properties: Vec<(String, String)> = properties
            .iter()
            .map(|entry| (entry.key.clone(), scalar_text(&entry.node)))
            .collect();

        let targets: Vec<Arc<str>> = line
            .get("targets")
            .unwrap()
            .items()
            .iter()
            .map(|item| scalar_text(item).into())
            .collect();
        let naming = NamingScheme {
            prefix: "t_".to_owned(),
            digits: 1,
        };

        let algorithm = Algorithm::read(&kind, &properties);
        for case in line.get("cases").unwrap().items() {
            case_count += 1;
            let [case_kind, java_type, input, result, ..] = case.items() else {
                panic!("a case is too short");
            };
            let error = case.items().get(4).map(scalar_text);
            let case_label = format!(
                "{kind} {properties:?} {} {}",
                scalar_text(java_type),
                scalar_text(input)
            );

            // ShardingSphere has rejected the properties.
            if scalar_text(case_kind) == "setup" {
                assert!(algorithm.is_err(), "{case_label}");
                continue;
            }
            let algorithm = algorithm.as_ref().unwrap();

            if scalar_text(case_kind) == "range" {
                let (low, high) = parse_range(&scalar_text(java_type), &scalar_text(input));
                let actual = algorithm
                    .targets_for_range(&naming, &targets, low.as_ref(), high.as_ref())
                    .unwrap();
                let actual: Vec<&str> = (0..actual.len())
                    .filter(|&index| actual[index])
                    .map(|index| &*targets[index])
                    .collect();
                // Where ShardingSphere fails, Diwan queries all targets.
                let expected: Vec<String> = match error {
                    Some(_) => targets.iter().map(ToString::to_string).collect(),
                    None => result.items().iter().map(scalar_text).collect(),
                };
                assert_eq!(actual, expected, "{case_label}");
                continue;
            }

            if scalar_text(java_type) == "null" {
                // NULL cannot be represented as a key here.
                assert_eq!(error.as_deref(), Some("NullShardingValueException"));
                continue;
            }

            let key = parse_key(&scalar_text(java_type), &scalar_text(input));
            // An expression on the column `other` must not get a value for its variable.
            let column = if properties.iter().any(|(_, item)| item.contains("other")) {
                "x"
            } else {
                "id"
            };
            let actual = algorithm.target_for_keys(&naming, &targets, &[(column, &key)]);
            match (actual, error) {
                (Err(_), Some(_)) => {}
                (Ok(actual), None) => {
                    // A name that is not one of the targets selects nothing.
                    let expected = Some(scalar_text(result))
                        .filter(|name| targets.iter().any(|item| **item == **name));
                    assert_eq!(
                        actual.map(|index| targets[index].to_string()),
                        expected,
                        "{case_label}"
                    );
                }
                (actual, error) => panic!("{case_label}: {actual:?}, {error:?}"),
            }
        }
    }

    assert_eq!(case_count, 421);
}

const TABLES: [(&str, &[&str]); 16] = [
    (
        "t_account",
        &["account_id bigint", "amount int", "status varchar(50)"],
    ),
    (
        "t_account_detail",
        &["account_id bigint", "amount int", "status varchar(50)"],
    ),
    ("t_account_view", &["id bigint", "account_id bigint"]),
    ("t_account_detail_new", &["account_id bigint"]),
    ("t_user", &["id bigint", "content varchar(50)"]),
    ("t_user_extend", &["user_id bigint", "content varchar(50)"]),
    ("t_order", &["order_id bigint", "status varchar(50)"]),
    ("t_order_new", &["order_id bigint"]),
    ("t_order_item", &["order_id bigint"]),
    ("t_order_extend", &["order_id bigint"]),
    ("T_ROLE", &["id bigint", "ROLE_ID bigint"]),
    ("T_ROLE_ADMIN", &["id bigint", "ROLE_ID bigint"]),
    ("t_single", &["id bigint", "account_id bigint"]),
    ("t_single_extend", &["id bigint"]),
    ("t_config", &["id bigint", "account_id bigint"]),
    ("t_order_type", &["id bigint"]),
];

fn test_schema() -> Schema {
    let mut schema = Schema::default();

    for (table, columns) in TABLES {
        for suffix in ["", "_0", "_1"] {
            let physical = format!("{table}{suffix}");
            for column in columns {
                let (name, kind) = column.split_once(' ').unwrap();
                let is_text = kind.starts_with("varchar");
                let is_hidden = name == "status" && table.starts_with("t_account");

                let row = [
                    Some(physical.as_bytes()),
                    Some(name.as_bytes()),
                    Some(kind.as_bytes()),
                    is_text.then_some(b"utf8mb4_general_ci"),
                    Some(b"NO"),
                    Some(b""),
                    is_hidden.then_some(b"INVISIBLE"),
                ];
                let row = row.map(|value| value.map(|value: &[u8]| value));
                schema.add("db", &row);
            }
        }
    }

    schema
}

pub(crate) fn parse_rules(text: &str, sources: &[&str]) -> Rules {
    let root = parse(text, true).unwrap();
    let rules: Vec<&Node> = root.get("rules").unwrap().items().iter().collect();
    let (rules, diagnostics) = Rules::read(&rules, sources);
    assert_eq!(diagnostics, []);
    rules
}

fn parameter_value(node: &Node) -> Value {
    match &node.value {
        Json::Number(text) => Value::Integer(text.parse().unwrap()),
        _ => Value::Text(scalar_text(node).into_bytes()),
    }
}

fn distinct_words(statements: &[(String, Vec<Value>)]) -> BTreeSet<&str> {
    let words = statements.iter().flat_map(|(sql, _)| sql.split([' ', ',']));
    words.filter(|word| !word.is_empty()).collect()
}

const VALUE_COUNT_REASON: &str = "a single database rejects the row for too few values (1136)";
const LIMIT_REASON: &str = "a single database applies LIMIT once, not per shard";
const JOIN_REASON: &str =
    "ON has no shard key, so a single database would also join rows of different shards";

/// Cases that deliberately differ from ShardingSphere to match a single database, as name suffix
/// and reason.
const KNOWN_DIFFERENCES: [(&str, &str); 15] = [
    (
        "alter_table_with_single_and_single_data_node_table_with_add_foreign_constraint",
        "the constraints of a single table keep their names",
    ),
    (
        "create_view_with_sharding_table",
        "a view of a sharded table is not supported yet",
    ),
    (
        "show_tables_with_pattern_matching_filter",
        "the pattern applies to t_account, not to t_account_0",
    ),
    (
        "values_without_columns_without_id_for_literals",
        VALUE_COUNT_REASON,
    ),
    (
        "values_without_columns_without_id_for_parameters",
        VALUE_COUNT_REASON,
    ),
    (
        "select_with_pagination_with_all_columns_without_sharding_column_for_parameters",
        LIMIT_REASON,
    ),
    (
        "select_with_pagination_with_all_columns_without_sharding_column_for_literals",
        LIMIT_REASON,
    ),
    (
        "select_with_pagination_without_columns_without_sharding_column_for_parameters",
        LIMIT_REASON,
    ),
    (
        "select_with_pagination_without_columns_without_sharding_column_for_literals",
        LIMIT_REASON,
    ),
    (
        "select_binding_table_without_sharding_value_for_parameters",
        JOIN_REASON,
    ),
    (
        "select_binding_table_without_sharding_value_for_literals",
        JOIN_REASON,
    ),
    (
        "contains_order_by_projection_with_multiple_route",
        JOIN_REASON,
    ),
    (
        "shorthand_contains_group_by_projection_with_multiple_route",
        JOIN_REASON,
    ),
    (
        "shorthand_not_contains_group_by_projection_with_multiple_route",
        JOIN_REASON,
    ),
    (
        "select_with_case_when_then_in_group_by_item_and_order_by_item",
        "strings are ordered by their collation",
    ),
];

/// A physical statement and its parameters.
type PhysicalStatement = (String, Vec<Value>);

/// Returns the statements that ShardingSphere produces for a case.
fn expected_statements(case: &Node) -> Vec<PhysicalStatement> {
    case.get("outputs")
        .unwrap()
        .items()
        .iter()
        .map(|output| {
            (
                scalar_text(&output.items()[0]),
                output.items()[1]
                    .items()
                    .iter()
                    .map(parameter_value)
                    .collect(),
            )
        })
        .collect()
}

/// Returns the statements that the planner produces, or a description of what it does instead.
fn planned_statements(
    planner: &Planner,
    sql: &str,
    parameters: &[Value],
) -> Result<Vec<PhysicalStatement>, Box<dyn std::error::Error + Send + Sync>> {
    let plan = planner
        .plan(sql.as_bytes(), parameters, &Context::default())
        .map_err(|rejection| rejection.to_string())?;
    match plan.action {
        Action::Run { parts, .. } => Ok(parts
            .into_iter()
            .map(|part| {
                let parameters = part.parameters.into_iter().map(|argument| match argument {
                    Argument::Client(index) => parameters[index].clone(),
                    Argument::New(value) => value,
                });
                (String::from_utf8(part.sql).unwrap(), parameters.collect())
            })
            .collect()),
        Action::Session(command) => Err(format!("{command:?}").into()),
    }
}

/// Returns whether the planner's statements for `sql` match ShardingSphere's.
fn are_equivalent(sql: &str, actual: &[PhysicalStatement], expected: &[PhysicalStatement]) -> bool {
    // The planner analyses the same physical tables, but each only once.
    if sql.starts_with("ANALYZE") {
        return distinct_words(actual) == distinct_words(expected);
    }

    actual.len() == expected.len()
        && actual.iter().zip(expected).all(|(actual, expected)| {
            // Unlike ShardingSphere, the planner names the columns of every INSERT.
            let unnamed = actual.0.replace(" (`account_id`, `amount`)", "");
            // One case has a parameter that its statement does not use.
            unnamed == expected.0 && (actual.1 == expected.1 || !sql.contains('?'))
        })
}

/// Plans each statement of ShardingSphere's rewrite tests. A case must match its recorded result if
/// and only if it is not listed in [`KNOWN_DIFFERENCES`].
#[test]
fn rewritten_statements_match_shardingsphere() {
    let planner = Planner::new(
        parse_rules(include_str!("../tests/data/rewrite.yaml"), &["db"]),
        Options {
            database: "sharding_db".to_owned(),
            schema: test_schema(),
            cache_bytes_max: 1 << 20,
            ..Options::default()
        },
    );

    let mut is_difference_used = vec![false; KNOWN_DIFFERENCES.len()];
    let mut mismatches = Vec::new();
    let mut case_count = 0;

    for case in parse_json_lines(include_str!("../tests/data/rewrite.jsonl")) {
        case_count += 1;
        let id = scalar_text(case.get("id").unwrap());
        let sql = scalar_text(case.get("sql").unwrap());
        let parameters = case.get("parameters").map(Node::items).unwrap_or_default();
        let parameters: Vec<Value> = parameters.iter().map(parameter_value).collect();

        let expected = expected_statements(&case);
        let actual = planned_statements(&planner, &sql, &parameters);
        let is_same = actual
            .as_ref()
            .is_ok_and(|actual| are_equivalent(&sql, actual, &expected));

        let exception = KNOWN_DIFFERENCES
            .iter()
            .position(|(end, _)| id.ends_with(end));
        match (is_same, exception) {
            (true, None) => {}
            (false, Some(index)) => is_difference_used[index] = true,
            (true, Some(index)) => mismatches.push(format!(
                "{id} now matches, but is listed as an exception: '{}'",
                KNOWN_DIFFERENCES[index].1
            )),
            (false, None) => mismatches.push(format!(
                "{id}\n  {sql}\n  wanted {expected:?}\n  found  {actual:?}"
            )),
        }
    }

    assert!(
        mismatches.is_empty(),
        "{} differ:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
    assert!(
        is_difference_used
            .iter()
            .all(|&is_difference_used| is_difference_used),
        "{is_difference_used:?}: an exception is not needed"
    );
    assert_eq!(case_count, 253);
}
