//! Each function compiles only if both of its paths name the same item.

pub use diwan_external::Logs;
pub use diwan_raft::museum;

/// The feature `mysql` of `diwan-tx-client` also adds its items to the facade.
pub fn mysql_fence<'a>(
    rows: diwan::tx::fence::mysql::Rows<'a>,
) -> diwan_tx_client::fence::mysql::Rows<'a> {
    rows
}

pub fn saga(machine: diwan_saga::lang::Machine) -> diwan_service_saga::lang::Machine {
    machine
}

pub fn log(event: diwan_log::Event) -> diwan_storage_log::Event {
    event
}

pub fn runtime(options: diwan_runtime::NodeOptions) -> compat_runtime::NodeOptions {
    options
}
