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
    /// Runs the script step with this index.
    Step(usize),
    /// Asks for a decision again for the call with this index, after it has waited.
    Retry(usize),
    /// Ends the call with this index.
    End(usize),
}

/// Pending events, ordered by time and then by the order in which they were scheduled.
#[derive(Default)]
struct EventQueue {
    events: BTreeMap<(u64, u64), Event>,
    next_sequence: u64,
}

impl EventQueue {
    fn schedule(&mut self, at_ns: u64, event: Event) {
        self.events.insert((at_ns, self.next_sequence), event);
        self.next_sequence += 1;
    }

    /// Removes the earliest event, and returns it with its time in nanoseconds.
    fn pop(&mut self) -> Option<(u64, Event)> {
        let ((at_ns, _), event) = self.events.pop_first()?;
        Some((at_ns, event))
    }
}

impl SimulatedCall {
    /// Asks the guard for a decision on this call, which has the given `index`, and schedules the
    /// call's next event. Returns the decision's text, or `None` if the call has to wait.
    fn decide(
        &mut self,
        index: usize,
        step: &Step,
        now: u64,
        events: &mut EventQueue,
    ) -> Option<String> {
        let call = step.to_call(&self.arguments);
        match self.resource.check(&call, &mut self.entry, now) {
            Decision::Wait(wait) => {
                events.schedule(
                    now.saturating_add(wait.as_nanos() as u64),
                    Event::Retry(index),
                );
                None
            }
            Decision::Refused(rejection) => Some(rejection.kind.to_string()),
            Decision::Pass => {
                if step.rt == 0 {
                    self.resource.end(&call, &self.entry, now, step.error);
                } else {
                    let ends_at = now.saturating_add(step.rt.saturating_mul(NS_PER_MS));
                    events.schedule(ends_at, Event::End(index));
                }
                Some(format_pass_decision(now - self.entry.began_ns()))
            }
        }
    }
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

        let mut events = self.schedule_steps();
        let mut is_cut = false;
        let mut calls: Vec<SimulatedCall> = Vec::new();
        let mut decisions: Vec<String> = Vec::new();
        while let Some((now, event)) = events.pop() {
            if !is_cut && now / NS_PER_MS >= self.epoch_ms.saturating_add(cut_ms) {
                is_cut = true;
                guard = guard.fork();
                for simulated in &mut calls {
                    simulated.resource = guard.resource(simulated.resource.name());
                }
            }

            let call_index = match event {
                Event::Step(line) => {
                    let step = &self.script[line];
                    if let Some(rules) = &step.rules {
                        apply_rules(&guard, rules)?;
                    }
                    if step.load.is_some() || step.cpu.is_some() {
                        guard.update_host_usage(step.load, step.cpu);
                    }
                    // A step without a resource makes no call.
                    let Some(resource) = &step.resource else {
                        continue;
                    };
                    calls.push(SimulatedCall {
                        step: line,
                        arguments: step.args.iter().map(Value::from).collect(),
                        resource: guard.resource(resource),
                        entry: Entry::default(),
                    });
                    decisions.push(String::new());
                    calls.len() - 1
                }
                Event::Retry(index) => index,
                Event::End(index) => {
                    let simulated = &calls[index];
                    let step = &self.script[simulated.step];
                    let call = step.to_call(&simulated.arguments);
                    simulated
                        .resource
                        .end(&call, &simulated.entry, now, step.error);
                    continue;
                }
            };

            let simulated = &mut calls[call_index];
            let step = &self.script[simulated.step];
            if let Some(decision) = simulated.decide(call_index, step, now, &mut events) {
                decisions[call_index] = decision;
            }
        }

        Ok(run_length_encode(&decisions))
    }

    /// Returns a queue with one event for each repetition of each script step.
    fn schedule_steps(&self) -> EventQueue {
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

        let mut events = EventQueue::default();
        for (at, line) in steps {
            let at_ns = self.epoch_ms.saturating_add(at).saturating_mul(NS_PER_MS);
            events.schedule(at_ns, Event::Step(line));
        }
        events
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
    let padded_ms = format!("{}.{:06}", ns / NS_PER_MS, ns % NS_PER_MS);
    let ms = padded_ms.trim_end_matches('0').trim_end_matches('.');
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
