//! The zones of a cluster's members, and the zones whose loss the cluster survives.

use std::collections::{BTreeMap, BTreeSet};

use diwan_wire_admin::cluster::{ClusterGroup, ClusterZone};

use super::tolerated_failures;
use crate::settings::Placement;

/// The placement of each member that has reported to this node.
pub(super) struct ZoneMap(pub(super) BTreeMap<String, Placement>);

impl ZoneMap {
    pub(super) fn zone_of(&self, node: &str) -> Option<&str> {
        self.0.get(node)?.zone.as_deref()
    }

    /// Lists the zones, or returns `None` if no member has one. `is_working` tells whether the
    /// cluster can rely on a member.
    pub(super) fn list_zones(
        &self,
        groups: &[ClusterGroup],
        is_working: impl Fn(&str) -> bool,
        leader_zone: Option<&str>,
    ) -> Option<Vec<ClusterZone>> {
        let mut nodes_by_zone = BTreeMap::<&str, Vec<String>>::new();
        for node in self.0.keys() {
            if let Some(zone) = self.zone_of(node) {
                nodes_by_zone.entry(zone).or_default().push(node.clone());
            }
        }

        let describe = |(zone, nodes): (&str, Vec<String>)| {
            // A member without a zone may be in this one.
            let remains = |node: &&String| {
                is_working(node) && self.zone_of(node).is_some_and(|own| own != zone)
            };
            let keeps_majority = |group: &ClusterGroup| {
                let remaining = group.alive.iter().flatten().filter(remains).count();
                group.may_fail.is_some()
                    && tolerated_failures(group.voters.len(), remaining).is_some()
            };
            ClusterZone {
                zone: zone.to_owned(),
                nodes,
                may_fail: groups.iter().all(keeps_majority),
                preferred: leader_zone == Some(zone),
            }
        };
        (!nodes_by_zone.is_empty()).then(|| nodes_by_zone.into_iter().map(describe).collect())
    }

    /// Describes the settings that keep the leaders from moving to the chosen zone.
    pub(super) fn describe_problem(&self, member_count: usize) -> Option<String> {
        let placements = self.0.values();
        let leader_zones: BTreeSet<_> = placements
            .map(|placement| placement.leader_zone.as_deref())
            .collect();
        if leader_zones.len() > 1 {
            let values = self.0.iter().map(|(node, placement)| {
                format!(
                    "{} on {node}",
                    placement.leader_zone.as_deref().unwrap_or("unset")
                )
            });
            return Some(format!(
                "cluster.leader_zone differs between the members: {}; give all of them the same value",
                Vec::from_iter(values).join(", ")
            ));
        }

        let leader_zone = (*leader_zones.first()?)?;
        let is_empty =
            self.0.len() == member_count && !self.0.values().any(Placement::is_in_leader_zone);
        is_empty
            .then(|| format!("cluster.leader_zone is {leader_zone}, but no member has that zone"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates members whose names are their positions in `zones`.
    fn zone_map(zones: &[&str], leader_zones: &[&str]) -> ZoneMap {
        let members = zones.iter().enumerate().map(|(node, zone)| {
            let placement = Placement::from_settings(Some(zone), leader_zones.get(node).copied());
            (node.to_string(), placement.unwrap())
        });
        ZoneMap(members.collect())
    }

    #[test]
    fn zone_may_fail_if_the_working_voters_elsewhere_are_a_majority() {
        for (zones, failed, expected) in [
            (&["a", "a", "b", "b", "c"][..], "", "abc"),
            (&["a", "a", "b", "b", "c"], "4", "c"),
            (&["a", "a", "b", "b", "c"], "0", "ac"),
            (&["a", "A", "b"], "", "b"),
            (&["a", "b", ""], "", ""),
            (&["a", "a", "b", "b"], "", ""),
        ] {
            let map = zone_map(zones, &[]);
            let voters = Vec::from_iter(map.0.keys().cloned());
            let group = ClusterGroup {
                alive: Some(voters.clone()),
                voters,
                may_fail: Some(0),
                ..ClusterGroup::default()
            };

            let listed = map
                .list_zones(&[group], |node| node != failed, None)
                .unwrap();

            let may_fail = listed.into_iter().filter(|zone| zone.may_fail);
            assert_eq!(
                String::from_iter(may_fail.map(|zone| zone.zone)),
                expected,
                "{zones:?}"
            );
        }
    }

    #[test]
    fn leader_zone_that_differs_or_has_no_member_is_a_problem() {
        let problem = |leader_zones, member_count| {
            zone_map(&["a", "b"], leader_zones).describe_problem(member_count)
        };

        assert_eq!(problem(&[], 2), None);
        assert_eq!(problem(&["a", "a"], 2), None);
        assert!(problem(&["a"], 2).unwrap().contains("a on 0, unset on 1"));
        assert!(problem(&["c", "c"], 2).unwrap().contains("no member"));
        assert_eq!(
            problem(&["c", "c"], 3),
            None,
            "the third member has not reported its zone"
        );
    }
}
