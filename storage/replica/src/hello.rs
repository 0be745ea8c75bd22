//! Handshake in which two nodes prove to each other that they have the cluster token, before a new
//! connection carries anything else.
//!
//! The token is never sent. Both nonces are fresh, which prevents replay. Each direction uses its
//! own label, which prevents reflection. The target node's name is included, so a proof for one
//! node is invalid for another. The listener proves nothing to an unauthenticated dialer. Later
//! frames are not protected by the handshake; use TLS for that.
//!
//! ```text
//! dialer                                       listener
//! Hello: a nonce, the target node's name   ->
//!                                          <-  Challenge: a nonce
//! Proof: HMAC(token, dialer, transcript)   ->
//!                                          <-  Accepted: HMAC(token, listener, transcript)
//! ```

use std::fmt;

use ring::hmac;

/// Class name of the frames that carry handshake messages.
pub const CLASS: &str = "diwan.Hello";

/// Minimum length of a token. A shorter one could be found by brute force.
pub const TOKEN_BYTES_MIN: usize = 16;

/// Random value generated for one connection.
pub type Nonce = [u8; 32];

const VERSION: u8 = 1;
const HASH_BYTES: usize = 32;
const DIALER_LABEL: &[u8] = b"diwan.Hello.1.dialer";
const LISTENER_LABEL: &[u8] = b"diwan.Hello.1.listener";

/// Secret shared by all nodes of a cluster.
#[derive(Clone)]
pub struct ClusterToken {
    key: hmac::Key,
    /// A second token that dialers may prove during a rotation.
    alternative: Option<Box<Self>>,
}

/// Error for a cluster token that is too short.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a cluster token must have at least {TOKEN_BYTES_MIN} bytes, but this one has {bytes}; \
     generate one with `openssl rand -hex 32`"
)]
pub struct TokenError {
    /// Length of the rejected token.
    pub bytes: usize,
}

impl ClusterToken {
    /// Creates a token from a secret.
    ///
    /// # Errors
    ///
    /// Fails if the secret is too short.
    pub fn new(secret: &[u8]) -> Result<Self, TokenError> {
        match secret.len() {
            bytes if bytes < TOKEN_BYTES_MIN => Err(TokenError { bytes }),
            _ => Ok(Self {
                key: hmac::Key::new(hmac::HMAC_SHA256, secret),
                alternative: None,
            }),
        }
    }

    /// Makes a listener also accept `alternative`. A dialer still proves only this token.
    #[must_use]
    pub fn also_accepting(mut self, alternative: Self) -> Self {
        self.alternative = Some(Box::new(alternative));
        self
    }
}

impl fmt::Debug for ClusterToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterToken(..)")
    }
}

/// The nonces and target name of a handshake, which both sides sign with the token.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Transcript {
    dialer: Nonce,
    listener: Nonce,
    to: String,
}

impl Transcript {
    fn signed_bytes(&self, label: &[u8]) -> Vec<u8> {
        [label, &self.dialer, &self.listener, self.to.as_bytes()].concat()
    }

    fn sign(&self, token: &ClusterToken, label: &[u8]) -> [u8; HASH_BYTES] {
        let mut proof = [0; HASH_BYTES];
        proof.copy_from_slice(hmac::sign(&token.key, &self.signed_bytes(label)).as_ref());
        proof
    }

    /// Verifies a proof in constant time.
    fn verify_proof(&self, token: &ClusterToken, label: &[u8], proof: &[u8]) -> bool {
        hmac::verify(&token.key, &self.signed_bytes(label), proof).is_ok()
    }
}

/// Reason why a listener rejects a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RejectionReason {
    /// The listener has no token.
    #[error("the remote node has no cluster token")]
    NoToken,
    /// The dialer's proof is invalid.
    #[error("the cluster tokens differ")]
    OtherToken,
    /// The dialer meant to reach another node.
    #[error("the remote node has a different name than expected")]
    OtherNode,
    /// The message is malformed or out of order.
    #[error("the remote node received an invalid handshake message")]
    NotUnderstood,
}

impl RejectionReason {
    const ALL: [Self; 4] = [
        Self::NoToken,
        Self::OtherToken,
        Self::OtherNode,
        Self::NotUnderstood,
    ];
}

