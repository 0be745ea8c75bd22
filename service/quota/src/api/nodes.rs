//! What nodes tell each other.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use diwan_sentinel::Status;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::applications::Application;
use super::{Leads, Quota, lock, now_ms, undecided};
use crate::share::{Grant, TokenDemand, Tokens, USE_MS};

/// A node that has not answered for so long counts as dead.
const DEAD_MS: u64 = 400;
/// An operator does not wait longer for nodes that do not answer.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// What a node says to another one.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Message {
    /// The leader wants to know whether it still leads.
    Confirm {
        epoch: u64,
        /// Clients by application, but for those of the node that is asked.
        clients: HashMap<String, u32>,
        /// Where nodes give out tokens.
        nodes: HashMap<String, String>,
    },
    /// Clients of a node that does not lead want tokens.
    Ask { epoch: u64, asks: Vec<TokenDemand> },
    /// An application has registered.
    Application(Application),
    /// What do the programs do that have this node?
    Programs,
    /// What did the limits of these applications do?
    Limits { namespaces: Vec<String> },
    /// Which tokens may the node still give out without asking?
    Leases,
    /// The calls of a resource are wanted.
    Record {
        resource: String,
        until_ms: u64,
        /// The same for a node whose clock shows another time; older nodes do not say it.
        #[serde(default)]
        for_ms: Option<u64>,
    },
    /// What came of them?
    Recorded { resource: String },
}

/// What it answers.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Reply {
    Confirmed {
        /// When it last agreed to another leader, if it agrees to this one.
        age_ms: Option<u64>,
        clients: HashMap<String, u32>,
        tokens_at: String,
    },
    Granted(Vec<Grant>),
    Programs(Vec<Json>),
    Done,
}

/// Reads what a node may say, and answer.
pub(super) fn fuzz(bytes: &[u8]) {
    let _ = serde_json::from_slice::<Message>(bytes).is_ok();
    let _ = serde_json::from_slice::<Reply>(bytes).is_ok();
}

/// Another node, as the leader knows it.
#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    pub(super) seen_ms: u64,
    pub(super) clients: HashMap<String, u32>,
    pub(super) tokens_at: String,
}

impl Peer {
    pub(super) fn lives(&self, now_ms: u64) -> bool {
        now_ms < self.seen_ms + DEAD_MS
    }
}

/// Tokens of a rule that this node may give out without asking.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lease {
    left: u32,
    until_ms: u64,
    remaining: i32,
    /// Tokens that clients asked for since the last one.
    wanted: u32,
}

impl Quota {
    pub(super) async fn send(&self, node: &str, message: &Message) -> Option<Reply> {
        let content = serde_json::to_vec(message).ok()?;
        let answer = self.inner.caller.request(node, content.into()).await.ok()?;
        serde_json::from_slice(&answer).ok()
    }

    /// Asks all other nodes at once; those that answer.
    pub(super) async fn ask_others(&self, message: &Message) -> Vec<Reply> {
        let content = Bytes::from(serde_json::to_vec(message).unwrap_or_default());
        let all = self.inner.all.borrow().clone();
        let mut asked = JoinSet::new();
        for node in all.iter().filter(|node| **node != self.inner.node) {
            let answer = self.inner.caller.request(node, content.clone());
            asked.spawn(timeout(PEER_TIMEOUT, answer));
        }
        let mut replies = Vec::new();
        while let Some(answer) = asked.join_next().await {
            if let Ok(Ok(Ok(answer))) = answer {
                replies.extend(serde_json::from_slice::<Reply>(&answer).ok());
            }
        }
        replies
    }

    /// Takes what another node said, on any thread; `answer` gets what it is to be told.
    pub fn received(&self, content: Bytes, answer: impl FnOnce(Bytes) + Send + 'static) {
        let quota = self.clone();
        self.inner.runtime.spawn(async move {
            let reply = match serde_json::from_slice(&content) {
                Ok(message) => quota.reply(message).await,
                // A newer node says something new.
                Err(_) => Reply::Done,
            };
            answer(serde_json::to_vec(&reply).unwrap_or_default().into());
        });
    }

    async fn reply(&self, message: Message) -> Reply {
        match message {
            Message::Confirm {
                epoch,
                clients,
                nodes,
            } => {
                let followed = self.inner.leads.borrow().epoch();
                let age_ms = lock(&self.inner.desk)
                    .witness
                    .confirm(epoch, followed, now_ms());
                if age_ms.is_some() {
                    *lock(&self.inner.elsewhere) = clients;
                    self.learn(nodes);
                }
                Reply::Confirmed {
                    age_ms,
                    clients: lock(&self.inner.clients).clone(),
                    tokens_at: self.inner.advertise.clone(),
                }
            }
            Message::Ask { epoch, asks } => {
                let grants = self.decide_here(epoch, &asks).await;
                Reply::Granted(grants.unwrap_or_else(|| undecided(&asks)))
            }
            Message::Application(application) => {
                self.inner.applications.add(application, now_ms());
                Reply::Done
            }
            Message::Programs => Reply::Programs(self.programs_here()),
            Message::Limits { namespaces } => Reply::Programs(self.limits_here(&namespaces)),
            Message::Leases => Reply::Programs(vec![self.leases_here()]),
            Message::Record {
                resource,
                until_ms,
                for_ms,
            } => {
                let until_ms = for_ms.map_or(until_ms, |ms| now_ms().saturating_add(ms));
                if let Err(why) = self.record_here(&resource, until_ms) {
                    tracing::warn!(resource, why, "calls are not recorded");
                }
                Reply::Done
            }
            Message::Recorded { resource } => Reply::Programs(self.recorded_here(&resource)),
        }
    }

