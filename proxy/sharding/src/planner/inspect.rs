//! Planning of SHOW and DESCRIBE.

use std::sync::Arc;

use super::PlanRequest;
use crate::merge::{ColumnPosition, RowMerge};
use crate::rewrite::{Edit, RewrittenStatement, quote_identifier, string_literal};
use crate::syntax::{Inspection, InspectionKind};
use crate::{Access, Merge, Part, Plan, Rejection};

const TABLE_STATUS: &str = "TABLE_NAME AS Name, ENGINE AS Engine, VERSION AS Version, \
    ROW_FORMAT AS Row_format, TABLE_ROWS AS `Rows`, AVG_ROW_LENGTH AS Avg_row_length, \
    DATA_LENGTH AS Data_length, MAX_DATA_LENGTH AS Max_data_length, INDEX_LENGTH AS Index_length, \
    DATA_FREE AS Data_free, AUTO_INCREMENT AS Auto_increment, CREATE_TIME AS Create_time, \
    UPDATE_TIME AS Update_time, CHECK_TIME AS Check_time, TABLE_COLLATION AS Collation, \
    CHECKSUM AS Checksum, CREATE_OPTIONS AS Create_options, TABLE_COMMENT AS Comment";
const MARIADB_TABLE_STATUS: &str =
    ", MAX_INDEX_LENGTH AS Max_index_length, `TEMPORARY` AS `Temporary`";
const TRIGGERS: &str = "TRIGGER_NAME AS `Trigger`, EVENT_MANIPULATION AS Event, \
    EVENT_OBJECT_TABLE AS `Table`, ACTION_STATEMENT AS Statement, ACTION_TIMING AS Timing, \
    CREATED AS Created, SQL_MODE AS sql_mode, DEFINER AS Definer";
const EVENTS: &str = "EVENT_SCHEMA AS Db, EVENT_NAME AS Name, DEFINER AS Definer, \
    TIME_ZONE AS `Time zone`, EVENT_TYPE AS Type, EXECUTE_AT AS `Execute at`, \
    INTERVAL_VALUE AS `Interval value`, INTERVAL_FIELD AS `Interval field`, STARTS AS Starts, \
    ENDS AS Ends, STATUS AS Status, ORIGINATOR AS Originator";
const ROUTINES: &str = "DEFINER AS Definer, LAST_ALTERED AS Modified, CREATED AS Created, \
    SECURITY_TYPE AS Security_type, ROUTINE_COMMENT AS Comment";
/// The last columns of the statements that list stored programs.
const CHARACTER_SETS: &str = "CHARACTER_SET_CLIENT AS character_set_client, \
    COLLATION_CONNECTION AS collation_connection, DATABASE_COLLATION AS `Database Collation`";

/// Returns the only string that a LIKE pattern matches, if it has no wildcard.
fn literal_pattern(pattern: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = pattern.iter().copied();
    let mut text = Vec::new();
    while let Some(byte) = bytes.next() {
        match byte {
            b'%' | b'_' => return None,
            b'\\' => text.extend(bytes.next()),
            byte => text.push(byte),
        }
    }
    Some(text)
}

/// The rows of `information_schema` that correspond to a SHOW statement.
struct ShowSource {
    /// The select list, with the column titles of the SHOW statement.
    items: String,
    view: &'static str,
    condition: String,
    /// The column to which a LIKE clause applies.
    like_column: &'static str,
}

