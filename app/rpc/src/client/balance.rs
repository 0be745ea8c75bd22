use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use diwan_core_random::random;
use parking_lot::Mutex;

use super::endpoint::Endpoint;
use super::ring::{HashRing, POINTS_PER_PROVIDER};

/// Load balancing strategy. The names follow SOFARPC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Balancer {
    /// Weighted random choice.
    Random,
    /// Weighted random choice that prefers providers on the local host.
    LocalPref,
    /// Round robin, with a separate position for each method.
    RoundRobin,
    /// Weighted round robin.
    WeightRoundRobin,
    /// Consistent hashing of the first argument.
    ConsistentHash,
    /// Weighted consistent hashing of the first argument.
    WeightConsistentHash,
    /// SOFARPC's `auto` strategy, which is selected by dynamic configuration. Currently the same as
    /// `Random`.
    #[default]
    Auto,
}

impl Balancer {
    /// Returns true if the strategy hashes the first argument.
    pub(super) fn wants_key(self) -> bool {
        matches!(self, Self::ConsistentHash | Self::WeightConsistentHash)
    }
}

/// Load balancer state of one consumer.
#[derive(Default)]
pub(super) struct BalancerState {
    turns: Mutex<HashMap<String, AtomicUsize>>,
    ring: Mutex<Option<(Vec<RingMember>, Arc<HashRing>)>>,
}

/// A provider on the hash ring: its name and its number of points.
type RingMember = (String, u32);

impl BalancerState {
    /// Selects the provider for a call of `method`. `candidates` must not be empty.
    pub(super) fn select<'e>(
        &self,
        balancer: Balancer,
        method: &str,
        key: &str,
        candidates: &'e [Arc<Endpoint>],
        now: SystemTime,
    ) -> &'e Arc<Endpoint> {
        if let [only] = candidates {
            return only;
        }

        let index = match balancer {
            Balancer::Random | Balancer::Auto => {
                select_weighted(&effective_weights(candidates, now), random())
            }
            Balancer::LocalPref => select_local_first(candidates, now),
            Balancer::RoundRobin => self.next_turn(method) % candidates.len(),
            Balancer::WeightRoundRobin => select_weighted_round_robin(
                &effective_weights(candidates, now),
                self.next_turn(method),
            ),
            Balancer::ConsistentHash => {
                self.select_by_hash(candidates, key, |_| POINTS_PER_PROVIDER)
            }
            Balancer::WeightConsistentHash => self.select_by_hash(candidates, key, |endpoint| {
                32 * endpoint.weight(now).min(10_000)
            }),
        };
        &candidates[index]
    }

    fn next_turn(&self, method: &str) -> usize {
        let mut turns = self.turns.lock();
        if let Some(turn) = turns.get(method) {
            return turn.fetch_add(1, Relaxed);
        }
        turns.insert(method.to_owned(), AtomicUsize::new(1));
        0
    }

    fn select_by_hash(
        &self,
        candidates: &[Arc<Endpoint>],
        key: &str,
        points: impl Fn(&Endpoint) -> u32,
    ) -> usize {
        let members: Vec<RingMember> = candidates
            .iter()
            .map(|endpoint| {
                let provider = &endpoint.provider;
                (
                    format!("{}{}", provider.host, provider.addr.port()),
                    points(endpoint),
                )
            })
            .collect();

        let mut cached = self.ring.lock();
        let ring = match &*cached {
            Some((cached_members, ring)) if *cached_members == members => ring.clone(),
            _ => {
                let ring = Arc::new(HashRing::new(
                    members
                        .iter()
                        .map(|(name, points)| (name.as_str(), *points)),
                ));
                *cached = Some((members, ring.clone()));
                ring
            }
        };

        ring.owner(key).unwrap_or(0)
    }
}

fn effective_weights(candidates: &[Arc<Endpoint>], now: SystemTime) -> Vec<u32> {
    candidates
        .iter()
        .map(|endpoint| endpoint.weight(now))
        .collect()
}

