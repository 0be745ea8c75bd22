//! Child jobs and request IDs do not depend on the history of runs that all jobs share.

use diwan_service_job::state::{
    Command, ENDED_KEPT, Misfire, Outcome, REQUESTS_KEPT, Route, RunState, STATES_KEPT, Scheduler,
    Spec,
};
use diwan_storage_service_host::{Service as _, State};

use crate::harness::SchedulerHarness;

fn put_job(harness: &mut SchedulerHarness, name: &str, spec: Spec) {
    let put = Command::Put {
        name: name.into(),
        spec: Box::new(spec),
        paused: None,
    };
    harness.apply(put).unwrap();
}

fn trigger_job(harness: &mut SchedulerHarness, name: &str, request_id: Option<&str>) -> u64 {
    let trigger = Command::Trigger {
        name: name.into(),
        params: None,
        request_id: request_id.map(str::to_owned),
    };
    harness.apply(trigger).unwrap()
}

/// Fills the shared history with runs of another job, then restarts from a snapshot.
fn displace_history(harness: &mut SchedulerHarness) {
    put_job(harness, "other", Spec::default());
    for _ in 0..=ENDED_KEPT {
        let run = trigger_job(harness, "other", None);
        harness.report_success(run);
    }
    let (state, _) = State::new(harness.state.clone(), None);
    let mut snapshot = Vec::new();
    Scheduler::snapshot(&state)(&mut snapshot).unwrap();
    harness.state = Scheduler::restore(&state, &mut &snapshot[..], &mut Vec::new()).unwrap();
}

/// A job with two shards and the child `report`.
fn sharded_harness() -> SchedulerHarness {
    sharded_harness_at_version(Scheduler::version())
}

fn sharded_harness_at_version(version: u32) -> SchedulerHarness {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.version = version;
    for address in ["http://a", "http://b"] {
        let app = String::new();
        let address = address.into();
        harness.apply(Command::Register { app, address }).unwrap();
    }

    put_job(&mut harness, "report", Spec::default());
    harness.put_poll_job(Spec {
        route: Route::ShardingBroadcast,
        children: vec!["report".into()],
        ..Spec::default()
    });
    harness
}

fn child_run_count(harness: &SchedulerHarness) -> u64 {
    harness.state.job("report").unwrap().runs
}

#[test]
fn child_runs_even_if_an_earlier_shard_was_archived() {
    let mut harness = sharded_harness();
    let first = trigger_job(&mut harness, "poll", None);
    harness.report_success(first);
    displace_history(&mut harness);
    assert!(harness.state.run(first).is_none());
    assert_eq!(child_run_count(&harness), 0);
    harness.report_success(first + 1);
    assert_eq!(child_run_count(&harness), 1);
}

#[test]
fn a_child_runs_if_its_parent_started_before_the_log_was_upgraded() {
    for succeeds_before in [false, true] {
        let mut harness = sharded_harness_at_version(1);
        let first = trigger_job(&mut harness, "poll", None);

        if !succeeds_before {
            harness.version = Scheduler::version();
        }
        harness.report_success(first);
        harness.version = Scheduler::version();
        displace_history(&mut harness);
        assert_eq!(child_run_count(&harness), 0);

        harness.report_success(first + 1);
        assert_eq!(child_run_count(&harness), 1);
    }
}

#[test]
fn two_triggers_in_one_millisecond_each_start_a_child_run() {
    let mut harness = sharded_harness();
    let [first, second] = [(); 2].map(|()| trigger_job(&mut harness, "poll", None));
    for (run, children) in [(first, 0), (second + 1, 0), (second, 1), (first + 1, 2)] {
        harness.report_success(run);
        assert_eq!(child_run_count(&harness), children);
    }
}

#[test]
#[ignore = "slow test of a size limit"]
fn only_a_jobs_own_triggers_displace_its_request_ids() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.put_poll_job(Spec::default());
    let first = trigger_job(&mut harness, "poll", Some("monday"));
    harness.report_success(first);
    displace_history(&mut harness);
    assert_eq!(trigger_job(&mut harness, "poll", Some("monday")), first);
    for number in 0..REQUESTS_KEPT {
        let run = trigger_job(&mut harness, "poll", Some(&number.to_string()));
        harness.report_success(run);
        // Each trigger searches the job's runs, which is slow in an unoptimised build.
        if number % 2_500 == 2_499 {
            displace_history(&mut harness);
        }
    }
    assert_ne!(trigger_job(&mut harness, "poll", Some("monday")), first);
}

#[test]
fn the_results_of_a_job_outlive_the_shared_history() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.put_poll_job(Spec::default());
    for _ in 0..STATES_KEPT {
        let run = trigger_job(&mut harness, "poll", None);
        harness.report_success(run);
    }

    let run = trigger_job(&mut harness, "poll", None);
    let outcome = Outcome {
        code: 500,
        message: String::new(),
    };
    harness.apply(Command::Result { run, outcome }).unwrap();

    displace_history(&mut harness);
    let job = harness.state.job("poll").unwrap().id;
    let past = harness.state.archived_summaries().summary(job);
    assert_eq!(
        past.last_result().map(|last| (last.run, last.state)),
        Some((run, RunState::Failed))
    );

    let mut expected = [RunState::Succeeded; STATES_KEPT];
    expected[0] = RunState::Failed;
    assert_eq!(Vec::from_iter(past.states()), expected);

    harness.apply(Command::Remove("poll".into())).unwrap();
    assert_eq!(
        harness
            .state
            .archived_summaries()
            .summary(job)
            .last_result(),
        None
    );
}

#[test]
fn killing_a_run_also_kills_the_others_at_its_executor() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.put_poll_job(Spec::default());
    let runs = [Some("http://a"), Some("http://a"), Some("http://b"), None].map(|executor| {
        let run = trigger_job(&mut harness, "poll", None);
        if let Some(executor) = executor.map(str::to_owned) {
            harness.apply(Command::Sent { run, executor }).unwrap();
        }
        run
    });

    assert_eq!(harness.apply(Command::KillRun(runs[1])), Ok(2));
    let states = runs.map(|run| harness.state.run(run).unwrap().state);
    assert_eq!(
        states,
        [
            RunState::Killed,
            RunState::Killed,
            RunState::Running,
            RunState::Decided
        ]
    );

    assert!(harness.apply(Command::KillRun(runs[1])).is_err());
}
