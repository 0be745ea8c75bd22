//! The undo logs in `tests/data` were written by the stock clients in their names, with Connector/J
//! 8.0.33 (`mysql`) or MariaDB's driver 2.7.12 (`mariadb`), in a JVM with the zone Asia/Shanghai.
//! `interop/check-tx-explain` executes the printed SQL on real servers.

use diwan_wire_admin::tx::{Branch, Branches, Transaction};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::fuzz::{decode_recording, fuzz_undo_log, undo_log_seeds};
use crate::report::{DirtyRow, Finding, Step};
use crate::sql::{is_printable, qualified_table_name, quote_text};
use crate::table::{Column, ColumnKind};
use crate::undo_log::unzip;
use crate::value::Value;
use crate::{
    Connection, Database, ExplainError, Options, QueryError, Report, ResultRow, Zones, explain,
};

const PLAIN: &str = "serializer=jackson&compressorType=NONE";
const UPDATE: &[u8] = include_bytes!("../tests/data/1.4.2-mysql-update.json");

#[test]
fn each_type_is_decoded_to_the_value_that_was_inserted() {
    let expected = r#"id 18446744073709551615, code "it's", nothing NULL, flag 1, tiny -7, small 65535, medium 4294967295, big -9223372036854775808, amount 12345678901234567890.000000001, whole 5, single 1.23457, twice 0.1, day 2024-02-29, clock 13:14:15, moment 2024-02-29 01:02:03.456789, second 1969-12-31 23:59:59, stamp 2024-07-01 12:00:00.12, yr 2024, bit1 1, bits 2561, raw X'00ff27', lob X'5c00', body "订单", doc "{\"a\": 1}", choice "y", choices "x,y", place X'000000000101000000000000000000f03f0000000000000040'"#;
    for recording in [
        &include_bytes!("../tests/data/1.6.1-mysql-kinds.json")[..],
        include_bytes!("../tests/data/2.0.0-mariadb-kinds.json"),
        include_bytes!("../tests/data/2.6.0-mysql-kinds.json"),
    ] {
        let row = &decode_recording(PLAIN, recording).unwrap().rows[0];
        assert_eq!(row.key, "`id` = 18446744073709551615 AND `code` = 'it''s'");
        assert_eq!(row.after, None);

        let cells = row.before.as_ref().unwrap().0.iter();
        let cells =
            cells.map(|(index, value)| format!("{} {value}", row.table.columns[*index].name));
        assert_eq!(Vec::from_iter(cells).join(", "), expected);
    }
}

#[test]
fn large_undo_logs_are_decompressed_within_a_limit() {
    for recording in [
        &include_bytes!("../tests/data/1.4.2-mysql-large.zip")[..],
        include_bytes!("../tests/data/2.6.0-mysql-large.zip"),
    ] {
        assert!(matches!(
            unzip(recording, 80_000),
            Err(ExplainError::TooLarge)
        ));
        assert!(unzip(&recording[..recording.len() - 10], 1 << 20).is_err());

        let branch = decode_recording(
            "serializer=jackson&compressorType=ZIP&map=1048576",
            recording,
        );
        let row = DirtyRow::new(&branch.unwrap().rows[0]);
        assert_eq!(
            row.columns[1].after,
            Some(format!("{:?}", "ab".repeat(40_000)))
        );
    }
}

#[test]
fn other_formats_are_named() {
    for (context, name) in [
        ("serializer=kryo&compressorType=NONE", "\"kryo\""),
        ("serializer=jackson&compressorType=LZ4", "\"LZ4\""),
    ] {
        let error = decode_recording(context, UPDATE).err().unwrap();
        assert!(error.to_string().contains(name), "{error}");
    }
}

