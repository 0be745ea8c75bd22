//! The rules, counters and decision logic of one resource. This module uses no clock and no lock.

use std::sync::Arc;
use std::time::Duration;

use diwan_call::Times;

use crate::breaker::{Breaker, BreakerState};
use crate::hot::HotLimit;
use crate::recent::Recent;
use crate::record::Recording;
use crate::rule::{AuthorityRule, Counted, FlowRule, LimitedCaller, Limits};
use crate::shape::{Pacing, Verdict, WarmUp};
use crate::tokens::{self, TokenAnswer, Tokens};
use crate::value::Value;
use crate::window::{BUCKET_MS, Node};

/// Maximum number of callers, and of entrances, that have separate statistics.
const APART_MAX: usize = 1_000;
const MS: u64 = 1_000_000;

/// The properties of a call that rules evaluate.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// Number of tokens that the call consumes, normally 1.
    pub count: u32,
    /// Whether the call is inbound. System rules apply only to inbound calls.
    pub is_inbound: bool,
    /// Whether the call may borrow capacity from the next 500 ms bucket.
    pub has_priority: bool,
    /// Name of the calling application. Empty if unknown.
    pub caller: &'a str,
    /// Name of the entrance through which the call chain started.
    pub entrance: &'a str,
    /// Call arguments, which hot parameter rules inspect.
    pub arguments: &'a [Value<'a>],
}

impl Default for Call<'_> {
    fn default() -> Self {
        Self {
            count: 1,
            is_inbound: true,
            has_priority: false,
            caller: "",
            entrance: "",
            arguments: &[],
        }
    }
}

/// Kind of the rule that blocked a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// An authority rule, which allows or denies specific callers.
    Authority,
    /// A system rule, which limits the whole application.
    System(crate::SystemLimit),
    /// A hot parameter rule, which limits each value of an argument.
    Param,
    /// A flow rule, which limits the call rate or concurrency.
    Flow,
    /// A circuit breaker.
    Degrade,
}

/// Details of why a call was blocked. The call was not executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// Kind of the rule that blocked the call.
    pub kind: Kind,
    /// Index of the rule among the resource's rules of that kind, in evaluation order.
    pub rule: u32,
    /// Suggested delay before a retry. Zero if unknown.
    pub retry_after: Duration,
}

/// The stage of rule evaluation that a call has reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    Param,
    Flow,
    /// The call borrowed from the next bucket and has already been counted as passed.
    Borrowed,
}

/// Position at which rule evaluation resumes after a wait.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    stage: Stage,
    has_waited: bool,
    rule: u32,
    value: u32,
}

impl Progress {
    pub(crate) fn has_borrowed(&self) -> bool {
        self.stage == Stage::Borrowed
    }
}

/// Result of evaluating a resource's rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    Pass,
    Wait(u64),
    Refuse(Rejection),
    /// The flow rule at this index needs the statistics of a related resource. Pass them to
    /// [`State::check`].
    Ask(u32),
}

#[derive(Clone, Debug)]
struct FlowLimit {
    rule: FlowRule,
    pacing: Pacing,
    warm_up: Option<WarmUp>,
    /// Tokens from the token server, if this is a cluster rule.
    tokens: Option<Arc<Tokens>>,
    shadowed: u64,
}

impl FlowLimit {
    fn new(rule: FlowRule) -> Self {
        let warm_up = match rule.limits {
            Limits::WarmUp { period_s } | Limits::WarmUpPacing { period_s, .. } => {
                Some(WarmUp::new(rule.count, period_s))
            }
            _ => None,
        };
        let tokens = rule.cluster.map(|part| tokens::of_rule(part.flow_id));
        Self {
            rule,
            tokens,
            pacing: Pacing::default(),
            warm_up,
            shadowed: 0,
        }
    }

