//! Tests of encrypted and masked columns.

use diwan_proxy_sharding::{
    Column, Context, FragmentRows, Options, Planner, Rules, Value, ValueRule,
};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use crate::{add_tables, build_planner};

const COLUMN: &str = "{cipher: {name: secret_cipher, encryptorName: aes}, assistedQuery: {name: secret_hash, encryptorName: md5}}";
const MASK: &str = "KEEP_FIRST_N_LAST_M, props: {first-n: 3, last-m: 4, replace-char: '*'}";

fn rules_yaml(column: &str, mask: &str) -> String {
    format!(
        "rules:
- !SHARDING
  tables:
    person:
      actualDataNodes: ds_0.person_${{0..1}}
      tableStrategy: {{standard: {{shardingColumn: id, shardingAlgorithmName: id}}}}
  shardingAlgorithms: {{id: {{type: MOD, props: {{sharding-count: 2}}}}}}
- !ENCRYPT
  tables: {{person: {{columns: {{secret: {column}}}}}}}
  encryptors:
    aes: {{type: AES, props: {{aes-key-value: example-key, digest-algorithm-name: SHA-1}}}}
    md5: {{type: MD5, props: {{salt: s1}}}}
- !MASK
  tables: {{person: {{columns: {{phone: {{maskAlgorithm: mask}}}}}}}}
  maskAlgorithms: {{mask: {{type: {mask}}}}}
"
    )
}

fn shop_planner(column: &str, mask: &str) -> Planner {
    let mut options = Options {
        database: "shop".to_owned(),
        physical_databases: vec!["shop_0".to_owned()],
        ..Options::default()
    };
    let tables = [
        "person_0: id int; secret_cipher text; secret_hash char(32); phone text; note text",
        "visit: id int; note text",
    ];
    add_tables("ds_0", &tables, &mut options.schema);
    build_planner(&rules_yaml(column, mask), &["ds_0"], options)
}

fn rewritten_sql(planner: &Planner, sql: &str) -> String {
    let protected = planner
        .protect(sql.as_bytes(), &[], &Context::default())
        .unwrap_or_else(|error| panic!("{sql}: {error}"));
    let written = protected.unwrap_or_default().statement;
    written.map_or(sql.to_owned(), |written| {
        String::from_utf8(written.sql)
            .unwrap()
            .replace('`', "")
            .replace("  ", " ")
    })
}

fn value_rule(planner: &Planner, name: &str) -> ValueRule {
    let sql = format!("SELECT {name} FROM person");
    let protected = planner.protect(sql.as_bytes(), &[], &Context::default());
    let rules = protected.unwrap().unwrap().result.unwrap();

    assert!(rules.bind(&mut []).is_err() && rules.bind(&mut [Column::default()]).is_err());
    let column = Column {
        name: name.into(),
        collation: 45,
        ..Column::default()
    };
    rules.bind(&mut [column]).unwrap().remove(0).unwrap()
}

fn rejected_uses() -> Vec<String> {
    let lines = include_str!("data/protection.txt")
        .lines()
        .filter(|line| !line.starts_with('#'));
    lines
        .flat_map(|line| ["secret", "phone"].map(|column| line.replace("$c", column)))
        .collect()
}

/// ShardingSphere-JDBC 5.5.2 has stored these values.
#[test]
fn ciphertexts_equal_those_of_shardingsphere() {
    let planner = shop_planner(COLUMN, MASK);
    let rule = value_rule(&planner, "secret");

    // Each literal is written as this ciphertext and hash, and the ciphertext decrypts to it.
    for (literal, cipher, hash) in [
        (
            "'hello'",
            "6teWOMvV0B6j0/eZhjRvkA==",
            "4d26e140ab858ac95cad9d46753b3d50",
        ),
        (
            "''",
            "Ccoc204057Cm647Sy+tptw==",
            "8ddf878039b70767c4a5bcf4f0c4f65e",
        ),
        (
            "42",
            "gYzEjbDNhi8h5XXy7S1hCQ==",
            "198d35fee081dd3867d15d6d08c18c03",
        ),
        (
            "1.50",
            "E+nAZPAGwmEaschPyj+GJA==",
            "d7a706c91d9564469963063b1a20782a",
        ),
    ] {
        assert_eq!(
            rewritten_sql(
                &planner,
                &format!("UPDATE person SET secret = {literal} WHERE secret <> {literal}")
            ),
            format!(
                "UPDATE person SET secret_cipher = '{cipher}', secret_hash = '{hash}' WHERE person.secret_hash <> '{hash}'"
            )
        );
        assert_eq!(
            rule.apply(cipher.as_bytes()),
            Ok(Some(literal.trim_matches('\'').into()))
        );
    }

    // A stored value that is not a ciphertext is an error.
    assert!(rule.apply(b"hello").is_err());
}

