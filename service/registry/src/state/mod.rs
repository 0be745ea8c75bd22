//! The registry's publishers and subscribers, as a state machine without I/O. Its inputs are
//! registrations, disconnects, acknowledgements and time. Its outputs are pushes and replication
//! messages.

mod applications;
mod availability;
mod boundary;
mod connection;
mod control;
pub mod edit;
mod history;
mod ids;
mod instance;
mod listed_instance;
mod lookup;
mod nodes;
mod origin;
mod own_changes;
mod peer_clock;
mod push;
mod ref_time;
mod registry;
mod routing;
mod service;
mod start;
mod sweep;
mod vanish;
mod view;

pub use availability::MonitoredServices;
pub use boundary::{
    Config, JournalChange, Now, OutgoingPush, Publication, PushContent, Rejection, Setting,
    StartState, Subscription,
};
pub use connection::{ConnectionId, PushId};
pub use control::{BlackList, ClientsOff, Control, ControlError, GrayOpen, Patterns};
pub use history::PushView;
pub use ids::{RegistId, ServiceName};
pub use listed_instance::{DEFAULT_CELL, OWN_ID_PREFIX};
pub use lookup::{Holder, Registration};
pub use nodes::NodeState;
pub use ref_time::RefTimeUnit;
pub use registry::Registry;
pub use service::InstanceList;
pub use view::{ConnectionView, Counts, InstanceSum, InstanceView, ServiceView, SubscriberView};
