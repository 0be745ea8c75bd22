use diwan_core_promql::FalseResultRisk::{Absence, Distortion, None};
use diwan_core_promql::{GapSensitivity, Query};

fn gap_sensitivity(query: &str) -> GapSensitivity {
    let recorded =
        |name: &str| (name == "job:orders").then(|| gap_sensitivity("sum(rate(orders[1h]))"));
    Query::parse(query).unwrap().gap_sensitivity(&recorded)
}

#[test]
fn only_conditions_that_a_gap_can_satisfy_are_at_risk() {
    for (query, expected) in [
        ("up == 0", None),
        ("free_bytes / size_bytes < 0.1", None),
        ("sum(rate(errors[5m])) * 60 > 5", None),
        ("5 < count(up == 0)", None),
        ("min(free_bytes) < 10", None),
        ("a > 1 or b > 1", None),
        ("job:orders > 100", None),
        (
            "sum(rate(errors[5m])) / sum(rate(calls[5m])) > 0.05",
            Distortion,
        ),
        (
            "histogram_quantile(0.99, sum by (le) (rate(x[5m]))) > 1",
            Distortion,
        ),
        ("avg(up) < 0.5", Distortion),
        ("time() - last_over_time(backup[2d]) > 90000", Distortion),
        ("absent_over_time(backup_succeeded[1d])", Absence),
        ("sum(increase(orders[1h])) < 1400", Absence),
        ("rate(orders[5m]) == 0", Absence),
        ("10 - count(up) > 2", Absence),
        ("(orders or vector(0)) < 1", Absence),
        ("wanted unless running", Absence),
        ("time() - max(last_success) > 3600", Absence),
        ("errors > 0 and job:orders < 1", Absence),
    ] {
        assert_eq!(gap_sensitivity(query).risk, expected, "{query}");
    }
}

#[test]
fn lookback_period_includes_offsets_subqueries_and_recording_rules() {
    for (query, minutes) in [
        ("x", 5),
        ("rate(x[1m]) / rate(x[1m] offset 1h)", 61),
        ("max_over_time(rate(x[1m])[10m:])", 11),
        ("job:orders", 65),
    ] {
        assert_eq!(
            gap_sensitivity(query).period.as_secs(),
            minutes * 60,
            "{query}"
        );
    }
}
