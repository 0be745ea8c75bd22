//! Decides which application instance receives which work during a release. It performs no I/O.
//!
//! [`Rules`] is the replicated record of lanes, drains and zone affinity. [`Routing::derive`]
//! combines it with the registry's instances. Each role then asks [`Routing::place`] for the
//! [`Placement`] of its own clients, and passes those to [`select_providers`] or
//! [`select_consumers`]. [`join_instances`] groups the connections to all roles by process, and
//! [`Drain`] follows one instance through its restart.

mod documents;
mod drain;
mod entry;
pub mod fuzz;
mod identity;
mod join;
mod routing;
mod rules;
mod selection;
mod selector;
mod spread;
pub mod starter;

pub use documents::{GATEWAY_DATA_ID, GatewayLane, GatewayLanes, is_derived_configuration};
pub use drain::{
    Drain, DrainPhase, NodeObservation, NodeState, Observation, registered_elsewhere, socket_prefix,
};
pub use identity::{
    ADDRESS_LABEL, APPLICATION_LABEL, BASE_LANE, FRAMEWORK_LABEL, Framework, INSTANCE_LABEL,
    Identity, LANE_HEADER, LANE_LABEL, PORTS_LABEL, PROCESS_LABEL, ROUTES_LANES_LABEL, ZONE_LABEL,
    normalize_host,
};
pub use join::{InstanceName, join_instances};
pub use routing::{Placement, Routing};
pub use rules::{RuleError, Rules};
pub use selection::{Candidate, Viewpoint, select_consumers, select_providers};
pub use selector::{Selector, SelectorError};
pub use spread::{ClientLoad, ClientMoves, plan_moves};
