//! Differential tests that run each query on a single database and through the proxy, in the text
//! and the binary protocol. The results must match. `interop/check-sharding` runs these tests.

mod random;
mod results;

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;

use diwan_core_document::{Node, Value as Json, parse};
use diwan_proxy_sharding::Format;
use diwan_wire_mysql::{ColumnType, Command, Parameter, ServerError, write_length_encoded_bytes};

use crate::sessions::integer_parameter;
use crate::support::{QueryResult, RunningProxy, Server, TestClient};
use random::StatementGenerator;
use results::describe_difference;

/// The error of a statement that the proxy rejects.
const UNSUPPORTED: u16 = 1235;

fn string_parameter(text: &str) -> Parameter {
    let mut value = Vec::new();
    write_length_encoded_bytes(&mut value, text.as_bytes());
    Parameter {
        kind: ColumnType::VAR_STRING,
        is_unsigned: false,
        value: Some(value),
    }
}

fn run_statement(
    client: &mut TestClient,
    sql: &str,
    parameters: &[Parameter],
    format: Format,
) -> Result<QueryResult, ServerError> {
    if format == Format::Text {
        return client.query(sql);
    }
    let statement = client.prepare(sql)?.statement;
    let result = client.execute(statement, parameters);
    client.send_command(&[&[Command::STMT_CLOSE][..], &statement.to_le_bytes()].concat());
    result
}

/// An unsharded database, and a proxy with the same tables in shards.
struct ComparedDatabases {
    plain: TestClient,
    proxied: TestClient,
    _running: RunningProxy,
}

impl ComparedDatabases {
    /// Recreates the databases `NAME` and `NAME_SOURCE`. `rules` starts with `rules:`.
    fn new(name: &str, sources: &[&str], rules: &str) -> Self {
        static SERVER: OnceLock<Server> = OnceLock::new();
        let server =
            SERVER.get_or_init(|| Server::start_with("--innodb-flush-log-at-trx-commit=0"));
        let mut root = server.client("");
        let address = server.address();
        root.recreate_database(name);

        let mut text = format!("databaseName: {name}\ndataSources:\n");
        for source in sources {
            root.recreate_database(&format!("{name}_{source}"));
            text += &format!(
                "  {source}: {{url: 'jdbc:mysql://{address}/{name}_{source}', username: root}}\n"
            );
        }
        text += &format!("{rules}\nauthority: {{users: [{{user: root}}]}}\n");

        let running = RunningProxy::start_with(&[address], name, |_| text.clone(), None);
        let proxied = TestClient::connect(running.address, "root", "", name).unwrap();
        Self {
            plain: server.client(name),
            proxied,
            _running: running,
        }
    }
}

#[derive(Default)]
struct ComparisonStats {
    equal: u32,
    /// Number of statements that also fail on the single database.
    failed: u32,
    rejected: BTreeMap<String, u32>,
    mismatches: Vec<String>,
}

impl ComparisonStats {
    fn compare(
        &mut self,
        pair: &mut ComparedDatabases,
        sql: &str,
        parameters: &[Parameter],
        is_ordered: bool,
        format: Format,
    ) {
        match [&mut pair.plain, &mut pair.proxied]
            .map(|client| run_statement(client, sql, parameters, format))
        {
            [Err(expected_error), Err(actual_error)]
                if expected_error.number == actual_error.number
                    || actual_error.number == UNSUPPORTED =>
            {
                self.failed += 1
            }
            [Ok(_), Err(error)] if error.number == UNSUPPORTED => self.record_rejection(&error),
            [Ok(wanted), Ok(found)] => {
                match describe_difference(&wanted, &found, is_ordered, format) {
                    None => self.equal += 1,
                    Some(mismatch) => self
                        .mismatches
                        .push(format!("{sql} ({format:?}): {mismatch}")),
                }
            }
            results => {
                let [wanted, found] = results.map(|result| {
                    result
                        .map(|item| item.rows.len())
                        .map_err(|error| error.to_string())
                });
                self.mismatches
                    .push(format!("{sql} ({format:?}): {found:?}, not {wanted:?}"));
            }
        }
    }

