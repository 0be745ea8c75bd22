//! The replicated state machine of jobs, runs and executors.

mod agenda;
mod alarm;
mod app_tokens;
mod catch_up;
mod clock;
mod command;
mod decide;
mod define;
mod deletion;
mod due_times;
mod exclusions;
mod executors;
mod firings;
mod groups;
mod hidden_runs;
mod history;
mod import;
mod import_names;
mod job;
mod jobs;
mod links;
mod log_versions;
mod lost_runs;
mod past_runs;
mod requests;
mod results;
mod retries;
mod run;
mod scheduler;
mod snapshot;
mod start;
mod templates;
mod workflow;

pub use alarm::Alarm;
pub use app_tokens::{
    AppToken, AppTokens, ExecutorToken, OldToken, Secret, TokenChange, fingerprint,
};
pub use command::{Command, CommandResult, Effect, Rejection, RunDispatch};
pub use due_times::DueTimes;
pub use exclusions::Exclusions;
pub use executors::{Executor, Overlap};
pub use groups::Groups;
pub use hidden_runs::HiddenRuns;
pub use history::{DueTimeHistory, Gap, GapReason};
pub use import::{Import, ImportedJob};
pub use job::{Block, Job, Misfire, OnUnknown, Route, Script, ScriptVersion, Spec, Usage};
pub use jobs::JobPages;
pub use past_runs::{ArchivedRunSummary, LastResult, PastRuns, STATES_KEPT};
pub use requests::REQUESTS_KEPT;
pub use run::{Invocation, Outcome, Run, RunState};
pub use scheduler::{AHEAD_MS, ENDED_KEPT, LATE_MS, OPEN_ALL_MAX, OPEN_MAX, Scheduler, Totals};
pub use workflow::{
    GraphError, GraphVersion, Progress, StepChange, StepOfRun, StepProgress, check_graph,
    check_step_count,
};
