//! Tests of the statements of ordinary applications: functions, migrations, bulk changes and lists.

use diwan_core_document::{Node, parse};
use diwan_proxy_sharding::{
    Access, Action, Context, FragmentRows, Options, Part, Plan, Planner, Rejection, Rules, Schema,
    WriteStep, json_expression,
};
use proptest::prelude::*;

const RULES: &str = "
rules:
- !SHARDING
  tables:
    sale: {actualDataNodes: 'ds_${0..1}.sale', keyGenerateStrategy: {column: id, keyGeneratorName: flake}}
    sale_old: {actualDataNodes: 'ds_${0..1}.sale_old'}
    person: {actualDataNodes: 'ds_${0..1}.person'}
    coupon:
      actualDataNodes: ds_${0..1}.coupon
      databaseStrategy: {standard: {shardingColumn: code, shardingAlgorithmName: hash}}
      # exactShardingKey: true
    visit:
      actualDataNodes: ds_0.visit_${10..11}
      databaseStrategy: {none: }
      tableStrategy: {standard: {shardingColumn: made, shardingAlgorithmName: hour}}
  defaultDatabaseStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: modulo}}
  shardingAlgorithms:
    modulo: {type: MOD, props: {sharding-count: 2}}
    hash: {type: HASH_MOD, props: {sharding-count: 2}}
    hour:
      type: INTERVAL
      props:
        datetime-pattern: 'yyyy-MM-dd HH:mm:ss'
        datetime-lower: '2026-01-01 10:00:00'
        datetime-upper: '2026-01-01 11:59:59'
        sharding-suffix-pattern: HH
        datetime-interval-unit: HOURS
  keyGenerators:
    flake:
      type: SNOWFLAKE
      # props: {epoch-utc-offset: '+09:00'}
- !BROADCAST {tables: [kind]}
";

const SOURCES: [&str; 2] = ["ds_0", "ds_1"];

const FUNCTIONS: [(&str, &str); 4] = [
    ("tidy", "RETURN REPLACE(a, 'update', '')"),
    ("current_number", "RETURN (SELECT n FROM counter)"),
    (
        "next_number",
        "BEGIN DO 1; UPDATE counter SET n = n + 1; RETURN 1; END",
    ),
    ("next_code", "RETURN CONCAT('c', next_number())"),
];

/// Views with their definitions. The proxy's account cannot read the last one.
const VIEWS: [(&str, &str); 6] = [
    ("tidy_view", "select `shop_1`.`tidy`('it\\'s') AS `id`"),
    ("reading_view", "select `current_number`() AS `id`"),
    ("writing_view", "select `next_code`() AS `id`"),
    ("nested_view", "select `id` from `shop_1`.`writing_view`"),
    ("foreign_view", "select `other`.`unknown`() AS `id`"),
    ("hidden_view", ""),
];

/// Returns the rules with their optional settings.
fn tuned_rules() -> String {
    RULES.replace("# ", "")
}

/// Returns a planner for `rules`. All data sources have the same tables, each with the same four
/// columns. Only `ds_1` has the stored functions and the views.
fn shop_planner(rules: &str) -> Planner {
    let mut schema = Schema::default();
    for source in SOURCES {
        for table in ["sale", "person", "coupon", "kind", "visit_10", "visit_11"] {
            for (column, sql_type, key) in [
                ("id", "bigint", "PRI"),
                ("seller", "int", ""),
                ("code", "varchar(9)", ""),
                ("made", "datetime", ""),
            ] {
                let row = [table, column, sql_type, "utf8mb4_general_ci", "NO", key, ""];
                schema.add(source, &row.map(|value| Some(value.as_bytes())));
            }
        }
    }

    // The rows have the format of `NAMES_QUERY`, in which kind 2 is a function and 3 is a view.
    for (name, body) in FUNCTIONS {
        schema.add_name(
            "ds_1",
            &[
                None,
                Some(name.as_bytes()),
                Some(b"2"),
                Some(b"NO SQL"),
                Some(body.as_bytes()),
            ],
        );
    }
    for (name, definition) in VIEWS {
        let column = [name, "id", "int"];
        let view = [name, name, "3", "", definition];
        schema.add("ds_1", &column.map(|value| Some(value.as_bytes())));
        schema.add_name("ds_1", &view.map(|value| Some(value.as_bytes())));
    }

    crate::build_planner(
        rules,
        &SOURCES,
        Options {
            schema,
            worker: Some(0),
            ..Options::default()
        },
    )
}

