//! The replicated record of lanes, drains and zone affinity, and its changes.
//!
//! A change that returns an error leaves the record as it was.

use std::collections::BTreeSet;
use std::sync::Arc;

use diwan_wire_admin::instances::{AppInstance, ConnectionKind};
use diwan_wire_admin::lanes::{Lane, LaneRecord, LaneState, ZoneAffinity};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::entry::{entries_overlap, validate_entry};
use crate::selector::{networks_overlap, parse_network};
use crate::{BASE_LANE, Drain, DrainPhase, LANE_LABEL, Routing, Selector};

/// Maximum number of lanes. Each has one bit in a set of lanes.
pub(crate) const LANES_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 32;
const LIST_ENTRIES_MAX: usize = 1_000;
const CONDITION_BYTES_MAX: usize = 4_096;
const DRAINS_MAX: usize = 1_000;
/// Maximum number of services that an error names.
const NAMES_MAX: usize = 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rules {
    /// The lanes, in the order of their creation.
    pub lanes: Vec<LaneRecord>,
    pub drains: Vec<Drain>,
    pub zone_affinity: ZoneAffinity,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error("invalid {field}: {detail}")]
    Invalid { field: &'static str, detail: String },
    #[error("the lane {0} exists already")]
    LaneExists(String),
    #[error("the lane {0} does not exist")]
    NoLane(String),
    #[error("the lane {0} was changed in the meantime")]
    Changed(String),
    #[error("the base would have no instance of {0}")]
    TakesBase(String),
    #[error("the lane {name} is {}; delete it and create a new one", .state.as_str())]
    NotActive { name: String, state: LaneState },
    #[error("{subject} overlaps with the lane {other}")]
    Overlap { subject: String, other: String },
    #[error(
        "several processes share the address {host}, because {evidence}; give each the label \
         diwan.instance, and name it by that label"
    )]
    Ambiguous { host: String, evidence: String },
    #[error("there can be at most {0} {1}")]
    TooMany(usize, &'static str),
}

impl RuleError {
    pub(crate) fn invalid(field: &'static str, detail: impl ToString) -> Self {
        let detail = detail.to_string();
        Self::Invalid { field, detail }
    }
}

impl Rules {
    /// Returns whether every client is routed as without rules.
    pub fn is_empty(&self) -> bool {
        self.lanes.is_empty() && self.drains.is_empty() && !self.zone_affinity.is_enabled
    }

    pub fn lane(&self, name: &str) -> Result<&LaneRecord, RuleError> {
        Ok(&self.lanes[self.lane_index(name)?])
    }

    fn lane_index(&self, name: &str) -> Result<usize, RuleError> {
        let index = self.lanes.iter().position(|item| item.lane.name == name);
        index.ok_or_else(|| RuleError::NoLane(name.to_owned()))
    }

    fn active_lane_index(&self, name: &str) -> Result<usize, RuleError> {
        let index = self.lane_index(name)?;
        match self.lanes[index].state {
            LaneState::Active => Ok(index),
            state => Err(RuleError::NotActive {
                name: name.to_owned(),
                state,
            }),
        }
    }

    /// Adds a lane. Repeating the same definition changes nothing, so a caller can retry.
    pub fn create_lane(
        &mut self,
        lane: &Lane,
        instances: &[AppInstance],
        now_ms: u64,
    ) -> Result<(), RuleError> {
        match self.lane(&lane.name) {
            Ok(record) if record.lane == *lane && record.state == LaneState::Active => {
                return Ok(());
            }
            Ok(_) => return Err(RuleError::LaneExists(lane.name.clone())),
            Err(_) if self.lanes.len() >= LANES_MAX => {
                return Err(RuleError::TooMany(LANES_MAX, "lanes"));
            }
            Err(_) => {}
        }

        let record = self.checked_record(lane, instances, now_ms)?;
        self.lanes.push(record);
        Ok(())
    }

    pub fn replace_lane(
        &mut self,
        lane: &Lane,
        instances: &[AppInstance],
        now_ms: u64,
    ) -> Result<(), RuleError> {
        let index = self.active_lane_index(&lane.name)?;

        // The time is also the version, so it must rise even if the nodes' clocks differ.
        let changed_ms = now_ms.max(self.lanes[index].changed_ms + 1);
        self.lanes[index] = self.checked_record(lane, instances, changed_ms)?;
        Ok(())
    }

