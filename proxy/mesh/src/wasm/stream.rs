//! The context of one request in a module.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Sleep, sleep, timeout};

use super::abi::BODY_BYTES_MAX;
use super::host::{Message, Side, StreamState};
use super::instance::Instance;
use super::sandbox::Callback;
use crate::cluster::{Cluster, Host};
use crate::failure::{Cause, Failure};
use crate::headers::Headers;
use crate::http::{Body, BodySource, Chunk, NextChunk};

/// Maximum time for which a module may pause a message.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Stream {
    instance: Rc<Instance>,
    id: u32,
}

impl Stream {
    pub(super) fn new(instance: Rc<Instance>, id: u32) -> Self {
        Self { instance, id }
    }

    fn with_state<T>(&self, access: impl FnOnce(&mut StreamState) -> T) -> T {
        self.instance.with_host(|host| {
            access(
                host.streams
                    .get_mut(&self.id)
                    .expect("the state lives as long as its stream"),
            )
        })
    }

    pub(super) fn with_message<T>(&self, side: Side, access: impl FnOnce(&mut Message) -> T) -> T {
        self.with_state(|state| access(&mut state.messages[side as usize]))
    }

    pub(crate) fn set_upstream(&self, status: u16, upstream: Option<(Arc<Cluster>, Arc<Host>)>) {
        self.with_state(|state| {
            (state.properties.status, state.properties.upstream) = (Some(status), upstream)
        });
    }

    /// Runs the callback for a part of a message, which may continue unless the module pauses it.
    fn run_callback(
        &self,
        side: Side,
        callbacks: [Callback; 2],
        size: usize,
        is_last: bool,
        body_bytes: u64,
    ) {
        let is_skipped = self.with_state(|state| state.has_trapped || state.failure.is_some());
        self.with_message(side, |message| message.may_continue = false);

        let call = || {
            self.instance.call(
                self.id,
                callbacks[side as usize],
                [self.id, size as u32, is_last.into(), 0, 0],
                body_bytes,
            )
        };
        if is_skipped || matches!(call(), Ok(None | Some(0))) {
            self.with_message(side, |message| message.may_continue = true);
        }
    }

    /// Waits until the module lets a message continue, responds itself, or fails.
    fn poll_continue(&self, side: Side, cx: &Context<'_>) -> Poll<Result<(), Failure>> {
        self.with_state(|state| {
            let message = &mut state.messages[side as usize];
            match state.failure.take() {
                Some(failure) => Poll::Ready(Err(failure)),
                None if std::mem::take(&mut message.may_continue) => Poll::Ready(Ok(())),
                None => {
                    message.waker = Some(cx.waker().clone());
                    Poll::Pending
                }
            }
        })
    }

    /// Passes the headers of a message to the module, and waits until they may continue. As in
    /// Envoy, the module sees no body while it pauses the headers.
    pub(crate) async fn on_headers(
        &self,
        side: Side,
        headers: Headers,
        is_last: bool,
    ) -> Result<(), Failure> {
        let count = headers.len();
        self.with_message(side, |message| {
            (message.headers, message.has_changed_headers) = (headers, false)
        });
        self.run_callback(
            side,
            [Callback::RequestHeaders, Callback::ResponseHeaders],
            count,
            is_last,
            0,
        );

        timeout(PAUSE_TIMEOUT, poll_fn(|cx| self.poll_continue(side, cx)))
            .await
            .map_err(|_| paused_too_long())?
    }

    /// Returns the headers of a message if the module has changed them.
    pub(crate) fn changed_headers(&self, side: Side) -> Option<Headers> {
        self.with_message(side, |message| {
            message.has_changed_headers.then(|| message.headers.clone())
        })
    }

    /// Makes `body` pass through the module.
    pub(super) async fn filter_body(
        self: &Rc<Self>,
        side: Side,
        body: &mut Body,
    ) -> Result<(), Failure> {
        let length = body.length();
        let filtered = FilteredBody {
            stream: self.clone(),
            side,
            input: std::mem::take(body),
            stage: Stage::Reading,
            has_trailers: false,
        };
        *body = Body::streaming(filtered, length);

        // A declared length goes out with the headers, so those wait until it is known whether the
        // module changes the body. The headers of an open-ended stream do not wait.
        let first_chunk = poll_fn(|cx| match body.poll_first(cx) {
            Poll::Pending if length.is_none() => Poll::Ready(Ok(())),
            other => other,
        });
        timeout(PAUSE_TIMEOUT, first_chunk)
            .await
            .unwrap_or(Ok(()))?;

        if self.with_message(side, |message| {
            message.has_resized_body || message.headers.get("content-length").is_none()
        }) {
            body.forget_length();
        }
        Ok(())
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        for callback in [Callback::Done, Callback::Log, Callback::Delete] {
            if callback == Callback::Delete || !self.with_state(|state| state.has_trapped) {
                let _ = self
                    .instance
                    .call(self.id, callback, [self.id, 0, 0, 0, 0], 0);
            }
        }
        self.instance
            .with_host(|host| host.streams.remove(&self.id));
    }
}

