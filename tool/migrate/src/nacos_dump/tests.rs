use diwan_wire_admin::config::ImportedItem;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::*;
use crate::import::SourceItem;

const EXAMPLE: &str = include_str!("example.sql");
const INSERT: &str = "INSERT INTO config_info (data_id, group_id, tenant_id, content) VALUES";

fn read_all(dump: &[u8], database: Option<&str>) -> Result<(Source, Vec<SourceItem>), SourceError> {
    let mut source = read_dump(dump, database, TimeZone::UTC)?;
    let items = (0..source.item_count)
        .map(&mut source.read_item)
        .collect::<Result<_, _>>()?;
    Ok((source, items))
}

/// Returns the data ID and the live content of each configuration.
fn live_contents(dump: &str) -> Vec<(String, String)> {
    let (_, items) =
        read_all(dump.as_bytes(), None).unwrap_or_else(|error| panic!("{error}: {dump}"));
    let content = |SourceItem { item, .. }| (item.data_id, item.live.unwrap().content);
    items.into_iter().map(content).collect()
}

fn error_of(dump: &[u8]) -> String {
    read_all(dump, None)
        .err()
        .map(|error| error.to_string())
        .unwrap_or_default()
}

#[test]
fn the_rows_of_a_configuration_are_joined() {
    let (_, items) = read_all(EXAMPLE.as_bytes(), None).unwrap();
    assert_eq!(
        Vec::from_iter(items.iter().map(|entry| &entry.item.data_id)),
        ["limits.yaml", "gone", "rules.json"]
    );

    let ImportedItem {
        live,
        earlier,
        grays,
        ..
    } = &items[0].item;
    let live = live.as_ref().unwrap();
    let about = &live.about;
    assert_eq!(
        [
            &live.content,
            &about.kind,
            &about.tags,
            &about.description,
            &about.application,
            &about.author
        ],
        ["max: 3\n", "yaml", "money,core", "限额", "shop", "bob"]
    );

    let earlier = earlier.iter().map(|release| {
        json!([
            release.content,
            release.at_ms,
            release.about.author,
            release.about.description
        ])
    });
    assert_eq!(
        Vec::from_iter(earlier),
        [
            json!(["max: 1\n", 1_714_550_400_000_u64, "ann", ""]),
            json!(["max: 2\n", 1_714_636_800_250_u64, "eve", "second"])
        ]
    );

    let grays = grays
        .iter()
        .map(|gray| json!([gray.name, gray.audience, gray.release.content]));
    assert_eq!(
        Vec::from_iter(grays),
        [
            json!(["beta", { "ips": ["127.0.0.9"] }, "max: 9\n"]),
            json!(["tag_east", { "label": { "name": "tag", "value": "east" } }, "max: 7\n"]),
        ]
    );
    assert!(items[1].item.live.is_none() && items[1].item.earlier[0].deleted_at_ms.is_some());
}

#[test]
fn everything_that_is_not_imported_is_named() {
    let (source, items) = read_all(EXAMPLE.as_bytes(), None).unwrap();
    let omissions = source
        .omissions
        .iter()
        .chain(items.iter().flat_map(|entry| &entry.omissions));
    let omissions = Vec::from_iter(omissions);

    let expected = [
        "table group_capacity with 1 row",
        "table ai_resource",
        "user former",
        "the gray release in line 30",
        "1 history record of gray releases",
        "the column c_use",
    ];
    assert_eq!(omissions.len(), expected.len(), "{omissions:?}");
    for (omission, start) in omissions.into_iter().zip(expected) {
        assert!(omission.starts_with(start), "{omission}");
    }
}

#[test]
fn times_are_read_in_the_given_zone() {
    let zone = TimeZone::get("Asia/Shanghai").unwrap();
    let mut source = read_dump(EXAMPLE.as_bytes(), None, zone).unwrap();
    let first = &(source.read_item)(0).unwrap().item.earlier[0];
    assert_eq!(first.at_ms, Some(1_714_550_400_000 - 8 * 3_600_000));
}

#[test]
fn rows_without_columns_need_the_layout_of_a_release() {
    let row = "INSERT INTO config_info VALUES (1,'a','g','x',NULL,'2020-01-01 00:00:00',\
               '2020-01-01 00:00:00',NULL,NULL,'','',NULL,NULL,NULL,'text',NULL";
    for last_columns in [");", ",'');"] {
        assert_eq!(
            live_contents(&format!("{row}{last_columns}")),
            [("a".into(), "x".into())]
        );
    }

    let reordered = row.replace("NULL,'2020", "NULL,'ann','2020");
    for dump in [format!("{row},'','');"), format!("{reordered});")] {
        assert!(
            error_of(dump.as_bytes()).contains("the columns are unknown"),
            "{dump}"
        );
    }
}

