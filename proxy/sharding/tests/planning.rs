use diwan_proxy_sharding::{
    Access, Action, Context, Merge, Options, Plan, Planner, Rejection, Schema, Value,
};

use crate::{add_tables, build_planner};

const RULES: &str = "
rules:
- !SHARDING
  tables:
    account:
      actualDataNodes: ds_${0..2}.account
      databaseStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: by_id}}
    entry:
      actualDataNodes: ds_${0..2}.entry
      databaseStrategy: {standard: {shardingColumn: account_id, shardingAlgorithmName: by_id}}
      keyGenerateStrategy: {column: id, keyGeneratorName: snowflake}
    ticket:
      actualDataNodes: ds_0.ticket_${0..3}
      tableStrategy: {standard: {shardingColumn: code, shardingAlgorithmName: by_code}}
    log:
      actualDataNodes: ds_1.log_${['2026', '2027']}
      tableStrategy: {standard: {shardingColumn: at, shardingAlgorithmName: by_year}}
  bindingTables: ['account, entry']
  shardingAlgorithms:
    by_id: {type: MOD, props: {sharding-count: 3}}
    by_code: {type: HASH_MOD, props: {sharding-count: 4}}
    by_year:
      type: INTERVAL
      props:
        datetime-pattern: 'yyyy-MM-dd HH:mm:ss'
        datetime-lower: '2026-01-01 00:00:00'
        datetime-upper: '2027-12-31 23:59:59'
        sharding-suffix-pattern: yyyy
        datetime-interval-unit: YEARS
  keyGenerators: {snowflake: {type: SNOWFLAKE}}
- !BROADCAST {tables: [currency]}
";

/// Returns a planner for [`RULES`], with the schema of its three data sources.
pub fn bank_planner() -> Planner {
    let mut tables = Schema::default();
    for source in ["ds_0", "ds_1", "ds_2"] {
        let common_tables = [
            "account: id bigint; owner varchar(50); balance decimal(20,2)",
            "entry: id bigint; account_id bigint; amount decimal(20,2)",
            "currency: id int auto; code varchar(50)",
        ];
        add_tables(source, &common_tables, &mut tables);
    }

    // The shards of `ticket` and `log` are each in one data source.
    for number in 0..4 {
        add_tables(
            "ds_0",
            &[&*format!("ticket_{number}: code varchar(50) bin; seat int")],
            &mut tables,
        );
    }
    add_tables(
        "ds_1",
        &[
            "log_2026: at datetime; text varchar(50)",
            "log_2027: at datetime; text varchar(50)",
        ],
        &mut tables,
    );
    // Single tables.
    add_tables(
        "ds_0",
        &["person: id int auto; name varchar(50)"],
        &mut tables,
    );
    add_tables("ds_2", &["branch: id int; name varchar(50)"], &mut tables);

    let options = Options {
        database: "bank".to_owned(),
        schema: tables,
        worker: Some(3),
        cache_bytes_max: 1 << 20,
        ..Options::default()
    };
    build_planner(RULES, &["ds_0", "ds_1", "ds_2"], options)
}

fn plan_sql(planner: &Planner, sql: &str, parameters: &[Value]) -> Result<Plan, Rejection> {
    let context = Context {
        now_ms: 1_800_000_000_000,
        last_insert_id: 77,
        connection_id: 5,
        ..Context::default()
    };
    planner.plan(sql.as_bytes(), parameters, &context)
}

/// Formats each part as `source: statement`.
fn describe_parts(plan: &Plan) -> Vec<String> {
    match &plan.action {
        Action::Run { parts, .. } => parts
            .iter()
            .map(|part| format!("{}: {}", part.source, String::from_utf8_lossy(&part.sql)))
            .collect(),
        Action::Session(command) => vec![format!("{command:?}")],
    }
}

