//! Timelines: scripts of rules and timed calls, with the expected decisions. The format is that of
//! the recordings of Java Sentinel.

use std::collections::BTreeMap;

use diwan_wire_sentinel::rules::RuleError;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::guard::{Decision, Entry, Guard, Resource};
use crate::rule::Rules;
use crate::state::{Call, Kind};
use crate::value::Value;

const NS_PER_MS: u64 = 1_000_000;
/// Maximum number of calls in one timeline.
const CALLS_MAX: u64 = 10_000_000;
/// Latest supported time, in the year 2286. This leaves a margin for waits before 64-bit nanosecond
/// timestamps overflow in 2554.
const LATEST_MS: u64 = 10_000_000_000_000;

/// A script of rules and timed calls, with the expected decisions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Timeline {
    /// Name of the timeline.
    pub name: String,
    /// Start time, in milliseconds since the Unix epoch. It determines the alignment of the
    /// windows.
    #[serde(default)]
    pub epoch_ms: u64,
    /// Initial rules in Sentinel's JSON format, keyed by kind.
    #[serde(default)]
    pub rules: Json,
    /// The steps to play.
    pub script: Vec<Step>,
    /// The expected decisions, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect: Option<String>,
}

/// One step of a timeline: calls, a rule change, or new load and CPU values.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Step {
    /// Time of the step, in milliseconds after the start of the timeline.
    pub at: u64,
    #[serde(skip_serializing_if = "is_default")]
    times: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    every: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) resource: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    count: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    origin: String,
    #[serde(skip_serializing_if = "is_default")]
    context: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    args: Vec<Json>,
    #[serde(skip_serializing_if = "is_default")]
    priority: bool,
    #[serde(rename = "type", skip_serializing_if = "is_default")]
    direction: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) rt: u64,
    #[serde(skip_serializing_if = "is_default")]
    error: bool,
    #[serde(skip_serializing_if = "is_default")]
    rules: Option<Json>,
    #[serde(skip_serializing_if = "is_default")]
    load: Option<f64>,
    #[serde(skip_serializing_if = "is_default")]
    cpu: Option<f64>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Error returned when a timeline cannot be parsed or played.
