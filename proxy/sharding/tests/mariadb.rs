//! Differential tests that run each statement on a single database and, through the planner and
//! merger, on shards. The results must match. `interop/check-sharding` starts the server and runs
//! these tests.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;

use diwan_document::{Node, Value as Json, parse};
use diwan_sharding::{
    Action, Column, Context, Format, Merge, Merger, Options, Part, Planner, Rejection, Rules,
    SCHEMA_QUERY, Schema, Step, Value,
};

use crate::client::{Client, Error, QueryResult};
use crate::random::Random;

const MERGE_BYTES_MAX: usize = 64 << 20;

/// A planner and connections to its data sources.
struct Shards {
    planner: Planner,
    sources: BTreeMap<String, Client>,
    context: Context,
}

#[derive(Debug)]
enum Failure {
    Refused(Rejection),
    Server(Error),
}

fn port() -> u16 {
    let port = std::env::var("MARIADB_PORT").expect("MARIADB_PORT says where the server is");
    port.parse().unwrap()
}

/// Recreates the shard databases `PREFIX_SOURCE` and an unsharded reference database.
fn databases(prefix: &str, sources: &[&str]) -> (Client, BTreeMap<String, Client>) {
    let mut root = Client::connect(port(), "mysql");
    let mut make = |name: &str| {
        for (verb, more) in [
            ("DROP DATABASE IF EXISTS", ""),
            ("CREATE DATABASE", "CHARACTER SET utf8mb4"),
        ] {
            root.ask(
                format!("{verb} {name} {more}").as_bytes(),
                &[],
                Format::Text,
            )
            .unwrap();
        }
        Client::connect(port(), name)
    };
    let plain = make(&format!("{prefix}_plain"));
    let sources = sources
        .iter()
        .map(|source| ((*source).to_owned(), make(&format!("{prefix}_{source}"))));
    (plain, sources.collect())
}

impl Shards {
    fn new(rules: &str, database: &str, sources: BTreeMap<String, Client>) -> Self {
        let names: Vec<&str> = sources.keys().map(|name| &**name).collect();
        let root = parse(rules, true).unwrap();
        let rules: Vec<&Node> = root.get("rules").unwrap().items().iter().collect();
        let (rules, problems) = Rules::read(&rules, &names);
        assert_eq!(problems, []);
        let options = Options {
            database: database.to_owned(),
            worker: Some(1),
            cache_bytes_max: 1 << 20,
            ..Options::default()
        };
        Self {
            planner: Planner::new(rules, options),
            sources,
            context: Context {
                now_ms: 1_800_000_000_000,
                ..Context::default()
            },
        }
    }

    fn read_schema(&mut self) {
        let mut schema = Schema::default();
        for (source, client) in &mut self.sources {
            let answer = client
                .ask(SCHEMA_QUERY.as_bytes(), &[], Format::Text)
                .unwrap();
            for row in &answer.rows {
                let row = texts(row);
                let row: Vec<Option<&[u8]>> = row
                    .iter()
                    .map(|value| value.as_deref().map(str::as_bytes))
                    .collect();
                schema.add(source, &row);
            }
        }
        self.planner.set_schema(schema);
    }

    /// Sends all parts before reading any response.
    fn parts(
        &mut self,
        parts: &[Part],
        parameters: &[Value],
        format: Format,
    ) -> Result<Vec<QueryResult>, Failure> {
        for part in parts {
            let arguments = part.parameters.iter().map(|argument| match argument {
                diwan_sharding::Argument::Client(at) => parameters[*at].clone(),
                diwan_sharding::Argument::New(value) => value.clone(),
            });
            let arguments: Vec<Value> = arguments.collect();
            let client = self.sources.get_mut(&*part.source).unwrap();
            client.tell(&part.sql, &arguments, format);
        }
        let answers: Vec<_> = parts
            .iter()
            .map(|part| self.sources.get_mut(&*part.source).unwrap().hear(format))
            .collect();
        answers
            .into_iter()
            .collect::<Result<_, _>>()
            .map_err(Failure::Server)
    }

