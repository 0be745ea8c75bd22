//! Tests of `alternativeKeys`. The rules have the shapes of those of nageoffer/12306, whose order
//! numbers end with six digits of the user's ID, and of java-up-up/damai, whose order numbers share
//! their lowest bits with it.

use std::collections::HashMap;

use diwan_core_document::{Node, parse};
use diwan_proxy_sharding::{Action, Context, Options, Plan, Planner, Rules, Value};

use crate::{add_tables, build_planner};

/// The shard depends on the Java hash code of the last six digits, as a string.
const DIGITS: &str = "rules:
- !SHARDING
  tables:
    orders:
      actualDataNodes: ds_${0..1}.orders_${0..3}
      tableStrategy: {standard: {shardingAlgorithmName: orders}}
      alternativeKeys: {order_no: '1${order_no.substring(order_no.length() - 6)}'}
    item:
      actualDataNodes: ds_${0..1}.item_${0..3}
      tableStrategy: {standard: {shardingAlgorithmName: item}}
      alternativeKeys: {order_no: '1${order_no.substring(order_no.length() - 6)}'}
  bindingTables: ['orders, item']
  defaultShardingColumn: user_id
  defaultDatabaseStrategy: {standard: {shardingAlgorithmName: source}}
  shardingAlgorithms:
    source: {type: INLINE, props: {algorithm-expression: 'ds_${(HASH % 8).intdiv(4)}'}}
    orders: {type: INLINE, props: {algorithm-expression: 'orders_${HASH % 4}'}}
    item: {type: INLINE, props: {algorithm-expression: 'item_${HASH % 4}'}}
";
const HASH: &str = "Math.abs(user_id.toString().substring(Math.max(user_id.toString().length() - 6, 0)).hashCode())";

/// The two lowest bits select the table, and the next one the data source.
const BITS: &str = "rules:
- !SHARDING
  tables:
    orders:
      actualDataNodes: ds_${0..1}.orders_${0..3}
      alternativeKeys: {order_no: '${order_no}'}
    item:
      actualDataNodes: ds_${0..1}.item_${0..3}
      alternativeKeys: {order_no: '${order_no}'}
  bindingTables: ['orders, item']
  defaultShardingColumn: user_id
  defaultDatabaseStrategy: {standard: {shardingAlgorithmName: source}}
  defaultTableStrategy: {standard: {shardingAlgorithmName: table}}
  shardingAlgorithms:
    source: {type: INLINE, props: {algorithm-expression: 'ds_${user_id >> 2 & 1}'}}
    table: {type: MOD, props: {sharding-count: 4}}
";

fn order_planner(rules: &str, number_type: &str) -> Planner {
    let mut options = Options::default();
    for source in ["ds_0", "ds_1"] {
        for name in ["orders", "item"] {
            for index in 0..4 {
                let table =
                    format!("{name}_{index}: user_id bigint; order_no {number_type}; n int");
                add_tables(source, &[&table], &mut options.schema);
            }
        }
    }
    build_planner(&rules.replace("HASH", HASH), &["ds_0", "ds_1"], options)
}

/// Returns the data source and the suffix of each physical table of `orders` that a plan uses.
fn shards(plan: &Plan) -> Vec<String> {
    let Action::Run { parts, .. } = &plan.action else {
        panic!("{plan:?}")
    };
    let mut shards = Vec::new();
    for part in parts {
        for rest in String::from_utf8_lossy(&part.sql).split("orders_").skip(1) {
            shards.push(format!("{}.{}", part.source, &rest[..1]));
        }
    }
    shards
}

fn route(planner: &Planner, sql: &str) -> Result<Vec<String>, String> {
    let plan = planner.plan(sql.as_bytes(), &[], &Context::default());
    plan.map(|plan| shards(&plan))
        .map_err(|rejection| rejection.reason)
}

/// Verifies that both keys select `shard`.
fn assert_shard(planner: &Planner, user: i128, order: &str, shard: &str) {
    for sql in [
        format!("INSERT INTO orders VALUES ({user}, '{order}', 0)"),
        format!("SELECT * FROM orders WHERE user_id = {user}"),
        format!("DELETE FROM orders WHERE order_no IN ('{order}')"),
        format!("SELECT 1 FROM orders o JOIN item i USING (order_no) WHERE i.order_no = '{order}'"),
        format!("UPDATE orders SET order_no = '{order}' WHERE user_id = {user}"),
    ] {
        assert_eq!(route(planner, &sql), Ok(vec![shard.to_owned()]), "{sql}");
    }
}

