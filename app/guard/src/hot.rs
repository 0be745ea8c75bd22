//! Hot parameter rules, which limit each argument value separately
//! (`alibaba/Sentinel:sentinel-extension/sentinel-parameter-flow-control/.../ParamFlowChecker.java`).

use crate::lru_map::LruMap;
use crate::rule::{HotParamControl, ParamRule};
use crate::shape::{Verdict, round_like_java};
use crate::value::Value;

/// Number of argument values that a rule tracks per second of its window.
const VALUES_PER_SECOND: i64 = 4_000;
const VALUES_MAX: i64 = 200_000;
const NS_PER_MS: u64 = 1_000_000;

/// State of one argument value: a token bucket, the time of the last passed call, or an in-flight
/// count, depending on the rule.
#[derive(Clone, Copy, Debug, Default)]
struct ValueState {
    at_ms: i64,
    left: i64,
}

/// Returns a rejection that suggests a retry after `wait_ms`.
fn refuse_for_ms(wait_ms: i64) -> Verdict {
    Verdict::Refuse(wait_ms.max(0) as u64 * NS_PER_MS)
}

#[derive(Clone, Debug)]
pub(crate) struct HotLimit {
    pub(crate) rule: ParamRule,
    /// Resolved argument index. A negative index is resolved once, on the first call.
    index: Option<usize>,
    value_states: LruMap<ValueState>,
    /// Number of calls that this rule would have blocked, if it is a shadow rule.
    pub(crate) shadowed: u64,
}

impl HotLimit {
    pub(crate) fn new(rule: ParamRule) -> Self {
        let values = (VALUES_PER_SECOND * rule.duration_s).min(VALUES_MAX);
        Self {
            rule,
            index: None,
            value_states: LruMap::new(values as usize),
            shadowed: 0,
        }
    }

    /// Returns the limit in `existing` that has an equal rule, which preserves its counters, or
    /// else `self`.
    pub(crate) fn or_existing(self, existing: &[Self]) -> Self {
        let matching = existing.iter().find(|limit| limit.rule == self.rule);
        matching.cloned().unwrap_or(self)
    }

