//! The table of roles.

use bytes::Bytes;
use diwan_service_mq::state::{Broker, Segment};
use diwan_service_role::RoleDescriptor;
use diwan_storage_log::StateMachine;
use diwan_storage_service_host::{Service as _, State};

/// The roles that a node can have.
pub static ROLES: [&RoleDescriptor; 10] = [
    &diwan_service_registry::role::ROLE,
    &diwan_service_tx::role::ROLE,
    &diwan_service_saga::role::ROLE,
    &diwan_service_config::role::ROLE,
    &diwan_service_job::role::ROLE,
    &diwan_service_guard::role::ROLE,
    &diwan_service_trace::role::ROLE,
    &diwan_service_metrics::role::ROLE,
    &diwan_service_mq::role::ROLE,
    &diwan_service_db_decisions::role::ROLE,
];

/// Returns the names of all logs that roles can have.
pub fn all_logs() -> impl Iterator<Item = &'static str> {
    let (retaining, others): (Vec<_>, Vec<_>) =
        ROLES.into_iter().partition(|role| role.keeps_entries);
    others
        .into_iter()
        .chain(retaining)
        .flat_map(|role| role.logs)
        .copied()
}

/// Returns the names of the logs that an external log store can hold.
pub fn external_logs() -> impl Iterator<Item = &'static str> {
    let roles = ROLES.into_iter().filter(|role| !role.keeps_entries);
    roles.flat_map(|role| role.logs).copied()
}

/// Returns the roles whose first log is missing from `logs`.
pub fn roles_without(logs: &[&str]) -> Vec<&'static str> {
    let lacks = |role: &&RoleDescriptor| role.logs.first().is_some_and(|log| !logs.contains(log));
    ROLES
        .into_iter()
        .filter(lacks)
        .map(|role| role.name)
        .collect()
}

/// Returns the command that marks `log` as possibly incomplete, if its role has one.
pub fn after_restore(log: &str) -> Option<Bytes> {
    let role = ROLES.iter().find(|role| role.logs.contains(&log))?;
    Some(role.after_restore?(diwan_core_call::now_ns() / 1_000_000))
}

/// Returns the command after which the queue reads a tiered segment from the restored `file`.
pub fn after_restored_file(file: &str) -> Option<Bytes> {
    Some(Broker::encode(&[Segment::return_to_disk(file)?]))
}

/// Creates an empty state machine for `log`, if its state refers to attached files.
pub fn machine_with_files(log: &str) -> Option<Box<dyn StateMachine>> {
    let is_queue = diwan_service_mq::role::ROLE.logs.contains(&log);
    is_queue.then(|| State::with_signals(Broker::default(), None, drop).machine())
}
