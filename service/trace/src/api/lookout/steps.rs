//! Infers the length of a client's steps. A summary is reported as a rate per second, but no report
//! states the period of that rate.

use std::collections::HashMap;

use diwan_wire_hash::fnv1a;

use super::report::ReportedMetric;

/// Maximum number of remembered schedules. Beyond it, all are inferred again.
const SCHEDULES_MAX: usize = 50_000;
/// Number of different times after which their common divisor counts as the step. Behind a load
/// balancer, a node may see only every second step for a while.
const CONCLUSIVE_TIMES: u32 = 10;

/// The evidence about one client and priority.
#[derive(Clone, Copy, Debug, Default)]
struct StepEvidence {
    /// The ratio of a counter's count to its rate.
    counted_ms: Option<i64>,
    /// The greatest common divisor of the reported times, which are multiples of the step.
    divisor_ms: i64,
    last_time_ms: i64,
    times: u32,
}

#[derive(Debug, Default)]
pub(super) struct StepLengths(HashMap<u64, StepEvidence>);

fn greatest_common_divisor(mut left: i64, mut right: i64) -> i64 {
    while right != 0 {
        (left, right) = (right, left % right);
    }
    left.abs()
}

fn schedule_key(instance: &str, metric: &ReportedMetric) -> u64 {
    let parts = metric.schedule().into_iter().chain([instance]);
    fnv1a(parts.flat_map(|part| part.bytes().chain([0])))
}

/// Source: sofastack/sofa-lookout:client/lookout-core/.../config/LookoutConfig.java
fn default_step_ms(metric: &ReportedMetric) -> i64 {
    let [_, priority] = metric.schedule();
    match priority.to_ascii_lowercase().as_str() {
        "high" => 2_000,
        "low" => 60_000,
        _ => 30_000,
    }
}

impl StepLengths {
    pub(super) fn observe(&mut self, instance: &str, metric: &ReportedMetric) {
        if self.0.len() >= SCHEDULES_MAX {
            self.0.clear();
        }

        let evidence = self.0.entry(schedule_key(instance, metric)).or_default();
        evidence.counted_ms = metric.evident_step_ms().or(evidence.counted_ms);
        if let Some(time_ms) = metric.time_ms().filter(|_| metric.has_exact_step_time())
            && time_ms != evidence.last_time_ms
        {
            evidence.divisor_ms = greatest_common_divisor(evidence.divisor_ms, time_ms);
            evidence.last_time_ms = time_ms;
            evidence.times = evidence.times.saturating_add(1);
        }
    }

    pub(super) fn step_ms(&self, instance: &str, metric: &ReportedMetric) -> i64 {
        let evidence = self
            .0
            .get(&schedule_key(instance, metric))
            .copied()
            .unwrap_or_default();
        let default_ms = default_step_ms(metric);
        let contradicts_default = evidence.divisor_ms % default_ms != 0;

        match evidence.counted_ms {
            Some(step_ms) => step_ms,
            None if evidence.times >= CONCLUSIVE_TIMES => evidence.divisor_ms,
            None if evidence.times >= 2 && contradicts_default => evidence.divisor_ms,
            None => greatest_common_divisor(default_ms, evidence.divisor_ms),
        }
    }
}
