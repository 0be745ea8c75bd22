//! Client for JRaft's CLI service. It follows JRaft's CliService and RouteTable, so it also works
//! with JRaft nodes
//! (sofastack/sofa-jraft:jraft-core/src/main/java/com/alipay/sofa/jraft/core/CliServiceImpl.java).

use std::io;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_net::Workers;
use diwan_storage_raft::{ErrorCode, PeerId};
use diwan_storage_replica::hello::ClusterToken;
use diwan_wire_jraft::{ErrorResponse, GetLeaderRequest, Message};
use tokio::sync::mpsc;

use crate::admission::UNAUTHENTICATED_CODE;
use crate::dial::{DialOptions, NodeTls};
use crate::peers::{self, PeerConnections};
use crate::service::ServiceError;

/// Client that sends operator requests to group members.
pub struct CliClient {
    peers: PeerConnections,
    timeout: Duration,
}

/// Error from an operator request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CliError {
    /// The member did not respond. The request may or may not have been executed.
    #[error("{peer}: {what}")]
    NoAnswer {
        /// Member that the request was sent to.
        peer: PeerId,
        /// Description of the failure.
        what: String,
    },
    /// The member rejected the request.
    #[error("{peer} rejected the request: {what} ({})", code.number())]
    Refused {
        /// Member that the request was sent to.
        peer: PeerId,
        /// JRaft error code.
        code: ErrorCode,
        /// Error message from the member.
        what: String,
    },
    /// None of the members reported a leader.
    #[error("no leader of {group} is known: {}", if answers.is_empty() { "no peers were given" } else { answers.as_str() })]
    NoLeader {
        /// Name of the group.
        group: String,
        /// Summary of each member's response.
        answers: String,
        /// Whether a retry may succeed. False if every member lacks the group or requires the
        /// cluster token.
        may_pass: bool,
    },
}

/// JRaft's `ENOENT`, returned for an unknown group.
const NO_GROUP: ErrorCode = ErrorCode::Other(1012);

impl CliClient {
    /// Creates a client that waits up to `timeout` for each response. With a token, it talks only
    /// to nodes that have the same token. With TLS, it talks only to nodes certified by the same
    /// CA.
    ///
    /// # Errors
    ///
    /// Fails if the connection threads cannot be started.
    pub fn new(
        timeout: Duration,
        token: Option<ClusterToken>,
        tls: Option<&NodeTls>,
    ) -> io::Result<Self> {
        let dialing = DialOptions {
            token,
            tls: tls.and_then(NodeTls::for_dialing),
            ..DialOptions::default()
        };
        // A client never receives batches, so the receiver is not needed.
        let tasks = mpsc::unbounded_channel().0;
        Ok(Self {
            peers: PeerConnections::new(Workers::shared()?.clone(), tasks, dialing),
            timeout,
        })
    }

    /// Sends a request to one member and returns the response.
    ///
    /// # Errors
    ///
    /// Fails if the member rejects the request or does not respond.
    pub async fn request(&mut self, peer: &PeerId, message: &Message) -> Result<Message, CliError> {
        let lookup = self.peers.resolve_and_connect(peer).await;
        let response = match lookup.and_then(|()| self.peers.call(peer, message, self.timeout)) {
            Ok(call) => peers::await_response(call).await,
            Err(error) => Err(error),
        };

        let response = response.map_err(|error| CliError::NoAnswer {
            peer: peer.clone(),
            what: error.to_string(),
        })?;

        match error_in_response(&response) {
            Some(error) => Err(CliError::Refused {
                peer: peer.clone(),
                code: ErrorCode::of(error.error_code),
                what: error.error_message.clone().unwrap_or_default(),
            }),
            None => Ok(response),
        }
    }

    /// The former name of [`Self::request`].
    #[doc(hidden)]
    pub async fn ask(&mut self, peer: &PeerId, message: &Message) -> Result<Message, CliError> {
        self.request(peer, message).await
    }

    /// Sends `content` to a node's handler for `class` (see `NodeHandle::serve`). Returns a future
    /// for the response.
    ///
    /// # Errors
    ///
    /// Fails if the request could not be sent.
    pub async fn call(
        &mut self,
        node: &PeerId,
        class: &str,
        content: &[u8],
    ) -> Result<impl Future<Output = Result<Bytes, ServiceError>> + Send + use<>, ServiceError>
    {
        self.peers.resolve_and_connect(node).await?;
        let call = self
            .peers
            .call_service(node, class, content, self.timeout)?;
        Ok(async {
            let response = peers::await_response_frame(call).await?;
            Ok(Bytes::copy_from_slice(response.frame().content))
        })
    }

    /// Queries the members in turn until one reports the group's leader.
    ///
    /// # Errors
    ///
    /// Fails if no member reports a leader.
    pub async fn leader(&mut self, group: &str, members: &[PeerId]) -> Result<PeerId, CliError> {
        let mut failures = Vec::new();
        let mut is_transient = false;

        for member in members {
            let request = Message::GetLeaderRequest(GetLeaderRequest {
                group_id: group.to_owned(),
                peer_id: Some(member.to_string()),
            });

            match self.request(member, &request).await {
                Ok(Message::GetLeaderResponse(response)) => match response.leader_id.parse() {
                    Ok(leader) => return Ok(leader),
                    Err(_) => {
                        is_transient = true;
                        failures.push(format!("{member} reported no leader"));
                    }
                },
                Ok(other) => failures.push(format!(
                    "{member} sent the unexpected response {}",
                    other.class()
                )),
                Err(error) => {
                    // Retrying does not help against an unknown group or a rejected token.
                    is_transient |= !matches!(
                        error,
                        CliError::Refused {
                            code: NO_GROUP | UNAUTHENTICATED_CODE,
                            ..
                        }
                    );
                    failures.push(error.to_string());
                }
            }
        }

        Err(CliError::NoLeader {
            group: group.to_owned(),
            answers: failures.join("; "),
            may_pass: is_transient,
        })
    }
}

/// Returns the error in a response, which is either an `ErrorResponse` or a field of the expected
/// response.
pub(crate) fn error_in_response(response: &Message) -> Option<&ErrorResponse> {
    let error = match response {
        Message::ErrorResponse(error) => Some(error),
        Message::AddPeerResponse(response)
        | Message::RemovePeerResponse(response)
        | Message::ChangePeersResponse(response) => response.error_response.as_ref(),
        Message::GetLeaderResponse(response) => response.error_response.as_ref(),
        Message::GetPeersResponse(response) => response.error_response.as_ref(),
        Message::LearnersOpResponse(response) => response.error_response.as_ref(),
        _ => None,
    };
    error.filter(|error| error.error_code != 0)
}
