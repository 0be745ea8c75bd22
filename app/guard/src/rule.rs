//! Internal representation of rules. [`crate::read`] builds it from Sentinel's JSON.

/// The callers that a flow rule applies to (Sentinel's `limitApp`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LimitedCaller {
    /// All callers together.
    All,
    /// One named caller.
    Caller(String),
    /// Each caller that no other rule of the resource names.
    Others,
}

/// The calls that a flow rule counts (Sentinel's `strategy`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CountedCalls {
    /// Calls of the resource itself.
    Own,
    /// Calls of a related resource.
    Related(String),
    /// Calls that arrived through the named entrance.
    Entrance(String),
}

/// The metric that a flow rule limits, and its control behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlowControl {
    /// Limits the number of calls in flight.
    Threads,
    /// Limits calls per second and blocks the excess.
    Rate,
    /// Limits calls per second, starting from a lower limit after an idle period.
    WarmUp { period_s: u32 },
    /// Limits calls per second by queueing them at even intervals.
    Pacing { queue_ms: u32 },
    /// Combines warm-up and pacing.
    WarmUpPacing { period_s: u32, queue_ms: u32 },
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct FlowRule {
    pub(crate) resource: String,
    pub(crate) is_pattern: bool,
    pub(crate) limited_caller: LimitedCaller,
    pub(crate) count: f64,
    pub(crate) counted: CountedCalls,
    pub(crate) limits: FlowControl,
    /// Cluster settings, if the limit applies to the whole cluster.
    pub(crate) cluster: Option<ClusterSettings>,
    /// Shadow mode: the rule only counts the calls that it would block.
    pub(crate) is_shadow: bool,
}

/// Settings of a cluster flow rule, including whether it is enforced locally when no token server
/// is available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClusterSettings {
    /// ID of the rule on the token server.
    pub(crate) flow_id: i64,
    pub(crate) falls_back_to_local: bool,
}

/// Condition that opens a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum TripCondition {
    /// The share of calls slower than `longest_ms` exceeds `ratio`.
    SlowRatio { longest_ms: u64, ratio: f64 },
    /// The share of failed calls exceeds this value.
    ErrorRatio(f64),
    /// The number of failed calls exceeds this value.
    Errors(f64),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DegradeRule {
    pub(crate) resource: String,
    pub(crate) is_pattern: bool,
    pub(crate) trip: TripCondition,
    pub(crate) open_s: u32,
    pub(crate) calls_min: u32,
    pub(crate) interval_ms: u32,
    pub(crate) is_shadow: bool,
}

/// The metric that a hot parameter rule limits, and its control behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HotParamControl {
    Threads,
    Rate,
    Pacing { queue_ms: u32 },
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ParamRule {
    pub(crate) resource: String,
    pub(crate) is_pattern: bool,
    pub(crate) index: i32,
    pub(crate) count: i64,
    pub(crate) burst: i64,
    pub(crate) duration_s: i64,
    pub(crate) limits: HotParamControl,
    /// Argument values that have their own limit.
    pub(crate) items: Vec<(crate::Value<'static>, i64)>,
    pub(crate) is_shadow: bool,
}

/// Limits for the whole application. With several rules, the lowest value of each limit applies.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct SystemRule {
    pub(crate) load: Option<f64>,
    pub(crate) cpu: Option<f64>,
    pub(crate) rt_ms: Option<f64>,
    pub(crate) threads: Option<f64>,
    pub(crate) qps: Option<f64>,
    pub(crate) is_shadow: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AuthorityRule {
    pub(crate) resource: String,
    pub(crate) is_pattern: bool,
    pub(crate) callers: Vec<String>,
    /// True if `callers` is an allow list, false if it is a deny list.
    pub(crate) is_allow_list: bool,
    pub(crate) is_shadow: bool,
}

/// A set of rules of all kinds. A kind is `None` if the input did not mention it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rules {
    pub(crate) flow: Option<Vec<FlowRule>>,
    pub(crate) degrade: Option<Vec<DegradeRule>>,
    pub(crate) param: Option<Vec<ParamRule>>,
    pub(crate) system: Option<Vec<SystemRule>>,
    pub(crate) authority: Option<Vec<AuthorityRule>>,
}

impl Rules {
    /// Returns the total number of rules.
    pub fn count(&self) -> usize {
        fn count_of<T>(rules: &Option<Vec<T>>) -> usize {
            rules.as_ref().map_or(0, Vec::len)
        }
        count_of(&self.flow)
            + count_of(&self.degrade)
            + count_of(&self.param)
            + count_of(&self.system)
            + count_of(&self.authority)
    }

    /// Returns an empty list for each kind that is present.
    pub(crate) fn with_empty_lists(&self) -> Self {
        Self {
            flow: self.flow.as_ref().map(|_| Vec::new()),
            degrade: self.degrade.as_ref().map(|_| Vec::new()),
            param: self.param.as_ref().map(|_| Vec::new()),
            system: self.system.as_ref().map(|_| Vec::new()),
            authority: self.authority.as_ref().map(|_| Vec::new()),
        }
    }

    /// Replaces the rules of each kind that is present in `newer`.
    pub(crate) fn replace(&mut self, newer: Self) {
        self.flow = newer.flow.or(self.flow.take());
        self.degrade = newer.degrade.or(self.degrade.take());
        self.param = newer.param.or(self.param.take());
        self.system = newer.system.or(self.system.take());
        self.authority = newer.authority.or(self.authority.take());
    }
}
