use std::collections::{BTreeMap, BTreeSet};

use crate::rules::catalog::{BUILTIN_TEXT, RuleCatalog};
use crate::rules::file::{check_rule_file, parse_rule_file};
use crate::rules::state::StoredFile;

const RULE_FILE: &str = "\
groups:
  - name: shop
    interval: 30s
    query_offset: 1m
    limit: 10
    labels: &team {team: shop, severity: info}
    rules:
      - record: job:up
        expr: sum by (job) (up)
      - alert: Down
        expr: |
          job:up
            == 0
        for: 1h30m
        keep_firing_for: 5m
        labels: {<<: *team, severity: page, tier: 1}
        annotations:
          summary: >
            {{ $labels.job }}
            is down
";

#[test]
fn all_fields_are_read_with_any_line_ending() {
    for text in [
        RULE_FILE.to_owned(),
        format!("\u{feff}{}", RULE_FILE.replace('\n', "\r\n")),
    ] {
        let [group] = &parse_rule_file(&text).unwrap()[..] else {
            panic!()
        };
        assert_eq!(
            (group.interval_ms, group.query_offset_ms, group.limit),
            (Some(30_000), 60_000, 10)
        );

        let labels = |index: usize| format!("{:?}", group.rules[index].labels);
        assert_eq!(labels(0), r#"{"severity": "info", "team": "shop"}"#);
        assert_eq!(
            labels(1),
            r#"{"severity": "page", "team": "shop", "tier": "1"}"#
        );
        assert_eq!(group.rules[1].expression, "job:up\n  == 0");

        let alerting = group.rules[1].alerting.as_ref().unwrap();
        assert_eq!(
            (alerting.for_ms, alerting.keep_firing_for_ms),
            (5_400_000, 300_000)
        );
        assert_eq!(
            alerting.annotations["summary"].source,
            "{{ $labels.job }} is down\n"
        );
    }
}

#[test]
fn rule_file_errors_report_the_line_number() {
    for (old, new, expected) in [
        ("groups:", "group:", "line 1: unknown key `group`"),
        ("30s", "30", "line 3: `interval`: expected a duration"),
        ("30s", "1ms", "line 3: `interval` must be at least 100ms"),
        ("limit: 10", "limit: -1", "line 5: `limit` must be"),
        (
            "limit: 10",
            "name: again",
            "line 5: the key `name` is repeated",
        ),
        (
            "job:up\n        expr",
            "up{a='b'}\n        expr",
            "line 8: the name of a recorded metric",
        ),
        ("(up)", "(up", "line 9: `expr` of job:up: parse error"),
        (
            "(up)",
            "(up)\n        for: 1m",
            "line 8: a recording rule cannot have",
        ),
        (
            "(up)",
            "(histogram_count(up))",
            "line 9: `expr` of job:up: histogram_count",
        ),
        (
            "for: 1h30m",
            "record: x",
            "line 10: a rule needs exactly one",
        ),
        ("for: 1h30m", "four: 1h", "line 14: unknown key `four`"),
        ("tier: 1", "__name__: x", "line 16: a rule cannot set"),
        ("tier: 1", "tier: [1]", "line 16: `tier` must be a string"),
        (
            "$labels.job",
            "now | toTime",
            "line 18: template of `summary`: the function or keyword `toTime`",
        ),
        (
            "is down\n",
            "is down\n  - name: shop\n",
            "line 21: the group name `shop` is repeated",
        ),
    ] {
        let error = check_rule_file(&RULE_FILE.replacen(old, new, 1))
            .unwrap_err()
            .to_string();
        assert!(error.starts_with(expected), "{new}: {error}");
    }
}

#[test]
fn the_size_of_a_file_is_limited_before_and_after_expansion() {
    let head = format!(
        "groups:\n- name: a\n  rules:\n  - &r {{alert: a, expr: up, labels: {{a: {}}}}}\n",
        "x".repeat(100_000)
    );

    for (text, expected) in [
        ("#".repeat(300_000), "exceeds 256 KiB"),
        (head.clone() + &"  - *r\n".repeat(20), "exceed 1 MiB"),
        (
            head + &"  - *r\n".repeat(20_000),
            "aliases expand to too many values",
        ),
        (
            format!(
                "groups:\n- name: a\n  rules:\n{}",
                "  - {record: a, expr: 1}\n".repeat(5_001)
            ),
            "more than 5000 rules",
        ),
    ] {
        assert!(
            check_rule_file(&text)
                .unwrap_err()
                .message
                .contains(expected),
            "{expected}"
        );
    }
}

fn rule_keys(text: &str, disabled: &[&str]) -> BTreeSet<String> {
    let files = BTreeMap::from([(
        "own".to_owned(),
        StoredFile {
            text: text.into(),
            rules: 0,
        },
    )]);

    let catalog = RuleCatalog::new(
        1,
        &files,
        disabled.iter().map(ToString::to_string).collect(),
    );
    assert_eq!(catalog.warnings, [""; 0]);

    catalog
        .groups
        .iter()
        .flat_map(|group| group.rules())
        .map(|(key, _)| key.to_owned())
        .collect()
}

#[test]
fn builtin_alerts_can_be_replaced_and_disabled() {
    let builtin_keys = rule_keys("", &[]);
    assert_eq!(Ok(builtin_keys.len()), check_rule_file(BUILTIN_TEXT));
    let changed = rule_keys(
        &RULE_FILE.replace("alert: Down", "alert: DiwanNodeDown"),
        &["DiwanDiskFull"],
    );
    let removed = Vec::from_iter(
        builtin_keys
            .difference(&changed)
            .filter_map(|key| key.lines().nth(2)),
    );
    assert_eq!(removed, ["alert DiwanDiskFull", "alert DiwanNodeDown"]);
}

#[test]
fn a_rule_keeps_its_alerts_unless_its_name_or_labels_change() {
    assert_eq!(
        rule_keys(RULE_FILE, &[]),
        rule_keys(
            &RULE_FILE.replace("== 0", "< 2").replace("1h30m", "1m"),
            &[]
        )
    );
    assert_ne!(
        rule_keys(RULE_FILE, &[]),
        rule_keys(&RULE_FILE.replace("tier: 1", "tier: 2"), &[])
    );
}

#[test]
fn builtin_alerts_are_documented() {
    let manual = include_str!("../../../../../docs/operations/troubleshooting.md");
    for rule in parse_rule_file(BUILTIN_TEXT)
        .unwrap()
        .iter()
        .flat_map(|group| &group.rules)
    {
        assert!(
            manual.contains(&format!("| {} |", rule.name)),
            "{}",
            rule.name
        );
    }
}
