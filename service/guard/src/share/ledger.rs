//! Token accounting for cluster flow rules and parameter flow rules.
//!
//! Sources:
//! `alibaba/Sentinel:sentinel-cluster/sentinel-cluster-server-default/.../flow/ClusterFlowChecker.java`, `ClusterParamFlowChecker.java`, `statistic/limit/RequestLimiter.java`.

use std::collections::HashMap;

use diwan_core_call::{Admission, Rate, TokenBuckets};
use diwan_wire_sentinel::{BucketRequest, Status};
use serde::{Deserialize, Serialize};

use super::window::{Bucket, SlidingWindow};
use crate::state::{ClusterRule, Ruleset, StoredRuleKind};

/// Maximum number of distinct parameter values per window bucket. Further requests get the status
/// `TooMany`.
const PARAMETER_VALUES_MAX: usize = 50_000;
/// Minimum limit, in tokens per second, at which followers receive extra tokens as a lease.
const LEASE_LIMIT_MIN: f64 = 1_000.0;
/// A lease is at most this fraction of the remaining capacity, so that other nodes still get some.
const LEASE_SHARE_MAX: f64 = 0.25;

/// A client's request for tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenDemand {
    /// ID of the cluster rule.
    pub flow_id: i64,
    /// Number of tokens requested.
    pub count: i32,
    /// Type of the request: flow or parameter flow.
    pub tokens: TokenKind,
    /// Number of extra tokens that the forwarding node would like as a lease.
    #[serde(default)]
    pub wish: u32,
}

/// The type of a token request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenKind {
    /// Tokens of a flow rule.
    Flow {
        /// Whether the call is prioritised, which lets it wait for tokens of the next bucket.
        has_priority: bool,
    },
    /// Tokens of a parameter flow rule for these parameter values, each in its wire encoding.
    Param(Vec<Vec<u8>>),
}

/// The decision on a token request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    #[serde(with = "status")]
    /// Whether the calls may proceed.
    pub status: Status,
    /// Number of tokens that remain.
    pub remaining: i32,
    /// Time that the calls must wait before proceeding, in milliseconds.
    pub wait_ms: i32,
    /// Extra tokens leased to the forwarding node.
    #[serde(default)]
    pub extra: u32,
}

impl Grant {
    /// Returns a decision with `status` that grants no tokens.
    pub fn without_tokens(status: Status) -> Self {
        Self {
            status,
            remaining: 0,
            wait_ms: 0,
            extra: 0,
        }
    }
}

/// The time and cluster context of a token decision.
pub struct DecisionContext<'a> {
    /// Current time, in milliseconds.
    pub now_ms: u64,
    /// Latest time at which a token granted by an earlier leader may have been used, in
    /// milliseconds.
    pub foreign_ms: u64,
    /// Returns the number of a namespace's clients in the whole cluster.
    pub clients: &'a dyn Fn(&str) -> u32,
}

/// Metrics of a rule over its last window, as rates per second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RuleRates {
    /// Tokens granted per second.
    pub pass: f64,
    /// Tokens denied per second.
    pub blocked: f64,
    /// The five parameter values with the most granted tokens, with their rates.
    pub arguments: Vec<(Vec<u8>, f64)>,
}

/// Granted tokens per parameter value in one window bucket.
type ParameterCounts = HashMap<Vec<u8>, u64>;

struct RuleCounter {
    shape: (u64, u64),
    window: SlidingWindow,
    /// Per-parameter counts of each bucket, with the bucket's number.
    arguments: Vec<(u64, ParameterCounts)>,
}

/// Sliding-window counts of the tokens granted for all rules.
#[derive(Default)]
pub struct Ledger {
    counters: HashMap<(StoredRuleKind, i64), RuleCounter>,
    request_windows: HashMap<String, SlidingWindow>,
    /// The buckets that network proxies share. They have no rule.
    buckets: TokenBuckets,
    /// The time of the first request for such a bucket. Proxies restore their debts when it changes.
    bucket_table_id: Option<i32>,
}

impl Ledger {
    /// Drops the counters of rules and namespaces that no longer exist.
    pub fn retain_rules(&mut self, rules: &Ruleset) {
        self.counters.retain(|key, _| rules.rules.contains_key(key));
        let exists = |name: &str| {
            rules
                .namespaces
                .iter()
                .any(|(existing, _)| existing == name)
        };
        self.request_windows.retain(|name, _| exists(name));
    }

