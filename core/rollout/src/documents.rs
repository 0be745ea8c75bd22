//! The configurations that the node derives from the lanes, for gateways and Dubbo consumers.
//!
//! They are not stored. The configuration role serves one only under a name that has no value.

use std::borrow::Cow;
use std::fmt::Write as _;

use diwan_wire_admin::lanes::{EntrySource, Lane, LaneEntry, LaneState};
use diwan_wire_admin::proxies::CONFIG_GROUP;
use serde::{Deserialize, Serialize};

use crate::entry::is_in_share;
use crate::{BASE_LANE, LANE_HEADER, LANE_LABEL, Rules};

/// The data ID of the [`GatewayLanes`] in the group of the proxies' files.
pub const GATEWAY_DATA_ID: &str = "diwan-lanes.json";

const DUBBO_GROUP: &str = "dubbo";
/// Dubbo reads a rule with this suffix for the consumer's application, for each interface, and for
/// the provider's application (apache/dubbo:dubbo-cluster/.../router/condition/config).
const DUBBO_RULE_SUFFIX: &str = ".condition-router";

/// The active lanes, as gateways need them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GatewayLanes {
    pub lanes: Vec<GatewayLane>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GatewayLane {
    pub name: String,
    pub entry: Option<LaneEntry>,
    pub is_strict: bool,
}

impl From<&Lane> for GatewayLane {
    fn from(lane: &Lane) -> Self {
        Self {
            name: lane.name.clone(),
            entry: lane.entry.clone(),
            is_strict: lane.is_strict,
        }
    }
}

impl GatewayLanes {
    /// Returns the lane that a request enters. `read_value` returns the request's header, cookie or
    /// claim of the given name, or its client's address. Listed values precede percentages.
    pub fn select_lane<'a>(
        &self,
        read_value: impl Fn(EntrySource, &str) -> Option<Cow<'a, str>>,
    ) -> Option<&GatewayLane> {
        let mut by_share = None;
        for lane in &self.lanes {
            let Some(entry) = &lane.entry else { continue };
            let Some(value) = read_value(entry.source, &entry.name) else {
                continue;
            };

            if entry.values.iter().any(|listed| **listed == *value) {
                return Some(lane);
            }
            if !value.is_empty() && is_in_share(&lane.name, &value, entry.percent) {
                by_share.get_or_insert(lane);
            }
        }
        by_share
    }
}

/// Returns whether a configuration of this name has a derived value while a lane exists.
pub fn is_derived_configuration(group: &str, data_id: &str) -> bool {
    group == DUBBO_GROUP && data_id.ends_with(DUBBO_RULE_SUFFIX)
        || group == CONFIG_GROUP && data_id == GATEWAY_DATA_ID
}

impl Rules {
    /// Returns the value that the lanes give a configuration, if any.
    pub fn derived_configuration(&self, group: &str, data_id: &str) -> Option<String> {
        if self.lanes.is_empty() || !is_derived_configuration(group, data_id) {
            return None;
        }

        let active = self
            .lanes
            .iter()
            .filter(|record| record.state == LaneState::Active);
        let active = Vec::from_iter(active.map(|record| &record.lane));
        match data_id.strip_suffix(DUBBO_RULE_SUFFIX) {
            Some(key) => Some(dubbo_rule(key, &active)),
            None => serde_json::to_string(&gateway_lanes(&active)).ok(),
        }
    }
}

fn gateway_lanes(lanes: &[&Lane]) -> GatewayLanes {
    GatewayLanes {
        lanes: lanes.iter().copied().map(GatewayLane::from).collect(),
    }
}

/// Returns a rule that selects providers by the lane label, which the registry adds to each of them.
/// It names no address, so it is already correct when a member starts.
///
/// Dubbo applies the conditions in order, and skips one that would leave no provider unless the
/// rule has `force`. That flag applies to a whole rule, so strict lanes use the interfaces' rules.
fn dubbo_rule(key: &str, lanes: &[&Lane]) -> String {
    let is_interface = key.contains(':');
    let is_forced = is_interface && lanes.iter().any(|lane| lane.is_strict);
    let scope = if is_interface {
        "service"
    } else {
        "application"
    };

    let mut rule = format!(
        "configVersion: v3.0\nscope: {scope}\nkey: '{key}'\nenabled: true\nruntime: true\n\
         force: {is_forced}\nconditions:\n"
    );
    for lane in lanes.iter().filter(|lane| lane.is_strict || !is_forced) {
        let name = &lane.name;
        let _ = writeln!(
            rule,
            "  - 'attachments[{LANE_HEADER}] = {name} => {LANE_LABEL} = {name}'"
        );
    }
    if !is_forced {
        let _ = writeln!(rule, "  - '=> {LANE_LABEL} = {BASE_LANE}'");
    }
    rule
}