    fn check(&mut self, node: &mut Node, now_ns: u64, call: &Call<'_>) -> Verdict {
        let (now_ms, count) = (now_ns / MS, u64::from(call.count));
        let allowed = self.rule.count;
        let until_next = || Verdict::Refuse((BUCKET_MS - now_ms % BUCKET_MS) * MS);
        match (self.rule.limits, &mut self.warm_up) {
            (Limits::Threads, _) if (node.threads + count) as f64 > allowed => Verdict::Refuse(0),
            (Limits::Threads, _) => Verdict::Pass,
            (Limits::Pacing { queue_ms }, _) => self.pacing.check(now_ns, count, allowed, queue_ms),
            (Limits::WarmUp { .. }, Some(warm_up)) => {
                if warm_up.check(now_ms, count, node) {
                    Verdict::Pass
                } else {
                    until_next()
                }
            }
            (Limits::WarmUpPacing { queue_ms, .. }, Some(warm_up)) => {
                warm_up.pace(&mut self.pacing, now_ms, count, node, queue_ms)
            }
            _ if (node.pass() + count) as f64 <= allowed => Verdict::Pass,
            _ if call.has_priority
                && !self.rule.is_shadow
                && !matches!(self.rule.counted, Counted::Related(_)) =>
            {
                match node.borrow(now_ms, count, allowed) {
                    Some(wait) => Verdict::Borrowed(wait * MS),
                    None => until_next(),
                }
            }
            _ => until_next(),
        }
    }
}

/// The rules of one resource, in evaluation order.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResourceRules {
    pub(crate) authority: Option<AuthorityRule>,
    pub(crate) param: Vec<crate::rule::ParamRule>,
    pub(crate) flow: Vec<FlowRule>,
    pub(crate) degrade: Vec<crate::rule::DegradeRule>,
}

#[derive(Clone, Debug)]
#[repr(C)]
pub(crate) struct State {
    pub(crate) node: Node,
    authority: Option<AuthorityRule>,
    params: Vec<HotLimit>,
    flows: Vec<FlowLimit>,
    pub(crate) breakers: Vec<Breaker>,
    /// Number of calls that were queued before they started.
    pub(crate) waited: u64,
    /// Number of calls that shadow authority rules or shadow system rules would have blocked.
    pub(crate) shadowed_before: u64,
    /// Present while the resource's calls are being recorded.
    pub(crate) recording: Option<Box<Recording>>,
    /// Per-second limit for the fast path. Set only if the resource has nothing but simple rate
    /// rules and circuit breakers, and is not being recorded.
    plain_limit: Option<u64>,
    /// Statistics per caller and per entrance. Present only if a rule needs them.
    callers: Option<Box<Recent<Node>>>,
    entrances: Option<Box<Recent<Node>>>,
    /// Response time histogram. Placed last, so that its hot buckets for fast calls are away from
    /// the read-only fields.
    pub(crate) times: Times,
}

impl State {
    pub(crate) fn new(rules: ResourceRules) -> Self {
        let mut state = Self {
            node: Node::default(),
            authority: None,
            params: Vec::new(),
            flows: Vec::new(),
            breakers: Vec::new(),
            times: Times::default(),
            waited: 0,
            shadowed_before: 0,
            recording: None,
            plain_limit: None,
            callers: None,
            entrances: None,
        };
        state.set(rules);
        state
    }

