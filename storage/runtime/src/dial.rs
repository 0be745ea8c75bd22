//! Outbound connections to other nodes: TLS and the cluster token handshake.

use std::net::SocketAddr;
use std::path::Path;

use diwan_core_net::bolt::{Opening, OpeningError, OpeningFactory};
use diwan_core_net::{ClientTls, ServerTls, TlsError};
use diwan_storage_replica::hello::{self, ClusterToken, Dialer, Message, Nonce, RejectionReason};
use diwan_wire_bolt::{Frame, FrameWriter, Head, Kind, Status};
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::sync::mpsc;

use crate::admission::JraftAddress;
use crate::node::{Task, increment};
use crate::peers::{CODEC, PeerError};

/// TLS settings of a node. It uses the same certificate for inbound and outbound connections.
#[derive(Clone, Debug)]
pub struct NodeTls {
    pub(crate) listen: ServerTls,
    dial: ClientTls,
    pub(crate) accepts_plaintext: bool,
    dials_plaintext: bool,
}

impl NodeTls {
    /// Loads the certificate chain, private key and CA certificate from PEM files.
    ///
    /// Nodes that this node connects to must present a certificate from that CA for the host in
    /// their name. If `require_client_certificate` is set, inbound connections must also present
    /// one.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read or the key does not match the certificate.
    pub fn from_files(
        certificate: &Path,
        key: &Path,
        ca: &Path,
        require_client_certificate: bool,
    ) -> Result<Self, TlsError> {
        let client_ca = require_client_certificate.then_some(ca);
        Ok(Self {
            listen: ServerTls::from_files(certificate, key, client_ca)?,
            // The server name is a placeholder that is replaced for each connection.
            dial: ClientTls::from_files(ca, "localhost", Some((certificate, key)))?,
            accepts_plaintext: false,
            dials_plaintext: false,
        })
    }

    /// Also accepts plaintext connections, while TLS is introduced in a running cluster.
    #[must_use]
    pub fn accepting_plaintext(mut self) -> Self {
        self.accepts_plaintext = true;
        self
    }

    /// Connects without TLS, while some nodes do not offer it yet.
    #[must_use]
    pub fn dialing_plaintext(mut self) -> Self {
        self.dials_plaintext = true;
        self
    }

    pub(crate) fn for_dialing(&self) -> Option<ClientTls> {
        (!self.dials_plaintext).then(|| self.dial.clone())
    }

    /// Replaces these settings with `other` for all new inbound and outbound connections.
    pub fn replace(&self, other: &Self) {
        self.listen.replace(&other.listen);
        self.dial.replace(&other.dial);
    }
}

/// TLS and handshake settings for outbound connections.
#[derive(Clone, Default)]
pub(crate) struct DialOptions {
    pub(crate) token: Option<ClusterToken>,
    pub(crate) tls: Option<ClientTls>,
    /// JRaft nodes, with which no handshake is performed.
    pub(crate) jraft: Vec<JraftAddress>,
    /// Whether the handshake names the target node, so that the proof is invalid elsewhere.
    /// Operators do not, because they may reach a node through another address.
    pub(crate) names_node: bool,
}

impl DialOptions {
    /// Returns the TLS settings for a connection to `host`.
    pub(crate) fn tls_for_host(&self, host: &str) -> Result<Option<ClientTls>, TlsError> {
        let for_host = |tls: &ClientTls| tls.to_server(host.trim_matches(['[', ']']));
        self.tls.as_ref().map(for_host).transpose()
    }

    /// Returns the handshake for connections to `node` at `addr`, or `None` if none is needed.
    pub(crate) fn handshake_for(
        &self,
        node: &str,
        addr: SocketAddr,
        tasks: &mpsc::UnboundedSender<Task>,
    ) -> Option<OpeningFactory> {
        let token = self.token.clone()?;
        if self.jraft.iter().any(|address| address.listens_at(addr)) {
            return None;
        }

        let target_name = if self.names_node { node } else { "" }.to_owned();
        let peer = node.to_owned();
        let tasks = tasks.clone();
        Some(std::sync::Arc::new(move || {
            Box::new(TokenHandshake {
                dialer: generate_nonce()
                    .map(|nonce| Dialer::new(token.clone(), &target_name, nonce)),
                peer: peer.clone(),
                tasks: tasks.clone(),
            })
        }))
    }
}

/// Generates a nonce. Returns `None` if the system's random number generator fails.
pub(crate) fn generate_nonce() -> Option<Nonce> {
    let mut nonce = Nonce::default();
    SystemRandom::new().fill(&mut nonce).ok()?;
    Some(nonce)
}

/// The dialer's side of the token handshake on one connection.
struct TokenHandshake {
    dialer: Option<Dialer>,
    /// The name of the node that is dialled.
    peer: String,
    tasks: mpsc::UnboundedSender<Task>,
}

impl Opening for TokenHandshake {
    fn next(
        &mut self,
        id: u32,
        response: Option<&Frame<'_>>,
    ) -> Result<Option<Vec<u8>>, OpeningError> {
        let frame = self.next_frame(id, response);
        if frame.is_err() {
            let _ = self.tasks.send(Box::new(|node| {
                increment(&node.admission.handshakes_failed)
            }));
        }

        let is_accepted = matches!(frame, Ok(None));
        if is_accepted || response.is_some_and(rejects_token) {
            let peer = self.peer.clone();
            let _ = self.tasks.send(Box::new(move |node| {
                node.record_token_verdict(peer, is_accepted)
            }));
        }
        Ok(frame?)
    }
}

fn rejects_token(response: &Frame<'_>) -> bool {
    matches!(
        Message::decode(response.content),
        Ok(Message::Refused(
            RejectionReason::OtherToken | RejectionReason::NoToken
        ))
    )
}

impl TokenHandshake {
    /// Returns the next frame of the token handshake, given the peer's response to the previous
    /// one. Returns `None` when the handshake is complete.
    fn next_frame(
        &mut self,
        id: u32,
        response: Option<&Frame<'_>>,
    ) -> Result<Option<Vec<u8>>, PeerError> {
        let handshake_error =
            |error: &dyn std::fmt::Display| PeerError::Response(error.to_string());
        let dialer = self
            .dialer
            .as_mut()
            .ok_or_else(|| handshake_error(&"the system's random number generator failed"))?;

        let next_message = match response {
            None => Some(dialer.hello()),
            Some(response) => match response.head.kind {
                Kind::Response { status } if status != Status::Success.code() => {
                    return Err(handshake_error(&format!(
                        "the token handshake failed with status {status}; if the peer is a \
                         JRaft node, list it in `jraft`"
                    )));
                }
                _ => Message::decode(response.content)
                    .map_err(hello::HelloFailure::from)
                    .and_then(|response| dialer.handle_response(&response))
                    .map_err(|error| handshake_error(&error))?,
            },
        };

        let Some(message) = next_message else {
            return Ok(None);
        };

        let mut frame = Vec::new();
        // The request header declares a timeout of 1000 ms.
        let mut writer = FrameWriter::begin(
            &mut frame,
            Head::request(id, CODEC, 1000),
            hello::CLASS.as_bytes(),
        );
        writer.content().extend_from_slice(&message.encode());
        writer.finish().map_err(|error| handshake_error(&error))?;
        Ok(Some(frame))
    }
}
