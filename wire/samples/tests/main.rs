#![allow(clippy::unwrap_used, reason = "tests")]

use diwan_wire_otlp::{Encoding, metrics};
use diwan_wire_samples::exposition::{self, Scrape};
use diwan_wire_samples::{
    Batch, DropReason, Error, ExportOrigin, from_otlp, fuzz, key, remote_write,
};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

/// Formats each sample as `series value@time`, with `+` for a delta and `#` for an exemplar.
fn format_samples(batch: &Batch) -> Vec<String> {
    let mut lines = Vec::new();
    for series in batch.series() {
        let delta = if series.delta.is_some() { "+" } else { "" };
        for item in series.samples {
            lines.push(format!(
                "{} {delta}{}@{}",
                key::describe(series.key),
                item.value,
                item.time_ms
            ));
        }
        for item in series.exemplars {
            lines.push(format!(
                "# {} {}@{}",
                key::describe(&item.labels),
                item.sample.value,
                item.sample.time_ms
            ));
        }
    }
    lines
}

fn decode_scrape(text: &str, is_open_metrics: bool) -> Result<Batch, Error> {
    let labels = &[("job".to_owned(), "shop".to_owned())];
    exposition::decode(
        text.as_bytes(),
        Scrape {
            time_ms: 7,
            is_open_metrics,
            labels,
            ..Scrape::default()
        },
    )
}

fn decode_otlp(metrics: &str) -> Result<Batch, Error> {
    let resource = r#"{"attributes":[{"key":"service.name","value":{"stringValue":"shop"}}]}"#;
    let json = format!(
        r#"{{"resourceMetrics":[{{"resource":{resource},"scopeMetrics":[{{"metrics":[{metrics}]}}]}}]}}"#
    );
    from_otlp(
        &metrics::decode_request(json.into(), Encoding::Json).unwrap(),
        ExportOrigin::Process,
        &[],
    )
}

#[test]
fn text_format_is_read_with_a_bom_and_any_line_ending() {
    let text = "# HELP a Line\\none\n# TYPE a counter\n\na{b=\"\\\"\\\\\\n\",job=\"own\",} 1e3 5\n  c_d:e +Inf\n{\"f.g\", h = \"\"} -1\n";
    for text in [
        text.to_owned(),
        format!("\u{feff}{}", text.replace('\n', "\r\n")),
    ] {
        let mut batch = decode_scrape(&text, false).unwrap();
        let expected = [
            r#"a{b="\"\\\n", exported_job="own", job="shop"} 1000@5"#,
            r#"c_d:e{job="shop"} inf@7"#,
            r#"f.g{job="shop"} -1@7"#,
        ];
        assert_eq!(format_samples(&batch), expected);
        let [metadata] = &batch.take_metadata()[..] else {
            panic!()
        };
        assert_eq!(
            (&*metadata.name, metadata.kind, &*metadata.help),
            ("a", "counter", "Line\none")
        );
    }
}

#[test]
fn open_metrics_uses_seconds_and_exemplars_and_requires_eof() {
    let text = "a_bucket{le=\"1\"} 2 1.5 # {trace_id=\"ab\"} 0.25 1.25\n";
    let batch = decode_scrape(&format!("{text}# EOF\n"), true).unwrap();
    assert_eq!(
        format_samples(&batch),
        [
            r#"a_bucket{job="shop", le="1"} 2@1500"#,
            r#"# {trace_id="ab"} 0.25@1250"#
        ]
    );
    assert!(
        decode_scrape(text, true)
            .unwrap_err()
            .to_string()
            .contains("# EOF")
    );
}

#[test]
fn error_names_the_invalid_line() {
    for (text, expected_message) in [
        ("a 1\n<html>", "line 2: expected a metric name"),
        ("a{b=1} 1", "line 1: expected a label value"),
        ("a{b=\"1\" 1", "line 1: expected a comma"),
        ("a one", "line 1: expected a number"),
        ("a 1 2 3", "line 1: unexpected text"),
    ] {
        let error = decode_scrape(text, false).unwrap_err().to_string();
        assert!(error.starts_with(expected_message), "{error}");
    }
}

