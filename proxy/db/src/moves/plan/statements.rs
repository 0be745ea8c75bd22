//! The effect of the other side's rules on the statements that a proxy has recorded.

use std::cmp::Reverse;

use diwan_core_clock::unix_ms;
use diwan_core_cold::ColdSort as _;
use diwan_proxy_sharding::{Context, Forecast, Options, Planner, Schema};
use diwan_wire_admin::db::{PlannedStatement, StatementShape};
use jiff::Timestamp;

use super::Survey;
use crate::backend::ConnectionOptions;
use crate::moves::Side;

/// Returns a planner for one side, as if all its tables existed.
fn build_planner(survey: &Survey<'_>, side: Side) -> Planner {
    let mut schema = Schema::default();
    for (name, shards) in survey.logical_tables() {
        let Ok(nodes) = survey.place_table(&name, &shards) else {
            continue;
        };
        if let Some(original) = survey.stored_table(survey.active, &nodes[survey.active][0]) {
            for node in &nodes[side] {
                original.add_to(&mut schema, &node.shard, &node.table);
            }
        }
    }

    let mut servers = survey.servers[side].values();
    let options = Options {
        database: survey.plan.database.clone(),
        is_mariadb: servers.any(|server| server.primary.is_mariadb),
        schema,
        worker: Some(0),
        ..Options::default()
    };
    Planner::new(survey.sides[side].rules.clone(), options)
}

/// Returns the statements that get worse, with the rejected ones first.
pub(super) fn forecast_statements(
    survey: &Survey<'_>,
    shapes: &[StatementShape],
) -> Vec<PlannedStatement> {
    let [current, next] =
        [survey.active, survey.inactive()].map(|side| build_planner(survey, side));
    let now_ms = unix_ms();
    let now = Timestamp::from_millisecond(now_ms as i64).unwrap_or_default();
    let today = now.strftime("%Y-%m-%d").to_string();
    let context = Context {
        collation: ConnectionOptions::INTERNAL.charset.into(),
        now_ms,
        ..Context::default()
    };

    let mut statements = Vec::new();
    for totals in shapes {
        let verb = totals.shape.split([' ', '(']).find(|word| !word.is_empty());
        let is_dml = ["SELECT", "WITH", "INSERT", "REPLACE", "UPDATE", "DELETE"]
            .iter()
            .any(|dml| verb.is_some_and(|verb| verb.eq_ignore_ascii_case(dml)));
        if !is_dml || totals.database != survey.plan.database || totals.errors == totals.calls {
            continue;
        }

        let [Some(before), Some(after)] =
            [&current, &next].map(|planner| planner.forecast(&totals.shape, &today, &context))
        else {
            continue;
        };
        if after.cost() > before.cost() {
            statements.push(PlannedStatement {
                shape: totals.shape.clone(),
                calls: totals.calls,
                is_rejected: matches!(after, Forecast::Rejected(_)),
                effect: match after {
                    Forecast::Shards(count) => format!("reaches {count} shards"),
                    Forecast::Federated => "needs several steps or temporary tables".to_owned(),
                    Forecast::Rejected(rejection) => format!("is rejected: {rejection}"),
                },
            });
        }
    }

    statements.cold_sort_by_key(|statement| Reverse((statement.is_rejected, statement.calls)));
    statements
}
