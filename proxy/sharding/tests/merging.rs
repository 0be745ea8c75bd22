use std::sync::Arc;

use diwan_proxy_sharding::{
    Action, Column, Context, Format, Merge, Merger, Options, Planner, Rejection, RowMerge, Schema,
    Step,
};
use proptest::prelude::*;

use crate::{add_tables, build_planner};

const RULES: &str = "
rules:
- !SHARDING
  tables:
    t:
      actualDataNodes: ds_${0..2}.t
      databaseStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: by_id}}
  shardingAlgorithms: {by_id: {type: MOD, props: {sharding-count: 3}}}
";

fn numbers_planner() -> Planner {
    let sources = ["ds_0", "ds_1", "ds_2"];
    let mut tables = Schema::default();
    for source in sources {
        add_tables(
            source,
            &["t: id bigint; n decimal(9,2); d double"],
            &mut tables,
        );
    }

    let options = Options {
        schema: tables,
        ..Options::default()
    };
    build_planner(RULES, &sources, options)
}

/// Returns the merge that the planner creates for a statement.
fn plan_merge(sql: &str) -> Arc<RowMerge> {
    let plan = numbers_planner()
        .plan(sql.as_bytes(), &[], &Context::default())
        .unwrap();
    match plan.action {
        Action::Run {
            merge: Merge::Rows(merge),
            ..
        } => merge,
        action => panic!("{action:?}"),
    }
}

fn result_column(name: &str, kind: u8, decimals: u8) -> Column {
    Column {
        name: name.as_bytes().to_vec(),
        kind,
        collation: 63,
        decimals,
        ..Column::default()
    }
}

const LONGLONG: u8 = 8;
const NEWDECIMAL: u8 = 246;
const BLOB: u8 = 252;

/// Encodes a text protocol row whose values are shorter than 251 bytes.
fn text_row(values: &[&str]) -> Vec<u8> {
    let mut row = Vec::new();
    for value in values {
        match *value {
            "NULL" => row.push(0xfb),
            value => {
                row.push(value.len() as u8);
                row.extend(value.as_bytes());
            }
        }
    }
    row
}

/// Runs a merge. Returns its rows and the maximum number of rows consumed but not yet emitted.
fn run_merge(
    merge: &RowMerge,
    columns: &[Column],
    parts: &[Vec<Vec<u8>>],
    bytes_max: usize,
) -> Result<(Vec<Vec<u8>>, usize), Rejection> {
    let mut merger = Merger::new(
        merge,
        &vec![columns.to_vec(); parts.len()],
        Format::Text,
        bytes_max,
    )?;

    let mut parts: Vec<_> = parts.iter().map(|rows| rows.iter()).collect();
    let mut out = Vec::new();
    let mut consumed = 0usize;
    let mut held_max = 0;
    loop {
        match merger.step()? {
            Step::Need(part) => match parts[part].next() {
                Some(row) => {
                    merger.push(part, row.clone())?;
                    consumed += 1;
                    held_max = held_max.max(consumed - out.len());
                }
                None => merger.end(part),
            },
            Step::Row(row) => out.push(row),
            Step::Done => return Ok((out, held_max)),
        }
    }
}

#[test]
fn merged_aggregates_keep_scale_and_null_semantics() {
    // For AVG, each shard also returns its count and its sum. The result is 2.00 / 3, and not the
    // average of the averages.
    let columns = [
        result_column("AVG(n)", NEWDECIMAL, 6),
        result_column("c", LONGLONG, 0),
        result_column("s", NEWDECIMAL, 2),
    ];
    let average = plan_merge("SELECT AVG(n) FROM t");
    let parts = [
        vec![text_row(&["1.000000", "1", "1.00"])],
        vec![text_row(&["0.500000", "2", "1.00"])],
        vec![text_row(&["NULL", "0", "NULL"])],
    ];

    assert_eq!(
        run_merge(&average, &columns, &parts, 1 << 16).unwrap().0,
        [text_row(&["0.666667"])]
    );

    // Without any rows, the average is NULL.
    let empty_parts = vec![vec![text_row(&["NULL", "0", "NULL"])]; 3];
    assert_eq!(
        run_merge(&average, &columns, &empty_parts, 1 << 16)
            .unwrap()
            .0,
        [text_row(&["NULL"])]
    );

    // The NULL of a shard without rows does not affect SUM, MIN or MAX.
    let sums = plan_merge("SELECT COUNT(*), SUM(n), MIN(n), MAX(n) FROM t");
    let columns = [
        result_column("c", LONGLONG, 0),
        result_column("s", NEWDECIMAL, 2),
        result_column("a", NEWDECIMAL, 2),
        result_column("z", NEWDECIMAL, 2),
    ];
    let parts = [
        vec![text_row(&["2", "-1.50", "-9.00", "10.00"])],
        vec![text_row(&["0", "NULL", "NULL", "NULL"])],
        vec![text_row(&["1", "9.00", "9.00", "9.00"])],
    ];
    assert_eq!(
        run_merge(&sums, &columns, &parts, 1 << 16).unwrap().0,
        [text_row(&["3", "7.50", "-9.00", "10.00"])]
    );
}

