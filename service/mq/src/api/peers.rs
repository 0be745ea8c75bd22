//! The other nodes, and which of them serve clients now.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::Messages;
use crate::state::Addresses;

/// How often each node is looked for, and how long it may take to answer.
const EVERY: Duration = Duration::from_secs(1);
const PEER_TIMEOUT: Duration = Duration::from_millis(300);

/// Addresses where nobody answers.
#[derive(Default)]
pub(super) struct Silent(Mutex<BTreeSet<String>>);

impl Messages {
    /// Where the other nodes serve clients, those first that answer.
    pub(super) fn others(&self) -> Vec<(String, Addresses)> {
        let own = &self.settings().node;
        let nodes = self.state().lock().nodes().clone();
        let members = self.settings().members.borrow().clone();
        let is_other = |node: &String| node != own && members.contains(node);
        let mut nodes: Vec<_> = nodes
            .into_iter()
            .filter(|(node, _)| is_other(node))
            .collect();
        let silent = self.0.silent.0.lock();
        let silent = silent.unwrap_or_else(PoisonError::into_inner);
        nodes.sort_by_key(|(_, at)| silent.contains(&at.broker));
        nodes
    }

    /// Whether a node's clients are answered, as far as this one knows.
    pub(super) fn answers(&self, at: &Addresses) -> bool {
        let silent = self.0.silent.0.lock();
        let silent = silent.unwrap_or_else(PoisonError::into_inner);
        !silent.contains(&at.broker)
    }

    /// Whether clients that ask all nodes have their answer from this one: it leads, or the one that does is silent.
    pub(super) fn is_asked_first(&self) -> bool {
        let leader = self.leader();
        let mut others = self.others().into_iter();
        let leads = others.find(|(node, _)| Some(node) == leader.as_ref());
        leads.is_none_or(|(_, at)| !self.answers(&at))
    }

    /// Where the first of all members serves clients: a message has one id, whichever node speaks of it.
    fn first_host(&self) -> Option<SocketAddr> {
        let first = self.settings().members.borrow().iter().min().cloned()?;
        let state = self.state().lock();
        state.nodes().get(&first)?.broker.parse().ok()
    }

    /// Looks for the others again and again.
    pub(super) async fn look_for_others(self) {
        loop {
            if let Some(first) = self.first_host() {
                let host = self.0.store_host.lock();
                *host.unwrap_or_else(PoisonError::into_inner) = first;
            }
            let others = self.others();
            for (_, at) in &others {
                let connected = timeout(PEER_TIMEOUT, TcpStream::connect(&at.broker)).await;
                let answers = matches!(connected, Ok(Ok(_)));
                let silent = self.0.silent.0.lock();
                let mut silent = silent.unwrap_or_else(PoisonError::into_inner);
                if answers {
                    silent.remove(&at.broker)
                } else {
                    silent.insert(at.broker.clone())
                };
            }
            let is_alone = self.settings().members.borrow().len() < 2;
            sleep(if is_alone { EVERY * 10 } else { EVERY }).await;
        }
    }
}
