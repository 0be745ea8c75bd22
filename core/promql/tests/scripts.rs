//! Runs scripts in the test language of Prometheus
//! (prometheus/prometheus:promql/promqltest/README.md).

use std::collections::BTreeMap;

use diwan_core_promql::{
    Annotation, Labels, METRIC_NAME, Options, Query, QueryError, QueryOutcome, STALE_MARKER,
    Sample, Series, Value,
};
use promql_parser::parser::{self, Expr};

use crate::memory::MemoryStorage;

fn duration_ms(text: &str) -> i64 {
    if let Some(rest) = text.strip_prefix('-') {
        return -duration_ms(rest);
    }
    match (
        text.parse::<f64>(),
        promql_parser::util::parse_duration(text),
    ) {
        (Ok(seconds), _) => (seconds * 1000.0).round() as i64,
        (_, Ok(duration)) => duration.as_millis() as i64,
        // The library rejects a duration of zero.
        _ => {
            assert!(text.starts_with('0'), "{text}");
            0
        }
    }
}

/// Splits a line into its series and its values.
fn split_series(line: &str) -> (Labels, &str) {
    let mut is_quoted = false;
    let mut is_in_braces = false;
    let mut previous = ' ';
    let end = line.find(|item: char| {
        is_quoted ^= item == '"' && previous != '\\';
        previous = item;
        if !is_quoted && "{}".contains(item) {
            is_in_braces = item == '{';
        }
        item.is_whitespace() && !is_in_braces
    });

    let (series, values) = line.split_at(end.unwrap_or(line.len()));
    let series = series.trim_end_matches("@st");

    // The extra matcher makes `{}` a valid selector.
    let selector = match series.split_once('{') {
        Some((name, rest)) => format!("{name}{{_extra_=\"1\",{rest}"),
        None => format!("{{__name__={series:?}}}"),
    };
    let Ok(Expr::VectorSelector(selector)) = parser::parse(&selector) else {
        panic!("invalid series: {line}");
    };

    let matchers = selector.matchers.matchers.into_iter();
    let mut labels: Labels = matchers.map(|item| (item.name, item.value)).collect();
    labels.set("_extra_", "");
    if let Some(name) = selector.name {
        labels.set(METRIC_NAME, name);
    }
    (labels, values.trim())
}

/// Expands values such as `1 2+3x4 _ stale` to samples.
fn expand_samples(values: &str, first_ms: i64, step_ms: i64) -> Vec<Sample> {
    let mut expanded = Vec::new();
    for word in values.split_whitespace() {
        let (word, repeats) = word
            .split_once('x')
            .map_or((word, None), |(item, n)| (item, n.parse().ok()));
        let sign = word.char_indices().rfind(|(index, item)| {
            "+-".contains(*item) && *index > 0 && !word[..*index].ends_with(['e', 'E'])
        });
        let (start, increment) = sign.map_or((word, "0"), |(index, _)| word.split_at(index));
        match start {
            "_" => expanded.extend(std::iter::repeat_n(None, repeats.unwrap_or(1))),
            "stale" => expanded.push(Some(STALE_MARKER)),
            _ => {
                let increment: f64 = increment.parse().expect(values);
                let values =
                    std::iter::successors(start.parse().ok(), |item: &f64| Some(item + increment));
                expanded.extend(values.take(repeats.unwrap_or(0) + 1).map(Some));
            }
        }
    }

    let timed = (0..).map(|step| first_ms + step * step_ms).zip(expanded);
    timed
        .filter_map(|(time_ms, value)| value.map(|value| Sample { time_ms, value }))
        .collect()
}

fn load_series(memory: &mut MemoryStorage, command: &str, lines: &[&str]) {
    let (kind, step) = command.split_once(char::is_whitespace).unwrap();
    for line in lines {
        let (mut labels, values) = split_series(line);
        if values.contains("{{") || line.contains("@st") {
            memory.unsupported.insert(labels);
            continue;
        }

        let series = memory.series.entry(labels.clone()).or_default();
        series.extend(expand_samples(values, 0, duration_ms(step.trim())));
        series.sort_by_key(|sample| sample.time_ms);

        // This command also derives a native histogram from the buckets.
        let name = labels
            .get(METRIC_NAME)
            .strip_suffix("_bucket")
            .map(str::to_owned);
        if let Some(name) = name.filter(|_| kind == "load_with_nhcb") {
            labels.set(METRIC_NAME, name);
            labels.set("le", "");
            memory.unsupported.insert(labels);
        }
    }
}

