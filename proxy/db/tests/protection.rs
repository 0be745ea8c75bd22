//! Tests of encrypted and masked columns on real servers.

use diwan_wire_mysql::{ColumnType, ExecuteRequest, Parameter, write_length_encoded_bytes};

use crate::sessions::integer_parameter;
use crate::support::{
    RunningProxy, Server, TestClient, bank_configuration, is_mysql, shared_servers, without_rules,
    write_config,
};

const RULES: &str = "- !ENCRYPT
  tables:
    item:
      columns:
        name: {cipher: {name: name_cipher, encryptorName: aes}, assistedQuery: {name: name_hash, encryptorName: md5}}
  encryptors:
    aes: {type: AES, props: {aes-key-value: example-key, digest-algorithm-name: SHA-1}}
    md5: {type: MD5, props: {salt: s1}}
- !MASK
  tables:
    account:
      columns: {phone: {maskAlgorithm: middle}, card: {maskAlgorithm: middle}, born: {maskAlgorithm: middle}}
  maskAlgorithms:
    middle: {type: KEEP_FIRST_N_LAST_M, props: {first-n: 3, last-m: 4, replace-char: '*'}}
";

const CREATE_ITEM: &str =
    "CREATE TABLE item (id INT PRIMARY KEY, name_cipher VARCHAR(64), n INT, name_hash CHAR(32))";

const WRITES: [&str; 10] = [
    "INSERT INTO item VALUES (1, 'hello', 1), (2, 'Zoë 😀', 1), (3, NULL, 2), (4, 'hello', 2), (5, '', 3)",
    "INSERT INTO item (name, id) VALUES (42, 6), (-0.50, 7), ('it''s', 8), (DEFAULT, 9)",
    "INSERT INTO item SET id = 10, name = 'ten'",
    "INSERT INTO item VALUES (10, 'Hello', 0) ON DUPLICATE KEY UPDATE name = VALUES(name), n = 7",
    "REPLACE INTO item VALUES (11, 'old', 0), (12, 'gone', 0)",
    "UPDATE item SET item.name = 'new', n = 9 WHERE name = 'old'",
    "UPDATE item i SET name = name WHERE i.name IS NOT NULL",
    "DELETE FROM item WHERE name IN ('gone', 'absent')",
    "UPDATE item SET name = 'last' WHERE name <> 'new' ORDER BY id DESC LIMIT 1",
    "UPDATE item SET n = 5 WHERE name IN (SELECT name FROM (SELECT DISTINCT name FROM item WHERE id = 8) d)",
];

const READS: [&str; 16] = [
    "SELECT * FROM item ORDER BY id",
    "SELECT*FROM item WHERE id = 2",
    "SELECT i.*, name AS other FROM item i ORDER BY n DESC, 1 LIMIT 2, 5",
    "SELECT id FROM item WHERE 'hello' = name OR name <=> NULL ORDER BY id",
    "SELECT id FROM item WHERE name NOT IN ('hello', '42') AND name <> '' ORDER BY id",
    "SELECT id, name = 'hello', name IS NULL FROM item ORDER BY id",
    "SELECT COUNT(name), COUNT(DISTINCT name) FROM item",
    "SELECT DISTINCT name FROM item WHERE id IN (1, 4, 30)",
    "SELECT name, COUNT(*) FROM item GROUP BY name ORDER BY MIN(id)",
    "SELECT name, COUNT(*) FROM item GROUP BY name HAVING name = 'hello'",
    "SELECT * FROM item a JOIN item b ON a.name = b.name AND a.id < b.id",
    "SELECT a.id, b.name FROM item a LEFT JOIN item b ON b.id = a.id + 1 ORDER BY a.id",
    "SELECT id FROM item WHERE name IN (SELECT name FROM item WHERE n = 2) ORDER BY id",
    "SELECT * FROM (SELECT id, name AS x FROM item) d WHERE x = 'hello' ORDER BY id",
    "WITH d AS (SELECT * FROM item) SELECT name FROM d WHERE n = 9",
    "SELECT id, name FROM item WHERE id = 1 UNION SELECT id, name FROM item WHERE id = 2 ORDER BY id",
];

