//! Separation of a restored cluster from the original one.
//!
//! After a restore, members of the old cluster may still run under the same names. Members of the
//! new cluster therefore append its name to all group names in their messages, and reject messages
//! without that suffix.

use std::borrow::Cow;

use diwan_raft::{Identity, PeerId, Raft};

use super::Node;
use crate::group::Hosted;

/// Separator between a group name and the cluster suffix.
const MARK: char = '@';

impl Node {
    /// Returns a group's name as used in messages, with the cluster suffix if there is one.
    pub(crate) fn name_for_members<'a>(&self, group: &'a str) -> Cow<'a, str> {
        match self.directory.borrow().cluster() {
            Some(cluster) => format!("{group}{MARK}{cluster}").into(),
            None => group.into(),
        }
    }

    /// Returns the index of the group named in a member's message. A node without any log joins the
    /// first cluster that contacts it.
    pub(crate) fn place_for_members(&self, said: &str) -> Option<usize> {
        let own = self.directory.borrow().cluster().map(str::to_owned);
        let marked = said.rsplit_once(MARK);
        match (own, marked) {
            (Some(own), Some((group, cluster))) if own == cluster => self.place_of(group),
            (Some(_), _) => None,
            (None, _) if self.place_of(said).is_some() => self.place_of(said),
            (None, Some((group, cluster))) if self.has_no_log() => {
                let place = self.place_of(group)?;
                let joined = self.directory.borrow_mut().set_cluster(cluster);
                if let Err(error) = joined {
                    self.fail(error.to_string());
                    return None;
                }
                Some(place)
            }
            (None, _) => None,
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
        let group = name.rsplit_once(MARK).map_or(name, |(group, _)| group);
        if let Some(place) = self.place_of(group) {
            self.with_group(place, |hosted| {
                hosted.watching_identity(|raft| raft.observe_identity(from, sender));
            });
        }
    }

    fn has_no_log(&self) -> bool {
        let mut is_empty = true;
        self.each_group(|hosted| {
            let status = hosted.group.raft().status();
            // A node started with `peers` has a configuration, but it is still new until its first
            // term.
            let is_new = status.configuration.is_empty() || status.term == 0;
            is_empty &= status.last.index == 0 && is_new;
        });
        is_empty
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