fn is_close(left: f64, right: f64) -> bool {
    left == right
        || left.is_nan() && right.is_nan()
        || (left - right).abs() < 1e-6 * (left.abs() + right.abs()).min(f64::MAX)
}

fn series_match(found: &[Series], expected: &[Series]) -> bool {
    found.len() == expected.len()
        && found.iter().zip(expected).all(|(found, expected)| {
            let mut pairs = found.samples.iter().zip(&expected.samples);
            found.labels == expected.labels
                && found.samples.len() == expected.samples.len()
                && pairs.all(|(left, right)| {
                    left.time_ms == right.time_ms && is_close(left.value, right.value)
                })
        })
}

/// Parses `from START to END step STEP`, and returns the rest of the text too.
fn parse_range(text: &str) -> ((i64, i64, i64), &str) {
    let words: Vec<&str> = text.splitn(7, ' ').collect();
    let times = (
        duration_ms(words[1]),
        duration_ms(words[3]),
        duration_ms(words[5]),
    );
    (times, words.get(6).unwrap_or(&""))
}

/// Compares the outcome of an `eval` command with the lines that follow it. `times` are the start,
/// the end and the step of the query.
fn check_outcome(
    outcome: Result<QueryOutcome, QueryError>,
    lines: &[&str],
    mut times: (i64, i64, i64),
) -> Result<(), String> {
    let expectations: Vec<&str> = lines
        .iter()
        .filter_map(|item| item.strip_prefix("expect "))
        .collect();
    let expected = |kind: &str| expectations.iter().find_map(|item| item.strip_prefix(kind));

    // An expected failure must have the expected message, if the script gives one.
    let QueryOutcome { value, annotations } = match (outcome, expected("fail")) {
        (Ok(outcome), None) => outcome,
        // The parser library words its own errors.
        (Err(error), Some(_)) if error.to_string().starts_with("parse error") => return Ok(()),
        (Err(error), Some(rest))
            if rest
                .strip_prefix(" msg:")
                .is_none_or(|item| item.trim() == error.to_string()) =>
        {
            return Ok(());
        }
        (outcome, _) => return Err(format!("{outcome:?}")),
    };

    let warns = annotations
        .iter()
        .any(|item| matches!(item, Annotation::Warning(_)));
    let informs = annotations
        .iter()
        .any(|item| matches!(item, Annotation::Info(_)));
    for (kind, is_true) in [
        ("warn", warns),
        ("no_warn", !warns),
        ("info", informs),
        ("no_info", !informs),
    ] {
        if expected(kind).is_some() && !is_true {
            return Err(format!("expected {kind}: {annotations:?}"));
        }
    }

    if let Some(text) = expected("range vector ") {
        times = parse_range(text).0;
    }

    // The remaining lines are the expected series.
    let mut rows = lines.iter().filter(|line| !line.starts_with("expect "));
    let is_right = match &value {
        Value::String(text) => {
            expected("string ").is_some_and(|item| item.trim_matches(['"', '`']) == text)
        }
        Value::Scalar(value) => rows
            .next()
            .is_some_and(|item| is_close(item.parse().expect(item), *value)),
        Value::Vector(actual) | Value::Matrix(actual) => {
            let parse = |line: &&str| {
                let (labels, values) = split_series(line);
                let samples = expand_samples(values, times.0, times.2);
                Series { labels, samples }
            };
            let mut actual = actual.clone();
            let mut expected_series = Vec::from_iter(rows.map(parse));
            expected_series.retain(|series| !series.samples.is_empty());
            if expected("ordered").is_none() {
                actual.sort_by_key(|series| series.labels.clone());
                expected_series.sort_by_key(|series| series.labels.clone());
            }
            series_match(&actual, &expected_series)
        }
    };

    if is_right {
        Ok(())
    } else {
        Err(format!("{value:?}"))
    }
}