    /// Applies a change to both sides, unless the proxy rejects it.
    fn apply_change(&mut self, pair: &mut ComparedDatabases, sql: &str) {
        let outcome =
            |client: &mut TestClient| client.query(sql).map(|result| result.done.affected_rows);
        match outcome(&mut pair.proxied) {
            Err(error) if error.number == UNSUPPORTED => self.record_rejection(&error),
            found => {
                let [wanted, found] = [outcome(&mut pair.plain), found]
                    .map(|item| item.map_err(|error| error.number));
                assert_eq!(found, wanted, "{sql}");
            }
        }
    }

    fn record_rejection(&mut self, error: &ServerError) {
        *self.rejected.entry(error.to_string()).or_default() += 1;
    }

    fn add(mut self, other: Self) -> Self {
        self.equal += other.equal;
        self.failed += other.failed;
        self.mismatches.extend(other.mismatches);
        for (reason, count) in other.rejected {
            *self.rejected.entry(reason).or_default() += count;
        }
        self
    }

    /// Prints the statistics. Asserts that no result is wrong and less than 3% are rejected.
    fn print_and_assert(self, name: &str) {
        let rejected: u32 = self.rejected.values().sum();
        println!(
            "{name}: {} results are equal, {rejected} are rejected, {} fail everywhere",
            self.equal, self.failed
        );

        for (reason, count) in &self.rejected {
            println!("  {count} {reason}");
        }

        assert!(
            self.mismatches.is_empty(),
            "{} are wrong:\n{}",
            self.mismatches.len(),
            self.mismatches.join("\n")
        );
        assert!(
            rejected * 100 < (self.equal + rejected) * 3,
            "too many are rejected"
        );
    }
}

fn node_text(node: &Node) -> String {
    match &node.value {
        Json::Text(text) | Json::Number(text) => text.clone(),
        _ => String::new(),
    }
}

/// Runs ShardingSphere's test queries on its test tables.
fn run_scenario(name: &str, rules: &str, tables: &str) {
    let root = parse(rules, true).unwrap();
    let Json::Map(storage) = &root.get("storage").unwrap().value else {
        panic!("no storage");
    };
    let source_names: Vec<&str> = storage.iter().map(|entry| &*entry.key).collect();
    let mut pair =
        ComparedDatabases::new(name, &source_names, &rules[rules.find("rules:").unwrap()..]);

    // Rows that need a hint to be routed are omitted on both sides.
    let mut setup_stats = ComparisonStats::default();
    tables
        .lines()
        .for_each(|sql| setup_stats.apply_change(&mut pair, sql));
    assert!(
        setup_stats
            .rejected
            .keys()
            .all(|reason| reason.contains("hints")),
        "{:?}",
        setup_stats.rejected
    );

    // Compare each query of this scenario once for each of its sets of parameters.
    let mut stats = ComparisonStats::default();
    for line in include_str!("../../../sharding/tests/data/query.jsonl").lines() {
        let case = parse(line, false).unwrap();
        if !case
            .get("scenarios")
            .unwrap()
            .items()
            .iter()
            .any(|item| node_text(item) == name)
        {
            continue;
        }

        let is_ordered = case.get("ordered").unwrap().value == Json::Bool(true);
        for run in case.get("runs").unwrap().items() {
            let parameter = |node: &Node| match &node.value {
                Json::Number(text) => integer_parameter(text.parse().unwrap()),
                _ => string_parameter(&node_text(node)),
            };
            let parameters: Vec<Parameter> = run.items().iter().map(parameter).collect();
            // Only a query without parameters can also use the text protocol.
            for format in [Format::Binary]
                .into_iter()
                .chain(parameters.is_empty().then_some(Format::Text))
            {
                stats.compare(
                    &mut pair,
                    &node_text(case.get("sql").unwrap()),
                    &parameters,
                    is_ordered,
                    format,
                );
            }
        }
    }

    stats.print_and_assert(name);
}

