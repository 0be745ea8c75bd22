//! gRPC framing: each message has a compression flag and a length prefix, and trailers carry the
//! call's status.
//!
//! Source: grpc/grpc:doc/PROTOCOL-HTTP2.md

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use diwan_core_net::admission::{CLIENT_MEMORY, GrpcMessage, GrpcReader};
use diwan_wire_rocketmq::proto::{Code, StatusResponse};
use diwan_wire_triple::{Code as GrpcCode, insert_encoded_status};
use http::HeaderMap;
use hyper::body::{Body, Frame, Incoming};
use prost::Message;
use tokio::sync::mpsc::{self, error::TrySendError};

/// Maximum size of a gRPC message, in bytes. It fits the largest batch with some margin.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
const HEAD_BYTES: usize = 5;
/// Maximum number of response messages queued for a client. The call fails if the client falls
/// further behind.
const QUEUED_RESPONSES_MAX: usize = 4_096;

/// Sender for the response messages of a gRPC call. The call completes when all clones are dropped.
#[derive(Clone)]
pub(super) struct Responder {
    chunks: mpsc::Sender<Bytes>,
    /// gRPC status code and message of a failed call. It bypasses the queue, so that it can be set
    /// even when the queue is full.
    failure: Arc<OnceLock<(GrpcCode, String)>>,
    /// Counter of error responses.
    error_count: Arc<AtomicU64>,
}

impl Responder {
    /// Queues a response message. Returns false if the call is closed or the client's queue is
    /// full.
    pub(super) fn send(&self, message: &impl Message) -> bool {
        let mut out = BytesMut::with_capacity(HEAD_BYTES + message.encoded_len());
        out.extend([0]);
        out.extend((message.encoded_len() as u32).to_be_bytes());
        out.extend(message.encode_to_vec());

        // Every response that has a status uses the same field number for it.
        if let Ok(StatusResponse {
            status: Some(status),
        }) = StatusResponse::decode(&out[HEAD_BYTES..])
            && !matches!(status.code(), Code::Ok | Code::MessageNotFound)
        {
            self.error_count.fetch_add(1, Relaxed);
        }

        let result = self.chunks.try_send(out.freeze());
        if let Err(TrySendError::Full(_)) = &result {
            self.fail(
                GrpcCode::RESOURCE_EXHAUSTED,
                "the client is not reading its responses",
            );
        }
        result.is_ok()
    }

    /// Fails the call with a gRPC status after the messages that are already queued. Only the first
    /// failure takes effect.
    pub(super) fn fail(&self, code: GrpcCode, reason: &str) {
        if self.failure.set((code, reason.to_owned())).is_ok() {
            self.error_count.fetch_add(1, Relaxed);
        }
        // An empty chunk wakes the response body. If the queue is full, the body sees the failure
        // after draining it.
        let _ = self.chunks.try_send(Bytes::new());
    }

    /// Waits until the client has disconnected or cancelled the call.
    pub(super) async fn cancelled(&self) {
        self.chunks.closed().await;
    }
}

/// The HTTP/2 body of a gRPC response.
pub(super) struct ResponseBody {
    chunks: mpsc::Receiver<Bytes>,
    failure: Arc<OnceLock<(GrpcCode, String)>>,
    ended: bool,
}

pub(super) fn response_channel(error_count: Arc<AtomicU64>) -> (Responder, ResponseBody) {
    let (responder, chunks) = mpsc::channel(QUEUED_RESPONSES_MAX);
    let failure = Arc::new(OnceLock::new());
    let body = ResponseBody {
        chunks,
        failure: failure.clone(),
        ended: false,
    };

    let responder = Responder {
        chunks: responder,
        error_count,
        failure,
    };
    (responder, body)
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if self.ended {
            return Poll::Ready(None);
        }

        match self.chunks.poll_recv(cx) {
            Poll::Ready(Some(message)) if !message.is_empty() => {
                return Poll::Ready(Some(Ok(Frame::data(message))));
            }
            Poll::Pending if self.failure.get().is_none() => return Poll::Pending,
            _ => {}
        }

        self.ended = true;
        let (code, message) = self
            .failure
            .get()
            .cloned()
            .unwrap_or((GrpcCode::OK, String::new()));
        let mut trailers = HeaderMap::new();
        insert_encoded_status(&mut trailers, code, &message.escape_default().to_string());
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}

/// Reader of the messages in a gRPC request.
pub(super) struct RequestReader(GrpcReader<Incoming>);

/// A gRPC status code and its message.
pub(super) type RequestError = (GrpcCode, String);

impl RequestReader {
    pub(super) fn new(body: Incoming) -> Self {
        Self(GrpcReader::new(body, MESSAGE_BYTES_MAX, &CLIENT_MEMORY))
    }

    /// Requires that the next message starts in time, as that of a unary call must.
    pub(super) fn expect_message(&mut self) {
        self.0.expect_message();
    }

    /// Returns the next message, or `None` at the end of the request.
    pub(super) async fn next(&mut self) -> Result<Option<GrpcMessage>, RequestError> {
        /// `SendMessageRequest.messages.body` holds the application's data.
        const MESSAGE_BODY: [u64; 2] = [1, 4];
        let next = self.0.next().await;
        let Some(message) =
            next.map_err(|error| (GrpcCode(error.grpc_status()), error.to_string()))?
        else {
            return Ok(None);
        };

        if message.is_compressed {
            let reason = "compressed gRPC messages are not supported";
            return Err((GrpcCode::UNIMPLEMENTED, reason.to_owned()));
        }
        if let Err(error) = diwan_wire_limits::check_protobuf(&message.bytes, &MESSAGE_BODY) {
            CLIENT_MEMORY.count_too_large();
            return Err((GrpcCode::RESOURCE_EXHAUSTED, error.to_string()));
        }

        Ok(Some(message))
    }
}