/// Runs an `eval` command. Returns `None` if it needs a feature that is out of scope.
fn run_eval(memory: &MemoryStorage, command: &str, lines: &[&str]) -> Option<Result<(), String>> {
    let options = Options::default();
    let (times, text) = match command.strip_prefix("instant at ") {
        Some(rest) => rest
            .split_once(' ')
            .map(|(item, text)| ((duration_ms(item), duration_ms(item), 0), text))?,
        None => parse_range(command.strip_prefix("range ").expect(command)),
    };

    let query = Query::parse(text);
    let outcome = query.clone().and_then(|query| match times {
        (time_ms, _, 0) => query.eval_instant(memory, time_ms, options),
        _ => query.eval_range(memory, times, options),
    });

    if memory.was_unsupported_selected.take() || matches!(outcome, Err(QueryError::Unsupported(_)))
    {
        return None;
    }

    // An instant query must agree with the middle step of a range query.
    if let (
        Ok(QueryOutcome {
            value: Value::Vector(vector),
            ..
        }),
        Ok(query),
    ) = (&outcome, query)
        && !["start()", "end()", "step()", "range()"]
            .iter()
            .any(|item| text.contains(item))
        && let Ok(QueryOutcome {
            value: Value::Matrix(mut matrix),
            ..
        }) = query.eval_range(
            memory,
            (times.0 - 60_000, times.0 + 60_000, 60_000),
            options,
        )
    {
        matrix
            .iter_mut()
            .for_each(|series| series.samples.retain(|item| item.time_ms == times.0));
        matrix.retain(|series| !series.samples.is_empty());
        let mut vector = vector.clone();
        vector.sort_by_key(|series| series.labels.clone());
        if !series_match(&matrix, &vector) {
            return Some(Err(format!("as a range query: {matrix:?}")));
        }
    }

    Some(check_outcome(outcome, lines, times))
}

/// The numbers of passed evaluations and of those that are out of scope, and the failures.
#[derive(Debug, Default)]
struct ScriptReport {
    passed: usize,
    out_of_scope: usize,
    failures: Vec<String>,
}

/// Runs the `load`, `clear` and `eval` commands of a script in the format of Prometheus' tests.
fn run_script(script: &str) -> ScriptReport {
    let mut memory = MemoryStorage::default();
    let mut report = ScriptReport::default();
    let is_command = |line: &str| {
        ["load", "eval", "clear"]
            .iter()
            .any(|item| line.starts_with(item))
    };

    // `eval_fail` is the older form of `expect fail`.
    let script = String::from_iter(script.lines().map(
        |line| match line.strip_prefix("eval_fail") {
            Some(rest) => format!("eval{rest}\nexpect fail\n"),
            None => format!("{line}\n"),
        },
    ));
    let mut lines = script
        .lines()
        .map(str::trim)
        .filter(|item| !item.is_empty() && !item.starts_with('#'))
        .peekable();

    while let Some(command) = lines.next() {
        let body = Vec::from_iter(std::iter::from_fn(|| {
            lines.next_if(|item| !is_command(item))
        }));
        if command == "clear" {
            memory = MemoryStorage::default();
        } else if let Some(command) = command.strip_prefix("eval ") {
            match run_eval(&memory, command, &body) {
                None => report.out_of_scope += 1,
                Some(Ok(())) => report.passed += 1,
                Some(Err(found)) => report
                    .failures
                    .push(format!("{command}\n    {body:?}\n    {found:.300}")),
            }
        } else {
            load_series(&mut memory, command, &body);
        }
    }
    report
}

#[test]
fn common_queries_return_the_expected_results() {
    let report = run_script(include_str!("everyday.test"));
    assert!(report.failures.is_empty(), "{}", report.failures.join("\n"));
    assert_eq!(
        (report.passed, report.out_of_scope),
        (include_str!("everyday.test").matches("\neval ").count(), 0)
    );
}

#[test]
#[ignore = "needs PROMQL_CONFORMANCE"]
fn prometheus_conformance_scripts_pass() {
    let directory = std::env::var_os("PROMQL_CONFORMANCE").expect("PROMQL_CONFORMANCE is set");
    let mut reports = BTreeMap::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|item| item == "test") {
            let name = path.file_stem().unwrap().to_string_lossy().into_owned();
            reports.insert(name, run_script(&std::fs::read_to_string(path).unwrap()));
        }
    }

    for (name, report) in &reports {
        let ScriptReport {
            passed,
            out_of_scope,
            failures,
        } = report;
        println!(
            "{name}: {passed} passed, {} failed, {out_of_scope} out of scope",
            failures.len()
        );
        failures.iter().for_each(|failure| println!("  {failure}"));
    }

    assert!(reports.values().all(|report| report.failures.is_empty()));
}
