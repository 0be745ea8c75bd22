//! The result of the command, as JSON and as text.

use diwan_core_terminal::{format_count, format_table, replace_control_chars};
use serde::Serialize;

use crate::rows::{Row, Version};

/// The text shows this many dirty rows of a branch. The SQL and the JSON have all of them.
const SHOWN_ROWS_MAX: usize = 20;
const SHOWN_VALUE_CHARS_MAX: usize = 40;
const PARAGRAPH_COLUMNS: usize = 100;

#[derive(Debug, Serialize)]
pub struct Report {
    pub(crate) xid: String,
    pub(crate) status: String,
    pub(crate) explanation: String,
    /// The branches in the order in which the coordinator calls them.
    pub(crate) branches: Vec<BranchReport>,
}

#[derive(Debug, Serialize)]
pub(crate) struct BranchReport {
    pub(crate) id_text: String,
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) resource: String,
    pub(crate) status: String,
    pub(crate) last_response: String,
    /// The database that was read for the branch, as `HOST:PORT/DATABASE`.
    pub(crate) database: Option<String>,
    #[serde(flatten)]
    pub(crate) advice: Advice,
}

#[derive(Debug, Serialize)]
pub(crate) struct Advice {
    pub(crate) finding: Finding,
    pub(crate) explanation: String,
    pub(crate) dirty_rows: Vec<DirtyRow>,
    pub(crate) ways_out: Vec<WayOut>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Finding {
    Finished,
    /// The explanation rests on the branch's last response alone.
    Unfinished,
    /// None of the URLs is the branch's database.
    NotCovered,
    Unreadable,
    NoUndoLog,
    Clean,
    Dirty,
    Prepared,
    NotPrepared,
}

#[derive(Debug, Serialize)]
pub(crate) struct DirtyRow {
    pub(crate) table: String,
    pub(crate) key: String,
    pub(crate) columns: Vec<ColumnVersions>,
}

/// The values of a column. A value is `None` if the row does not exist in that version.
#[derive(Debug, Serialize)]
pub(crate) struct ColumnVersions {
    pub(crate) name: String,
    pub(crate) before: Option<String>,
    pub(crate) after: Option<String>,
    pub(crate) now: Option<String>,
    pub(crate) dirty: bool,
}

#[derive(Debug, Serialize)]
pub(crate) struct WayOut {
    /// A stable name for scripts.
    pub(crate) name: &'static str,
    pub(crate) description: String,
    pub(crate) steps: Vec<Step>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Step {
    Sql(String),
    Command(String),
}

impl DirtyRow {
    pub(crate) fn new(row: &Row) -> Self {
        let mut columns = Vec::new();
        for (index, column) in row.table.columns.iter().enumerate() {
            let [before, after, now] = [&row.before, &row.after, &row.now]
                .map(|version: &Version| version.as_ref().and_then(|cells| cells.get(index)));
            let dirty = match after.zip(now) {
                Some((after, now)) => !after.matches(now),
                None => after.is_some() || now.is_some(),
            };

            if row.has_column(index) && (dirty || !row.key_columns.contains(&index)) {
                columns.push(ColumnVersions {
                    name: column.name.clone(),
                    before: before.map(ToString::to_string),
                    after: after.map(ToString::to_string),
                    now: now.map(ToString::to_string),
                    dirty,
                });
            }
        }
        Self {
            table: row.table.name.clone(),
            key: row.key.clone(),
            columns,
        }
    }
}

impl Report {
    /// Formats the report for a terminal. No name or value in it can start a line.
    pub fn to_text(&self) -> String {
        let mut text = Text::default();
        text.line(0, &format!("Transaction {}: {}", self.xid, self.status));
        text.paragraph(2, &self.explanation);
        for branch in &self.branches {
            text.branch(branch);
        }
        text.0
    }
}

#[derive(Default)]
struct Text(String);

impl Text {
    fn line(&mut self, indent: usize, line: &str) {
        self.0 += &format!("{:indent$}{}\n", "", replace_control_chars(line));
    }

    fn paragraph(&mut self, indent: usize, paragraph: &str) {
        let mut line = String::new();
        for word in paragraph.split(' ') {
            if !line.is_empty() && indent + line.len() + word.len() > PARAGRAPH_COLUMNS {
                self.line(indent, std::mem::take(&mut line).trim_end());
            }
            line += word;
            line.push(' ');
        }
        self.line(indent, line.trim_end());
    }

    fn branch(&mut self, branch: &BranchReport) {
        let BranchReport {
            id_text,
            kind,
            resource,
            status,
            advice,
            ..
        } = branch;
        self.0.push('\n');
        self.line(
            0,
            &format!("{kind} branch {id_text} on {resource}: {status}"),
        );
        if !branch.last_response.is_empty() {
            self.line(2, &format!("Last response: {}", branch.last_response));
        }
        self.paragraph(2, &advice.explanation);

        for row in advice.dirty_rows.iter().take(SHOWN_ROWS_MAX) {
            self.dirty_row(row);
        }
        if advice.dirty_rows.len() > SHOWN_ROWS_MAX {
            let count = format_count(advice.dirty_rows.len() - SHOWN_ROWS_MAX, "more dirty row");
            self.line(2, &format!("--json shows {count}."));
        }

        for (number, way) in (1..).zip(&advice.ways_out) {
            self.0.push('\n');
            self.paragraph(2, &format!("Way out {number}: {}", way.description));
            for step in &way.steps {
                let (label, lines) = match step {
                    Step::Sql(sql) => ("SQL:", sql),
                    Step::Command(command) => ("Command:", command),
                };
                self.line(4, label);
                lines.lines().for_each(|line| self.line(6, line));
            }
        }
    }

    fn dirty_row(&mut self, row: &DirtyRow) {
        let cell = |value: &Option<String>| match value {
            None => "(no row)".to_owned(),
            Some(value) => match value.char_indices().nth(SHOWN_VALUE_CHARS_MAX) {
                Some((end, _)) => format!("{}...", &value[..end]),
                None => value.clone(),
            },
        };
        let cells = |column: &ColumnVersions| {
            let mark = if column.dirty { "yes" } else { "" };
            vec![
                column.name.clone(),
                cell(&column.before),
                cell(&column.after),
                cell(&column.now),
                mark.to_owned(),
            ]
        };

        self.0.push('\n');
        self.line(2, &format!("{} WHERE {}", row.table, row.key));
        let rows: Vec<_> = row.columns.iter().map(cells).collect();
        let table = format_table(&["COLUMN", "BEFORE", "AFTER", "NOW", "DIRTY"], &rows);
        table.lines().for_each(|line| self.line(4, line));
    }
}
