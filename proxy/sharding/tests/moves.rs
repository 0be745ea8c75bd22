//! Tests of SEQUENCE keys, and of the forecast for a move.

use diwan_proxy_sharding::{
    Context, Forecast, Options, Plan, Planner, Rejection, SEQUENCE_EXHAUSTED, Schema,
};

const SOURCES: [&str; 2] = ["ds_0", "ds_1"];
const RULES: &str = "rules:
- !SHARDING
  tables:
    item: {actualDataNodes: 'ds_${0..1}.item', keyGenerateStrategy: {column: id, keyGeneratorName: numbers}}
    kind: {actualDataNodes: 'ds_${0..1}.kind', keyGenerateStrategy: {column: id, keyGeneratorName: numbers}}
    note: {actualDataNodes: 'ds_${0..1}.note'}
  defaultDatabaseStrategy: {standard: {shardingColumn: owner, shardingAlgorithmName: by_owner}}
  shardingAlgorithms: {by_owner: {type: MOD, props: {sharding-count: 2}}}
  keyGenerators: {numbers: {type: SEQUENCE}}
- !BROADCAST {tables: [unit]}
- !MASK
  tables: {note: {columns: {text: {maskAlgorithm: hidden}}}}
  maskAlgorithms: {hidden: {type: MD5}}";
const TABLES: [&str; 4] = [
    "item: id int auto; owner int",
    "kind: id tinyint auto; owner int",
    "note: id int auto; owner int; text varchar(9)",
    "unit: id int; name varchar(9)",
];

fn planner() -> Planner {
    let mut schema = Schema::default();
    for source in SOURCES {
        crate::add_tables(source, &TABLES, &mut schema);
    }
    let options = Options {
        schema,
        ..Options::default()
    };
    crate::build_planner(RULES, &SOURCES, options)
}

fn plan(planner: &Planner, sql: &str) -> Result<Plan, Rejection> {
    planner.plan(sql.as_bytes(), &[], &Context::default())
}

/// Returns the floor and the size of the block that a statement lacks.
fn demand(planner: &Planner, sql: &str) -> (u64, u64) {
    let rejection = plan(planner, sql).unwrap_err();
    assert_eq!(rejection.number, SEQUENCE_EXHAUSTED);
    let demand = planner.sequence_demand(&rejection.reason).unwrap();
    (demand.floor, demand.keys)
}

#[test]
fn the_keys_of_a_statement_come_from_one_block() {
    let planner = planner();
    let two_rows = "INSERT INTO item (owner) VALUES (1), (2)";
    assert_eq!(demand(&planner, two_rows), (0, 1000));

    planner.add_sequence_block("item", 10..13);
    assert_eq!(plan(&planner, two_rows).unwrap().generated_key, Some(10));
    assert_eq!(demand(&planner, two_rows), (12, 1000));

    let many_rows = format!(
        "INSERT INTO item (owner) VALUES (1){}",
        ", (2)".repeat(1499)
    );
    assert_eq!(demand(&planner, &many_rows), (12, 1500));
}

#[test]
fn a_sequence_skips_explicit_keys_that_fit_the_column() {
    let planner = planner();
    let generated = "INSERT INTO item (owner) VALUES (1)";
    planner.add_sequence_block("item", 10..100);

    plan(&planner, "INSERT INTO item VALUES (50, 1), (3000000000, 1)").unwrap();
    plan(&planner, "INSERT INTO item VALUES (40, 1)").unwrap();
    assert_eq!(plan(&planner, generated).unwrap().generated_key, Some(51));

    plan(&planner, "INSERT INTO item VALUES (500, 1)").unwrap();
    assert_eq!(demand(&planner, generated), (501, 1000));
}

#[test]
fn a_sequence_ends_at_the_maximum_of_its_type() {
    let planner = planner();
    let insert = "INSERT INTO kind (owner) VALUES (1)";
    assert_eq!(demand(&planner, insert), (0, 1));

    planner.add_sequence_block("kind", 127..130);
    assert_eq!(plan(&planner, insert).unwrap().generated_key, Some(127));
    assert_eq!(plan(&planner, insert).unwrap_err().number, 1467);
}

#[test]
fn the_copy_of_a_masked_table_cannot_be_read() {
    for name in ["diwan_move_old_note", "shop.`DIWAN_MOVE_new_note`"] {
        let rejection = plan(&planner(), &format!("SELECT text FROM {name}")).unwrap_err();
        assert_eq!(rejection.number, 1142, "{name}");
    }
}

#[test]
fn a_forecast_needs_only_the_shape() {
    let planner = planner();
    for (shape, expected) in [
        (
            "SELECT * FROM item WHERE owner IN (?, ..)",
            "Some(Shards(1))",
        ),
        ("SELECT * FROM item WHERE id = ?", "Some(Shards(2))"),
        ("SELECT * FROM item JOIN note USING (id)", "Some(Federated)"),
        (
            "insert into item(id, owner) values (?, ..)",
            "Some(Shards(1))",
        ),
        ("INSERT INTO item (owner) VALUES (?)", "Some(Shards(1))"),
        ("INSERT INTO note (owner, text) VALUES (?, ..)", "rejected"),
        ("UPDATE item SET owner = owner + ? WHERE id = ?", "rejected"),
        ("UPDATE unit SET name = ? WHERE id = ?", "Some(Shards(1))"),
        ("INSERT INTO item VALUES (?, ..)", "None"),
    ] {
        let forecast = match planner.forecast(shape, "2027-01-08", &Context::default()) {
            Some(Forecast::Rejected(_)) => "rejected".to_owned(),
            other => format!("{other:?}"),
        };
        assert_eq!(forecast, expected, "{shape}");
    }
}
