//! Triggers jobs, and prints their runs and logs.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use diwan_core_terminal::time::{format_time, parse_millis};
use diwan_core_terminal::{columns, progress};
use diwan_wire_admin::ListQuery;
use diwan_wire_admin::job::{
    self, Run, RunList, RunLog, RunLogQuery, RunQuery, RunState, Triggered,
};
use serde_json::json;

use crate::Result;
use crate::api::Api;
use crate::options::{Filter, with_default};

#[derive(Args)]
pub(super) struct Trigger {
    /// Job name
    name: String,
    /// Parameters for this run, instead of those of the job
    #[arg(long)]
    params: Option<String>,
    /// Idempotency key: repeating the command with the same ID does not start a second run
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    /// URL of an executor that receives this run; with several, the job's route chooses among them
    #[arg(long = "address", value_name = "URL", value_delimiter = ',')]
    addresses: Vec<String>,
    /// Wait this long for all shards and retries, and exit with 1 unless the job succeeds
    #[arg(long, value_name = "DURATION", default_value = "0", value_parser = parse_millis)]
    wait: u64,
}

impl Trigger {
    /// Triggers the job. With `--wait`, it polls until the run has finished, and fails unless it
    /// succeeded.
    pub(super) fn run(self, api: Api<'_>) -> Result<ExitCode> {
        let Self {
            name,
            params,
            request_id,
            addresses,
            wait,
        } = self;
        let trigger = job::Trigger {
            params,
            request_id,
            addresses,
            ..job::Trigger::default()
        };
        let request = api.post(&["jobs", &name, "trigger"]).json(&trigger);
        let run_id = |triggered| match triggered {
            Triggered::Id { id } | Triggered::Run(Run { id, .. }) => id,
        };

        if wait == 0 {
            request.print(|triggered| format!("run {}\n", run_id(triggered)))?;
            return Ok(ExitCode::SUCCESS);
        }

        let id = run_id(request.fetch()?);
        let started = Instant::now();
        let spinner = progress::start_elapsed_timer(&format!("Run {id}:"));
        let runs = loop {
            let runs = last_attempts(api, &name, id)?;
            let is_open = runs.is_empty() || runs.iter().any(|run| run.state.is_open());
            if !is_open || started.elapsed() >= Duration::from_millis(wait) {
                break runs;
            }
            // Poll quickly at first, and less often the longer the run takes.
            std::thread::sleep((started.elapsed() / 10).min(Duration::from_millis(500)));
        };
        drop(spinner);

        // One trigger can cause several runs. The JSON output is the first one that did not
        // succeed.
        let failed = runs.iter().find(|run| run.state != RunState::Succeeded);
        let reported_run = failed
            .or(runs.first())
            .map_or(json!({ "id": id }), |run| json!(run));
        api.node.print(&reported_run, || format_runs(&runs));

        match failed {
            None if !runs.is_empty() => Ok(ExitCode::SUCCESS),
            Some(run) if !run.state.is_open() => {
                let command = if run.has_steps { "step list" } else { "log" };
                Err(format!(
                    "job {name} did not succeed; see `diwan job {command} {}`",
                    run.id
                )
                .into())
            }
            _ => Err(format!("job {name} has not finished within --wait, and continues").into()),
        }
    }
}

/// Returns the last attempt of each shard of the trigger whose first run is `id`.
fn last_attempts(api: Api<'_>, name: &str, id: u64) -> Result<Vec<Run>> {
    let Some(first) = api
        .get(&["runs", &id.to_string()])
        .fetch_if_exists::<Run>()?
    else {
        return Ok(Vec::new());
    };

    let due = first.due;
    let mut after = Some(id);
    let mut by_shard = BTreeMap::from([(first.shard, first)]);
    while let Some(last) = after {
        let query = RunQuery {
            job: Some(name.to_owned()),
            after: last,
            ..RunQuery::default()
        };
        let request = api
            .get(&["runs"])
            .query(&query)
            .query(&ListQuery::new("", Some(1_000)));
        let page: RunList = request.fetch()?;
        after = page.runs.last().map(|run| run.id).filter(|_| page.more);

        for run in page.runs.into_iter().filter(|run| run.due == due) {
            // Another trigger in the same millisecond also starts with the first attempt.
            if by_shard
                .get(&run.shard)
                .is_none_or(|last| last.attempt < run.attempt)
            {
                by_shard.insert(run.shard, run);
            }
        }
    }

    Ok(by_shard.into_values().collect())
}

#[derive(Args)]
#[command(mut_arg("limit", with_default("100")))]
pub(super) struct History {
    /// List only the runs of this job
    name: Option<String>,
    /// List only runs in this state: DECIDED, RUNNING, SUCCEEDED, FAILED, KILLED, SKIPPED or UNKNOWN
    #[arg(long)]
    state: Option<String>,
    /// List only runs with a greater ID
    #[arg(long, value_name = "RUN", default_value = "0")]
    after: u64,
    #[command(flatten)]
    filter: Filter,
}

impl History {
    pub(super) fn run(self, api: Api<'_>, newest: bool) -> Result {
        let state = self
            .state
            .map(|name| super::spec::parse_keyword("state", &name))
            .transpose()?;
        let query = RunQuery {
            job: self.name,
            state,
            after: self.after,
            newest,
        };

        let request = api.get(&["runs"]).query(&query).query(&self.filter.query());
        request.print(|list: RunList| format_runs(&list.runs))
    }
}

pub(super) fn print_run_log(api: Api<'_>, run: &str, follow: bool) -> Result {
    let mut from = 1;
    loop {
        let query = RunLogQuery { from: Some(from) };
        let request = api.get(&["runs", run, "log"]).query(&query);
        let page = request.print_and_return(|page: &RunLog| page.text.clone())?;

        let to = page.to.and_then(|to| u64::try_from(to).ok());
        match to.filter(|to| !page.text.is_empty() && *to >= from) {
            Some(to) => from = to + 1,
            None if !follow || !page.state.is_open() => return Ok(()),
            None => std::thread::sleep(Duration::from_millis(500)),
        }
    }
}

fn format_runs(runs: &[Run]) -> String {
    columns!(for run in runs;
        "ID" => run.id, "JOB" => run.job, "DUE" => format_time(run.due), "ATTEMPT" => run.attempt,
        "EXECUTOR" => run.executor, "STATE" => json!(run.state),
        "MESSAGE" => run.message.as_ref().and_then(|message| message.split('\n').next()))
}