#[test]
#[ignore = "needs a database server to compare with"]
fn database_sharded_results_match_a_single_database() {
    run_scenario(
        "db",
        include_str!("../../../sharding/tests/data/db.yaml"),
        include_str!("../../../sharding/tests/data/db.sql"),
    );
}

#[test]
#[ignore = "needs a database server to compare with"]
fn table_sharded_results_match_a_single_database() {
    run_scenario(
        "tbl",
        include_str!("../../../sharding/tests/data/tbl.yaml"),
        include_str!("../../../sharding/tests/data/tbl.sql"),
    );
}

/// Each logical table has a hundred physical tables.
#[test]
#[ignore = "needs a database server to compare with"]
fn database_and_table_sharded_results_match_a_single_database() {
    run_scenario(
        "dbtbl",
        include_str!("../../../sharding/tests/data/dbtbl.yaml"),
        include_str!("../../../sharding/tests/data/dbtbl.sql"),
    );
}

const BANK_RULES: &str = "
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
const LOCAL_RULES: &str = "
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
fn with_parameters(sql: &str) -> (String, Vec<Parameter>) {
    let mut out = String::new();
    let mut parameters = Vec::new();
    let mut is_in_condition = false;
    for word in sql.split_inclusive([' ', '(', ')', ',']) {
        let (text, end) =
            word.split_at(word.len() - usize::from(word.ends_with([' ', '(', ')', ','])));

        is_in_condition = match text {
            "WHERE" | "LIMIT" | "ON" => true,
            "ORDER" | "GROUP" | "SELECT" | "HAVING" => false,
            _ => is_in_condition,
        };

        match text.parse::<i32>() {
            Ok(value) if is_in_condition => {
                parameters.push(match parameters.len() % 3 {
                    _ if sql.contains("LIMIT") => integer_parameter(value.into()),
                    0 => integer_parameter(value.into()),
                    1 => Parameter {
                        kind: ColumnType::DOUBLE,
                        is_unsigned: false,
                        value: Some(f64::from(value).to_le_bytes().to_vec()),
                    },
                    _ => string_parameter(text),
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
fn run_seed(seed: u64, name: &str) -> ComparisonStats {
    let mut stats = ComparisonStats::default();
    let mut random = StatementGenerator(seed);
    // A third of the seeds keep all shards on one data source.
    let (rules, source_names) = match seed % 3 {
        0 => (LOCAL_RULES, &["ds_0"][..]),
        _ => (BANK_RULES, &["ds_0", "ds_1", "ds_2"][..]),
    };
    let mut pair = ComparedDatabases::new(name, source_names, rules);

    // ONLY_FULL_GROUP_BY is the default in MySQL 8, but not in MariaDB.
    let grouping = if seed.is_multiple_of(2) {
        "ONLY_FULL_GROUP_BY"
    } else {
        ""
    };
    let mut apply_to_both = |sql: &str| stats.apply_change(&mut pair, sql);
    apply_to_both(&format!("SET sql_mode = 'STRICT_TRANS_TABLES,{grouping}'"));
    TABLES.iter().for_each(|table| apply_to_both(table));
    apply_to_both("INSERT INTO currency VALUES ('EUR', 1), ('USD', 2)");

    let rows: Vec<String> = (0..60).map(|id| random.account_row(id)).collect();
    apply_to_both(&format!("INSERT INTO account VALUES {}", rows.join(", ")));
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
    apply_to_both(&format!(
        "INSERT INTO entry (id, account_id, amount, currency) VALUES {}",
        rows.join(", ")
    ));

    for _ in 0..40 {
        apply_to_both(&random.random_write());
    }

    // Each query runs as text, as a prepared statement, or as one with its literals as parameters.
    for _ in 0..STATEMENTS_PER_SEED {
        let (sql, is_ordered) = random.random_query();
        let (sql, parameters, format) = match random.below(3) {
            0 => (sql, Vec::new(), Format::Text),
            1 => (sql, Vec::new(), Format::Binary),
            _ => {
                let (sql, parameters) = with_parameters(&sql);
                (sql, parameters, Format::Binary)
            }
        };

        let earlier_count = stats.mismatches.len();
        stats.compare(&mut pair, &sql, &parameters, is_ordered, format);
        for mismatch in &mut stats.mismatches[earlier_count..] {
            mismatch.insert_str(0, &format!("seed {seed}: "));
            println!("{mismatch}");
        }
    }
    stats
}

#[test]
#[ignore = "needs a database server to compare with"]
fn rewritten_statements_keep_their_parameters() {
    let mut pair = ComparedDatabases::new("steps", &["ds_0", "ds_1", "ds_2"], BANK_RULES);
    let mut stats = ComparisonStats::default();
    for table in TABLES {
        stats.apply_change(&mut pair, table);
    }

    for id in 0..30 {
        stats.apply_change(
            &mut pair,
            &format!("INSERT INTO account (id, small) VALUES ({id}, {id} % 7)"),
        );
        stats.apply_change(
            &mut pair,
            &format!(
                "INSERT INTO entry VALUES ({id}, {}, {id} % 11, NULL)",
                29 - id
            ),
        );
    }

    // The proxy runs each of these in several steps, which must get the right parameters.
    let statements: [(&str, &[i64]); 6] = [
        (
            "UPDATE entry SET amount = ? WHERE id > ? ORDER BY amount, id LIMIT ?",
            &[20, 3, 7],
        ),
        (
            "UPDATE entry SET amount = ? + (SELECT MAX(small) FROM account WHERE id < ?) WHERE id > ?",
            &[1, 5, 25],
        ),
        (
            "DELETE FROM entry WHERE id > ? AND id IN (SELECT small FROM account WHERE id > ?) ORDER BY id LIMIT ?",
            &[1, 9, 3],
        ),
        (
            "SELECT e.id, small FROM entry e LEFT JOIN account a ON a.id = amount WHERE e.id > ? ORDER BY 1 LIMIT ?, ?",
            &[2, 9, 5],
        ),
        (
            "SELECT * FROM (SELECT e.* FROM entry e JOIN account a ON a.id = amount AND small > ?) x WHERE id > ? ORDER BY id LIMIT ?",
            &[1, 8, 6],
        ),
        ("CHECKSUM TABLE entry", &[]),
    ];
    for (sql, values) in statements {
        let parameters: Vec<Parameter> = values
            .iter()
            .map(|&value| integer_parameter(value))
            .collect();
        stats.compare(&mut pair, sql, &parameters, true, Format::Binary);
        // The statement must also have changed the same rows on both sides.
        stats.compare(&mut pair, "SELECT * FROM entry", &[], false, Format::Text);
    }

    assert_eq!(stats.failed, 0);
    stats.print_and_assert("steps");
}

/// Number of statements per seed.
const STATEMENTS_PER_SEED: usize = 1000;

#[test]
#[ignore = "needs a database server to compare with"]
fn random_statements_match_an_unsharded_database() {
    let seeds = std::env::var("SEEDS").unwrap_or_else(|_| "1..7".to_owned());
    let (from, to) = seeds.split_once("..").unwrap();
    let next = AtomicU64::new(from.parse().unwrap());
    let to = to.parse().unwrap();

    // Use more threads than cores, because each run mostly waits for the server.
    let threads = 2 * thread::available_parallelism().map_or(1, usize::from);
    let run = |number: usize| {
        let mut count = ComparisonStats::default();
        loop {
            let seed = next.fetch_add(1, Relaxed);
            if seed >= to {
                return count;
            }
            count = count.add(run_seed(seed, &format!("bank{number}")));
        }
    };

    let count = thread::scope(|scope| {
        let threads: Vec<_> = (0..threads)
            .map(|number| {
                let run = &run;
                scope.spawn(move || run(number))
            })
            .collect();
        let counts = threads.into_iter().map(|thread| thread.join().unwrap());
        counts.fold(ComparisonStats::default(), ComparisonStats::add)
    });
    count.print_and_assert("bank");
}
