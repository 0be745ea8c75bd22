//! Tests of the statements that a restricted user may run.

use diwan_proxy_sharding::{Context, Denial, Options};

use crate::{add_tables, build_planner};

#[test]
fn a_restricted_user_is_confined_to_the_database() {
    let physical = ["shop_0".to_owned()];
    let mut options = Options {
        database: "shop".to_owned(),
        physical_databases: physical.to_vec(),
        ..Options::default()
    };
    add_tables(
        "ds_0",
        &["orders: id int; day date; note text"],
        &mut options.schema,
    );
    let planner = build_planner("rules: []", &["ds_0"], options);

    // The file lists statements, each below the heading of its expected outcome.
    let mut expected = "";
    for line in include_str!("data/privileges.txt").lines() {
        if line.starts_with('[') {
            expected = line;
        } else if !line.is_empty() && !line.starts_with('#') {
            let outcome = planner.authorize(line.as_bytes(), &Context::default(), &physical);
            let kind = match outcome {
                Ok(()) => "[allowed]",
                Err(Denial::Database(_)) => "[database]",
                Err(Denial::Operation(_)) => "[operation]",
                Err(Denial::Unreadable(_)) => "[unreadable]",
            };
            assert_eq!(kind, expected, "{line}: {outcome:?}");
        }
    }

    // In latin1, 0xa0 is whitespace, so it must not hide the keyword FROM.
    let latin1 = Context {
        collation: 8,
        ..Context::default()
    };
    assert!(
        planner
            .authorize(b"SELECT 1\xa0FROM pay.wage", &latin1, &physical)
            .is_err()
    );
}

#[test]
fn the_queries_of_shardingspheres_suite_are_allowed() {
    let planner = build_planner("rules: []", &["db"], Options::default());
    let cases = [
        include_str!("data/query.jsonl"),
        include_str!("data/rewrite.jsonl"),
    ];
    let mut count = 0;

    for line in cases.into_iter().flat_map(str::lines) {
        let case = diwan_core_document::parse(line, false).unwrap();
        let diwan_core_document::Value::Text(sql) = &case.get("sql").unwrap().value else {
            panic!("{line}");
        };
        let outcome = planner.authorize(
            sql.as_bytes(),
            &Context::default(),
            &["sharding_db".to_owned()],
        );
        assert_eq!(outcome, Ok(()), "{sql}");
        count += 1;
    }

    assert!(count > 100);
}
