use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use super::Cluster;
use crate::config::Section;

/// What a cluster may have only so much of at a time, over all workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resource {
    Connections,
    /// That wait for a connection to be made.
    PendingRequests,
    Requests,
    Retries,
}

/// `circuit_breakers` of a cluster.
#[derive(Debug, Default)]
pub(super) struct Breaker {
    /// By resource: how many there are, and how many there may be. 0 is no limit.
    limits: [(AtomicU32, u32); 4],
}

impl Breaker {
    pub(super) fn read(section: &Section<'_>) -> Self {
        let keys = [
            "max_connections",
            "max_pending_requests",
            "max_requests",
            "max_retries",
        ];
        let all = section.sections("circuit_breakers");
        let limit = |key| all.first().and_then(|breaker| breaker.number(key));
        Self {
            limits: keys.map(|key| (AtomicU32::new(0), limit(key).unwrap_or(0))),
        }
    }

    /// For another cluster.
    pub(super) fn with_same_limits(&self) -> Self {
        Self {
            limits: self
                .limits
                .each_ref()
                .map(|(_, max)| (AtomicU32::new(0), *max)),
        }
    }
}

/// One of a limited resource, given back on drop.
#[derive(Debug)]
pub(crate) struct Permit(Option<(Arc<Cluster>, Resource)>);

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some((cluster, resource)) = &self.0 {
            cluster.breaker.limits[*resource as usize]
                .0
                .fetch_sub(1, Relaxed);
        }
    }
}

impl Cluster {
    /// Takes one of a resource; None if there is none left.
    pub(crate) fn take(self: &Arc<Self>, resource: Resource) -> Option<Permit> {
        let (count, max) = &self.breaker.limits[resource as usize];
        // Counted only where there is a limit: workers would fight over the counter.
        if *max == 0 {
            return Some(Permit(None));
        }
        let place = Permit(Some((self.clone(), resource)));
        (count.fetch_add(1, Relaxed) < *max).then_some(place)
    }
}
