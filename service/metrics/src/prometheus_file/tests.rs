use super::*;

fn parse_job(keys: &str) -> ParseResult<PrometheusFile> {
    PrometheusFile::parse(&format!("scrape_configs:\n- {{job_name: a, {keys}}}\n"))
}

fn parse_labels(text: &str) -> LabelSet {
    let pairs = text
        .split_whitespace()
        .filter_map(|pair| pair.split_once('='));
    pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

#[test]
fn each_relabelling_action_changes_labels_as_in_prometheus() {
    for (rule, expected) in [
        (
            "source_labels: [a, b], regex: 'f(.*);(.*)r', target_label: 'x_$2', replacement: '${1}y'",
            Some("a=foo b=Bar x_Ba=ooy"),
        ),
        (
            "source_labels: [a], regex: o, target_label: c",
            Some("a=foo b=Bar"),
        ),
        (
            "source_labels: [a], target_label: b, replacement: $1y",
            Some("a=foo"),
        ),
        ("target_label: b, replacement: ", Some("a=foo")),
        (
            "source_labels: [a], regex: f.., action: KEEP",
            Some("a=foo b=Bar"),
        ),
        ("source_labels: [a], regex: f, action: keep", None),
        ("source_labels: [c], regex: , action: drop", None),
        (
            "source_labels: [a], target_label: b, action: keepequal",
            None,
        ),
        (
            "source_labels: [a], target_label: a, action: dropequal",
            None,
        ),
        (
            "source_labels: [a], target_label: c, action: hashmod, modulus: 1000",
            Some("a=foo b=Bar c=696"),
        ),
        (
            "regex: (a), replacement: c_$1, action: labelmap",
            Some("a=foo b=Bar c_a=foo"),
        ),
        ("target_label: b, replacement: True", Some("a=foo b=True")),
        ("regex: a, action: labeldrop", Some("b=Bar")),
        ("regex: a, action: labelkeep", Some("a=foo")),
        (
            "source_labels: [b], target_label: b, action: lowercase",
            Some("a=foo b=bar"),
        ),
        (
            "source_labels: [a, b], separator: '', target_label: b, action: uppercase",
            Some("a=foo b=FOOBAR"),
        ),
    ] {
        let file = parse_job(&format!("relabel_configs: [{{{rule}}}]")).unwrap();
        let mut labels = parse_labels("a=foo b=Bar");

        let is_kept = apply_relabelling(&file.jobs[0].relabelling, &mut labels).unwrap();
        assert_eq!(
            is_kept.then_some(labels),
            expected.map(parse_labels),
            "{rule}"
        );
    }
}

#[test]
fn relabelling_cannot_grow_a_value_without_bound() {
    let rules = ["{source_labels: [a, a], target_label: a}"; 40].join(",");
    let file = parse_job(&format!("relabel_configs: [{rules}]")).unwrap();

    let result = apply_relabelling(&file.jobs[0].relabelling, &mut parse_labels("a=1"));
    assert_eq!(result, Err(RelabelError));
}

#[test]
fn keys_without_effect_are_named_with_their_lines() {
    let text = "rule_files: [a.yml]\nremote_read:\nscrape_configs:\n- job_name: a\n  kubernetes_sd_configs: [{role: pod}]\n  tls_config:\n    min_version: TLS13\n";
    for text in [
        text.to_owned(),
        format!("\u{feff}{}", text.replace('\n', "\r\n")),
    ] {
        let summary = check_prometheus_file(&text).unwrap();

        let keys = Vec::from_iter(
            summary
                .ignored_keys
                .iter()
                .map(|ignored| (ignored.line, &*ignored.key)),
        );
        assert_eq!(
            keys,
            [
                (1, "rule_files"),
                (5, "kubernetes_sd_configs"),
                (7, "min_version")
            ]
        );
        assert_eq!(summary.jobs, ["a"]);
    }
}

#[test]
fn an_invalid_job_is_rejected_with_its_cause() {
    for (keys, expected) in [
        ("static_config: []", "unknown key `static_config`"),
        (
            "static_configs: [{targets: ['http://a']}]",
            "a target is HOST:PORT",
        ),
        (
            "basic_auth: {password:secret}",
            "unknown key `password:` in",
        ),
        ("scrape_interval: 15", "expected a duration"),
        (
            "scrape_interval: 5s, scrape_timeout: 6s",
            "exceeds the interval",
        ),
        ("honor_labels: maybe", "expected true or false"),
        ("params: {module: a}", "must be a list"),
        ("bearer_token: a, basic_auth: {username: b}", "set only one"),
        ("basic_auth: {password: a, password_file: b}", "is also set"),
        ("tls_config: {cert_file: a}", "must be set together"),
        (
            "file_sd_configs: [{files: ['*/a.json']}]",
            "only in the last part",
        ),
        ("dns_sd_configs: [{names: [a], type: A}]", "`port`"),
        ("http_sd_configs: [{url: a}]", "expected a URL"),
        ("relabel_configs: [{regex: '('}]", "missing closing"),
        ("relabel_configs: [{action: replace}]", "`target_label`"),
        (
            "relabel_configs: [{action: hashmod, target_label: a, modulus: 0}]",
            "`modulus`",
        ),
    ] {
        let error = parse_job(keys).unwrap_err();
        assert!(
            error.line == 2 && error.message.contains(expected),
            "{keys}: {error}"
        );
    }
}

#[test]
fn a_job_inherits_the_global_intervals_and_limits() {
    let text = "global: {scrape_interval: 30s, scrape_timeout: 20s, body_size_limit: 1MB, external_labels: {a: $$b}}\n\
        scrape_configs: [{job_name: a}, {job_name: b, scrape_interval: 5s, body_size_limit: 1.5KB}]";
    let file = PrometheusFile::parse(text).unwrap();

    let settings = file
        .jobs
        .iter()
        .map(|job| (job.interval_ms, job.timeout_ms, job.page.limits.body_bytes));
    assert_eq!(
        Vec::from_iter(settings),
        [(30_000, 20_000, Some(1 << 20)), (5_000, 5_000, Some(1_536))]
    );
    assert_eq!(*file.external_labels, parse_labels("a=$b"));
}
