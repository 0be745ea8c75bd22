//! Compares 409 expressions with the results of Quartz 2.5.2.
//!
//! Each line is `ZONE AFTER EXPRESSION FIRES RIGHT`, separated by tabs. `FIRES` is Quartz's result
//! and `RIGHT` is the correct one. `=` means that Quartz is correct, and `any` marks an invalid
//! expression that Quartz accepts by accident, as Diwan does. Morocco's time zone rules have changed since the
//! results were recorded.

use diwan_scheduler::Cron;
use jiff::Timestamp;
use jiff::tz::TimeZone;

fn fires(zone: &str, after: &str, expression: &str, count: usize) -> String {
    let Ok(cron) = expression.parse::<Cron>() else {
        return "refused".into();
    };
    let zone = TimeZone::get(zone).unwrap();
    let mut after: Timestamp = after.parse().unwrap();
    let mut fires = Vec::new();
    while fires.len() < count {
        // Quartz looks a hundred years ahead.
        let next = cron.next(after, &zone);
        let Some(next) = next.filter(|next| zone.to_datetime(*next).year() <= 2126) else {
            fires.push(if fires.is_empty() { "never" } else { "end" }.to_owned());
            break;
        };
        fires.push(next.to_string());
        after = next;
    }
    fires.join(" ")
}

#[test]
fn expressions_fire_as_quartz_says_or_better() {
    let data = [
        include_str!("cron/quartz.tsv"),
        include_str!("cron/dst.tsv"),
    ];
    let mut wrong = Vec::new();
    let mut compared = 0;
    for line in data.iter().flat_map(|data| data.lines()) {
        let [zone, after, expression, quartz, right] = line.split('\t').collect::<Vec<_>>()[..]
        else {
            panic!("{line}");
        };
        let right = match right {
            "=" | "any" => quartz,
            right => right,
        };
        compared += 1;
        let ours = fires(zone, after, expression, 8);
        if ours != right {
            wrong.push(format!("{zone} {after} {expression}\n  {ours}\n  {right}"));
        }
    }
    assert!(compared > 350, "{compared}");
    assert!(wrong.is_empty(), "{}\n{}", wrong.len(), wrong.join("\n"));
}
