use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::endpoint::{Endpoint, PERMILLE_FULL};

/// Fault tolerance rule, which lowers the weight of a provider that fails more often than the
/// others (`sofastack/sofa-rpc:fault/fault-tolerance/.../FaultToleranceConfig.java`). Disabled by
/// default, as in SOFARPC.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ToleranceRule {
    /// Length of the window over which error rates are measured.
    pub window: Duration,
    /// Minimum number of calls in a window for a provider to be evaluated. It is scaled down with a
    /// degraded provider's weight.
    pub calls_min: u32,
    /// A provider is abnormal if its error rate is at least this multiple of the average.
    pub rate_multiple: f64,
    /// Factor applied to the weight of an abnormal provider.
    pub degrade_rate: f64,
    /// Factor applied to the weight of a degraded provider that is healthy again.
    pub recover_rate: f64,
    /// Maximum number of providers that are degraded at the same time.
    pub degraded_max: usize,
}

impl Default for ToleranceRule {
    fn default() -> Self {
        Self {
            window: Duration::from_secs(10),
            calls_min: 10,
            rate_multiple: 6.0,
            degrade_rate: 0.05,
            recover_rate: 2.0,
            degraded_max: 2,
        }
    }
}

impl ToleranceRule {
    /// Closes the current window: adjusts each endpoint's weight and resets its counters.
    pub(super) fn close_window(&self, endpoints: &[Arc<Endpoint>]) {
        let counts: Vec<(u32, u32)> = endpoints
            .iter()
            .map(|endpoint| {
                (
                    endpoint.health.calls.swap(0, Relaxed),
                    endpoint.health.errors.swap(0, Relaxed),
                )
            })
            .collect();
        let previous: Vec<u32> = endpoints
            .iter()
            .map(|endpoint| endpoint.health.permille.load(Relaxed))
            .collect();

        for (endpoint, permille) in endpoints
            .iter()
            .zip(self.next_weight_shares(&counts, &previous))
        {
            if endpoint.health.permille.swap(permille, Relaxed) != permille {
                tracing::warn!(addr = %endpoint.provider.addr, permille, "fault tolerance changed a provider's weight");
            }
        }
    }

    /// Computes each endpoint's new weight share from its (calls, errors) counts and its previous
    /// share.
    fn next_weight_shares(&self, counts: &[(u32, u32)], previous: &[u32]) -> Vec<u32> {
        // An endpoint with a reduced share receives fewer calls, so its minimum is lower too.
        let has_enough_calls = |calls: u32, permille: u32| {
            let calls_min =
                f64::from(self.calls_min) * f64::from(permille) / f64::from(PERMILLE_FULL);
            calls > 0 && f64::from(calls) >= calls_min
        };

        let measured = || {
            counts
                .iter()
                .zip(previous)
                .filter(|((calls, _), permille)| has_enough_calls(*calls, **permille))
        };
        let calls: u64 = measured().map(|((calls, _), _)| u64::from(*calls)).sum();
        let errors: u64 = measured().map(|((_, errors), _)| u64::from(*errors)).sum();
        if calls == 0 {
            return previous.to_vec();
        }

        let average_rate = errors as f64 / calls as f64;
        let mut degraded_count = previous
            .iter()
            .filter(|permille| **permille < PERMILLE_FULL)
            .count();

        // An endpoint whose error rate is far above the average loses weight, but at most
        // `degraded_max` endpoints do. It regains weight once its rate is normal again.
        let next_share = |(&(calls, errors), &permille): (&(u32, u32), &u32)| {
            if !has_enough_calls(calls, permille) {
                return permille;
            }
            let rate = f64::from(errors) / f64::from(calls);
            let abnormal = average_rate > 0.0 && rate / average_rate >= self.rate_multiple;
            let is_degraded = permille < PERMILLE_FULL;
            if abnormal && (is_degraded || degraded_count < self.degraded_max) {
                degraded_count += usize::from(!is_degraded);
                // The share never reaches 0, from which multiplying could not restore it.
                return ((f64::from(permille) * self.degrade_rate) as u32).max(1);
            }
            if !abnormal && is_degraded {
                return ((f64::from(permille) * self.recover_rate).ceil() as u32)
                    .min(PERMILLE_FULL);
            }
            permille
        };

        counts.iter().zip(previous).map(next_share).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULE: fn() -> ToleranceRule = ToleranceRule::default;

    #[test]
    fn a_server_that_fails_more_than_the_others_is_degraded_and_recovers() {
        let good = (100, 0);
        let counts = [(100, 90), good, good, good, good, good, good, good];
        let mut share = vec![1000; 8];
        share = RULE().next_weight_shares(&counts, &share);
        assert_eq!(share, [50, 1000, 1000, 1000, 1000, 1000, 1000, 1000]);
        share = RULE().next_weight_shares(&counts, &share);
        assert_eq!(share[0], 2);

        // The provider is healthy again, and gets only a few calls because of its low weight.
        let healthy_counts = [(1, 0), good, good, good, good, good, good, good];
        for expected in [4, 8, 16, 32, 64, 128, 256, 512, 1000, 1000] {
            let mut counts = healthy_counts;
            counts[0].0 = 10;
            share = RULE().next_weight_shares(&counts, &share);
            assert_eq!(share[0], expected);
        }
    }

    #[test]
    fn degradation_is_capped_at_two_servers_and_needs_enough_calls() {
        let mut counts = vec![(100, 0); 40];
        counts[3] = (100, 100);
        counts[5] = (100, 100);
        counts[7] = (100, 100);
        let share = RULE().next_weight_shares(&counts, &[1000; 40]);
        assert_eq!(share.iter().filter(|share| **share < 1000).count(), 2);

        let mut counts = vec![(100, 0); 40];
        counts[0] = (9, 9);
        assert_eq!(RULE().next_weight_shares(&counts, &[1000; 40]), [1000; 40]);
        assert_eq!(RULE().next_weight_shares(&[], &[]), [0; 0]);
    }

    #[test]
    fn equal_error_rates_degrade_no_server() {
        assert_eq!(
            RULE().next_weight_shares(&[(100, 50); 3], &[1000; 3]),
            [1000; 3]
        );
    }
}