    /// Replaces the rules. Unchanged rules keep their counters.
    pub(crate) fn set(&mut self, rules: ResourceRules) {
        let apart = |is_needed: bool, known: Option<Box<Recent<Node>>>| {
            is_needed.then(|| known.unwrap_or_else(|| Box::new(Recent::new(APART_MAX))))
        };
        let by_caller = rules
            .flow
            .iter()
            .any(|rule| rule.whose != LimitedCaller::All);
        let by_entrance = |rule: &FlowRule| matches!(rule.counted, Counted::Entrance(_));
        self.callers = apart(by_caller, self.callers.take());
        self.entrances = apart(rules.flow.iter().any(by_entrance), self.entrances.take());
        self.authority = rules.authority;
        let params = rules.param.into_iter();
        self.params = params
            .map(|rule| HotLimit::new(rule).or_known(&self.params))
            .collect();
        let flows = rules.flow.into_iter();
        self.flows = flows
            .map(|rule| {
                let same = self.flows.iter().find(|limit| limit.rule == rule);
                same.cloned().unwrap_or_else(|| FlowLimit::new(rule))
            })
            .collect();
        let breakers = rules.degrade.into_iter();
        self.breakers = breakers
            .map(|rule| Breaker::new(rule).or_known(&self.breakers))
            .collect();
        let is_plain = |limit: &FlowLimit| {
            let rule = &limit.rule;
            let counts_all = rule.whose == LimitedCaller::All && rule.counted == Counted::Own;
            counts_all && rule.limits == Limits::Rate && !rule.is_shadow && rule.cluster.is_none()
        };
        let counts_elsewhere = self.recording.is_some() || !self.params.is_empty();
        let is_plain =
            self.flows.iter().all(is_plain) && self.authority.is_none() && !counts_elsewhere;
        let limits = self.flows.iter().map(|limit| limit.rule.count as u64);
        self.plain_limit = is_plain.then(|| limits.min().unwrap_or(u64::MAX));
    }

    #[inline]
    pub(crate) fn has_authority(&self) -> bool {
        self.authority.is_some()
    }

    pub(crate) fn has_authority_shadow(&self) -> bool {
        self.authority.as_ref().is_some_and(|rule| rule.is_shadow)
    }

    /// Returns true if the authority rule allows `caller`.
    pub(crate) fn admits(&self, caller: &str) -> bool {
        caller.is_empty()
            || self.authority.as_ref().is_none_or(|rule| {
                rule.callers.iter().any(|listed| listed == caller) == rule.is_white
            })
    }

    /// Fast path: counts the call as passed and returns true if no further checks are needed.
    #[inline]
    pub(crate) fn passes_at_once(&mut self, now_ms: u64, count: u64) -> bool {
        let Some(limit) = self.plain_limit else {
            return false;
        };
        self.node.turn(now_ms);
        let is_closed = |breaker: &Breaker| breaker.state == BreakerState::Closed;
        let passes = self.node.pass() + count <= limit && self.breakers.iter().all(is_closed);
        if passes {
            self.node.passed(count);
        }
        passes
    }

    /// Evaluates the rules, resuming at `progress`. Counts the call if it passes or is blocked.
    pub(crate) fn check(
        &mut self,
        now_ns: u64,
        call: &Call<'_>,
        progress: &mut Progress,
        related: Option<Option<Node>>,
    ) -> Check {
        let now_ms = now_ns / MS;
        self.node.turn(now_ms);
        let check = self.check_all(now_ns, call, progress, related);
        if matches!(check, Check::Wait(_)) && !progress.has_waited {
            progress.has_waited = true;
            self.waited += 1;
        }
        check
    }

    fn check_all(
        &mut self,
        now_ns: u64,
        call: &Call<'_>,
        progress: &mut Progress,
        related: Option<Option<Node>>,
    ) -> Check {
        let now_ms = now_ns / MS;
        if progress.stage == Stage::Param && !self.params.is_empty() {
            match self.check_params(now_ms, call, progress) {
                Check::Pass => {}
                other => return other,
            }
        }
        if progress.stage <= Stage::Flow && !self.flows.is_empty() {
            match self.check_flows(now_ns, call, progress, related) {
                Check::Pass => {}
                other => return other,
            }
        }
        if progress.stage != Stage::Borrowed
            && let Err((rule, wait)) = self.check_breakers(now_ms)
        {
            return self.refuse_by(now_ms, call, Kind::Degrade, rule, wait);
        }
        self.pass(now_ms, call, progress.stage == Stage::Borrowed);
        Check::Pass
    }

