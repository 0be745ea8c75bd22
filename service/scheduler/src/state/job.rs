//! Jobs.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU64;
use std::sync::{Arc, LazyLock};

pub use diwan_admin::job::{Block, Misfire, OnUnknown, Route};
use serde::{Deserialize, Serialize};

use super::templates::Templates;
use super::{DueTimes, Gap, OPEN_MAX};
use crate::schedule::Schedule;

/// A program that an executor runs in place of a handler of its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Script {
    /// XXL-JOB's name of its language, such as `GLUE_SHELL`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The program.
    pub source: String,
}

/// A script that a job has had.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptVersion {
    /// When it came.
    #[serde(rename = "changed")]
    pub changed_ms: u64,
    /// What it is.
    #[serde(flatten)]
    pub script: Script,
}

/// Scripts that are kept of a job.
const SCRIPTS_MAX: usize = 10;

/// What a job is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Spec {
    /// The application whose executors run it.
    pub app: String,
    /// What they know it by.
    pub handler: String,
    /// What the handler is told.
    pub params: String,
    /// When it is due.
    pub schedule: Schedule,
    /// What happens to due times that were missed.
    pub misfire: Misfire,
    /// Who runs it.
    pub route: Route,
    /// What happens if it runs already.
    pub block: Block,
    /// An executor ends a run after this, in whole seconds; 0: never.
    pub timeout_ms: u64,
    /// How often a run that fails is tried again.
    pub retries: u32,
    /// How long to wait before that.
    pub retry_ms: u64,
    /// What happens if its result is lost.
    pub on_unknown: OnUnknown,
    /// Jobs that run once when this one has succeeded.
    pub children: Vec<String>,
    /// Who is told of runs that failed, got lost or were late: an `http://` address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alarm: Option<String>,
    /// In place of a handler.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub script: Option<Script>,
}

/// How often an executor had a run of a job, and which was the last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub(super) runs: u64,
    pub(super) last: u64,
}

/// What most jobs have nothing of.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Rare {
    /// When it did not run although it was due.
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    pub(super) gaps: VecDeque<Gap>,
    /// Executors and their runs, where the route asks for it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) usage: BTreeMap<String, Usage>,
    /// The last scripts, the newest last.
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    pub(super) scripts: VecDeque<Arc<ScriptVersion>>,
    /// The leadership that was asked for more due times.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) planning: Option<u64>,
    /// Times that due times were missed and had no run.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) missed: u64,
    /// Inclusive periods whose due times already ran under a clock that was ahead. They apply only
    /// to the current schedule.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) ran_early: Vec<(u64, u64)>,
    /// The last due time that ran early under any schedule, or zero. Up to this time, the history
    /// of runs decides whether a due time outside those periods has run.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) ran_early_until_ms: u64,
}

static NOTHING_RARE: Rare = Rare {
    gaps: VecDeque::new(),
    usage: BTreeMap::new(),
    scripts: VecDeque::new(),
    planning: None,
    missed: 0,
    ran_early: Vec::new(),
    ran_early_until_ms: 0,
};

const _: () = assert!(size_of::<Job>() == 128, "a page of jobs fills 8 KiB");

/// Until a job has its own.
fn no_template() -> Arc<Spec> {
    static NONE: LazyLock<Arc<Spec>> = LazyLock::new(Arc::default);
    NONE.clone()
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A job and what is known of its due times. There may be a million of them: each byte here is a megabyte.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// What executors call it.
    pub id: i32,
    /// Counts its changes.
    pub version: u32,
    /// Its name and, behind a line feed, what its handler is told: one piece of memory in place of two.
    pub(super) text: Box<str>,
    /// What it is, but for `schedule.at` and `params`. In a snapshot it stands apart.
    #[serde(skip, default = "no_template")]
    pub(super) template: Arc<Spec>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) at_ms: Option<NonZeroU64>,
    /// The time of its last change.
    pub changed_ms: u64,
    /// Due times that come next.
    #[serde(default, skip_serializing_if = "DueTimes::is_empty")]
    pub planned: DueTimes,
    /// Due times count from here on: the schedule is as old, or the last pause ended then.
    pub since_ms: u64,
    /// Everything up to here is decided.
    pub decided_until_ms: u64,
    /// The latest due time that was ever decided: one that is not later may come again after a change.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) last_due_ms: u64,
    /// The due time by which [`Jobs`](super::jobs::Jobs) finds it.
    #[serde(skip)]
    pub(super) armed_ms: Option<NonZeroU64>,
    /// Runs that there were.
    #[serde(default, skip_serializing_if = "is_default")]
    pub runs: u64,
    /// Runs without a result.
    #[serde(default, skip_serializing_if = "is_default")]
    pub open: u32,
    /// Nothing is due.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_paused: bool,
    /// There are no more due times than those planned.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_over: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) rare: Option<Box<Rare>>,
}

