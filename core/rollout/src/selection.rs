//! Chooses the instances that a subscriber sees, and the consumers that receive queues.

use std::sync::Arc;

use crate::Placement;

/// The properties of a subscriber that determine its lists. Equal viewpoints can share a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Viewpoint {
    pub lane: Option<Arc<str>>,
    pub is_strict: bool,
    /// Whether the subscriber is a gateway, which selects the lane for each request.
    pub routes_lanes: bool,
    /// The subscriber's zone, with the share of the instances that the zone needs, in percent.
    pub zone: Option<(Arc<str>, u8)>,
}

/// An instance of a service, or an executor of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Candidate {
    pub placement: Placement,
    /// Whether the instance is healthy and enabled, and has a weight.
    pub is_available: bool,
    /// Whether the instance's callers select the lane for each request, as Dubbo's consumers do.
    pub is_routed_by_callers: bool,
}

impl Candidate {
    fn serves(&self, lane: Option<&Arc<str>>) -> bool {
        self.is_available && !self.placement.is_hidden && self.placement.lane.as_ref() == lane
    }
}

/// Returns for each candidate whether it belongs in the list for `viewpoint`.
pub fn select_providers(viewpoint: &Viewpoint, candidates: &[Candidate]) -> Vec<bool> {
    let is_served = |lane| candidates.iter().any(|candidate| candidate.serves(lane));
    let own_lane = viewpoint.lane.as_ref();
    let stays_in_lane = own_lane.is_some() && (viewpoint.is_strict || is_served(own_lane));
    // A caller that finds no provider of the base would send unmarked calls into a lane.
    let has_base = is_served(None);

    let is_selected = |candidate: &Candidate| match &candidate.placement.lane {
        _ if candidate.placement.is_hidden => false,
        _ if viewpoint.routes_lanes => true,
        lane if stays_in_lane => lane.as_ref() == own_lane,
        Some(_) => candidate.is_routed_by_callers && has_base,
        None => true,
    };
    let mut selected = Vec::from_iter(candidates.iter().map(is_selected));

    if let Some((zone, share_percent_min)) = &viewpoint.zone {
        prefer_zone(zone, *share_percent_min, candidates, &mut selected);
    }
    selected
}

/// Deselects the other zones in each lane in which `zone` has enough of the healthy instances.
fn prefer_zone(
    zone: &Arc<str>,
    share_percent_min: u8,
    candidates: &[Candidate],
    selected: &mut [bool],
) {
    let is_in_zone = |candidate: &Candidate| candidate.placement.zone.as_ref() == Some(zone);
    let mut lanes = Vec::from_iter(candidates.iter().map(|it| it.placement.lane.as_ref()));
    lanes.sort_unstable();
    lanes.dedup();

    for lane in lanes {
        let healthy = candidates.iter().filter(|candidate| candidate.serves(lane));
        let in_zone = healthy.clone().filter(|it| is_in_zone(it)).count();
        if in_zone == 0 || in_zone * 100 < healthy.count() * usize::from(share_percent_min) {
            continue;
        }

        for (candidate, is_selected) in candidates.iter().zip(&mut *selected) {
            *is_selected &= candidate.placement.lane.as_ref() != lane || is_in_zone(candidate);
        }
    }
}

/// Returns for each online member of a consumer group whether it receives queues.
pub fn select_consumers(members: &[Placement]) -> Vec<bool> {
    let has_base = members.iter().any(Placement::is_in_base);
    let receives_queues = |member: &Placement| {
        !member.is_hidden && (member.lane.is_none() || member.shares_queues || !has_base)
    };
    members.iter().map(receives_queues).collect()
}