    /// Fails if the lane `name` takes a service's last instance from the base, which it did not in
    /// the `previous` rules.
    pub fn check_base_remains(
        &self,
        previous: &Self,
        name: &str,
        instances: &[AppInstance],
    ) -> Result<(), RuleError> {
        let connections = instances.iter().flat_map(|it| &it.connections);
        let registrations = connections.filter(|it| it.kind == ConnectionKind::Registration);
        let [before, after] = [previous, self].map(|rules| {
            let registrations = registrations.clone().cloned().collect();
            let routing = Routing::derive(Arc::new(rules.clone()), 0, registrations, 0);
            routing.services_without_base(name, instances)
        });

        let taken = Vec::from_iter(after.difference(&before).take(NAMES_MAX).cloned());
        if taken.is_empty() {
            return Ok(());
        }
        Err(RuleError::TakesBase(taken.join(", ")))
    }

    /// Promotes or aborts an active lane. Repeating that changes nothing.
    pub fn finish_lane(
        &mut self,
        name: &str,
        state: LaneState,
        abort_reason: Option<String>,
        now_ms: u64,
    ) -> Result<(), RuleError> {
        if self.lane(name)?.state == state {
            return Ok(());
        }

        let index = self.active_lane_index(name)?;
        let record = &mut self.lanes[index];
        record.state = state;
        record.abort_reason = abort_reason;
        record.changed_ms = now_ms;
        Ok(())
    }

    fn checked_record(
        &self,
        lane: &Lane,
        instances: &[AppInstance],
        now_ms: u64,
    ) -> Result<LaneRecord, RuleError> {
        let selectors = validate_lane(lane)?;
        reject_ambiguous_members(&selectors, instances)?;

        // The members of a promoted lane belong to the base, so a new lane may take them.
        let others = self.lanes.iter();
        for other in
            others.filter(|it| it.lane.name != lane.name && it.state != LaneState::Promoted)
        {
            if let Some(subject) = find_overlap(lane, &selectors, other, instances) {
                let other = other.lane.name.clone();
                return Err(RuleError::Overlap { subject, other });
            }
        }

        Ok(LaneRecord {
            lane: lane.clone(),
            changed_ms: now_ms,
            ..LaneRecord::default()
        })
    }

    pub fn set_zone_affinity(&mut self, affinity: &ZoneAffinity) -> Result<(), RuleError> {
        if affinity.share_percent_min > 100 {
            return Err(RuleError::invalid("share_percent_min", "it is above 100"));
        }

        let mut earlier = Vec::<(IpNet, &str)>::new();
        for (zone, texts) in &affinity.networks {
            for text in texts {
                let invalid =
                    |detail: &str| RuleError::invalid("networks", format!("{text:.100} {detail}"));
                let network = parse_network(text).ok_or_else(|| invalid("is not a network"))?;
                if zone.is_empty() {
                    return Err(invalid("has no zone"));
                }
                if earlier.iter().any(|(other, other_zone)| {
                    other_zone != zone && networks_overlap(other, &network)
                }) {
                    return Err(invalid("overlaps with a network of another zone"));
                }
                if earlier.len() >= LIST_ENTRIES_MAX {
                    return Err(RuleError::TooMany(LIST_ENTRIES_MAX, "networks"));
                }
                earlier.push((network, zone));
            }
        }

        self.zone_affinity = affinity.clone();
        Ok(())
    }

    /// Adds a drain. It replaces an earlier drain of the same instance.
    pub fn add_drain(&mut self, drain: Drain) -> Result<(), RuleError> {
        let is_replaced = |other: &Drain| other.id() == drain.id();
        if self.drains.len() >= DRAINS_MAX && !self.drains.iter().any(is_replaced) {
            // The instance that stopped first is the least likely to return at the same address.
            let is_stopped = |other: &Drain| other.phase == DrainPhase::Stopped && !other.is_held;
            let oldest = self.drains.iter().position(is_stopped);
            self.drains
                .remove(oldest.ok_or(RuleError::TooMany(DRAINS_MAX, "drains"))?);
        }

        self.drains.retain(|other| !is_replaced(other));
        self.drains.push(drain);
        Ok(())
    }
}

