use diwan_sharding::{
    Access, Action, Context, Merge, Options, Plan, Planner, Rejection, Schema, Value,
};

use crate::{planner, schema};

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

pub fn bank() -> Planner {
    let mut tables = Schema::default();
    for source in ["ds_0", "ds_1", "ds_2"] {
        let here = [
            "account: id bigint; owner varchar(50); balance decimal(20,2)",
            "entry: id bigint; account_id bigint; amount decimal(20,2)",
            "currency: id int auto; code varchar(50)",
        ];
        schema(source, &here, &mut tables);
    }
    for number in 0..4 {
        schema(
            "ds_0",
            &[&*format!("ticket_{number}: code varchar(50) bin; seat int")],
            &mut tables,
        );
    }
    schema(
        "ds_1",
        &[
            "log_2026: at datetime; text varchar(50)",
            "log_2027: at datetime; text varchar(50)",
        ],
        &mut tables,
    );
    schema(
        "ds_0",
        &["person: id int auto; name varchar(50)"],
        &mut tables,
    );
    schema("ds_2", &["branch: id int; name varchar(50)"], &mut tables);
    let options = Options {
        database: "bank".to_owned(),
        schema: tables,
        worker: Some(3),
        cache_bytes_max: 1 << 20,
        ..Options::default()
    };
    planner(RULES, &["ds_0", "ds_1", "ds_2"], options)
}

fn plan(planner: &Planner, sql: &str, parameters: &[Value]) -> Result<Plan, Rejection> {
    let context = Context {
        now_ms: 1_800_000_000_000,
        last_insert_id: 77,
        connection_id: 5,
        ..Context::default()
    };
    planner.plan(sql.as_bytes(), parameters, &context)
}

/// Formats each part as `source: statement`.
fn parts(plan: &Plan) -> Vec<String> {
    match &plan.action {
        Action::Run { parts, .. } => parts
            .iter()
            .map(|part| format!("{}: {}", part.source, String::from_utf8_lossy(&part.sql)))
            .collect(),
        Action::Session(command) => vec![format!("{command:?}")],
    }
}

#[test]
fn the_same_key_finds_one_shard_however_a_driver_sends_it() {
    let planner = bank();
    let sql = "SELECT * FROM account WHERE id = ?";
    for key in [
        Value::Integer(7),
        Value::Double(7.0),
        Value::Text(b"7".to_vec()),
        Value::Text(b"7.00".to_vec()),
    ] {
        assert_eq!(
            parts(&plan(&planner, sql, std::slice::from_ref(&key)).unwrap()),
            [format!("ds_1: {sql}")],
            "{key:?}"
        );
    }
    // The server compares '7abc' as the number 7, so all shards are queried.
    let many = plan(&planner, sql, &[Value::Text(b"7abc".to_vec())]).unwrap();
    assert_eq!(parts(&many).len(), 3);
}

#[test]
fn conditions_choose_shards() {
    let planner = bank();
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
        let plan = plan(
            &planner,
            &format!("SELECT owner FROM account WHERE {condition}"),
            &[],
        )
        .unwrap();
        let found: Vec<String> = parts(&plan)
            .iter()
            .map(|part| part[..4].to_owned())
            .collect();
        let wanted: Vec<String> = sources
            .iter()
            .map(|source| format!("ds_{source}"))
            .collect();
        assert_eq!(found, wanted, "{condition}");
    }
}

#[test]
fn texts_and_times_are_keys_as_their_collation_and_type_say() {
    let planner = bank();
    let count = |sql: &str| {
        parts(&plan(&planner, sql, &[]).unwrap())[0]
            .matches("UNION ALL")
            .count()
            + 1
    };
    assert_eq!(count("SELECT seat FROM ticket WHERE code = 'Ab1'"), 1);
    assert_eq!(count("SELECT seat FROM ticket WHERE code = 7"), 4);
    assert_eq!(count("SELECT text FROM log WHERE at = '2026-07-01'"), 1);
    assert_eq!(
        count("SELECT text FROM log WHERE at >= '2027-01-01 00:00:00'"),
        1
    );
    assert_eq!(
        count("SELECT text FROM log WHERE at > '2026-12-31 23:59:59'"),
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
        assert_eq!(parts(&plan.unwrap())[0].matches("SELECT").count(), shards);
    }
    let refusal = plan(&planner, "INSERT INTO log VALUES ('2031-01-01', 'a')", &[]).unwrap_err();
    assert!(refusal.reason.contains("log has no data node"), "{refusal}");
}

