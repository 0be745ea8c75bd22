//! The interface through which a consumer calls a provider in a binding other than Bolt.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_net::bolt::{CallError, PeerState};
use diwan_wire_hessian::{Encoder, Throwable};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::Instant;

use super::{Failure, Provider};
use crate::ErrorKind;
use crate::attachments::Entries;
use crate::binding::ServiceKey;
use crate::codec::Shape;
use crate::value_encoding::ValueEncoding;

/// Encodes the arguments of a call in Hessian.
pub(crate) type EncodeHessian<'a> = dyn Fn(&mut Encoder<'_>) + Sync + 'a;
/// Encodes the arguments of a call in another codec. Returns `None` if the method lacks the codec.
pub(crate) type EncodeContent<'a> = dyn Fn(u8) -> Option<Result<Vec<u8>, String>> + Sync + 'a;

/// A method and its arguments, independent of their Rust types.
pub(crate) struct Call<'a> {
    pub(crate) method: &'a str,
    /// The Java type of each parameter.
    pub(crate) signatures: &'a [Cow<'a, str>],
    pub(crate) shape: Shape,
    /// The codec that the consumer prefers.
    pub(crate) codec: u8,
    pub(crate) hessian: Option<&'a EncodeHessian<'a>>,
    pub(crate) content: &'a EncodeContent<'a>,
    pub(crate) has_fastjson2: bool,
    pub(crate) oneway: bool,
    /// The arguments and headers of a call that has no Java method.
    #[cfg(feature = "rest")]
    pub(crate) http: Option<crate::HttpCall<'a>>,
}

impl Call<'_> {
    /// Returns the Hessian encoder, or an error if the service lacks that codec.
    pub(crate) fn required_hessian(&self) -> Result<&EncodeHessian<'_>, Failure> {
        let message = "this service has no codec that the provider's binding supports";
        self.hessian
            .ok_or_else(|| Failure::new(ErrorKind::Codec, message))
    }
}

/// One attempt of a call.
pub(crate) struct Request<'a> {
    pub(crate) service: ServiceKey<'a>,
    pub(crate) call: &'a Call<'a>,
    pub(crate) entries: Entries<'a>,
    pub(crate) timeout: Duration,
    pub(crate) provider: &'a Provider,
}

impl Request<'_> {
    /// Returns whether the request is sent in fastjson2. Every Dubbo provider also accepts Hessian.
    pub(crate) fn uses_fastjson2(&self) -> bool {
        self.call.has_fastjson2 && self.provider.prefers_fastjson2()
    }
}

/// The result of a method, not yet decoded.
pub(crate) enum ResponseBody {
    /// A return value in Hessian.
    Value(ValueEncoding, Vec<u8>),
    /// An exception in Hessian.
    Exception(ValueEncoding, Vec<u8>),
    /// A return value in another codec.
    Content(u8, Vec<u8>),
    /// An exception of which only a status and a message were transmitted.
    Thrown(Box<Throwable>),
}

pub(crate) struct Response {
    pub(crate) body: ResponseBody,
    /// Attachments or HTTP headers.
    pub(crate) entries: Vec<(String, String)>,
}

pub(crate) type CallFuture = Pin<Box<dyn Future<Output = Result<Response, Failure>> + Send>>;

/// The connections to one provider. They run on the shared workers, so a caller needs no runtime.
pub(crate) trait Channel: Send + Sync {
    fn state(&self) -> PeerState;

    /// Encodes and queues a request. Returns its size in bytes and the future of its response. A
    /// oneway request is sent even if that future is dropped.
    fn call(&self, request: &Request<'_>) -> Result<(usize, CallFuture), Failure>;

    /// Returns the channel as one that supports streams.
    #[cfg(feature = "triple")]
    fn as_triple(&self) -> Option<&crate::triple::TripleChannel> {
        None
    }
}

/// The worker's side of a call that has no response yet.
pub(crate) struct PendingCall {
    reply: oneshot::Sender<Result<Response, Failure>>,
    pub(crate) addr: SocketAddr,
    pub(crate) deadline: Instant,
    pub(crate) timeout: Duration,
    pub(crate) oneway: bool,
    _permit: OwnedSemaphorePermit,
}

impl PendingCall {
    /// Reserves a place among the pending calls of a channel.
    pub(crate) fn acquire_permit(
        addr: SocketAddr,
        permits: &Arc<Semaphore>,
    ) -> Result<OwnedSemaphorePermit, Failure> {
        let too_many = |_| {
            Failure::new(
                ErrorKind::TooManyCalls,
                format!("{addr}: too many pending calls"),
            )
        };
        permits.clone().try_acquire_owned().map_err(too_many)
    }

    /// Starts a call, if one of the channel's `permits` is free.
    pub(crate) fn new(
        addr: SocketAddr,
        permits: &Arc<Semaphore>,
        request: &Request<'_>,
    ) -> Result<(Self, CallFuture), Failure> {
        /// Longer timeouts would overflow the clock.
        const TIMEOUT_MAX: Duration = Duration::from_secs(1 << 30);

        let (reply, response) = oneshot::channel();
        let pending = Self {
            reply,
            addr,
            deadline: Instant::now() + request.timeout.min(TIMEOUT_MAX),
            timeout: request.timeout,
            oneway: request.call.oneway,
            _permit: Self::acquire_permit(addr, permits)?,
        };

        let closed = move |_| Err(Failure::connection_closed(addr, &"the client has stopped"));
        Ok((
            pending,
            Box::pin(async move { response.await.unwrap_or_else(closed) }),
        ))
    }

    pub(crate) fn complete(self, outcome: Result<Response, Failure>) {
        // The caller may have abandoned the call.
        let _ = self.reply.send(outcome);
    }

    pub(crate) fn timeout_failure(&self) -> Failure {
        let addr = self.addr;
        let timeout = self.timeout;
        CallError::Timeout { addr, timeout }.into()
    }

    /// Returns true if the caller has dropped a call that has a response.
    pub(crate) fn is_abandoned(&self) -> bool {
        !self.oneway && self.reply.is_closed()
    }

    /// Completes the call with the result of `exchange`. The exchange is dropped if the call times
    /// out or is abandoned. Returns true if it timed out.
    pub(crate) async fn run(
        mut self,
        exchange: impl Future<Output = Result<Response, Failure>>,
    ) -> bool {
        let outcome = tokio::select! {
            biased;
            () = self.reply.closed(), if !self.oneway => return false,
            outcome = tokio::time::timeout_at(self.deadline, exchange) => outcome,
        };

        let has_timed_out = outcome.is_err();
        let outcome = outcome.unwrap_or_else(|_| Err(self.timeout_failure()));
        self.complete(outcome);
        has_timed_out
    }
}
