use std::sync::Arc;
use std::time::Duration;

use regex_lite::Regex;
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, hash_of};
use crate::request::Request;

/// The action that a route applies to a request.
#[derive(Debug)]
pub(crate) enum Action {
    Forward(Box<Forward>),
    Redirect(Redirect),
    /// Responds directly from the proxy.
    Direct {
        status: u16,
        body: String,
    },
}

/// Settings for forwarding a request to a cluster.
#[derive(Debug)]
pub(crate) struct Forward {
    pub(crate) targets: Targets,
    /// Response timeout. The default is 60 s (`mosn/mosn:pkg/types/const.go`, GlobalTimeout).
    pub(crate) timeout: Duration,
    pub(crate) retry: Option<RetryPolicy>,
    pub(crate) rewrite: Rewrite,
    pub(crate) request_headers: HeaderOptions,
    pub(crate) response_headers: Arc<HeaderOptions>,
    /// Request attribute whose hash selects the host.
    pub(crate) hash: Option<HashKey>,
    pub(crate) mirror: Option<Mirror>,
}

/// The request attribute used for hash-based load balancing.
#[derive(Debug)]
pub(crate) enum HashKey {
    Header(String),
    Cookie(String),
    SourceIp,
}

impl HashKey {
    pub(crate) fn hash(&self, request: &dyn Request) -> Option<u64> {
        match self {
            Self::Header(name) => request.header(name).map(|value| hash_of(&*value)),
            Self::Cookie(name) => {
                let cookies = request.header("cookie")?;
                let mut cookies = cookies
                    .split(';')
                    .filter_map(|pair| pair.trim().split_once('='));
                cookies
                    .find(|(key, _)| key == name)
                    .map(|(_, value)| hash_of(value))
            }
            Self::SourceIp => Some(hash_of(&request.peer().ip())),
        }
    }
}

/// The target clusters of a route, with their weights.
#[derive(Debug)]
pub(crate) enum Targets {
    One(Target),
    Weighted {
        total: u32,
        parts: Vec<(u32, Target)>,
    },
}

/// A cluster and the subset of its hosts that a route uses.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) name: String,
    /// The cluster, or `None` if it does not exist.
    pub(crate) cluster: Option<Arc<Cluster>>,
    /// Index of the cluster's host group; see [`Cluster::group`].
    pub(crate) group: usize,
}

impl Targets {
    pub(crate) fn pick(&self, random: impl FnOnce() -> u32) -> &Target {
        match self {
            Self::One(target) => target,
            Self::Weighted { total, parts } => {
                let mut left = random() % total;
                let found = parts.iter().find(|(weight, _)| {
                    let found = left < *weight;
                    left = left.saturating_sub(*weight);
                    found
                });
                // A part is always found, because the weights add up to the total.
                &found.unwrap_or(&parts[0]).1
            }
        }
    }

    /// Returns the clusters with their shares in percent.
    pub(crate) fn shares(&self) -> Vec<(u32, &Target)> {
        match self {
            Self::One(target) => vec![(100, target)],
            Self::Weighted { total, parts } => {
                let shares = parts
                    .iter()
                    .map(|(weight, target)| (weight * 100 / total, target));
                shares.collect()
            }
        }
    }

    pub(crate) fn all(&self) -> Vec<&Target> {
        match self {
            Self::One(target) => vec![target],
            Self::Weighted { parts, .. } => parts.iter().map(|(_, target)| target).collect(),
        }
    }
}

/// Policy for retrying a request that may already have been executed.
#[derive(Clone, Debug, Default)]
pub(crate) struct RetryPolicy {
    /// Maximum number of retries.
    pub(crate) count: u32,
    /// Timeout of each attempt.
    pub(crate) timeout: Option<Duration>,
    /// Status codes that trigger a retry. If empty, all codes from 500 do.
    pub(crate) codes: Vec<u16>,
}

impl RetryPolicy {
    pub(crate) fn is_failure(&self, code: u16) -> bool {
        if self.codes.is_empty() {
            code >= 500
        } else {
            self.codes.contains(&code)
        }
    }
}

/// Path and host rewrites for the upstream request.
#[derive(Debug, Default)]
pub(crate) struct Rewrite {
    /// The matched prefix and its replacement.
    pub(crate) prefix: Option<(String, String)>,
    pub(crate) regex: Option<(Regex, String)>,
    pub(crate) host: Option<String>,
    /// Whether to set the `Host` header to the selected host's name.
    pub(crate) auto_host: bool,
    /// Name of the header whose value becomes the `Host` header.
    pub(crate) auto_host_header: Option<String>,
}

impl Rewrite {
    /// Returns the rewritten path, or `None` if no rewrite applies.
    pub(crate) fn path(&self, path: &str) -> Option<String> {
        if let Some((prefix, instead)) = &self.prefix {
            let rest = path.strip_prefix(prefix.as_str())?;
            return Some(format!("{instead}{rest}"));
        }
        let (regex, instead) = self.regex.as_ref()?;
        Some(regex.replace_all(path, instead.as_str()).into_owned())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Redirect {
    pub(crate) code: u16,
    pub(crate) path: Option<String>,
    pub(crate) host: Option<String>,
    pub(crate) scheme: Option<String>,
}

/// Headers to add and remove while forwarding.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct HeaderOptions {
    /// Name, value, and whether to append instead of replacing an existing header.
    pub(crate) add: Vec<(String, String, bool)>,
    pub(crate) remove: Vec<String>,
}

impl HeaderOptions {
    pub(crate) fn is_empty(&self) -> bool {
        self.add.is_empty() && self.remove.is_empty()
    }

    /// Appends the options of an outer scope, so that those closest to the route apply first.
    pub(crate) fn and(mut self, outer: &Self) -> Self {
        self.add.extend(outer.add.iter().cloned());
        self.remove.extend(outer.remove.iter().cloned());
        self
    }
}

/// Settings for mirroring requests to another cluster.
#[derive(Debug)]
pub(crate) struct Mirror {
    pub(crate) target: Target,
    pub(crate) percent: f64,
}