fn plan_with(rules: &str, sql: &str) -> Result<Plan, Rejection> {
    let context = Context {
        now_ms: 1_800_000_000_000,
        ..Context::default()
    };
    shop_planner(rules).plan(sql.as_bytes(), &[], &context)
}

fn plan_sql(sql: &str) -> Result<Plan, Rejection> {
    plan_with(RULES, sql)
}

fn normalized_sql(sql: &[u8]) -> String {
    String::from_utf8_lossy(sql)
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

fn describe_parts(plan: &Plan) -> Vec<String> {
    let Action::Run { parts, .. } = &plan.action else {
        panic!("{plan:?}")
    };
    parts
        .iter()
        .map(|Part { source, sql, .. }| format!("{source}: {}", normalized_sql(sql)))
        .collect()
}

#[test]
fn locks_and_functions_run_on_one_primary() {
    for (sql, source, access) in [
        ("SELECT GET_LOCK('a', 0)", "ds_0", Access::Lock),
        ("DO RELEASE_LOCK('a')", "ds_0", Access::Lock),
        ("SELECT IS_FREE_LOCK('a')", "ds_0", Access::Lock),
        ("SELECT tidy('a')", "ds_1", Access::Lock),
        ("SELECT current_number()", "ds_1", Access::Lock),
        ("SELECT next_code()", "ds_1", Access::Write),
        ("SELECT NEXT VALUE FOR numbers", "ds_0", Access::Write),
        (
            "/* ShardingSphere hint: dataSourceName=ds_1 */ SELECT 1",
            "ds_1",
            Access::Read,
        ),
    ] {
        let plan = plan_sql(sql).unwrap();
        assert_eq!(plan.access, access, "{sql}");
        assert!(
            matches!(&describe_parts(&plan)[..], [part] if part.starts_with(source)),
            "{sql}"
        );
    }
}

#[test]
fn only_functions_without_side_effects_are_federated() {
    let federate = |function: &str| {
        let sql = format!("SELECT {function}(code) FROM sale");
        let federation = shop_planner(RULES)
            .federate(sql.as_bytes(), &[], &Context::default(), true)
            .ok()??;
        assert_eq!(&*federation.query.source, "ds_1");
        Some(federation.reads_real_tables)
    };

    assert_eq!(
        FUNCTIONS.map(|(name, _)| federate(name)),
        [Some(false), Some(true), None, None]
    );
}

#[test]
fn a_view_has_the_side_effects_of_its_functions() {
    for (index, (view, _)) in VIEWS.into_iter().enumerate() {
        let has_side_effects = index >= 2;

        let access = plan_sql(&format!("SELECT * FROM {view}")).unwrap().access;
        assert_eq!(access == Access::Write, has_side_effects, "{view}");

        let join = format!("SELECT sale.id FROM sale JOIN {view} v ON v.id = sale.seller");
        let federation =
            shop_planner(RULES).federate(join.as_bytes(), &[], &Context::default(), true);
        assert_eq!(federation.is_err(), has_side_effects, "{view}");

        let definition = plan_sql(&format!("SHOW CREATE VIEW {view}")).unwrap();
        assert_ne!(definition.access, Access::Write, "{view}");
    }
}

#[test]
fn rejections_name_their_cause() {
    // Each case is a statement and a part of the message that must explain its rejection.
    for (sql, cause) in [
        (
            "SELECT GET_LOCK(code, 0) FROM sale WHERE id = 1",
            "named locks",
        ),
        (
            "UPDATE sale SET code = tidy(code)",
            "does not exist in ds_0",
        ),
        ("UPDATE sale SET seller = (@n := @n + 1)", "user variable"),
        ("SELECT MATCH (code) AGAINST ('a') FROM sale", "relevance"),
        ("ALTER TABLE sale ADD x INT, DROP id", "shard key"),
        ("ALTER TABLE sale RENAME COLUMN `ID` TO x", "shard key"),
        ("ALTER TABLE sale CHANGE id x BIGINT", "shard key"),
        (
            "ALTER TABLE visit MODIFY made DATETIME ON UPDATE NOW()",
            "without moving",
        ),
        (
            "ALTER TABLE sale ADD FOREIGN KEY (seller) REFERENCES person (id)",
            "another shard",
        ),
        (
            "CREATE TABLE sale (id INT, up INT, FOREIGN KEY (up) REFERENCES sale (id))",
            "another shard",
        ),
        ("RENAME TABLE sale TO coupon", "same sharding"),
        ("ALTER TABLE sale RENAME TO other", "same sharding"),
        (
            "RENAME TABLE sale TO sale_old, person TO sale, sale_old TO person",
            "exchange",
        ),
        ("CREATE TABLE sale LIKE visit", "not in data source ds_1"),
        (
            "SELECT 1 FROM coupon a JOIN coupon b USING (code) FOR UPDATE",
            "exactShardingKey",
        ),
    ] {
        let rejection = plan_sql(sql).unwrap_err();
        assert!(rejection.to_string().contains(cause), "{sql}: {rejection}");
    }
}

#[test]
fn ddl_guard_selects_the_rows_that_the_change_would_misplace() {
    for (change, condition) in [
        ("sale ADD n INT AUTO_INCREMENT UNIQUE", Some("TRUE")),
        (
            "sale MODIFY id BIGINT AUTO_INCREMENT",
            Some("`id` = 0 OR `id` IS NULL"),
        ),
        (
            "sale MODIFY id TINYINT UNSIGNED",
            Some("`id` < 0 OR `id` > 255"),
        ),
        (
            "coupon CHANGE code code VARCHAR(5)",
            Some("CHAR_LENGTH(`code`) > 5"),
        ),
        ("coupon MODIFY code INT", Some("TRUE")),
        (
            "kind ADD (a INT, b CHAR(36) DEFAULT (UUID()))",
            Some("TRUE"),
        ),
        (
            "sale MODIFY id BIGINT COMMENT 'x', DROP KEY id, AUTO_INCREMENT = 5",
            None,
        ),
        ("sale ADD FOREIGN KEY (id) REFERENCES person (id)", None),
    ] {
        let guard = plan_sql(&format!("ALTER TABLE {change}")).unwrap().guard;

        let actual = guard.map(|guard| {
            normalized_sql(&guard.parts[0].sql)
                .split_once(" WHERE ")
                .unwrap()
                .1
                .replace(" LIMIT 1", "")
        });
        assert_eq!(actual.as_deref(), condition, "{change}");
    }
}

#[test]
fn an_insert_by_position_names_its_columns() {
    assert_eq!(
        describe_parts(
            &plan_sql("INSERT INTO visit VALUES (1, 2, 'a', '2026-01-01 11:30:00')").unwrap()
        ),
        [
            "ds_0: INSERT INTO visit_11 (`id`, `seller`, `code`, `made`) VALUES (1, 2, 'a', '2026-01-01 11:30:00')"
        ]
    );
}

#[test]
fn the_time_of_day_selects_the_shard() {
    let sql = "SELECT 1 FROM visit WHERE made = '2026-01-01 11:30:00'";
    assert!(describe_parts(&plan_sql(sql).unwrap())[0].contains("visit_11"));
}

#[test]
fn an_exact_string_key_selects_one_shard() {
    // Java's hash code of "a" is 97.
    let lookup = "SELECT 1 FROM coupon WHERE code = 'a'";
    assert_eq!(describe_parts(&plan_sql(lookup).unwrap()).len(), 2);
    assert_eq!(
        describe_parts(&plan_with(&tuned_rules(), lookup).unwrap()),
        [format!("ds_1: {lookup}")]
    );

    let join = plan_with(
        &tuned_rules(),
        "SELECT 1 FROM coupon a JOIN coupon b USING (code) FOR UPDATE",
    );
    assert_eq!(describe_parts(&join.unwrap()).len(), 2);
}

#[test]
fn eastern_epoch_offset_increases_snowflake_timestamps() {
    let time_ms = |rules: &str| {
        plan_with(rules, "INSERT INTO sale (seller) VALUES (1)")
            .unwrap()
            .generated_key
            .unwrap()
            >> 22
    };

    assert_eq!(time_ms(&tuned_rules()) - time_ms(RULES), 3_600_000);
}

#[test]
fn optional_settings_are_suggested_and_validated() {
    let read = |text: &str| {
        let root = parse(text, true).unwrap();
        let rules: Vec<&Node> = root.get("rules").unwrap().items().iter().collect();
        let (rules, diagnostics) = Rules::read(&rules, &SOURCES);
        (rules.suggestions(), diagnostics.len())
    };

    let (suggestions, _) = read(RULES);
    assert!(suggestions[0].starts_with("coupon: ") && suggestions[1].starts_with("sale: "));
    assert_eq!(read(&tuned_rules()), (Vec::new(), 0));
    assert_eq!(
        read(
            &tuned_rules()
                .replace("true", "1")
                .replace("+09:00", "Tokyo")
        )
        .1,
        2
    );
}

#[test]
fn write_limit_is_split_by_the_rows_selected_per_shard() {
    let step = shop_planner(RULES).write_step(
        b"DELETE FROM sale ORDER BY seller LIMIT 3",
        &[],
        &Context::default(),
    );

    let Ok(Some(WriteStep::Limit(mut write))) = step else {
        panic!("{step:?}")
    };
    assert!(describe_parts(&write.selection)[1].starts_with("ds_1: SELECT 1000001 "));

    for shard in ["1000001", "1000000", "1000001"] {
        write.count_row(shard).unwrap();
    }

    assert_eq!(
        describe_parts(&write.into_plan()),
        [
            "ds_0: DELETE FROM sale ORDER BY seller LIMIT 1",
            "ds_1: DELETE FROM sale ORDER BY seller LIMIT 2"
        ]
    );
}

#[test]
fn a_page_limits_the_first_table_only_if_no_join_removes_rows() {
    // Each case has the joins and clauses of a query for the rows 21 to 30, and the clauses with
    // which `sale` is then copied. A join on a unique key keeps the offset. A join that can
    // multiply rows needs all of the first 30. Otherwise the whole table is copied.
    for (rest, expected) in [
        (
            "LEFT JOIN person p ON p.id = s.seller ORDER BY s.made DESC",
            Some("ORDER BY s.made DESC LIMIT 20, 10"),
        ),
        (
            "LEFT JOIN person p ON p.seller = s.id ORDER BY id, p.id",
            Some("ORDER BY s.id LIMIT 30"),
        ),
        (
            "LEFT JOIN person p ON p.seller = s.id ORDER BY s.made, p.id",
            None,
        ),
        ("LEFT JOIN person p ON p.id = s.seller ORDER BY name", None),
        (
            "LEFT JOIN person p ON p.id = s.seller ORDER BY BINARY s.code",
            None,
        ),
        (
            "LEFT JOIN person p ON p.id = s.seller WHERE p.id IS NULL",
            None,
        ),
        (
            "LEFT JOIN person p ON p.id = s.seller GROUP BY s.seller",
            None,
        ),
        ("JOIN person p ON p.id = s.seller", None),
    ] {
        let sql = format!("SELECT s.*, p.code name FROM sale s {rest} LIMIT 20, 10");
        let federation =
            shop_planner(RULES).federate(sql.as_bytes(), &[], &Context::default(), true);

        let page = federation
            .unwrap()
            .unwrap()
            .fragments
            .into_iter()
            .find_map(|fragment| match fragment.rows {
                FragmentRows::Table { page, .. } => page,
                _ => None,
            });
        assert_eq!(
            page.as_deref().map(normalized_sql).as_deref(),
            expected,
            "{rest}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_dropped_shard_key_is_found_among_other_clauses(
        mut clauses in prop::collection::vec(prop::sample::select(vec![
            "ADD a DECIMAL(5, 2) COMMENT ', DROP id'", "ADD (b INT, c ENUM('(', 'id'))", "DROP INDEX id",
            "ADD KEY (seller, id)", "ALTER id DROP DEFAULT", "CHANGE seller d INT AFTER id", "ENGINE = InnoDB",
        ]), 1..6),
        position: prop::sample::Index,
    ) {
        let alter = |clauses: &[&str]| plan_sql(&format!("ALTER TABLE sale {}", clauses.join(", ")));
        prop_assert!(alter(&clauses).is_ok());

        clauses.insert(position.index(clauses.len() + 1), "DROP COLUMN id");
        prop_assert!(alter(&clauses).is_err());
    }

    #[test]
    fn json_is_rebuilt_only_for_its_decimals(string in r#"[0-9.,:"\\{ ]{0,12}"#, whole: i32) {
        let rebuilt = |number: &str| json_expression(format!("{{{string:?}: [{whole}, {number}]}}").as_bytes());

        prop_assert_eq!(rebuilt(&format!("{whole}.5")), None);
        let decimal = format!("{whole}.50");
        let end = format!(",CAST({decimal} AS JSON)))");
        prop_assert!(rebuilt(&decimal).unwrap().ends_with(&end));
    }
}