fn with_rules(text: String) -> String {
    let key = if text.contains("rules:") {
        ""
    } else {
        "rules:\n"
    };
    text.replace("authority:", &format!("{key}{RULES}authority:"))
}

/// Runs a test through a proxy for one data source, and through one for three.
fn in_both_modes(name: &str, test: impl Fn(&mut TestClient)) {
    let addresses = shared_servers().map(Server::address);
    for count in [1, 3] {
        for server in shared_servers() {
            server.client("").recreate_database(name);
        }
        let configure = |text| {
            with_rules(if count == 1 {
                without_rules(text)
            } else {
                text
            })
        };
        let running = RunningProxy::start_with(&addresses[..count], name, configure, None);
        test(&mut running.client());
    }
}

fn length_prefixed(values: &[&str]) -> Vec<u8> {
    let mut out = Vec::new();
    values
        .iter()
        .for_each(|value| write_length_encoded_bytes(&mut out, value.as_bytes()));
    out
}

pub fn string_parameter(text: &str) -> Parameter {
    Parameter {
        kind: ColumnType::VAR_STRING,
        is_unsigned: false,
        value: Some(length_prefixed(&[text])),
    }
}

fn binary_row(values: &[&str]) -> Vec<u8> {
    [vec![0, 0], length_prefixed(values)].concat()
}

/// Returns the rows of a prepared statement, which must be the same with a cursor.
fn prepared_rows(client: &mut TestClient, sql: &str) -> Vec<Vec<u8>> {
    let statement = client.prepare(sql).expect(sql).statement;
    let rows = client.execute(statement, &[]).expect(sql).payloads;

    let mut payload = ExecuteRequest::write(statement, &[]);
    payload[5] = ExecuteRequest::CURSOR;
    client.send_command(&payload);
    client.next_result().expect(sql);
    assert_eq!(
        client.fetch(statement, 100).unwrap().payloads,
        rows,
        "{sql}"
    );
    rows
}

#[test]
#[ignore = "needs a database server"]
fn encrypted_table_behaves_like_a_plaintext_table() {
    shared_servers()[0]
        .client("")
        .recreate_database("unencrypted");

    in_both_modes("encrypted", |client| {
        // The same statements run on a plaintext table, directly on the server.
        let mut reference = shared_servers()[0].client("unencrypted");
        reference.query_ok(
            "CREATE TABLE item (id INT PRIMARY KEY, name VARCHAR(20) COLLATE utf8mb4_bin, n INT)",
        );
        client.query_ok(CREATE_ITEM);

        for sql in WRITES {
            assert_eq!(
                client.query_ok(sql).done.affected_rows,
                reference.query_ok(sql).done.affected_rows,
                "{sql}"
            );
        }
        // Reads must return the same column names and rows, in the text and binary protocols.
        for sql in READS {
            let [actual, expected] =
                [client.query_ok(sql), reference.query_ok(sql)].map(|result| {
                    let names = result
                        .columns
                        .into_iter()
                        .map(|column| String::from_utf8(column.name));
                    (Vec::from_iter(names), result.rows)
                });
            assert_eq!(actual, expected, "{sql}");

            let statement = reference.prepare(sql).unwrap().statement;
            assert_eq!(
                prepared_rows(client, sql),
                reference.execute(statement, &[]).unwrap().payloads,
                "{sql}"
            );
        }

        // The catalog shows the logical column instead of its ciphertext and hash.
        let catalog = "SELECT COLUMN_NAME FROM information_schema.COLUMNS WHERE TABLE_NAME = 'item' ORDER BY ORDINAL_POSITION";
        for sql in ["SHOW FULL COLUMNS FROM item", catalog] {
            let names = client
                .query_ok(sql)
                .rows
                .into_iter()
                .map(|row| row[0].clone());
            assert_eq!(Vec::from_iter(names), ["id", "name", "n"]);
        }
        reference.query_ok("DROP TABLE item");
    });
}