#[test]
fn a_federated_join_copies_only_stored_values_and_sends_no_key() {
    let planner = shop_planner(COLUMN, MASK);
    let context = Context::default();
    let sql =
        b"SELECT a.secret FROM person a JOIN person b ON b.id = a.id + 1 WHERE b.secret = 'hello'";
    let protected = planner.protect(sql, &[], &context).unwrap().unwrap();
    let stored_sql = protected.statement.unwrap().sql;
    let federation = planner
        .federate(&stored_sql, &[], &context, true)
        .unwrap()
        .unwrap();

    let mut statements = vec![String::from_utf8_lossy(&federation.query.sql)];
    for fragment in &federation.fragments {
        let FragmentRows::Table { query, .. } = &fragment.rows else {
            panic!("{fragment:?}");
        };
        statements.push(String::from_utf8_lossy(&fragment.create.sql));
        statements.push(String::from_utf8_lossy(&query.sql));
    }

    // The servers select the ciphertext and compare the hash. They decrypt nothing.
    let sent = statements.join("\n").to_lowercase();
    for stored in ["secret_cipher", "4d26e140ab858ac95cad9d46753b3d50"] {
        assert!(sent.contains(stored), "{sent}");
    }
    for hidden in ["example-key", "hello", "decrypt"] {
        assert!(!sent.contains(hidden), "{sent}");
    }
}

#[test]
fn a_plain_column_is_written_and_can_be_queried() {
    let planner = shop_planner(
        "{cipherColumn: secret_cipher, plainColumn: note, encryptorName: aes, queryWithCipherColumn: false}",
        MASK,
    );

    assert_eq!(
        rewritten_sql(&planner, "INSERT INTO person (id, secret) VALUES (1, 42)"),
        "INSERT INTO person (id, secret_cipher, note) VALUES (1, 'gYzEjbDNhi8h5XXy7S1hCQ==', 42)"
    );
    assert_eq!(
        rewritten_sql(&planner, "SELECT secret FROM person WHERE secret LIKE '4%'"),
        "SELECT person.note AS secret FROM person WHERE person.note LIKE '4%'"
    );
}

#[test]
fn masks_hide_the_configured_characters() {
    // Each case has an algorithm, its properties, a value and its masked form.
    for (kind, properties, value, expected) in [
        (
            "KEEP_FIRST_N_LAST_M",
            "first-n: 3, last-m: 4",
            "12345678901",
            "123****8901",
        ),
        ("KEEP_FIRST_N_LAST_M", "first-n: 3, last-m: 4", "abc", "abc"),
        (
            "MASK_FIRST_N_LAST_M",
            "first-n: 1, last-m: 2",
            "张三丰先生",
            "*三丰**",
        ),
        ("MASK_FIRST_N_LAST_M", "first-n: 3, last-m: 4", "abc", "***"),
        ("KEEP_FROM_X_TO_Y", "from-x: 1, to-y: 2", "abcde", "*bc**"),
        ("MASK_FROM_X_TO_Y", "from-x: 1, to-y: 2", "abcde", "a**de"),
        (
            "MASK_BEFORE_SPECIAL_CHARS",
            "special-chars: '@'",
            "zoë@a@b",
            "***@a@b",
        ),
        (
            "MASK_AFTER_SPECIAL_CHARS",
            "special-chars: '@a'",
            "zoë@a@b",
            "zoë@a**",
        ),
        (
            "MASK_AFTER_SPECIAL_CHARS",
            "special-chars: '@'",
            "abc",
            "abc",
        ),
        (
            "MD5",
            "salt: s1",
            "hello",
            "4d26e140ab858ac95cad9d46753b3d50",
        ),
        (
            "GENERIC_TABLE_RANDOM_REPLACE",
            "digital-codes: '7,7', special-codes: '#'",
            "1-2",
            "7#7",
        ),
    ] {
        let planner = shop_planner(
            COLUMN,
            &format!("{kind}, props: {{{properties}, replace-char: '*'}}"),
        );

        assert_eq!(
            value_rule(&planner, "phone").apply(value.as_bytes()),
            Ok(Some(expected.into())),
            "{kind}"
        );
    }
}

#[test]
fn uses_with_a_wrong_or_unmasked_result_are_rejected() {
    let planner = shop_planner(COLUMN, MASK);
    for sql in rejected_uses() {
        let outcome = planner.protect(sql.as_bytes(), &[], &Context::default());
        assert_eq!(
            outcome.err().map(|rejection| rejection.number),
            Some(1235),
            "{sql}"
        );
    }
}