#[test]
fn equal_keys_of_different_parameter_types_select_the_same_shard() {
    let planner = bank_planner();
    let sql = "SELECT * FROM account WHERE id = ?";
    for key in [
        Value::Integer(7),
        Value::Double(7.0),
        Value::Text(b"7".to_vec()),
        Value::Text(b"7.00".to_vec()),
    ] {
        assert_eq!(
            describe_parts(&plan_sql(&planner, sql, std::slice::from_ref(&key)).unwrap()),
            [format!("ds_1: {sql}")],
            "{key:?}"
        );
    }

    // The server compares '7abc' as the number 7, so all shards are queried.
    let scattered = plan_sql(&planner, sql, &[Value::Text(b"7abc".to_vec())]).unwrap();
    assert_eq!(describe_parts(&scattered).len(), 3);
}

#[test]
fn where_conditions_select_the_matching_shards() {
    let planner = bank_planner();
    // `account` is sharded by `id % 3`. Each case has a condition and the data sources that must be
    // read. A condition that no row can satisfy still needs one of them.
    let cases: [(&str, &[u32]); 24] = [
        ("id = 4", &[1]),
        ("4 = id", &[1]),
        ("id = -1", &[2]),
        ("id IN (0, 3, 6)", &[0]),
        ("id IN (0, 1)", &[0, 1]),
        ("(id, owner) IN ((1, 'a'), (4, 'b'))", &[1]),
        ("(id, owner) = (2, 'a')", &[2]),
        ("id = 1 OR id = 4", &[1]),
        ("id = 1 OR id IN (4, 7)", &[1]),
        ("id = 1 OR owner = 'a'", &[0, 1, 2]),
        ("id = 1 AND id = 2", &[0]),
        ("id BETWEEN 3 AND 4", &[0, 1]),
        ("id >= 3 AND id < 4", &[0, 1]),
        ("id > 3", &[0, 1, 2]),
        ("id <> 3", &[0, 1, 2]),
        ("NOT id = 3", &[0, 1, 2]),
        ("id = 3 || owner", &[0, 1, 2]),
        ("id + 0 = 3", &[0, 1, 2]),
        ("id = NULL", &[0]),
        ("id = 1.5", &[0]),
        ("account.id = 1 AND bank.account.id = 1", &[1]),
        ("(((id = 1)))", &[1]),
        ("id = 1 AND (owner = 'a' OR owner = 'b')", &[1]),
        ("id = (SELECT 1)", &[0, 1, 2]),
    ];

    for (condition, sources) in cases {
        let plan = plan_sql(
            &planner,
            &format!("SELECT owner FROM account WHERE {condition}"),
            &[],
        )
        .unwrap();
        let actual: Vec<String> = describe_parts(&plan)
            .iter()
            .map(|part| part[..4].to_owned())
            .collect();
        let expected: Vec<String> = sources
            .iter()
            .map(|source| format!("ds_{source}"))
            .collect();
        assert_eq!(actual, expected, "{condition}");
    }
}

#[test]
fn string_and_time_keys_are_routed_by_collation_and_type() {
    let planner = bank_planner();
    // These tables have all shards in one data source, so their queries are joined by UNION ALL.
    let shard_count = |sql: &str| {
        describe_parts(&plan_sql(&planner, sql, &[]).unwrap())[0]
            .matches("UNION ALL")
            .count()
            + 1
    };

    // A number equals several strings, such as '7' and '07', and so selects all shards.
    assert_eq!(shard_count("SELECT seat FROM ticket WHERE code = 'Ab1'"), 1);
    assert_eq!(shard_count("SELECT seat FROM ticket WHERE code = 7"), 4);
    assert_eq!(
        shard_count("SELECT text FROM log WHERE at = '2026-07-01'"),
        1
    );
    assert_eq!(
        shard_count("SELECT text FROM log WHERE at >= '2027-01-01 00:00:00'"),
        1
    );
    assert_eq!(
        shard_count("SELECT text FROM log WHERE at > '2026-12-31 23:59:59'"),
        2
    );

    // In latin1, these bytes are two characters and not the key 'ë'.
    let latin1 = Context {
        collation: 8,
        ..Context::default()
    };
    for (context, shards) in [(Context::default(), 1), (latin1, 4)] {
        let plan = planner.plan(
            "SELECT seat FROM ticket WHERE code = 'zoë'".as_bytes(),
            &[],
            &context,
        );
        assert_eq!(
            describe_parts(&plan.unwrap())[0].matches("SELECT").count(),
            shards
        );
    }

    // There is no shard for this year.
    let rejection =
        plan_sql(&planner, "INSERT INTO log VALUES ('2031-01-01', 'a')", &[]).unwrap_err();
    assert!(
        rejection.reason.contains("log has no data node"),
        "{rejection}"
    );
}

