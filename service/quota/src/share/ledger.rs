//! Token accounting for cluster flow rules and parameter flow rules.
//!
//! Sources:
//! `alibaba/Sentinel:sentinel-cluster/sentinel-cluster-server-default/.../flow/ClusterFlowChecker.java`, `ClusterParamFlowChecker.java`, `statistic/limit/RequestLimiter.java`.

use std::collections::HashMap;

use diwan_sentinel::Status;
use serde::{Deserialize, Serialize};

use super::window::{Part, Window};
use crate::state::{Kind, Rule, Ruleset};

/// Maximum number of distinct parameter values per window bucket. Further requests get the status
/// `TooMany`.
const ARGUMENTS_MAX: usize = 50_000;
/// Minimum limit, in tokens per second, at which followers receive extra tokens as a lease.
const EXTRA_FROM: f64 = 1_000.0;

/// A client's request for tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenDemand {
    /// ID of the cluster rule.
    pub flow_id: i64,
    /// Number of tokens requested.
    pub count: i32,
    /// Type of the request: flow or parameter flow.
    pub tokens: Tokens,
    /// Number of extra tokens that the forwarding node would like as a lease.
    #[serde(default)]
    pub wish: u32,
}

/// The type of a token request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tokens {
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
    pub fn none(status: Status) -> Self {
        Self {
            status,
            remaining: 0,
            wait_ms: 0,
            extra: 0,
        }
    }
}

/// The time and cluster context of a token decision.
pub struct Moment<'a> {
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
pub struct Figures {
    /// Tokens granted per second.
    pub pass: f64,
    /// Tokens denied per second.
    pub blocked: f64,
    /// The five parameter values with the most granted tokens, with their rates.
    pub arguments: Vec<(Vec<u8>, f64)>,
}

/// Granted tokens per parameter value in one window bucket.
type Arguments = HashMap<Vec<u8>, u64>;

struct Counter {
    shape: (u64, u64),
    window: Window,
    /// Per-parameter counts of each bucket, with the bucket's number.
    arguments: Vec<(u64, Arguments)>,
}

/// Sliding-window counts of the tokens granted for all rules.
#[derive(Default)]
pub struct Ledger {
    counters: HashMap<(Kind, i64), Counter>,
    questions: HashMap<String, Window>,
}

impl Ledger {
    /// Drops the counters of rules and namespaces that no longer exist.
    pub fn keep(&mut self, rules: &Ruleset) {
        self.counters.retain(|key, _| rules.rules.contains_key(key));
        let is_known = |name: &str| rules.namespaces.iter().any(|(known, _)| known == name);
        self.questions.retain(|name, _| is_known(name));
    }

    /// Decides one token request and records the result.
    pub fn decide(&mut self, rules: &Ruleset, at: &Moment<'_>, ask: &TokenDemand) -> Grant {
        let kind = match &ask.tokens {
            Tokens::Flow { .. } => Kind::Flow,
            Tokens::Param(_) => Kind::Param,
        };
        let is_empty = matches!(&ask.tokens, Tokens::Param(values) if values.is_empty());
        if ask.flow_id <= 0 || ask.count <= 0 || is_empty {
            return Grant::none(Status::BadRequest);
        }
        let Some((rule, namespace)) = rules.rules.get(&(kind, ask.flow_id)) else {
            return Grant::none(Status::NoRule);
        };
        let (namespace, config) = &rules.namespaces[*namespace];
        let part_ms = rule.window_ms / rule.samples;
        if at.now_ms < at.foreign_ms + rule.window_ms - part_ms {
            return Grant::none(Status::Fail);
        }
        if !self.questions.contains_key(namespace) {
            self.questions
                .insert(namespace.clone(), Window::new(1_000, 10));
        }
        let mut extra_max = 0;
        if let Some(questions) = self.questions.get_mut(namespace) {
            questions.turn(at.now_ms);
            if (questions.sum().pass + 1) as f64 > config.max_allowed_qps {
                return Grant::none(Status::TooMany);
            }
            questions.add(Part {
                pass: 1,
                ..Part::default()
            });
            // Leased tokens also count against the namespace's request limit.
            let left = config.max_allowed_qps - questions.sum().pass as f64;
            extra_max = if config.max_allowed_qps >= EXTRA_FROM {
                (left / 4.0) as u32
            } else {
                0
            };
        }
        let clients = if rule.is_per_client {
            (at.clients)(namespace) as f64
        } else {
            1.0
        };
        let counter = self.counter(rule);
        counter.window.turn(at.now_ms);
        let grant = match &ask.tokens {
            Tokens::Flow { has_priority } => {
                let limit = rule.count * clients * config.exceed_count;
                let may_borrow = has_priority.then_some(config.max_occupy_ratio * limit);
                counter.flow(rule, limit, may_borrow, ask, extra_max)
            }
            Tokens::Param(values) => {
                let part = at.now_ms / part_ms;
                counter.param(rule, clients, part, values, ask.count as u64)
            }
        };
        if grant.extra > 0
            && let Some(questions) = self.questions.get_mut(namespace)
        {
            questions.add(Part {
                pass: grant.extra.into(),
                ..Part::default()
            });
        }
        grant
    }

