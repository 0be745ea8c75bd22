//! Tests of DistSQL, and of the checks that a change of rules needs.

use diwan_core_document::{Value, parse};
use diwan_proxy_sharding::{
    Context, DistSql, Options, Planner, Rejection, Requirement, Schema, describe_table_rules,
    write_yaml,
};
use proptest::prelude::*;

const SOURCES: [&str; 2] = ["ds_0", "ds_1"];
const NO_RULES: &str = "rules: []";

fn apply_distsql(yaml: &str, sql: &str) -> Result<String, Rejection> {
    let Some(DistSql::Change(change)) = DistSql::parse(sql.as_bytes(), &Context::default())? else {
        panic!("not a change: {sql}");
    };
    let mut root = parse(yaml, true).unwrap();
    change.apply(&mut root)?;
    Ok(write_yaml(&root))
}

fn show_rules(yaml: &str) -> Vec<String> {
    crate::build_planner(yaml, &SOURCES, Options::default());
    describe_table_rules(&parse(yaml, true).unwrap())
        .iter()
        .map(|row| row.join("|"))
        .collect()
}

fn modulo_rule(count: u32) -> String {
    format!(
        "item (STORAGE_UNITS(ds_0, ds_1), SHARDING_COLUMN=id, TYPE(NAME='MOD', PROPERTIES('sharding-count'={count})))"
    )
}

fn monthly_rule(last: u32) -> String {
    format!(
        "item (DATANODES('ds_0.item_20260${{1..{last}}}'), TABLE_STRATEGY(TYPE='standard', SHARDING_COLUMN=day, \
         SHARDING_ALGORITHM(TYPE(NAME='INTERVAL', PROPERTIES('datetime-pattern'='yyyy-MM-dd HH:mm:ss', \
         'datetime-lower'='2026-01-01 00:00:00', 'datetime-upper'='2026-0{last}-28 00:00:00', \
         'sharding-suffix-pattern'='yyyyMM', 'datetime-interval-unit'='MONTHS')))))"
    )
}

fn create_rule(definition: &str) -> String {
    apply_distsql(
        NO_RULES,
        &format!("CREATE SHARDING TABLE RULE {definition}"),
    )
    .unwrap()
}

#[test]
fn rules_are_created_altered_and_shown() {
    let automatic = create_rule(&modulo_rule(4));
    assert_eq!(
        show_rules(&automatic),
        ["item||ds_0,ds_1|||||STANDARD|id|MOD|sharding-count=4|||||"]
    );

    let alter = r#"/* tool */ alter sharding table rule `item` (
        DATANODES("ds_0.item", "ds_1.item"), TABLE_STRATEGY(TYPE="none"),
        DATABASE_STRATEGY(TYPE="complex", SHARDING_COLUMNS=a,b,
            SHARDING_ALGORITHM(TYPE(NAME="complex_inline", PROPERTIES("algorithm-expression"="ds_${(a + b) % 2}")))),
        KEY_GENERATE_STRATEGY(COLUMN=id, TYPE(NAME="uuid")),
        AUDIT_STRATEGY(TYPE(NAME="DML_SHARDING_CONDITIONS"), ALLOW_HINT_DISABLE=true));"#;
    let expected = "item|ds_0.item,ds_1.item||COMPLEX|a,b|complex_inline|algorithm-expression=ds_${(a + b) % 2}|\
        NONE||||id|uuid||DML_SHARDING_CONDITIONS|true";
    assert_eq!(
        show_rules(&apply_distsql(&automatic, alter).unwrap()),
        [expected]
    );

    let repeated = format!(
        "CREATE SHARDING TABLE RULE IF NOT EXISTS {}",
        modulo_rule(8)
    );
    assert_eq!(apply_distsql(&automatic, &repeated).unwrap(), automatic);
}

#[test]
fn invalid_distsql_is_rejected_with_its_reason() {
    for (sql, expected) in [
        (
            "CREATE SHARDING TABLE RULE item (DATANODES('ds_0.a'))",
            "already exists",
        ),
        (
            "ALTER SHARDING TABLE RULE other (DATANODES('ds_0.a'))",
            "does not exist",
        ),
        (
            "ALTER SHARDING TABLE RULE item (DATANODE('ds_0.a'))",
            "unexpected DATANODE",
        ),
        (
            "ALTER SHARDING TABLE RULE item (DATANODES('ds_0.a'), DATANODES('ds_0.b'))",
            "unexpected DATANODES",
        ),
        (
            "REGISTER STORAGE UNIT ds_2 (HOST='h', PORT=1, USER='u')",
            "DB is missing",
        ),
    ] {
        let rejection = apply_distsql(&create_rule(&modulo_rule(2)), sql).unwrap_err();
        assert!(rejection.reason.contains(expected), "{sql}: {rejection}");
    }

    for sql in [
        "SHOW TABLES",
        "CREATE TABLE sharding (id INT)",
        "SELECT 'PREVIEW'",
    ] {
        assert_eq!(
            DistSql::parse(sql.as_bytes(), &Context::default()),
            Ok(None)
        );
    }
}