#[test]
fn group_concat_is_rejected_beyond_the_server_length_limit() {
    let merge = plan_merge("SELECT GROUP_CONCAT(n) FROM t");
    let parts = [
        vec![text_row(&["1.00,2.00"])],
        vec![text_row(&["NULL"])],
        vec![text_row(&["3.00"])],
    ];

    // The column lengths that MariaDB reports for a group_concat_max_len of 1024 and of 8.
    for (length, fits) in [(16 * 1024, true), (16 * 8, false)] {
        let column = Column {
            length,
            collation: 45,
            ..result_column("GROUP_CONCAT(n)", BLOB, 0)
        };
        let joined = run_merge(&merge, &[column], &parts, 1000);
        if fits {
            assert_eq!(joined.unwrap().0, [text_row(&["1.00,2.00,3.00"])])
        } else {
            assert_eq!(joined.unwrap_err().number, 1235)
        }
    }
}

#[test]
fn merger_rejects_excess_memory_malformed_rows_and_mixed_types() {
    let columns = [
        result_column("n", NEWDECIMAL, 2),
        result_column("c", LONGLONG, 0),
    ];
    let groups = plan_merge("SELECT n, COUNT(*) c FROM t GROUP BY n ORDER BY c");
    let rows = (0..1000)
        .map(|number| text_row(&[&number.to_string(), "1"]))
        .collect();

    // Sorting by the count keeps all groups in memory, which exceeds the limit
    // (`ER_OUT_OF_SORTMEMORY`).
    let rejection = run_merge(&groups, &columns, &[rows], 10_000).unwrap_err();
    assert_eq!(rejection.number, 1038);

    // A truncated value, no value, too many values, an invalid length and a value that is not a
    // number.
    for malformed in [
        &b"\x05ab"[..],
        b"",
        b"\x01a\x01b\x01c",
        b"\xff",
        b"\x01a\x011",
    ] {
        assert_eq!(
            run_merge(&groups, &columns, &[vec![malformed.to_vec()]], 10_000)
                .unwrap_err()
                .number,
            2027
        );
    }

    // Two shards disagree on the type of the sort column.
    let mismatched = [
        vec![result_column("n", LONGLONG, 0)],
        vec![result_column("n", NEWDECIMAL, 2)],
    ];
    assert!(
        Merger::new(
            &plan_merge("SELECT n FROM t ORDER BY n"),
            &mismatched,
            Format::Text,
            1
        )
        .is_err()
    );
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Sorted parts merge into a sorted result, and the merger holds at most one row per part.
    #[test]
    fn sorted_rows_stay_sorted(
        values in prop::collection::vec((0usize..3, -50i32..50), 0..60),
        offset in 0usize..10,
        limit in 0usize..70,
    ) {
        let merge = plan_merge(&format!("SELECT id FROM t ORDER BY id LIMIT {offset}, {limit}"));
        let mut values = values;
        values.sort_by_key(|(_, value)| *value);
        let parts: Vec<Vec<Vec<u8>>> = (0..3)
            .map(|part| values.iter().filter(|it| it.0 == part).map(|it| text_row(&[&it.1.to_string()])).collect())
            .collect();
        let (found, held) = run_merge(&merge, &[result_column("id", LONGLONG, 0)], &parts, 1 << 16).unwrap();
        let wanted: Vec<Vec<u8>> = values.iter().skip(offset).take(limit).map(|it| text_row(&[&it.1.to_string()])).collect();
        prop_assert_eq!(found, wanted);
        prop_assert!(held <= 3 + offset);
    }

    /// Both sorted and unsorted grouping produce the groups of the combined rows.
    #[test]
    fn groups_are_those_of_all_rows(values in prop::collection::vec((0usize..3, 0i32..8, -9i64..9), 0..60)) {
        let mut groups = std::collections::BTreeMap::new();
        let mut parts = vec![std::collections::BTreeMap::new(); 3];
        for (part, key, value) in values {
            *groups.entry(key).or_insert(0) += value;
            *parts[part].entry(key).or_insert(0) += value;
        }
        let rows = |groups: &std::collections::BTreeMap<i32, i64>| -> Vec<Vec<u8>> {
            groups.iter().map(|(key, sum)| text_row(&[&key.to_string(), &sum.to_string()])).collect()
        };
        let parts: Vec<_> = parts.iter().map(rows).collect();
        let columns = [result_column("id", LONGLONG, 0), result_column("s", NEWDECIMAL, 0)];
        let sorted = plan_merge("SELECT id, SUM(n) s FROM t GROUP BY id");
        prop_assert_eq!(run_merge(&sorted, &columns, &parts, 1 << 16).unwrap().0, rows(&groups));
        let unsorted = plan_merge("SELECT id, SUM(n) s FROM t GROUP BY id ORDER BY s, id");
        let mut wanted: Vec<(i64, i32)> = groups.iter().map(|(key, sum)| (*sum, *key)).collect();
        wanted.sort_unstable();
        let wanted: Vec<_> = wanted.iter().map(|(sum, key)| text_row(&[&key.to_string(), &sum.to_string()])).collect();
        prop_assert_eq!(run_merge(&unsorted, &columns, &parts, 1 << 16).unwrap().0, wanted);
    }

    /// Arbitrary bytes as a statement, rule or row cause no panic.
    #[test]
    fn any_bytes_are_borne(seed in 0usize..400, at in 0usize..200, bytes in prop::collection::vec(any::<u8>(), 0..8)) {
        let seeds = diwan_proxy_sharding::fuzz::seeds();
        let mut input = seeds[seed % seeds.len()].clone();
        let at = at.min(input.len());
        let end = (at + bytes.len() / 2).min(input.len());
        input.splice(at..end, bytes);
        diwan_proxy_sharding::fuzz::fuzz_all(&input);
    }
}