    /// Decides one token request and records the result.
    pub fn decide(
        &mut self,
        rules: &Ruleset,
        context: &DecisionContext<'_>,
        demand: &TokenDemand,
    ) -> Grant {
        if let TokenKind::Param(arguments) = &demand.tokens
            && let Some(request) = BucketRequest::from_arguments(demand.flow_id, arguments)
        {
            return self.decide_bucket(request, context.now_ms);
        }

        let kind = match &demand.tokens {
            TokenKind::Flow { .. } => StoredRuleKind::Flow,
            TokenKind::Param(_) => StoredRuleKind::Param,
        };

        let is_empty = matches!(&demand.tokens, TokenKind::Param(values) if values.is_empty());
        if demand.flow_id <= 0 || demand.count <= 0 || is_empty {
            return Grant::without_tokens(Status::BadRequest);
        }

        let Some((rule, namespace)) = rules.rules.get(&(kind, demand.flow_id)) else {
            return Grant::without_tokens(Status::NoRule);
        };
        let (namespace, config) = &rules.namespaces[*namespace];

        let bucket_ms = rule.window_ms / rule.samples;

        // A new leader grants nothing until the tokens of its predecessor have left the window.
        if context.now_ms < context.foreign_ms + rule.window_ms - bucket_ms {
            return Grant::without_tokens(Status::Fail);
        }

        let Some(extra_max) = self.admit_request(namespace, config.max_allowed_qps, context.now_ms)
        else {
            return Grant::without_tokens(Status::TooMany);
        };

        // The limit of a per-client rule is multiplied by the number of connected clients.
        let clients = if rule.is_per_client {
            (context.clients)(namespace) as f64
        } else {
            1.0
        };

        let counter = self.counter_for(rule);
        counter.window.advance_to(context.now_ms);
        let grant = match &demand.tokens {
            TokenKind::Flow { has_priority } => {
                let limit = rule.count * clients * config.exceed_count;
                let borrow_limit = has_priority.then_some(config.max_occupy_ratio * limit);
                counter.decide_flow(rule, limit, borrow_limit, demand, extra_max)
            }
            TokenKind::Param(values) => {
                let bucket = context.now_ms / bucket_ms;
                counter.decide_param(rule, clients, bucket, values, demand.count as u64)
            }
        };

        // Leased tokens also count against the namespace's request limit.
        if grant.extra > 0
            && let Some(requests) = self.request_windows.get_mut(namespace)
        {
            requests.add(Bucket {
                pass: grant.extra.into(),
                ..Bucket::default()
            });
        }
        grant
    }

    fn decide_bucket(&mut self, request: BucketRequest, now_ms: u64) -> Grant {
        let rate = Rate {
            interval_ns: request.interval_ns,
            burst: request.burst,
        };
        let grant = match self.buckets.take(request.key, rate, now_ms * 1_000_000) {
            Admission::Empty(wait_ns) => Grant {
                wait_ms: i32::try_from(wait_ns.div_ceil(1_000_000)).unwrap_or(i32::MAX),
                ..Grant::without_tokens(Status::Blocked)
            },
            _ => Grant::without_tokens(Status::Ok),
        };
        Grant {
            remaining: *self
                .bucket_table_id
                .get_or_insert((now_ms % (1 << 31)) as i32),
            ..grant
        }
    }

    /// Counts a request against its namespace's limit of requests per second. Returns the largest
    /// lease that the limit allows, or `None` if the request exceeds the limit.
    fn admit_request(&mut self, namespace: &str, qps_max: f64, now_ms: u64) -> Option<u32> {
        // Unlike `entry`, this allocates the name only for a new namespace.
        if !self.request_windows.contains_key(namespace) {
            self.request_windows
                .insert(namespace.to_owned(), SlidingWindow::new(1_000, 10));
        }
        let requests = self.request_windows.get_mut(namespace)?;

        requests.advance_to(now_ms);
        if (requests.sum().pass + 1) as f64 > qps_max {
            return None;
        }
        requests.add(Bucket {
            pass: 1,
            ..Bucket::default()
        });

        let remaining_requests = qps_max - requests.sum().pass as f64;
        Some(if qps_max >= LEASE_LIMIT_MIN {
            (remaining_requests * LEASE_SHARE_MAX) as u32
        } else {
            0
        })
    }

    /// Returns the number of token requests decided for a namespace in the last second.
    pub fn recent_request_count(&mut self, namespace: &str, now_ms: u64) -> u64 {
        self.request_windows
            .get_mut(namespace)
            .map_or(0, |requests| {
                requests.advance_to(now_ms);
                requests.sum().pass
            })
    }

    fn counter_for(&mut self, rule: &ClusterRule) -> &mut RuleCounter {
        let shape = (rule.window_ms, rule.samples);
        let new_counter = || RuleCounter {
            shape,
            window: SlidingWindow::new(rule.window_ms, rule.samples),
            arguments: Vec::new(),
        };
        let counter = self
            .counters
            .entry((rule.kind, rule.flow_id))
            .or_insert_with(new_counter);

        if counter.shape != shape {
            *counter = new_counter();
        }
        counter
    }