/// Returns a planner whose first data source has these tables.
fn planner_with_tables(yaml: &str, tables: &[&str]) -> Planner {
    let mut schema = Schema::default();
    crate::add_tables("ds_0", tables, &mut schema);
    crate::build_planner(
        yaml,
        &SOURCES,
        Options {
            schema,
            ..Options::default()
        },
    )
}

#[test]
fn only_changes_that_could_misplace_rows_need_checks() {
    use Requirement::{Empty, EqualCopies, RoutesTo};

    let successors = SOURCES.map(|name| (name.into(), name.into())).into();
    let single = |source: &str| format!("rules: [!SINGLE {{tables: [{source}.item]}}]");

    // Each case has the old rules, the new rules and the requirement for each old physical table.
    for (old, new, expected) in [
        (
            create_rule(&modulo_rule(2)),
            create_rule(&modulo_rule(2)),
            vec![],
        ),
        // A further month leaves the existing ones alone, while a removed month must be empty.
        (
            create_rule(&monthly_rule(2)),
            create_rule(&monthly_rule(3)),
            vec![],
        ),
        (
            create_rule(&monthly_rule(3)),
            create_rule(&monthly_rule(2)),
            vec![RoutesTo(0), RoutesTo(1), Empty],
        ),
        // A table with one shard has received all rows, whatever their key.
        (
            create_rule(&monthly_rule(1)),
            create_rule(&monthly_rule(2)),
            vec![RoutesTo(0)],
        ),
        // Another modulus may move the rows of any shard.
        (
            create_rule(&modulo_rule(2)),
            create_rule(&modulo_rule(4)),
            vec![RoutesTo(0), RoutesTo(1)],
        ),
        // Changes between sharded, single and broadcast tables. The table is initially in `ds_0`.
        (
            create_rule(&modulo_rule(2)),
            NO_RULES.into(),
            vec![Empty, Empty],
        ),
        (NO_RULES.into(), create_rule(&modulo_rule(2)), vec![Empty]),
        (NO_RULES.into(), single("ds_0"), vec![]),
        (NO_RULES.into(), single("ds_1"), vec![Empty]),
        (
            NO_RULES.into(),
            "rules: [!BROADCAST {tables: [item]}]".into(),
            vec![EqualCopies],
        ),
    ] {
        let tables = ["item: id bigint"];
        let checks = planner_with_tables(&new, &tables)
            .placement_checks(&planner_with_tables(&old, &tables), &successors);
        let requirements: Vec<_> = checks.iter().map(|check| check.requirement).collect();
        assert_eq!(requirements, expected, "{old}\n{new}");
    }

    // With four shards, the key 8 stays in `item_0`, but the key 6 does not.
    let [old, new] = [2, 4].map(|count| {
        planner_with_tables(&create_rule(&modulo_rule(count)), &["item_0: id bigint"])
    });
    let check = &new.placement_checks(&old, &successors)[0];
    assert_eq!(new.placement_violation(check, &[Some("8".into())]), None);
    assert_eq!(
        new.placement_violation(check, &[Some("6".into())]).unwrap(),
        "the key 6 is in ds_0.item_0, but would belong in ds_0.item_2"
    );
}

#[test]
fn encryption_change_is_rejected_if_stored_values_would_read_differently() {
    let encrypted = |key: &str| {
        format!(
            "rules: [!ENCRYPT {{tables: {{person: {{columns: {{mail: {{cipher: {{name: secret, encryptorName: aes}}}}}}}}}}, \
             encryptors: {{aes: {{type: AES, props: {{aes-key-value: {key}}}}}}}}}]"
        )
    };
    let successors = SOURCES.map(|name| (name.into(), name.into())).into();
    let tables = ["person: mail text; secret text"];

    let hello_ciphertext = "6teWOMvV0B6j0/eZhjRvkA==";
    let encrypted_rules = &encrypted("example-key")[..];
    let checks = |old: &str, new: &str| {
        planner_with_tables(new, &tables)
            .placement_checks(&planner_with_tables(old, &tables), &successors)
    };
    assert!(checks(encrypted_rules, encrypted_rules).is_empty());

    // Each row holds the column that the old rules read and the one that the new rules read. A
    // change is accepted only if both represent the same value.
    for (old, new, row, is_accepted) in [
        (
            NO_RULES,
            encrypted_rules,
            [Some("hello"), Some(hello_ciphertext)],
            true,
        ),
        (NO_RULES, encrypted_rules, [None, None], true),
        (NO_RULES, encrypted_rules, [Some("hello"), None], false),
        (NO_RULES, encrypted_rules, [Some("hello"), Some("")], false),
        (
            NO_RULES,
            encrypted_rules,
            [Some("changed"), Some(hello_ciphertext)],
            false,
        ),
        (
            encrypted_rules,
            NO_RULES,
            [Some(hello_ciphertext), Some("hello")],
            true,
        ),
        (
            encrypted_rules,
            NO_RULES,
            [Some(hello_ciphertext), Some("stale")],
            false,
        ),
        (
            encrypted_rules,
            &encrypted("other"),
            [Some(hello_ciphertext), Some(hello_ciphertext)],
            false,
        ),
    ] {
        let values = row.map(|value| value.map(Vec::from));
        let violation =
            planner_with_tables(new, &tables).placement_violation(&checks(old, new)[0], &values);
        assert_eq!(violation.is_none(), is_accepted, "{row:?}");
    }
}

