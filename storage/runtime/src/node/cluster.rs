//! Separation of a restored or recovered cluster from the original one.
//!
//! After a restore or a forced recovery, members of the old cluster may still run under the same
//! names. Members of the new cluster therefore append its name to all group names in their messages,
//! and reject messages without that suffix.

use std::borrow::Cow;
use std::sync::atomic::Ordering::Relaxed;

use diwan_storage_raft::{Identity, PeerId, Raft};

use super::Node;
use crate::directory::DirectoryError;
use crate::group::HostedGroup;
use crate::handle::NodeHandle;

/// Separator between a group name and the cluster suffix.
const SUFFIX_SEPARATOR: char = '@';

/// Returns a group's name without its cluster suffix.
pub(crate) fn strip_cluster_suffix(name: &str) -> &str {
    name.rsplit_once(SUFFIX_SEPARATOR)
        .map_or(name, |(group, _)| group)
}

impl NodeHandle {
    /// Returns the cluster's suffix, which may be empty. Returns `None` if the node has stopped.
    pub async fn cluster_suffix(&self) -> Option<String> {
        self.query(|node| node.cluster_suffix()).await
    }

    /// See [`Raft::set_electable`].
    pub fn set_electable(&self, group: &str, is_electable: bool) {
        let name = group.to_owned();
        self.of(group).run(move |node| {
            if let Some(group_index) = node.group_index_of(&name) {
                node.with_group(group_index, |hosted| {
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
    pub(crate) fn wire_group_name<'a>(&self, group: &'a str) -> Cow<'a, str> {
        match self.shared.cluster_suffix() {
            Some(cluster) => format!("{group}{SUFFIX_SEPARATOR}{cluster}").into(),
            None => group.into(),
        }
    }

    /// Returns the index of the group named in a member's message. A node without any log joins the
    /// first cluster that contacts it.
    pub(crate) fn group_index_of_wire_name(&self, wire_name: &str) -> Option<usize> {
        let own_suffix = self.shared.cluster_suffix();
        let name_and_suffix = wire_name.rsplit_once(SUFFIX_SEPARATOR);
        match (own_suffix.as_deref(), name_and_suffix) {
            (Some(own_suffix), Some((group, cluster))) if own_suffix == cluster => {
                self.group_index_of(group)
            }
            (None, _) if self.group_index_of(wire_name).is_some() => self.group_index_of(wire_name),
            (_, Some((group, cluster))) if !self.shared.has_log.load(Relaxed) => {
                let group_index = self.group_index_of(group)?;
                let joined = self.shared.set_cluster_suffix(cluster);
                if let Err(error) = joined {
                    self.fail(error.to_string());
                    return None;
                }
                Some(group_index)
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
        if let Some(group_index) = self.group_index_of(strip_cluster_suffix(name)) {
            self.with_group(group_index, |hosted| {
                hosted.with_displacement_check(|raft| raft.observe_identity(from, sender));
            });
        }
    }

    /// Records whether a group has started a log. The node then no longer joins another cluster.
    pub(super) fn record_if_log_started(&self) {
        if self.shared.has_log.load(Relaxed) {
            return;
        }

        let mut is_empty = true;
        self.for_each_group(|hosted| {
            let status = hosted.group.raft().status();
            // A node started with `peers` has a configuration, but it is still new until its first
            // term.
            let is_new = status.configuration.is_empty() || status.term == 0;
            is_empty &= status.last.index == 0 && is_new;
        });

        self.shared.has_log.fetch_or(!is_empty, Relaxed);
    }
}

impl HostedGroup {
    /// Calls `action`, and logs an error if that made the member stop for an older cluster.
    pub(super) fn with_displacement_check<T>(&mut self, action: impl FnOnce(&mut Raft) -> T) -> T {
        let raft = self.group.raft_mut();
        let displaced_before = raft.displaced_by();
        let result = action(raft);
        if let (None, Some(older)) = (displaced_before, raft.displaced_by()) {
            tracing::error!(group = self.name, %older, "a member belongs to an older cluster, so this node has stopped accepting writes. Run `diwan cluster status`");
        }
        result
    }
}
