use std::sync::Arc;

use diwan_sharding::{
    Action, Column, Context, Format, Merge, Merger, Options, Planner, Rejection, RowMerge, Schema,
    Step,
};
use proptest::prelude::*;

use crate::{planner, schema};

const RULES: &str = "
rules:
- !SHARDING
  tables:
    t:
      actualDataNodes: ds_${0..2}.t
      databaseStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: by_id}}
  shardingAlgorithms: {by_id: {type: MOD, props: {sharding-count: 3}}}
";

fn numbers() -> Planner {
    let sources = ["ds_0", "ds_1", "ds_2"];
    let mut tables = Schema::default();
    for source in sources {
        schema(
            source,
            &["t: id bigint; n decimal(9,2); d double"],
            &mut tables,
        );
    }
    let options = Options {
        schema: tables,
        ..Options::default()
    };
    planner(RULES, &sources, options)
}

/// Returns the merge that the planner creates for a statement.
fn merge(sql: &str) -> Arc<RowMerge> {
    let plan = numbers()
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

fn column(name: &str, kind: u8, decimals: u8) -> Column {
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
fn row(values: &[&str]) -> Vec<u8> {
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
fn run(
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
    let (mut out, mut taken, mut held) = (Vec::new(), 0usize, 0);
    loop {
        match merger.step()? {
            Step::Need(part) => match parts[part].next() {
                Some(row) => {
                    merger.push(part, row.clone())?;
                    taken += 1;
                    held = held.max(taken - out.len());
                }
                None => merger.end(part),
            },
            Step::Row(row) => out.push(row),
            Step::Done => return Ok((out, held)),
        }
    }
}

#[test]
fn aggregates_have_the_scale_and_the_nulls_of_one_database() {
    let columns = [
        column("AVG(n)", NEWDECIMAL, 6),
        column("c", LONGLONG, 0),
        column("s", NEWDECIMAL, 2),
    ];
    let average = merge("SELECT AVG(n) FROM t");
    let parts = [
        vec![row(&["1.000000", "1", "1.00"])],
        vec![row(&["0.500000", "2", "1.00"])],
        vec![row(&["NULL", "0", "NULL"])],
    ];
    assert_eq!(
        run(&average, &columns, &parts, 1 << 16).unwrap().0,
        [row(&["0.666667"])]
    );
    let none = vec![vec![row(&["NULL", "0", "NULL"])]; 3];
    assert_eq!(
        run(&average, &columns, &none, 1 << 16).unwrap().0,
        [row(&["NULL"])]
    );

    let sums = merge("SELECT COUNT(*), SUM(n), MIN(n), MAX(n) FROM t");
    let columns = [
        column("c", LONGLONG, 0),
        column("s", NEWDECIMAL, 2),
        column("a", NEWDECIMAL, 2),
        column("z", NEWDECIMAL, 2),
    ];
    let parts = [
        vec![row(&["2", "-1.50", "-9.00", "10.00"])],
        vec![row(&["0", "NULL", "NULL", "NULL"])],
        vec![row(&["1", "9.00", "9.00", "9.00"])],
    ];
    assert_eq!(
        run(&sums, &columns, &parts, 1 << 16).unwrap().0,
        [row(&["3", "7.50", "-9.00", "10.00"])]
    );
}

#[test]
fn a_joined_text_is_as_long_as_one_server_makes_it() {
    let merge = merge("SELECT GROUP_CONCAT(n) FROM t");
    let parts = [
        vec![row(&["1.00,2.00"])],
        vec![row(&["NULL"])],
        vec![row(&["3.00"])],
    ];
    // The column lengths that MariaDB reports for a group_concat_max_len of 1024 and of 8.
    for (length, is_there) in [(16 * 1024, true), (16 * 8, false)] {
        let column = Column {
            length,
            collation: 45,
            ..column("GROUP_CONCAT(n)", BLOB, 0)
        };
        let joined = run(&merge, &[column], &parts, 1000);
        if is_there {
            assert_eq!(joined.unwrap().0, [row(&["1.00,2.00,3.00"])])
        } else {
            assert_eq!(joined.unwrap_err().number, 1235)
        }
    }
}

#[test]
fn memory_is_bounded_and_malformed_rows_are_named() {
    let columns = [column("n", NEWDECIMAL, 2), column("c", LONGLONG, 0)];
    let groups = merge("SELECT n, COUNT(*) c FROM t GROUP BY n ORDER BY c");
    let rows = (0..1000)
        .map(|number| row(&[&number.to_string(), "1"]))
        .collect();
    let refusal = run(&groups, &columns, &[rows], 10_000).unwrap_err();
    assert_eq!(refusal.number, 1038);
    for bad in [
        &b"\x05ab"[..],
        b"",
        b"\x01a\x01b\x01c",
        b"\xff",
        b"\x01a\x011",
    ] {
        assert_eq!(
            run(&groups, &columns, &[vec![bad.to_vec()]], 10_000)
                .unwrap_err()
                .number,
            2027
        );
    }
    let other = [
        vec![column("n", LONGLONG, 0)],
        vec![column("n", NEWDECIMAL, 2)],
    ];
    assert!(
        Merger::new(
            &merge("SELECT n FROM t ORDER BY n"),
            &other,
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
        let merge = merge(&format!("SELECT id FROM t ORDER BY id LIMIT {offset}, {limit}"));
        let mut values = values;
        values.sort_by_key(|(_, value)| *value);
        let parts: Vec<Vec<Vec<u8>>> = (0..3)
            .map(|part| values.iter().filter(|it| it.0 == part).map(|it| row(&[&it.1.to_string()])).collect())
            .collect();
        let (found, held) = run(&merge, &[column("id", LONGLONG, 0)], &parts, 1 << 16).unwrap();
        let wanted: Vec<Vec<u8>> = values.iter().skip(offset).take(limit).map(|it| row(&[&it.1.to_string()])).collect();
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
            groups.iter().map(|(key, sum)| row(&[&key.to_string(), &sum.to_string()])).collect()
        };
        let parts: Vec<_> = parts.iter().map(rows).collect();
        let columns = [column("id", LONGLONG, 0), column("s", NEWDECIMAL, 0)];
        let sorted = merge("SELECT id, SUM(n) s FROM t GROUP BY id");
        prop_assert_eq!(run(&sorted, &columns, &parts, 1 << 16).unwrap().0, rows(&groups));
        let unsorted = merge("SELECT id, SUM(n) s FROM t GROUP BY id ORDER BY s, id");
        let mut wanted: Vec<(i64, i32)> = groups.iter().map(|(key, sum)| (*sum, *key)).collect();
        wanted.sort_unstable();
        let wanted: Vec<_> = wanted.iter().map(|(sum, key)| row(&[&key.to_string(), &sum.to_string()])).collect();
        prop_assert_eq!(run(&unsorted, &columns, &parts, 1 << 16).unwrap().0, wanted);
    }

    /// Arbitrary bytes as a statement, rule or row cause no panic.
    #[test]
    fn any_bytes_are_borne(seed in 0usize..400, at in 0usize..200, bytes in prop::collection::vec(any::<u8>(), 0..8)) {
        let seeds = diwan_sharding::fuzz::seeds();
        let mut input = seeds[seed % seeds.len()].clone();
        let at = at.min(input.len());
        let end = (at + bytes.len() / 2).min(input.len());
        input.splice(at..end, bytes);
        diwan_sharding::fuzz::fuzz_all(&input);
    }
}
