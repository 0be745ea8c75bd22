//! Scheduler snapshots, in JSON Lines. The first line holds the global state. Executors, jobs, runs
//! and request IDs follow.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io::{self, BufRead as _, BufReader, BufWriter, Read, Write};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::executors::Presence;
use super::job::{RareState, Usage};
use super::log_versions::CLOCK_MIN_VERSION;
use super::requests::{TriggerRequest, TriggerRequests};
use super::scheduler::GlobalState;
use super::templates::Templates;
use super::{
    ArchivedRunSummary, Executor, Gap, Job, JobPages, PastRuns, Run, Scheduler, ScriptVersion, Spec,
};

const BUFFER_BYTES: usize = 1 << 18;

#[derive(Serialize)]
enum LineRef<'a> {
    Executor(&'a Executor, &'a Presence),
    Job(Box<LegacyJob>),
    /// A definition that later jobs share. Templates are numbered from 0.
    Template(&'a Spec),
    /// The number of a template, and a job that uses it.
    Timer(usize, &'a Job),
    Run(&'a Run),
    Request(&'a TriggerRequest),
    /// The ID of a job and the summary of its archived runs. It exists from log version 3 on.
    Past(i32, ArchivedRunSummary),
}

#[derive(Deserialize)]
enum Line {
    Executor(Executor, Presence),
    Job(Box<LegacyJob>),
    Template(Box<Spec>),
    Timer(usize, Job),
    Run(Box<Run>),
    Request(TriggerRequest),
    Past(i32, ArchivedRunSummary),
}

/// Snapshot format of a job in log versions before [`CLOCK_MIN_VERSION`].
#[derive(Serialize, Deserialize)]
struct LegacyJob {
    id: i32,
    name: Box<str>,
    version: u32,
    spec: Arc<Spec>,
    changed_ms: u64,
    is_paused: bool,
    planned: Vec<u64>,
    since_ms: u64,
    decided_until_ms: u64,
    last_due_ms: u64,
    gaps: VecDeque<Gap>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    usage: BTreeMap<String, Usage>,
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    scripts: VecDeque<Arc<ScriptVersion>>,
    planning: Option<u64>,
    is_over: bool,
    open: u32,
    runs: u64,
    missed: u64,
}

impl LegacyJob {
    fn new(job: &Job) -> Self {
        let rare = job.rare_state().clone();
        Self {
            id: job.id,
            name: job.name().into(),
            version: job.version,
            spec: job.spec(),
            changed_ms: job.changed_ms,
            is_paused: job.is_paused,
            planned: job.planned.iter().collect(),
            since_ms: job.since_ms,
            decided_until_ms: job.decided_until_ms,
            last_due_ms: job.last_due_ms,
            gaps: rare.gaps,
            usage: rare.usage,
            scripts: rare.scripts,
            planning: rare.planning,
            is_over: job.is_over,
            open: job.open,
            runs: job.runs,
            missed: rare.missed,
        }
    }

    fn into_job(self, templates: &mut Templates) -> Job {
        let mut job = Job {
            version: self.version,
            planned: self.planned.into_iter().collect(),
            since_ms: self.since_ms,
            decided_until_ms: self.decided_until_ms,
            last_due_ms: self.last_due_ms,
            runs: self.runs,
            open: self.open,
            is_paused: self.is_paused,
            is_over: self.is_over,
            ..Job::new(self.id, &self.name, self.changed_ms)
        };

        job.set_spec(Arc::unwrap_or_clone(self.spec), templates);
        job.update_rare_state(|rare| {
            *rare = RareState {
                gaps: self.gaps,
                usage: self.usage,
                scripts: self.scripts,
                planning: self.planning,
                missed: self.missed,
                ..RareState::default()
            }
        });
        job
    }
}

/// A frozen copy of the state, which is written while the log keeps applying commands.
pub(super) struct FrozenState {
    head: GlobalState,
    executors: Arc<BTreeMap<Executor, Presence>>,
    jobs: JobPages,
    runs: Arc<BTreeMap<u64, Arc<Run>>>,
    requests: TriggerRequests,
    past: PastRuns,
}

impl FrozenState {
    pub(super) fn new(state: &Scheduler) -> Self {
        Self {
            head: state.head.clone(),
            executors: state.executors.clone(),
            jobs: state.jobs(),
            runs: state.runs.clone(),
            requests: state.requests.clone(),
            past: state.past.clone(),
        }
    }

    /// Writes the snapshot as JSON lines: the global state, then one line for each item.
    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, out);
        serde_json::to_writer(&mut out, &self.head)?;

        let mut write_line = |line: LineRef<'_>| {
            out.write_all(b"\n")?;
            serde_json::to_writer(&mut out, &line).map_err(io::Error::from)
        };

        for (executor, presence) in self.executors.iter() {
            write_line(LineRef::Executor(executor, presence))?;
        }

        let mut templates = HashMap::new();
        for job in self.jobs.iter() {
            // A member may still run a release that reads only the old format.
            if self.head.version < CLOCK_MIN_VERSION {
                write_line(LineRef::Job(Box::new(LegacyJob::new(job))))?;
                continue;
            }

            // Jobs share templates. Each is written before its first job, and referred to by index.
            let next_index = templates.len();
            let template_index = *templates
                .entry(Arc::as_ptr(&job.template))
                .or_insert(next_index);
            if template_index == next_index {
                write_line(LineRef::Template(&job.template))?;
            }
            write_line(LineRef::Timer(template_index, job))?;
        }

        for run in self.runs.values() {
            write_line(LineRef::Run(run))?;
        }
        for (job, past) in self.past.iter() {
            write_line(LineRef::Past(job, past))?;
        }
        for request in self.requests.iter() {
            write_line(LineRef::Request(request))?;
        }

        out.write_all(b"\n")?;
        out.flush()
    }
}

/// Reads a snapshot of any log version, and rebuilds the indexes that it does not store.
pub(super) fn read_snapshot(input: &mut dyn Read) -> io::Result<Scheduler> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    let mut line = Vec::new();
    input.read_until(b'\n', &mut line)?;
    let mut state = Scheduler {
        head: serde_json::from_slice(&line)?,
        ..Scheduler::default()
    };

    let mut templates = Vec::new();
    loop {
        line.clear();
        if input.read_until(b'\n', &mut line)? == 0 {
            break;
        }
        match serde_json::from_slice(&line)? {
            Line::Executor(executor, presence) => {
                Arc::make_mut(&mut state.executors).insert(executor, presence);
            }
            // The old format, in which each job has its whole definition.
            Line::Job(job) => state
                .jobs
                .insert_unindexed(job.into_job(&mut state.templates)),
            Line::Template(spec) => templates.push(state.templates.intern(*spec)),
            // A job in the compact format, which refers to a template of an earlier line.
            Line::Timer(template_index, mut job) => {
                let template = templates.get(template_index);
                let missing = || {
                    io::Error::other(
                        "corrupt scheduler snapshot: a job refers to a missing template",
                    )
                };
                job.template = template.ok_or_else(missing)?.clone();
                state.jobs.insert_unindexed(job);
            }
            Line::Past(job, past) => state.past.set(job, past),
            Line::Request(request) => state.requests.add(request),
            Line::Run(run) => {
                state.runs_by_job.insert((run.job, run.id));
                Arc::make_mut(&mut state.runs).insert(run.id, Arc::from(run));
            }
        }
    }

    state.jobs.rebuild_indexes();
    for job in state.jobs.pages().iter() {
        state.links.add(job);
    }
    Ok(state)
}
