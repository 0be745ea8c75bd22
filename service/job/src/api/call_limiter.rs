//! Limits concurrent outgoing calls, in total and per peer, because each call needs a file
//! descriptor.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

/// Maximum number of concurrent calls to all peers.
const CALLS_MAX: usize = 512;
/// A peer may use at most the free capacity divided by this number.
const PEER_SHARE_DIVISOR: usize = 4;

/// Limiter that shares the concurrent calls fairly among peers. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct CallLimiter(Arc<Mutex<LimiterState>>);

/// Permit for one call, released on drop.
pub(super) struct Permit {
    limiter: CallLimiter,
    peer: Arc<str>,
}

#[derive(Default)]
struct LimiterState {
    active: usize,
    peers: HashMap<Arc<str>, PeerCalls>,
    /// Peers with queued calls, ordered by their number of active calls.
    waiting: BTreeSet<(usize, Arc<str>)>,
}

#[derive(Default)]
struct PeerCalls {
    calls: usize,
    waiting: VecDeque<oneshot::Sender<Permit>>,
}

impl LimiterState {
    /// Returns whether a peer with `calls` active calls may start another. Its limit depends on the
    /// remaining capacity (Choudhury and Hahne, "Dynamic queue length thresholds", 1998), so hung
    /// peers cannot starve others. Every peer may make at least one call.
    fn may_start(&self, calls: usize) -> bool {
        let free = CALLS_MAX.saturating_sub(self.active);
        calls == 0 || calls < free / PEER_SHARE_DIVISOR
    }

    /// Updates the counters when a call starts or ends.
    fn update_counts(&mut self, name: &Arc<str>, is_start: bool) {
        let Some(peer) = self.peers.get_mut(name) else {
            return;
        };

        let has_waiters = self.waiting.remove(&(peer.calls, name.clone()));
        if is_start {
            (peer.calls, self.active) = (peer.calls + 1, self.active + 1)
        } else {
            (peer.calls, self.active) = (peer.calls - 1, self.active - 1)
        }

        if has_waiters && !peer.waiting.is_empty() {
            self.waiting.insert((peer.calls, name.clone()));
        } else if peer.calls == 0 {
            self.peers.remove(name);
        }
    }

    /// Dequeues the next waiting call that may start.
    fn next_waiter(&mut self) -> Option<(Arc<str>, oneshot::Sender<Permit>)> {
        loop {
            let (calls, name) = self.waiting.first()?.clone();
            if !self.may_start(calls) {
                return None;
            }

            let next = self.peers.get_mut(&name)?.waiting.pop_front();
            match next.filter(|next| !next.is_closed()) {
                Some(next) => {
                    self.update_counts(&name, true);
                    return Some((name, next));
                }
                // All waiters of this peer were canceled.
                None if self.peers[&name].waiting.is_empty() => {
                    if calls == 0 {
                        self.peers.remove(&name);
                    }
                    self.waiting.remove(&(calls, name));
                }
                None => {}
            }
        }
    }
}

impl CallLimiter {
    fn lock(&self) -> MutexGuard<'_, LimiterState> {
        self.0.lock()
    }

    fn new_permit(&self, peer: Arc<str>) -> Permit {
        let limiter = self.clone();
        Permit { limiter, peer }
    }

    /// Waits for a permit to call a peer. Returns `None` if the wait is canceled.
    pub(super) async fn acquire(&self, name: &str) -> Option<Permit> {
        let receiver = {
            let mut calls = self.lock();
            let (name, count, has_waiters) = match calls.peers.get_key_value(name) {
                Some((name, peer)) => (name.clone(), peer.calls, !peer.waiting.is_empty()),
                None => (name.into(), 0, false),
            };

            let may_start = !has_waiters && calls.may_start(count);
            let peer = calls.peers.entry(name.clone()).or_default();
            if may_start {
                calls.update_counts(&name, true);
                return Some(self.new_permit(name));
            }

            let (next, receiver) = oneshot::channel();
            peer.waiting.push_back(next);
            calls.waiting.insert((count, name));
            receiver
        };

        receiver.await.ok()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.limiter.lock().update_counts(&self.peer, false);
        loop {
            let next = self.limiter.lock().next_waiter();
            let Some((name, next)) = next else {
                return;
            };
            // If the waiter was just canceled, dropping the permit releases it again.
            let _ = next.send(self.limiter.new_permit(name));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    /// Acquires all permits that a peer can get immediately.
    async fn acquire_all(limiter: &CallLimiter, peer: &str) -> Vec<Permit> {
        let mut calls = Vec::new();
        // Time is paused, so the timeout fires only if the call has to wait.
        while let Ok(Some(call)) = timeout(Duration::from_secs(1), limiter.acquire(peer)).await {
            calls.push(call);
        }
        calls
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_peers_leave_capacity_for_other_peers() {
        let limiter = CallLimiter::default();
        let mut hanging = Vec::new();

        for peer in 0..1_000 {
            let calls = acquire_all(&limiter, &format!("hangs-{peer}")).await;
            assert!(!calls.is_empty());
            hanging.push(calls);
            if let Some(minimum) = [(1, 60), (4, 30), (10, 8)]
                .iter()
                .find(|(count, _)| *count == hanging.len())
            {
                let count = acquire_all(&limiter, "answers").await.len();
                assert!(count >= minimum.1, "{count} beside {peer}");
            }
        }

        assert!(limiter.lock().active < CALLS_MAX + 1_000);
        assert_eq!(acquire_all(&limiter, "answers").await.len(), 1);

        hanging.clear();
        assert!(acquire_all(&limiter, "answers").await.len() > 90);
        let calls = limiter.lock();
        assert_eq!(
            (calls.active, calls.peers.len(), calls.waiting.len()),
            (0, 0, 0)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn released_permit_skips_canceled_waiters() {
        let limiter = CallLimiter::default();
        let mut calls = acquire_all(&limiter, "a").await;
        let count = calls.len();

        let waiting: Vec<_> = (0..10)
            .map(|_| {
                tokio::spawn({
                    let limiter = limiter.clone();
                    async move { limiter.acquire("a").await }
                })
            })
            .collect();

        tokio::task::yield_now().await;
        waiting[..9].iter().for_each(|task| task.abort());
        tokio::task::yield_now().await;

        calls.pop();
        let last = waiting.into_iter().next_back().unwrap().await.unwrap();
        assert!(last.is_some());
        assert_eq!(limiter.lock().active, count);

        drop((calls, last));
        assert_eq!(limiter.lock().active, 0);
    }
}