fn paused_too_long() -> Failure {
    Failure::new(
        Cause::Timeout,
        format!("a WebAssembly filter paused the request for {PAUSE_TIMEOUT:?}"),
    )
}

struct FilteredBody {
    stream: Rc<Stream>,
    side: Side,
    input: Body,
    stage: Stage,
    has_trailers: bool,
}

enum Stage {
    Reading,
    /// The module has seen the end. The timer starts if it pauses there.
    Ended(Option<Pin<Box<Sleep>>>),
    Released,
}

impl FilteredBody {
    /// Passes the next chunk to the module.
    fn feed_chunk(&mut self, chunk: Option<Chunk>) -> Result<(), Failure> {
        let stream = &self.stream;
        let side = self.side;
        let is_last = self.input.is_finished();
        if is_last {
            self.stage = Stage::Ended(None);
        }

        let data = match chunk {
            Some(Chunk::Trailers(trailers)) => {
                let trailer_count = trailers.len();
                self.has_trailers = true;
                stream.with_message(side, |message| message.trailers = trailers);
                stream.run_callback(
                    side,
                    [Callback::RequestTrailers, Callback::ResponseTrailers],
                    trailer_count,
                    true,
                    0,
                );
                return Ok(());
            }
            Some(Chunk::Data(data)) => data,
            None => bytes::Bytes::new(),
        };

        // The module sees all data that it has not released yet.
        let buffered_bytes = stream.with_message(side, |message| {
            message.body.extend_from_slice(&data);
            message.body.len()
        });
        // Status 413 blames the caller, so it applies only to a request.
        if buffered_bytes > BODY_BYTES_MAX {
            let cause = if side == Side::Request {
                Cause::Status(413)
            } else {
                Cause::Internal
            };
            return Err(Failure::new(
                cause,
                format!("a WebAssembly filter holds more than {BODY_BYTES_MAX} bytes of the body"),
            ));
        }

        stream.run_callback(
            side,
            [Callback::RequestBody, Callback::ResponseBody],
            buffered_bytes,
            is_last,
            buffered_bytes as u64,
        );
        Ok(())
    }
}

impl BodySource for FilteredBody {
    /// Returns the next chunk that the module has released. While the module pauses the message,
    /// further input is passed to it and buffered.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<NextChunk> {
        loop {
            // The module has released the whole body, so only the trailers may be left.
            if matches!(self.stage, Stage::Released) {
                let trailers = || {
                    self.stream.with_message(self.side, |message| {
                        message
                            .trailers
                            .iter()
                            .filter(|(name, _)| !name.starts_with(b":"))
                            .collect()
                    })
                };
                return Poll::Ready(Ok(std::mem::take(&mut self.has_trailers)
                    .then(trailers)
                    .map(Chunk::Trailers)));
            }

            if self.stream.poll_continue(self.side, cx)?.is_ready() {
                if matches!(self.stage, Stage::Ended(_)) {
                    self.stage = Stage::Released;
                }
                let data = self
                    .stream
                    .with_message(self.side, |message| std::mem::take(&mut message.body));
                if !data.is_empty() {
                    return Poll::Ready(Ok(Some(Chunk::Data(data.into()))));
                }
            } else if let Stage::Ended(timer) = &mut self.stage {
                // The module has paused at the end of the body. Wait a limited time for it to
                // resume.
                ready!(
                    timer
                        .get_or_insert_with(|| Box::pin(sleep(PAUSE_TIMEOUT)))
                        .as_mut()
                        .poll(cx)
                );
                return Poll::Ready(Err(paused_too_long()));
            } else {
                let chunk = ready!(self.input.poll_next(cx))?;
                self.feed_chunk(chunk)?;
            }
        }
    }

    fn is_finished(&self) -> bool {
        matches!(self.stage, Stage::Released) && !self.has_trailers
    }
}
