//! Tests that the stored plans of a prepared statement equal those of the planner.

use std::sync::Arc;

use diwan_proxy_sharding::{Context, Options, Planner, Schema, Value};

use crate::{add_tables, build_planner};

const RULES: &str = "rules:
- !SHARDING
  tables:
    orders: {actualDataNodes: 'ds_${0..1}.orders_${0..2}'}
    lines: {actualDataNodes: 'ds_${0..1}.lines_${0..2}'}
  bindingTables: ['orders, lines']
  defaultDatabaseStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: source}}
  defaultTableStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: table}}
  shardingAlgorithms:
    source: {type: MOD, props: {sharding-count: 2}}
    table: {type: HASH_MOD, props: {sharding-count: 3}}
";

fn shop_schema() -> Schema {
    let mut tables = Schema::default();
    add_tables(
        "ds_0",
        &[
            "orders_0: id bigint; n int",
            "lines_0: id bigint; m int",
            "single: id int",
        ],
        &mut tables,
    );
    tables
}

fn shop_planner() -> Planner {
    build_planner(
        RULES,
        &["ds_0", "ds_1"],
        Options {
            schema: shop_schema(),
            ..Options::default()
        },
    )
}

/// Executes a statement with many pairs of parameters, and returns whether a plan was reused.
fn reuses_plans(planner: &Planner, sql: &str) -> bool {
    let mut context = Context::default();
    let Some(template) = planner.route_template(sql.as_bytes(), &context) else {
        return false;
    };

    let mut values: Vec<Value> = (-2..9).map(Value::Integer).collect();
    values.extend([
        Value::Null,
        Value::Double(7.0),
        Value::Double(0.5),
        Value::Text("7".into()),
        Value::Text("7x".into()),
    ]);

    let mut is_reused = false;
    for first in &values {
        for second in &values {
            context.last_insert_id += 1;
            context.now_ms += 1000;
            let parameters = [first.clone(), second.clone()];
            let stored =
                template.stored_plan(planner, |index| parameters.get(index).cloned(), &context);
            let planned = template.plan(planner, &parameters, &context);

            assert!(
                stored.is_none_or(|stored| Ok(stored) == planned.as_ref()),
                "{sql} with {parameters:?}"
            );
            is_reused |= stored.is_some();
        }
    }

    is_reused
}

#[test]
fn a_plan_is_reused_only_if_it_depends_on_nothing_but_the_shard() {
    let planner = shop_planner();
    for (sql, expected) in [
        ("SELECT n FROM orders WHERE id = ?", true),
        (
            "SELECT COUNT(*) FROM orders WHERE n > ? AND orders.id = ? FOR UPDATE",
            true,
        ),
        ("SELECT n FROM orders WHERE id = ? ORDER BY n LIMIT ?", true),
        (
            "SELECT m FROM orders o JOIN lines l ON l.id = o.id WHERE o.id = ?",
            true,
        ),
        (
            "SELECT m FROM orders o, lines l WHERE o.id = ? AND l.id = ?",
            true,
        ),
        ("SELECT * FROM single WHERE id > ?", true),
        ("UPDATE orders SET n = ? WHERE id = ?", true),
        ("DELETE FROM orders WHERE id = ?", true),
        ("SELECT LAST_INSERT_ID() FROM orders WHERE id = ?", false),
        ("SELECT n FROM orders WHERE id = ? LIMIT ?, 1", false),
        ("SELECT n FROM orders WHERE id IN (?, ?)", false),
        ("SELECT n FROM orders WHERE id = ? OR n = ?", false),
        ("UPDATE orders SET id = ? WHERE id = ?", false),
        ("INSERT INTO orders VALUES (?, ?)", false),
    ] {
        assert_eq!(reuses_plans(&planner, sql), expected, "{sql}");
    }
}

#[test]
fn sessions_share_a_template_until_the_schema_changes() {
    let planner = shop_planner();
    let template = |select_limit| {
        let context = Context {
            select_limit,
            ..Context::default()
        };
        planner
            .route_template(b"SELECT n FROM orders WHERE id = ?", &context)
            .unwrap()
    };

    let first = template(None);
    assert!(Arc::ptr_eq(&first, &template(None)));
    assert!(!Arc::ptr_eq(&first, &template(Some(1))));

    planner.set_schema(shop_schema());
    assert!(!Arc::ptr_eq(&first, &template(None)));
}