/// Queries that can neither run on each shard separately nor be merged, each with a part of the
/// reason for its rejection.
const NON_COLOCATED_QUERIES: &[(&str, &str)] = &[
    (
        "SELECT * FROM account a, entry e",
        "may be in different shards",
    ),
    (
        "SELECT * FROM account a JOIN entry e ON a.id = e.id",
        "may be in different shards",
    ),
    (
        "SELECT * FROM account a JOIN account b ON a.owner = b.owner",
        "may be in different shards",
    ),
    (
        "SELECT * FROM currency c LEFT JOIN account a ON a.owner = c.code",
        "nullable side of an outer join",
    ),
    (
        "SELECT * FROM currency WHERE code IN (SELECT owner FROM account)",
        "only in a subquery",
    ),
    (
        "SELECT * FROM account a JOIN person u ON u.name = a.owner",
        "is only in ds_0",
    ),
    (
        "SELECT * FROM person u JOIN branch b ON u.id = b.id",
        "u is in ds_0 and b is in ds_2",
    ),
    (
        "SELECT * FROM account WHERE id = 1 AND owner IN (SELECT owner FROM account WHERE id = 2)",
        "the rows of account are in ds_2",
    ),
    (
        "SELECT * FROM (SELECT * FROM account LIMIT 3) x",
        "LIMIT in a subquery",
    ),
    (
        "SELECT * FROM (SELECT COUNT(*) FROM account) x",
        "an aggregate in a subquery",
    ),
    (
        "SELECT owner FROM account EXCEPT SELECT name FROM person",
        "EXCEPT",
    ),
    (
        "SELECT owner, RANK() OVER (ORDER BY balance) FROM account",
        "a window function",
    ),
    (
        "SELECT CONCAT(COUNT(*), ' rows') FROM account",
        "this expression of aggregates",
    ),
    (
        "SELECT owner, COUNT(*) FROM account GROUP BY owner HAVING MAX(owner) > 'a'",
        "HAVING",
    ),
    (
        "SELECT STDDEV(balance) FROM account",
        "this expression of aggregates",
    ),
    ("SELECT @a := id FROM account", "cannot set a user variable"),
];

