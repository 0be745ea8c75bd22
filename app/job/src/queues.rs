//! Executes the runs of each job one at a time, and applies the block strategies.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::handler::Outcome;
use crate::logs::Logs;
use crate::run::Trigger;
use crate::{Cancelled, Handler, Run};

/// The time that a cancelled async handler has for its cleanup.
pub(crate) const CANCEL_GRACE: Duration = Duration::from_secs(5);
const QUEUED_MAX: usize = 1_000;
/// XXL-JOB stores at most 15,000 characters of a message.
const MESSAGE_BYTES_MAX: usize = 15_000;

/// The result of a run, in the form of the scheduler's callback.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    log_id: u64,
    log_date_tim: u64,
    handle_code: u16,
    handle_msg: String,
}

/// The reason why a run was not accepted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    /// Diwan recognises a run that it has sent twice by XXL-JOB's wording.
    #[error("repeat trigger job, logId:{0}")]
    Repeated(u64),
    #[error("job handler [{0}] not found.")]
    NoHandler(String),
    #[error("this executor does not run scripts")]
    Script,
    #[error("block strategy effect: the job is still running")]
    Busy,
    #[error("the job already has {QUEUED_MAX} queued runs")]
    Full,
    #[error("the executor is shutting down")]
    ShuttingDown,
}

#[derive(Default)]
struct QueueState {
    /// The unfinished runs of each job. The first one is executing.
    jobs: HashMap<i32, VecDeque<(Run, Handler)>>,
    is_closed: bool,
}

pub(crate) struct Queues {
    handlers: HashMap<String, Handler>,
    state: Mutex<QueueState>,
    pub(crate) logs: Logs,
    reports: mpsc::Sender<Report>,
}

impl Queues {
    pub(crate) fn new(
        handlers: HashMap<String, Handler>,
        reports: mpsc::Sender<Report>,
    ) -> Arc<Self> {
        Arc::new(Self {
            handlers,
            state: Mutex::default(),
            logs: Logs::default(),
            reports,
        })
    }

    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock()
    }

    pub(crate) fn is_busy(&self, job: i32) -> bool {
        self.lock().jobs.contains_key(&job)
    }

    /// Rejects all further runs. Returns whether no run is left.
    pub(crate) fn close(&self) -> bool {
        let mut state = self.lock();
        state.is_closed = true;
        state.jobs.is_empty()
    }

    /// Cancels the runs of one job, or of all jobs.
    pub(crate) fn cancel(&self, job: Option<i32>, reason: Cancelled) {
        let state = self.lock();
        let jobs = state
            .jobs
            .iter()
            .filter(|(id, _)| job.is_none_or(|job| job == **id));
        jobs.flat_map(|(_, runs)| runs)
            .for_each(|(run, _)| run.cancel(reason));
    }

    pub(crate) fn accept(self: &Arc<Self>, trigger: Trigger) -> Result<(), Rejection> {
        if trigger
            .glue_type
            .as_ref()
            .is_some_and(|kind| kind != "BEAN")
        {
            return Err(Rejection::Script);
        }

        let name = trigger.executor_handler.as_deref().unwrap_or_default();
        let handler = self
            .handlers
            .get(name)
            .ok_or_else(|| Rejection::NoHandler(name.to_owned()))?;

        let job = trigger.job_id;
        let mut state = self.lock();
        if self.logs.contains(trigger.log_id) {
            return Err(Rejection::Repeated(trigger.log_id));
        }
        if state.is_closed {
            return Err(Rejection::ShuttingDown);
        }

        let runs = state.jobs.entry(job).or_default();
        match trigger.executor_block_strategy.as_deref() {
            _ if runs.is_empty() => drop(tokio::spawn(self.clone().run_queued(job))),
            _ if runs.len() > QUEUED_MAX => return Err(Rejection::Full),
            Some("DISCARD_LATER") => return Err(Rejection::Busy),
            Some("COVER_EARLY") => runs
                .iter()
                .for_each(|(run, _)| run.cancel(Cancelled::Replaced)),
            _ => {}
        }

        self.logs.create(trigger.log_id);
        runs.push_back((Run::new(trigger, self.logs.clone()), handler.clone()));
        Ok(())
    }

    async fn run_queued(self: Arc<Self>, job: i32) {
        let mut next = self
            .lock()
            .jobs
            .get(&job)
            .and_then(|runs| runs.front().cloned());
        while let Some((run, handler)) = next {
            let outcome = execute_run(&run, &handler).await;
            let report = build_report(&run, outcome);
            self.logs.finish(run.id());
            // The channel is full if no scheduler has responded for a long time. The job then waits.
            let _ = self.reports.send(report).await;

            let mut state = self.lock();
            next = state.jobs.get_mut(&job).and_then(|runs| {
                runs.pop_front();
                runs.front().cloned()
            });
            if next.is_none() {
                state.jobs.remove(&job);
            }
        }
    }
}

