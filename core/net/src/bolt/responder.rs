use std::rc::Rc;

use diwan_wire_bolt::{FrameTooLarge, FrameWriter, Head, Status};

use crate::Connection;
use crate::stats::Stats;

/// Sends the response to one request. If it is dropped without responding, it sends the status
/// `ERROR`. For a oneway request, nothing is ever sent.
#[derive(Debug)]
pub struct Responder {
    connection: Rc<Connection>,
    head: Head,
    is_in_flight: bool,
    has_responded: bool,
}

impl Responder {
    pub(super) fn new(connection: Rc<Connection>, head: Head) -> Self {
        Self {
            connection,
            head,
            is_in_flight: false,
            has_responded: !head.wants_response(),
        }
    }

    /// Returns the head of the request.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// Returns false for a oneway request.
    pub fn wants_response(&self) -> bool {
        self.head.wants_response()
    }

    /// Returns the connection on which the request arrived.
    pub fn connection(&self) -> &Rc<Connection> {
        &self.connection
    }

    /// Declares that the response will be sent later. The request counts as in flight until then.
    pub fn defer(&mut self) {
        if !self.is_in_flight {
            self.is_in_flight = true;
            self.connection.request_begins();
        }
    }

    /// Sets the codec of the response, which defaults to the request's.
    pub fn use_codec(&mut self, codec: u8) {
        self.head.codec = codec;
    }

    /// Sends a response with `status` and the content that `write` produces.
    ///
    /// # Errors
    ///
    /// Fails if a part is too long for a frame. Nothing is sent, so another response can follow.
    pub fn send<R>(
        &mut self,
        status: Status,
        class: &[u8],
        write: impl FnOnce(&mut FrameWriter<'_>) -> R,
    ) -> Result<(), FrameTooLarge> {
        if self.has_responded {
            return Ok(());
        }

        self.connection.write(|outbox| {
            let mut writer = FrameWriter::begin(outbox.buffer(), self.head.response(status), class);
            write(&mut writer);
            writer.finish()
        })?;
        self.has_responded = true;
        Ok(())
    }

    /// Sends a response that has only a status.
    pub fn send_status(&mut self, status: Status) {
        // A frame without parts always fits.
        let _ = self.send(status, b"", |_| ());
    }

    /// Responds that the server is busy and has not executed the request.
    pub fn send_busy(&mut self) {
        Stats::add(&self.connection.stats().requests_busy, 1);
        self.send_status(Status::ServerThreadPoolBusy);
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.send_status(Status::Error);
        if self.is_in_flight {
            self.connection.request_ends();
        }
    }
}