/// Maps a random number to an index in proportion to `weights`. If all weights are zero, the choice
/// is uniform.
fn select_weighted(weights: &[u32], random: u64) -> usize {
    let total: u64 = weights.iter().map(|weight| u64::from(*weight)).sum();
    if total == 0 {
        return (random % weights.len() as u64) as usize;
    }

    let mut offset = random % total;
    for (index, weight) in weights.iter().enumerate() {
        match offset.checked_sub(u64::from(*weight)) {
            Some(rest) => offset = rest,
            None => return index,
        }
    }
    weights.len() - 1
}

/// Returns the index for `turn` in weighted round robin.
///
/// A cycle consists of passes over the providers, and each provider takes part in as many passes as
/// its weight. The first pass includes all providers and the last only the heaviest
/// (`sofastack/sofa-rpc:core-impl/client/.../WeightRoundRobinLoadBalancer.java`).
fn select_weighted_round_robin(weights: &[u32], turn: usize) -> usize {
    let total: u64 = weights.iter().map(|weight| u64::from(*weight)).sum();
    if total == 0 || weights.windows(2).all(|pair| pair[0] == pair[1]) {
        return turn % weights.len();
    }

    let mut position = turn as u64 % total;
    let mut sorted = weights.to_vec();
    sorted.sort_unstable();
    let mut level = 0;

    // All passes between two adjacent weights are identical, so skip them in one step.
    for (lighter, &weight) in sorted.iter().enumerate() {
        let width = (sorted.len() - lighter) as u64;
        let block = width * u64::from(weight - level);
        if position < block {
            let column = (position % width) as usize;
            let present = weights
                .iter()
                .enumerate()
                .filter(|(_, candidate)| **candidate >= weight);
            return present.map(|(index, _)| index).nth(column).unwrap_or(0);
        }
        position -= block;
        level = weight;
    }
    0
}

fn select_local_first(candidates: &[Arc<Endpoint>], now: SystemTime) -> usize {
    let local_indexes: Vec<usize> = (0..candidates.len())
        .filter(|&index| is_local(candidates[index].provider.addr.ip()))
        .collect();
    let all_weights = effective_weights(candidates, now);
    if local_indexes.is_empty() {
        return select_weighted(&all_weights, random());
    }
    let local_weights: Vec<u32> = local_indexes
        .iter()
        .map(|&index| all_weights[index])
        .collect();
    local_indexes[select_weighted(&local_weights, random())]
}

fn is_local(ip: IpAddr) -> bool {
    static LOCAL_ADDRESSES: OnceLock<Mutex<HashMap<IpAddr, bool>>> = OnceLock::new();
    if ip.is_loopback() {
        return true;
    }

    let mut cache = LOCAL_ADDRESSES.get_or_init(Mutex::default).lock();
    // Binding succeeds only for an address of this host.
    *cache
        .entry(ip)
        .or_insert_with(|| std::net::UdpSocket::bind((ip, 0)).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_choice_is_proportional_to_the_weights() {
        let weights = [100, 0, 300];
        let mut counts = [0; 3];
        for number in 0..400 {
            counts[select_weighted(&weights, number)] += 1;
        }
        assert_eq!(counts, [100, 0, 300]);
        assert_eq!(select_weighted(&[0, 0], 3), 1);
    }

    /// Checks SOFARPC's order for weights 1, 3, 2: first all providers, then those with weight
    /// remaining.
    #[test]
    fn weighted_round_robin_matches_sofarpc_order() {
        let order: Vec<usize> = (0..12)
            .map(|turn| select_weighted_round_robin(&[1, 3, 2], turn))
            .collect();
        assert_eq!(order, [0, 1, 2, 1, 2, 1, 0, 1, 2, 1, 2, 1]);
        let equal_weights: Vec<usize> = (0..4)
            .map(|turn| select_weighted_round_robin(&[5, 5], turn))
            .collect();
        assert_eq!(equal_weights, [0, 1, 0, 1]);
    }
}