#[derive(Debug, thiserror::Error)]
pub enum TimelineError {
    /// The input is not valid timeline JSON.
    #[error("invalid timeline: {0}")]
    Form(#[from] serde_json::Error),
    /// The timeline's rule set is invalid.
    #[error(transparent)]
    Rules(#[from] RuleError),
    /// The timeline has too many calls.
    #[error("the timeline has more than {CALLS_MAX} calls")]
    TooLong,
    /// The timeline extends beyond the latest supported time.
    #[error("the timeline ends at {0} ms after the Unix epoch; the maximum is {LATEST_MS}")]
    TooLate(u64),
}

/// A simulated call.
struct SimulatedCall {
    step: usize,
    arguments: Vec<Value<'static>>,
    resource: Resource,
    entry: Entry,
}

enum Event {
    Step(usize),
    Ask(usize),
    End(usize),
}

impl Timeline {
    /// Parses a timeline from JSON.
    ///
    /// # Errors
    ///
    /// Fails if the input is not a valid timeline.
    pub fn parse(line: &str) -> Result<Self, TimelineError> {
        Ok(serde_json::from_str(line)?)
    }

    /// Returns the number of calls in the timeline.
    pub(crate) fn call_count(&self) -> u64 {
        let steps = self.script.iter().map(|step| step.times.unwrap_or(1));
        steps.fold(0, u64::saturating_add)
    }

    /// Returns the time at which the last call ends, assuming that no call is queued.
    fn ends_ms(&self) -> u64 {
        let ends = self.script.iter().map(|step| {
            let repeated = step.times.unwrap_or(1).saturating_sub(1);
            let last = repeated.saturating_mul(step.every).saturating_add(step.at);
            last.saturating_add(step.rt)
        });
        self.epoch_ms.saturating_add(ends.max().unwrap_or(0))
    }

    /// Plays the timeline and returns the decisions. A run of equal decisions is written as
    /// `decision*times`.
    ///
    /// # Errors
    ///
    /// Fails if the rule set is invalid or the timeline is too long.
    pub fn play(&self) -> Result<String, TimelineError> {
        self.play_cut(u64::MAX)
    }

    /// Like `play`, but switches to a fork of the guard at `cut_ms`.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as [`Timeline::play`].
    pub fn play_cut(&self, cut_ms: u64) -> Result<String, TimelineError> {
        let mut guard = Guard::default();
        apply_rules(&guard, &self.rules)?;

        if self.call_count() > CALLS_MAX {
            return Err(TimelineError::TooLong);
        }
        let ends_ms = self.ends_ms();
        if ends_ms > LATEST_MS {
            return Err(TimelineError::TooLate(ends_ms));
        }

        // Events are ordered by time, then by the order in which they were scheduled.
        let mut events = BTreeMap::new();
        let mut sequence = 0_u64;
        let epoch = self.epoch_ms;
        let mut steps: Vec<(u64, usize)> = Vec::new();
        for (line, step) in self.script.iter().enumerate() {
            let times = 0..step.times.unwrap_or(1);
            steps.extend(times.map(|time| {
                (
                    step.at.saturating_add(time.saturating_mul(step.every)),
                    line,
                )
            }));
        }
        steps.sort_unstable();

        for (at, line) in steps {
            let at = epoch.saturating_add(at).saturating_mul(NS_PER_MS);
            events.insert((at, sequence), Event::Step(line));
            sequence += 1;
        }

        let mut is_cut = false;
        let mut callers: Vec<SimulatedCall> = Vec::new();
        let mut decisions: Vec<String> = Vec::new();
        while let Some(((now, _), event)) = events.pop_first() {
            if !is_cut && now / NS_PER_MS >= epoch.saturating_add(cut_ms) {
                is_cut = true;
                guard = guard.fork();
                for caller in &mut callers {
                    caller.resource = guard.resource(caller.resource.name());
                }
            }

            let caller_index = match event {
                Event::Step(line) => {
                    let step = &self.script[line];
                    if let Some(rules) = &step.rules {
                        apply_rules(&guard, rules)?;
                    }
                    if step.load.is_some() || step.cpu.is_some() {
                        guard.update_host_usage(step.load, step.cpu);
                    }
                    let Some(resource) = &step.resource else {
                        continue;
                    };
                    callers.push(SimulatedCall {
                        step: line,
                        arguments: step.args.iter().map(Value::from).collect(),
                        resource: guard.resource(resource),
                        entry: Entry::default(),
                    });
                    decisions.push(String::new());
                    callers.len() - 1
                }
                Event::Ask(caller) => caller,
                Event::End(caller) => {
                    let caller = &callers[caller];
                    let step = &self.script[caller.step];
                    let call = step.to_call(&caller.arguments);
                    caller.resource.end(&call, &caller.entry, now, step.error);
                    continue;
                }
            };

            let caller = &mut callers[caller_index];
            let step = &self.script[caller.step];
            let call = step.to_call(&caller.arguments);
            let decision = caller.resource.ask(&call, &mut caller.entry, now);
            let mut at = |at, event| {
                events.insert((at, sequence), event);
                sequence += 1;
            };

            decisions[caller_index] = match decision {
                Decision::Wait(wait) => {
                    at(
                        now.saturating_add(wait.as_nanos() as u64),
                        Event::Ask(caller_index),
                    );
                    continue;
                }
                Decision::Refused(rejection) => rejection.kind.to_string(),
                Decision::Pass => {
                    match step.rt {
                        0 => caller.resource.end(&call, &caller.entry, now, step.error),
                        rt => at(
                            now.saturating_add(rt.saturating_mul(NS_PER_MS)),
                            Event::End(caller_index),
                        ),
                    }
                    format_pass_decision(now - caller.entry.began_ns())
                }
            };
        }

        Ok(run_length_encode(&decisions))
    }
}

impl Step {
    /// Creates a step that reproduces a recorded call.
    pub(crate) fn from_call(call: &Call<'_>, at_ms: u64, rt_ms: u64, is_error: bool) -> Self {
        Self {
            at: at_ms,
            count: (call.count != 1).then_some(call.count),
            origin: call.caller.to_owned(),
            context: (!call.entrance.is_empty()).then(|| call.entrance.to_owned()),
            args: call.arguments.iter().map(Json::from).collect(),
            priority: call.has_priority,
            direction: if call.is_inbound { "" } else { "out" }.to_owned(),
            rt: rt_ms,
            error: is_error,
            ..Self::default()
        }
    }

    fn to_call<'a>(&'a self, arguments: &'a [Value<'a>]) -> Call<'a> {
        Call {
            count: self.count.unwrap_or(1),
            is_inbound: self.direction != "out",
            has_priority: self.priority,
            caller: &self.origin,
            entrance: self.context.as_deref().unwrap_or("script"),
            arguments,
        }
    }
}

fn apply_rules(guard: &Guard, rules: &Json) -> Result<(), RuleError> {
    if !rules.is_null() {
        // Skip invalid rules, as Sentinel does.
        guard.set_rules(Rules::from_json(rules)?.0);
    }
    Ok(())
}

fn format_pass_decision(ns: u64) -> String {
    if ns == 0 {
        return "pass".into();
    }
    let ms = format!("{}.{:06}", ns / NS_PER_MS, ns % NS_PER_MS);
    let ms = ms.trim_end_matches('0').trim_end_matches('.');
    format!("pass+{ms}")
}

fn run_length_encode(decisions: &[String]) -> String {
    let runs = decisions.chunk_by(|a, b| a == b).map(|run| match run {
        [single] => single.clone(),
        _ => format!("{}*{}", run[0], run.len()),
    });
    runs.collect::<Vec<_>>().join(" ")
}

impl std::fmt::Display for Kind {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Authority => out.write_str("authority"),
            Self::System(limit) => write!(out, "system:{}", format!("{limit:?}").to_lowercase()),
            Self::Param => out.write_str("param"),
            Self::Flow => out.write_str("flow"),
            Self::Degrade => out.write_str("degrade"),
        }
    }
}