#[test]
fn only_colocated_joins_and_mergeable_queries_run_on_shards() {
    let planner = bank_planner();
    // A join on the shard keys runs on each shard, and a condition on either key narrows it.
    let joined = "SELECT a.owner, e.amount FROM account a JOIN entry e ON a.id = e.account_id";
    assert_eq!(
        describe_parts(&plan_sql(&planner, joined, &[]).unwrap()).len(),
        3
    );
    assert_eq!(
        describe_parts(
            &plan_sql(&planner, &format!("{joined} WHERE e.account_id = 4"), &[]).unwrap()
        )
        .len(),
        1
    );

    // Other forms in which the rows that belong together are in the same shard.
    for sql in [
        "SELECT * FROM account a LEFT JOIN entry e ON a.id = e.account_id",
        "SELECT * FROM account a JOIN currency c ON c.code = a.owner",
        "SELECT * FROM account a WHERE EXISTS (SELECT 1 FROM entry e WHERE e.account_id = a.id)",
        "SELECT * FROM account a WHERE id IN (SELECT account_id FROM entry)",
        "SELECT a.owner, (SELECT SUM(amount) FROM entry e WHERE e.account_id = a.id) total FROM account a",
        "SELECT * FROM (SELECT account_id, SUM(amount) s FROM entry GROUP BY account_id) x JOIN account a ON a.id = x.account_id",
    ] {
        assert_eq!(
            describe_parts(&plan_sql(&planner, sql, &[]).unwrap()).len(),
            3,
            "{sql}"
        );
    }

    // Queries that need rows of several shards together, with a part of their rejection.
    for (sql, reason) in NON_COLOCATED_QUERIES {
        let rejection = plan_sql(&planner, sql, &[]).unwrap_err();
        assert!(rejection.to_string().contains(reason), "{sql}: {rejection}");
        assert_eq!(rejection.number, 1235);
        assert!(!rejection.remedy.is_empty(), "{sql}: {rejection}");
    }

    // The merger evaluates HAVING on the complete groups, so the shards must not.
    for having in [
        "c > 1",
        "COUNT(*) > 1",
        "SUM(balance) BETWEEN 1 AND 2.5 AND 3 > c",
        "MIN(balance) < 0",
        "c > 1 OR NOT SUM(balance) / c <> 5",
        "MAX(balance) IS NOT NULL AND c NOT IN (1, 2)",
        "COUNT(DISTINCT balance) > 1",
        "CASE WHEN c > 3 THEN ROUND(AVG(balance), 1) ELSE IF(c = 2, 1, NULL) END > 0",
    ] {
        let sql = format!("SELECT owner, COUNT(*) c FROM account GROUP BY owner HAVING {having}");
        let statements = describe_parts(&plan_sql(&planner, &sql, &[]).unwrap());
        assert!(
            statements.len() == 3 && !statements[0].contains("HAVING "),
            "{statements:?}"
        );
    }

    // Each group is contained in one shard.
    let grouped_by_key = "SELECT account_id, SUM(amount) / COUNT(*) FROM entry GROUP BY account_id HAVING COUNT(*) > 1";
    assert_eq!(
        describe_parts(&plan_sql(&planner, grouped_by_key, &[]).unwrap()).len(),
        3
    );
}

#[test]
fn distinct_aggregates_fetch_their_values_from_all_shards() {
    let planner = bank_planner();
    let first = |sql: &str| describe_parts(&plan_sql(&planner, sql, &[]).unwrap()).remove(0);
    // LIMIT applies to the merged result, not to the distinct values.
    assert_eq!(
        first("SELECT COUNT(DISTINCT id) c FROM account LIMIT 1"),
        "ds_0: SELECT DISTINCT id c FROM account LIMIT 2147483647"
    );
    assert_eq!(
        first("SELECT COUNT(*), COUNT(DISTINCT balance) c FROM account WHERE id > 1"),
        "ds_0: SELECT COUNT(*), balance c FROM account WHERE id > 1 GROUP BY balance"
    );
}

#[test]
fn queries_that_cannot_be_split_by_shard_are_rejected() {
    let planner = bank_planner();
    // Each query looks as if the shards could compute it separately, but its result would be wrong.
    // The second value is a part of the reason for its rejection.
    for (sql, reason) in [
        (
            "WITH s AS (SELECT * FROM account) SELECT * FROM s x JOIN s y ON x.owner = y.owner",
            "expression s is read more than once",
        ),
        // Every shard has its own NULL group of accounts without entries.
        (
            "SELECT e.account_id, STDDEV(a.balance) FROM account a LEFT JOIN entry e ON a.id = e.account_id GROUP BY e.account_id",
            "this expression of aggregates",
        ),
        (
            "SELECT * FROM (SELECT id, ROW_NUMBER() OVER (ORDER BY id) n FROM account) x WHERE x.id = 5",
            "a window function in a subquery",
        ),
        (
            "SELECT * FROM (SELECT id, COUNT(*) n FROM account) x WHERE x.id = 5",
            "an aggregate in a subquery",
        ),
        (
            "INSERT INTO person (id) SELECT COUNT(*) FROM ticket",
            "an aggregate in an INSERT .. SELECT",
        ),
        (
            "DELETE a FROM account a JOIN (SELECT SUM(amount) s FROM entry) e ON a.balance = e.s WHERE a.balance = 0",
            "may be in different shards",
        ),
        (
            "SELECT DISTINCT SUM(amount) FROM entry GROUP BY account_id ORDER BY account_id",
            "DISTINCT together with aggregates",
        ),
        (
            "SELECT owner, COUNT(*) FROM account",
            "a non-aggregated value without GROUP BY",
        ),
        (
            "SELECT balance AS owner, COUNT(*) FROM account GROUP BY owner",
            "several columns are called owner",
        ),
    ] {
        let rejection = plan_sql(&planner, sql, &[]).unwrap_err();
        assert!(rejection.to_string().contains(reason), "{sql}: {rejection}");
    }
}