#[test]
#[ignore = "needs a database server"]
fn ciphertexts_are_compatible_with_shardingsphere() {
    in_both_modes("ciphertexts", |client| {
        let mut server = shared_servers()[0].client("ciphertexts");
        client.query_ok(CREATE_ITEM);
        // The proxy finds and decrypts a row that is stored in ShardingSphere's format.
        server.query_ok("INSERT INTO item VALUES (0, '6teWOMvV0B6j0/eZhjRvkA==', 0, '4d26e140ab858ac95cad9d46753b3d50')");
        let select = client
            .prepare("SELECT name FROM item WHERE name = ?")
            .unwrap()
            .statement;
        assert_eq!(
            client
                .execute(select, &[string_parameter("hello")])
                .unwrap()
                .payloads,
            [binary_row(&["hello"])]
        );

        // The server can decrypt what the proxy writes, with ShardingSphere's key derivation.
        let insert = client
            .prepare("INSERT INTO item (id, name) VALUES (?, ?)")
            .unwrap();
        assert_eq!(insert.parameters, 2);
        client
            .execute(
                insert.statement,
                &[
                    integer_parameter(3),
                    string_parameter("longer than one block"),
                ],
            )
            .unwrap();
        let decrypted = "SELECT AES_DECRYPT(FROM_BASE64(name_cipher), LEFT(UNHEX(SHA1('example-key')), 16)) FROM item WHERE id = 3";
        assert_eq!(server.query_text(decrypted), "longer than one block");

        // Values are also encrypted in MySQL's row aliases and in MariaDB's bulk execution.
        if is_mysql() {
            client.query_ok("INSERT INTO item VALUES (3, 'again', 0) AS new ON DUPLICATE KEY UPDATE name = new.name");
        } else {
            client.query_ok("DELETE FROM item WHERE id = 3");
            let mut bulk = crate::prepared::bulk_payload(insert.statement, [3]);
            // Replace the NULL indicator of the last parameter by a value.
            bulk.pop();
            client.send_command(&[bulk, vec![0], length_prefixed(&["again"])].concat());
            client.next_result().unwrap();
        }
        assert_eq!(server.query_text(decrypted), "again");

        // A ciphertext that does not fit is rejected even with IGNORE, which would truncate it.
        assert_eq!(
            client.query_error(&format!(
                "INSERT IGNORE INTO item VALUES (6, '{}', 0)",
                "x".repeat(48)
            )),
            1406
        );

        // An invalid ciphertext fails only the queries that read it.
        server.query_ok("UPDATE item SET name_cipher = 'clear' WHERE id = 3");
        assert_eq!(client.query_error("SELECT * FROM item ORDER BY id"), 1105);
        assert_eq!(
            client.query_text("SELECT name FROM item WHERE id = 0"),
            "hello"
        );
    });
}

#[test]
#[ignore = "needs a database server"]
fn masked_values_never_reach_clients() {
    in_both_modes("masked", |client| {
        client.query_ok("CREATE TABLE account (id INT, phone VARCHAR(20), card BIGINT, born DATETIME(2), n INT, UNIQUE (phone, n))");
        for id in [0, 1, 3] {
            client.query_ok(&format!("INSERT INTO account VALUES ({id}, '123-567-8901', 111222333, '2000-01-02 03:04:05', {id})"));
        }

        // Values are masked in a plain query, behind an alias in a join, and with a routing hint.
        let masked = ["123*****8901", "111**2333", "200***************5.00"];
        for sql in [
            "SELECT phone, card, born FROM account WHERE phone = '123-567-8901' ORDER BY card LIMIT 1",
            "SELECT b.phone AS p, b.card, b.born FROM account a JOIN account b ON b.id = a.id + 1",
            "/* SHARDINGSPHERE_HINT: DATA_SOURCE_NAME=ds_0 */ SELECT phone, card, born FROM masked.account LIMIT 1",
        ] {
            assert_eq!(client.query_ok(sql).rows, [masked], "{sql}");
            assert_eq!(prepared_rows(client, sql), [binary_row(&masked)], "{sql}");
        }

        // Errors and warnings must not quote the values either.
        let duplicate = client
            .query("UPDATE account SET n = 0 WHERE id = 3")
            .unwrap_err();
        assert!(
            duplicate
                .to_string()
                .contains("Duplicate entry '***' for key"),
            "{duplicate}"
        );

        client.query_ok("SELECT id FROM account WHERE phone = 0");
        let warnings = client.query_text("SHOW WARNINGS");
        assert!(
            warnings.contains("'***'") && !warnings.contains("567"),
            "{warnings}"
        );

        // The mask still applies after the columns were reordered without the proxy's knowledge.
        shared_servers()[0]
            .client("masked")
            .query_ok("ALTER TABLE account MODIFY phone VARCHAR(20) FIRST");
        assert!(
            !client
                .query_text("SELECT * FROM account WHERE id = 0")
                .contains("567")
        );
    });
}