    /// Returns a rule's metrics over its last window.
    pub fn rule_rates(&mut self, rule: &ClusterRule, now_ms: u64) -> RuleRates {
        let counter = self.counter_for(rule);
        counter.window.advance_to(now_ms);
        let seconds = rule.window_ms as f64 / 1_000.0;
        let sum = *counter.window.sum();

        let mut arguments: HashMap<&Vec<u8>, u64> = HashMap::new();
        let oldest = (now_ms * rule.samples / rule.window_ms).saturating_sub(rule.samples - 1);
        for (_, bucket) in counter
            .arguments
            .iter()
            .filter(|(bucket_number, _)| *bucket_number >= oldest)
        {
            for (argument, count) in bucket {
                *arguments.entry(argument).or_default() += count;
            }
        }

        let mut arguments: Vec<_> = arguments.into_iter().collect();
        arguments.sort_unstable_by(|a, b| b.1.cmp(&a.1).then(a.0.cmp(b.0)));
        let arguments = arguments.into_iter().take(5);

        RuleRates {
            pass: sum.pass as f64 / seconds,
            blocked: sum.blocked as f64 / seconds,
            arguments: arguments
                .map(|(argument, count)| (argument.clone(), count as f64 / seconds))
                .collect(),
        }
    }
}

impl RuleCounter {
    /// Decides a request for a flow rule with `limit` tokens per second. A prioritised request has
    /// a `borrow_limit`, and may wait for tokens of the next bucket. Any other may get a lease of
    /// up to `extra_max` extra tokens.
    fn decide_flow(
        &mut self,
        rule: &ClusterRule,
        limit: f64,
        borrow_limit: Option<f64>,
        demand: &TokenDemand,
        extra_max: u32,
    ) -> Grant {
        let count = demand.count as u64;
        let window = &mut self.window;
        let seconds = rule.window_ms as f64 / 1_000.0;
        // The limit is a rate, so the window's total is converted to tokens per second.
        let remaining = limit - window.sum().pass as f64 / seconds - count as f64;

        if remaining >= 0.0 {
            let extra = if limit >= LEASE_LIMIT_MIN && borrow_limit.is_none() {
                demand
                    .wish
                    .min((remaining * LEASE_SHARE_MAX) as u32)
                    .min(extra_max)
            } else {
                0
            };
            // Leased tokens count as used immediately.
            window.add(Bucket {
                pass: count + u64::from(extra),
                ..Bucket::default()
            });
            return Grant {
                status: Status::Ok,
                remaining: remaining as i32,
                wait_ms: 0,
                extra,
            };
        }

        if let Some(borrowed_max) = borrow_limit
            && window.sum().borrowed as f64 / seconds <= borrowed_max
            && let Some(wait_ms) = window.borrow_from_next_bucket(count, limit)
        {
            return Grant {
                status: Status::Wait,
                remaining: 0,
                wait_ms: wait_ms as i32,
                extra: 0,
            };
        }
        self.record_blocked(count)
    }

    fn record_blocked(&mut self, count: u64) -> Grant {
        self.window.add(Bucket {
            blocked: count,
            ..Bucket::default()
        });
        Grant::without_tokens(Status::Blocked)
    }

    /// Decides a request for a parameter flow rule. It passes only if every value is within its own
    /// limit. `bucket` is the number of the current window bucket.
    fn decide_param(
        &mut self,
        rule: &ClusterRule,
        clients: f64,
        bucket: u64,
        values: &[Vec<u8>],
        count: u64,
    ) -> Grant {
        // Drop the buckets that have left the window.
        self.arguments
            .retain(|(number, _)| *number + rule.samples > bucket);

        let seconds = rule.window_ms as f64 / 1_000.0;
        let mut remaining = -1.0;
        for value in values {
            let passed = self
                .arguments
                .iter()
                .filter_map(|(_, counts)| counts.get(value));
            let passed: u64 = passed.sum();
            let limit = rule.items.get(value).copied().unwrap_or(rule.count) * clients;
            remaining = limit - passed as f64 / seconds - count as f64;
            if remaining < 0.0 {
                return self.record_blocked(count);
            }
        }

        // All values have passed, so count them in the current bucket.
        if self
            .arguments
            .last()
            .is_none_or(|(number, _)| *number != bucket)
        {
            self.arguments.push((bucket, ParameterCounts::new()));
        }
        if let Some((_, counts)) = self.arguments.last_mut() {
            if counts.len() + values.len() > PARAMETER_VALUES_MAX {
                return Grant::without_tokens(Status::TooMany);
            }
            for value in values {
                *counts.entry(value.clone()).or_default() += count;
            }
        }

        self.window.add(Bucket {
            pass: count,
            ..Bucket::default()
        });
        Grant {
            status: Status::Ok,
            // Several values have no single remainder, which is reported as -1.
            remaining: if values.len() > 1 {
                -1
            } else {
                remaining as i32
            },
            wait_ms: 0,
            extra: 0,
        }
    }
}

/// Serde adapter that encodes a token status as its numeric code.
mod status {
    use diwan_wire_sentinel::Status;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(
        status: &Status,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_i8(*status as i8)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Status, D::Error> {
        Ok(match i8::deserialize(deserializer)? {
            0 => Status::Ok,
            1 => Status::Blocked,
            2 => Status::Wait,
            3 => Status::NoRule,
            -2 => Status::TooMany,
            -4 => Status::BadRequest,
            _ => Status::Fail,
        })
    }
}
