//! Opens the node's logs, as Raft groups or in an external log store.

use diwan_service_role::LogSpec;
use diwan_storage_external_runtime::Logs;
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{GroupOptions, NodeClock, NodeHandle, NodeOptions, StartError};

use super::services::LocalState;
use crate::backup::machine::{ControlledMachine, MachineControls};
use crate::error::ServeError;
use crate::logs::external_store;
use crate::logs::meta::MetaStateMachine;
use crate::roles::after_restore;
use crate::settings::Settings;
use crate::settings::node_security;

/// The running logs of a node.
pub(super) struct Replication {
    pub(super) node: NodeHandle,
    /// The logs in etcd or PostgreSQL, if the node uses them.
    pub(super) external_logs: Option<Logs>,
    /// The members that the settings list. They are empty unless the logs are external.
    pub(super) static_members: Vec<String>,
}

pub(super) async fn start_replication(
    settings: &mut Settings,
    local: &LocalState,
    role_logs: Vec<(LogSpec, bool)>,
) -> Result<Replication, ServeError> {
    let groups = raft_group_options(settings, local, role_logs);
    let Some(address) = settings.external_store_address.clone() else {
        return Ok(Replication {
            node: start_node(settings, local.clock.clone(), groups)?,
            external_logs: None,
            static_members: Vec::new(),
        });
    };

    let members = Vec::from_iter(settings.initial.peers.iter().map(PeerId::to_string));
    let node = start_node(settings, local.clock.clone(), Vec::new())?;
    let logs = external_store::start_external_logs(
        &node,
        &settings.node,
        members.clone(),
        address,
        &settings.engine,
        groups,
    )
    .await?;

    Ok(Replication {
        node,
        external_logs: Some(logs),
        static_members: members,
    })
}

/// Returns the options of the node's Raft groups: one for its own key-value store, and one per log
/// of its roles.
fn raft_group_options(
    settings: &Settings,
    local: &LocalState,
    roles: Vec<(LogSpec, bool)>,
) -> Vec<GroupOptions> {
    let raft = &settings.raft;
    let members = settings.initial.clone();
    let registers = local.registers.clone();
    let mut groups = vec![GroupOptions::new(&raft.group, members, move || {
        Box::new(MetaStateMachine(registers))
    })];
    groups.extend(roles.into_iter().map(|(log, keeps_entries)| {
        let controls = machine_controls(settings, local, log.name);
        let mut group = GroupOptions::new(log.name, settings.initial.clone(), move || {
            Box::new(ControlledMachine::new((log.machine)(), controls))
        });
        group.keeps_entries = keeps_entries;
        group.begins_as = Some(raft.group.clone());
        group
    }));

    for group in &mut groups {
        group.election_timeout = raft.election_timeout();
        group.snapshot_log_bytes = raft.snapshot_log_bytes;
        // With uploads, a log is compacted once its entries are in the destination.
        group.snapshot_keep_entries = if local.has_uploads {
            u64::MAX
        } else {
            raft.snapshot_keep_entries
        };
        group.begins_with_all = raft.begin_with_all;
        group.after_reset = after_restore;
        group.lease_reads = raft.lease_reads;
        group.entry_checksums = raft.entry_checksums;
        group.jraft.clone_from(&settings.jraft);
    }

    groups
}

fn machine_controls(settings: &Settings, local: &LocalState, log: &'static str) -> MachineControls {
    // Waiting for an archive delays heartbeats, which is harmless only without other members.
    let may_wait = local.is_restored && settings.initial.peers.len() == 1;
    let archives = local.storage.archives.lock();
    let archive = archives.iter().find(|(name, _)| may_wait && name == log);

    MachineControls {
        log,
        hold: local.hold.clone(),
        gate: local.gate.clone(),
        replayed_archive: archive.map(|(_, archive)| archive.clone()),
    }
}

fn start_node(
    settings: &mut Settings,
    clock: NodeClock,
    groups: Vec<GroupOptions>,
) -> Result<NodeHandle, StartError> {
    let members_only = node_security::bypasses_login(settings);
    if members_only {
        tracing::warn!(
            "a login is configured, but the node port has neither a token nor mutual TLS. It serves only loopback, members and raft.jraft addresses, and any process on those hosts can bypass the login. Set cluster.token_file"
        );
    }

    if let Some(destination) = &settings.storage.mq_directory {
        diwan_storage_runtime::relocate_entries(
            &settings.data,
            &settings.node,
            &groups,
            destination,
        )?;
    }

    let mut options = NodeOptions::new(settings.node.clone(), settings.data.clone());
    options.members_only = members_only;
    options.entries_thread = true;
    options.snapshot_repair_timeout = Some(crate::logs::repair::SNAPSHOT_TIMEOUT);
    options.listen = settings.listen;
    options.clock = clock;
    options.token = settings.security.token.clone();
    options.tls = settings.security.tls.clone();
    options.wal.segment_bytes = settings.wal.segment_bytes;
    options.server.connections_max = settings.limits.connections_max;
    options.snapshot_bytes_per_second =
        Some(settings.limits.snapshot_bytes_per_second).filter(|bytes| *bytes > 0);
    options.limits.cache_bytes_max = settings.limits.cache_bytes_max;
    options.server.admission = Some(diwan_core_net::admission::Admission::PEER);
    options.server.policy = settings.transport.policy("node");
    options.server.in_flight_max = settings.limits.in_flight_max;
    diwan_storage_runtime::start(options, groups)
}
