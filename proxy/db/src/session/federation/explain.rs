//! `EXPLAIN` of a federated query, which lists its steps without running them.

use diwan_proxy_sharding::{Action, Format, Fragment, FragmentRows, Plan};
use diwan_wire_mysql::OkPacket;

use super::{LogicalStatement, SUBQUERIES_MAX};
use crate::session::client::ResponseEnd;
use crate::session::{CommandError, Session};

const COLUMNS: [(&str, bool); 5] = [
    ("id", true),
    ("step", false),
    ("target", false),
    ("data_sources", false),
    ("statement", false),
];

/// The rows of the result.
#[derive(Default)]
struct ExplainSteps(Vec<Vec<Option<Vec<u8>>>>);

impl ExplainSteps {
    fn add(&mut self, step: &str, target: Option<&str>, mut sources: Vec<String>, sql: &[u8]) {
        sources.sort();
        sources.dedup();
        let id = (self.0.len() + 1).to_string();
        let sources = sources.join(", ");
        let values = [
            Some(id.as_bytes()),
            Some(step.as_bytes()),
            target.map(str::as_bytes),
            Some(sources.as_bytes()),
            Some(sql),
        ];
        self.0
            .push(values.map(|value| value.map(<[u8]>::to_vec)).to_vec());
    }
}

impl Session {
    /// Returns the data sources of a statement, or `None` if the planner rejects it.
    fn source_names(&mut self, statement: &LogicalStatement) -> Option<Vec<String>> {
        let Ok(Plan {
            action: Action::Run { parts, .. },
            ..
        }) = self.plan_inner(statement)
        else {
            return None;
        };
        Some(parts.iter().map(|part| part.source.to_string()).collect())
    }

    /// Writes the steps of a federated query as a result set, without running them.
    pub(super) async fn explain_federation(
        &mut self,
        mut statement: LogicalStatement,
        format: Format,
    ) -> Result<(ResponseEnd, OkPacket), CommandError> {
        let mut steps = ExplainSteps::default();
        let mut merge_sources = None;
        // Replace one subquery at a time by a placeholder for its value, until the planner accepts
        // the remaining statement.
        for number in 1..=SUBQUERIES_MAX {
            let subqueries = self.database.planner.subqueries(
                &statement.sql,
                &statement.values(),
                &self.context,
            )?;
            let Some(subquery) = subqueries.first().filter(|_| merge_sources.is_none()) else {
                break;
            };

            let name = format!("@subquery_{number}");
            let query = statement.derived(&subquery.query);
            steps.add(
                "subquery",
                Some(&name),
                self.source_names(&query).unwrap_or_default(),
                &query.sql,
            );

            statement = statement.derived(&subquery.with_text(&name));
            merge_sources = self.source_names(&statement);
        }

        if let Some(sources) = merge_sources {
            // Show the query without the EXPLAIN in front of it.
            let select_offset = statement
                .sql
                .windows(b"SELECT".len())
                .position(|word| word.eq_ignore_ascii_case(b"SELECT"));
            steps.add(
                "merge",
                None,
                sources,
                &statement.sql[select_offset.unwrap_or(0)..],
            );
        } else if let Some(federation) = self.plan_federation(&statement, true)? {
            // The query runs on temporary tables, each of which is filled by one copy step.
            for fragment in &federation.fragments {
                let (sources, sql) = self.describe_fragment(fragment, &statement)?;
                steps.add("copy", Some(&fragment.table), sources, &sql);
            }

            steps.add(
                "query",
                None,
                vec![federation.query.source.to_string()],
                &federation.query.sql,
            );
        }

        self.client.write_table(&COLUMNS, &steps.0, format).await?;
        Ok((ResponseEnd::Rows, OkPacket::default()))
    }

    /// Returns the data sources from which a fragment's rows are read, and the query that reads
    /// them.
    fn describe_fragment(
        &mut self,
        fragment: &Fragment,
        statement: &LogicalStatement,
    ) -> Result<(Vec<String>, Vec<u8>), CommandError> {
        let query = match &fragment.rows {
            FragmentRows::Subquery(query) | FragmentRows::Table { query, .. } => query,
            FragmentRows::Catalog(read) => {
                let parts = self.catalog_parts(read)?;
                let sql = parts
                    .first()
                    .map(|(.., part)| part.sql.clone())
                    .unwrap_or_default();
                let sources = parts.iter().map(|(.., part)| part.source.to_string());
                return Ok((sources.collect(), sql));
            }
        };

        let mut query = statement.derived(query);
        let sources = self.source_names(&query).unwrap_or_default();

        // The join keys are not known yet, so show the query that will supply them.
        if let FragmentRows::Table { keys, page, .. } = &fragment.rows {
            if let Some(keys) = keys {
                query
                    .sql
                    .extend(format!(" AND {} IN ({})", keys.column, keys.query).into_bytes());
            }
            if let Some(page) = page {
                query.sql.extend(page);
            }
        }
        Ok((sources, query.sql))
    }
}