#[test]
#[ignore = "needs a database server"]
fn a_backfill_encrypts_existing_rows_and_resumes() {
    // Store plaintext rows through a proxy without encryption rules. One name is too long for the
    // ciphertext column.
    let plain_proxy = RunningProxy::start("backfill");
    let mut plain_client = plain_proxy.client();
    plain_client.query_ok("CREATE TABLE item (id MEDIUMINT, tag BINARY(1) DEFAULT x'ff', name TEXT, name_cipher VARCHAR(24), \
               name_hash CHAR(32), edited DATETIME ON UPDATE CURRENT_TIMESTAMP, PRIMARY KEY (id, tag))");
    let rows: Vec<String> = (0..250)
        .map(|index| format!("({}, 'é{index}')", 3 * index))
        .collect();
    plain_client.query_ok(&format!(
        "INSERT INTO item (id, name) VALUES {}, (1, 'longer than one block'), (2, ''), (5, NULL)",
        rows.join(", ")
    ));

    let with_plain = |text| with_rules(text).replace("{cipher:", "{plainColumn: name, cipher:");
    let running = RunningProxy::start_with(
        &shared_servers().map(Server::address),
        "backfill",
        with_plain,
        None,
    );
    let mut client = running.client();

    // Only an administrator may run a backfill.
    let backfill = "BACKFILL ENCRYPTED COLUMNS item";
    assert_eq!(
        TestClient::connect(running.address, "ann", "ann", "bank")
            .unwrap()
            .query_error(backfill),
        1227
    );

    // The first run stops at the long name. The second one encrypts only the remaining rows, and
    // the third one finds nothing to do.
    assert_eq!(client.query_error(backfill), 1406);
    client.query_ok("ALTER TABLE item MODIFY name_cipher TEXT");
    assert_eq!(client.query_ok(backfill).done.affected_rows, 2);
    assert_eq!(client.query_ok(backfill).done.affected_rows, 0);

    // Outside strict mode, these changes would silently damage the ciphertexts.
    client.query_ok("SET sql_mode = ''");
    for change in [
        "MODIFY name_cipher VARCHAR(8)",
        "MODIFY COLUMN name_cipher INT",
        "CHANGE name_cipher name_cipher CHAR",
    ] {
        assert_eq!(
            client.query_error(&format!("ALTER TABLE item {change}")),
            1235,
            "{change}"
        );
    }

    // All names decrypt to their plaintext, and the backfill has not changed `edited`.
    let select_all = "SELECT id, name FROM item ORDER BY id";
    assert_eq!(
        client.query_text(select_all),
        plain_client.query_text(select_all)
    );
    assert_eq!(
        client.query_text("SELECT id, edited FROM item WHERE name = 'é249'"),
        "747 NULL"
    );
}