    /// Returns the number of token requests decided for a namespace in the last second.
    pub fn questions(&mut self, namespace: &str, now_ms: u64) -> u64 {
        self.questions.get_mut(namespace).map_or(0, |questions| {
            questions.turn(now_ms);
            questions.sum().pass
        })
    }

    fn counter(&mut self, rule: &Rule) -> &mut Counter {
        let shape = (rule.window_ms, rule.samples);
        let new = || Counter {
            shape,
            window: Window::new(rule.window_ms, rule.samples),
            arguments: Vec::new(),
        };
        let counter = self.counters.entry((rule.kind, rule.flow_id));
        let counter = counter.or_insert_with(new);
        if counter.shape != shape {
            *counter = new();
        }
        counter
    }

    /// Returns a rule's metrics over its last window.
    pub fn figures(&mut self, rule: &Rule, now_ms: u64) -> Figures {
        let counter = self.counter(rule);
        counter.window.turn(now_ms);
        let seconds = rule.window_ms as f64 / 1_000.0;
        let sum = *counter.window.sum();
        let mut arguments: HashMap<&Vec<u8>, u64> = HashMap::new();
        let oldest = (now_ms * rule.samples / rule.window_ms).saturating_sub(rule.samples - 1);
        for (_, part) in counter.arguments.iter().filter(|(at, _)| *at >= oldest) {
            for (argument, count) in part {
                *arguments.entry(argument).or_default() += count;
            }
        }
        let mut arguments: Vec<_> = arguments.into_iter().collect();
        arguments.sort_unstable_by(|a, b| b.1.cmp(&a.1).then(a.0.cmp(b.0)));
        let arguments = arguments.into_iter().take(5);
        Figures {
            pass: sum.pass as f64 / seconds,
            blocked: sum.blocked as f64 / seconds,
            arguments: arguments
                .map(|(argument, count)| (argument.clone(), count as f64 / seconds))
                .collect(),
        }
    }
}

impl Counter {
    fn flow(
        &mut self,
        rule: &Rule,
        limit: f64,
        may_borrow: Option<f64>,
        ask: &TokenDemand,
        extra_max: u32,
    ) -> Grant {
        let (count, window) = (ask.count as u64, &mut self.window);
        let seconds = rule.window_ms as f64 / 1_000.0;
        let remaining = limit - window.sum().pass as f64 / seconds - count as f64;
        if remaining >= 0.0 {
            let extra = if limit >= EXTRA_FROM && may_borrow.is_none() {
                ask.wish.min((remaining / 4.0) as u32).min(extra_max)
            } else {
                0
            };
            window.add(Part {
                pass: count + u64::from(extra),
                ..Part::default()
            });
            return Grant {
                status: Status::Ok,
                remaining: remaining as i32,
                wait_ms: 0,
                extra,
            };
        }
        if let Some(most) = may_borrow
            && window.sum().borrowed as f64 / seconds <= most
            && let Some(wait) = window.lend(count, limit)
        {
            return Grant {
                status: Status::Wait,
                remaining: 0,
                wait_ms: wait as i32,
                extra: 0,
            };
        }
        self.blocked(count)
    }

    fn blocked(&mut self, count: u64) -> Grant {
        self.window.add(Part {
            blocked: count,
            ..Part::default()
        });
        Grant::none(Status::Blocked)
    }

    fn param(
        &mut self,
        rule: &Rule,
        clients: f64,
        part: u64,
        values: &[Vec<u8>],
        count: u64,
    ) -> Grant {
        self.arguments.retain(|(at, _)| *at + rule.samples > part);
        let seconds = rule.window_ms as f64 / 1_000.0;
        let mut remaining = -1.0;
        for value in values {
            let passed = self
                .arguments
                .iter()
                .filter_map(|(_, part)| part.get(value));
            let passed: u64 = passed.sum();
            let limit = rule.items.get(value).copied().unwrap_or(rule.count) * clients;
            remaining = limit - passed as f64 / seconds - count as f64;
            if remaining < 0.0 {
                return self.blocked(count);
            }
        }
        if self.arguments.last().is_none_or(|(at, _)| *at != part) {
            self.arguments.push((part, Arguments::new()));
        }
        if let Some((_, part)) = self.arguments.last_mut() {
            if part.len() + values.len() > ARGUMENTS_MAX {
                return Grant::none(Status::TooMany);
            }
            for value in values {
                *part.entry(value.clone()).or_default() += count;
            }
        }
        self.window.add(Part {
            pass: count,
            ..Part::default()
        });
        Grant {
            status: Status::Ok,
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
    use diwan_sentinel::Status;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(status: &Status, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_i8(*status as i8)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Status, D::Error> {
        Ok(match i8::deserialize(from)? {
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
