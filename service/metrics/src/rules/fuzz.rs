//! The fuzz target for rule files, templates and `prometheus.yml`.

use diwan_core_promql::Labels;

use super::file;
use super::template::{Template, TemplateEnvironment, VectorElement};
use crate::prometheus_file::{PrometheusFile, parse_target_groups};

const PROMETHEUS_SEED: &str = r"
global: {scrape_interval: 15s, body_size_limit: 1MB, external_labels: {region: east}}
rule_files: [a.yml]
scrape_configs:
- job_name: probe
  params: {module: [http]}
  basic_auth: {username: a, password_file: b}
  static_configs: [{targets: ['a:1'], labels: {zone: b}}]
  file_sd_configs: [{files: ['a/*.json']}]
  dns_sd_configs: [{names: [a], type: A, port: 1}]
  http_sd_configs: [{url: 'http://a:b@localhost/c'}]
  relabel_configs:
  - {source_labels: [__address__], regex: '(\w+):.*', target_label: __param_$1}
  - {regex: __param_(.*), action: labelmap}
";

const SEEDS: [&str; 4] = [
    super::catalog::BUILTIN_TEXT,
    PROMETHEUS_SEED,
    r#"{{ range $i, $s := query "up" | sortByLabel "job" -}} {{ $i }}={{ printf "%+08.2f %q" $s.Value (label "job" $s) }}{{ end }}"#,
    r#"{{ $v := $value }}{{ if and (gt $v 1) .Labels.job }}{{ humanizeDuration $v }}{{ else if $labels }}{{ reReplaceAll `(a)` "$1\n" "a" | title }}{{ else }}{{/* - */}}{{ end }}"#,
];

/// Returns valid inputs from which a fuzzer can start.
pub fn seed_inputs() -> Vec<Vec<u8>> {
    SEEDS.map(Vec::from).into()
}

/// Parses the input in each format, builds its targets, and expands every template in it.
///
/// # Panics
///
/// Panics if the line endings or a byte order mark change the result.
pub fn fuzz_rules(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = parse_target_groups(&text, true);
    for job in PrometheusFile::parse(&text).unwrap_or_default().jobs {
        crate::scrape::resolve_job(&job, job.static_groups.iter(), &Default::default());
    }

    let groups = file::parse_rule_file(&text);
    if !text.contains(['\r', '\u{feff}']) && text.len() < file::FILE_BYTES_MAX / 4 {
        let crlf_result = file::check_rule_file(&format!("\u{feff}{}", text.replace('\n', "\r\n")));
        assert_eq!(crlf_result, file::check_rule_file(&text));
    }

    let element = VectorElement {
        labels: Labels::from_iter([("job", "a"), ("instance", "h:1")]),
        value: data.len() as f64 / 7.0,
    };
    let environment = TemplateEnvironment {
        time_ms: 0,
        external_labels: &[("region".into(), "east".into())].into(),
        external_url: "http://console/",
        query: &|_| Ok(vec![element.clone(); 3]),
    };

    let rules = groups
        .iter()
        .flatten()
        .flat_map(|it| &it.rules)
        .filter_map(|it| it.alerting.as_ref());
    let input_template = Template::parse(&text);
    let templates = rules.flat_map(|it| it.labels.values().chain(it.annotations.values()));
    for template in templates.chain(input_template.as_ref().ok()) {
        let _ = template.expand(&element, &environment);
    }
}
