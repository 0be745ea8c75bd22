//! Limits concurrent outgoing calls, in total and per peer, because each call needs a file
//! descriptor.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

/// Maximum number of concurrent calls to all peers.
const CALLS_MAX: usize = 512;
/// A peer may use at most the free capacity divided by this number.
const SHARE: usize = 4;

/// Limiter that shares the concurrent calls fairly among peers. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Shares(Arc<Mutex<Calls>>);

/// Permit for one call, released on drop.
pub(super) struct Call {
    shares: Shares,
    peer: Arc<str>,
}

#[derive(Default)]
struct Calls {
    all: usize,
    peers: HashMap<Arc<str>, Peer>,
    /// Peers with queued calls, ordered by their number of active calls.
    waiting: BTreeSet<(usize, Arc<str>)>,
}

#[derive(Default)]
struct Peer {
    calls: usize,
    waiting: VecDeque<oneshot::Sender<Call>>,
}

impl Calls {
    /// Returns whether a peer with `calls` active calls may start another. Its limit depends on the
    /// remaining capacity (Choudhury and Hahne, "Dynamic queue length thresholds", 1998), so hung
    /// peers cannot starve others. Every peer may make at least one call.
    fn may_begin(&self, calls: usize) -> bool {
        let free = CALLS_MAX.saturating_sub(self.all);
        calls == 0 || calls < free / SHARE
    }

    /// Updates the counters when a call starts or ends.
    fn count(&mut self, name: &Arc<str>, begins: bool) {
        let Some(peer) = self.peers.get_mut(name) else {
            return;
        };
        let waits = self.waiting.remove(&(peer.calls, name.clone()));
        if begins {
            (peer.calls, self.all) = (peer.calls + 1, self.all + 1)
        } else {
            (peer.calls, self.all) = (peer.calls - 1, self.all - 1)
        }
        if waits && !peer.waiting.is_empty() {
            self.waiting.insert((peer.calls, name.clone()));
        } else if peer.calls == 0 {
            self.peers.remove(name);
        }
    }

    /// Dequeues the next waiting call that may start.
    fn next(&mut self) -> Option<(Arc<str>, oneshot::Sender<Call>)> {
        loop {
            let (calls, name) = self.waiting.first()?.clone();
            if !self.may_begin(calls) {
                return None;
            }
            let next = self.peers.get_mut(&name)?.waiting.pop_front();
            match next.filter(|next| !next.is_closed()) {
                Some(next) => {
                    self.count(&name, true);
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

impl Shares {
    fn lock(&self) -> MutexGuard<'_, Calls> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn call(&self, peer: Arc<str>) -> Call {
        let shares = self.clone();
        Call { shares, peer }
    }

    /// Waits for a permit to call a peer. Returns `None` if the wait is canceled.
    pub(super) async fn begin(&self, name: &str) -> Option<Call> {
        let turn = {
            let mut calls = self.lock();
            let (name, count, waits) = match calls.peers.get_key_value(name) {
                Some((name, peer)) => (name.clone(), peer.calls, !peer.waiting.is_empty()),
                None => (name.into(), 0, false),
            };
            let may_begin = !waits && calls.may_begin(count);
            let peer = calls.peers.entry(name.clone()).or_default();
            if may_begin {
                calls.count(&name, true);
                return Some(self.call(name));
            }
            let (next, turn) = oneshot::channel();
            peer.waiting.push_back(next);
            calls.waiting.insert((count, name));
            turn
        };
        turn.await.ok()
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.shares.lock().count(&self.peer, false);
        loop {
            let next = self.shares.lock().next();
            let Some((name, next)) = next else {
                return;
            };
            // If the waiter was just canceled, dropping the permit releases it again.
            let _ = next.send(self.shares.call(name));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    /// Acquires all permits that a peer can get immediately.
    async fn begin_all(shares: &Shares, peer: &str) -> Vec<Call> {
        let mut calls = Vec::new();
        // Time is paused, so the timeout fires only if the call has to wait.
        while let Ok(Some(call)) = timeout(Duration::from_secs(1), shares.begin(peer)).await {
            calls.push(call);
        }
        calls
    }

    #[tokio::test(start_paused = true)]
    async fn peers_that_hang_leave_room_for_others() {
        let shares = Shares::default();
        let mut hanging = Vec::new();
        for peer in 0..1_000 {
            let calls = begin_all(&shares, &format!("hangs-{peer}")).await;
            assert!(!calls.is_empty());
            hanging.push(calls);
            if let Some(least) = [(1, 60), (4, 30), (10, 8)]
                .iter()
                .find(|(count, _)| *count == hanging.len())
            {
                let count = begin_all(&shares, "answers").await.len();
                assert!(count >= least.1, "{count} beside {peer}");
            }
        }
        assert!(shares.lock().all < CALLS_MAX + 1_000);
        assert_eq!(begin_all(&shares, "answers").await.len(), 1);
        hanging.clear();
        assert!(begin_all(&shares, "answers").await.len() > 90);
        let calls = shares.lock();
        assert_eq!(
            (calls.all, calls.peers.len(), calls.waiting.len()),
            (0, 0, 0)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn whoever_waits_has_a_turn_and_whoever_goes_takes_none() {
        let shares = Shares::default();
        let mut calls = begin_all(&shares, "a").await;
        let count = calls.len();
        let waiting: Vec<_> = (0..10)
            .map(|_| {
                tokio::spawn({
                    let shares = shares.clone();
                    async move { shares.begin("a").await }
                })
            })
            .collect();
        tokio::task::yield_now().await;
        waiting[..9].iter().for_each(|one| one.abort());
        tokio::task::yield_now().await;
        calls.pop();
        let last = waiting.into_iter().next_back().unwrap().await.unwrap();
        assert!(last.is_some());
        assert_eq!(shares.lock().all, count);
        drop((calls, last));
        assert_eq!(shares.lock().all, 0);
    }
}