#[test]
fn joins_run_where_their_rows_lie_together() {
    let planner = bank();
    let joined = "SELECT a.owner, e.amount FROM account a JOIN entry e ON a.id = e.account_id";
    assert_eq!(parts(&plan(&planner, joined, &[]).unwrap()).len(), 3);
    assert_eq!(
        parts(&plan(&planner, &format!("{joined} WHERE e.account_id = 4"), &[]).unwrap()).len(),
        1
    );
    for sql in [
        "SELECT * FROM account a LEFT JOIN entry e ON a.id = e.account_id",
        "SELECT * FROM account a JOIN currency c ON c.code = a.owner",
        "SELECT * FROM account a WHERE EXISTS (SELECT 1 FROM entry e WHERE e.account_id = a.id)",
        "SELECT * FROM account a WHERE id IN (SELECT account_id FROM entry)",
        "SELECT a.owner, (SELECT SUM(amount) FROM entry e WHERE e.account_id = a.id) total FROM account a",
        "SELECT * FROM (SELECT account_id, SUM(amount) s FROM entry GROUP BY account_id) x JOIN account a ON a.id = x.account_id",
    ] {
        assert_eq!(parts(&plan(&planner, sql, &[]).unwrap()).len(), 3, "{sql}");
    }
    for (sql, reason) in [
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
    ] {
        let refusal = plan(&planner, sql, &[]).unwrap_err();
        assert!(refusal.to_string().contains(reason), "{sql}: {refusal}");
        assert_eq!(refusal.number, 1235);
        assert!(!refusal.remedy.is_empty(), "{sql}: {refusal}");
    }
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
        let found = parts(&plan(&planner, &sql, &[]).unwrap());
        assert!(
            found.len() == 3 && !found[0].contains("HAVING "),
            "{found:?}"
        );
    }
    // Each group is contained in one shard.
    let whole = "SELECT account_id, SUM(amount) / COUNT(*) FROM entry GROUP BY account_id HAVING COUNT(*) > 1";
    assert_eq!(parts(&plan(&planner, whole, &[]).unwrap()).len(), 3);
}

#[test]
fn values_that_count_once_are_counted_over_all_shards() {
    let planner = bank();
    let first = |sql: &str| parts(&plan(&planner, sql, &[]).unwrap()).remove(0);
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
fn what_only_looks_like_parts_is_refused() {
    let planner = bank();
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
        let refusal = plan(&planner, sql, &[]).unwrap_err();
        assert!(refusal.to_string().contains(reason), "{sql}: {refusal}");
    }
}

#[test]
fn an_outer_joins_condition_does_not_choose_the_shard_of_the_rows_that_stay() {
    let planner = bank();
    let count = |sql: &str| parts(&plan(&planner, sql, &[]).unwrap()).len();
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
fn rows_are_inserted_where_they_belong_with_keys_of_their_own() {
    let planner = bank();
    let rows = plan(
        &planner,
        "INSERT INTO account VALUES (1, 'a', 0), (2, 'b', 0), (4, 'c', 0)",
        &[],
    )
    .unwrap();
    assert_eq!(
        parts(&rows),
        [
            "ds_1: INSERT INTO account (`id`, `owner`, `balance`) VALUES (1, 'a', 0), (4, 'c', 0)",
            "ds_2: INSERT INTO account (`id`, `owner`, `balance`) VALUES (2, 'b', 0)"
        ]
    );
    assert_eq!(rows.access, Access::Write);
    assert!(matches!(
        rows.action,
        Action::Run {
            merge: Merge::Sum,
            ..
        }
    ));
    let made = plan(
        &planner,
        "INSERT INTO entry (account_id, amount) VALUES (?, 5)",
        &[Value::Integer(1)],
    )
    .unwrap();
    let key = made.generated_key.unwrap();
    assert_eq!(key >> 12 & 1023, 3);
    assert_eq!(
        parts(&made),
        ["ds_1: INSERT INTO entry (account_id, amount, id) VALUES (?, 5, ?)"]
    );
    let named = "INSERT INTO account (id, balance) VALUES (1, 2) AS new ON DUPLICATE KEY UPDATE balance = new.balance";
    assert_eq!(
        parts(&plan(&planner, named, &[]).unwrap()),
        [format!("ds_1: {named}")]
    );
    assert!(plan(&planner, "INSERT INTO entry () VALUES ()", &[]).is_err());
    let asked = plan(&planner, "INSERT INTO entry VALUES (NULL, 1, 5)", &[]).unwrap();
    let key = asked.generated_key.unwrap();
    assert_eq!(
        parts(&asked),
        [format!(
            "ds_1: INSERT INTO entry (`id`, `account_id`, `amount`) VALUES ({key}, 1, 5)"
        )]
    );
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
        let refusal = plan(&planner, sql, &[]).unwrap_err();
        assert!(refusal.to_string().contains(reason), "{sql}: {refusal}");
    }
    let everywhere = plan(&planner, "INSERT INTO currency VALUES (1, 'EUR')", &[]).unwrap();
    assert!(
        matches!(&everywhere.action, Action::Run { parts, merge: Merge::Copies { generates_keys: false } } if parts.len() == 3)
    );
}

