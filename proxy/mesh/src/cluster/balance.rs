use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::{Cluster, Host, Policy};

/// Per-request inputs to load balancing.
#[derive(Debug, Default)]
pub(crate) struct Choice<'a> {
    /// Current time in milliseconds; see [`tick`](super::host::tick).
    pub(crate) tick: u64,
    pub(crate) random: u64,
    pub(crate) hash: Option<u64>,
    /// IDs of the hosts already tried for this request.
    pub(crate) tried: &'a [usize],
}

/// A subset of a cluster's hosts, with its round-robin state.
#[derive(Debug, Default)]
pub(crate) struct Group {
    hosts: Vec<usize>,
    /// Round-robin schedule. Each host appears in proportion to its weight, spread evenly over the
    /// round.
    order: Vec<usize>,
    next: AtomicUsize,
}

/// Maximum length of the round-robin schedule. Configured weights are at most 128.
const TURNS_MAX: usize = 1 << 14;

impl Group {
    pub(crate) fn new(hosts: Vec<usize>, all: &[Arc<Host>]) -> Self {
        let weights: Vec<_> = hosts
            .iter()
            .map(|&host| i64::from(all[host].weight))
            .collect();
        let total: i64 = weights.iter().sum();
        let common = weights
            .iter()
            .copied()
            .fold(0, greatest_common_divisor)
            .max(1);
        let mut order = Vec::new();
        // Smooth weighted round robin, as in nginx. In each turn, every host gains its weight, and
        // the host with the most credit is picked and loses the total weight.
        let mut credit = vec![0; hosts.len()];
        for _ in 0..((total / common) as usize).min(TURNS_MAX) {
            for (credit, weight) in credit.iter_mut().zip(&weights) {
                *credit += weight;
            }
            let most = credit
                .iter()
                .enumerate()
                .rev()
                .max_by_key(|(_, credit)| **credit);
            if let Some((index, _)) = most {
                credit[index] -= total;
                order.push(hosts[index]);
            }
        }
        Self {
            hosts,
            order,
            next: AtomicUsize::new(0),
        }
    }

    pub(super) fn hosts(&self) -> &[usize] {
        &self.hosts
    }

    /// Selects a host and returns its index in `all`.
    pub(crate) fn choose(
        &self,
        cluster: &Cluster,
        all: &[Arc<Host>],
        choice: &Choice<'_>,
    ) -> Option<usize> {
        let untried = |index: &usize| !choice.tried.contains(&all[*index].id);
        let ready = |index: &usize| all[*index].is_ready(choice.tick) && untried(index);
        // As a last resort, use a host that is temporarily avoided.
        let healthy = |index: &usize| all[*index].is_healthy() && untried(index);
        let usable = |index: &usize| ready(index) && is_warm(cluster, &all[*index], choice);
        self.pick(cluster.policy, all, choice, usable)
            .or_else(|| self.pick(cluster.policy, all, choice, ready))
            .or_else(|| self.pick(cluster.policy, all, choice, healthy))
    }

    fn pick(
        &self,
        policy: Policy,
        all: &[Arc<Host>],
        choice: &Choice<'_>,
        usable: impl Fn(&usize) -> bool,
    ) -> Option<usize> {
        match policy {
            Policy::RoundRobin => self.in_turn(self.next.fetch_add(1, Relaxed), usable),
            Policy::Random => self.in_turn(choice.random as usize, usable),
            Policy::LeastRequest | Policy::PeakEwma => {
                let by_latency = policy == Policy::PeakEwma;
                let load = |index: usize| all[index].load(by_latency);
                let usable: Vec<_> = self.hosts.iter().copied().filter(usable).collect();
                let count = usable.len();
                let first = *usable.get(choice.random as usize % count.max(1))?;
                // Pick a different second host if there is more than one.
                let step = 1 + (choice.random >> 32) as usize % (count - 1).max(1);
                let second = usable[(choice.random as usize + step) % count];
                Some(if load(second) < load(first) {
                    second
                } else {
                    first
                })
            }
            Policy::Hash => {
                let hash = choice.hash.unwrap_or(choice.random);
                // Rendezvous hashing: adding or removing a host remaps only that host's share.
                let rank = |&index: &usize| {
                    let score = hash_of(&(hash, all[index].address.as_str()));
                    let share = (score >> 11) as f64 / (1u64 << 53) as f64;
                    -f64::from(all[index].weight) / share.max(f64::MIN_POSITIVE).ln()
                };
                let usable = self.hosts.iter().copied().filter(usable);
                usable.max_by(|a, b| rank(a).total_cmp(&rank(b)))
            }
        }
    }

    fn in_turn(&self, turn: usize, usable: impl Fn(&usize) -> bool) -> Option<usize> {
        let next = self.order.get(turn % self.order.len().max(1))?;
        if usable(next) {
            return Some(*next);
        }
        // Distribute the turns of unavailable hosts among the others.
        let others: Vec<_> = self.order.iter().filter(|index| usable(index)).collect();
        others.get(turn % others.len().max(1)).map(|index| **index)
    }
}

/// Randomly admits a host during slow start, with a probability that grows with its age.
fn is_warm(cluster: &Cluster, host: &Host, choice: &Choice<'_>) -> bool {
    let Some(slow_start) = cluster.slow_start else {
        return true;
    };
    let warmth = host.warmth(choice.tick, slow_start);
    ((choice.random >> 16) as u16) as f64 <= warmth * f64::from(u16::MAX)
}

fn greatest_common_divisor(a: i64, b: i64) -> i64 {
    if b == 0 {
        a
    } else {
        greatest_common_divisor(b, a % b)
    }
}

/// Hashes with a fixed seed, so that all proxies select the same host.
pub(crate) fn hash_of(value: &(impl std::hash::Hash + ?Sized)) -> u64 {
    foldhash::quality::FixedState::with_seed(0).hash_one(value)
}
