//! The replicated logs of a node: their clock, their repair, and the operations on one Raft group.

pub(crate) mod clock;
pub(crate) mod external_store;
mod group_status;
pub mod log_copy;
pub(crate) mod meta;
pub mod raft_client;
pub mod raft_operation;
pub(crate) mod repair;
pub(crate) mod role_cluster;

pub(crate) use group_status::describe_group;
