//! Compares the `peers` in a settings file with the voters of the running cluster.
//!
//! It uses the node port, so it needs the cluster token but no login and no local node.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{CliClient, CliError};

use crate::logs::raft_client::{Members, RaftClient, RaftClientError};
use crate::roles::all_logs;
use crate::settings::ClusterAccess;
use diwan_service_role::settings::ConfigError;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub enum PeerCheckError {
    #[error(transparent)]
    Settings(#[from] ConfigError),
    #[error("cannot create a client for the node port: {0}")]
    Client(#[from] std::io::Error),
    #[error("cannot list the voters: {0}")]
    Unavailable(#[from] RaftClientError),
}

/// Returns the nodes that vote in some group, but are missing from `peers` in the file at `path`.
///
/// # Errors
///
/// The file is invalid, or a group's leader cannot be reached through those peers.
pub async fn unlisted_voters(path: &Path) -> Result<BTreeSet<String>, PeerCheckError> {
    let access = ClusterAccess::read(path)?;
    let system = list_members(&access, &access.system_group, access.peers.clone()).await?;

    // An interrupted removal leaves a node in some of the groups.
    let mut voters = BTreeSet::from_iter(system.voters);
    for log in all_logs() {
        match list_members(&access, log, vec![system.leader.clone()]).await {
            Ok(members) => voters.extend(members.voters),
            // The cluster does not have this log.
            Err(PeerCheckError::Unavailable(RaftClientError::NoLeader(CliError::NoLeader {
                may_pass: false,
                ..
            }))) => {}
            Err(error) => return Err(error),
        }
    }

    voters.retain(|voter| access.peers.iter().all(|peer| peer.to_string() != *voter));
    Ok(voters)
}

async fn list_members(
    access: &ClusterAccess,
    group: &str,
    contacts: Vec<PeerId>,
) -> Result<Members, PeerCheckError> {
    let security = &access.security;
    let client = CliClient::new(
        REQUEST_TIMEOUT,
        security.token.clone(),
        security.tls.as_ref(),
    )?;

    let mut client = RaftClient::new(client, group.to_owned(), contacts, &[], REQUEST_TIMEOUT);
    Ok(client.members(false).await?)
}
