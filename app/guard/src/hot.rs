//! Hot parameter rules, which limit each argument value separately
//! (`alibaba/Sentinel:sentinel-extension/sentinel-parameter-flow-control/.../ParamFlowChecker.java`).

use crate::recent::Recent;
use crate::rule::{HotLimits, ParamRule};
use crate::shape::{Verdict, round};
use crate::value::Value;

/// Number of argument values that a rule tracks per second of its window.
const VALUES_A_SECOND: i64 = 4_000;
const VALUES_MAX: i64 = 200_000;
const MS: u64 = 1_000_000;

/// State of one argument value: a token bucket, the time of the last passed call, or an in-flight
/// count, depending on the rule.
#[derive(Clone, Copy, Debug, Default)]
struct ValueState {
    at_ms: i64,
    left: i64,
}

#[derive(Clone, Debug)]
pub(crate) struct HotLimit {
    pub(crate) rule: ParamRule,
    /// Resolved argument index. A negative index is resolved once, on the first call.
    index: Option<usize>,
    seen: Recent<ValueState>,
    /// Number of calls that this rule would have blocked, if it is a shadow rule.
    pub(crate) shadowed: u64,
}

impl HotLimit {
    pub(crate) fn new(rule: ParamRule) -> Self {
        let values = (VALUES_A_SECOND * rule.duration_s).min(VALUES_MAX);
        Self {
            rule,
            index: None,
            seen: Recent::new(values as usize),
            shadowed: 0,
        }
    }

    /// Returns the limit in `known` that has an equal rule, which preserves its counters, or else
    /// `self`.
    pub(crate) fn or_known(self, known: &[Self]) -> Self {
        let same = known.iter().find(|limit| limit.rule == self.rule);
        same.cloned().unwrap_or(self)
    }

    fn argument<'a, 'b>(&mut self, arguments: &'a [Value<'b>]) -> &'a [Value<'b>] {
        let index = match self.index {
            Some(index) => index,
            None => {
                let back = self.rule.index.unsigned_abs() as usize;
                let index = match self.rule.index {
                    0.. => back,
                    _ if back <= arguments.len() => arguments.len() - back,
                    _ => back,
                };
                self.index = Some(index);
                index
            }
        };
        match arguments.get(index) {
            None | Some(Value::Null) => &[],
            Some(Value::List(values)) => values,
            Some(_) => &arguments[index..=index],
        }
    }

    /// Checks the argument's values in order, starting at `next`. After a `Wait` verdict, `next`
    /// points past the value that has to wait.
    pub(crate) fn check(
        &mut self,
        now_ms: u64,
        count: u64,
        arguments: &[Value<'_>],
        next: &mut u32,
    ) -> Verdict {
        let values = self.argument(arguments);
        while let Some(value) = values.get(*next as usize) {
            *next += 1;
            match self.check_value(now_ms as i64, count as i64, value) {
                Verdict::Pass => {}
                other => return other,
            }
        }
        Verdict::Pass
    }

    fn check_value(&mut self, now: i64, count: i64, value: &Value<'_>) -> Verdict {
        let own = self.rule.items.iter().find(|(item, _)| item == value);
        let allowed = own.map_or(self.rule.count, |(_, allowed)| *allowed);
        let duration = self.rule.duration_s * 1_000;
        let refuse = |wait: i64| Verdict::Refuse(wait.max(0) as u64 * MS);
        match self.rule.limits {
            HotLimits::Threads => {
                let under_way = self.seen.get(value).map_or(0, |seen| seen.left);
                if under_way < allowed {
                    Verdict::Pass
                } else {
                    refuse(0)
                }
            }
            _ if allowed == 0 => refuse(duration),
            HotLimits::Rate => {
                let max = allowed + self.rule.burst;
                if count > max {
                    return refuse(duration);
                }
                let full = || ValueState {
                    at_ms: now,
                    left: max - count,
                };
                let (seen, was_known) = self.seen.get_or(value, full);
                if !was_known {
                    return Verdict::Pass;
                }
                let passed = now - seen.at_ms;
                // A timestamp in the future means that the clock was set back.
                if passed > duration || passed < -duration {
                    let more =
                        i128::from(passed.max(0)) * i128::from(allowed) / i128::from(duration);
                    let left = (i128::from(seen.left) + more).min(i128::from(max)) as i64 - count;
                    if left < 0 {
                        return refuse(duration);
                    }
                    *seen = ValueState { at_ms: now, left };
                } else if seen.left >= count {
                    seen.left -= count;
                } else {
                    return refuse(duration - passed + 1);
                }
                Verdict::Pass
            }
            HotLimits::Pacing { queue_ms } => {
                let cost =
                    round(1_000.0 * count as f64 * self.rule.duration_s as f64 / allowed as f64);
                let queue = i64::from(queue_ms);
                let first = || ValueState {
                    at_ms: now,
                    left: 0,
                };
                let (seen, was_known) = self.seen.get_or(value, first);
                if !was_known {
                    return Verdict::Pass;
                }
                let wait = seen.at_ms + cost - now;
                if wait <= 0 || seen.at_ms - now > queue {
                    seen.at_ms = now;
                    Verdict::Pass
                } else if wait < queue {
                    seen.at_ms += cost;
                    Verdict::Wait(wait as u64 * MS)
                } else {
                    refuse(wait - queue + 1)
                }
            }
        }
    }

    /// Returns a recently seen value whose next call would be blocked, if any.
    pub(crate) fn full_value(&self, now_ms: u64) -> Option<&Value<'static>> {
        const LOOKED_AT: usize = 1_000;
        let duration = self.rule.duration_s * 1_000;
        let is_full = |(value, seen): &(&Value<'static>, &ValueState)| {
            let own = self.rule.items.iter().find(|(item, _)| item == *value);
            let allowed = own.map_or(self.rule.count, |(_, allowed)| *allowed);
            match self.rule.limits {
                HotLimits::Threads => seen.left >= allowed,
                HotLimits::Rate => seen.left < 1 && now_ms as i64 - seen.at_ms <= duration,
                HotLimits::Pacing { .. } => allowed == 0,
            }
        };
        let mut newest = self.seen.newest().take(LOOKED_AT);
        newest.find(is_full).map(|(value, _)| value)
    }

    /// Increments the in-flight count of each argument value.
    pub(crate) fn began(&mut self, arguments: &[Value<'_>]) {
        if self.rule.limits == HotLimits::Threads {
            for value in self.argument(arguments) {
                self.seen.get_or(value, ValueState::default).0.left += 1;
            }
        }
    }

    pub(crate) fn ended(&mut self, arguments: &[Value<'_>]) {
        if self.rule.limits == HotLimits::Threads {
            for value in self.argument(arguments) {
                if let Some(seen) = self.seen.get_mut(value) {
                    seen.left = (seen.left - 1).max(0);
                }
            }
        }
    }
}