#[test]
fn either_key_selects_the_shard_of_the_last_digits() {
    let planner = order_planner(DIGITS, "varchar(64)");
    for user in (1_683_025_552_364_000_000..).step_by(9973).take(60) {
        let digits = format!("{:06}", user % 1_000_000);
        let hash = digits.bytes().fold(0i32, |hash, digit| {
            hash.wrapping_mul(31).wrapping_add(digit.into())
        });
        let shard = format!("ds_{}.{}", hash.abs() % 8 / 4, hash.abs() % 4);
        assert_shard(
            &planner,
            user,
            &format!("1790000000000000001{digits}"),
            &shard,
        );
    }

    // The expression cannot be evaluated for this value.
    assert_eq!(
        route(&planner, "SELECT 1 FROM orders WHERE order_no = '1'")
            .unwrap()
            .len(),
        8
    );
    assert!(route(&planner, "INSERT INTO orders VALUES (1, '1', 0)").is_err());
}

#[test]
fn either_key_selects_the_shard_of_the_lowest_bits() {
    let planner = order_planner(BITS, "bigint");
    for user in 1000..1016 {
        let order = 987_654_321 << 22 | user & 63;
        assert_shard(
            &planner,
            user,
            &order.to_string(),
            &format!("ds_{}.{}", user >> 2 & 1, user & 3),
        );
    }
    let join = "SELECT o.n FROM orders o JOIN item i ON i.order_no = o.order_no";
    assert_eq!(route(&planner, join).unwrap().len(), 8);
}

#[test]
fn writes_cannot_make_the_keys_disagree() {
    let planner = order_planner(BITS, "bigint");
    for sql in [
        "INSERT INTO orders VALUES (1, 9, 0), (1, 10, 0)",
        "INSERT INTO orders VALUES (1, 13, 0)",
        "INSERT INTO orders VALUES (1, 8 + 2, 0)",
        "INSERT INTO orders (user_id) VALUES (1)",
        "INSERT INTO orders (order_no) VALUES (1)",
        "INSERT INTO orders VALUES (1, 9, 0) ON DUPLICATE KEY UPDATE order_no = 10",
        "INSERT INTO orders SELECT user_id, n, 0 FROM item",
        "UPDATE orders SET order_no = n WHERE user_id = 1",
        "UPDATE orders SET user_id = n WHERE order_no = 1",
        "UPDATE orders SET order_no = 10",
        "ALTER TABLE orders DROP order_no",
    ] {
        assert!(route(&planner, sql).is_err(), "{sql}");
    }

    // These statements succeed only if the rows already have the value.
    for sql in [
        "UPDATE orders SET order_no = 10 WHERE user_id = 1",
        "UPDATE orders SET user_id = 2 WHERE order_no = 9",
    ] {
        let plan = planner.plan(sql.as_bytes(), &[], &Context::default());
        assert!(plan.unwrap().guard.is_some(), "{sql}");
    }
}

#[test]
fn stored_plans_equal_those_of_the_planner() {
    let planner = order_planner(BITS, "bigint");
    let context = Context::default();
    for condition in [
        "order_no = ? AND n = ?",
        "user_id = ? AND n = ?",
        "user_id = ? AND order_no = ?",
    ] {
        let sql = format!("SELECT n FROM orders WHERE {condition}");
        let template = planner.route_template(sql.as_bytes(), &context).unwrap();
        let mut reuses = 0;
        for pair in 0..256 {
            let values = [pair / 16, pair % 16].map(Value::Integer);
            let stored = template
                .stored_plan(&planner, |index| values.get(index).cloned(), &context)
                .cloned();
            let planned = template.plan(&planner, &values, &context).unwrap();
            reuses += usize::from(stored.is_some());
            assert!(
                stored.is_none_or(|stored| stored == planned),
                "{sql}: {values:?}"
            );
        }
        assert!(reuses > 0, "{sql}");
    }
}

#[test]
fn a_new_alternative_key_is_verified_against_the_stored_rows() {
    let with_key = order_planner(BITS, "bigint");
    let without_key = order_planner(&BITS.replace("alternativeKeys", "#"), "bigint");
    let successors = HashMap::from(["ds_0", "ds_1"].map(|name| (name.into(), name.into())));
    assert!(
        without_key
            .placement_checks(&with_key, &successors)
            .is_empty()
    );

    let checks = with_key.placement_checks(&without_key, &successors);
    assert_eq!(checks.len(), 16);
    let is_valid = |order: Option<&str>| {
        let row = [Some(b"8".to_vec()), order.map(Vec::from)];
        with_key.placement_violation(&checks[0], &row).is_none()
    };
    assert!(is_valid(Some("16")) && is_valid(None) && !is_valid(Some("17")));
}

#[test]
fn invalid_alternative_keys_are_reported() {
    for (keys, error) in [
        ("[order_no]", "expected an object"),
        ("{order_no: order_no}", "does not use the column order_no"),
        ("{user_id: '${user_id}'}", "already the shard key"),
    ] {
        let root = parse(&BITS.replace("{order_no: '${order_no}'}", keys), true).unwrap();
        let rules: Vec<&Node> = root.get("rules").unwrap().items().iter().collect();
        let (_, diagnostics) = Rules::read(&rules, &["ds_0", "ds_1"]);
        assert!(diagnostics[0].text.contains(error), "{diagnostics:?}");
    }
}