#[test]
fn an_invalid_series_loses_only_its_own_samples() {
    let many_labels = String::from_iter((0..200).map(|index| format!("l{index}=\"1\",")));
    let text = format!(
        "a{{b=\"1\",b=\"2\"}} 1\n{{b=\"1\"}} 1\na{{{many_labels}}} 1\na{{b=\"{}\"}} 1\nok{{b=\"\0\"}} 1",
        "x".repeat(20_000)
    );
    let batch = decode_scrape(&text, false).unwrap();
    assert_eq!(
        format_samples(&batch),
        ["ok{b=\"\u{fffd}\", job=\"shop\"} 1@7"]
    );
    assert_eq!(batch.drops.count(DropReason::Invalid), 4);
    assert!(batch.drops.message().unwrap().contains("repeated"));
}

#[test]
fn otlp_names_follow_prometheus() {
    let point = r#""dataPoints":[{"asInt":"1"}]"#;
    let gauge = format!(r#""gauge":{{{point}}}"#);
    let counter = format!(r#""sum":{{"isMonotonic":true,{point}}}"#);

    for (name, unit, data, expected) in [
        (
            "jvm.memory.used",
            "By",
            &format!(r#""sum":{{{point}}}"#),
            "jvm_memory_used_bytes",
        ),
        ("jvm.cpu.time", "s", &counter, "jvm_cpu_time_seconds_total"),
        (
            "jvm.cpu.recent_utilization",
            "1",
            &gauge,
            "jvm_cpu_recent_utilization_ratio",
        ),
        (
            "orders.total.placed",
            "{order}",
            &counter,
            "orders_placed_total",
        ),
        ("speed", "m/s", &gauge, "speed_meters_per_second"),
        ("sent.bytes", "By", &gauge, "sent_bytes"),
        ("2xx--rate", "1/min", &gauge, "_2xx_rate_per_min"),
    ] {
        let batch = decode_otlp(&format!(r#"{{"name":"{name}","unit":"{unit}",{data}}}"#)).unwrap();
        assert_eq!(
            format_samples(&batch),
            [format!("{expected}{{job=\"shop\"}} 1@0")]
        );
    }
}

#[test]
fn otlp_points_become_classic_series() {
    let request = metrics::decode_request(fuzz::seeds()[1].clone().into(), Encoding::Json).unwrap();
    let expected = [
        r#"a_b_bytes_per_second_total{job="s"} +1@0"#,
        r#"h_sum{job="s"} 1@0"#,
        r#"h_count{job="s"} 2@0"#,
        r#"h_bucket{job="s", le="0.5"} 1@0"#,
        r#"# {trace_id="0123456789abcdef0123456789abcdef"} 0.1@0"#,
        r#"h_bucket{job="s", le="+Inf"} 2@0"#,
        r#"s_sum{job="s"} 0@0"#,
        r#"s_count{job="s"} 0@0"#,
        r#"s{job="s", quantile="0.5"} 1@0"#,
        r#"target_info{a="[1]", job="s"} 1@0"#,
    ];
    // The sender has no instance ID, so it gets one that is derived from its attributes.
    let expected = expected.map(|line| line.replace("job=", "instance=\"b41f37e8\", job="));
    assert_eq!(
        format_samples(&from_otlp(&request, ExportOrigin::Process, &[]).unwrap()),
        expected
    );

    let request =
        metrics::decode_request(fuzz::seeds()[2].clone().into(), Encoding::Protobuf).unwrap();
    assert_eq!(
        format_samples(&from_otlp(&request, ExportOrigin::Process, &[]).unwrap()),
        expected
    );
}

fn convert_resource(attributes: &[(&str, &str)], scopes: &str, promoted: &[&str]) -> Vec<String> {
    let attribute = |(key, value): &(&str, &str)| {
        format!(r#"{{"key":"{key}","value":{{"stringValue":"{value}"}}}}"#)
    };
    let attributes = [&[("service.name", "shop")], attributes].concat();
    let attributes = Vec::from_iter(attributes.iter().map(attribute)).join(",");
    let json = format!(
        r#"{{"resourceMetrics":[{{"resource":{{"attributes":[{attributes}]}},"scopeMetrics":[{scopes}]}}]}}"#
    );

    let request = metrics::decode_request(json.into(), Encoding::Json).unwrap();
    let promoted = Vec::from_iter(promoted.iter().map(ToString::to_string));
    format_samples(&from_otlp(&request, ExportOrigin::Process, &promoted).unwrap())
}

fn counter_scope(scope: &str, start_ns: u64) -> String {
    let point = format!(r#"{{"startTimeUnixNano":"{start_ns}","asInt":"1"}}"#);
    format!(
        r#"{{"scope":{{"name":"{scope}"}},"metrics":[{{"name":"n","sum":{{"dataPoints":[{point}]}}}}]}}"#
    )
}

#[test]
fn senders_without_an_instance_id_get_distinct_and_stable_series() {
    let series = |attributes: &[(&str, &str)], start_ns| {
        convert_resource(attributes, &counter_scope("a", start_ns), &[]).remove(0)
    };

    // Without an attribute of the process, the start time tells the senders apart.
    let sdk = [("telemetry.sdk.name", "io.micrometer")];
    assert_eq!(series(&sdk, 1), series(&sdk, 1));
    assert_ne!(series(&sdk, 1), series(&sdk, 2));
    assert_eq!(series(&sdk, 0), r#"n{job="shop"} 1@0"#);

    let process = [("host.name", "web-1"), ("process.pid", "7")];
    assert_eq!(series(&process, 1), series(&process, 2));
    assert!(series(&process, 1).starts_with(r#"n{instance="web-1/"#));
    assert_ne!(series(&[("shard", "1")], 0), series(&[("shard", "2")], 0));
}

#[test]
fn only_an_sdk_is_known_to_send_whole_exports() {
    for (user_agent, origin) in [
        (
            "Micrometer-OTLP-Exporter-Java/1.15.0",
            ExportOrigin::Process,
        ),
        ("Java/17.0.2", ExportOrigin::Process),
        ("OTel-OTLP-Exporter-Python/1.27.0", ExportOrigin::Process),
        (
            "OpenTelemetry Collector Contrib/0.158.0 (linux/amd64)",
            ExportOrigin::Relay,
        ),
        ("", ExportOrigin::Relay),
    ] {
        assert_eq!(ExportOrigin::from_user_agent(user_agent.as_bytes()), origin);
    }
}

#[test]
fn a_native_histogram_keeps_its_count_sum_and_buckets() {
    let field = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
    let name = field(
        0x0a,
        &[field(0x0a, b"__name__"), field(0x12, b"h_seconds")].concat(),
    );
    let decode = |schema_and_bounds: &[u8]| {
        let histogram = [
            // The count is 6, the time 9, and the sum 2.
            &[0x08, 6, 0x78, 9, 0x19][..],
            &2.0_f64.to_le_bytes(),
            // Buckets 0 and 1 have 1 and 3 values, and after a gap, bucket 3 has 2.
            &field(0x5a, &[0x10, 2]),
            &field(0x5a, &[0x08, 2, 0x10, 1]),
            &field(0x62, &[2, 4, 1]),
            schema_and_bounds,
        ];
        let series = [name.clone(), field(0x22, &histogram.concat())].concat();
        format_samples(&remote_write::decode_v1(&field(0x0a, &series)).unwrap())
    };

    let exponential = decode(&[]);
    assert_eq!(
        exponential[..2],
        ["h_seconds_sum{} 2@9", "h_seconds_count{} 6@9"]
    );
    for (bound, count) in [
        ("0.5", 0),
        ("1.0", 1),
        ("2.0", 4),
        ("4.0", 4),
        ("8.0", 6),
        ("+Inf", 6),
    ] {
        let line = format!("h_seconds_bucket{{le=\"{bound}\"}} {count}@9");
        assert!(exponential.contains(&line), "{line}: {exponential:?}");
    }

    // Each bound is spelled as Prometheus 3 spells it in the classic form of the histogram.
    for [first, second, third] in [
        ["0.1", "5.0", "7.0"],
        ["2.5e-05", "0.0001", "999999.0"],
        ["1e+06", "1.048576e+06", "1e+100"],
    ] {
        let bounds = [first, second, third].map(|it| it.parse::<f64>().unwrap().to_le_bytes());
        let custom = decode(&[&[0x20, 105, 0x82, 1, 24], bounds.as_flattened()].concat());
        let expected = [(first, 1), (second, 4), (third, 4), ("+Inf", 6)];
        assert_eq!(
            custom[2..],
            expected.map(|(bound, count)| format!("h_seconds_bucket{{le=\"{bound}\"}} {count}@9"))
        );
    }
}

#[test]
fn scopes_promoted_attributes_and_chinese_names_become_distinct_labels() {
    let attributes = [("service.instance.id", "i"), ("地区", "北"), ("类型", "店")];
    let scopes = [counter_scope("a", 1), counter_scope("b", 1)].join(",");
    assert_eq!(
        convert_resource(&attributes, &scopes, &["service.name", "地区"]),
        [
            r#"n{instance="i", job="shop", otel_scope_name="a", service_name="shop", 地区="北"} 1@0"#,
            r#"n{instance="i", job="shop", otel_scope_name="b", service_name="shop", 地区="北"} 1@0"#,
            r#"target_info{instance="i", job="shop", service_name="shop", 地区="北", 类型="店"} 1@0"#,
        ]
    );
}

#[test]
fn exponential_histograms_of_any_scale_get_the_same_bounds() {
    // Both points have a zero, three values just below 1.4, and four just below 4.
    for (scale, offset, counts) in [(1, 0, "3,0,0,4"), (2, 1, "3,0,0,0,0,0,4")] {
        let point = format!(
            r#"{{"count":"8","sum":20,"zeroCount":"1","scale":{scale},"positive":{{"offset":{offset},"bucketCounts":[{counts}]}}}}"#
        );
        let metric = format!(
            r#"{{"name":"e","unit":"s","exponentialHistogram":{{"dataPoints":[{point}]}}}}"#
        );
        let samples = format_samples(&decode_otlp(&metric).unwrap());

        assert_eq!(samples[0], r#"e_seconds_sum{job="shop"} 20@0"#);
        assert_eq!(samples[1], r#"e_seconds_count{job="shop"} 8@0"#);
        assert_eq!(samples.len(), 53);
        for (bound, count) in [
            ("0", 1),
            ("1", 1),
            ("1.414", 4),
            ("2.828", 4),
            ("4", 8),
            ("+Inf", 8),
        ] {
            let expected = format!(r#"e_seconds_bucket{{job="shop", le="{bound}"}} {count}@0"#);
            assert!(samples.contains(&expected), "{expected} at scale {scale}");
        }
    }
}

#[test]
fn a_rejected_batch_is_split_by_series_and_then_by_samples() {
    let split = |batch: &Batch| remote_write::split_rejected(batch);
    let batch = decode_scrape("a 1 10\nlate 1 1\na 2 11", false).unwrap();

    let halves = split(&batch);
    assert_eq!(format_samples(&halves[0]), [r#"late{job="shop"} 1@1"#]);
    assert!(split(&halves[0]).is_empty());
    assert_eq!(
        Vec::from_iter(split(&halves[1]).iter().map(format_samples)),
        [[r#"a{job="shop"} 1@10"#], [r#"a{job="shop"} 2@11"#]]
    );
}

#[test]
fn a_small_request_cannot_expand_without_bound() {
    let numbers = Vec::from_iter((0..10_000).map(|number| number.to_string())).join(",");
    let attribute = format!(
        r#"{{"key":"k","value":{{"stringValue":"{}"}}}}"#,
        "v".repeat(10_000)
    );
    let point = format!(
        r#"{{"attributes":[{attribute}],"bucketCounts":[{numbers}],"explicitBounds":[{numbers}]}}"#
    );

    let result = decode_otlp(&format!(
        r#"{{"name":"h","histogram":{{"dataPoints":[{point}]}}}}"#
    ));
    assert_eq!(result.err(), Some(Error::TooLarge));
}

#[test]
fn both_versions_of_remote_write_are_read() {
    let v1_batch = remote_write::decode_v1(&fuzz::seeds()[3]).unwrap();
    assert_eq!(
        format_samples(&v1_batch),
        [
            r#"a_total{job="x\n"} 1@2000"#,
            r#"# {trace_id="1"} 3@4000"#,
            "b.c{} NaN@1"
        ]
    );

    let mut v2_batch = remote_write::decode_v2(&fuzz::seeds()[4]).unwrap();
    assert_eq!(format_samples(&v2_batch), ["a{} 0@5"]);
    assert_eq!(v2_batch.take_metadata()[0].kind, "counter");

    let unknown_symbol = b"\x2a\x04\x0a\x02\x01\x02";
    assert_eq!(
        remote_write::decode_v2(unknown_symbol).err(),
        Some(Error::Protobuf)
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, rng_seed: RngSeed::Fixed(44), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn mutated_requests_are_decoded_or_rejected(seed in 0..5_usize, edits in prop::collection::vec(any::<(usize, u8)>(), 0..4)) {
        let mut input = fuzz::seeds().swap_remove(seed);
        for (position, byte) in edits {
            let position = position % input.len();
            input[position] = byte;
        }
        fuzz::fuzz_decoders(&input);
    }
}