async fn execute_run(run: &Run, handler: &Handler) -> Outcome {
    run.check().map_err(|reason| reason.to_string())?;
    run.log(format_args!("Run {} started.", run.id()));

    let function = handler.function.clone();
    let handler_run = run.clone();
    // The handler has its own task, so that a panic fails only this run.
    let mut task = tokio::spawn(async move { function(handler_run).await });

    let seconds = u64::try_from(run.trigger.executor_timeout).unwrap_or_default();
    let abandoned = async {
        tokio::select! {
            () = sleep(Duration::from_secs(seconds)), if seconds > 0 => run.cancel(Cancelled::TimedOut),
            _ = run.cancelled() => {}
        }
        sleep(CANCEL_GRACE).await;
        run.cancelled().await
    };

    let finished = tokio::select! {
        finished = &mut task => finished,
        // A thread cannot be stopped, and the job's next run must not overlap with it.
        reason = abandoned => if handler.is_async {
            task.abort();
            Ok(task.await.unwrap_or_else(|_| Err(reason.to_string())))
        } else {
            task.await
        },
    };
    finished.unwrap_or_else(|panic| Err(panic.to_string()))
}

/// A handler that returns `Ok` has succeeded, even if it was cancelled. Otherwise finished work
/// would be retried.
fn build_report(run: &Run, outcome: Outcome) -> Report {
    let (handle_code, mut handle_msg) = match (outcome, run.check()) {
        (Ok(message), _) => (200, message),
        (Err(message), Err(Cancelled::TimedOut)) => (502, message),
        (Err(message), _) => (500, message),
    };
    handle_msg.truncate(handle_msg.floor_char_boundary(MESSAGE_BYTES_MAX));

    match handle_code {
        200 => run.log("The run has succeeded."),
        _ => run.log(format_args!("The run has failed: {handle_msg}")),
    }

    Report {
        log_id: run.id(),
        log_date_tim: run.due_ms(),
        handle_code,
        handle_msg,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns queues with a handler that sleeps for as many seconds as its parameter specifies.
    fn start_queues() -> (Arc<Queues>, mpsc::Receiver<Report>) {
        let handler = Handler::new("sleep", async |run: Run| {
            sleep(Duration::from_secs(run.params().parse().expect("a number"))).await;
            "done"
        });
        let (reports, received) = mpsc::channel(10);
        (
            Queues::new([("sleep".to_owned(), handler)].into(), reports),
            received,
        )
    }

    fn trigger(run: u64, params: &str, block: &str) -> Trigger {
        Trigger {
            log_id: run,
            executor_handler: Some("sleep".into()),
            executor_params: Some(params.into()),
            executor_block_strategy: Some(block.into()),
            ..Trigger::default()
        }
    }

    async fn next_report(reports: &mut mpsc::Receiver<Report>) -> (u64, u16, String) {
        let report = reports.recv().await.unwrap();
        (report.log_id, report.handle_code, report.handle_msg)
    }

    #[tokio::test(start_paused = true)]
    async fn block_strategies_queue_reject_or_replace() {
        let (queues, mut reports) = start_queues();
        queues.accept(trigger(1, "60", "SERIAL_EXECUTION")).unwrap();
        queues.accept(trigger(2, "60", "SERIAL_EXECUTION")).unwrap();

        assert_eq!(
            queues.accept(trigger(3, "1", "DISCARD_LATER")),
            Err(Rejection::Busy)
        );

        assert_eq!(next_report(&mut reports).await, (1, 200, "done".into()));
        queues.accept(trigger(4, "1", "COVER_EARLY")).unwrap();
        assert_eq!(
            next_report(&mut reports).await,
            (2, 500, Cancelled::Replaced.to_string())
        );
        assert_eq!(next_report(&mut reports).await, (4, 200, "done".into()));

        assert_eq!(
            queues.accept(trigger(1, "1", "")),
            Err(Rejection::Repeated(1))
        );
        assert!(!queues.is_busy(0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_or_a_panic_fails_only_its_run() {
        let (queues, mut reports) = start_queues();
        let slow = Trigger {
            executor_timeout: 2,
            ..trigger(1, "60", "")
        };
        for run_trigger in [slow, trigger(2, "x", ""), trigger(3, "1", "")] {
            queues.accept(run_trigger).unwrap();
        }

        assert_eq!(
            next_report(&mut reports).await,
            (1, 502, Cancelled::TimedOut.to_string())
        );
        let (_, code, message) = next_report(&mut reports).await;
        assert!(code == 500 && message.contains("a number"), "{message}");
        assert_eq!(next_report(&mut reports).await.1, 200);
    }
}