    fn ask(
        &mut self,
        sql: &str,
        parameters: &[Value],
        format: Format,
    ) -> Result<QueryResult, Failure> {
        let plan = self
            .planner
            .plan(sql.as_bytes(), parameters, &self.context)
            .map_err(Failure::Refused)?;
        let Action::Run { parts, merge } = plan.action else {
            panic!("{sql} belongs to a session");
        };
        let answers = self.parts(&parts, parameters, format)?;
        if plan.changes_schema {
            self.read_schema();
        }
        match merge {
            Merge::Pass | Merge::Same => Ok(answers.into_iter().next().unwrap()),
            Merge::Sum => Ok(QueryResult {
                affected: answers.iter().map(|answer| answer.affected).sum(),
                ..QueryResult::default()
            }),
            Merge::Rows(merge) => {
                let columns: Vec<_> = answers
                    .iter()
                    .map(|answer| answer.columns.clone())
                    .collect();
                let merger = Merger::new(&merge, &columns, format, MERGE_BYTES_MAX);
                let mut merger = merger.map_err(Failure::Refused)?;
                let mut rows: Vec<_> = answers
                    .into_iter()
                    .map(|answer| answer.rows.into_iter())
                    .collect();
                let mut answer = QueryResult {
                    columns: merger.columns().to_vec(),
                    ..QueryResult::default()
                };
                loop {
                    match merger.step().map_err(Failure::Refused)? {
                        Step::Done => return Ok(answer),
                        Step::Row(row) => answer.rows.push(row),
                        Step::Need(part) => match rows[part].next() {
                            Some(row) => merger.push(part, row).map_err(Failure::Refused)?,
                            None => merger.end(part),
                        },
                    }
                }
            }
        }
    }
}

/// Decodes the values of a text protocol row.
fn texts(row: &[u8]) -> Vec<Option<String>> {
    let mut values = Vec::new();
    let mut rest = row;
    while let Some((&first, tail)) = rest.split_first() {
        let (length, tail) = match first {
            0xfb => {
                values.push(None);
                rest = tail;
                continue;
            }
            0xfc => (
                usize::from(u16::from_le_bytes([tail[0], tail[1]])),
                &tail[2..],
            ),
            0xfd => (
                usize::from(u16::from_le_bytes([tail[0], tail[1]])) + (usize::from(tail[2]) << 16),
                &tail[3..],
            ),
            length => (usize::from(length), tail),
        };
        values.push(Some(String::from_utf8_lossy(&tail[..length]).into_owned()));
        rest = &tail[length..];
    }
    values
}

/// Describes the difference between two results, if there is one.
fn difference(
    plain: &QueryResult,
    other: &QueryResult,
    is_ordered: bool,
    format: Format,
) -> Option<String> {
    let names = |answer: &QueryResult| -> Vec<(String, u8, u8)> {
        let columns = answer.columns.iter();
        let decimals = |it: &Column| if it.collation == 63 { it.decimals } else { 0 };
        columns
            .map(|it| {
                (
                    String::from_utf8_lossy(&it.name).into_owned(),
                    it.kind,
                    decimals(it),
                )
            })
            .collect()
    };
    if names(plain) != names(other) {
        return Some(format!(
            "columns {:?}, not {:?}",
            names(other),
            names(plain)
        ));
    }
    let (mut one, mut two) = (plain.rows.clone(), other.rows.clone());
    if !is_ordered {
        one.sort();
        two.sort();
    }
    if one == two {
        return None;
    }
    let at = one
        .iter()
        .zip(&two)
        .position(|(one, two)| one != two)
        .unwrap_or(one.len().min(two.len()));
    let show = |rows: &[Vec<u8>]| match (format, rows.get(at)) {
        (Format::Text, Some(row)) => format!("{:?}", texts(row)),
        (_, row) => format!("{row:?}"),
    };
    Some(format!(
        "{} rows, not {}; row {at} is {}, not {}",
        two.len(),
        one.len(),
        show(&two),
        show(&one)
    ))
}

#[derive(Default)]
struct Count {
    equal: u32,
    /// Number of statements that also fail on the single database.
    failed: u32,
    refused: BTreeMap<String, u32>,
    wrong: Vec<String>,
}