/// A handshake message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// First message, sent by the dialer.
    Hello {
        /// The dialer's nonce.
        nonce: Nonce,
        /// Name of the target node. Empty to accept any node.
        to: String,
    },
    /// The listener's challenge.
    Challenge {
        /// The listener's nonce.
        nonce: Nonce,
    },
    /// The dialer's proof that it has the token.
    Proof([u8; HASH_BYTES]),
    /// The listener accepts the dialer and sends its own proof.
    Accepted([u8; HASH_BYTES]),
    /// The listener rejects the handshake.
    Refused(RejectionReason),
}

/// Error from decoding a handshake message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HelloError {
    /// The version is missing or unsupported.
    #[error("byte 0: handshake version {0:?}, expected {VERSION}")]
    Version(Option<u8>),
    /// The message kind is missing or unknown.
    #[error("byte 1: unknown handshake message kind {0:?}")]
    Kind(Option<u8>),
    /// The body has the wrong length for its kind.
    #[error("byte 2: the body has {bytes} bytes, expected {wanted}")]
    Length {
        /// Actual length of the body.
        bytes: usize,
        /// Expected length of the body.
        wanted: usize,
    },
    /// The node name is not valid UTF-8.
    #[error("byte {offset}: the node name is not valid UTF-8")]
    Name {
        /// Offset of the invalid byte.
        offset: usize,
    },
    /// The rejection reason is unknown.
    #[error("byte 2: unknown rejection reason {0}")]
    Reason(u8),
}

impl Message {
    /// Encodes the message as frame content. A name longer than 255 bytes is truncated and then
    /// matches no node.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];

        match self {
            Self::Hello { nonce, to } => {
                let name = &to.as_bytes()[..to.floor_char_boundary(255)];
                out.push(1);
                out.extend_from_slice(nonce);
                out.push(name.len() as u8);
                out.extend_from_slice(name);
            }
            Self::Challenge { nonce } => {
                out.push(2);
                out.extend_from_slice(nonce);
            }
            Self::Proof(proof) => {
                out.push(3);
                out.extend_from_slice(proof);
            }
            Self::Accepted(proof) => {
                out.push(4);
                out.extend_from_slice(proof);
            }
            Self::Refused(reason) => {
                let index = RejectionReason::ALL
                    .iter()
                    .position(|candidate| candidate == reason);
                out.extend([5, index.unwrap_or_default() as u8]);
            }
        }

        out
    }

    /// Decodes the content of a frame.
    ///
    /// # Errors
    ///
    /// Fails unless the content is exactly one valid message.
    pub fn decode(content: &[u8]) -> Result<Self, HelloError> {
        let version = content.first().copied();
        let kind = content.get(1).copied();
        if version != Some(VERSION) {
            return Err(HelloError::Version(version));
        }

        let body = content.get(2..).unwrap_or(&[]);
        Ok(match kind {
            Some(1) => {
                // The length of the name follows the nonce.
                let length = body.get(32).copied().map_or(0, usize::from);
                let wanted = 33 + length;
                if body.len() != wanted {
                    let bytes = body.len();
                    return Err(HelloError::Length { bytes, wanted });
                }

                let name = std::str::from_utf8(&body[33..]).map_err(|error| HelloError::Name {
                    offset: 35 + error.valid_up_to(),
                })?;
                Self::Hello {
                    nonce: to_exact_array(&body[..32])?,
                    to: name.to_owned(),
                }
            }
            Some(2) => Self::Challenge {
                nonce: to_exact_array(body)?,
            },
            Some(3) => Self::Proof(to_exact_array(body)?),
            Some(4) => Self::Accepted(to_exact_array(body)?),
            Some(5) => {
                let [reason] = to_exact_array(body)?;
                let decoded_reason = RejectionReason::ALL.get(usize::from(reason));
                Self::Refused(*decoded_reason.ok_or(HelloError::Reason(reason))?)
            }
            other => return Err(HelloError::Kind(other)),
        })
    }
}

fn to_exact_array<const N: usize>(body: &[u8]) -> Result<[u8; N], HelloError> {
    body.try_into().map_err(|_| HelloError::Length {
        bytes: body.len(),
        wanted: N,
    })
}