#[test]
#[ignore = "needs a database server"]
fn new_rules_and_privileges_reach_prepared_statements() {
    let name = "prepared_rules";
    let running = RunningProxy::start(name);
    let original = bank_configuration(&shared_servers().map(Server::address), name);
    let reload = |text: String| {
        let (settings, _) =
            diwan_proxy_db::load_settings(&write_config(running.folder.path(), &text)).unwrap();
        running
            .runtime
            .block_on(running.proxy.reload(settings))
            .unwrap();
    };

    let mut ann = TestClient::connect(running.address, "ann", "ann", "bank").unwrap();
    ann.query_ok("CREATE TABLE account (id INT, phone TEXT)");
    ann.query_ok("INSERT INTO account VALUES (1, '12345678901')");

    let [column, expression, other_database] = [
        "SELECT phone FROM account WHERE id = ?",
        "SELECT LOWER(phone) FROM account WHERE id = ?",
        "SELECT 1 FROM mysql.user LIMIT ?",
    ]
    .map(|sql| ann.prepare(sql).unwrap().statement);
    let mut execute = |statement| {
        ann.execute(statement, &[integer_parameter(1)])
            .map(|result| result.payloads)
            .map_err(|error| error.number)
    };
    // Repeated executions store their routes.
    for statement in [column, expression, other_database].repeat(4) {
        execute(statement).unwrap();
    }

    // Mask the phone numbers and restrict the user. The stored routes must not bypass this: an
    // expression on a masked column is unsupported, and the other database is denied.
    reload(crate::privileges::with_restricted_user(with_rules(
        original.clone(),
    )));
    for _ in 0..4 {
        assert_eq!(execute(column), Ok(vec![binary_row(&["123****8901"])]));
        assert_eq!(execute(expression), Err(1235));
        assert_eq!(execute(other_database), Err(1044));
    }

    // Removing the rules takes effect as well.
    reload(original);
    assert_eq!(execute(column), Ok(vec![binary_row(&["12345678901"])]));
}

#[test]
#[ignore = "needs a database server"]
fn exemption_from_masks_follows_the_user_and_the_configuration() {
    const EXEMPTION: &str = "  exemptUsers: [root]\n";
    let addresses = shared_servers().map(Server::address);
    for server in shared_servers() {
        server.client("").recreate_database("exempt");
    }
    let configure =
        |text| with_rules(text).replace("authority:", &format!("{EXEMPTION}authority:"));
    let running = RunningProxy::start_with(&addresses, "exempt", configure, None);

    let mut exempt = running.client();
    exempt.query_ok("CREATE TABLE account (id INT PRIMARY KEY, phone TEXT, card TEXT, born TEXT)");
    exempt.query_ok("INSERT INTO account (id, phone) VALUES (1, '12345678901')");
    let mut masked = TestClient::connect(running.address, "ann", "ann", "bank").unwrap();

    // The third execution of a statement may use a plan that all sessions share.
    let sql = "SELECT phone FROM account WHERE id = ?";
    let assert_phone = |client: &mut TestClient, statement: u32, phone: &str| {
        for _ in 0..4 {
            let rows = client.execute(statement, &[integer_parameter(1)]).unwrap();
            assert_eq!(rows.payloads, [binary_row(&[phone])]);
        }
    };
    let exempt_statement = exempt.prepare(sql).unwrap().statement;
    let masked_statement = masked.prepare(sql).unwrap().statement;
    assert_phone(&mut exempt, exempt_statement, "12345678901");
    assert_phone(&mut masked, masked_statement, "123****8901");
    assert_eq!(
        masked.query_error("UPDATE account SET phone = '123****8901'"),
        1235
    );

    let mut changing = running.client();
    changing
        .change_user("mysql_native_password", "ann", "ann", "bank")
        .unwrap();
    assert_eq!(
        changing.query_text("SELECT phone FROM account"),
        "123****8901"
    );

    running
        .reload(|text| text.replace(EXEMPTION, "  exemptUsers: [ann@%]\n"))
        .unwrap();
    assert_phone(&mut exempt, exempt_statement, "123****8901");
    assert_phone(&mut masked, masked_statement, "12345678901");
}
