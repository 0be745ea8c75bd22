//! Command version upgrades.
//!
//! A new command version takes effect once all members support it. The leader queries them and then
//! raises the version with a log entry, so all replicas switch at the same index.

use std::collections::HashMap;
use std::rc::Weak;
use std::time::Duration;

use bytes::Bytes;
use diwan_log::provider::{Kind, Versions};
use diwan_raft::PeerId;
use tokio::task::JoinSet;

use crate::node::Node;
use crate::service::ServiceReply;

/// Class of the version query. The request is a log name, and the response is the highest supported
/// command version as a `u32`.
pub(crate) const VERSION: &str = "diwan.Version";
/// Interval between version queries while a log is below this binary's version. The interval starts
/// shorter, so that a new log is upgraded before it is used much.
const PAUSE: Duration = Duration::from_secs(1);
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// Timeout of a version query.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Upgrades the command version of the logs that this node leads, until the node stops.
pub(crate) async fn raise_all(node: Weak<Node>) {
    // The member that blocks each log's upgrade, so that the warning is logged only once.
    let mut held_back = HashMap::new();
    let mut pause = FIRST_PAUSE;
    loop {
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE);
        let Some(behind) = node.upgrade().map(|node| node.behind()) else {
            return;
        };
        let mut asked = JoinSet::new();
        for (log, versions) in behind {
            asked.spawn_local(raise(node.clone(), log, versions));
        }
        let mut still = HashMap::new();
        while let Some(raised) = asked.join_next().await {
            let Ok(Some((log, member))) = raised else {
                continue;
            };
            if held_back.get(&log) != Some(&member) {
                tracing::warn!(log, %member, "this member blocks the upgrade of the log's command version; upgrade, start or remove it");
            }
            still.insert(log, member);
        }
        held_back = still;
    }
}

/// Raises a log's version to the highest that all members support. Returns the log and a member if
/// that member is too old or does not respond.
async fn raise(node: Weak<Node>, log: String, versions: Versions) -> Option<(String, PeerId)> {
    let mut newest = versions.program;
    for member in node.upgrade()?.members(&log) {
        let member: PeerId = member.parse().ok()?;
        let node = node.upgrade()?;
        if member == node.id {
            continue;
        }
        let answer = node.call(&member, VERSION, log.as_bytes(), PEER_TIMEOUT);
        drop(node);
        let known = answer.await.ok().and_then(|it| it.as_ref().try_into().ok());
        newest = newest.min(known.map_or(0, u32::from_be_bytes));
        if newest <= versions.log {
            return Some((log, member));
        }
    }
    // Ignore the outcome, because the next round checks again.
    node.upgrade()?
        .propose_as(&log, Kind::Version(newest), Bytes::new(), Box::new(drop));
    None
}

impl Node {
    /// Returns the logs that this node leads and whose version is below the one this binary
    /// supports.
    fn behind(&self) -> Vec<(String, Versions)> {
        let mut behind = Vec::new();
        let mut look = |log: &String, leads: bool, versions: Versions| {
            if leads && versions.log < versions.program {
                behind.push((log.clone(), versions));
            }
        };
        self.each_group(|it| look(&it.name, it.scribe.epoch().is_some(), it.machine.versions()));
        for (log, guest) in self.guests.borrow().iter() {
            look(log, guest.leads(), guest.versions());
        }
        behind
    }

    /// Responds to a version query. The version is 0 if this node does not have the log.
    pub(crate) fn tell_version(&self, log: &str, reply: ServiceReply) {
        let versions = match self.place_of(log) {
            Some(place) => Some(self.with_group(place, |hosted| hosted.machine.versions())),
            None => self.guest(log).map(|guest| guest.versions()),
        };
        let known = versions.map_or(0, |it| it.program).to_be_bytes();
        reply.send(Bytes::copy_from_slice(&known));
    }
}
