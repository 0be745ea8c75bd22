//! The client side of the Bolt binding.

use std::time::Duration;

use diwan_core_net::bolt::{CallError, Peer, PeerState};
use diwan_wire_bolt::{Head, Kind};
use diwan_wire_hessian::Encoder;
use diwan_wire_sofarpc::{RequestHead, write_request};

use super::cluster::{ConsumerState, OutgoingCall};
use crate::phase_timings::PhaseTimings;

/// One attempt of a call over Bolt.
pub(super) struct BoltAttempt<'a> {
    consumer: &'a ConsumerState,
    outgoing: &'a OutgoingCall<'a>,
    entries: &'a [(String, String)],
    timeout: Duration,
}

impl<'a> BoltAttempt<'a> {
    pub(super) fn new(
        consumer: &'a ConsumerState,
        outgoing: &'a OutgoingCall<'a>,
        entries: &'a [(String, String)],
        timeout: Duration,
    ) -> Self {
        Self {
            consumer,
            outgoing,
            entries,
            timeout,
        }
    }

    /// Appends the request frame with the ID `id`.
    pub(super) fn write(
        &self,
        out: &mut Vec<u8>,
        id: u32,
        timings: &mut PhaseTimings,
    ) -> Result<(), CallError> {
        let call = &self.outgoing.call;
        let options = &self.consumer.options;
        let timeout_ms = i32::try_from(self.timeout.as_millis())
            .unwrap_or(i32::MAX)
            .max(1);
        let mut frame = Head::request(id, call.codec, timeout_ms);
        if call.oneway {
            frame.kind = Kind::Oneway { timeout_ms };
        }

        let head = RequestHead {
            service: &self.consumer.service,
            method: call.method,
            target_app: options.target_app.as_deref(),
            invoke_type: if call.oneway { "oneway" } else { "sync" },
            deadline_remain_ms: options.send_deadline.then_some(timeout_ms),
            entries: self.entries,
        };

        let content = (call.content)(call.codec)
            .transpose()
            .map_err(CallError::Unsendable)?;
        let encode =
            |encoder: &mut Encoder<'_>| call.hessian.into_iter().for_each(|encode| encode(encoder));
        let signatures = call.signatures.iter().map(|signature| &**signature);
        write_request(out, frame, &head, signatures, encode, content.as_deref())
            .map_err(|error| CallError::Unsendable(error.to_string()))?;

        self.outgoing.record_request_size(out.len(), timings);
        Ok(())
    }
}

/// Records the connection details for the digest log.
pub(super) fn record_connection(peer: &Peer, timings: &mut PhaseTimings) {
    timings.update_details(|details| {
        // The connection time is unknown if the call still has to wait for the connection.
        let is_connected = peer.state() == PeerState::Connected;
        details.connection = is_connected.then_some(Duration::ZERO);
        details.local = peer.local_addr();
    });
    timings.restart();
}