    fn argument_values<'a, 'b>(&mut self, arguments: &'a [Value<'b>]) -> &'a [Value<'b>] {
        let index = match self.index {
            Some(index) => index,
            None => {
                let offset = self.rule.index.unsigned_abs() as usize;
                let index = match self.rule.index {
                    0.. => offset,
                    _ if offset <= arguments.len() => arguments.len() - offset,
                    _ => offset,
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
        let values = self.argument_values(arguments);
        while let Some(value) = values.get(*next as usize) {
            *next += 1;
            match self.check_value(now_ms as i64, count as i64, value) {
                Verdict::Pass => {}
                other => return other,
            }
        }
        Verdict::Pass
    }

    /// Decides on a call that has `value` as its argument and consumes `count` tokens. `now` is in
    /// milliseconds.
    fn check_value(&mut self, now: i64, count: i64, value: &Value<'_>) -> Verdict {
        let specific_limit = self.rule.items.iter().find(|(item, _)| item == value);
        let allowed = specific_limit.map_or(self.rule.count, |(_, allowed)| *allowed);

        match self.rule.limits {
            HotParamControl::Threads => {
                let in_flight = self.value_states.get(value).map_or(0, |state| state.left);
                if in_flight < allowed {
                    Verdict::Pass
                } else {
                    refuse_for_ms(0)
                }
            }
            _ if allowed == 0 => refuse_for_ms(self.rule.duration_s * 1_000),
            HotParamControl::Rate => self.check_rate(now, count, value, allowed),
            HotParamControl::Pacing { queue_ms } => {
                // The time that this call occupies, if `allowed` calls are spread over the
                // duration.
                let cost_ms = round_like_java(
                    1_000.0 * count as f64 * self.rule.duration_s as f64 / allowed as f64,
                );
                self.check_pacing(now, cost_ms, value, queue_ms.into())
            }
        }
    }

    /// Takes `count` tokens from the bucket of `value`, which gains `allowed` tokens per duration.
    fn check_rate(&mut self, now: i64, count: i64, value: &Value<'_>, allowed: i64) -> Verdict {
        let duration_ms = self.rule.duration_s * 1_000;
        let capacity = allowed + self.rule.burst;
        if count > capacity {
            return refuse_for_ms(duration_ms);
        }

        // A new value starts with a full bucket.
        let full = || ValueState {
            at_ms: now,
            left: capacity - count,
        };
        let (state, was_present) = self.value_states.get_or_insert_with(value, full);
        if !was_present {
            return Verdict::Pass;
        }

        // The bucket is refilled only after a whole duration. A timestamp in the future means that
        // the clock was set back.
        let elapsed_ms = now - state.at_ms;
        if elapsed_ms > duration_ms || elapsed_ms < -duration_ms {
            let refill =
                i128::from(elapsed_ms.max(0)) * i128::from(allowed) / i128::from(duration_ms);
            let left = (i128::from(state.left) + refill).min(i128::from(capacity)) as i64 - count;
            if left < 0 {
                return refuse_for_ms(duration_ms);
            }
            *state = ValueState { at_ms: now, left };
        } else if state.left >= count {
            state.left -= count;
        } else {
            return refuse_for_ms(duration_ms - elapsed_ms + 1);
        }
        Verdict::Pass
    }

    /// Schedules a call `cost_ms` after the previous call with `value`, unless it would have to
    /// wait for `queue_ms` or longer.
    fn check_pacing(
        &mut self,
        now: i64,
        cost_ms: i64,
        value: &Value<'_>,
        queue_ms: i64,
    ) -> Verdict {
        let first = || ValueState {
            at_ms: now,
            left: 0,
        };
        let (state, was_present) = self.value_states.get_or_insert_with(value, first);
        if !was_present {
            return Verdict::Pass;
        }

        let wait_ms = state.at_ms + cost_ms - now;
        // No call is scheduled beyond the queue's length, unless the clock was set back.
        let clock_was_set_back = state.at_ms - now > queue_ms;
        if wait_ms <= 0 || clock_was_set_back {
            state.at_ms = now;
            Verdict::Pass
        } else if wait_ms < queue_ms {
            state.at_ms += cost_ms;
            Verdict::Wait(wait_ms as u64 * NS_PER_MS)
        } else {
            refuse_for_ms(wait_ms - queue_ms + 1)
        }
    }

    /// Returns a recently seen value whose next call would be blocked, if any.
    pub(crate) fn exhausted_value(&self, now_ms: u64) -> Option<&Value<'static>> {
        const VALUES_CHECKED_MAX: usize = 1_000;
        let duration = self.rule.duration_s * 1_000;

        let is_full = |(value, state): &(&Value<'static>, &ValueState)| {
            let specific_limit = self.rule.items.iter().find(|(item, _)| item == *value);
            let allowed = specific_limit.map_or(self.rule.count, |(_, allowed)| *allowed);
            match self.rule.limits {
                HotParamControl::Threads => state.left >= allowed,
                HotParamControl::Rate => state.left < 1 && now_ms as i64 - state.at_ms <= duration,
                HotParamControl::Pacing { .. } => allowed == 0,
            }
        };

        let mut newest = self
            .value_states
            .iter_newest_first()
            .take(VALUES_CHECKED_MAX);
        newest.find(is_full).map(|(value, _)| value)
    }

    /// Increments the in-flight count of each argument value.
    pub(crate) fn record_start(&mut self, arguments: &[Value<'_>]) {
        if self.rule.limits == HotParamControl::Threads {
            for value in self.argument_values(arguments) {
                self.value_states
                    .get_or_insert_with(value, ValueState::default)
                    .0
                    .left += 1;
            }
        }
    }

    pub(crate) fn record_completion(&mut self, arguments: &[Value<'_>]) {
        if self.rule.limits == HotParamControl::Threads {
            for value in self.argument_values(arguments) {
                if let Some(state) = self.value_states.get_mut(value) {
                    state.left = (state.left - 1).max(0);
                }
            }
        }
    }
}