impl Job {
    pub(super) fn new(id: i32, name: &str, now_ms: u64) -> Self {
        Self {
            id,
            version: 0,
            text: name.into(),
            template: no_template(),
            at_ms: None,
            changed_ms: now_ms,
            planned: DueTimes::default(),
            since_ms: now_ms,
            decided_until_ms: now_ms,
            last_due_ms: 0,
            armed_ms: None,
            runs: 0,
            open: 0,
            is_paused: false,
            is_over: false,
            rare: None,
        }
    }

    /// What people call it. No name has a line feed.
    pub fn name(&self) -> &str {
        self.text
            .split_once('\n')
            .map_or(&self.text, |(name, _)| name)
    }

    /// What it is.
    pub fn spec(&self) -> Arc<Spec> {
        let params = self.text.split_once('\n').map(|(_, params)| params);
        if self.at_ms.is_none() && params.is_none() {
            return self.template.clone();
        }
        Arc::new(Spec {
            params: params.unwrap_or_default().to_owned(),
            schedule: self.schedule(),
            ..(*self.template).clone()
        })
    }

    /// When it is due.
    pub fn schedule(&self) -> Schedule {
        let schedule = self.template.schedule.clone();
        match self.at_ms {
            Some(at_ms) => Schedule {
                at: Some(at_ms.get()),
                ..schedule
            },
            None => schedule,
        }
    }

    /// Nothing is due by itself.
    pub(super) fn is_on_demand(&self) -> bool {
        self.at_ms.is_none() && self.template.schedule == Schedule::default()
    }

    pub(super) fn set_spec(&mut self, mut spec: Spec, templates: &mut Templates) {
        self.at_ms = spec.schedule.at.and_then(NonZeroU64::new);
        if self.at_ms.is_some() {
            spec.schedule.at = None;
        }
        let params = std::mem::take(&mut spec.params);
        self.text = match &*params {
            "" => self.name().into(),
            params => format!("{}\n{params}", self.name()).into(),
        };
        self.template = templates.share(spec);
    }

    pub(super) fn rare(&self) -> &Rare {
        self.rare.as_deref().unwrap_or(&NOTHING_RARE)
    }

    pub(super) fn change_rare(&mut self, change: impl FnOnce(&mut Rare)) {
        let mut rare = self.rare.take().unwrap_or_default();
        change(&mut rare);
        self.rare = Some(rare).filter(|rare| **rare != NOTHING_RARE);
    }

    /// Times that due times were missed and had no run.
    pub fn missed(&self) -> u64 {
        self.rare().missed
    }

    /// When something is to be decided next, as far as that is known.
    pub(super) fn next_due(&self) -> Option<NonZeroU64> {
        let due_ms = self.planned.first().and_then(NonZeroU64::new);
        due_ms.filter(|_| !self.is_paused && self.open < OPEN_MAX)
    }

    /// Its last scripts, the newest last.
    pub fn scripts(&self) -> VecDeque<Arc<ScriptVersion>> {
        let mut scripts = self.rare().scripts.clone();
        // It may be older than the history.
        let script = self.template.script.as_ref();
        if let Some(script) = script.filter(|_| scripts.is_empty()) {
            scripts.push_back(Arc::new(ScriptVersion {
                changed_ms: self.changed_ms,
                script: script.clone(),
            }));
        }
        scripts
    }

    /// Before the job itself is changed.
    pub(super) fn change_script(&mut self, script: Option<&Script>, now_ms: u64) {
        if let Some(script) = script.filter(|_| self.template.script.as_ref() != script) {
            let mut scripts = self.scripts();
            scripts.push_back(Arc::new(ScriptVersion {
                changed_ms: now_ms,
                script: script.clone(),
            }));
            while scripts.len() > SCRIPTS_MAX {
                scripts.pop_front();
            }
            self.change_rare(|rare| rare.scripts = scripts);
        }
    }

    /// After this more due times are wanted.
    pub(super) fn planned_until_ms(&self) -> u64 {
        self.planned.last().unwrap_or(self.decided_until_ms)
    }

    /// Due times count from now on; those that were decided ahead have been taken back.
    pub(super) fn count_from(&mut self, now_ms: u64) {
        self.plan_anew();
        self.decided_until_ms = now_ms;
        self.since_ms = now_ms;
    }

    /// Forgets what was planned, not what was decided.
    pub(super) fn plan_anew(&mut self) {
        self.planned = DueTimes::default();
        self.change_rare(|rare| rare.planning = None);
        self.is_over = false;
    }
}