impl Count {
    fn compare(
        &mut self,
        plain: &mut Client,
        shards: &mut Shards,
        sql: &str,
        parameters: &[Value],
        is_ordered: bool,
        formats: &[Format],
    ) {
        for &format in formats {
            plain.tell(sql.as_bytes(), parameters, format);
            let found = shards.ask(sql, parameters, format);
            let wanted = plain.hear(format);
            match (wanted, found) {
                (Err(_), Err(Failure::Refused(_))) => self.failed += 1,
                (_, Err(Failure::Refused(refusal))) => {
                    *self.refused.entry(refusal.reason.clone()).or_default() += 1;
                }
                (Ok(wanted), Ok(found)) => match difference(&wanted, &found, is_ordered, format) {
                    None => self.equal += 1,
                    Some(what) => self
                        .wrong
                        .push(format!("{sql} {parameters:?} ({format:?}): {what}")),
                },
                (Err(one), Err(Failure::Server(other))) if one.0 == other.0 => self.equal += 1,
                (wanted, found) => self.wrong.push(format!("{sql}: {found:?}, not {wanted:?}")),
            }
        }
    }

    fn add(mut self, other: Self) -> Self {
        self.equal += other.equal;
        self.failed += other.failed;
        self.wrong.extend(other.wrong);
        for (reason, count) in other.refused {
            *self.refused.entry(reason).or_default() += count;
        }
        self
    }

    /// Prints the statistics. Asserts that no result is wrong and that there are `equal_min`
    /// matching results per rejection.
    fn report(self, name: &str, equal_min: u32) {
        let refused: u32 = self.refused.values().sum();
        println!(
            "{name}: {} answers are equal, {refused} are refused, {} fail everywhere",
            self.equal, self.failed
        );
        let mut reasons: Vec<_> = self.refused.iter().collect();
        reasons.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
        for (reason, count) in reasons {
            println!("  {count} {reason}");
        }
        assert!(
            self.wrong.is_empty(),
            "{} are wrong:\n{}",
            self.wrong.len(),
            self.wrong.join("\n")
        );
        assert!(self.equal >= refused * equal_min, "too much is refused");
    }
}

fn text(node: &Node) -> String {
    match &node.value {
        Json::Text(text) | Json::Number(text) => text.clone(),
        _ => String::new(),
    }
}

/// Runs ShardingSphere's test queries on its test tables.
fn scenario(name: &str, rules: &str, tables: &str) {
    let root = parse(rules, true).unwrap();
    let Json::Map(storage) = &root.get("storage").unwrap().value else {
        panic!("no storage");
    };
    let names: Vec<&str> = storage.iter().map(|entry| &*entry.key).collect();
    let (mut plain, sources) = databases(name, &names);
    let mut shards = Shards::new(rules, &format!("{name}_plain"), sources);
    shards.read_schema();
    for line in tables.lines() {
        let sql = line.trim_end().trim_end_matches(';');
        match shards.ask(sql, &[], Format::Text) {
            Ok(_) => assert!(
                plain.ask(sql.as_bytes(), &[], Format::Text).is_ok(),
                "{sql}"
            ),
            // Rows that need a hint to be routed are omitted on both sides.
            Err(Failure::Refused(refusal)) => {
                assert!(refusal.reason.contains("hints"), "{sql}: {refusal}")
            }
            Err(failure) => panic!("{sql}: {failure:?}"),
        }
    }
    let mut count = Count::default();
    for line in include_str!("data/query.jsonl").lines() {
        let case = parse(line, false).unwrap();
        if !case
            .get("scenarios")
            .unwrap()
            .items()
            .iter()
            .any(|it| text(it) == name)
        {
            continue;
        }
        let is_ordered = case.get("ordered").unwrap().value == Json::Bool(true);
        for run in case.get("runs").unwrap().items() {
            let parameters: Vec<Value> = run
                .items()
                .iter()
                .map(|node| match &node.value {
                    Json::Number(text) => Value::Integer(text.parse().unwrap()),
                    _ => Value::Text(text(node).into_bytes()),
                })
                .collect();
            let formats: &[Format] = if parameters.is_empty() {
                &[Format::Text, Format::Binary]
            } else {
                &[Format::Binary]
            };
            count.compare(
                &mut plain,
                &mut shards,
                &text(case.get("sql").unwrap()),
                &parameters,
                is_ordered,
                formats,
            );
        }
    }
    count.report(name, 9);
}

