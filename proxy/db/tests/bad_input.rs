//! Tests that invalid client input affects at most that client's session.

use std::io::Write as _;
use std::net::TcpStream;

use diwan_testkit::eventually_value;
use diwan_wire_mysql::{ColumnType, Command, PAYLOAD_BYTES_MAX, Parameter, write_packet};

use crate::support::{RunningProxy, Server, TestClient, shared_servers};

/// SQL fragments that are combined into mostly invalid statements.
const WORDS: [&str; 40] = [
    "SELECT",
    "*",
    "FROM",
    "item",
    "WHERE",
    "id",
    "=",
    "1",
    "'a'",
    "(",
    ")",
    ",",
    "INSERT INTO",
    "VALUES",
    "UPDATE",
    "SET",
    "DELETE",
    "ORDER BY",
    "LIMIT",
    "?",
    ";",
    "/*",
    "*/",
    "--",
    "\"",
    "`",
    "'",
    "\\",
    "BEGIN",
    "COMMIT",
    "ROLLBACK TO",
    "SAVEPOINT",
    "GROUP BY",
    "COUNT(*)",
    "@x",
    ":=",
    "@@autocommit",
    "0",
    "\0",
    "\u{1f600}",
];

/// Knuth's MMIX generator.
fn random_below(seed: &mut u64, below: usize) -> usize {
    *seed = seed
        .wrapping_mul(6_364_136_223_846_793_005)
        .wrapping_add(1_442_695_040_888_963_407);
    (*seed >> 33) as usize % below
}

fn random_command(seed: &mut u64) -> Vec<u8> {
    let codes = [
        Command::QUERY,
        Command::QUERY,
        Command::QUERY,
        Command::STMT_PREPARE,
        Command::STMT_EXECUTE,
        Command::STMT_SEND_LONG_DATA,
        Command::STMT_RESET,
        Command::INIT_DB,
        Command::FIELD_LIST,
        Command::SET_OPTION,
        Command::CHANGE_USER,
        Command::PROCESS_KILL,
        Command::RESET_CONNECTION,
        random_below(seed, 256) as u8,
    ];

    let mut payload = vec![codes[random_below(seed, codes.len())]];
    match payload[0] {
        Command::QUERY | Command::STMT_PREPARE => {
            for _ in 0..random_below(seed, 12) {
                payload.extend_from_slice(WORDS[random_below(seed, WORDS.len())].as_bytes());
                payload.push(b' ');
            }
        }
        _ => payload.extend((0..random_below(seed, 40)).map(|_| random_below(seed, 256) as u8)),
    }
    payload
}

#[test]
#[ignore = "needs a database server"]
fn random_input_does_not_affect_other_sessions() {
    let running = RunningProxy::start("nonsense");
    let mut witness = running.client();
    witness.query_ok("CREATE TABLE item (id BIGINT PRIMARY KEY, name VARCHAR(20))");

    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let mut random = seed;

    for _ in 0..60 {
        let mut client = TestClient::connect(running.address, "ann", "ann", "bank").unwrap();
        for _ in 0..25 {
            // Do not read responses, because some commands have none.
            client.send_command(&random_command(&mut random));
        }
    }

    for _ in 0..60 {
        // Send malformed packets before logging in.
        let mut stream = TcpStream::connect(running.address).unwrap();
        let mut bytes = Vec::new();
        let payload: Vec<u8> = (0..random_below(&mut random, 90))
            .map(|_| random_below(&mut random, 256) as u8)
            .collect();
        write_packet(&mut bytes, random_below(&mut random, 3) as u8, &payload);
        bytes.truncate(random_below(&mut random, bytes.len() + 1));
        stream.write_all(&bytes).unwrap();
    }

    eventually_value(|| running.proxy.totals(), |totals| totals.open <= 1);
    assert_eq!(running.proxy.totals().defects, 0);
    assert_eq!(witness.query_text("SELECT 1"), "1");
    assert_eq!(witness.query_ok("SHOW SESSIONS").rows.len(), 1);
}

#[test]
#[ignore = "needs a database server"]
fn oversized_commands_are_rejected() {
    let running = RunningProxy::start("long");
    let mut client = running.client();
    client.query_ok("CREATE TABLE item (id BIGINT PRIMARY KEY)");

    let mut stream = client.stream();
    let mut send = |payload: &[u8]| {
        for (number, part) in (0..).zip(payload.chunks(PAYLOAD_BYTES_MAX)) {
            let [low, middle, high, ..] = part.len().to_le_bytes();
            stream.write_all(&[low, middle, high, number]).unwrap();
            stream.write_all(part).unwrap();
        }
    };

    // Exceed the proxy's packet limit.
    send(&vec![b' '; 5 * PAYLOAD_BYTES_MAX + 1]);
    assert_eq!(client.next_result().unwrap_err().number, 1153);

    // Exceed the database's packet limit. The proxy rejects the command itself, and the transaction
    // continues.
    client.query_ok("BEGIN");
    client.query_ok("INSERT INTO item VALUES (1), (2)");
    let long = "x".repeat(PAYLOAD_BYTES_MAX);
    send(format!("\x03SELECT '{long}' FROM item WHERE id = 1").as_bytes());
    assert_eq!(client.next_result().unwrap_err().number, 1153);
    client.query_ok("COMMIT");
    assert_eq!(client.query_text("SELECT COUNT(*) FROM item"), "2");
}

