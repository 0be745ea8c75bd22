//! `diwan metrics query`.

use clap::Args;
use diwan_core_terminal::time::{parse_millis, parse_time};
use diwan_core_terminal::{CHART_COLUMNS, columns, render_chart, replace_control_chars};
use diwan_wire_admin::metrics::{MetricsQuery, QueryResult, ResultSeries};

use crate::api::Api;
use crate::commands::Result;

#[derive(Args)]
pub(super) struct Query {
    /// PromQL expression, such as 'sum by (job) (up)'
    #[arg(value_name = "EXPR", allow_hyphen_values = true)]
    expression: String,
    /// Draw a chart of this period, such as 1h
    #[arg(long, value_name = "DURATION", value_parser = parse_millis)]
    since: Option<u64>,
    /// Time between the points of the chart; by default, one point per column
    #[arg(long, value_name = "DURATION", value_parser = parse_millis, requires = "since")]
    step: Option<u64>,
    /// Evaluate at this time instead of now, such as 1h (ago) or '2026-12-20 18:00'
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<u64>,
    /// Maximum number of series
    #[arg(long, value_name = "N", default_value = "1000")]
    limit: u64,
}

/// Formats a series as a selector.
fn format_selector(series: &ResultSeries) -> String {
    let labels = series.labels.iter().filter(|(name, _)| *name != "__name__");
    let labels = Vec::from_iter(labels.map(|(name, value)| format!("{name}={value:?}")));
    let metric = series.labels.get("__name__").map_or("", |name| name);
    format!("{metric}{{{}}}", labels.join(", "))
}

fn format_result(result: QueryResult, since_ms: Option<u64>) -> String {
    for warning in &result.warnings {
        eprintln!("warning: {}", replace_control_chars(warning));
    }

    let times = result.series.iter().flat_map(|series| &series.times_ms);
    let Some((first_ms, last_ms)) = times.clone().min().zip(times.max()) else {
        return "No series match.\n".to_owned();
    };
    if since_ms.is_none() && first_ms == last_ms {
        return columns!(for series in &result.series; "SERIES" => format_selector(series), "VALUE" => series.values.concat());
    }

    let lines = result.series.iter().map(|series| {
        let points = series
            .times_ms
            .iter()
            .zip(&series.values)
            .map(|(ms, value)| (*ms as u64, value.parse().unwrap_or(f64::NAN)));
        (format_selector(series), points.collect())
    });
    render_chart(&Vec::from_iter(lines), (*first_ms as u64, *last_ms as u64))
}

impl Query {
    pub(super) fn run(self, api: Api<'_>) -> Result<()> {
        let step = self
            .step
            .or(self.since.map(|ms| (ms / CHART_COLUMNS as u64).max(1_000)));
        let [time_ms, since_ms, step_ms] =
            [self.at, self.since, step].map(|millis| millis.map(|ms| ms as i64));
        let query = MetricsQuery {
            query: self.expression,
            time_ms,
            since_ms,
            step_ms,
            limit: Some(self.limit),
        };
        api.get(&["query"])
            .query(&query)
            .print(|result| format_result(result, self.since))
    }
}
