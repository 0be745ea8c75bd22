//! Tests of the rows that a federation copies. The proxy's differential tests verify its results.

use diwan_proxy_sharding::{Column, Context, FragmentRows};

use crate::planning::bank_planner;

/// Returns the query of each fragment, followed by the final query.
fn federation_queries(sql: &str) -> Vec<String> {
    let federation = bank_planner()
        .federate(sql.as_bytes(), &[], &Context::default(), true)
        .unwrap()
        .unwrap();

    let text = |sql: &[u8]| {
        String::from_utf8_lossy(sql)
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    };

    let fragments = federation
        .fragments
        .iter()
        .map(|fragment| match &fragment.rows {
            FragmentRows::Table {
                query,
                keys: Some(keys),
                ..
            } => format!("{} <- {}", text(&query.sql), keys.column),
            FragmentRows::Table {
                query,
                page: Some(page),
                ..
            } => format!("{} {}", text(&query.sql), text(page)),
            FragmentRows::Table { query, .. } | FragmentRows::Subquery(query) => text(&query.sql),
            FragmentRows::Catalog(_) => fragment.origin.clone(),
        });

    fragments.chain([text(&federation.query.sql)]).collect()
}

#[test]
fn the_filtered_table_is_read_first_and_supplies_the_keys() {
    assert_eq!(
        federation_queries(
            "SELECT amount FROM entry e JOIN account a ON a.id = e.id WHERE owner = 'x' AND RAND() < balance"
        ),
        [
            "SELECT `id`, `owner`, `balance` FROM account a WHERE TRUE AND (owner = 'x')",
            "SELECT `id`, `amount` FROM entry e WHERE TRUE <- `id`",
            "SELECT amount FROM diwan_fragment_1 AS e JOIN diwan_fragment_0 AS a ON a.id = e.id WHERE owner = 'x' AND RAND() < balance",
        ]
    );
}

#[test]
fn the_columns_of_a_join_have_an_index() {
    for join in [
        "ON e.id = a.id + 1",
        "ON (e.id = a.id AND owner = 'x') OR (e.id = a.id AND amount = 1)",
        "ON e.id BETWEEN a.id AND a.id + 2",
        "USING (id)",
    ] {
        let sql = format!("SELECT amount FROM account a JOIN entry e {join}");
        let federation = bank_planner().federate(sql.as_bytes(), &[], &Context::default(), true);
        let fragments = federation.unwrap().unwrap().fragments;
        let entry = fragments
            .iter()
            .find(|fragment| fragment.origin == "entry")
            .unwrap();
        let create = String::from_utf8_lossy(&entry.create.sql);
        assert!(create.ends_with(", KEY (`id`))"), "{join}: {create}");
    }
}

#[test]
fn an_outer_join_reduces_only_its_nullable_side() {
    assert_eq!(
        federation_queries(
            "SELECT 1 FROM entry e RIGHT JOIN account a ON a.id = e.id AND a.id > 1 AND e.id > 2 WHERE e.id IS NULL"
        )[..2],
        [
            "SELECT `id` FROM account a WHERE TRUE",
            "SELECT `id` FROM entry e WHERE TRUE AND (e.id > 2) <- `id`"
        ]
    );
}

#[test]
fn the_shards_group_the_rows_of_a_subquery() {
    assert_eq!(
        federation_queries("SELECT COUNT(*) FROM (SELECT owner FROM account GROUP BY owner) total"),
        [
            "SELECT owner FROM account GROUP BY owner",
            "SELECT COUNT(*) FROM (SELECT * FROM diwan_fragment_0) total"
        ]
    );
}

#[test]
fn an_uncorrelated_subquery_is_replaced_with_its_value() {
    let sql = b"SELECT id FROM account a WHERE balance > (SELECT AVG(amount) FROM entry) AND EXISTS (SELECT 1 FROM entry e WHERE e.id = a.id)";
    let [average] = &bank_planner()
        .subqueries(sql, &[], &Context::default())
        .unwrap()[..]
    else {
        panic!("one subquery is uncorrelated")
    };
    assert_eq!(
        average.query.sql,
        b"SELECT SUM(amount), COUNT(amount) FROM entry LIMIT 10001"
    );

    let replaced = average.substitute(
        &[Column::default(), Column::default()],
        &[vec!["1.50".into(), "7".into()]],
    );
    assert!(
        replaced
            .unwrap()
            .sql
            .starts_with(b"SELECT id FROM account a WHERE balance > (1.50 / 7) AND EXISTS")
    );
}

#[test]
fn writes_and_locking_reads_are_not_federated() {
    for sql in [
        "SELECT * FROM account a, entry e FOR UPDATE",
        "DELETE FROM account WHERE id IN (SELECT id FROM entry)",
    ] {
        assert_eq!(
            bank_planner().federate(sql.as_bytes(), &[], &Context::default(), true),
            Ok(None),
            "{sql}"
        );
    }
}
