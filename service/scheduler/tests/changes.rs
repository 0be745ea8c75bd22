//! Tests for jobs that are changed just before they are due.

use diwan_scheduler::Schedule;
use diwan_scheduler::state::{Command, Misfire, RunState, Script, Spec, Why};

use crate::world::{BEGINNING_MS, World};

fn cron(expression: &str) -> Spec {
    let schedule = Schedule {
        cron: Some(expression.into()),
        ..Schedule::default()
    };
    Spec {
        schedule,
        misfire: Misfire::FireAll,
        ..Spec::default()
    }
}

#[test]
fn a_change_takes_back_what_is_not_due_yet() {
    let mut world = World::new(Misfire::FireAll);
    world.sleep(9_900);
    assert_eq!(world.dues(), [1], "it is decided ahead");
    world.put(Misfire::FireAll, 50_000);
    assert!(world.dues().is_empty());
    world.sleep(50_000);
    assert_eq!(world.dues(), [5]);

    world.apply(Command::Pause("poll".into())).unwrap();
    world.sleep(100_000);
    world.apply(Command::Resume("poll".into())).unwrap();
    world.plan();
    world.sleep(50_000);
    assert_eq!(world.dues(), [5, 20], "a pause misses nothing");
    world.sleep(49_900);
    assert_eq!(world.dues(), [5, 20, 25]);
    world.apply(Command::Remove("poll".into())).unwrap();
    assert_eq!(world.dues(), [5, 20]);
}

#[test]
fn a_due_time_that_comes_back_is_the_same_run() {
    let mut world = World::new(Misfire::FireAll);
    world.set(cron("0/10 * * * * ?"));
    world.sleep(9_900);
    let first = world.runs()[0].id;
    world.set(cron("0/5 * * * * ?"));
    assert_eq!(world.runs()[0].id, first);
    world.sleep(100);
    assert_eq!(world.dues(), [1]);

    // A run that was sent just before the change is kept and is not decided again.
    world.sleep(4_900);
    let next = world.runs()[1].id;
    world.apply(Command::Pause("poll".into())).unwrap();
    assert_eq!(world.runs().len(), 1);
    let executor = "http://10.0.0.1:9999".into();
    world
        .apply(Command::Sent {
            run: next,
            executor,
        })
        .unwrap();
    assert_eq!(world.runs()[1].state, RunState::Running);
    world.apply(Command::Resume("poll".into())).unwrap();
    world.plan();
    world.sleep(100);
    let dues: Vec<u64> = world
        .runs()
        .iter()
        .map(|run| run.due_ms - BEGINNING_MS)
        .collect();
    assert_eq!(dues, [10_000, 15_000]);
}

#[test]
fn it_can_be_asked_why_a_job_ran_or_not() {
    let mut world = World::new(Misfire::DoNothing);
    world.sleep(10_000);
    world.apply(Command::Pause("poll".into())).unwrap();
    world.sleep(20_000);
    world.apply(Command::Resume("poll".into())).unwrap();
    world.plan();
    world.sleep(3_600_000);
    let why = |ms: u64| world.state.why("poll", BEGINNING_MS + ms).unwrap();
    assert!(matches!(why(10_000), Why::Runs(runs) if runs.len() == 1));
    assert!(matches!(why(20_000), Why::Gap(gap) if format!("{gap:?}").contains("Paused")));
    assert!(matches!(why(50_000), Why::Gap(gap) if format!("{gap:?}").contains("Missed")));
    assert_eq!(why(9_000_000), Why::NotYet);
    let since_ms = BEGINNING_MS + 30_000;
    assert_eq!(why(5_000), Why::TooEarly { since_ms });
}

#[test]
fn a_job_keeps_its_last_ten_scripts() {
    let mut world = World::new(Misfire::DoNothing);
    let script = |number: u32| Spec {
        script: Some(Script {
            kind: "GLUE_SHELL".into(),
            source: format!("echo {number}"),
        }),
        ..Spec::default()
    };
    for number in 1..=12 {
        world.now_ms += 1_000;
        world.set(script(number));
        world.set(Spec {
            params: "x".into(),
            ..script(number)
        });
    }
    let scripts = world.job().scripts().into_iter();
    let known = scripts.map(|one| (one.changed_ms - BEGINNING_MS, one.script.source.clone()));
    let expected: Vec<_> = (3..=12)
        .map(|number| (number * 1_000, format!("echo {number}")))
        .collect();
    assert_eq!(known.collect::<Vec<_>>(), expected);
}