#[test]
#[ignore = "needs a database server"]
fn invalid_statements_fail_without_ending_the_session() {
    let running = RunningProxy::start("wrong");
    let mut client = running.client();
    client.query_ok(
        "CREATE TABLE item (id BIGINT PRIMARY KEY, name VARCHAR(20), price DECIMAL(10,2))",
    );
    client
        .query_ok("INSERT INTO item VALUES (1, 'a''b', 1.5), (2, 'c\\\\d', 2.5), (3, NULL, NULL)");

    // Give one shard a different schema.
    shared_servers()[0]
        .client("wrong")
        .query_ok("CREATE TABLE transfer (id BIGINT PRIMARY KEY, amount INT)");
    for server in &shared_servers()[1..] {
        let mut root = server.client("wrong");
        root.query_ok("CREATE TABLE transfer (id BIGINT PRIMARY KEY)");
        root.query_ok("INSERT INTO transfer VALUES (1), (2)");
    }

    // Unusual but valid statements: a very long list, quotes in comments, and keys that match no
    // row.
    let ids: Vec<String> = (3..100_003).map(|id| id.to_string()).collect();
    let long_query = format!("SELECT COUNT(*) FROM item WHERE id IN ({})", ids.join(","));
    for (sql, expected) in [
        (&*long_query, "1"),
        (
            "SELECT /* ' */ name FROM item -- '\n WHERE # \"\n id = 1 /* ; */",
            "a'b",
        ),
        (
            "SELECT name FROM item WHERE name = 'a\\'b' AND id/**/=/**/1",
            "a'b",
        ),
        ("SELECT COUNT(*) FROM item WHERE id = 'x'", "0"),
        ("SELECT COUNT(*) FROM item WHERE id = NULL", "0"),
    ] {
        assert_eq!(
            client.query_text(sql),
            expected,
            "{}",
            &sql[..sql.len().min(80)]
        );
    }

    // The proxy must tokenize statements according to the session's SQL mode.
    client.query_ok("SET sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES'");
    assert_eq!(
        client.query_text("SELECT \"name\" FROM item WHERE name = 'c\\d'"),
        "c\\d"
    );

    // A MEMORY table this small cannot hold the 1000 rows.
    client.query_ok("SET sql_mode = DEFAULT, max_heap_table_size = 16384");
    client.query_ok("CREATE TABLE account (id BIGINT PRIMARY KEY, name CHAR(250)) ENGINE = MEMORY");
    let rows: Vec<String> = (0..1000).map(|id| format!("({id}, 'x')")).collect();
    let oversized_insert = format!("INSERT INTO account VALUES {}", rows.join(","));
    let mut mismatches = Vec::new();
    for (sql, number) in [
        // Syntax errors and invalid UTF-8.
        (&b"SELECT name FROM item WHERE"[..], 1064),
        (b"SELECT 'a", 1064),
        (b"SELECT \xff\xfe FROM item", 1064),
        (b"INSERT INTO item VALUES (4, '\xff', 1)", 1366),
        // The proxy cannot route these sharding keys, or move a row to another shard.
        (b"INSERT INTO item VALUES (NULL, 'x', 1)", 1235),
        (b"INSERT INTO item VALUES ('x', 'x', 1)", 1235),
        (b"UPDATE item SET id = 5 WHERE id = 1", 1235),
        // Errors from the servers: a wrong value, a missing column and a full table.
        (b"UPDATE item SET price = 'x' WHERE id = 1", 1366),
        (b"SELECT amount FROM transfer", 1054),
        (b"SELECT * FROM transfer", 1054),
        (oversized_insert.as_bytes(), 1114),
    ] {
        let payload = [&[Command::QUERY][..], sql].concat();
        client.send_command(&payload);
        let result = client.next_result().map_err(|error| error.number);
        if result.as_ref().err() != Some(&number) {
            let sql = String::from_utf8_lossy(&sql[..sql.len().min(80)]).into_owned();
            mismatches.push(format!("{sql}: {result:?}, not {number}"));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));

    // Pass a date where a number is expected, and then too few parameters.
    let statement = client
        .prepare("SELECT name FROM item WHERE id = ?")
        .unwrap();
    let date = Parameter {
        kind: ColumnType::DATE,
        is_unsigned: false,
        value: Some(vec![4, 0xea, 7, 1, 1]),
    };
    assert_eq!(
        client
            .execute(statement.statement, &[date])
            .unwrap()
            .rows
            .len(),
        0
    );
    assert_eq!(
        client.execute(statement.statement, &[]).unwrap_err().number,
        1210
    );

    // The session still works, and no failed statement has changed a price.
    assert_eq!(client.query_text("SELECT SUM(price) FROM item"), "4.00");
    assert!(running.proxy.totals().errors >= 11);
}

#[test]
#[ignore = "needs a database server"]
fn write_rejected_by_one_database_is_rolled_back_on_the_others() {
    let read_only_server = Server::start_with("");
    let addresses = [shared_servers()[0].address(), read_only_server.address()];
    for (index, address) in addresses.iter().enumerate() {
        let mut client = TestClient::connect(*address, "root", "", "").unwrap();
        client.recreate_database("closed");
        client.query_ok("CREATE TABLE closed.account (id BIGINT PRIMARY KEY, balance BIGINT)");
        client.query_ok(&format!("INSERT INTO closed.account VALUES ({index}, 100)"));
    }

    read_only_server
        .client("")
        .query_ok("SET GLOBAL TRANSACTION READ ONLY");
    let running = RunningProxy::start_with(&addresses, "closed", |text| text, None);
    let mut client = running.client();

    assert_eq!(
        client.query_error("INSERT INTO account VALUES (2, 1), (3, 1)"),
        1792
    );
    client.query_ok("UPDATE account SET balance = 50 WHERE id = 0");
    assert_eq!(
        client.query_error("UPDATE account SET balance = 150 WHERE id = 1"),
        1792
    );
    assert_eq!(
        client.query_text("SELECT id, balance FROM account ORDER BY id"),
        "0 50, 1 100"
    );
}
