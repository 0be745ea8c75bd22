//! Execution of statements on tables that have encrypted or masked columns.

use std::borrow::Cow;

use diwan_proxy_sharding::{Format, ResultRules};
use diwan_wire_mysql::{Parameter, ServerError};

use super::parameters::{parameter_to_value, rewritten_parameters};
use super::result_filter::ResultFilter;
use super::{CommandError, Session};

/// Errors and warnings that quote a stored value: duplicate keys, and failed conversions.
const VALUE_QUOTING_ERRORS: [u16; 15] = [
    1062, 1292, 1300, 1366, 1367, 1411, 1525, 1586, 1761, 1762, 1916, 1917, 1918, 1977, 3854,
];

/// A client's statement in terms of stored columns and values.
pub(super) struct StoredStatement<'a> {
    pub(super) sql: Cow<'a, [u8]>,
    pub(super) parameters: Cow<'a, [Parameter]>,
    pub(super) result: Option<ResultRules>,
    /// Number of placeholders in the client's statement, if that has been rewritten.
    pub(super) placeholders: Option<usize>,
    has_masks: bool,
}

/// Removes the quoted values from a server's message. The name of a duplicate key is kept, because
/// frameworks read it.
fn redact_values(number: u16, message: &mut Vec<u8>) {
    if !VALUE_QUOTING_ERRORS.contains(&number) {
        return;
    }
    let Some(start) = message.iter().position(|byte| *byte == b'\'') else {
        return;
    };

    let key_marker = b"' for key '";
    let key = message
        .windows(key_marker.len())
        .rposition(|part| part == key_marker);
    let end = key
        .filter(|_| number == 1062)
        .map_or(message.len(), |key| key + 1);
    message.splice(start..end, *b"'***'");
}

impl Session {
    /// Applies the `!ENCRYPT` and `!MASK` rules of the current database to a statement.
    pub(super) fn apply_column_rules<'a>(
        &self,
        sql: &'a [u8],
        parameters: &'a [Parameter],
    ) -> Result<StoredStatement<'a>, CommandError> {
        let planner = &self.database.planner;
        let mut stored = StoredStatement {
            sql: sql.into(),
            parameters: parameters.into(),
            result: None,
            placeholders: None,
            has_masks: false,
        };
        if !planner.has_protected_columns() {
            return Ok(stored);
        }

        let values: Vec<_> = parameters.iter().map(parameter_to_value).collect();
        let protected = planner
            .protect_for_user(
                (&self.user.name, &self.user.host),
                sql,
                &values,
                &self.context,
            )?
            .unwrap_or_default();
        if let Some(written) = protected.statement {
            stored.parameters = rewritten_parameters(&written.parameters, parameters).into();
            stored.sql = written.sql.into();
            stored.placeholders = Some(protected.placeholders);
        }
        stored.result = protected.result;
        stored.has_masks = protected.has_masks;
        Ok(stored)
    }

    /// Executes a statement that may use protected columns, and writes its response.
    pub(super) async fn run_protected_statement(
        &mut self,
        sql: &[u8],
        parameters: Option<&[Parameter]>,
    ) -> Result<(), CommandError> {
        if let Some(backfills) = self.database.planner.backfills(sql, &self.context)? {
            return Box::pin(self.run_backfill(backfills)).await;
        }

        let mut stored = self.apply_column_rules(sql, parameters.unwrap_or_default())?;
        let format = if parameters.is_some() {
            Format::Binary
        } else {
            Format::Text
        };
        self.client.filter = stored
            .result
            .take()
            .map(|rules| Box::new(ResultFilter::new(rules, format)));

        let outcome = self
            .run_statement(&stored.sql, parameters.and(Some(&stored.parameters)))
            .await;

        let filter = self.client.filter.take();
        self.hide_values(&stored, outcome)?;
        Ok(filter.map_or(Ok(()), |filter| filter.check_failure())?)
    }

    /// Removes stored values from the error and the warnings of a statement on a masked table.
    pub(super) fn hide_values<T>(
        &mut self,
        statement: &StoredStatement<'_>,
        mut outcome: Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        if !statement.has_masks {
            return outcome;
        }

        for diagnostic in &mut self.diagnostics {
            if let [_, Some(number), Some(message)] = &mut diagnostic[..] {
                redact_values(
                    String::from_utf8_lossy(number).parse().unwrap_or_default(),
                    message,
                );
            }
        }
        if let Err(CommandError::Recoverable(ServerError { number, text, .. })) = &mut outcome {
            redact_values(*number, text);
        }
        outcome
    }
}
