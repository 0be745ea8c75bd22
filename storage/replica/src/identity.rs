//! The sender's cluster identity in messages between members.

use diwan_storage_raft::{ClusterId, Identity};
use diwan_wire_jraft::{ClusterIdentity, Message};

/// Adds the sender's identity to a message of the Raft protocol.
pub fn attach(message: &mut Message, identity: Option<Identity>) {
    if let Some(field) = message.cluster_mut() {
        *field = identity.map(|identity| ClusterIdentity {
            random: identity.id().map(|id| id.random),
            created_ms: identity.id().map_or(0, |id| id.created_ms),
            is_final: identity.final_id().is_some(),
        });
    }
}

/// Removes and returns the sender's identity. JRaft and earlier releases send none.
pub fn take(message: &mut Message) -> Option<Identity> {
    let field = message.cluster_mut()?.take()?;
    let id = field.random.map(|random| ClusterId {
        created_ms: field.created_ms,
        random,
    });
    Some(match id {
        None => Identity::Unassigned,
        Some(id) if field.is_final => Identity::Final(id),
        Some(id) => Identity::Provisional(id),
    })
}

#[cfg(test)]
mod tests {
    use diwan_wire_jraft::RequestVoteResponse;

    use super::*;

    #[test]
    fn every_identity_survives_encoding() {
        let id = ClusterId {
            created_ms: 1_800_000_000_000,
            random: 0,
        };
        let identities = [
            Identity::Unassigned,
            Identity::Provisional(id),
            Identity::Final(id),
        ];

        for identity in identities.map(Some).into_iter().chain([None]) {
            let mut message = Message::RequestVoteResponse(RequestVoteResponse::default());
            attach(&mut message, identity);
            let mut bytes = Vec::new();
            message.encode(&mut bytes);
            let mut decoded = Message::decode(message.class().as_bytes(), bytes.into()).unwrap();
            assert_eq!(take(&mut decoded), identity);
        }
    }
}