    fn check_params(&mut self, now_ms: u64, call: &Call<'_>, progress: &mut Progress) -> Check {
        while let Some(limit) = self.params.get_mut(progress.rule as usize) {
            let count = u64::from(call.count);
            match limit.check(now_ms, count, call.arguments, &mut progress.value) {
                Verdict::Refuse(wait) if !limit.rule.is_shadow => {
                    return self.refuse_by(now_ms, call, Kind::Param, progress.rule, wait);
                }
                Verdict::Wait(wait) if !limit.rule.is_shadow => return Check::Wait(wait),
                Verdict::Refuse(_) => limit.shadowed += 1,
                _ => {}
            }
            progress.rule += 1;
            progress.value = 0;
        }
        (progress.stage, progress.rule) = (Stage::Flow, 0);
        Check::Pass
    }

    fn check_flows(
        &mut self,
        now_ns: u64,
        call: &Call<'_>,
        progress: &mut Progress,
        mut related: Option<Option<Node>>,
    ) -> Check {
        let now_ms = now_ns / MS;
        while (progress.rule as usize) < self.flows.len() {
            let place = progress.rule;
            let limit = &self.flows[place as usize];
            let word = match &limit.tokens {
                Some(tokens) if !limit.rule.is_shadow => tokens.take(call.count, now_ns),
                _ => TokenAnswer::Nobody,
            };
            match word {
                TokenAnswer::Pass => {
                    progress.rule += 1;
                    continue;
                }
                TokenAnswer::Refused(wait) => {
                    return self.refuse_by(now_ms, call, Kind::Flow, place, wait);
                }
                TokenAnswer::Again(wait) => {
                    progress.stage = Stage::Flow;
                    return Check::Wait(wait);
                }
                TokenAnswer::Nobody => {}
            }
            let is_concerned = self.is_concerned(place as usize, call.caller);
            let limit = &mut self.flows[place as usize];
            let apart = |nodes| node_of(nodes, call.caller, now_ms);
            let node = match &limit.rule.counted {
                _ if !is_concerned => None,
                Counted::Own if limit.rule.whose == LimitedCaller::All => Some(&mut self.node),
                Counted::Own => apart(&mut self.callers),
                Counted::Entrance(entrance) if entrance == call.entrance => {
                    node_of(&mut self.entrances, entrance, now_ms)
                }
                Counted::Entrance(_) => None,
                Counted::Related(_) if related.is_none() => return Check::Ask(place),
                // This is a copy, so priority calls must not borrow from it.
                Counted::Related(_) => related.as_mut().and_then(Option::as_mut),
            };
            let verdict = node.map_or(Verdict::Pass, |node| limit.check(node, now_ns, call));
            if matches!(limit.rule.counted, Counted::Related(_)) {
                related = None;
            }
            match verdict {
                Verdict::Pass => {}
                Verdict::Refuse(_) if limit.rule.is_shadow => limit.shadowed += 1,
                Verdict::Refuse(wait) => {
                    return self.refuse_by(now_ms, call, Kind::Flow, place, wait);
                }
                Verdict::Borrowed(wait) => {
                    progress.stage = Stage::Borrowed;
                    return Check::Wait(wait);
                }
                Verdict::Wait(_) if limit.rule.is_shadow => {}
                Verdict::Wait(wait) => {
                    *progress = Progress {
                        stage: Stage::Flow,
                        rule: place + 1,
                        value: 0,
                        ..*progress
                    };
                    return Check::Wait(wait);
                }
            }
            progress.rule += 1;
        }
        Check::Pass
    }

    /// Returns true if the flow rule at index `place` applies to `caller`.
    fn is_concerned(&self, place: usize, caller: &str) -> bool {
        let rule = &self.flows[place].rule;
        if rule.cluster.is_some_and(|part| !part.is_kept_locally) {
            return false;
        }
        let names = |limit: &FlowLimit| matches!(&limit.rule.whose, LimitedCaller::Caller(named) if named == caller);
        match &rule.whose {
            LimitedCaller::All => true,
            LimitedCaller::Caller(named) => named == caller,
            LimitedCaller::Others => !caller.is_empty() && !self.flows.iter().any(names),
        }
    }

