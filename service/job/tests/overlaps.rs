//! Tests that shards and edits do not disturb the runs that an executor already has.

use diwan_service_job::state::{Block, Command, Misfire, Outcome, Overlap, Route, Script, Spec};

use crate::harness::SchedulerHarness;

fn script_spec(source: &str, timeout_ms: u64) -> Spec {
    let script = Some(Script {
        kind: "GLUE_SHELL".into(),
        source: source.into(),
    });
    Spec {
        app: "bank".into(),
        script,
        timeout_ms,
        ..Spec::default()
    }
}

fn overlap_of_run(harness: &SchedulerHarness, run: u64) -> Option<Overlap> {
    let run = harness.state.run(run).unwrap();
    harness
        .state
        .find_overlap(run, run.executor.as_ref().unwrap())
}

#[test]
fn only_a_changed_script_updates_its_timestamp_and_overlaps() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.register("http://a/");
    let mut run_with = |spec| {
        harness.now_ms += 1_000;
        harness.put_poll_job(spec);
        let run = harness.trigger("poll");
        (
            harness.state.pending_dispatch(run).unwrap().changed_ms,
            overlap_of_run(&harness, run),
        )
    };

    let (first_ms, _) = run_with(script_spec("date", 0));
    assert_eq!(run_with(script_spec("date", 5_000)), (first_ms, None));
    assert_eq!(run_with(script_spec("date", 9_000)), (first_ms, None));
    assert_eq!(
        run_with(script_spec("true", 9_000)),
        (first_ms + 3_000, Some(Overlap::OtherCode))
    );
}

#[test]
fn undelivered_shard_is_retried_elsewhere_and_reports_the_overlap() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.register("http://a/");
    harness.register("http://b/");
    let route = Route::ShardingBroadcast;
    let block = Block::CoverEarly;
    harness.put_poll_job(Spec {
        app: "bank".into(),
        route,
        block,
        retries: 1,
        ..Spec::default()
    });

    let first = harness.trigger("poll");
    assert_eq!(overlap_of_run(&harness, first), None);

    let outcome = Outcome::new(500, "connection refused".into());
    harness
        .apply(Command::Refused {
            run: first + 1,
            executor: None,
            outcome,
        })
        .unwrap();

    let retry = harness.state.run(first + 2).unwrap();
    assert_eq!(
        (retry.shard, retry.executor.as_deref()),
        (1, Some("http://a/"))
    );
    assert_eq!(
        [first, first + 2].map(|run| overlap_of_run(&harness, run)),
        [Some(Overlap::OtherShard); 2]
    );

    harness.report_success(first);
    assert_eq!(overlap_of_run(&harness, first + 2), None);
}