/// Returns the namespaces of a lane's members, if each of its selectors names one.
pub(crate) fn selected_namespaces(lane: &Lane) -> Option<BTreeSet<String>> {
    let namespaces = member_selectors(lane)
        .into_iter()
        .map(|selector| match selector {
            Selector::Labels(mut labels) => labels.remove("namespace"),
            Selector::Network(_) | Selector::Endpoint(_) => None,
        });
    namespaces.collect()
}

/// Returns the valid selectors of a lane's members.
pub(crate) fn member_selectors(lane: &Lane) -> Vec<Selector> {
    lane.members.iter().flat_map(|text| text.parse()).collect()
}

fn validate_lane(lane: &Lane) -> Result<Vec<Selector>, RuleError> {
    // The name appears unquoted in headers and in Dubbo's rules.
    let is_name_byte = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    if !(1..=NAME_BYTES_MAX).contains(&lane.name.len())
        || !lane.name.bytes().all(is_name_byte)
        || lane.name == BASE_LANE
    {
        let detail = "use up to 32 lower-case letters, digits and hyphens, other than `base`";
        return Err(RuleError::invalid("name", detail));
    }

    if !(1..=LIST_ENTRIES_MAX).contains(&lane.members.len()) {
        return Err(RuleError::invalid("members", "a lane needs 1 to 1,000"));
    }
    if lane.jobs.len() > LIST_ENTRIES_MAX || lane.jobs.iter().any(String::is_empty) {
        return Err(RuleError::invalid("jobs", "list up to 1,000 IDs or names"));
    }
    if let Some(condition) = &lane.abort_when
        && !(1..=CONDITION_BYTES_MAX).contains(&condition.trim().len())
    {
        return Err(RuleError::invalid(
            "abort_when",
            "it needs 1 to 4,096 bytes",
        ));
    }
    if lane.members.iter().any(|text| text.contains(LANE_LABEL)) {
        let detail = "the node sets the label diwan.lane itself, so select by another one";
        return Err(RuleError::invalid("members", detail));
    }
    lane.entry.iter().try_for_each(validate_entry)?;

    let selectors = lane.members.iter().map(|text| text.parse());
    let selectors: Result<_, _> = selectors.collect();
    selectors.map_err(|error| RuleError::invalid("members", error))
}

/// Rejects an address that would put several processes into the lane.
fn reject_ambiguous_members(
    selectors: &[Selector],
    instances: &[AppInstance],
) -> Result<(), RuleError> {
    for address in selectors.iter().filter_map(Selector::single_address) {
        let host = address.to_string();
        let at_host = Vec::from_iter(instances.iter().filter(|instance| instance.host == host));

        let evidence = match at_host[..] {
            [] => None,
            [only] => only.ambiguity.clone(),
            [first, second, ..] => Some(format!("it has {} and {}", first.id, second.id)),
        };
        if let Some(evidence) = evidence {
            return Err(RuleError::Ambiguous { host, evidence });
        }
    }
    Ok(())
}

/// Names the part of `lane` that competes with `other`.
fn find_overlap(
    lane: &Lane,
    selectors: &[Selector],
    other: &LaneRecord,
    instances: &[AppInstance],
) -> Option<String> {
    let other_selectors = member_selectors(&other.lane);
    for (text, selector) in lane.members.iter().zip(selectors) {
        if other_selectors.iter().any(|it| it.overlaps(selector)) {
            return Some(format!("the member {text}"));
        }
    }

    let is_member = |instance: &AppInstance, selectors: &[Selector]| {
        let mut connections = instance.connections.iter();
        connections.any(|connection| selectors.iter().any(|it| it.matches(connection)))
    };
    let mut processes = instances.iter().filter(|it| it.ambiguity.is_none());
    if let Some(instance) =
        processes.find(|it| is_member(it, selectors) && is_member(it, &other_selectors))
    {
        return Some(format!("the instance {}", instance.id));
    }

    if other.state != LaneState::Active {
        return None;
    }
    if let Some(job) = lane.jobs.iter().find(|job| other.lane.jobs.contains(job)) {
        return Some(format!("the job {job}"));
    }
    entries_overlap(lane.entry.as_ref()?, other.lane.entry.as_ref()?)
        .then(|| "the entry rule".to_owned())
}
