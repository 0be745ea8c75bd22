//! The lanes and their members, as one application needs them to route its calls.
//!
//! The application's Nacos client keeps its usual lists. The members arrive only here, so a load
//! balancer that bypasses the starter cannot send an unmarked call into a lane.

use std::collections::BTreeMap;

use diwan_wire_admin::lanes::LaneState;
use serde::{Deserialize, Serialize};

use super::Process;
use crate::{Candidate, GatewayLane, Routing, Viewpoint, select_providers};

/// A long poll for [`CallerLanes`].
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct LanesRequest {
    pub process: Process,
    /// The version of the previous response.
    pub version: String,
    pub wait_ms: u64,
}

/// An instance that receives calls over HTTP.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Member {
    pub ip: String,
    pub port: u16,
    pub weight: f64,
    pub cluster: String,
    pub metadata: BTreeMap<String, String>,
}

/// A service of which at least one instance is in a lane or hidden.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PlacedService {
    /// The namespace, which is `public` for the default one.
    pub namespace: String,
    pub group: String,
    pub name: String,
    pub instances: Vec<(Member, Candidate)>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct CallerLane {
    #[serde(flatten)]
    pub lane: GatewayLane,
    /// The members that can serve a call, by service.
    pub members: BTreeMap<String, Vec<Member>>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct CallerLanes {
    /// A hash of the other fields, so that it is the same on all nodes.
    pub version: String,
    /// The lane of the application itself. Its unmarked calls get this mark.
    pub own_lane: Option<String>,
    pub lanes: Vec<CallerLane>,
    /// The endpoints that unmarked calls must not reach although a cache lists them, by service.
    pub withheld: BTreeMap<String, Vec<String>>,
}

impl CallerLanes {
    /// Derives the lanes of `process` from the `services` that it may read.
    pub fn derive<'a>(
        routing: &Routing,
        process: &Process,
        services: impl Iterator<Item = &'a PlacedService>,
    ) -> Self {
        let own = routing.viewpoint_of(&process.to_connection());
        let records = routing.rules().lanes.iter();
        let lanes = records
            .filter(|record| {
                record.state == LaneState::Active && process.is_affected_by(&record.lane)
            })
            .map(|record| CallerLane {
                lane: GatewayLane::from(&record.lane),
                members: BTreeMap::new(),
            });
        let mut document = Self {
            own_lane: own.lane.as_deref().map(str::to_owned),
            lanes: lanes.collect(),
            ..Self::default()
        };

        for service in services.filter(|it| {
            it.namespace == process.namespace_label() && it.group == process.group_or_default()
        }) {
            document.add_service(&own, service);
        }

        let content = serde_json::to_vec(&document).unwrap_or_default();
        document.version = format!("{:016x}", diwan_wire_hash::fnv1a(content));
        document
    }

    fn add_service(&mut self, own: &Viewpoint, service: &PlacedService) {
        let all_lanes = Viewpoint {
            routes_lanes: true,
            zone: own.zone.clone(),
            ..Viewpoint::default()
        };
        let candidates = Vec::from_iter(service.instances.iter().map(|(_, it)| it.clone()));
        let selected = select_providers(&all_lanes, &candidates);

        for ((member, candidate), is_selected) in service.instances.iter().zip(selected) {
            let placement = &candidate.placement;
            if placement.is_hidden || placement.lane.is_some() && placement.lane != own.lane {
                let endpoints = self.withheld.entry(service.name.clone()).or_default();
                endpoints.push(format!("{}:{}", member.ip, member.port));
            }

            let mut lanes = self.lanes.iter_mut();
            let lane = lanes.find(|it| placement.lane.as_deref() == Some(&it.lane.name));
            if let Some(lane) = lane.filter(|_| is_selected && candidate.is_available) {
                let percent = placement.weight_percent.unwrap_or(100);
                let members = lane.members.entry(service.name.clone()).or_default();
                members.push(Member {
                    weight: member.weight * f64::from(percent) / 100.0,
                    ..member.clone()
                });
            }
        }
    }
}
