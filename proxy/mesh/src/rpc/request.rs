use std::borrow::Cow;
use std::cell::OnceCell;
use std::net::SocketAddr;

use tokio::time::Instant;

use super::Codec;
use crate::request::Request;

/// View of an RPC request frame for routes and filters.
pub(crate) struct FrameRequest<'a> {
    codec: &'static dyn Codec,
    frame: &'a [u8],
    peer: SocketAddr,
    moment: Instant,
    /// Cached service name, which almost every route reads.
    service: OnceCell<Option<Cow<'a, str>>>,
}

impl<'a> FrameRequest<'a> {
    pub(crate) fn new(
        codec: &'static dyn Codec,
        frame: &'a [u8],
        peer: SocketAddr,
        moment: Instant,
    ) -> Self {
        Self {
            codec,
            frame,
            peer,
            moment,
            service: OnceCell::new(),
        }
    }
}

impl Request for FrameRequest<'_> {
    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        if name != "service" {
            return self.codec.header(self.frame, name);
        }
        let service = self
            .service
            .get_or_init(|| self.codec.header(self.frame, name));
        service.as_deref().map(Cow::Borrowed)
    }

    fn peer(&self) -> SocketAddr {
        self.peer
    }

    fn moment(&self) -> Instant {
        self.moment
    }

    fn body_bytes(&self) -> u64 {
        self.frame.len() as u64
    }

    fn headers(&self) -> Vec<(String, String)> {
        self.codec.headers(self.frame)
    }
}