    /// Returns the name of the related resource of the flow rule at index `place`.
    pub(crate) fn related(&self, place: u32) -> Option<&str> {
        match &self.flows.get(place as usize)?.rule.counted {
            Counted::Related(name) => Some(name),
            _ => None,
        }
    }

    #[inline]
    fn check_breakers(&mut self, now_ms: u64) -> Result<(), (u32, u64)> {
        for place in 0..self.breakers.len() {
            let breaker = &mut self.breakers[place];
            let Err(wait_ms) = breaker.check(now_ms) else {
                continue;
            };
            if breaker.rule.is_shadow {
                breaker.shadowed += 1;
                continue;
            }
            // No earlier breaker was half-open before this check. If one is now, this call was its
            // probe.
            for earlier in &mut self.breakers[..place] {
                earlier.probe_stopped();
            }
            return Err((place as u32, wait_ms * MS));
        }
        Ok(())
    }

    #[cold]
    fn refuse_by(&mut self, now_ms: u64, call: &Call<'_>, kind: Kind, rule: u32, ns: u64) -> Check {
        self.refused(now_ms, call);
        Check::Refuse(Rejection {
            kind,
            rule,
            retry_after: Duration::from_nanos(ns),
        })
    }

    /// Counts a blocked call.
    pub(crate) fn refused(&mut self, now_ms: u64, call: &Call<'_>) {
        if let Some(recording) = &mut self.recording {
            recording.refused(now_ms, call);
        }
        self.each(now_ms, call, |node| node.refused(call.count.into()));
    }

    /// Applies `what` to every statistics node that the call belongs to.
    #[inline]
    fn each(&mut self, now_ms: u64, call: &Call<'_>, mut what: impl FnMut(&mut Node)) {
        self.node.turn(now_ms);
        what(&mut self.node);
        if self.callers.is_some() && !call.caller.is_empty() {
            node_of(&mut self.callers, call.caller, now_ms).map(&mut what);
        }
        if self.entrances.is_some() {
            node_of(&mut self.entrances, call.entrance, now_ms).map(&mut what);
        }
    }

    #[inline]
    fn pass(&mut self, now_ms: u64, call: &Call<'_>, is_counted: bool) {
        let count = if is_counted { 0 } else { call.count };
        self.each(now_ms, call, |node| node.passed(count.into()));
        for limit in &mut self.params {
            limit.began(call.arguments);
        }
    }

    /// Records the end of a call that passed.
    #[inline]
    pub(crate) fn ended(&mut self, now_ms: u64, rt_ms: u64, call: &Call<'_>, error: bool) {
        match self.plain_limit {
            Some(_) => {
                self.node.turn(now_ms);
                self.node.ended(call.count.into(), rt_ms, error);
            }
            None => self.ended_everywhere(now_ms, rt_ms, call, error),
        }
        for breaker in &mut self.breakers {
            breaker.ended(now_ms, rt_ms, error);
        }
    }

    #[inline(never)]
    fn ended_everywhere(&mut self, now_ms: u64, rt_ms: u64, call: &Call<'_>, error: bool) {
        if let Some(recording) = &mut self.recording {
            recording.ended(now_ms - rt_ms, rt_ms, call, error);
        }
        self.each(now_ms, call, |node| {
            node.ended(call.count.into(), rt_ms, error);
        });
        for limit in &mut self.params {
            limit.ended(call.arguments);
        }
    }

