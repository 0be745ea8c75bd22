//! Records job runs as trace spans, from their due time to their result. The leader emits them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use diwan_service_role::{AttributeValue, FinishedSpan, OwnTraces};
use diwan_storage_service_host::{Options, Signal};
use tokio::sync::mpsc;

use crate::api::traceparent;
use crate::state::{Effect, Run, RunState, Scheduler};

/// Interval between checks for finished runs.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Unfinished runs dispatched by this node or by a previous leader.
#[derive(Default)]
struct OpenRuns(BTreeMap<u64, Arc<Run>>);

/// Wraps the host options to observe the log's signals and record a span for each finished run.
pub(crate) fn with_run_tracing(
    options: Options<Scheduler>,
    traces: Arc<dyn OwnTraces>,
) -> Options<Scheduler> {
    let Options {
        state,
        mut signals,
        propose,
        barrier,
    } = options;

    // The task sits between the log and the host. It notes the runs that the signals mention, and
    // checks periodically which of them have finished.
    let (forward, forwarded) = mpsc::unbounded_channel();
    let scheduler = state.clone();
    diwan_core_cold::spawn(async move {
        let mut tracked_runs = OpenRuns::default();
        let mut timer = tokio::time::interval(CHECK_INTERVAL);
        loop {
            tokio::select! {
                signal = signals.recv() => {
                    let Some(signal) = signal else { return };
                    if traces.is_on() {
                        tracked_runs.track_signal(&signal, || open_runs(&scheduler.lock()));
                    }
                    if forward.send(signal).is_err() {
                        return;
                    }
                }
                _ = timer.tick() => {
                    for run in tracked_runs.take_finished(&scheduler.lock()) {
                        traces.record(run_span(&run));
                    }
                }
            }
        }
    });

    Options {
        state,
        signals: forwarded,
        propose,
        barrier,
    }
}

fn open_runs(state: &Scheduler) -> Vec<Arc<Run>> {
    let open = state.runs(0).filter(|run| run.state.is_open());
    open.cloned().collect()
}

impl OpenRuns {
    fn track_signal(&mut self, signal: &Signal<Scheduler>, open: impl FnOnce() -> Vec<Arc<Run>>) {
        let runs = match signal {
            Signal::Leads { .. } => open(),
            Signal::Effects(effects) => {
                let runs = effects.iter().filter_map(|effect| match effect {
                    Effect::Send(trigger) => Some(trigger.run.clone()),
                    _ => None,
                });
                runs.collect()
            }
            Signal::Follows(_) => return self.0.clear(),
            Signal::Events(_) => return,
        };

        self.0.extend(runs.into_iter().map(|run| (run.id, run)));
    }

    /// Removes and returns the runs that have finished.
    fn take_finished(&mut self, state: &Scheduler) -> Vec<Arc<Run>> {
        let mut ended = Vec::new();
        self.0.retain(|id, _| match state.run(*id) {
            Some(run) if run.state.is_open() => true,
            Some(run) => {
                ended.push(run.clone());
                false
            }
            // The run was withdrawn or has already been archived.
            None => false,
        });
        ended
    }
}

fn run_span(run: &Run) -> FinishedSpan {
    let integer = |key, value| (key, AttributeValue::Integer(value));
    let mut attributes = vec![
        integer("job.run", run.id as i64),
        integer("job.attempt", run.attempt.into()),
    ];

    if run.shards > 1 {
        attributes.push(integer("job.shard", run.shard.into()));
    }
    if let Some(executor) = &run.executor {
        attributes.push(("job.executor", AttributeValue::Text(executor.to_string())));
    }
    let outcome = run.outcome.as_ref();
    if let Some(outcome) = outcome {
        attributes.push(integer("result.code", outcome.code.into()));
    }

    let failed = !matches!(run.state, RunState::Succeeded | RunState::Skipped);
    let message = outcome.filter(|outcome| failed && !outcome.message.is_empty());
    let start_ms = run.started_ms();
    FinishedSpan {
        // The executor receives the same header.
        traceparent: traceparent(run.job as u64, run.id),
        name: run.name.as_str().into(),
        start_ms,
        end_ms: run.ended_ms.map_or(start_ms, |ms| ms.max(start_ms)),
        failed,
        error_message: message.map(|outcome| outcome.message.to_string()),
        attributes,
    }
}
