//! The Dubbo2 binding, with Hessian 2 or fastjson2 as its serialization.

mod client;
mod fastjson2;
mod server;

use diwan_core_net::{CloseReason, Connection, Received, Stats};
use diwan_wire_dubbo::{Decoded, Frame, Kind, OversizedFrame, Status, decode, write_event};

pub(crate) use client::connect_dubbo;
pub(crate) use server::Dubbo;

/// Attachment with the name of the calling application.
const APPLICATION: &str = "remote.application";

/// Passes each complete frame of `input` to `handle`, or its header if it is too large. Responds
/// to heartbeats.
fn receive_frames(
    connection: &Connection,
    input: &[u8],
    frame_bytes_max: usize,
    mut handle: impl FnMut(Result<Frame<'_>, OversizedFrame>),
) -> Result<Received, CloseReason> {
    let mut received = Received::default();
    let mut frames = 0;

    while received.wanted == 0 && received.skip == 0 {
        let rest = &input[received.consumed..];
        match decode(rest, frame_bytes_max)
            .map_err(|error| CloseReason::Framing(error.to_string()))?
        {
            Decoded::Frame { frame, bytes } => {
                if frame.head.kind == (Kind::Event { two_way: true }) {
                    let head = frame.head;
                    let status = Status::Ok as u8;
                    let kind = Kind::EventResponse { status };
                    // The body of a heartbeat and of its response is the serialization's null.
                    connection.write(|outbox| {
                        write_event(
                            outbox.buffer(),
                            kind,
                            head.serialization,
                            head.id,
                            frame.body,
                        );
                    });
                } else {
                    handle(Ok(frame));
                }

                received.consumed += bytes;
                frames += 1;
            }
            Decoded::Incomplete { bytes } => received.wanted = bytes,
            Decoded::TooLarge(oversized) => {
                Stats::add(&connection.stats().frames_too_large, 1);
                // Discard the oversized frame, including the part that has not arrived yet.
                let buffered = oversized.bytes.min(rest.len() as u64);
                received.consumed += buffered as usize;
                received.skip = oversized.bytes - buffered;
                handle(Err(oversized));
            }
        }
    }

    Stats::add(&connection.stats().frames_in, frames);
    Ok(received)
}