#[test]
fn later_statements_change_earlier_rows() {
    let replace = INSERT.replace("INSERT", "REPLACE");
    let ignore = INSERT.replace("INSERT", "INSERT IGNORE");
    for (statement, expected) in [
        (format!("{replace} ('a','g','','2');"), Some("2")),
        (format!("{ignore} ('a','g','','2');"), Some("1")),
        (format!("{INSERT} ('a','g','public','1');"), Some("1")),
        ("UPDATE config_info SET content = '2';".into(), Some("2")),
        (
            "UPDATE config_info SET content = '2' WHERE data_id = 'b';".into(),
            Some("1"),
        ),
        ("DELETE FROM config_info;".into(), None),
        ("TRUNCATE TABLE config_info;".into(), None),
        ("DROP TABLE IF EXISTS `config_info`;".into(), None),
    ] {
        let found = live_contents(&format!("{INSERT} ('a','g','','1'); {statement}"));
        assert_eq!(
            found.first().map(|(_, content)| &**content),
            expected,
            "{statement}"
        );
    }
}

#[test]
fn two_values_for_the_public_namespace_are_an_invalid_entry() {
    let dump = format!("{INSERT} ('a','g','','1'),\n('a','g','public','2');");
    let (_, items) = read_all(dump.as_bytes(), None).unwrap();
    assert!(
        items[0]
            .error
            .as_ref()
            .unwrap()
            .starts_with("line 1 has another value")
    );
}

#[test]
fn a_statement_that_would_lose_or_change_rows_names_its_line() {
    let row = "('b','g','','2')";
    let long_row = format!("('{}')", "x".repeat(1_000));

    for (statement, reason) in [
        (format!("{row};"), "not a statement"),
        (
            format!("DELIMITER ;; END ;; DELIMITER ; {row};"),
            "not a statement",
        ),
        (
            INSERT.replace("INSERT", "INSRT") + row + ";",
            "corrupt INSERT",
        ),
        (
            "LOAD DATA INFILE 'a' INTO TABLE config_info;".to_owned(),
            "not a statement",
        ),
        (
            format!("INSERT INTO other VALUES {long_row}\n{INSERT} {row};"),
            "no semicolon",
        ),
        (format!("DROP TABLE other\n{INSERT} {row};"), "no semicolon"),
        (
            format!("LOCK TABLES config_info WRITE {row};"),
            "without an INSERT",
        ),
        (format!("TRUNCATE config_info\n{row};"), "without an INSERT"),
        (
            format!("/*!40000 ALTER TABLE a\n{INSERT} {row};\n/*!40000 ALTER TABLE a */;"),
            "comment on this line",
        ),
        (
            format!(
                "INSERT INTO other VALUES ('it's');\n{INSERT} {row};\nINSERT INTO other VALUES ('it's');"
            ),
            "quote on this line",
        ),
        (
            format!("LOCK TABLES `a WRITE;\n{INSERT} {row};\nLOCK TABLES a` WRITE;"),
            "quote on this line",
        ),
        (
            format!("SET @a = ' delimiter '; FETCH {row};"),
            "not a statement",
        ),
        (
            format!("DELIMITER ;; SERT INTO config_info VALUES {row};"),
            "no semicolon",
        ),
        (
            "SET sql_mode='NO_BACKSLASH_ESCAPES';".to_owned(),
            "backslash",
        ),
        (
            "SET standard_conforming_strings = on;".to_owned(),
            "backslash",
        ),
        (
            "DELETE FROM config_info WHERE data_id='A';".to_owned(),
            "letter case",
        ),
    ] {
        let error = error_of(format!("{INSERT} ('a','g','','1');\n{statement}").as_bytes());
        assert!(
            error.contains("line 2") && error.contains(reason),
            "{statement}: {error}"
        );
    }
}

#[test]
fn routines_are_skipped_and_a_dropped_database_loses_its_rows() {
    let dump = format!(
        "USE n; {INSERT} ('old','g','','1');\n\
         DROP DATABASE IF EXISTS `N`; CREATE DATABASE n; USE n;\n\
         DELIMITER $$\nCREATE PROCEDURE p() BEGIN DECLARE a INT; CALL q(); END$$\nDELIMITER ;\n\
         delimiter ;;\nCREATE PROCEDURE r() BEGIN IF 1 THEN CALL q(); END IF; END ;;\ndelimiter ;\n\
         INSERT INTO other VALUES ('insert into x');\n{INSERT} ('new','g','','2');"
    );
    assert_eq!(live_contents(&dump), [("new".to_owned(), "2".to_owned())]);
}