impl PlanRequest<'_> {
    /// Returns whether a SHOW statement has a `FROM` clause that names another database.
    fn names_other_database(&self, inspection: &Inspection) -> bool {
        inspection.database.is_some_and(|span| {
            !self
                .lexed
                .unquoted_name(span.to - 1)
                .eq_ignore_ascii_case(self.database)
        })
    }

    /// Returns the pattern of a SHOW statement's LIKE clause.
    fn like_pattern(&self, inspection: &Inspection) -> Option<Vec<u8>> {
        let filter = inspection
            .filter
            .filter(|span| self.lexed.token_is(span.from, "LIKE") && span.to == span.from + 2)?;
        Some(self.lexed.string_value(filter.from + 1, self.context))
    }

    /// Returns the query on `information_schema` that is equivalent to a SHOW statement, if the
    /// statement lists the objects of all data sources.
    pub(super) fn show_as_select(&self, inspection: &Inspection) -> Option<RewrittenStatement> {
        let lexed = self.lexed;
        let kind = inspection.kind;
        let pattern = self.like_pattern(inspection);
        if self.names_other_database(inspection)
            || self.planner.is_transparent && kind != InspectionKind::Databases
        {
            return None;
        }

        let ShowSource {
            items,
            view,
            condition,
            like_column,
        } = self.show_source(inspection, pattern.as_deref())?;

        // LIKE applies to a column of the view. A WHERE clause uses the titles of the SHOW
        // statement, and so filters the outer query.
        let mut written = RewrittenStatement::default();
        written.push_sql(format!(
            "SELECT * FROM (SELECT {items} FROM information_schema.{view} WHERE {condition}"
        ));

        let filter = inspection
            .filter
            .map(|span| &lexed.sql[lexed.byte_range(span.from, span.to)]);
        let is_like = inspection
            .filter
            .is_some_and(|span| lexed.token_is(span.from, "LIKE"));
        match pattern.as_deref().and_then(literal_pattern) {
            // An equality lets the servers read a single table.
            Some(text) if text.is_ascii() => {
                written.push_sql(format!(" AND {like_column} = {}", string_literal(&text)))
            }
            _ if is_like => written.push_sql(
                [
                    format!(" AND {like_column} ").as_bytes(),
                    filter.unwrap_or_default(),
                ]
                .concat(),
            ),
            _ => {}
        }

        written.push_sql(") AS shown ");
        written.push_sql(filter.filter(|_| !is_like).unwrap_or_default());
        // Routines and events are sorted by database, and then by name.
        written.push_sql(if matches!(view, "ROUTINES" | "EVENTS") {
            " ORDER BY 1, 2"
        } else {
            " ORDER BY 1"
        });
        Some(written)
    }

    /// Returns the part of `information_schema` that a SHOW statement lists, or `None` if it needs
    /// no such query. `pattern` is that of its LIKE clause.
    fn show_source(&self, inspection: &Inspection, pattern: Option<&[u8]>) -> Option<ShowSource> {
        let lexed = self.lexed;
        let kind = inspection.kind;
        let is_this_database =
            |column: &str| format!("{column} = {}", string_literal(self.database.as_bytes()));

        let (items, view, condition, like_column) = match kind {
            // Only SHOW TABLES with a WHERE clause needs a query.
            InspectionKind::Tables if inspection.filter.is_some() && pattern.is_none() => {
                let title = quote_identifier(&format!("Tables_in_{}", self.database));
                let kind = if lexed.token_is(1, "FULL") {
                    ", TABLE_TYPE AS Table_type"
                } else {
                    ""
                };
                (
                    format!("TABLE_NAME AS {title}{kind}"),
                    "TABLES",
                    is_this_database("TABLE_SCHEMA"),
                    "TABLE_NAME",
                )
            }

            InspectionKind::TableStatus => {
                let extra_columns = if self.planner.is_mariadb {
                    MARIADB_TABLE_STATUS
                } else {
                    ""
                };
                (
                    format!("{TABLE_STATUS}{extra_columns}"),
                    "TABLES",
                    is_this_database("TABLE_SCHEMA"),
                    "TABLE_NAME",
                )
            }

            InspectionKind::Triggers => (
                format!("{TRIGGERS}, {CHARACTER_SETS}"),
                "TRIGGERS",
                is_this_database("TRIGGER_SCHEMA"),
                "EVENT_OBJECT_TABLE",
            ),
            InspectionKind::Events => (
                format!("{EVENTS}, {CHARACTER_SETS}"),
                "EVENTS",
                is_this_database("EVENT_SCHEMA"),
                "EVENT_NAME",
            ),

            InspectionKind::Procedures | InspectionKind::Functions => {
                let language = if self.planner.is_mariadb {
                    ""
                } else {
                    "EXTERNAL_LANGUAGE AS Language, "
                };
                let items = format!(
                    "ROUTINE_SCHEMA AS Db, ROUTINE_NAME AS Name, ROUTINE_TYPE AS Type, {language}{ROUTINES}, {CHARACTER_SETS}"
                );
                let kind = if kind == InspectionKind::Procedures {
                    "PROCEDURE"
                } else {
                    "FUNCTION"
                };
                (
                    items,
                    "ROUTINES",
                    format!("ROUTINE_TYPE = '{kind}'"),
                    "ROUTINE_NAME",
                )
            }

            InspectionKind::Databases => {
                // The server includes the LIKE pattern in the column's title.
                let suffix =
                    pattern.map(|pattern| format!(" ({})", String::from_utf8_lossy(pattern)));
                let title = quote_identifier(&format!("Database{}", suffix.unwrap_or_default()));
                (
                    format!("SCHEMA_NAME AS {title}"),
                    "SCHEMATA",
                    "TRUE".to_owned(),
                    "SCHEMA_NAME",
                )
            }
            _ => return None,
        };

        Some(ShowSource {
            items,
            view,
            condition,
            like_column,
        })
    }

    pub(super) fn plan_inspection(&self, inspection: &Inspection) -> Result<Plan, Rejection> {
        let mut edits = self.session_edits()?;
        let names_other_database = self.names_other_database(inspection);
        if let Some(span) = inspection.database.filter(|_| !names_other_database) {
            edits.push(Edit::replace(self.lexed.byte_range(span.from, span.to), ""));
        }

        if inspection.kind == InspectionKind::Tables
            && !names_other_database
            && (inspection.filter.is_none() || self.like_pattern(inspection).is_some())
        {
            return Ok(self.plan_show_tables(inspection, edits));
        }

        let mut source = self.available_source(self.rules.default_source);
        let mut merge = Merge::Pass;
        if let Some(table) = inspection.table.filter(|_| !names_other_database) {
            let physical;
            (source, physical) = self.physical_tables(table).swap_remove(0);
            edits.extend(self.name_edit(table, physical));
            if inspection.kind != InspectionKind::Columns && !self.planner.names.is_empty() {
                let described = Some(self.planner.names.clone());
                merge = Merge::Rows(Arc::new(RowMerge {
                    describe_names: described,
                    ..RowMerge::default()
                }));
            }
        }

        Ok(self.plan_from_parts(
            vec![self.new_part(source, self.edited_statement(edits))],
            merge,
            Access::Read,
        ))
    }

    /// Plans SHOW TABLES for all data sources, showing the shards of a table under its logical
    /// name.
    fn plan_show_tables(&self, inspection: &Inspection, mut edits: Vec<Edit>) -> Plan {
        let mut merge = RowMerge {
            renames_values: true,
            ..RowMerge::default()
        };

        let mut title = format!("Tables_in_{}", self.database);
        if let (Some(filter), Some(pattern)) = (inspection.filter, self.like_pattern(inspection)) {
            // The pattern applies to logical names, which the servers do not have, so the merger
            // evaluates it.

            title = format!("{title} ({})", String::from_utf8_lossy(&pattern));
            merge.like = Some(pattern);
            edits.push(Edit::replace(
                self.lexed.byte_range(filter.from, filter.to),
                "",
            ));
        }

        merge
            .names
            .push((ColumnPosition::Start(0), title.into_bytes()));
        for table in &self.rules.tables {
            for node in &table.nodes {
                merge
                    .tables
                    .push((node.table.to_string(), table.name.clone()));
            }
        }

        let written = self.edited_statement(edits);
        let parts =
            (0..self.rules.sources.len()).map(|source| self.new_part(source, written.clone()));
        let parts: Vec<Part> = parts.collect();
        self.plan_from_parts(parts, Merge::Rows(Arc::new(merge)), Access::Read)
    }
}
