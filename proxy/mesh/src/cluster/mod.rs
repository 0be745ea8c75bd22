//! Where requests go: hosts, which of them is next, and which are in use.

mod balance;
mod breaker;
mod discovery;
mod health;
mod host;
mod members;
mod read;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};

pub(crate) use balance::{Choice, hash_of};
use breaker::Breaker;
pub(crate) use breaker::{Permit, Resource};
pub(crate) use discovery::Registry;
use discovery::Source;
pub(crate) use health::HealthCheck;
pub(crate) use host::{Host, HostTls, tick};
use members::{Found, HostOptions, Members, Subsets};
pub(crate) use read::read_clusters;

use crate::metrics::ShardedMetrics;

/// Clusters by name.
pub(crate) type Clusters = BTreeMap<String, Arc<Cluster>>;

/// Labels of hosts, and what routes ask of them.
pub(crate) type Metadata = BTreeMap<String, String>;

/// Hosts that do the same.
pub(crate) struct Cluster {
    pub(crate) name: String,
    /// Replaced as a whole when hosts come and go.
    members: ArcSwap<Members>,
    /// The labels that routes ask for; the first are none.
    selections: Mutex<Vec<Metadata>>,
    subsets: Option<Subsets>,
    manner: HostOptions,
    source: Source,
    policy: Policy,
    pub(crate) slow_start: Option<Duration>,
    pub(crate) connect_timeout: Duration,
    pub(crate) health_check: Option<Arc<HealthCheck>>,
    breaker: Breaker,
    /// What happened before a host was chosen.
    pub(crate) sheet: Arc<ShardedMetrics>,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// `lb_type`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Policy {
    RoundRobin,
    Random,
    /// The less loaded of two chosen at random.
    LeastRequest,
    /// The same, by how long they take to answer.
    PeakEwma,
    /// The same host for the same hash.
    Hash,
}

impl Cluster {
    /// Which hosts a route with this `metadata_match` may have, now and when hosts have come and gone.
    pub(crate) fn group(&self, wanted: &Metadata) -> usize {
        if self.subsets.is_none() {
            return 0;
        }
        let mut selections = self
            .selections
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = selections.iter().position(|known| known == wanted) {
            return known;
        }
        selections.push(wanted.clone());
        let hosts = self.members.load().hosts.clone();
        let members = Members::new(hosts, self.subsets.as_ref(), &selections);
        self.members.store(Arc::new(members));
        selections.len() - 1
    }

    /// Its hosts at this moment.
    pub(crate) fn members(&self) -> Guard<Arc<Members>> {
        self.members.load()
    }

    /// Replaces its hosts. Those that stay keep their connections.
    fn set_members(&self, found: Vec<Found>) {
        let selections = self
            .selections
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let before = self.members.load_full();
        let mut hosts = Vec::with_capacity(found.len());
        for one in found {
            let address = one.address.clone();
            match self.manner.host(one, &before.hosts) {
                Ok(host) => hosts.push(host),
                Err(error) => {
                    tracing::warn!(cluster = %self.name, host = %address, %error, "gets no requests");
                }
            }
        }
        let members = Members::new(hosts, self.subsets.as_ref(), &selections);
        for old in &before.hosts {
            if !members.hosts.iter().any(|host| host.id == old.id) {
                old.leave();
            }
        }
        self.members.store(Arc::new(members));
    }

    /// Whether its hosts' requests have to be counted to choose among them.
    pub(crate) fn counts_requests(&self) -> bool {
        matches!(self.policy, Policy::LeastRequest | Policy::PeakEwma)
    }
}

/// Numbers that differ for every host of this process.
static NEXT_HOST: AtomicUsize = AtomicUsize::new(0);