#[test]
#[ignore = "needs MARIADB_PORT"]
fn shardingspheres_queries_over_databases() {
    scenario(
        "db",
        include_str!("data/db.yaml"),
        include_str!("data/db.sql"),
    );
}

#[test]
#[ignore = "needs MARIADB_PORT"]
fn shardingspheres_queries_over_tables() {
    scenario(
        "tbl",
        include_str!("data/tbl.yaml"),
        include_str!("data/tbl.sql"),
    );
}

/// Each logical table has a hundred physical tables.
#[test]
#[ignore = "needs MARIADB_PORT"]
fn shardingspheres_queries_over_databases_and_tables() {
    scenario(
        "dbtbl",
        include_str!("data/dbtbl.yaml"),
        include_str!("data/dbtbl.sql"),
    );
}

const BANK: &str = "
rules:
- !SHARDING
  tables:
    account:
      actualDataNodes: ds_${0..2}.account_${0..1}
      databaseStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: source}}
      tableStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: table}}
    entry:
      actualDataNodes: ds_${0..2}.entry_${0..1}
      databaseStrategy: {standard: {shardingColumn: account_id, shardingAlgorithmName: source}}
      tableStrategy: {standard: {shardingColumn: account_id, shardingAlgorithmName: table}}
  bindingTables: ['account, entry']
  shardingAlgorithms:
    source: {type: MOD, props: {sharding-count: 3}}
    table: {type: HASH_MOD, props: {sharding-count: 2}}
- !BROADCAST {tables: [currency]}
";

/// Rules for the bank's tables in a single data source, where `currency` is an ordinary table.
const LOCAL: &str = "
rules:
- !SHARDING
  tables:
    account:
      actualDataNodes: ds_0.account_${0..3}
      tableStrategy: {standard: {shardingColumn: id, shardingAlgorithmName: table}}
    entry:
      actualDataNodes: ds_0.entry_${0..3}
      tableStrategy: {standard: {shardingColumn: account_id, shardingAlgorithmName: table}}
  bindingTables: ['account, entry']
  shardingAlgorithms: {table: {type: MOD, props: {sharding-count: 4}}}
";

const TABLES: [&str; 3] = [
    "CREATE TABLE account (id BIGINT PRIMARY KEY, owner VARCHAR(20) COLLATE utf8mb4_general_ci, title VARCHAR(20) COLLATE utf8mb4_unicode_ci, \
     code VARCHAR(20) COLLATE utf8mb4_bin, kind ENUM('z', 'b', 'a'), balance DECIMAL(20,8), small TINYINT UNSIGNED, rate DOUBLE, opened DATETIME(3), clock TIME)",
    "CREATE TABLE entry (id BIGINT PRIMARY KEY, account_id BIGINT, amount INT, currency CHAR(3))",
    "CREATE TABLE currency (code CHAR(3) PRIMARY KEY, rate INT)",
];

/// Replaces the integers in conditions and limits with parameters, using the various types that
/// drivers send.
fn parametrised(sql: &str) -> (String, Vec<Value>) {
    let (mut out, mut parameters) = (String::new(), Vec::new());
    let mut takes = false;
    for word in sql.split_inclusive([' ', '(', ')', ',']) {
        let (text, end) =
            word.split_at(word.len() - usize::from(word.ends_with([' ', '(', ')', ','])));
        takes = match text {
            "WHERE" | "LIMIT" | "ON" => true,
            "ORDER" | "GROUP" | "SELECT" | "HAVING" => false,
            _ => takes,
        };
        match text.parse::<i32>() {
            Ok(number) if takes => {
                parameters.push(match parameters.len() % 3 {
                    _ if sql.contains("LIMIT") => Value::Integer(i128::from(number)),
                    0 => Value::Integer(i128::from(number)),
                    1 => Value::Double(f64::from(number)),
                    _ => Value::Text(text.as_bytes().to_vec()),
                });
                out.push('?');
            }
            _ => out.push_str(text),
        }
        out.push_str(end);
    }
    (out, parameters)
}

