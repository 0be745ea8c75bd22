//! Fuzz target of this crate, run on seeds by the test suite and by cargo-fuzz from `fuzz/`.

use std::rc::Rc;

use crate::error::Result;
use crate::repair::{
    UndoLog, UndoRows, discard_outside_change, keep_outside_change, subtract_increment,
};
use crate::report::DirtyRow;
use crate::rows::BranchRows;
use crate::table::{Column, Table};
use crate::undo_log::{Context, parse_statements};
use crate::zone::Zones;

/// The columns of the tables on which the undo logs in `tests/data` were recorded.
const RECORDED_COLUMNS: &str = "id bigint, code varchar, nothing int, flag tinyint, tiny tinyint, \
    small smallint, medium int, big bigint, amount decimal, whole decimal, single float, \
    twice double, day date, clock time, moment datetime, second datetime, stamp timestamp, \
    yr year, bit1 bit, bits bit, raw varbinary, lob blob, body text, doc json, choice enum, \
    choices set, place point, money int";

/// Decodes `data` as a plain and as a compressed undo log, and writes each repair of it.
pub fn fuzz_undo_log(data: &[u8]) {
    let _ = Context(&String::from_utf8_lossy(data)).continuation_ids();
    for context in ["compressorType=NONE", "compressorType=ZIP"] {
        let Ok(mut branch) = decode_recording(context, data) else {
            continue;
        };
        for row in &mut branch.rows {
            row.now = row.before.clone();
            DirtyRow::new(row);
        }
        branch.roll_back(branch.versions(&|row| row.now.clone()));

        let undo_rows = UndoRows {
            session_setup: "",
            table: "undo_log",
            xid: "xid",
            branch_id: 1,
        };
        for repair in [
            discard_outside_change,
            keep_outside_change,
            subtract_increment,
        ] {
            let _ = undo_rows.script(&branch.rows, &branch.versions(&repair), UndoLog::Delete);
        }
    }
}

/// Returns undo logs that Seata's clients have written.
pub fn undo_log_seeds() -> Vec<Vec<u8>> {
    vec![
        include_bytes!("../tests/data/1.4.2-mysql-update.json").to_vec(),
        include_bytes!("../tests/data/2.6.0-mysql-insert.json").to_vec(),
        include_bytes!("../tests/data/2.6.0-mysql-kinds.json").to_vec(),
        include_bytes!("../tests/data/2.6.0-mysql-large.zip").to_vec(),
    ]
}

/// Decodes an undo log with the columns and the time zone of the recordings.
pub(crate) fn decode_recording(context: &str, rollback_info: &[u8]) -> Result<BranchRows> {
    let definitions = RECORDED_COLUMNS
        .split(", ")
        .filter_map(|column| column.split_once(' '));
    let table = Rc::new(Table {
        name: "`t`".to_owned(),
        columns: definitions
            .map(|(name, sql_type)| Column::new(name, sql_type, ""))
            .collect(),
    });
    let zones = Zones::new(Some("Asia/Shanghai"), "")?;

    let json = Context(context).unpack(rollback_info.to_vec())?;
    let mut branch = BranchRows::default();
    for statement in parse_statements(&json)? {
        branch.add(&statement, &table, &zones)?;
    }
    Ok(branch)
}
