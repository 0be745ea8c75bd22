//! SOFARPC's hash ring, so that Rust and Java clients map a key to the same provider
//! (`sofastack/sofa-rpc:core-impl/client/.../ConsistentHashLoadBalancer.java` and `HashUtils.java`).

use std::collections::BTreeMap;

/// Number of points (virtual nodes) per provider.
pub(super) const POINTS_PER_PROVIDER: u32 = 128;

/// A hash ring that maps points to provider indexes.
#[derive(Debug, Default)]
pub(super) struct HashRing {
    points: BTreeMap<u64, usize>,
}

impl HashRing {
    /// Builds a ring from each provider's name (host and port, with no separator) and number of
    /// points.
    pub(super) fn new<'a>(servers: impl Iterator<Item = (&'a str, u32)>) -> Self {
        let mut points = BTreeMap::new();
        for (index, (name, count)) in servers.enumerate() {
            for round in 0..count / 4 {
                let digest = md5::compute(format!("{name}{round}"));
                for quarter in 0..4 {
                    points.insert(ring_point(&digest, quarter), index);
                }
            }
        }
        Self { points }
    }

    /// Returns the index of the provider that owns `key`, or `None` if the ring is empty.
    pub(super) fn owner(&self, key: &str) -> Option<usize> {
        let key_point = ring_point(&md5::compute(key), 0);
        let next = self
            .points
            .range(key_point..)
            .next()
            .or_else(|| self.points.iter().next());
        next.map(|(_, index)| *index)
    }
}

fn ring_point(digest: &[u8; 16], quarter: usize) -> u64 {
    let bytes = &digest[quarter * 4..quarter * 4 + 4];
    u64::from(u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_stays_with_its_server_when_another_leaves() {
        let names = ["10.0.0.112200", "10.0.0.212200", "10.0.0.312200"];
        let full_ring = HashRing::new(names.iter().map(|name| (*name, POINTS_PER_PROVIDER)));
        let reduced_ring =
            HashRing::new(names[..2].iter().map(|name| (*name, POINTS_PER_PROVIDER)));

        let mut counts = [0; 3];
        for key in 0..3000 {
            let owner = full_ring.owner(&key.to_string()).unwrap();
            counts[owner] += 1;
            if owner < 2 {
                assert_eq!(
                    reduced_ring.owner(&key.to_string()),
                    Some(owner),
                    "key {key}"
                );
            }
        }

        assert!(
            counts.iter().all(|count| (500..1600).contains(count)),
            "{counts:?}"
        );
        assert_eq!(HashRing::default().owner("x"), None);
    }
}