#[test]
fn outer_join_condition_does_not_route_the_preserved_side() {
    let planner = bank_planner();
    let count = |sql: &str| describe_parts(&plan_sql(&planner, sql, &[]).unwrap()).len();
    let join = "SELECT a.id FROM account a LEFT JOIN entry e ON a.id = e.account_id";
    assert_eq!(count(&format!("{join} AND e.account_id = 1")), 3);
    assert_eq!(count(&format!("{join} AND a.id = 1")), 3);
    assert_eq!(count(&format!("{join} WHERE e.account_id = 1")), 1);
    assert_eq!(
        count(
            "SELECT a.id FROM entry e RIGHT JOIN account a ON a.id = e.account_id AND e.account_id = 1"
        ),
        3
    );
    assert_eq!(
        count(
            "SELECT id FROM account a WHERE EXISTS (SELECT 1 FROM entry e WHERE e.account_id = a.id AND e.account_id = 1) OR id = 2"
        ),
        3
    );
}

#[test]
fn inserted_rows_are_routed_by_key_and_get_generated_keys() {
    let planner = bank_planner();
    // The rows are grouped by `id % 3`.
    let split_plan = plan_sql(
        &planner,
        "INSERT INTO account VALUES (1, 'a', 0), (2, 'b', 0), (4, 'c', 0)",
        &[],
    )
    .unwrap();
    assert_eq!(
        describe_parts(&split_plan),
        [
            "ds_1: INSERT INTO account (`id`, `owner`, `balance`) VALUES (1, 'a', 0), (4, 'c', 0)",
            "ds_2: INSERT INTO account (`id`, `owner`, `balance`) VALUES (2, 'b', 0)"
        ]
    );
    assert_eq!(split_plan.access, Access::Write);
    assert!(matches!(
        split_plan.action,
        Action::Run {
            merge: Merge::Sum,
            ..
        }
    ));

    // A missing key is generated and appended. Its bits 12 to 21 hold the worker ID.
    let generated_plan = plan_sql(
        &planner,
        "INSERT INTO entry (account_id, amount) VALUES (?, 5)",
        &[Value::Integer(1)],
    )
    .unwrap();
    let key = generated_plan.generated_key.unwrap();
    assert_eq!(key >> 12 & 1023, 3);
    assert_eq!(
        describe_parts(&generated_plan),
        ["ds_1: INSERT INTO entry (account_id, amount, id) VALUES (?, 5, ?)"]
    );

    // MySQL's row alias is kept.
    let with_row_alias = "INSERT INTO account (id, balance) VALUES (1, 2) AS new ON DUPLICATE KEY UPDATE balance = new.balance";
    assert_eq!(
        describe_parts(&plan_sql(&planner, with_row_alias, &[]).unwrap()),
        [format!("ds_1: {with_row_alias}")]
    );

    // An empty row has no shard key. A NULL key is replaced by a generated one.
    assert!(plan_sql(&planner, "INSERT INTO entry () VALUES ()", &[]).is_err());
    let null_key_plan = plan_sql(&planner, "INSERT INTO entry VALUES (NULL, 1, 5)", &[]).unwrap();
    let key = null_key_plan.generated_key.unwrap();
    assert_eq!(
        describe_parts(&null_key_plan),
        [format!(
            "ds_1: INSERT INTO entry (`id`, `account_id`, `amount`) VALUES ({key}, 1, 5)"
        )]
    );

    // Rows that cannot be routed, or that would differ between the copies of a broadcast table.
    for (sql, reason) in [
        (
            "INSERT INTO account (owner) VALUES ('a')",
            "the shard key account.id has no constant value",
        ),
        (
            "INSERT INTO account (id, owner) VALUES (NULL, 'a')",
            "the shard key account.id is NULL",
        ),
        (
            "INSERT INTO account VALUES (1, 'a')",
            "Column count doesn't match value count at row 1",
        ),
        (
            "INSERT INTO account (id, owner) VALUES (1, 'a') ON DUPLICATE KEY UPDATE id = 2",
            "would move a row",
        ),
        (
            "INSERT INTO account SELECT id, name, 0 FROM person",
            "cannot determine the shard",
        ),
        (
            "INSERT INTO currency VALUES (NULL, 'EUR'), (7, 'USD')",
            "its own AUTO_INCREMENT value for id",
        ),
        (
            "INSERT INTO currency VALUES (1, UUID())",
            "a non-deterministic function",
        ),
    ] {
        let rejection = plan_sql(&planner, sql, &[]).unwrap_err();
        assert!(rejection.to_string().contains(reason), "{sql}: {rejection}");
    }

    // A row with fixed values is written to all three copies.
    let broadcast_plan = plan_sql(&planner, "INSERT INTO currency VALUES (1, 'EUR')", &[]).unwrap();
    assert!(
        matches!(&broadcast_plan.action, Action::Run { parts, merge: Merge::Copies { generates_keys: false } } if parts.len() == 3)
    );
}

