//! Runs of jobs as spans, told by the node that sends them: from when a run was due until it had a result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use diwan::trace::{ERROR_MESSAGE, Ended, Kind, ResultCode, SpanContext, Tracer};
use diwan_call::{Outcome, Record};
use diwan_scheduler::api::traceparent;
use diwan_scheduler::state::{Effect, Run, RunState, Scheduler};
use diwan_service_host::{Options, Signal};
use tokio::sync::mpsc;

/// How often it is looked which runs have ended.
const LOOK_EVERY: Duration = Duration::from_millis(500);
const MS: u64 = 1_000_000;

/// Runs that this node sends, or one that led before it.
#[derive(Default)]
struct OpenRuns(BTreeMap<u64, Arc<Run>>);

/// Learns of runs from what the log tells the scheduler.
pub(crate) fn traced(options: Options<Scheduler>) -> Options<Scheduler> {
    let Options {
        state,
        mut signals,
        propose,
        barrier,
    } = options;
    let (pass_on, passed) = mpsc::unbounded_channel();
    let known = state.clone();
    tokio::spawn(async move {
        let mut sent = OpenRuns::default();
        let mut timer = tokio::time::interval(LOOK_EVERY);
        loop {
            tokio::select! {
                signal = signals.recv() => {
                    let Some(signal) = signal else { return };
                    if Tracer::global().is_on() {
                        sent.hear(&signal, || open(&known.lock()));
                    }
                    if pass_on.send(signal).is_err() {
                        return;
                    }
                }
                _ = timer.tick() => {
                    for run in sent.ended(&known.lock()) {
                        Tracer::global().ended(span(&run));
                    }
                }
            }
        }
    });
    Options {
        state,
        signals: passed,
        propose,
        barrier,
    }
}

fn open(state: &Scheduler) -> Vec<Arc<Run>> {
    let open = state.runs(0).filter(|run| run.state.is_open());
    open.cloned().collect()
}

impl OpenRuns {
    fn hear(&mut self, signal: &Signal<Scheduler>, open: impl FnOnce() -> Vec<Arc<Run>>) {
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

    /// Takes those that have a result.
    fn ended(&mut self, state: &Scheduler) -> Vec<Arc<Run>> {
        let mut ended = Vec::new();
        self.0.retain(|id, _| match state.run(*id) {
            Some(run) if run.state.is_open() => true,
            Some(run) => {
                ended.push(run.clone());
                false
            }
            // It was taken back, or has gone to the archive since.
            None => false,
        });
        ended
    }
}

/// The place that its executor is told.
fn place(run: &Run) -> SpanContext {
    let parent = traceparent(run.job as u64, run.id);
    let header = |name: &str| (name == "traceparent").then_some(&*parent);
    SpanContext::from_http(header).unwrap_or_default()
}

fn span(run: &Run) -> Ended {
    let context = place(run);
    context.set("job.run", run.id as i64);
    context.set("job.attempt", run.attempt);
    if run.shards > 1 {
        context.set("job.shard", run.shard);
    }
    if let Some(executor) = &run.executor {
        context.set("job.executor", executor.clone());
    }
    let outcome = run.outcome.as_ref();
    if let Some(outcome) = outcome {
        context.set("result.code", outcome.code);
    }
    let has_failed = !matches!(run.state, RunState::Succeeded | RunState::Skipped);
    if let Some(outcome) = outcome.filter(|one| has_failed && !one.message.is_empty()) {
        context.set(ERROR_MESSAGE, outcome.message.clone());
    }
    let name: Arc<str> = run.name.as_str().into();
    let began_ns = run.send_at_ms.max(run.due_ms) * MS;
    Ended {
        context: Arc::new(context),
        kind: Kind::Internal,
        service: name.clone(),
        method: name,
        record: Record {
            began_ns,
            ended_ns: run.ended_ms.map_or(began_ns, |ms| began_ns.max(ms * MS)),
            outcome: match has_failed {
                true => Outcome::Failed,
                false => Outcome::Done,
            },
        },
        result: match has_failed {
            true => ResultCode::Exception,
            false => ResultCode::Success,
        },
        remote: None,
    }
}
