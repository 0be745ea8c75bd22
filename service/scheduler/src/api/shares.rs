//! Who may call now: each call takes a file, and there are only so many.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

/// Calls at once to all peers together.
const CALLS_MAX: usize = 512;
/// A peer may have this part of what is free.
const SHARE: usize = 4;

/// Calls at once, of which each peer has its share. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Shares(Arc<Mutex<Calls>>);

/// A call, until this is dropped.
pub(super) struct Call {
    shares: Shares,
    peer: Arc<str>,
}

#[derive(Default)]
struct Calls {
    all: usize,
    peers: HashMap<Arc<str>, Peer>,
    /// Peers with calls that wait, those with the fewest calls first.
    waiting: BTreeSet<(usize, Arc<str>)>,
}

#[derive(Default)]
struct Peer {
    calls: usize,
    waiting: VecDeque<oneshot::Sender<Call>>,
}

impl Calls {
    /// What a peer may have depends on what others have left free (Choudhury and Hahne, "Dynamic queue length thresholds", 1998): however many
    /// of them hang, there is room for the next one. One call it may have in any case.
    fn may_begin(&self, calls: usize) -> bool {
        let free = CALLS_MAX.saturating_sub(self.all);
        calls == 0 || calls < free / SHARE
    }

    /// Takes note of a call that begins or ends.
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

    /// The next one that waits and may begin.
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
                // Whoever waited has gone.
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

    /// Waits until there is room for another call to a peer; nothing if this ends.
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
            // One who goes at this moment gives it back.
            let _ = next.send(self.shares.call(name));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    /// As many calls as a peer may begin now.
    async fn begin_all(shares: &Shares, peer: &str) -> Vec<Call> {
        let mut calls = Vec::new();
        // Time stands still but for who waits.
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
