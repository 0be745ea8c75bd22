//! System rules, which limit the whole application
//! (`alibaba/Sentinel:sentinel-core/.../slots/system/SystemRuleManager.java`).

use crate::rule::SystemRule;
use crate::window::CallStatistics;

/// The system limit that blocked a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SystemLimit {
    /// Inbound calls per second.
    Qps,
    /// Number of inbound calls in flight.
    Thread,
    /// Average response time.
    Rt,
    /// Load average of the host.
    Load,
    /// CPU usage of the host.
    Cpu,
}

#[derive(Clone, Debug)]
pub(crate) struct SystemState {
    /// Statistics of all inbound calls.
    pub(crate) node: CallStatistics,
    limits: SystemRule,
    /// Limits of the shadow rules, which only count the calls that they would block.
    shadows: SystemRule,
    /// Load average of the host. This and `cpu` are negative while unknown.
    pub(crate) load: f64,
    pub(crate) cpu: f64,
    pub(crate) watcher: HostUsageSource,
}

/// Source of the host's load and CPU usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum HostUsageSource {
    #[default]
    None,
    /// The guard's monitoring thread.
    Monitor,
    /// The application, through `Guard::set_host_usage`.
    Application,
}

impl Default for SystemState {
    fn default() -> Self {
        Self {
            node: CallStatistics::default(),
            limits: SystemRule::default(),
            shadows: SystemRule::default(),
            watcher: HostUsageSource::default(),
            load: -1.0,
            cpu: -1.0,
        }
    }
}

fn lower_limit(a: Option<f64>, b: Option<f64>) -> Option<f64> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    }
}

impl SystemState {
    /// Replaces the system rules. Returns true if any limit is set.
    pub(crate) fn replace_rules(&mut self, rules: &[SystemRule]) -> bool {
        let smallest = |is_shadow| {
            let rules = rules.iter().filter(|rule| rule.is_shadow == is_shadow);
            rules.fold(SystemRule::default(), |combined, rule| SystemRule {
                load: lower_limit(combined.load, rule.load),
                cpu: lower_limit(combined.cpu, rule.cpu),
                rt_ms: lower_limit(combined.rt_ms, rule.rt_ms),
                threads: lower_limit(combined.threads, rule.threads),
                qps: lower_limit(combined.qps, rule.qps),
                is_shadow: false,
            })
        };

        (self.limits, self.shadows) = (smallest(false), smallest(true));
        [self.limits, self.shadows] != [SystemRule::default(); 2]
    }

    /// Returns true if any rule limits the host's load or CPU usage.
    pub(crate) fn has_host_limits(&self) -> bool {
        let mut limits = [&self.limits, &self.shadows].into_iter();
        limits.any(|limits| limits.load.is_some() || limits.cpu.is_some())
    }

    pub(crate) fn check(&mut self, now_ms: u64, count: u64) -> Result<(), SystemLimit> {
        self.node.advance_to(now_ms);
        self.check_limits(&self.limits, count)
    }

    /// Returns true if a shadow rule would block a call that passed [`check`](Self::check).
    pub(crate) fn shadow_would_block(&self, count: u64) -> bool {
        self.check_limits(&self.shadows, count).is_err()
    }

    fn check_limits(&self, limits: &SystemRule, count: u64) -> Result<(), SystemLimit> {
        let node = &self.node;
        let exceeds = |value: f64, limit: Option<f64>| limit.is_some_and(|limit| value > limit);
        let threads = node.threads as f64;
        if exceeds((node.passed_last_second() + count) as f64, limits.qps) {
            Err(SystemLimit::Qps)
        } else if exceeds(threads, limits.threads) {
            Err(SystemLimit::Thread)
        } else if exceeds(node.average_rt(), limits.rt_ms) {
            Err(SystemLimit::Rt)
        } else if exceeds(self.load, limits.load)
            && threads > 1.0
            && threads > (node.peak_completion_rate() * node.min_rt()) as f64 / 1_000.0
        {
            Err(SystemLimit::Load)
        } else if exceeds(self.cpu, limits.cpu) {
            Err(SystemLimit::Cpu)
        } else {
            Ok(())
        }
    }
}