/// Reason why a handshake failed on the dialing side.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HelloFailure {
    /// The listener rejected the handshake.
    #[error("{0}")]
    Refused(RejectionReason),
    /// The listener accepted the dialer, but its own proof is invalid.
    #[error("the remote node failed to prove that it has the cluster token")]
    Unproved,
    /// The response does not fit the current handshake step.
    #[error("unexpected handshake response")]
    Unexpected,
    /// The response cannot be decoded.
    #[error("malformed handshake response: {0}")]
    Damaged(#[from] HelloError),
}

/// Handshake state of the side that opens the connection.
#[derive(Debug)]
pub struct Dialer {
    token: ClusterToken,
    nonce: Nonce,
    to: String,
    transcript_to_verify: Option<Transcript>,
}

impl Dialer {
    /// Creates the dialer for a connection to node `to`. An empty name accepts any node. `nonce`
    /// must never have been used before.
    pub fn new(token: ClusterToken, to: &str, nonce: Nonce) -> Self {
        Self {
            token,
            nonce,
            to: to.to_owned(),
            transcript_to_verify: None,
        }
    }

    /// Returns the first message of the handshake.
    pub fn hello(&self) -> Message {
        Message::Hello {
            nonce: self.nonce,
            to: self.to.clone(),
        }
    }

    /// Processes a response and returns the next message to send, or `None` once the listener has
    /// proved that it has the token.
    ///
    /// # Errors
    ///
    /// Fails if the listener rejects the handshake or its response is invalid.
    pub fn handle_response(&mut self, response: &Message) -> Result<Option<Message>, HelloFailure> {
        match (response, &self.transcript_to_verify) {
            (Message::Challenge { nonce }, None) => {
                let transcript = Transcript {
                    dialer: self.nonce,
                    listener: *nonce,
                    to: self.to.clone(),
                };
                let proof = transcript.sign(&self.token, DIALER_LABEL);
                self.transcript_to_verify = Some(transcript);
                Ok(Some(Message::Proof(proof)))
            }
            (Message::Accepted(proof), Some(signed)) => {
                if signed.verify_proof(&self.token, LISTENER_LABEL, proof) {
                    Ok(None)
                } else {
                    Err(HelloFailure::Unproved)
                }
            }
            (Message::Refused(reason), _) => Err(HelloFailure::Refused(*reason)),
            _ => Err(HelloFailure::Unexpected),
        }
    }
}

/// Handshake state of the accepting side of one connection.
#[derive(Debug, Default)]
pub enum Listener {
    /// No message has been received yet.
    #[default]
    Silent,
    /// The challenge was sent, and the dialer's proof is expected.
    Challenged(ChallengeTranscript),
    /// The dialer has proved that it has the token.
    Proved,
    /// The handshake failed.
    Refused,
}

/// The handshake transcript against which the dialer's proof is verified.
#[derive(Debug)]
pub struct ChallengeTranscript(Transcript);

impl Listener {
    /// Returns whether the dialer has proved that it has the token.
    pub fn is_authenticated(&self) -> bool {
        matches!(self, Self::Proved)
    }

    /// Processes a handshake frame on the node `name` and returns the response. `nonce` must never
    /// have been used before. After a rejection, all further messages are rejected.
    pub fn handle_request(
        &mut self,
        token: Option<&ClusterToken>,
        name: &str,
        nonce: Nonce,
        content: &[u8],
    ) -> Message {
        match self.handle_message(token, name, nonce, content) {
            Ok(response) => response,
            Err(reason) => {
                *self = Self::Refused;
                Message::Refused(reason)
            }
        }
    }