    /// Adds what the other nodes answer to what this one has itself.
    pub(super) async fn gather(&self, mut all: Vec<Json>, question: &Message) -> Vec<Json> {
        for reply in self.ask_others(question).await {
            if let Reply::Programs(mut more) = reply {
                all.append(&mut more);
            }
        }
        all
    }

    /// What the limits of each of these applications did: the leader knows.
    pub(super) async fn limits_of(&self, namespaces: &[String]) -> Vec<Json> {
        let leads = self.inner.leads.borrow().clone();
        if let Leads::There(leader, _) = leads {
            let namespaces = namespaces.to_vec();
            let reply = self.send(&leader, &Message::Limits { namespaces }).await;
            if let Some(Reply::Programs(limits)) = reply {
                return limits;
            }
        }
        self.limits_here(namespaces)
    }

    fn limits_here(&self, namespaces: &[String]) -> Vec<Json> {
        namespaces
            .iter()
            .map(|name| self.metrics_of(name))
            .collect()
    }

    /// Tokens that the nodes may still give out without asking.
    pub(super) async fn leases(&self) -> Vec<Json> {
        let own = vec![self.leases_here()];
        self.gather(own, &Message::Leases).await
    }

    fn leases_here(&self) -> Json {
        let now_ms = now_ms();
        let leases = lock(&self.inner.leases);
        let valid = leases
            .iter()
            .filter(|(_, lease)| lease.left > 0 && now_ms < lease.until_ms);
        let valid = valid.map(|(rule, lease)| json!({ "flowId": rule, "tokens": lease.left }));
        json!({ "node": self.inner.node, "leases": valid.collect::<Vec<_>>() })
    }

    /// Where the nodes give out tokens, as far as this one knows.
    pub(super) fn addresses(&self) -> HashMap<String, String> {
        let peers = lock(&self.inner.peers);
        let known = peers.iter();
        let mut known: HashMap<String, String> = known
            .map(|(node, peer)| (node.clone(), peer.tokens_at.clone()))
            .collect();
        known.insert(self.inner.node.clone(), self.inner.advertise.clone());
        known
    }

    /// The next leader has to know where the clients of this one were.
    fn learn(&self, nodes: HashMap<String, String>) {
        let mut peers = lock(&self.inner.peers);
        for (node, tokens_at) in nodes {
            if node != self.inner.node {
                peers.entry(node).or_default().tokens_at = tokens_at;
            }
        }
    }

    /// Decides by what the leader has left to this node, or asks it.
    pub(super) async fn decide_there(
        &self,
        node: &str,
        epoch: u64,
        asks: &[TokenDemand],
    ) -> Vec<Grant> {
        let asked_ms = now_ms();
        let mut grants = undecided(asks);
        let (mut places, mut open) = (Vec::new(), Vec::new());
        {
            let mut leases = lock(&self.inner.leases);
            for (place, ask) in asks.iter().enumerate() {
                let mut ask = ask.clone();
                let is_plain = matches!(
                    ask.tokens,
                    Tokens::Flow {
                        has_priority: false
                    }
                );
                let lease = leases.get_mut(&ask.flow_id);
                if let Some(lease) = lease.filter(|_| is_plain && ask.count > 0) {
                    let count = ask.count.unsigned_abs();
                    lease.wanted = lease.wanted.saturating_add(count);
                    if lease.left >= count && asked_ms < lease.until_ms {
                        lease.left -= count;
                        grants[place] = Grant {
                            status: Status::Ok,
                            remaining: lease.remaining,
                            wait_ms: 0,
                            extra: 0,
                        };
                        continue;
                    }
                    ask.wish = std::mem::take(&mut lease.wanted).saturating_mul(2);
                }
                places.push(place);
                open.push(ask);
            }
        }
        if open.is_empty() {
            return grants;
        }
        let question = Message::Ask { epoch, asks: open };
        let reply = self.send(node, &question).await;
        let Message::Ask { asks: open, .. } = question else {
            return grants;
        };
        // What came late may not be used: the leader counts it as gone by.
        if let Some(Reply::Granted(answers)) = reply
            && now_ms() <= asked_ms + USE_MS
        {
            let mut leases = lock(&self.inner.leases);
            for ((place, ask), grant) in places.into_iter().zip(&open).zip(answers) {
                grants[place] = grant;
                if grant.status == Status::Ok && matches!(ask.tokens, Tokens::Flow { .. }) {
                    let lease = leases.entry(ask.flow_id).or_default();
                    if grant.extra > 0 {
                        lease.left = grant.extra;
                        lease.until_ms = asked_ms + USE_MS;
                        lease.remaining = grant.remaining;
                    }
                }
            }
        }
        grants
    }
}