#[test]
fn java_values_are_converted_like_the_driver_does() {
    const UTC_URL: &str = "useSSL=false&serverTimezone=GMT%2B0";
    for (sql_type, json, zone, url_options, expected) in [
        (
            "decimal",
            r#"["java.math.BigDecimal",1.0E-9]"#,
            None,
            "",
            "0.000000001",
        ),
        (
            "decimal",
            r#"["java.math.BigDecimal",-0E-10]"#,
            None,
            "",
            "0",
        ),
        (
            "decimal",
            r#"["java.math.BigDecimal",1E+999999999]"#,
            None,
            "",
            "cannot decode",
        ),
        ("int", r#""1 OR 1""#, None, "", "cannot decode"),
        ("double", r#""NaN""#, None, "", "cannot decode"),
        ("text", r#"["java.net.URL","x"]"#, None, "", "cannot decode"),
        (
            "datetime",
            r#"["java.sql.Timestamp",[1500,500000000]]"#,
            Some("UTC"),
            "",
            "1970-01-01 00:00:01.5",
        ),
        (
            "datetime",
            r#"["java.sql.Timestamp",-1]"#,
            Some("-03:30"),
            "",
            "1969-12-31 20:29:59.999",
        ),
        (
            "datetime",
            r#"["java.sql.Timestamp",0]"#,
            Some("GMT+8"),
            UTC_URL,
            "1970-01-01 00:00:00",
        ),
        (
            "datetime",
            r#"["java.time.LocalDateTime",0]"#,
            Some("GMT+8"),
            UTC_URL,
            "1970-01-01 08:00:00",
        ),
        (
            "datetime",
            r#"["java.time.LocalDateTime",1719828000000]"#,
            Some("Europe/Berlin"),
            "",
            "2024-07-01 12:00:00",
        ),
        (
            "datetime",
            r#"["java.sql.Timestamp",253402271999000]"#,
            Some("Asia/Shanghai"),
            "",
            "9999-12-31 23:59:59",
        ),
        (
            "datetime",
            r#"["java.sql.Timestamp",0]"#,
            None,
            "",
            "the undo log stores dates",
        ),
        (
            "date",
            r#"["java.sql.Date",-2209017600000]"#,
            Some("Asia/Shanghai"),
            "",
            "1900-01-01",
        ),
        (
            "date",
            r#"["java.sql.Date",1709136000000]"#,
            Some("UTC"),
            "",
            "the dates in the undo log",
        ),
    ] {
        let zones = Zones::new(zone, url_options).unwrap();
        let column = Column::new("c", sql_type, "");
        match crate::java_value::decode_value(serde_json::from_str(json).unwrap(), &column, &zones)
        {
            Ok(value) => assert_eq!(value.to_string(), expected, "{json}"),
            Err(error) => assert!(error.to_string().starts_with(expected), "{json}: {error}"),
        }
    }
}

#[test]
fn table_names_are_quoted_as_names() {
    for (written, expected) in [
        ("account", "`shop`.`account`"),
        ("`a.b`", "`shop`.`a.b`"),
        ("other.\"order\"", "`other`.`order`"),
        ("`a``; DROP TABLE b`", "`shop`.`a``; DROP TABLE b`"),
    ] {
        assert_eq!(qualified_table_name(written, "shop"), expected);
    }
    assert!(is_printable("`订单（旧）`"));
    assert!(
        !["`a\nb`", "`a\\`", "`a\u{202e}`"]
            .into_iter()
            .any(is_printable)
    );
}

/// A server whose table `undo_log` has the recorded update of `money` from 100 to 70 for the given
/// branches. The undo log is split into two rows.
struct Server {
    branches: &'static [i64],
    money: Option<&'static str>,
}

impl Connection for Server {
    fn query(&mut self, sql: &str) -> Result<Option<Vec<ResultRow>>, QueryError> {
        let row = |values: &[&str]| values.iter().map(|value| Some((*value).into())).collect();
        let has_branch = self
            .branches
            .iter()
            .any(|id| sql.ends_with(&format!("= {id}")));
        let (first_part, second_part) = str::from_utf8(UPDATE)?.split_at(500);
        Ok(Some(match sql.split([' ', ',']).nth(1).unwrap() {
            "DATABASE()" => vec![row(&["shop", "SYSTEM", "0"])],
            "context" if has_branch => vec![row(&["subId=99,&serializer=jackson", "0"])],
            "rollback_info" => vec![row(&[if has_branch { first_part } else { second_part }])],
            "COLUMNS" => vec![row(&["id", "int(11)"]), row(&["money", "int(11)"])],
            "CASE" => Vec::from_iter(self.money.map(|money| row(&["0", "1", money]))),
            _ => Vec::new(),
        }))
    }
}

/// Explains a rollback with the AT branches 1 and 2, of which the second has failed.
fn explain_rollback(status: &str, location: &str, server: Server) -> Report {
    let branch = |id, status: &str| Branch {
        id,
        kind: "AT".into(),
        resource: "jdbc:mysql://db:3306/shop".into(),
        status: status.into(),
        ..Branch::default()
    };
    let branches = vec![
        branch(1, "Registered"),
        branch(2, "PhaseTwo_RollbackFailed_Unretryable"),
    ];
    let transaction = Transaction {
        xid: "tc:8091:7".into(),
        id: 7,
        status: status.into(),
        branches: Branches::List(branches),
        ..Transaction::default()
    };
    let database = Database::new(
        Box::new(server),
        location.into(),
        "undo_log",
        Zones::default(),
    );
    explain(&transaction, &mut [database.unwrap()], &Options::default())
}

#[test]
fn findings_follow_the_clients_check() {
    use Finding::{Clean, Dirty, NoUndoLog, NotCovered};
    let all_ways = "discard_outside_changes keep_outside_changes subtract_increments";
    for (location, branches, money, findings, ways) in [
        (
            "db/shop",
            &[2][..],
            Some("70"),
            [Clean, NoUndoLog],
            "retry roll_back_by_hand",
        ),
        (
            "db/shop",
            &[2],
            Some("100"),
            [Clean, NoUndoLog],
            "retry roll_back_by_hand",
        ),
        (
            "tunnel/shop",
            &[2],
            Some("75"),
            [Dirty, NotCovered],
            all_ways,
        ),
        (
            "tunnel/shop",
            &[2],
            None,
            [Dirty, NotCovered],
            "discard_outside_changes keep_outside_changes",
        ),
        // The older branch sees the row as the newer one will leave it.
        ("db/shop", &[1, 2], Some("75"), [Dirty, Clean], all_ways),
        ("db/shop", &[1], Some("75"), [NoUndoLog, Dirty], "retry"),
    ] {
        let report = explain_rollback("RollbackFailed", location, Server { branches, money });
        let [newer, older] = [0, 1].map(|index| &report.branches[index].advice);
        assert_eq!(
            [newer.finding, older.finding],
            findings,
            "{}",
            report.to_text()
        );
        assert_eq!(
            Vec::from_iter(newer.ways_out.iter().map(|way| way.name)).join(" "),
            ways
        );
        assert!(older.ways_out.is_empty());
    }
}

#[test]
fn a_rollback_that_is_still_retried_is_stopped_before_its_undo_log_is_deleted() {
    let server = Server {
        branches: &[2],
        money: Some("75"),
    };
    let report = explain_rollback("RollbackRetrying", "db/shop", server);
    let steps = report.branches[0].advice.ways_out[2].steps.iter();
    let steps = Vec::from_iter(steps.map(|(Step::Sql(text) | Step::Command(text))| &**text));
    assert_eq!(
        steps.join("\n"),
        "diwan tx stop 7
SET NAMES utf8mb4, time_zone = 'SYSTEM', sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO', autocommit = 0, @passed = 0;
SELECT @passed + (COUNT(*) = 1) INTO @passed FROM `shop`.`undo_log` WHERE xid = 'tc:8091:7' AND branch_id = 2 AND log_status = 0 FOR UPDATE;
SELECT @passed + (COUNT(*) = 1) INTO @passed FROM `shop`.`account` WHERE `id` = 1 AND `money` = 75 FOR UPDATE;
UPDATE `shop`.`account` SET `money` = 105 WHERE @passed = 2 AND `id` = 1;
DELETE FROM `shop`.`undo_log` WHERE @passed = 2 AND xid = 'tc:8091:7' AND (branch_id = 2 OR context = 'branchId=2');
SET @unchanged = @passed = 2;
SELECT @passed + (COUNT(*) = 0) INTO @passed FROM `shop`.`undo_log` WHERE xid = 'tc:8091:7' AND branch_id = 2 FOR UPDATE;
SELECT @passed + (COUNT(*) = 1) INTO @passed FROM `shop`.`account` WHERE `id` = 1 AND `money` = 105 FOR UPDATE;
SET @end = IF(@passed = 4, 'COMMIT', 'DO 0');
PREPARE finish FROM @end;
EXECUTE finish;
SET @passed = @passed - @@error_count;
ROLLBACK;
SET autocommit = 1;
SELECT IF(@passed = 4, 'repaired', IF(@unchanged, 'FAILED: nothing was changed, because of an error, a constraint or a trigger', 'STALE: nothing was changed, explain again')) AS result;
diwan tx forget 7 --branch 2
diwan tx retry 7"
    );
}

#[test]
fn a_tcc_branch_is_explained_from_its_response_which_cannot_start_a_line() {
    let branch = Branch {
        id: 2,
        kind: "TCC".into(),
        status: "PhaseTwo_CommitFailed_Retryable".into(),
        last_response: "failed\nDROP TABLE a;\u{1b}[2J".into(),
        ..Branch::default()
    };
    let transaction = Transaction {
        status: "CommitRetrying".into(),
        branches: Branches::List(vec![branch]),
        ..Transaction::default()
    };

    let text = explain(&transaction, &mut [], &Options::default()).to_text();
    assert!(
        text.contains("its commit failed") && text.contains("forget 0 --branch 2\n"),
        "{text}"
    );
    assert!(
        !text.contains("\nDROP") && !text.contains('\u{1b}'),
        "{text}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn corrupt_undo_logs_cause_no_panic(
        seed in prop::sample::select(undo_log_seeds()),
        edits in prop::collection::vec((any::<prop::sample::Index>(), prop::sample::select(&b"09-E.\"[],\\\0\xff"[..])), 0..4),
    ) {
        let mut data = seed;
        for (index, byte) in edits {
            *index.get_mut(&mut data) = byte;
        }
        fuzz_undo_log(&data);
    }

    #[test]
    fn any_text_is_one_printable_literal(text in "(?s)['\\\\\";a订 ]{0,6}.?") {
        let literal = quote_text(&text);
        prop_assert!(is_printable(&literal));

        let (prefix, content) = literal.strip_suffix('\'').unwrap().split_once('\'').unwrap();
        if prefix.is_empty() {
            prop_assert!(!content.replace("''", "").contains('\''));
            prop_assert_eq!(content.replace("''", "'"), text);
        } else {
            prop_assert_eq!((prefix, hex::decode(content).unwrap()), ("_utf8mb4 X", text.into_bytes()));
        }
    }

    #[test]
    fn subtracting_an_increment_is_exact(before: i64, increment: i64, outside: i64, scale in 0..12) {
        let number = |units: i128| Value::parse(ColumnKind::Exact, format!("{units}E-{scale}").into()).unwrap();
        let [before, increment, outside] = [before, increment, outside].map(i128::from);
        let now = number(before + increment + outside);
        prop_assert_eq!(
            now.without_increment(&number(before), &number(before + increment)),
            Some(number(before + outside))
        );
    }
}