#[test]
fn changes_reach_all_shards_that_may_match() {
    let planner = bank();
    let count = |sql: &str| parts(&plan(&planner, sql, &[]).unwrap()).len();
    assert_eq!(
        count("UPDATE account SET balance = balance - 5 WHERE id = 1"),
        1
    );
    assert_eq!(count("UPDATE account SET balance = 0 WHERE owner = 'a'"), 3);
    assert_eq!(count("UPDATE account SET id = 4 WHERE id = 1"), 1);
    let saved = plan(&planner, "UPDATE account SET id = 5 WHERE id = 1", &[]).unwrap();
    assert_eq!(
        parts(&saved),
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
        let refusal = plan(&planner, sql, &[]).unwrap_err();
        assert!(refusal.to_string().contains(reason), "{sql}: {refusal}");
    }
}

#[test]
fn sessions_functions_and_names_are_those_of_one_database() {
    let planner = bank();
    let only = |sql: &str| parts(&plan(&planner, sql, &[]).unwrap()).remove(0);
    assert_eq!(
        only("SELECT LAST_INSERT_ID(), CONNECTION_ID() AS c, DATABASE()"),
        "ds_0: SELECT 77 AS `LAST_INSERT_ID()`, 5 AS c, 'bank' AS `DATABASE()`"
    );
    assert_eq!(
        only("SELECT bank.person.name FROM bank.person"),
        "ds_0: SELECT person.name FROM person"
    );
    assert_eq!(
        only("SELECT ticket.seat + 1 FROM ticket WHERE code = 'a'")
            .replace("_0", "")
            .replace("_1", "")
            .replace("_2", "")
            .replace("_3", ""),
        "ds: SELECT ticket.seat + 1 AS `ticket.seat + 1` FROM ticket WHERE code = 'a'"
    );
    assert_eq!(
        only("/* SHARDINGSPHERE_HINT: DATA_SOURCE_NAME=ds_2 */CALL p()"),
        "ds_2: CALL p()"
    );
    assert_eq!(
        only("SELECT ROW_COUNT() n, @@session.identity i"),
        "ds_0: SELECT (0) n, 77 i"
    );
    assert_eq!(
        only("LOCK TABLES account WRITE, bank.person p READ LOCAL"),
        "ds_0: LOCK TABLES `account` WRITE, person p READ LOCAL"
    );
    assert!(plan(&planner, "SELECT 1; DELETE FROM account", &[]).is_err());
    assert!(
        plan(&planner, "CREATE USER a", &[])
            .unwrap_err()
            .remedy
            .contains("DATA_SOURCE_NAME")
    );
    assert!(
        plan(
            &planner,
            "SELECT * FROM account /*!80000 WHERE id = 1 */",
            &[]
        )
        .is_err()
    );
}

#[test]
fn definitions_reach_every_part() {
    let planner = bank();
    let found = plan(
        &planner,
        "CREATE TABLE IF NOT EXISTS ticket (code INT)",
        &[],
    )
    .unwrap();
    assert!(found.changes_schema && found.access == Access::Define);
    assert_eq!(
        parts(&found)[3],
        "ds_0: CREATE TABLE IF NOT EXISTS ticket_3 (code INT)"
    );
    assert_eq!(
        parts(&plan(&planner, "ALTER TABLE currency ADD x INT", &[]).unwrap()).len(),
        3
    );
    assert_eq!(
        parts(&plan(&planner, "DROP TABLE branch", &[]).unwrap()),
        ["ds_2: DROP TABLE branch"]
    );
    assert_eq!(
        parts(&plan(&planner, "SHOW TABLES LIKE 'ticket'", &[]).unwrap()).len(),
        3
    );
    assert_eq!(
        parts(&plan(&planner, "DROP TABLE log, person", &[]).unwrap()),
        [
            "ds_1: DROP TABLE log_2026",
            "ds_1: DROP TABLE log_2027",
            "ds_0: DROP TABLE  person"
        ]
    );
    for sql in [
        "CREATE TABLE x SELECT * FROM account",
        "ALTER TABLE account RENAME TO b",
        "CREATE VIEW v AS SELECT * FROM account",
    ] {
        assert!(plan(&planner, sql, &[]).is_err(), "{sql}");
    }
}

#[test]
fn prepared_statements_say_what_will_come() {
    let planner = bank();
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
