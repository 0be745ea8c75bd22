//! The prediction of how rules would run the statements of a recorded shape.

use super::Planner;
use crate::{Action, Context, Merge, Rejection, Value, placeholders};

/// The way in which a statement would run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Forecast {
    /// The statement is sent to this number of shards.
    Shards(usize),
    /// The proxy first runs subqueries, or copies rows into temporary tables.
    Federated,
    /// The statement fails.
    Rejected(Rejection),
}

impl Forecast {
    /// Returns a number that is lower for a better outcome.
    pub fn cost(&self) -> usize {
        match self {
            Self::Shards(count) => *count,
            Self::Federated => usize::MAX - 1,
            Self::Rejected(_) => usize::MAX,
        }
    }
}

/// Returns a statement of a shape. A shortened list gets one element, except in the rows of an
/// INSERT, which need one for each column.
fn expand_shape(shape: &str) -> String {
    let Some((head, rows)) = shape
        .split_once(" VALUES (")
        .or(shape.split_once(" values ("))
    else {
        return shape.replace("?, ..", "?");
    };

    let columns = head.rsplit_once('(').map_or("", |(_, list)| list);
    let row = vec!["?"; columns.split(',').count()].join(", ");
    let tail = rows
        .to_ascii_uppercase()
        .find(" ON DUPLICATE ")
        .map_or("", |start| &rows[start..]);
    format!("{head} VALUES ({row}){}", tail.replace("?, ..", "?"))
}

impl Planner {
    /// Predicts how the statements of a shape would run, or returns `None` if the shape is not
    /// enough for that. `today` is a date such as `2027-01-08`.
    ///
    /// A shape has no values, so the result is the best one among values of several types. The
    /// planner must not serve clients, because it generates keys without a reservation.
    pub fn forecast(&self, shape: &str, today: &str, context: &Context) -> Option<Forecast> {
        let sql = expand_shape(shape);
        let count = placeholders(sql.as_bytes(), context).ok()?.len();
        for table in &self.rules.tables {
            self.add_sequence_block(&table.name, 1..u64::MAX);
        }

        let candidates = [
            Value::Integer(1),
            Value::Text(b"1".to_vec()),
            Value::Text(format!("{today} 00:00:00").into_bytes()),
            Value::Text(today.replace('-', "").into_bytes()),
        ];
        let best = candidates
            .into_iter()
            .map(|value| self.forecast_statement(sql.as_bytes(), &vec![value; count], context))
            .min_by_key(Forecast::cost)?;

        // These errors concern the text that was made from the shape: its syntax, or the number of
        // its values.
        let is_artefact = matches!(&best, Forecast::Rejected(rejection) if matches!(rejection.number, 1064 | 1136));
        (!is_artefact).then_some(best)
    }

    fn forecast_statement(&self, sql: &[u8], values: &[Value], context: &Context) -> Forecast {
        match self.plan(sql, values, context).map(|plan| plan.action) {
            // No condition could make a change of a broadcast table reach fewer copies.
            Ok(Action::Run {
                merge: Merge::Copies { .. } | Merge::Same,
                ..
            }) => Forecast::Shards(1),
            Ok(Action::Run { parts, .. }) => Forecast::Shards(parts.len()),
            Ok(Action::Session(_)) => Forecast::Shards(1),
            Err(rejection) => {
                let is_federated = matches!(self.federate(sql, values, context, true), Ok(Some(_)))
                    || matches!(self.claim(sql, values, context), Ok(Some(_)))
                    || matches!(self.write_step(sql, values, context), Ok(Some(_)));
                if is_federated {
                    Forecast::Federated
                } else {
                    Forecast::Rejected(rejection)
                }
            }
        }
    }
}