    fn handle_message(
        &mut self,
        token: Option<&ClusterToken>,
        name: &str,
        nonce: Nonce,
        content: &[u8],
    ) -> Result<Message, RejectionReason> {
        let token = token.ok_or(RejectionReason::NoToken)?;
        let message = Message::decode(content).map_err(|_| RejectionReason::NotUnderstood)?;

        match (message, &*self) {
            (Message::Hello { to, .. }, Self::Silent) if !to.is_empty() && to != name => {
                Err(RejectionReason::OtherNode)
            }
            (Message::Hello { nonce: dialer, to }, Self::Silent) => {
                *self = Self::Challenged(ChallengeTranscript(Transcript {
                    dialer,
                    listener: nonce,
                    to,
                }));
                Ok(Message::Challenge { nonce })
            }
            (Message::Proof(proof), Self::Challenged(ChallengeTranscript(transcript))) => {
                let token = std::iter::once(token)
                    .chain(token.alternative.as_deref())
                    .find(|token| transcript.verify_proof(token, DIALER_LABEL, &proof))
                    .ok_or(RejectionReason::OtherToken)?;

                let response = Message::Accepted(transcript.sign(token, LISTENER_LABEL));
                *self = Self::Proved;
                Ok(response)
            }
            _ => Err(RejectionReason::NotUnderstood),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn cluster_token(secret: &[u8]) -> ClusterToken {
        ClusterToken::new(secret).unwrap()
    }

    const SECRET: &[u8] = b"0123456789abcdef";
    const NAME: &str = "10.0.0.1:8701";

    /// Runs a whole handshake. Returns the dialer's result and whether the listener trusts the
    /// dialer.
    fn run_handshake(
        mut dialer: Dialer,
        listener_token: Option<&ClusterToken>,
    ) -> (Result<(), HelloFailure>, bool) {
        let mut listener = Listener::default();
        let mut request = dialer.hello();

        loop {
            let response =
                listener.handle_request(listener_token, NAME, [2; 32], &request.encode());
            match dialer.handle_response(&Message::decode(&response.encode()).unwrap()) {
                Ok(Some(next)) => request = next,
                Ok(None) => return (Ok(()), listener.is_authenticated()),
                Err(failure) => return (Err(failure), listener.is_authenticated()),
            }
        }
    }

    #[test]
    fn handshake_succeeds_only_with_the_same_token_and_node() {
        let own_token = cluster_token(SECRET);
        let other_token = cluster_token(b"0123456789abcdeg");
        let dial = |token: &ClusterToken, to| Dialer::new(token.clone(), to, [1; 32]);
        let rejected = |reason| (Err(HelloFailure::Refused(reason)), false);

        for (dialer, listener, expected) in [
            (dial(&own_token, NAME), Some(&own_token), (Ok(()), true)),
            (dial(&own_token, ""), Some(&own_token), (Ok(()), true)),
            (
                dial(&own_token, NAME),
                Some(&other_token),
                rejected(RejectionReason::OtherToken),
            ),
            (
                dial(&own_token, NAME),
                None,
                rejected(RejectionReason::NoToken),
            ),
            (
                dial(&own_token, "10.0.0.2:8701"),
                Some(&own_token),
                rejected(RejectionReason::OtherNode),
            ),
        ] {
            assert_eq!(run_handshake(dialer, listener), expected);
        }
    }

    #[test]
    fn a_listener_accepts_both_tokens_of_a_rotation() {
        let new_token = cluster_token(b"the new cluster token");
        let listener = cluster_token(SECRET).also_accepting(new_token.clone());

        for (dialer, is_accepted) in [
            (cluster_token(SECRET), true),
            (new_token, true),
            (cluster_token(b"a third cluster token"), false),
        ] {
            let (result, is_proved) =
                run_handshake(Dialer::new(dialer, NAME, [1; 32]), Some(&listener));
            assert_eq!((result.is_ok(), is_proved), (is_accepted, is_accepted));
        }
    }

    #[test]
    fn recorded_handshake_cannot_be_replayed() {
        let own_token = cluster_token(SECRET);
        let mut dialer = Dialer::new(own_token.clone(), NAME, [1; 32]);
        let hello = dialer.hello().encode();
        let mut first = Listener::default();
        let challenge = first.handle_request(Some(&own_token), NAME, [2; 32], &hello);
        let proof = dialer
            .handle_response(&challenge)
            .unwrap()
            .unwrap()
            .encode();
        let accepted = first.handle_request(Some(&own_token), NAME, [9; 32], &proof);
        assert!(first.is_authenticated());

        // Replay the same frames on another connection.
        let mut second = Listener::default();
        second.handle_request(Some(&own_token), NAME, [3; 32], &hello);
        assert_eq!(
            second.handle_request(Some(&own_token), NAME, [9; 32], &proof),
            Message::Refused(RejectionReason::OtherToken)
        );
        // A second attempt on that connection is also rejected.
        assert_eq!(
            second.handle_request(Some(&own_token), NAME, [2; 32], &hello),
            Message::Refused(RejectionReason::NotUnderstood)
        );
        // The listener's responses cannot be replayed to another dialer.
        let mut other_dialer = Dialer::new(own_token, NAME, [4; 32]);
        other_dialer.handle_response(&challenge).unwrap();
        assert_eq!(
            other_dialer.handle_response(&accepted),
            Err(HelloFailure::Unproved)
        );
    }

    #[test]
    fn dialer_rejects_its_own_messages_reflected_back() {
        let own_token = cluster_token(SECRET);
        let mut dialer = Dialer::new(own_token, NAME, [1; 32]);

        assert_eq!(
            dialer.handle_response(&dialer.hello()),
            Err(HelloFailure::Unexpected)
        );
        // A listener without the token reflects the nonce and the proof.
        let proof = dialer.handle_response(&Message::Challenge { nonce: [1; 32] });
        let Ok(Some(Message::Proof(proof))) = proof else {
            panic!("{proof:?}");
        };
        assert_eq!(
            dialer.handle_response(&Message::Accepted(proof)),
            Err(HelloFailure::Unproved)
        );
    }

    #[test]
    fn proof_before_hello_is_rejected() {
        let own_token = cluster_token(SECRET);
        let mut listener = Listener::default();
        let proof = Message::Proof([0; 32]).encode();
        let response = listener.handle_request(Some(&own_token), NAME, [2; 32], &proof);
        assert_eq!(response, Message::Refused(RejectionReason::NotUnderstood));
        assert!(!listener.is_authenticated());
    }

    #[test]
    fn short_token_is_rejected_and_debug_output_hides_the_token() {
        assert_eq!(
            ClusterToken::new(b"short").unwrap_err(),
            TokenError { bytes: 5 }
        );
        let debug_output = format!("{:?}", Dialer::new(cluster_token(SECRET), NAME, [0; 32]));
        assert!(debug_output.contains("ClusterToken(..)"), "{debug_output}");
        assert!(!debug_output.contains("0123"), "{debug_output}");
    }

    fn any_message() -> impl Strategy<Value = Message> {
        prop_oneof![
            (any::<Nonce>(), ".{0,60}").prop_map(|(nonce, to)| Message::Hello { nonce, to }),
            any::<Nonce>().prop_map(|nonce| Message::Challenge { nonce }),
            any::<[u8; 32]>().prop_map(Message::Proof),
            any::<[u8; 32]>().prop_map(Message::Accepted),
            prop::sample::select(&RejectionReason::ALL[..]).prop_map(Message::Refused),
        ]
    }

    proptest! {
        #[test]
        fn message_round_trips_and_wrong_lengths_are_rejected(message in any_message(), cut in any::<prop::sample::Index>(), more in 1usize..1000) {
            let bytes = message.encode();
            prop_assert_eq!(Message::decode(&bytes), Ok(message));
            prop_assert!(Message::decode(&bytes[..cut.index(bytes.len())]).is_err());
            let longer = [bytes, vec![0; more]].concat();
            prop_assert!(Message::decode(&longer).is_err());
        }

        #[test]
        fn arbitrary_bytes_round_trip_or_are_rejected(bytes in prop::collection::vec(any::<u8>(), 0..80), kind in 0u8..8) {
            crate::fuzz::fuzz_hello(&bytes);
            crate::fuzz::fuzz_hello(&[&[VERSION, kind], &bytes[..]].concat());
        }

        #[test]
        fn proof_is_valid_only_for_its_transcript_and_label(
            (one, other) in (any::<Nonce>(), any::<Nonce>()),
            (to, secret) in (".{0,20}", prop::collection::vec(any::<u8>(), TOKEN_BYTES_MIN..99)),
            bit in 0usize..256,
        ) {
            let token = cluster_token(&secret);
            let transcript = Transcript { dialer: one, listener: other, to };
            let mut proof = transcript.sign(&token, DIALER_LABEL);
            prop_assert!(transcript.verify_proof(&token, DIALER_LABEL, &proof));
            prop_assert!(!transcript.verify_proof(&token, LISTENER_LABEL, &proof));
            let swapped = Transcript { dialer: other, listener: one, ..transcript.clone() };
            prop_assert_eq!(swapped.verify_proof(&token, DIALER_LABEL, &proof), one == other);
            proof[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(!transcript.verify_proof(&token, DIALER_LABEL, &proof));
        }
    }
}
