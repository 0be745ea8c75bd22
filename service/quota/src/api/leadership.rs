//! Leadership confirmation: the leader periodically checks with a majority that no newer leader
//! exists.

use std::collections::HashMap;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::nodes::{Message, Peer, Reply};
use super::{Leads, Quota, lock, now_ms};

/// Interval between confirmation rounds while there are clients.
const ROUND: Duration = Duration::from_millis(50);
const IDLE_ROUND: Duration = Duration::from_secs(1);
/// Maximum wait for a majority to confirm the leadership.
const MAJORITY_TIMEOUT: Duration = Duration::from_millis(100);

impl Quota {
    pub(super) async fn lead(self) {
        let mut leads = self.inner.leads.clone();
        loop {
            let now = leads.borrow_and_update().clone();
            let Leads::Here(epoch) = now else {
                if leads.changed().await.is_err() {
                    return;
                }
                continue;
            };
            if self.ask_all(epoch).await {
                self.inner.permitted.notify_waiters();
                self.look_after_applications();
            }
            let is_idle = lock(&self.inner.clients).is_empty()
                && lock(&self.inner.peers)
                    .values()
                    .all(|peer| peer.clients.is_empty())
                && self.inner.applications.is_empty();
            let pause = if is_idle { IDLE_ROUND } else { ROUND };
            tokio::select! {
                () = sleep(pause) => {}
                () = self.inner.wanted.notified() => {}
                changed = leads.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Asks all nodes to confirm that `epoch` is the newest leader epoch. Returns whether a
    /// majority did.
    async fn ask_all(&self, epoch: u64) -> bool {
        let asked_ms = now_ms();
        let own = lock(&self.inner.desk)
            .witness
            .confirm(epoch, Some(epoch), asked_ms);
        let Some(age) = own else {
            return false;
        };
        let all = self.inner.all.borrow().clone();
        let others = all.into_iter().filter(|node| *node != self.inner.node);
        let others: Vec<String> = others.collect();
        // Number of other nodes that form a majority together with this one.
        let needed = others.len().div_ceil(2);
        let mut other_ms = asked_ms.saturating_sub(age);
        let (tell, mut told) = mpsc::channel(others.len().max(1));
        for node in others {
            let (quota, tell) = (self.clone(), tell.clone());
            tokio::spawn(async move {
                if let Some(other_ms) = quota.ask_one(&node, epoch).await {
                    let _ = tell.send(other_ms).await;
                }
            });
        }
        drop(tell);
        let majority = async {
            for _ in 0..needed {
                other_ms = other_ms.max(told.recv().await?);
            }
            Some(())
        };
        if timeout(MAJORITY_TIMEOUT, majority)
            .await
            .ok()
            .flatten()
            .is_none()
        {
            return false;
        }
        let mut desk = lock(&self.inner.desk);
        desk.permit.confirmed(epoch, asked_ms, other_ms);
        true
    }

    /// Asks one node to confirm `epoch`. On success, returns the time at which that node last
    /// confirmed a different epoch.
    async fn ask_one(&self, node: &str, epoch: u64) -> Option<u64> {
        let question = Message::Confirm {
            epoch,
            clients: self.clients_beside(node),
            nodes: self.addresses(),
        };
        let Some(Reply::Confirmed {
            age_ms,
            clients,
            tokens_at,
        }) = self.send(node, &question).await
        else {
            return None;
        };
        let now_ms = now_ms();
        let peer = Peer {
            seen_ms: now_ms,
            clients,
            tokens_at,
        };
        lock(&self.inner.peers).insert(node.to_owned(), peer);
        age_ms.map(|age_ms| now_ms.saturating_sub(age_ms))
    }

    /// Returns the client count per namespace on all live nodes except `node`.
    fn clients_beside(&self, node: &str) -> HashMap<String, u32> {
        let mut clients = lock(&self.inner.clients).clone();
        let peers = lock(&self.inner.peers);
        let others = peers
            .iter()
            .filter(|(name, peer)| *name != node && peer.lives(now_ms()));
        for (_, peer) in others {
            for (namespace, count) in &peer.clients {
                *clients.entry(namespace.clone()).or_default() += count;
            }
        }
        clients
    }

    /// Returns the number of a namespace's clients on the other nodes.
    pub(super) fn clients_elsewhere(&self, namespace: &str) -> u32 {
        if let Leads::Here(_) = &*self.inner.leads.borrow() {
            let (peers, now_ms) = (lock(&self.inner.peers), now_ms());
            let living = peers.values().filter(|peer| peer.lives(now_ms));
            let counts = living.filter_map(|peer| peer.clients.get(namespace));
            return counts.sum();
        }
        lock(&self.inner.elsewhere)
            .get(namespace)
            .copied()
            .unwrap_or(0)
    }
}
