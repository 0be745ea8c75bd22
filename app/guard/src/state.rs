//! The rules, counters and decision logic of one resource. This module uses no clock and no lock.

use std::sync::Arc;
use std::time::Duration;

use diwan_core_call::Times;

use crate::breaker::{Breaker, BreakerState};
use crate::hot::HotLimit;
use crate::lru_map::LruMap;
use crate::record::Recording;
use crate::rule::{AuthorityRule, CountedCalls, FlowControl, FlowRule, LimitedCaller};
use crate::shape::{Pacing, Verdict, WarmUp};
use crate::tokens::{self, TokenResult, Tokens};
use crate::value::Value;
use crate::window::{BUCKET_MS, CallStatistics};

/// Maximum number of callers, and of entrances, that have separate statistics.
const SEPARATE_NODES_MAX: usize = 1_000;
const NS_PER_MS: u64 = 1_000_000;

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
enum CheckStage {
    #[default]
    Param,
    Flow,
    /// The call borrowed from the next bucket and has already been counted as passed.
    Borrowed,
}

/// Position at which rule evaluation resumes after a wait.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CheckProgress {
    stage: CheckStage,
    has_waited: bool,
    rule: u32,
    value: u32,
}

impl CheckProgress {
    pub(crate) fn has_borrowed(&self) -> bool {
        self.stage == CheckStage::Borrowed
    }
}