#[test]
fn updates_and_deletes_run_on_all_shards_that_may_match() {
    let planner = bank_planner();
    let count = |sql: &str| describe_parts(&plan_sql(&planner, sql, &[]).unwrap()).len();
    assert_eq!(
        count("UPDATE account SET balance = balance - 5 WHERE id = 1"),
        1
    );
    assert_eq!(count("UPDATE account SET balance = 0 WHERE owner = 'a'"), 3);
    assert_eq!(count("UPDATE account SET id = 4 WHERE id = 1"), 1);

    let saved = plan_sql(&planner, "UPDATE account SET id = 5 WHERE id = 1", &[]).unwrap();
    assert_eq!(
        describe_parts(&saved),
        ["ds_1: UPDATE account SET id = 5 WHERE (id = 1) AND (id <=> (5))"]
    );
    assert_eq!(
        saved.guard.unwrap().parts[0].sql,
        b"SELECT 1 FROM account WHERE (id = 1) AND NOT (id <=> (5)) LIMIT 1 FOR UPDATE"
    );

    assert_eq!(count("DELETE FROM account"), 3);

    for (sql, reason) in [
        ("DELETE FROM account wher id = 1", "near 'id = 1'"),
        ("DELETE FROM account WHERE owner = 'a' LIMIT 1", "LIMIT"),
        (
            "UPDATE account SET id = id + 3 WHERE id = 1",
            "may belong to another shard",
        ),
        (
            "UPDATE currency c JOIN account a ON a.owner = c.code SET c.code = 'x'",
            "a broadcast table cannot read a,",
        ),
    ] {
        let rejection = plan_sql(&planner, sql, &[]).unwrap_err();
        assert!(rejection.to_string().contains(reason), "{sql}: {rejection}");
    }
}

