//! Fuzz target. Arbitrary bytes as a statement, rule or row must never cause a panic or a long run
//! time.

use std::sync::LazyLock;

use diwan_core_document::{Node, parse};

use crate::merge::{Column, Format, Merger, Step};
use crate::{Action, Context, Merge, Options, Planner, Rules, Schema, Value, first_statement};

const RULES: &str = "rules:
- !SHARDING
  tables:
    t_a:
      actualDataNodes: ds_${0..1}.t_a_${0..1}
      databaseStrategy: {standard: {shardingColumn: u, shardingAlgorithmName: u}}
      tableStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: id}}
      keyGenerateStrategy: {column: id, keyGeneratorName: k}
    t_b:
      actualDataNodes: ds_${0..1}.t_b_${0..1}
      databaseStrategy: {standard: {shardingColumn: u, shardingAlgorithmName: u}}
      tableStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: id}}
  bindingTables: [\"t_a,t_b\"]
  shardingAlgorithms:
    u: {type: MOD, props: {sharding-count: 2}}
    id: {type: HASH_MOD, props: {sharding-count: 2}}
  keyGenerators: {k: {type: UUID}}
- !BROADCAST {tables: [t_c]}
- !ENCRYPT
  tables: {t_a: {columns: {n: {cipher: {name: n, encryptorName: aes}}}}}
  encryptors: {aes: {type: AES, props: {aes-key-value: key}}}
- !MASK
  tables: {t_b: {columns: {n: {maskAlgorithm: ends}}}}
  maskAlgorithms: {ends: {type: KEEP_FIRST_N_LAST_M, props: {first-n: 1, last-m: 1, replace-char: x}}}
";

const RULE_CHANGE: &str = "ALTER SHARDING TABLE RULE t_a (STORAGE_UNITS(ds_0, ds_1), \
    SHARDING_COLUMN=id, TYPE(NAME='MOD', PROPERTIES('sharding-count'=4)))";

/// Returns a planner for a few small tables in two data sources.
fn build_planner(rules: &str) -> Option<Planner> {
    let root = parse(rules, true).ok()?;
    let rules: Vec<&Node> = root.get("rules")?.items().iter().collect();
    let (rules, _) = Rules::read(&rules, &["ds_0", "ds_1"]);

    let mut schema = Schema::default();
    for source in ["ds_0", "ds_1"] {
        for table in ["t_a_0", "t_a_1", "t_b_0", "t_b_1", "t_c"] {
            for (column, kind) in [("id", "bigint"), ("u", "int"), ("n", "varchar(9)")] {
                let row = [table, column, kind, "utf8mb4_general_ci", "NO", "", ""];
                schema.add(source, &row.map(|value| Some(value.as_bytes())));
            }
        }
    }

    let options = Options {
        database: "bank".to_owned(),
        schema,
        worker: Some(1),
        cache_bytes_max: 1 << 16,
        seed: 1,
        physical_databases: vec!["bank_0".to_owned()],
        ..Options::default()
    };
    Some(Planner::new(rules, options))
}

/// Feeds the input to the planner, the rule parser and the merger. The first byte selects the SQL
/// mode and collation.
pub fn fuzz_all(data: &[u8]) {
    let (&mode, sql) = data.split_first().unwrap_or((&0, data));
    let context = Context {
        ansi_quotes: mode & 1 != 0,
        no_backslash_escapes: mode & 2 != 0,
        // 28 is gbk_chinese_ci, whose characters can contain a backslash, and 45 is utf8mb4.
        collation: if mode & 4 != 0 { 28 } else { 45 },
        ..Context::default()
    };

    // The input as DistSQL, and the rules that result from it.
    let _ = first_statement(sql, &context);
    if let Ok(Some(crate::DistSql::Change(change))) = crate::DistSql::parse(sql, &context)
        && let Ok(mut root) = parse(RULES, true)
        && change.apply(&mut root).is_ok()
    {
        let _ = crate::describe_table_rules(&root);
        let _ = build_planner(&crate::write_yaml(&root));
    }

    let parameters = [
        Value::Integer(7),
        Value::Text(b"7".to_vec()),
        Value::Double(7.0),
        Value::Null,
    ];

    // The input as a statement, at each entry point of the planner.
    static PLANNER: LazyLock<Option<Planner>> = LazyLock::new(|| build_planner(RULES));
    if let Some(planner) = &*PLANNER {
        let _ = planner.prepare(sql, &context);
        let _ = planner.qualifiers(sql, &context);
        let _ = planner.backfills(sql, &context);
        let _ = planner.authorize(sql, &context, &[]);
        let _ = planner.protect(sql, &parameters, &context);
        let _ = planner
            .route_template(sql, &context)
            .map(|template| template.plan(planner, &parameters, &context));
        let _ = planner.subqueries(sql, &parameters, &context);
        let _ = planner.federate(sql, &parameters, &context, true);
        let _ = planner.write_step(sql, &parameters, &context);
        let _ = planner.claim(sql, &parameters, &context);
        let _ = planner.connection_states(sql, &context);
        let _ = crate::statement_shape(sql, &context);
        let _ = crate::find_changed_table(sql, ("db", true), &["t_a"]);
        let copy = crate::TableCopy {
            rules: &Rules::default(),
            logical: "t_a",
            original: "t_a",
            node: ("t_a_0", 0),
            name: "copy",
            parent: &str::to_owned,
        };
        let _ = copy.create_statement(sql);
        let _ = planner.names().definition(sql);
        planner.names().write_column(sql, &mut Vec::new());

        if let Ok(plan) = planner.plan(sql, &parameters, &context)
            && let Action::Run { parts, merge } = plan.action
        {
            assert!(!parts.is_empty());
            if let Merge::Rows(merge) = merge {
                merge_rows(&merge, parts.len(), sql);
            }
        }
    }

    // The input as rules.
    if let Some(planner) = std::str::from_utf8(sql).ok().and_then(build_planner) {
        let _ = planner.plan(b"SELECT * FROM t_a WHERE id = 1", &[], &context);
    }

    // The input as data from a server: a JSON expression, the definitions of a function and a view,
    // and a column definition.
    let _ = crate::json_expression(sql);
    let mut schema = Schema::default();
    schema.add("ds_0", &[Some(b"v"), Some(b"id"), Some(b"int")]);
    schema.add_name("ds_0", &[None, Some(b"f"), Some(b"2"), None, Some(sql)]);
    schema.add_name(
        "ds_0",
        &[Some(b"v"), Some(b"v"), Some(b"3"), None, Some(sql)],
    );
    schema.with_view_effects();
    let _ = Column::read(sql).map(|column| column.write());
    Column::negotiate_extended(&mut sql.to_vec(), 0, mode & 8 != 0);
}

/// Feeds arbitrary bytes to a merger as rows.
fn merge_rows(merge: &crate::RowMerge, parts: usize, data: &[u8]) {
    let kinds = [8, 246, 253, 12, 5, 11];
    let column = |index: usize| Column {
        name: [&b"id"[..], b"u", b"n"][index % 3].to_vec(),
        kind: kinds[(index + data.len()) % kinds.len()],
        collation: if index.is_multiple_of(2) { 63 } else { 45 },
        ..Column::default()
    };

    for format in [Format::Text, Format::Binary] {
        let columns: Vec<Column> = (0..8).map(column).collect();
        let Ok(mut merger) = Merger::new(merge, &vec![columns; parts], format, 1 << 16) else {
            continue;
        };

        let mut rows = data.chunks(11);
        // Each step consumes a row, ends a part or emits a row, which bounds the number of steps.
        for _ in 0..2 * data.len() + 4 * parts + 100 {
            match merger.step() {
                Ok(Step::Need(part)) => match rows.next() {
                    Some(row) if merger.push(part, row.to_vec()).is_err() => break,
                    Some(_) => {}
                    None => merger.end(part),
                },
                Ok(Step::Row(_)) => {}
                Ok(Step::Done) | Err(_) => break,
            }
        }
    }
}

/// Returns the seed inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    let cases = include_str!("../tests/data/rewrite.jsonl")
        .lines()
        .filter_map(|line| parse(line, false).ok());
    let sql = cases.filter_map(|case| match &case.get("sql")?.value {
        diwan_core_document::Value::Text(sql) => Some(sql.replace("t_account_detail", "t_b")),
        _ => None,
    });

    let names = [
        ("t_account", "t_a"),
        ("account_id", "id"),
        ("t_config", "t_c"),
        ("amount", "u"),
        ("status", "n"),
    ];
    let sql = sql.map(|sql| {
        names
            .iter()
            .fold(sql, |sql, (from, to)| sql.replace(from, to))
    });

    sql.chain([RULES, RULE_CHANGE].map(str::to_owned))
        .map(|text| [b"\0", text.as_bytes()].concat())
        .collect()
}
