use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_random::random;

use super::{HeaderRules, Rewrite, Scope, Variable};
use crate::cluster::{Cluster, stable_hash};
use crate::config::HttpVersion;
use crate::failure::{Cause, Failure};
use crate::request::{Request, cookie_value};
use crate::worker::random_percent;

/// The default response timeout (`mosn/mosn:pkg/types/const.go`, GlobalTimeout).
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

/// A request selects a cluster that does not exist.
#[derive(Debug, thiserror::Error)]
#[error("unknown cluster {0:?}")]
pub(crate) struct UnknownCluster(pub(crate) String);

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
    /// The response timeout, if the route sets one.
    pub(crate) configured_timeout: Option<Duration>,
    /// The version of HTTP towards the hosts, if the route sets one.
    pub(crate) version: Option<HttpVersion>,
    pub(crate) retry: Option<RetryPolicy>,
    pub(crate) rewrite: Rewrite,
    /// Headers that are removed unless a filter has set them.
    pub(crate) removed_caller_headers: Vec<String>,
    pub(crate) request_headers: HeaderRules,
    /// Request attribute whose hash selects the host.
    pub(crate) hash: Option<HashKey>,
    pub(crate) mirror: Option<Mirror>,
}

impl Forward {
    pub(crate) fn timeout(&self) -> Duration {
        self.configured_timeout.unwrap_or(TIMEOUT_DEFAULT)
    }

    /// Selects the cluster for a request, and the index of its host group. A registry cluster is
    /// resolved to the cluster of `service`.
    pub(crate) fn select_cluster(
        &self,
        request: &dyn Request,
        service: &str,
    ) -> Result<(Cow<'_, Arc<Cluster>>, usize), Failure> {
        let no_route =
            |reason: &str| Failure::new(Cause::NoRoute, format!("{}: {reason}", request.target()));
        let unknown = |name: &str| no_route(&format!("unknown cluster {name}"));

        let target = self
            .targets
            .pick(request)
            .map_err(|UnknownCluster(name)| unknown(&name))?;
        let cluster = target
            .cluster
            .as_ref()
            .ok_or_else(|| unknown(&target.name))?;

        let cluster = cluster.for_service(service).ok_or_else(|| {
            no_route("the limit of registry services per cluster has been reached")
        })?;
        Ok((cluster, target.group))
    }

    /// Returns the cluster and host group that receive copies of this request, if it is sampled.
    pub(crate) fn mirror_target(&self) -> Option<(&Arc<Cluster>, usize)> {
        let mirror = self
            .mirror
            .as_ref()
            .filter(|mirror| random_percent() < mirror.percent)?;
        Some((mirror.target.cluster.as_ref()?, mirror.target.group))
    }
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
            Self::Header(name) => request.header(name).map(|value| stable_hash(&*value)),
            Self::Cookie(name) => cookie_value(request, name).map(|value| stable_hash(&*value)),
            Self::SourceIp => Some(stable_hash(&request.client_address())),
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
    /// The cluster whose name is the value of a variable, among all clusters.
    Named(Variable, BTreeMap<String, Target>),
}

/// A cluster and the subset of its hosts that a route uses.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) name: String,
    /// The cluster, or `None` if it does not exist.
    pub(crate) cluster: Option<Arc<Cluster>>,
    /// Index of the cluster's host group; see [`Cluster::group_index`].
    pub(crate) group: usize,
}

impl Targets {
    /// Selects a target, or returns the value of the variable if no cluster has that name.
    pub(crate) fn pick(&self, request: &dyn Request) -> Result<&Target, UnknownCluster> {
        Ok(match self {
            Self::Named(variable, targets) => {
                let name = variable
                    .evaluate(Scope::for_request(request))
                    .unwrap_or_default();
                return targets
                    .get(&*name)
                    .ok_or_else(|| UnknownCluster(name.into_owned()));
            }
            Self::One(target) => target,
            Self::Weighted { total, parts } => {
                let mut remaining = random() as u32 % total;
                let selected = parts.iter().find(|(weight, _)| {
                    let selected = remaining < *weight;
                    remaining = remaining.saturating_sub(*weight);
                    selected
                });
                // A part is always found, because the weights add up to the total.
                &selected.unwrap_or(&parts[0]).1
            }
        })
    }

    /// Returns the clusters with their shares in percent.
    pub(crate) fn shares(&self, request: &dyn Request) -> Vec<(u32, &Target)> {
        match self {
            Self::One(_) | Self::Named(..) => self
                .pick(request)
                .into_iter()
                .map(|target| (100, target))
                .collect(),
            Self::Weighted { total, parts } => {
                let shares = parts
                    .iter()
                    .map(|(weight, target)| (weight * 100 / total, target));
                shares.collect()
            }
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
    pub(crate) fn is_retryable(&self, code: u16) -> bool {
        if self.codes.is_empty() {
            code >= 500
        } else {
            self.codes.contains(&code)
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Redirect {
    pub(crate) code: u16,
    pub(crate) path: Option<String>,
    pub(crate) host: Option<String>,
    pub(crate) scheme: Option<String>,
}

/// Settings for mirroring requests to another cluster.
#[derive(Debug)]
pub(crate) struct Mirror {
    pub(crate) target: Target,
    pub(crate) percent: f64,
}