#[test]
fn session_functions_and_qualifiers_are_rewritten_for_the_shards() {
    let planner = bank_planner();
    let first_part = |sql: &str| describe_parts(&plan_sql(&planner, sql, &[]).unwrap()).remove(0);
    // Session functions become the session's values, but keep their column names.
    assert_eq!(
        first_part("SELECT LAST_INSERT_ID(), CONNECTION_ID() AS c, DATABASE()"),
        "ds_0: SELECT 77 AS `LAST_INSERT_ID()`, 5 AS c, 'bank' AS `DATABASE()`"
    );
    // The logical database is removed from qualified names.
    assert_eq!(
        first_part("SELECT bank.person.name FROM bank.person"),
        "ds_0: SELECT person.name FROM person"
    );
    // A renamed table does not change a column name. The shard's number is irrelevant here.
    assert_eq!(
        first_part("SELECT ticket.seat + 1 FROM ticket WHERE code = 'a'")
            .replace("_0", "")
            .replace("_1", "")
            .replace("_2", "")
            .replace("_3", ""),
        "ds: SELECT ticket.seat + 1 AS `ticket.seat + 1` FROM ticket WHERE code = 'a'"
    );

    // A hint routes a statement that the planner cannot analyse.
    assert_eq!(
        first_part("/* SHARDINGSPHERE_HINT: DATA_SOURCE_NAME=ds_2 */CALL p()"),
        "ds_2: CALL p()"
    );
    assert_eq!(
        first_part("SELECT ROW_COUNT() n, @@session.identity i"),
        "ds_0: SELECT (0) n, 77 i"
    );
    assert_eq!(
        first_part("LOCK TABLES account WRITE, bank.person p READ LOCAL"),
        "ds_0: LOCK TABLES `account` WRITE, person p READ LOCAL"
    );

    // Rejected: two statements, a statement without a data source, and a comment that only some
    // servers execute.
    assert!(plan_sql(&planner, "SELECT 1; DELETE FROM account", &[]).is_err());
    assert!(
        plan_sql(&planner, "CREATE USER a", &[])
            .unwrap_err()
            .remedy
            .contains("DATA_SOURCE_NAME")
    );
    assert!(
        plan_sql(
            &planner,
            "SELECT * FROM account /*!80000 WHERE id = 1 */",
            &[]
        )
        .is_err()
    );
}

#[test]
fn ddl_runs_on_every_shard_of_a_table() {
    let planner = bank_planner();
    let create_plan = plan_sql(
        &planner,
        "CREATE TABLE IF NOT EXISTS ticket (code INT)",
        &[],
    )
    .unwrap();
    assert!(create_plan.changes_schema && create_plan.access == Access::Define);
    assert_eq!(
        describe_parts(&create_plan)[3],
        "ds_0: CREATE TABLE IF NOT EXISTS ticket_3 (code INT)"
    );

    // A broadcast table is in all data sources and a single table in one. SHOW TABLES asks all.
    assert_eq!(
        describe_parts(&plan_sql(&planner, "ALTER TABLE currency ADD x INT", &[]).unwrap()).len(),
        3
    );
    assert_eq!(
        describe_parts(&plan_sql(&planner, "DROP TABLE branch", &[]).unwrap()),
        ["ds_2: DROP TABLE branch"]
    );
    assert_eq!(
        describe_parts(&plan_sql(&planner, "SHOW TABLES LIKE 'ticket'", &[]).unwrap()).len(),
        3
    );

    // A list of tables is split into one statement for each physical table.
    assert_eq!(
        describe_parts(&plan_sql(&planner, "DROP TABLE log, person", &[]).unwrap()),
        [
            "ds_1: DROP TABLE log_2026",
            "ds_1: DROP TABLE log_2027",
            "ds_0: DROP TABLE  person"
        ]
    );

    // The rows of a sharded table cannot be copied, moved or put into a view.
    for sql in [
        "CREATE TABLE x SELECT * FROM account",
        "ALTER TABLE account RENAME TO b",
        "CREATE VIEW v AS SELECT * FROM account",
    ] {
        assert!(plan_sql(&planner, sql, &[]).is_err(), "{sql}");
    }
}

#[test]
fn prepare_returns_the_parameter_count_and_a_describe_query() {
    let planner = bank_planner();
    let context = Context::default();
    let prepared = planner
        .prepare(b"SELECT owner FROM account WHERE id = ? LIMIT ?", &context)
        .unwrap();
    assert_eq!(prepared.parameters, 2);
    let (source, sql) = prepared.describe.unwrap();
    assert_eq!(
        (&*source, &*sql),
        (
            "ds_0",
            &b"SELECT owner FROM account WHERE id = ? LIMIT ?"[..]
        )
    );

    assert_eq!(
        planner
            .prepare(b"UPDATE account SET owner = ?", &context)
            .unwrap()
            .describe,
        None
    );
    assert!(planner.prepare(b"SELEC 1", &context).is_err());
}
