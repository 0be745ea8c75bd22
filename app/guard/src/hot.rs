//! Hot parameters: a limit for each value (`alibaba/Sentinel:sentinel-extension/sentinel-parameter-flow-control/.../ParamFlowChecker.java`).

use crate::recent::Recent;
use crate::rule::{HotLimits, ParamRule};
use crate::shape::{Verdict, round};
use crate::value::Value;

/// Values that a rule remembers for each second that it looks back.
const VALUES_A_SECOND: i64 = 4_000;
const VALUES_MAX: i64 = 200_000;
const MS: u64 = 1_000_000;

/// A value's bucket, or when its last call passed, or how many are under way.
#[derive(Clone, Copy, Debug, Default)]
struct ValueState {
    at_ms: i64,
    left: i64,
}

#[derive(Clone, Debug)]
pub(crate) struct HotLimit {
    pub(crate) rule: ParamRule,
    /// An index from the end is fixed by the first call.
    index: Option<usize>,
    seen: Recent<ValueState>,
    /// Calls that it would have refused, if it only counts them.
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

    /// Everything that was counted under an equal rule.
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

    /// Asks for one value after the other, from `next` on, which a wait leaves behind the value that waits.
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
                // One that lies in the future is from before the clock was set back.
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

    /// A value whose next call would be refused, of those that came last.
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

    /// Counts calls under way by their values.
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
