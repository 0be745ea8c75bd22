//! Queries that are invalid, unsupported or too expensive.

use diwan_core_promql::{Options, Query, QueryError, Sample};
use proptest::prelude::*;

use crate::memory::MemoryStorage;

/// Returns 100 series of `x`, each with 100 samples a second apart.
fn sample_storage() -> MemoryStorage {
    let mut memory = MemoryStorage::default();
    for number in 0..100 {
        let labels = [("__name__", "x"), ("le", &number.to_string())]
            .into_iter()
            .collect();
        let sample = |second: i32| Sample {
            time_ms: i64::from(second) * 1000,
            value: (second * number).into(),
        };
        memory.series.insert(labels, (0..100).map(sample).collect());
    }
    memory
}

fn range_query_error(text: &str, options: Options<'_>) -> Option<QueryError> {
    let query = Query::parse(text);
    query
        .and_then(|query| query.eval_range(&sample_storage(), (0, 99_000, 1000), options))
        .err()
}

#[test]
fn errors_name_the_unsupported_feature() {
    for (text, name) in [
        ("histogram_count(x)", "histogram_count"),
        ("1 + sum(sort_by_label(x, 'le'))", "sort_by_label"),
        ("limitk(1, x)", "limitk"),
        ("x + fill(0) x", "fill"),
    ] {
        let error = Query::parse(text).unwrap_err();
        assert!(
            matches!(&error, QueryError::Unsupported(feature) if feature.contains(name)),
            "{error}"
        );
    }
}

#[test]
fn a_sum_needs_memory_only_for_its_result() {
    let options = Options {
        values_max: 2_000,
        ..Options::default()
    };
    assert_eq!(
        range_query_error("sum(2 * abs(rate(x[1m])))", options),
        None
    );

    let doubled = (0..40).fold("x".to_owned(), |inner, _| {
        format!("label_join({inner}, 'le', '', 'le', 'le')")
    });

    for text in [
        "x",
        "topk(1, x)",
        "count_values('v', x)",
        "sum_over_time(vector(1)[1y:1ms])",
    ] {
        assert_eq!(
            range_query_error(text, options),
            Some(QueryError::TooManyValues(2_000)),
            "{text}"
        );
    }

    let options = Options {
        values_max: 1_000_000,
        ..options
    };
    assert_eq!(
        range_query_error(&doubled, options),
        Some(QueryError::TooManyValues(1_000_000))
    );
}

#[test]
fn query_fails_at_the_sample_limit_or_on_cancellation() {
    let options = Options {
        samples_max: 9_999,
        ..Options::default()
    };
    assert_eq!(
        range_query_error("sum(x)", options),
        Some(QueryError::TooManySamples(9_999))
    );

    let options = Options {
        is_cancelled: &|| true,
        ..Options::default()
    };
    assert_eq!(
        range_query_error("sum(x)", options),
        Some(QueryError::Cancelled)
    );
}

#[test]
fn deep_queries_do_not_overflow_the_stack() {
    for depth in [120, 330, 495, 990, 30_000] {
        for text in [
            format!("1{}", "+1".repeat(depth)),
            format!("x{}", " or x".repeat(depth)),
            format!("{}x{}", "abs(".repeat(depth), ")".repeat(depth)),
            format!("{}x{}", "(".repeat(depth), ")".repeat(depth)),
            format!("{}x", "-".repeat(depth)),
        ] {
            let is_rejected = matches!(
                range_query_error(&text, Options::default()),
                Some(QueryError::Invalid(_))
            );
            assert_eq!(is_rejected, depth > 128, "{text:.20} at depth {depth}");
        }
    }
}

fn arbitrary_expression() -> impl Strategy<Value = String> {
    let number = r"(0|1|0\.5|-3|NaN|Inf|-Inf|1e300|time\(\))";
    let modifier = "( offset -?(1s|999999999y))?( @ (0|50|1e15|-1e15|end\\(\\)))?";
    let selector = format!(r"x\{{le=~'[0-3]'\}}{modifier}");
    let leaf = prop::string::string_regex(&selector).unwrap();

    leaf.prop_recursive(4, 12, 2, move |inner| {
        let templates = prop::sample::select(vec![
            "topk(N, A)",
            "quantile(N, A)",
            "histogram_quantile(N, A)",
            "histogram_fraction(N, N, A)",
            "clamp(A, N, N)",
            "round(A, N)",
            "year(A * N)",
            "stddev without (le) (A)",
            "sort(A)",
            "(A) / on () group_left (B)",
            "(A) or (B)",
            "(A) > (B)",
            "(A) unless (B)",
            "absent(A)",
            "rate((A)[9s:2s])",
            "predict_linear((A)[999999999y:999999999y], N)",
            "timestamp(A)",
            "quantile_over_time(N, (A)[5s:1s] offset 3s)",
            "count_values('le', A)",
        ]);
        (templates, inner.clone(), inner, number).prop_map(|(template, a, b, number)| {
            template
                .replace("N", "\0")
                .replace('A', &a)
                .replace('B', &b)
                .replace('\0', &number)
        })
    })
}

proptest! {
    #[test]
    fn no_expression_panics(text in arbitrary_expression()) {
        let options = Options { values_max: 100_000, ..Options::default() };
        let error = range_query_error(&text, options);
        let is_unsupported = matches!(error, Some(QueryError::Unsupported(_)));
        prop_assert!(!is_unsupported);
    }
}