#[test]
fn a_key_that_the_server_would_change_is_rejected() {
    for (column, key, number) in [("tinyint", "200", 1264), ("varchar(2)", "'123'", 1406)] {
        let planner = planner_with_tables(
            &create_rule(&modulo_rule(2)),
            &[&format!("item_0: id {column}")],
        );
        let sql = format!("INSERT IGNORE INTO item VALUES ({key})");
        assert_eq!(
            planner
                .plan(sql.as_bytes(), &[], &Context::default())
                .unwrap_err()
                .number,
            number
        );
    }
}

proptest! {
    #[test]
    fn any_password_is_stored_unchanged(password in "(?s).{0,20}|[ -~]{0,9}|null|[Nn]o|0[0-9]") {
        let literal = password.replace('\\', "\\\\").replace('\'', "''");
        let sql = format!("REGISTER STORAGE UNIT ds (URL='x', USER='u', PASSWORD='{literal}'), CHECK_PRIVILEGES=SELECT,XA");

        let root = parse(&apply_distsql(NO_RULES, &sql).unwrap(), true).unwrap();
        let stored = root.get("dataSources").and_then(|all| all.get("ds")?.get("password"));
        prop_assert_eq!(&stored.unwrap().value, &Value::Text(password));
    }

    #[test]
    fn a_damaged_definition_is_rejected_or_yields_valid_yaml(cut: prop::sample::Index, inserted in "[(),='a1 -]{0,6}") {
        let mut definition = monthly_rule(2);
        definition.insert_str(cut.index(definition.len()), &inserted);
        let sql = format!("CREATE SHARDING TABLE RULE {definition}");

        if let Ok(Some(_)) = DistSql::parse(sql.as_bytes(), &Context::default())
            && let Ok(yaml) = apply_distsql(NO_RULES, &sql)
        {
            prop_assert_eq!(write_yaml(&parse(&yaml, true).unwrap()), yaml);
        }
    }
}

#[test]
fn lookup_also_reads_the_midnight_shard_used_by_earlier_releases() {
    // The table has one shard per hour. Releases before 0.3 stored all rows of a day in the shard
    // of its midnight, unless `exactShardingKey` promises that there are no such rows.
    let hourly = monthly_rule(1)
        .replace("20260${1..1}", "0${0..3}")
        .replace("yyyyMM", "HH")
        .replace("MONTHS", "HOURS");
    let rules = create_rule(&hourly);
    let exact = rules.replace(
        "actualDataNodes",
        "exactShardingKey: true\n        actualDataNodes",
    );
    let select = "SELECT day FROM item WHERE day = '2026-01-01 02:30:00'";

    // Each case states whether the shards of 00:00 and of 02:00 are used.
    for (rules, sql, expected) in [
        (
            &rules,
            "INSERT INTO item VALUES ('2026-01-01 02:30:00')",
            [false, true],
        ),
        (&rules, select, [true, true]),
        (
            &rules,
            "DELETE FROM item WHERE day BETWEEN '2026-01-01 02:00:00' AND '2026-01-01 02:50:00'",
            [true, true],
        ),
        (&exact, select, [false, true]),
    ] {
        let plan = planner_with_tables(rules, &["item_00: day datetime"]).plan(
            sql.as_bytes(),
            &[],
            &Context::default(),
        );

        let diwan_proxy_sharding::Action::Run { parts, .. } = plan.unwrap().action else {
            panic!("{sql}");
        };
        let is_used = |table| {
            parts
                .iter()
                .any(|part| String::from_utf8_lossy(&part.sql).contains(table))
        };
        assert_eq!(["item_00", "item_02"].map(is_used), expected, "{sql}");
    }
}