/// Result of evaluating a resource's rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckResult {
    Pass,
    Wait(u64),
    Refuse(Rejection),
    /// The flow rule at this index needs the statistics of a related resource. Pass them to
    /// [`ResourceState::check`].
    NeedsRelatedStats(u32),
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
            FlowControl::WarmUp { period_s } | FlowControl::WarmUpPacing { period_s, .. } => {
                Some(WarmUp::new(rule.count, period_s))
            }
            _ => None,
        };
        let tokens = rule
            .cluster
            .map(|cluster_settings| tokens::tokens_for_rule(cluster_settings.flow_id));
        Self {
            rule,
            tokens,
            pacing: Pacing::default(),
            warm_up,
            shadowed: 0,
        }
    }

    fn check(&mut self, node: &mut CallStatistics, now_ns: u64, call: &Call<'_>) -> Verdict {
        let now_ms = now_ns / NS_PER_MS;
        let count = u64::from(call.count);
        let allowed = self.rule.count;
        let reject_until_next_bucket =
            || Verdict::Refuse((BUCKET_MS - now_ms % BUCKET_MS) * NS_PER_MS);

        match (self.rule.limits, &mut self.warm_up) {
            (FlowControl::Threads, _) if (node.threads + count) as f64 > allowed => {
                Verdict::Refuse(0)
            }
            (FlowControl::Threads, _) => Verdict::Pass,
            (FlowControl::Pacing { queue_ms }, _) => {
                self.pacing.check(now_ns, count, allowed, queue_ms)
            }
            (FlowControl::WarmUp { .. }, Some(warm_up)) => {
                if warm_up.check(now_ms, count, node) {
                    Verdict::Pass
                } else {
                    reject_until_next_bucket()
                }
            }
            (FlowControl::WarmUpPacing { queue_ms, .. }, Some(warm_up)) => {
                warm_up.pace(&mut self.pacing, now_ms, count, node, queue_ms)
            }
            _ if (node.passed_last_second() + count) as f64 <= allowed => Verdict::Pass,
            _ if call.has_priority
                && !self.rule.is_shadow
                && !matches!(self.rule.counted, CountedCalls::Related(_)) =>
            {
                match node.borrow(now_ms, count, allowed) {
                    Some(wait) => Verdict::Borrowed(wait * NS_PER_MS),
                    None => reject_until_next_bucket(),
                }
            }
            _ => reject_until_next_bucket(),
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
pub(crate) struct ResourceState {
    pub(crate) node: CallStatistics,
    authority: Option<AuthorityRule>,
    params: Vec<HotLimit>,
    flows: Vec<FlowLimit>,
    pub(crate) breakers: Vec<Breaker>,
    /// Number of calls that were queued before they started.
    pub(crate) waited: u64,
    /// Number of calls that shadow authority rules or shadow system rules would have blocked.
    pub(crate) shadowed_by_prechecks: u64,
    /// Present while the resource's calls are being recorded.
    pub(crate) recording: Option<Box<Recording>>,
    /// Per-second limit for the fast path. Set only if the resource has nothing but simple rate
    /// rules and circuit breakers, and is not being recorded.
    plain_limit: Option<u64>,
    /// Statistics per caller and per entrance. Present only if a rule needs them.
    callers: Option<Box<LruMap<CallStatistics>>>,
    entrances: Option<Box<LruMap<CallStatistics>>>,
    /// Response time histogram. Placed last, so that its hot buckets for fast calls are away from
    /// the read-only fields.
    pub(crate) times: Times,
}

impl ResourceState {
    pub(crate) fn new(rules: ResourceRules) -> Self {
        let mut state = Self {
            node: CallStatistics::default(),
            authority: None,
            params: Vec::new(),
            flows: Vec::new(),
            breakers: Vec::new(),
            times: Times::default(),
            waited: 0,
            shadowed_by_prechecks: 0,
            recording: None,
            plain_limit: None,
            callers: None,
            entrances: None,
        };
        state.replace_rules(rules);
        state
    }

    /// Replaces the rules. Unchanged rules keep their counters.
    pub(crate) fn replace_rules(&mut self, rules: ResourceRules) {
        // Keep statistics per caller and per entrance only while a rule needs them.
        let nodes_if_needed = |is_needed: bool, existing: Option<Box<LruMap<CallStatistics>>>| {
            is_needed.then(|| existing.unwrap_or_else(|| Box::new(LruMap::new(SEPARATE_NODES_MAX))))
        };
        let by_caller = rules
            .flow
            .iter()
            .any(|rule| rule.limited_caller != LimitedCaller::All);
        let by_entrance = |rule: &FlowRule| matches!(rule.counted, CountedCalls::Entrance(_));
        self.callers = nodes_if_needed(by_caller, self.callers.take());
        self.entrances = nodes_if_needed(rules.flow.iter().any(by_entrance), self.entrances.take());

        self.authority = rules.authority;
        let params = rules.param.into_iter();
        self.params = params
            .map(|rule| HotLimit::new(rule).or_existing(&self.params))
            .collect();
        let flows = rules.flow.into_iter();
        self.flows = flows
            .map(|rule| {
                let matching = self.flows.iter().find(|limit| limit.rule == rule);
                matching.cloned().unwrap_or_else(|| FlowLimit::new(rule))
            })
            .collect();
        let breakers = rules.degrade.into_iter();
        self.breakers = breakers
            .map(|rule| Breaker::new(rule).or_existing(&self.breakers))
            .collect();

        self.plain_limit = self.compute_plain_limit();
    }

    /// Returns the limit for the fast path, or `None` if the resource needs the full check.
    fn compute_plain_limit(&self) -> Option<u64> {
        let is_plain = |limit: &FlowLimit| {
            let rule = &limit.rule;
            let counts_all =
                rule.limited_caller == LimitedCaller::All && rule.counted == CountedCalls::Own;
            counts_all
                && rule.limits == FlowControl::Rate
                && !rule.is_shadow
                && rule.cluster.is_none()
        };
        let counts_elsewhere = self.recording.is_some() || !self.params.is_empty();
        let is_plain =
            self.flows.iter().all(is_plain) && self.authority.is_none() && !counts_elsewhere;
        let limits = self.flows.iter().map(|limit| limit.rule.count as u64);
        is_plain.then(|| limits.min().unwrap_or(u64::MAX))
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
                rule.callers.iter().any(|listed| listed == caller) == rule.is_allow_list
            })
    }

    /// Fast path: counts the call as passed and returns true if no further checks are needed.
    #[inline]
    pub(crate) fn try_fast_path(&mut self, now_ms: u64, count: u64) -> bool {
        let Some(limit) = self.plain_limit else {
            return false;
        };
        self.node.advance_to(now_ms);
        let is_closed = |breaker: &Breaker| breaker.state == BreakerState::Closed;
        let passes =
            self.node.passed_last_second() + count <= limit && self.breakers.iter().all(is_closed);
        if passes {
            self.node.record_pass(count);
        }
        passes
    }

    /// Evaluates the rules, resuming at `progress`. Counts the call if it passes or is blocked.
    pub(crate) fn check(
        &mut self,
        now_ns: u64,
        call: &Call<'_>,
        progress: &mut CheckProgress,
        related: Option<Option<CallStatistics>>,
    ) -> CheckResult {
        let now_ms = now_ns / NS_PER_MS;
        self.node.advance_to(now_ms);
        let check = self.check_all(now_ns, call, progress, related);

        if matches!(check, CheckResult::Wait(_)) && !progress.has_waited {
            progress.has_waited = true;
            self.waited += 1;
        }
        check
    }

    fn check_all(
        &mut self,
        now_ns: u64,
        call: &Call<'_>,
        progress: &mut CheckProgress,
        related: Option<Option<CallStatistics>>,
    ) -> CheckResult {
        let now_ms = now_ns / NS_PER_MS;

        if progress.stage == CheckStage::Param && !self.params.is_empty() {
            match self.check_params(now_ms, call, progress) {
                CheckResult::Pass => {}
                other => return other,
            }
        }

        if progress.stage <= CheckStage::Flow && !self.flows.is_empty() {
            match self.check_flows(now_ns, call, progress, related) {
                CheckResult::Pass => {}
                other => return other,
            }
        }

        if progress.stage != CheckStage::Borrowed
            && let Err((rule, wait)) = self.check_breakers(now_ms)
        {
            return self.reject_by_rule(now_ms, call, Kind::Degrade, rule, wait);
        }

        self.record_pass(now_ms, call, progress.stage == CheckStage::Borrowed);
        CheckResult::Pass
    }

    fn check_params(
        &mut self,
        now_ms: u64,
        call: &Call<'_>,
        progress: &mut CheckProgress,
    ) -> CheckResult {
        while let Some(limit) = self.params.get_mut(progress.rule as usize) {
            let count = u64::from(call.count);
            match limit.check(now_ms, count, call.arguments, &mut progress.value) {
                Verdict::Refuse(wait) if !limit.rule.is_shadow => {
                    return self.reject_by_rule(now_ms, call, Kind::Param, progress.rule, wait);
                }
                Verdict::Wait(wait) if !limit.rule.is_shadow => return CheckResult::Wait(wait),
                Verdict::Refuse(_) => limit.shadowed += 1,
                _ => {}
            }
            progress.rule += 1;
            progress.value = 0;
        }

        (progress.stage, progress.rule) = (CheckStage::Flow, 0);
        CheckResult::Pass
    }

    /// Checks the flow rules in order, starting at `progress.rule`. After a result that asks the
    /// caller to wait or to fetch statistics, the next call resumes from `progress`.
    ///
    /// `related` is the response to an earlier [`CheckResult::NeedsRelatedStats`]: the statistics
    /// of the related resource, or `Some(None)` if it has none.
    fn check_flows(
        &mut self,
        now_ns: u64,
        call: &Call<'_>,
        progress: &mut CheckProgress,
        mut related: Option<Option<CallStatistics>>,
    ) -> CheckResult {
        let now_ms = now_ns / NS_PER_MS;
        while (progress.rule as usize) < self.flows.len() {
            let index = progress.rule;
            let limit = &self.flows[index as usize];

            // A cluster rule is decided by the token server. Without a server, the local limit
            // applies.
            let token_result = match &limit.tokens {
                Some(tokens) if !limit.rule.is_shadow => tokens.take(call.count, now_ns),
                _ => TokenResult::NoServer,
            };
            match token_result {
                TokenResult::Pass => {
                    progress.rule += 1;
                    continue;
                }
                TokenResult::Blocked(wait) => {
                    return self.reject_by_rule(now_ms, call, Kind::Flow, index, wait);
                }
                TokenResult::Pending(wait) => {
                    progress.stage = CheckStage::Flow;
                    return CheckResult::Wait(wait);
                }
                TokenResult::NoServer => {}
            }

            // Select the statistics that the rule compares with its limit. Without any, the call
            // passes.
            let applies = self.flow_rule_applies_to(index as usize, call.caller);
            let limit = &mut self.flows[index as usize];
            let caller_node = |nodes| node_for(nodes, call.caller, now_ms);
            let node = match &limit.rule.counted {
                _ if !applies => None,
                CountedCalls::Own if limit.rule.limited_caller == LimitedCaller::All => {
                    Some(&mut self.node)
                }
                CountedCalls::Own => caller_node(&mut self.callers),
                CountedCalls::Entrance(entrance) if entrance == call.entrance => {
                    node_for(&mut self.entrances, entrance, now_ms)
                }
                CountedCalls::Entrance(_) => None,
                CountedCalls::Related(_) if related.is_none() => {
                    return CheckResult::NeedsRelatedStats(index);
                }
                // This is a copy, so priority calls must not borrow from it.
                CountedCalls::Related(_) => related.as_mut().and_then(Option::as_mut),
            };

            let verdict = node.map_or(Verdict::Pass, |node| limit.check(node, now_ns, call));
            // The related statistics were fetched for this rule only.
            if matches!(limit.rule.counted, CountedCalls::Related(_)) {
                related = None;
            }

            match verdict {
                Verdict::Pass => {}
                Verdict::Refuse(_) if limit.rule.is_shadow => limit.shadowed += 1,
                Verdict::Refuse(wait) => {
                    return self.reject_by_rule(now_ms, call, Kind::Flow, index, wait);
                }
                Verdict::Borrowed(wait) => {
                    progress.stage = CheckStage::Borrowed;
                    return CheckResult::Wait(wait);
                }
                Verdict::Wait(_) if limit.rule.is_shadow => {}
                Verdict::Wait(wait) => {
                    // The call has reserved its turn under this rule, so it resumes at the next
                    // rule.
                    *progress = CheckProgress {
                        stage: CheckStage::Flow,
                        rule: index + 1,
                        value: 0,
                        ..*progress
                    };
                    return CheckResult::Wait(wait);
                }
            }

            progress.rule += 1;
        }
        CheckResult::Pass
    }

    /// Returns true if the flow rule at index `index` applies to `caller`.
    fn flow_rule_applies_to(&self, index: usize, caller: &str) -> bool {
        let rule = &self.flows[index].rule;
        if rule
            .cluster
            .is_some_and(|cluster_settings| !cluster_settings.falls_back_to_local)
        {
            return false;
        }
        let names_caller = |limit: &FlowLimit| matches!(&limit.rule.limited_caller, LimitedCaller::Caller(named) if named == caller);
        match &rule.limited_caller {
            LimitedCaller::All => true,
            LimitedCaller::Caller(named) => named == caller,
            LimitedCaller::Others => !caller.is_empty() && !self.flows.iter().any(names_caller),
        }
    }

    /// Returns the name of the related resource of the flow rule at index `index`.
    pub(crate) fn related_resource(&self, index: u32) -> Option<&str> {
        match &self.flows.get(index as usize)?.rule.counted {
            CountedCalls::Related(name) => Some(name),
            _ => None,
        }
    }

    #[inline]
    fn check_breakers(&mut self, now_ms: u64) -> Result<(), (u32, u64)> {
        for index in 0..self.breakers.len() {
            let breaker = &mut self.breakers[index];
            let Err(wait_ms) = breaker.check(now_ms) else {
                continue;
            };
            if breaker.rule.is_shadow {
                breaker.shadowed += 1;
                continue;
            }

            // No earlier breaker was half-open before this check. If one is now, this call was its
            // probe.
            for earlier in &mut self.breakers[..index] {
                earlier.reopen_after_blocked_probe();
            }
            return Err((index as u32, wait_ms * NS_PER_MS));
        }
        Ok(())
    }

    #[cold]
    fn reject_by_rule(
        &mut self,
        now_ms: u64,
        call: &Call<'_>,
        kind: Kind,
        rule: u32,
        ns: u64,
    ) -> CheckResult {
        self.record_blocked(now_ms, call);
        CheckResult::Refuse(Rejection {
            kind,
            rule,
            retry_after: Duration::from_nanos(ns),
        })
    }

    /// Counts a blocked call.
    pub(crate) fn record_blocked(&mut self, now_ms: u64, call: &Call<'_>) {
        if let Some(recording) = &mut self.recording {
            recording.record_blocked(now_ms, call);
        }
        self.update_nodes(now_ms, call, |node| node.record_blocked(call.count.into()));
    }

    /// Applies `update` to every statistics node that the call belongs to.
    #[inline]
    fn update_nodes(
        &mut self,
        now_ms: u64,
        call: &Call<'_>,
        mut update: impl FnMut(&mut CallStatistics),
    ) {
        self.node.advance_to(now_ms);
        update(&mut self.node);
        if self.callers.is_some() && !call.caller.is_empty() {
            node_for(&mut self.callers, call.caller, now_ms).map(&mut update);
        }
        if self.entrances.is_some() {
            node_for(&mut self.entrances, call.entrance, now_ms).map(&mut update);
        }
    }

    #[inline]
    fn record_pass(&mut self, now_ms: u64, call: &Call<'_>, is_counted: bool) {
        let count = if is_counted { 0 } else { call.count };
        self.update_nodes(now_ms, call, |node| node.record_pass(count.into()));
        for limit in &mut self.params {
            limit.record_start(call.arguments);
        }
    }

    /// Records the end of a call that passed.
    #[inline]
    pub(crate) fn record_completion(
        &mut self,
        now_ms: u64,
        rt_ms: u64,
        call: &Call<'_>,
        error: bool,
    ) {
        match self.plain_limit {
            Some(_) => {
                self.node.advance_to(now_ms);
                self.node.record_completion(call.count.into(), rt_ms, error);
            }
            None => self.record_completion_slow_path(now_ms, rt_ms, call, error),
        }
        for breaker in &mut self.breakers {
            breaker.record_completion(now_ms, rt_ms, error);
        }
    }

    #[inline(never)]
    fn record_completion_slow_path(
        &mut self,
        now_ms: u64,
        rt_ms: u64,
        call: &Call<'_>,
        error: bool,
    ) {
        if let Some(recording) = &mut self.recording {
            recording.record_completed(now_ms - rt_ms, rt_ms, call, error);
        }
        self.update_nodes(now_ms, call, |node| {
            node.record_completion(call.count.into(), rt_ms, error);
        });
        for limit in &mut self.params {
            limit.record_completion(call.arguments);
        }
    }

    /// Describes the rule that would block a call now. Tries an anonymous call, then each caller
    /// and entrance that a rule names. `related` returns the statistics of another resource.
    pub(crate) fn explain(
        mut self,
        now_ns: u64,
        related: impl Fn(&str) -> Option<CallStatistics>,
    ) -> Option<String> {
        // Explaining must not consume cluster tokens.
        self.flows.iter_mut().for_each(|limit| limit.tokens = None);

        let exhausted_param = self.params.iter().enumerate().find_map(|(index, limit)| {
            let value = limit.exhausted_value(now_ns / NS_PER_MS)?;
            let value = serde_json::Value::from(value);
            Some(format!(
                "param rule {index}: calls with {value} have reached their limit"
            ))
        });

        // The trial calls have no arguments and always pass these rules, which are expensive to
        // clone.
        self.params.clear();

        let named = self.flows.iter().filter_map(|limit| {
            match (&limit.rule.limited_caller, &limit.rule.counted) {
                (LimitedCaller::Caller(caller), _) => Some((caller.as_str(), "")),
                (_, CountedCalls::Entrance(entrance)) => Some(("", entrance.as_str())),
                _ => None,
            }
        });
        let listed = self
            .authority
            .iter()
            .flat_map(|rule| &rule.callers)
            .map(|caller| (caller.as_str(), ""));
        let mut calls = std::iter::once(("", "")).chain(named).chain(listed);

        let rejection_text = calls.find_map(|(caller, entrance)| {
            let prefix = match (caller, entrance) {
                ("", "") => String::new(),
                ("", entrance) => format!("calls through {entrance}: "),
                (caller, _) => format!("calls from {caller}: "),
            };
            if !self.admits(caller) && !self.has_authority_shadow() {
                return Some(format!("{prefix}authority rule: the caller is not allowed"));
            }

            let call = Call {
                is_inbound: false,
                caller,
                entrance,
                ..Call::default()
            };

            let rejection = self.describe_trial_call(now_ns, &call, &related)?;
            Some(prefix + &rejection)
        });

        // An allow list blocks callers that no trial call represents.
        let allow_list = self
            .authority
            .as_ref()
            .filter(|rule| rule.is_allow_list)
            .filter(|rule| !rule.is_shadow);
        rejection_text.or(exhausted_param).or_else(|| {
            let callers = allow_list?.callers.join(", ");
            Some(format!("authority rule: only {callers} may call"))
        })
    }

    /// Checks `call` on a copy of the state, and describes the rule that blocks it, if any.
    fn describe_trial_call(
        &self,
        now_ns: u64,
        call: &Call<'_>,
        related: impl Fn(&str) -> Option<CallStatistics>,
    ) -> Option<String> {
        let mut copy = self.clone();
        let mut progress = CheckProgress::default();
        let mut check = copy.check(now_ns, call, &mut progress, None);
        while let CheckResult::NeedsRelatedStats(index) = check {
            let node = copy.related_resource(index).and_then(&related);
            check = copy.check(now_ns, call, &mut progress, Some(node));
        }

        match check {
            CheckResult::Refuse(rejection) => Some(copy.describe(&rejection)),
            _ => None,
        }
    }

    /// Describes a rejection in terms of the rule that caused it.
    pub(crate) fn describe(&self, rejection: &Rejection) -> String {
        let index = rejection.rule as usize;
        let rule = match rejection.kind {
            Kind::Flow => self.flows.get(index).map(|limit| match limit.rule.limits {
                FlowControl::Threads => format!("at most {} concurrent calls", limit.rule.count),
                _ => format!("at most {} calls per second", limit.rule.count),
            }),
            Kind::Degrade => self.breakers.get(index).map(|breaker| {
                format!(
                    "a circuit breaker is {:?} after {:?}",
                    breaker.state, breaker.rule.trip
                )
            }),
            Kind::Param => self.params.get(index).map(|limit| {
                format!(
                    "at most {} calls per value of argument {}",
                    limit.rule.count, limit.rule.index
                )
            }),
            Kind::Authority | Kind::System(_) => None,
        };

        let rule = rule.unwrap_or_default();
        format!(
            "{} rule {index}: {rule}; retry after {:?}",
            rejection.kind, rejection.retry_after
        )
    }

    /// Returns the number of calls that shadow rules would have blocked.
    pub(crate) fn shadowed_count(&self) -> u64 {
        let params = self.params.iter().map(|limit| limit.shadowed);
        let flows = self.flows.iter().map(|limit| limit.shadowed);
        let breakers = self.breakers.iter().map(|breaker| breaker.shadowed);
        params.chain(flows).chain(breakers).sum::<u64>() + self.shadowed_by_prechecks
    }
}

/// Returns the statistics of one caller or entrance, creating them if necessary.
fn node_for<'a>(
    nodes: &'a mut Option<Box<LruMap<CallStatistics>>>,
    name: &str,
    now_ms: u64,
) -> Option<&'a mut CallStatistics> {
    let node = nodes
        .as_mut()?
        .get_or_insert_with(&Value::from(name), CallStatistics::default)
        .0;
    node.advance_to(now_ms);
    Some(node)
}
