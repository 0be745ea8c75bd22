//! Separation of a restored or recovered cluster from the original one.
//!
//! After a restore or a forced recovery, members of the old cluster may still run under the same
//! names. Members of the new cluster therefore append its name to all group names in their messages,
//! and reject messages without that suffix.

use std::borrow::Cow;
use std::sync::atomic::Ordering::Relaxed;

use diwan_raft::{Identity, PeerId, Raft};

use super::Node;
use crate::directory::DirectoryError;
use crate::group::Hosted;
use crate::handle::NodeHandle;

/// Separator between a group name and the cluster suffix.
const MARK: char = '@';

/// Returns a group's name without its cluster suffix.
pub(crate) fn without_cluster(name: &str) -> &str {
    name.rsplit_once(MARK).map_or(name, |(group, _)| group)
}

impl NodeHandle {
    /// Returns the cluster's suffix, which may be empty. Returns `None` if the node has stopped.
    pub async fn cluster_suffix(&self) -> Option<String> {
        self.ask(|node| node.cluster_suffix()).await
    }

    /// See [`Raft::set_electable`].
    pub fn set_electable(&self, group: &str, is_electable: bool) {
        let name = group.to_owned();
        self.of(group).run(move |node| {
            if let Some(place) = node.place_of(&name) {
                node.with_group(place, |hosted| {
                    hosted.group.raft_mut().set_electable(is_electable)
                });
            }
        });
    }
}

impl Node {
    pub(crate) fn cluster_suffix(&self) -> String {
        self.shared.cluster_suffix().unwrap_or_default().to_string()
    }

    /// Stores a new suffix. The node then exchanges Raft messages only with nodes that also have it.
    ///
    /// # Errors
    ///
    /// Fails if the data directory cannot be written.
    pub fn set_cluster_suffix(&self, suffix: &str) -> Result<(), DirectoryError> {
        self.shared.set_cluster_suffix(suffix)
    }

    /// Returns a group's name as used in messages, with the cluster suffix if there is one.
    pub(crate) fn name_for_members<'a>(&self, group: &'a str) -> Cow<'a, str> {
        match self.shared.cluster_suffix() {
            Some(cluster) => format!("{group}{MARK}{cluster}").into(),
            None => group.into(),
        }
    }

    /// Returns the index of the group named in a member's message. A node without any log joins the
    /// first cluster that contacts it.
    pub(crate) fn place_for_members(&self, said: &str) -> Option<usize> {
        let own = self.shared.cluster_suffix();
        let marked = said.rsplit_once(MARK);
        match (own.as_deref(), marked) {
            (Some(own), Some((group, cluster))) if own == cluster => self.place_of(group),
            (None, _) if self.place_of(said).is_some() => self.place_of(said),
            (_, Some((group, cluster))) if !self.shared.has_log.load(Relaxed) => {
                let place = self.place_of(group)?;
                let joined = self.shared.set_cluster_suffix(cluster);
                if let Err(error) = joined {
                    self.fail(error.to_string());
                    return None;
                }
                Some(place)
            }
            _ => None,
        }
    }

    /// A request named a group with another cluster's suffix, so it was rejected. Its sender may
    /// still be a member of the group here, which is a conflict that the group must know about.
    pub(crate) fn observe_other_cluster(
        &self,
        name: &str,
        from: &PeerId,
        sender: Option<Identity>,
    ) {
        if let Some(place) = self.place_of(without_cluster(name)) {
            self.with_group(place, |hosted| {
                hosted.watching_identity(|raft| raft.observe_identity(from, sender));
            });
        }
    }

    /// Records whether a group has started a log. The node then no longer joins another cluster.
    pub(super) fn note_log(&self) {
        if self.shared.has_log.load(Relaxed) {
            return;
        }
        let mut is_empty = true;
        self.each_group(|hosted| {
            let status = hosted.group.raft().status();
            // A node started with `peers` has a configuration, but it is still new until its first
            // term.
            let is_new = status.configuration.is_empty() || status.term == 0;
            is_empty &= status.last.index == 0 && is_new;
        });
        self.shared.has_log.fetch_or(!is_empty, Relaxed);
    }
}

impl Hosted {
    /// Calls `act`, and logs an error if that made the member stop for an older cluster.
    pub(super) fn watching_identity<T>(&mut self, act: impl FnOnce(&mut Raft) -> T) -> T {
        let raft = self.group.raft_mut();
        let before = raft.displaced_by();
        let result = act(raft);
        if let (None, Some(older)) = (before, raft.displaced_by()) {
            tracing::error!(group = self.name, %older, "a member belongs to an older cluster, so this node has stopped accepting writes. Run `diwan cluster status`");
        }
        result
    }
}
