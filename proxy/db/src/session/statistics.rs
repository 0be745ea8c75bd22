//! The measurement of a session's statements.

use std::sync::Arc;

use diwan_proxy_sharding::statement_shape;
use tokio::time::Instant;

use super::{CommandError, Session};
use crate::statistics::{ShapeTotals, StatementWork};

/// The shape of all statements with a syntax error, in which any word may be a value.
const INVALID_SHAPE: &[u8] = b"(syntax error)";
const SYNTAX_ERROR: u16 = 1064;

/// A statement that is running.
pub(super) struct Measurement {
    started: Instant,
    shape: Shape,
}

enum Shape {
    /// The shape of a statement that was sent as text, if that can be tokenised.
    Text(Option<Vec<u8>>),
    Known(Arc<ShapeTotals>),
}

impl Session {
    fn start_measurement(&mut self, shape: Shape) -> Measurement {
        self.work = StatementWork::default();
        Measurement {
            started: Instant::now(),
            shape,
        }
    }

    pub(super) fn measure_text(&mut self, sql: &[u8]) -> Measurement {
        self.start_measurement(Shape::Text(statement_shape(sql, &self.context)))
    }

    /// Starts to measure the execution of a prepared statement, whose shape is computed only once.
    pub(super) fn measure_prepared(
        &mut self,
        statement_id: u32,
    ) -> Result<Measurement, CommandError> {
        let statement = self.prepared.get(statement_id)?;
        let totals = statement.totals.upgrade().unwrap_or_else(|| {
            let shape = statement_shape(&statement.sql, &self.context);
            let totals = self.cluster.statistics.totals_of(
                &statement.binding.database_name,
                shape.unwrap_or_else(|| INVALID_SHAPE.into()),
            );
            statement.totals = Arc::downgrade(&totals);
            totals
        });
        Ok(self.start_measurement(Shape::Known(totals)))
    }

    pub(super) fn record_statement(
        &self,
        measurement: Measurement,
        outcome: &Result<(), CommandError>,
    ) {
        let duration = measurement.started.elapsed();
        let statistics = &self.cluster.statistics;
        let totals = match measurement.shape {
            Shape::Known(totals) => totals,
            Shape::Text(shape) => {
                let is_invalid = matches!(outcome, Err(CommandError::Recoverable(error)) if error.number == SYNTAX_ERROR);
                let valid_shape = shape.filter(|_| !is_invalid);
                statistics.totals_of(
                    &self.database.name,
                    valid_shape.unwrap_or_else(|| INVALID_SHAPE.into()),
                )
            }
        };

        totals.record(duration, self.work, outcome.is_err());
        if duration >= self.cluster.settings.slow_statement {
            statistics.record_slow(&totals, &self.user.name, duration, self.work);
        }
    }
}