    /// Describes the rule that would block a call now. Tries an anonymous call, then each caller
    /// and entrance that a rule names. `related` returns the statistics of another resource.
    pub(crate) fn explain(
        mut self,
        now_ns: u64,
        related: impl Fn(&str) -> Option<Node>,
    ) -> Option<String> {
        // Explaining must not consume cluster tokens.
        self.flows.iter_mut().for_each(|limit| limit.tokens = None);
        let full = self.params.iter().enumerate().find_map(|(place, limit)| {
            let value = limit.full_value(now_ns / MS)?;
            let value = serde_json::Value::from(value);
            Some(format!(
                "param rule {place}: calls with {value} have reached their limit"
            ))
        });
        // The trial calls have no arguments and always pass these rules, which are expensive to
        // clone.
        self.params.clear();
        let named =
            self.flows
                .iter()
                .filter_map(|limit| match (&limit.rule.whose, &limit.rule.counted) {
                    (LimitedCaller::Caller(caller), _) => Some((caller.as_str(), "")),
                    (_, Counted::Entrance(entrance)) => Some(("", entrance.as_str())),
                    _ => None,
                });
        let listed = self.authority.iter().flat_map(|rule| &rule.callers);
        let listed = listed.map(|caller| (caller.as_str(), ""));
        let mut calls = std::iter::once(("", "")).chain(named).chain(listed);
        let refused = calls.find_map(|(caller, entrance)| {
            let whose = match (caller, entrance) {
                ("", "") => String::new(),
                ("", entrance) => format!("calls through {entrance}: "),
                (caller, _) => format!("calls from {caller}: "),
            };
            if !self.admits(caller) && !self.has_authority_shadow() {
                return Some(format!("{whose}authority rule: the caller is not allowed"));
            }
            let call = Call {
                is_inbound: false,
                caller,
                entrance,
                ..Call::default()
            };
            let (mut copy, mut progress) = (self.clone(), Progress::default());
            let mut check = copy.check(now_ns, &call, &mut progress, None);
            while let Check::Ask(place) = check {
                let node = copy.related(place).and_then(&related);
                check = copy.check(now_ns, &call, &mut progress, Some(node));
            }
            match check {
                Check::Refuse(refusal) => Some(whose + &copy.describe(&refusal)),
                _ => None,
            }
        });
        let only = self.authority.as_ref().filter(|rule| rule.is_white);
        let only = only.filter(|rule| !rule.is_shadow);
        refused.or(full).or_else(|| {
            let callers = only?.callers.join(", ");
            Some(format!("authority rule: only {callers} may call"))
        })
    }

    /// Describes a rejection in terms of the rule that caused it.
    pub(crate) fn describe(&self, refusal: &Rejection) -> String {
        let place = refusal.rule as usize;
        let rule = match refusal.kind {
            Kind::Flow => self.flows.get(place).map(|limit| match limit.rule.limits {
                Limits::Threads => format!("at most {} concurrent calls", limit.rule.count),
                _ => format!("at most {} calls per second", limit.rule.count),
            }),
            Kind::Degrade => self.breakers.get(place).map(|breaker| {
                format!(
                    "a circuit breaker is {:?} after {:?}",
                    breaker.state, breaker.rule.trip
                )
            }),
            Kind::Param => self.params.get(place).map(|limit| {
                format!(
                    "at most {} calls per value of argument {}",
                    limit.rule.count, limit.rule.index
                )
            }),
            Kind::Authority | Kind::System(_) => None,
        };
        let rule = rule.unwrap_or_default();
        format!(
            "{} rule {place}: {rule}; retry after {:?}",
            refusal.kind, refusal.retry_after
        )
    }

    /// Returns the number of calls that shadow rules would have blocked.
    pub(crate) fn shadowed(&self) -> u64 {
        let params = self.params.iter().map(|limit| limit.shadowed);
        let flows = self.flows.iter().map(|limit| limit.shadowed);
        let breakers = self.breakers.iter().map(|breaker| breaker.shadowed);
        params.chain(flows).chain(breakers).sum::<u64>() + self.shadowed_before
    }
}

/// Returns the statistics of one caller or entrance, creating them if necessary.
fn node_of<'a>(
    nodes: &'a mut Option<Box<Recent<Node>>>,
    of: &str,
    now_ms: u64,
) -> Option<&'a mut Node> {
    let node = nodes.as_mut()?.get_or(&Value::from(of), Node::default).0;
    node.turn(now_ms);
    Some(node)
}