#[test]
fn a_value_and_a_closed_comment_may_contain_an_insert() {
    let script = "BEGIN;\nINSERT INTO users VALUES (1);";
    let dump = format!("/*\n{INSERT} ('old','g','','1');\n*/\n{INSERT} ('a','g','','{script}');");
    assert_eq!(live_contents(&dump), [("a".to_owned(), script.to_owned())]);
}

#[test]
fn converted_line_breaks_are_restored_only_if_the_md5_shows_them() {
    for stored in ["a\nb", "a\r\nb"] {
        let md5 = md5::compute(stored);
        let dump = format!(
            "INSERT INTO config_info (data_id, content, md5) VALUES ('a', 'a\r\nb', '{md5:x}');"
        );
        assert_eq!(live_contents(&dump)[0].1, stored);
    }
}

#[test]
fn characters_that_the_dump_has_lost_cause_a_warning() {
    for (stored, is_lost) in [("a: 配置", true), ("a: ??", false)] {
        let md5 = md5::compute(stored);
        let dump = format!(
            "INSERT INTO config_info (data_id, content, md5) VALUES ('a', 'a: ??', '{md5:x}');"
        );
        let (_, items) = read_all(dump.as_bytes(), None).unwrap();
        assert_eq!(items[0].warning.is_some(), is_lost);
    }
}

#[test]
fn a_long_history_loses_its_oldest_records() {
    let rows = (0..1_005).map(|number| format!("({number}, 'a', '{number}', 'U')"));
    let dump = format!(
        "INSERT INTO his_config_info (nid, data_id, content, op_type) VALUES {};",
        Vec::from_iter(rows).join(",")
    );
    let (_, items) = read_all(dump.as_bytes(), None).unwrap();
    assert_eq!(items[0].item.earlier[0].content, "5");
    assert_eq!(
        items[0].omissions,
        ["5 history records beyond the limit of an import"]
    );
}

