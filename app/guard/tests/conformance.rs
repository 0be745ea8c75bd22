//! Verifies that every recorded decision of Java Sentinel 1.8.9 is reproduced (see
//! timelines/README.md).

use diwan_app_guard::Timeline;

const RECORDED: [&str; 2] = [
    include_str!("timelines/named.jsonl"),
    include_str!("timelines/random.jsonl"),
];

fn assert_recorded_decisions(play: impl Fn(&Timeline) -> Vec<String>) {
    let lines = RECORDED.iter().flat_map(|file| file.lines());
    let mut mismatches = Vec::new();
    let mut count = 0;

    for line in lines {
        let timeline = Timeline::parse(line).unwrap();
        let expected = timeline.expect.clone().unwrap();
        count += 1;
        for decided in play(&timeline) {
            if decided != expected {
                mismatches.push(format!(
                    "{}\n  expected {expected}\n  decided  {decided}",
                    timeline.name
                ));
            }
        }
    }

    assert_eq!(count, 114);
    assert!(
        mismatches.is_empty(),
        "{} differ:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
}

#[test]
fn decisions_match_sentinel() {
    assert_recorded_decisions(|timeline| vec![timeline.play().unwrap()]);
}

#[test]
fn forked_guard_makes_the_same_decisions() {
    let cuts = [100, 1_503, 5_000];
    assert_recorded_decisions(|timeline| cuts.map(|cut| timeline.play_cut(cut).unwrap()).to_vec());
}

#[test]
fn out_of_range_times_are_rejected() {
    for line in [
        r#"{"name": "epoch", "epoch_ms": 17000040040000000, "script": []}"#,
        r#"{"name": "every", "script": [{"at": 0, "times": 3, "every": 9000000000000, "resource": "r"}]}"#,
        r#"{"name": "rt", "script": [{"at": 0, "resource": "r", "rt": 18446744073709551615}]}"#,
    ] {
        let error = Timeline::parse(line).unwrap().play().unwrap_err();
        assert!(
            error.to_string().contains("after the Unix epoch"),
            "{line}: {error}"
        );
    }
}
