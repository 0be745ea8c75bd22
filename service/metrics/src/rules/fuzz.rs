//! The fuzz target for rule files and templates.

use diwan_core_promql::Labels;

use super::file;
use super::template::{Template, TemplateEnvironment, VectorElement};

const SEEDS: [&str; 3] = [
    super::catalog::BUILTIN_TEXT,
    r#"{{ range $i, $s := query "up" | sortByLabel "job" -}} {{ $i }}={{ printf "%+08.2f %q" $s.Value (label "job" $s) }}{{ end }}"#,
    r#"{{ $v := $value }}{{ if and (gt $v 1) .Labels.job }}{{ humanizeDuration $v }}{{ else if $labels }}{{ reReplaceAll `(a)` "$1\n" "a" | title }}{{ else }}{{/* - */}}{{ end }}"#,
];

/// Returns valid inputs from which a fuzzer can start.
pub fn seed_inputs() -> Vec<Vec<u8>> {
    SEEDS.map(Vec::from).into()
}

/// Parses the input as a rule file and as a template, and expands every template in it.
///
/// # Panics
///
/// Panics if the line endings or a byte order mark change the result.
pub fn fuzz_rules(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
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