/// Runs the rows, changes and queries that one seed generates. `name` is a database prefix that is
/// unique among concurrent runs.
fn world(seed: u64, name: &str) -> Count {
    let mut count = Count::default();
    let mut random = Random(seed);
    let (rules, names) = match seed % 3 {
        0 => (LOCAL, &["ds_0"][..]),
        _ => (BANK, &["ds_0", "ds_1", "ds_2"][..]),
    };
    let (mut plain, sources) = databases(name, names);
    let mut shards = Shards::new(rules, &format!("{name}_plain"), sources);
    // ONLY_FULL_GROUP_BY is the default in MySQL 8.
    if seed.is_multiple_of(2) {
        let strict = b"SET sql_mode = CONCAT(@@sql_mode, ',ONLY_FULL_GROUP_BY')";
        for client in shards.sources.values_mut().chain([&mut plain]) {
            client.ask(strict, &[], Format::Text).unwrap();
        }
    }
    let mut both = |sql: &str| {
        let other = shards
            .ask(sql, &[], Format::Text)
            .map(|answer| answer.affected);
        if let Err(Failure::Refused(refusal)) = &other {
            let reason = format!("(a change) {}", refusal.reason);
            *count.refused.entry(reason).or_default() += 1;
            return;
        }
        let one = plain
            .ask(sql.as_bytes(), &[], Format::Text)
            .map(|answer| answer.affected);
        match (&one, &other) {
            (Ok(one), Ok(other)) if one == other => {}
            (Err(one), Err(Failure::Server(other))) if one.0 == other.0 => {}
            _ => panic!("seed {seed}: {sql}: {other:?}, not {one:?}"),
        }
    };
    TABLES.iter().for_each(|table| both(table));
    both("INSERT INTO currency VALUES ('EUR', 1), ('USD', 2)");
    let rows: Vec<String> = (0..60).map(|id| random.account(id)).collect();
    both(&format!("INSERT INTO account VALUES {}", rows.join(", ")));
    let rows: Vec<String> = (0..90)
        .map(|id| {
            format!(
                "({id}, {}, {}, {})",
                random.below(60),
                random.below(30),
                random.pick(&["'EUR'", "'USD'", "'GBP'", "NULL"])
            )
        })
        .collect();
    both(&format!(
        "INSERT INTO entry (id, account_id, amount, currency) VALUES {}",
        rows.join(", ")
    ));
    for _ in 0..40 {
        both(&random.change());
    }
    for _ in 0..STATEMENTS {
        let (sql, is_ordered) = random.query();
        let (sql, parameters, format) = match random.below(3) {
            0 => (sql, Vec::new(), Format::Text),
            1 => (sql, Vec::new(), Format::Binary),
            _ => {
                let (sql, parameters) = parametrised(&sql);
                (sql, parameters, Format::Binary)
            }
        };
        let wrong = count.wrong.len();
        count.compare(
            &mut plain,
            &mut shards,
            &sql,
            &parameters,
            is_ordered,
            &[format],
        );
        for what in &mut count.wrong[wrong..] {
            what.insert_str(0, &format!("seed {seed}: "));
            println!("{what}");
        }
    }
    count
}

/// Number of statements per seed.
const STATEMENTS: usize = 1000;

#[test]
#[ignore = "needs MARIADB_PORT"]
fn random_statements_over_a_bank() {
    let seeds = std::env::var("SEEDS").unwrap_or_else(|_| "1..13".to_owned());
    let (from, to) = seeds.split_once("..").unwrap();
    let (next, to) = (AtomicU64::new(from.parse().unwrap()), to.parse().unwrap());
    // Use more threads than cores, because each run mostly waits for the server.
    let worlds = 2 * thread::available_parallelism().map_or(1, usize::from);
    let run = |number: usize| {
        let mut count = Count::default();
        loop {
            let seed = next.fetch_add(1, Relaxed);
            if seed >= to {
                return count;
            }
            count = count.add(world(seed, &format!("bank{number}")));
        }
    };
    let count = thread::scope(|scope| {
        let worlds: Vec<_> = (0..worlds)
            .map(|number| {
                let run = &run;
                scope.spawn(move || run(number))
            })
            .collect();
        let counts = worlds.into_iter().map(|world| world.join().unwrap());
        counts.fold(Count::default(), Count::add)
    });
    count.report("bank", 3);
}
