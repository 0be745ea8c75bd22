//! Two clusters may come from one: a backup was restored, and members of the old cluster still run, under names that the new one has as well.
//! Between members of the new one the names of groups end in the cluster's, so that nobody else's messages are taken.

use std::borrow::Cow;

use super::Node;

/// Stands before the name of the cluster.
const MARK: char = '@';

impl Node {
    /// A group's name as this cluster's members say it.
    pub(crate) fn name_for_members<'a>(&self, group: &'a str) -> Cow<'a, str> {
        match self.directory.borrow().cluster() {
            Some(cluster) => format!("{group}{MARK}{cluster}").into(),
            None => group.into(),
        }
    }

    /// Where the group stands here of which a member speaks. A node without any log takes part in the first cluster that speaks to it.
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

    fn has_no_log(&self) -> bool {
        let mut is_empty = true;
        self.each_group(|hosted| {
            let status = hosted.group.raft().status();
            // One that was started with `peers` knows members, and has taken part in nothing before its first term.
            let is_new = status.configuration.is_empty() || status.term == 0;
            is_empty &= status.last.index == 0 && is_new;
        });
        is_empty
    }
}
