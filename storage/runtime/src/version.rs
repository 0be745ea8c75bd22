//! What a new release changes in a log's commands counts once the programs of all members know it. The leader asks them, and raises
//! the log's version by an entry, so that it counts from one place on everywhere.

use std::collections::HashMap;
use std::rc::Weak;
use std::time::Duration;

use bytes::Bytes;
use diwan_bolt::Status;
use diwan_log::provider::{Kind, Versions};
use diwan_net::bolt::Responder;
use diwan_raft::PeerId;
use tokio::task::JoinSet;

use crate::node::Node;

/// What a leader asks the other members: the name of a log; the answer is the newest version of its commands that their program
/// carries out, as u32.
pub(crate) const VERSION: &str = "diwan.Version";
/// So often members are asked, until the version is this program's newest. A node that has just started asks sooner, so that a new log is of
/// the newest version before much is done with it.
const PAUSE: Duration = Duration::from_secs(1);
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// An answer that takes longer is none.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Raises the versions of the logs that a node leads, for as long as there is the node.
pub(crate) async fn raise_all(node: Weak<Node>) {
    // Logs that stay at an older version, and for whom: told once.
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
                tracing::warn!(log, %member, "a newer version of the log's commands waits for this member: upgrade it, start it or remove it");
            }
            still.insert(log, member);
        }
        held_back = still;
    }
}

/// Raises a log's version as far as all members know it. Otherwise returns who does not know a newer one, or does not say so.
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
    // Whatever comes of it is seen in a second.
    node.upgrade()?
        .propose_as(&log, Kind::Version(newest), Bytes::new(), Box::new(drop));
    None
}

impl Node {
    /// The logs that this node leads, and whose version is older than its program's.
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

    /// Another node asks; 0 where there is no such log.
    pub(crate) fn tell_version(&self, log: &[u8], mut responder: Responder) {
        let versions = |log| match self.place_of(log) {
            Some(place) => Some(self.with_group(place, |hosted| hosted.machine.versions())),
            None => self.guest(log).map(|guest| guest.versions()),
        };
        let versions = std::str::from_utf8(log).ok().and_then(versions);
        let known = versions.map_or(0, |it| it.program).to_be_bytes();
        // Four bytes always fit.
        let _ = responder.send(Status::Success, &[], |writer| {
            writer.content().extend_from_slice(&known);
        });
    }
}