#[test]
fn harmless_statements_are_unchanged() {
    let planner = shop_planner(COLUMN, MASK);
    for sql in [
        "SELECT UPPER(note) AS secret FROM person FORCE INDEX (phone) WHERE phone IN ('1', '2') ORDER BY phone",
        "SELECT v.phone FROM (SELECT id, note AS phone FROM visit) v JOIN person p ON p.id = v.id",
        "SELECT * FROM other.person",
        "SET @n = (SELECT COUNT(*) FROM person)",
        "CREATE TABLE person (id INT, secret_cipher TEXT, phone TEXT, KEY secret (secret_hash, phone(3)))",
        "CREATE TABLE card (secret TEXT, id INT, FOREIGN KEY (id) REFERENCES person (id))",
        "CREATE UNIQUE INDEX phone ON person (phone)",
        "ALTER TABLE person CHANGE COLUMN phone phone TEXT AFTER secret_hash, DROP COLUMN secret",
        "LOCK TABLE person WRITE",
        "SHOW CREATE TABLE person",
        "TRUNCATE TABLE person",
    ] {
        assert_eq!(rewritten_sql(&planner, sql), sql);
    }
}

#[test]
fn unsupported_rules_are_fatal_errors() {
    for (from, to, expected) in [
        ("type: AES", "type: RC4", "unsupported type RC4"),
        ("assistedQuery", "likeQuery", "LIKE on an encrypted column"),
        ("assistedQuery", "assisted", "unknown key assisted"),
        (
            "encryptorName: md5",
            "encryptorName: sha",
            "sha is not defined",
        ),
        ("secret_hash", "secret_cipher", "used twice"),
        ("{secret:", "{id:", "shard key"),
        ("first-n: 3", "first-n: -3", "whole number"),
        ("'*'", "'**'", "one character"),
    ] {
        let root =
            diwan_core_document::parse(&rules_yaml(COLUMN, MASK).replace(from, to), true).unwrap();
        let (_, diagnostics) = Rules::read(
            &Vec::from_iter(root.get("rules").unwrap().items()),
            &["ds_0"],
        );

        assert!(
            diagnostics
                .iter()
                .any(|diagnostic| diagnostic.is_fatal && diagnostic.text.contains(expected)),
            "{diagnostics:?}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_text_survives_encryption(text: String) {
        let planner = shop_planner(COLUMN, MASK);
        let parameters = [Value::Text(text.clone().into())];
        let protected = planner.protect(b"UPDATE person SET secret = ?", &parameters, &Context::default());

        let arguments = protected.unwrap().unwrap().statement.unwrap().parameters;
        let diwan_proxy_sharding::Argument::New(Value::Text(cipher)) = &arguments[0] else {
            panic!("{arguments:?}");
        };
        prop_assert_eq!(value_rule(&planner, "secret").apply(cipher), Ok(Some(text.into())));
    }

    /// Joins the start of one statement with each end of another.
    #[test]
    fn spliced_statements_cause_no_panic(first: Index, second: Index, cut: Index) {
        let planner = shop_planner(COLUMN, MASK);
        let mut statements = rejected_uses();
        statements.extend(include_str!("data/privileges.txt").lines().map(str::to_owned));
        let start: Vec<&str> = first.get(&statements).split(' ').collect();
        let end: Vec<&str> = second.get(&statements).split(' ').collect();

        for skipped in 0..=end.len() {
            let sql = [&start[..=cut.index(start.len())], &end[skipped..]].concat().join(" ");
            let _ = planner.protect(sql.as_bytes(), &[], &Context::default());
            let outcome = planner.authorize(sql.as_bytes(), &Context::default(), &[]);
            prop_assert!(outcome.is_err() || !sql.contains("* FROM pay.wage") || sql.contains(['#', '/', '\'', '(']), "{sql}");
        }
    }
}

/// The keys and ciphertexts are those of ShardingSphere's SM4EncryptAlgorithmTest.
#[test]
fn sm4_ciphertexts_equal_those_of_shardingsphere() {
    for (properties, cipher) in [
        (
            "sm4-key: 4D744E003D713D054E7E407C350E447E, sm4-mode: ECB, sm4-padding: PKCS5Padding",
            "028654f2ca4f575dee9e1faae85dadde",
        ),
        (
            "sm4-key: f201326119911788cFd30575b81059ac, sm4-iv: e166c3391294E69cc4c620f594fe00d7, \
             sm4-mode: CBC, sm4-padding: PKCS7Padding",
            "dca2127b57ba8cac36a0914e0208dc11",
        ),
    ] {
        let rules = format!(
            "rules:
- !ENCRYPT
  tables: {{person: {{columns: {{secret: {{cipher: {{name: secret, encryptorName: sm4}}}}}}}}}}
  encryptors: {{sm4: {{type: SM4, props: {{{properties}}}}}}}"
        );
        let mut options = Options::default();
        add_tables("ds_0", &["person: secret text"], &mut options.schema);
        let planner = build_planner(&rules, &["ds_0"], options);

        assert_eq!(
            rewritten_sql(&planner, "UPDATE person SET secret = 'test'"),
            format!("UPDATE person SET secret = '{cipher}'")
        );
        let rule = value_rule(&planner, "secret");
        assert_eq!(rule.apply(cipher.as_bytes()), Ok(Some(b"test".to_vec())));
        assert!(rule.apply(b"test").is_err());
    }
}

#[test]
fn a_mask_is_not_stored_in_place_of_its_value() {
    const WRITES: [&str; 9] = [
        "UPDATE person SET note = 'x', phone = $v WHERE id = 1",
        "UPDATE person SET phone = CASE WHEN id = 1 THEN $v ELSE NULL END",
        "UPDATE person p JOIN (SELECT $v AS new) n SET p.phone = n.new",
        "REPLACE INTO person VALUES (1, 'a', $v, 'x')",
        "INSERT INTO person (id, phone) VALUES (1, $v) ON DUPLICATE KEY UPDATE phone = VALUES(phone)",
        "INSERT INTO person (id) VALUES (1) ON DUPLICATE KEY UPDATE phone = $v",
        "INSERT INTO person (phone, id) VALUES (NULL, 1), ($v, 2)",
        "INSERT INTO person SET id = 1, phone = $v",
        "INSERT INTO person (id, phone) SELECT 1, $v",
    ];
    const OVERWRITES: usize = 6;

    // Each mask has a clear value, and further values that can be written.
    let masks: [(&str, &str, &[&str]); 5] = [
        (
            MASK,
            "12345678901",
            &["12345678901", "1234567", "123*5678901", ""],
        ),
        (
            "MASK_FIRST_N_LAST_M, props: {first-n: 1, last-m: 1, replace-char: '*'}",
            "ab",
            &["abc", "*bc", ""],
        ),
        (
            "MASK_BEFORE_SPECIAL_CHARS, props: {special-chars: '@', replace-char: '*'}",
            "zoë@example.com",
            &["zoe@example.com", "@example.com", "***"],
        ),
        ("MD5", "12345678901", &["12345678901", ""]),
        ("GENERIC_TABLE_RANDOM_REPLACE", "Ab-1", &[""]),
    ];

    for (mask, clear, honest_values) in masks {
        let planner = shop_planner(COLUMN, mask);
        let masked = value_rule(&planner, "phone").apply(clear.as_bytes());
        let masked = String::from_utf8(masked.unwrap().unwrap()).unwrap();
        let outcomes = |sql: &str, value: &str| {
            let protect = |sql: String, parameters: &[Value]| {
                planner
                    .protect(sql.as_bytes(), parameters, &Context::default())
                    .is_ok()
            };
            [
                protect(sql.replace("$v", &format!("'{value}'")), &[]),
                protect(sql.replace("$v", "?"), &[Value::Text(value.into())]),
            ]
        };

        // Only the values that the column can receive count.
        let unrelated = "UPDATE person SET phone = CASE WHEN note IN ($v) THEN NULL END, note = $v";
        assert_eq!(outcomes(unrelated, &masked), [true; 2], "{mask}");

        let is_random = mask.contains("RANDOM");
        for (index, sql) in WRITES.iter().enumerate() {
            let is_accepted = is_random && index >= OVERWRITES;
            assert_eq!(outcomes(sql, &masked), [is_accepted; 2], "{mask}: {sql}");
            for value in honest_values.iter().filter(|_| !is_random || index == 0) {
                assert_eq!(outcomes(sql, value), [true; 2], "{mask}: {sql}: {value}");
            }
        }
    }
}

#[test]
fn masks_do_not_apply_to_the_queries_and_writes_of_exempt_users() {
    let rules = rules_yaml(COLUMN, MASK) + "  exemptUsers: [app, dump@localhost]\n";
    let mut options = Options::default();
    let table = "person_0: id int; secret_cipher text; secret_hash char(32); phone text";
    add_tables("ds_0", &[table], &mut options.schema);
    let planner = build_planner(&rules, &["ds_0"], options);

    for (account, is_exempt) in [
        (("app", "%"), true),
        (("dump", "localhost"), true),
        (("dump", "%"), false),
        (("APP", "%"), false),
    ] {
        let protect =
            |sql: &str| planner.protect_for_user(account, sql.as_bytes(), &[], &Context::default());
        let converts = |sql| protect(sql).unwrap().unwrap().result.is_some();

        assert_eq!(converts("SELECT phone FROM person"), !is_exempt);
        assert!(converts("SELECT secret FROM person"));
        assert_eq!(
            protect("SELECT id FROM person WHERE phone LIKE '1%'").is_ok(),
            is_exempt
        );
        assert_eq!(
            protect("UPDATE person SET phone = '123****8901'").is_ok(),
            is_exempt
        );
        assert!(protect("CREATE VIEW v AS SELECT phone FROM person").is_err());
    }
}
