use diwan_core_promql::Labels;

use crate::rules::template::{Template, TemplateEnvironment, TemplateError, VectorElement};

fn expand_template(source: &str, value: f64) -> Result<String, TemplateError> {
    let labels = Labels::from_iter([
        ("__name__", "x"),
        ("instance", "a.example:80"),
        ("job", "web"),
    ]);
    let element = VectorElement { labels, value };
    let query = |text: &str| Ok(vec![element.clone(); if text == "many" { 100 } else { 1 }]);

    Template::parse(source)?.expand(
        &element,
        &TemplateEnvironment {
            time_ms: 0,
            external_labels: &[("region".into(), "east".into())].into(),
            external_url: "http://console/",
            query: &query,
        },
    )
}

#[test]
fn templates_expand_as_in_prometheus() {
    for line in include_str!("templates.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
    {
        let [value, source, expected] = Vec::from_iter(line.split(" => "))[..] else {
            panic!("{line}")
        };
        assert_eq!(
            expand_template(source, value.parse().unwrap()).as_deref(),
            Ok(expected),
            "{source}"
        );
    }
}

#[test]
fn unsupported_and_excessive_templates_are_errors() {
    let nested = format!("{{{{ {}1{} }}}}", "(".repeat(10_000), ")".repeat(10_000));

    for (source, expected) in [
        ("{{ template \"a\" }}", "`template` is not supported"),
        ("{{ $value | toTime }}", "`toTime` is not supported"),
        ("{{ $label.job }}", "the variable $label is not defined"),
        (
            "{{ if 1 }}{{ $a := 1 }}{{ end }}{{ $a }}",
            "the variable $a is not defined",
        ),
        ("{{ $value", "not closed with `}}`"),
        ("{{ if $value }}", "not closed with `{{ end }}`"),
        ("{{ end }}", "has no `if`"),
        ("{{ $value 1 }}", "only a function accepts arguments"),
        (
            "{{ humanize $labels.job }}",
            "humanize: `web` is not a number",
        ),
        ("{{ .Value.job }}", "a float64 has no field job"),
        ("{{ printf \"%999999999d\" 1 }}", "too large"),
        (
            "{{ $a := query `many` }}{{ range $a }}{{ range $a }}{{ end }}{{ end }}",
            "more than 10000 steps",
        ),
        (
            "{{ $a := `a` }}{{ range query `many` }}{{ $a = print $a $a }}{{ end }}",
            "exceeds 16 KiB",
        ),
        (&nested, "nested more than 32 levels"),
    ] {
        let error = expand_template(source, 1.0).unwrap_err().0;
        assert!(error.contains(expected), "{source:.80}: {error}");
    }
}