#[test]
fn only_the_database_of_nacos_is_read() {
    let dump = format!(
        "USE shop; INSERT INTO users VALUES (1, 0xff);\nUSE `a`; {INSERT} ('a','g','','1');"
    );
    let (source, _) = read_all(dump.as_bytes(), None).unwrap();
    assert!(source.accounts.users.is_empty());
    assert_eq!(
        source.omissions,
        ["database \"shop\": only one database is imported"]
    );

    let dump = format!("{dump} USE B; {INSERT} ('b','g','','1');");
    assert!(error_of(dump.as_bytes()).ends_with(r#"--database: ["a", "b"]"#));
    assert_eq!(
        read_all(dump.as_bytes(), Some("B")).unwrap().1[0]
            .item
            .data_id,
        "b"
    );
}

#[test]
fn an_error_names_the_line_and_the_cause() {
    for (rest, expected) in [
        (
            &b",\n('b','g','','cut"[..],
            "line 3: the file ends inside this quoted string",
        ),
        (
            b",\n('b','g','','1')",
            "line 3: the file ends inside a statement",
        ),
        (
            b";\nINSERT INTO conf",
            "line 3: the file ends inside a statement",
        ),
        (
            b",\n('b','g');",
            "line 3: config_info: the row has 2 values for 4 columns",
        ),
        (
            b", /* a\nb */ ('b' /*\n*/ 'g' 7);",
            "line 4: config_info: expected",
        ),
        (
            b",\n('b','g','',NULL);",
            "line 3: config_info: the row has no value for content",
        ),
        (
            b",\n('a','g','','2');",
            "line 3: config_info: the row has the same key as the one in line 2",
        ),
        (
            b",\n('b','g','','\xc5\xe4');",
            "line 3: the file is not UTF-8",
        ),
        (
            b"\nINSERT INTO roles VALUES ('a','b');",
            "line 3: config_info: expected a comma or a semicolon",
        ),
        (
            b";\nBEGIN\nINSERT INTO roles VALUES ('a','b');",
            "line 3: this statement has no semicolon",
        ),
        (
            b";\nUPDATE config_info SET content = UPPER(content);",
            "line 3: config_info: only values",
        ),
        (
            b";\nDELETE FROM config_info WHERE 1 = 1;",
            "line 3: config_info: only values",
        ),
        (
            b";\nDELETE FROM config_info WHERE id = 1;",
            "line 3: config_info: only values",
        ),
        (
            b";\nINSERT INTO users SELECT * FROM old;",
            "line 3: users: only INSERT ... VALUES",
        ),
        (
            b";\n-- MariaDB dump 10.19-11.4.2-MariaDB, for linux\n",
            "line 4: the file is truncated",
        ),
    ] {
        let error = error_of(&[format!("{INSERT}\n('a','g','','1')").as_bytes(), rest].concat());
        assert!(error.starts_with(expected), "{expected}: {error}");
    }

    assert!(error_of(b"CREATE TABLE orders (id int);").contains("tables of Nacos"));
    let doubling = "UPDATE config_info SET content = REPLACE(content, 'aaaa', content);".repeat(9);
    let dump = format!("{INSERT} ('a','g','','{}');{doubling}", "a".repeat(100_000));
    assert!(error_of(dump.as_bytes()).contains("the result is larger"));
}

/// Writes rows of a data ID and its content in the style of one of five tools.
fn write_dump(rows: &BTreeMap<String, String>, style: usize) -> String {
    let escaped = |text: &str| {
        let text = text.replace('\\', r"\\").replace('\'', r"\'");
        format!(
            "'{}'",
            text.replace('\n', r"\n")
                .replace('\r', r"\r")
                .replace('\0', r"\0")
        )
    };
    let doubled = |text: &str| format!("'{}'", text.replace('\\', r"\\").replace('\'', "''"));
    let hexadecimal = |text: &str| {
        format!(
            "X'{}'",
            String::from_iter(text.bytes().map(|byte| format!("{byte:02X}")))
        )
    };
    let tuples = |quote: &dyn Fn(&str) -> String| {
        Vec::from_iter(
            rows.iter()
                .map(|(id, content)| format!("('{id}', {})", quote(content))),
        )
    };
    let create = "CREATE TABLE `config_info` (`data_id` text COMMENT 'a; b', `content` text, KEY `k` (`data_id`(9)))";

    match style {
        // mysqldump
        0 => format!(
            "-- MySQL dump 10.13  Distrib 8.0.36\n/*!40101 SET NAMES utf8mb4 */;\n{create};\n\
             LOCK TABLES `config_info` WRITE;\nINSERT INTO `config_info` VALUES {};\nUNLOCK TABLES;\n\
             -- Dump completed\n",
            tuples(&escaped).join(",")
        ),
        // mariadb-dump
        1 => format!(
            "/*M!999999\\- enable the sandbox mode */\n{create};\nINSERT INTO `config_info` VALUES\n{};\n",
            tuples(&hexadecimal).join(",\n")
        ),
        // Navicat
        2 => format!(
            "\u{feff}/*\r\n Navicat's header\r\n*/\r\n{create};\r\nBEGIN;\r\nINSERT INTO `config_info` VALUES {};\r\nCOMMIT;\r\n",
            tuples(&escaped).join(";\r\nINSERT INTO `config_info` VALUES ")
        ),
        // phpMyAdmin
        3 => format!(
            "START TRANSACTION;\nINSERT INTO `config_info` (`data_id`, `content`) VALUES\n{};\n\
             ALTER TABLE `config_info` ADD PRIMARY KEY (`id`), ADD KEY `k` (`data_id`);\nCOMMIT;",
            tuples(&escaped).join(",\n")
        ),
        // DBeaver
        _ => format!(
            "{create};\ninsert into NACOS.CONFIG_INFO (DATA_ID,CONTENT) values\n\t {};",
            tuples(&doubled).join(",\n\t ")
        ),
    }
}

#[test]
fn a_long_hexadecimal_literal_is_one_value() {
    let dump = format!("{INSERT} ('a','g','',0x{});", "61".repeat(50_000));
    assert_eq!(live_contents(&dump)[0].1, "a".repeat(50_000));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(69), ..ProptestConfig::default() })]

    #[test]
    fn every_style_of_dump_has_the_same_contents(
        rows in prop::collection::btree_map("[a-z]{1,4}", r#"([a0n%_'"`\\(),;# \n\r\x00对😀]|-- |/\*|\*/){0,20}"#, 1..5),
        style in 0..5_usize,
    ) {
        prop_assert_eq!(live_contents(&write_dump(&rows, style)), Vec::from_iter(rows));
    }

    #[test]
    fn no_mutation_of_a_dump_panics(
        changes in prop::collection::vec((any::<Index>(), any::<u8>()), 0..6),
        end: Index,
    ) {
        let mut dump = EXAMPLE.as_bytes().to_vec();
        for (position, byte) in changes {
            *position.get_mut(&mut dump) = byte;
        }
        crate::fuzz::fuzz_nacos_dump(&dump);
        crate::fuzz::fuzz_nacos_dump(&dump[..end.index(dump.len())]);
    }
}
