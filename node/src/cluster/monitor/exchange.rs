//! The exchange of health reports between nodes. A request and its response each carry a report.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::ServiceReply;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::report::HealthReport;
use super::{FIRST_CONTACT_TIMEOUT, Monitor};
use crate::cluster::{PROBE_TIMEOUT, REQUEST_TIMEOUT, RETRY_INTERVAL};

const HEALTH_REPORT_CLASS: &str = "diwan.Health";
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of nodes whose reports are kept.
const PEERS_MAX: usize = 1_000;

/// Returns whether a node's host refuses connections, which shows that the node is not running.
pub(crate) async fn refuses_connections(node: &PeerId) -> bool {
    let address = (node.host().trim_matches(['[', ']']), node.port());
    let connection = timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await;
    matches!(connection, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}

impl Monitor {
    pub(super) fn serve_reports(&self) {
        let monitor = self.clone();
        let handler = move |request: Bytes, reply: ServiceReply| {
            // Dropping the reply reports an invalid request to the sender.
            if let Some(sender) = monitor.record_report(&request) {
                reply.send(monitor.encode_report_for(&sender));
            }
        };
        self.node.serve(HEALTH_REPORT_CLASS, Arc::new(handler));
    }

    fn encode_report_for(&self, receiver: &str) -> Bytes {
        let mut report = self.own_report();
        if !report.other_members().contains(receiver) {
            report.settings.0.clear();
        }
        serde_json::to_vec(&report).unwrap_or_default().into()
    }

    /// Stores another node's report, and returns that node's name.
    fn record_report(&self, content: &[u8]) -> Option<String> {
        let report: HealthReport = serde_json::from_slice(content).ok()?;
        let name = report.name.clone();

        let mut state = self.state();
        if state.peers.len() >= PEERS_MAX && !state.peers.contains_key(&name) {
            return None;
        }
        let reported_at = state
            .now
            .saturating_sub(Duration::from_millis(report.age_ms));
        let peer = state.peers.entry(name.clone()).or_default();
        peer.reported_at = reported_at;
        peer.report = Some(report);
        Some(name)
    }

    /// Exchanges reports with a node, and returns whether that has succeeded.
    pub(super) async fn exchange_reports(&self, node: &PeerId, call_timeout: Duration) -> bool {
        let request = self.encode_report_for(&node.to_string());
        let response = self
            .node
            .call(node.clone(), HEALTH_REPORT_CLASS, request, call_timeout)
            .await;
        response.is_ok_and(|report| self.record_report(&report).is_some())
    }

    pub(super) async fn keep_exchanging(self, node: PeerId) {
        let started = Instant::now();
        loop {
            let mut has_reported = self.exchange_reports(&node, REQUEST_TIMEOUT).await;
            // Earlier releases and JRaft nodes send no reports.
            let has_responded = has_reported || self.node.ping(node.clone(), REQUEST_TIMEOUT).await;
            if has_responded && !has_reported {
                // The connection may have opened just now, and readiness needs the first report.
                has_reported = self.exchange_reports(&node, REQUEST_TIMEOUT).await;
            }

            let is_down = !has_responded && refuses_connections(&node).await;
            self.record_contact(&node, has_responded, is_down);

            // The first requests fail until the name is resolved and the connection is open.
            let is_connecting = !has_reported && started.elapsed() < FIRST_CONTACT_TIMEOUT;
            sleep(if is_connecting {
                RETRY_INTERVAL
            } else {
                EXCHANGE_INTERVAL
            })
            .await;
        }
    }

    fn record_contact(&self, node: &PeerId, has_responded: bool, is_down: bool) {
        let mut state = self.state();
        let now = state.now;

        let peer = state.peers.entry(node.to_string()).or_default();
        peer.is_down = is_down;
        peer.unreachable_since =
            (!has_responded && !is_down).then(|| peer.unreachable_since.unwrap_or(now));
        if has_responded {
            peer.responded_at = Some(now);
        }
    }
}
