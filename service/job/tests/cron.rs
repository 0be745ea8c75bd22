//! Compares 409 expressions with the results of Quartz 2.5.2.
//!
//! Each line is `ZONE AFTER EXPRESSION FIRES RIGHT`, separated by tabs. `FIRES` is Quartz's result
//! and `RIGHT` is the correct one. `=` means that Quartz is correct, and `any` marks an invalid
//! expression that Quartz accepts by accident, as Diwan does. Morocco's time zone rules have changed since the
//! results were recorded.

use diwan_service_job::Cron;
use jiff::Timestamp;
use jiff::tz::TimeZone;

fn format_fire_times(zone: &str, after: &str, expression: &str, count: usize) -> String {
    let Ok(cron) = expression.parse::<Cron>() else {
        return "refused".into();
    };

    let zone = TimeZone::get(zone).unwrap();
    let mut after: Timestamp = after.parse().unwrap();
    let mut fire_times = Vec::new();

    while fire_times.len() < count {
        // Quartz looks a hundred years ahead.
        let next = cron.next(after, &zone);
        let Some(next) = next.filter(|next| zone.to_datetime(*next).year() <= 2126) else {
            fire_times.push(
                if fire_times.is_empty() {
                    "never"
                } else {
                    "end"
                }
                .to_owned(),
            );
            break;
        };
        fire_times.push(next.to_string());
        after = next;
    }
    fire_times.join(" ")
}

#[test]
fn fire_times_match_quartz_except_for_its_known_bugs() {
    let data = [
        include_str!("cron/quartz.tsv"),
        include_str!("cron/dst.tsv"),
    ];

    let mut mismatches = Vec::new();
    let mut compared = 0;
    for line in data.iter().flat_map(|data| data.lines()) {
        let [zone, after, expression, quartz, expected] = line.split('\t').collect::<Vec<_>>()[..]
        else {
            panic!("{line}");
        };

        let expected = match expected {
            "=" | "any" => quartz,
            expected => expected,
        };

        compared += 1;
        let actual = format_fire_times(zone, after, expression, 8);
        if actual != expected {
            mismatches.push(format!(
                "{zone} {after} {expression}\n  {actual}\n  {expected}"
            ));
        }
    }

    assert!(compared > 350, "{compared}");
    assert!(
        mismatches.is_empty(),
        "{}\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
}
