//! Streaming calls. They pass the same filters, guard rules and provider selection as other calls,
//! and are reported when their response stream ends.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::stream::unfold;

use super::cluster::{AdmittedCall, ConsumerState, time_until_caller_deadline};
use super::endpoint::{Endpoint, Transport};
use super::{CallInfo, CallOptions, ClientMethod, Consumer, Decoders, Failure};
use crate::triple::{Responses, TripleChannel};
use crate::{ErrorKind, NoException, RpcError, Streaming};

fn triple_channel(endpoint: &Endpoint) -> Option<&TripleChannel> {
    match &endpoint.client {
        Transport::Other(channel) => channel.as_triple(),
        Transport::Bolt(_) => None,
    }
}

/// An open call. Dropping it cancels the call and reports its end.
struct OpenCall<T> {
    consumer: Arc<ConsumerState>,
    method: &'static str,
    admitted: Option<AdmittedCall>,
    addr: SocketAddr,
    responses: Responses,
    decoders: Decoders<T, NoException>,
    /// The kind of the error that ended the stream. The inner `None` is an exception.
    error: Option<Option<ErrorKind>>,
}

impl<T> OpenCall<T> {
    async fn next(mut self) -> Option<(Result<T, RpcError>, Option<Self>)> {
        let reply = self
            .responses
            .recv()
            .await?
            .and_then(|body| self.decoders.decode_body(body));
        let failed = |failure: Failure| {
            failure
                .with_addr(self.addr)
                .into_error(&self.consumer.service, self.method)
        };
        let item = reply.map_err(failed).and_then(|reply| reply.into_result());
        self.error = item.as_ref().err().map(RpcError::kind);
        let rest = item.is_ok().then_some(self);
        Some((item, rest))
    }
}

impl<T> Drop for OpenCall<T> {
    fn drop(&mut self) {
        let info = CallInfo {
            service: &self.consumer.service,
            method: self.method,
            oneway: false,
        };
        if let Some(admitted) = self.admitted.take() {
            let has_thrown = self.error == Some(None);
            self.consumer.report_completion(
                &info,
                admitted,
                Some(self.addr),
                has_thrown,
                self.error.flatten(),
            );
        }
    }
}

impl Consumer {
    /// Starts a streaming call on a Triple provider. Each item of `requests` is one request message.
    ///
    /// The call has a deadline only if `options` has a timeout or the request being handled has a
    /// deadline. It is retried only if it could not be started.
    ///
    /// # Errors
    ///
    /// Fails if the call could not be started. Later errors are the last item of the stream.
    pub async fn stream<A: Send + 'static, T: Send + 'static>(
        &self,
        method: &ClientMethod<A, T, NoException>,
        requests: Streaming<A>,
        options: &CallOptions,
    ) -> Result<Streaming<T>, RpcError> {
        let inner = &self.inner;
        let to_error = |failure: Failure| failure.into_error(&inner.service, method.name);
        let mut call = inner
            .prepare_typed_call(method, None, &|_| None, options, false)
            .map_err(to_error)?;
        call.can_handle = |endpoint| triple_channel(endpoint).is_some();

        let mut admitted = inner.admit(&call).await.map_err(to_error)?;
        let timeout = options
            .timeout
            .into_iter()
            .chain(time_until_caller_deadline())
            .min();
        let AdmittedCall {
            entries, timings, ..
        } = &mut admitted;

        // Try providers until one accepts the stream or the retry policy gives up.
        let opened = async {
            let mut attempts = inner.start_attempts().await?;
            loop {
                let endpoint = inner.next_provider(&call, entries, &mut attempts, timings)?;
                let request = inner.build_request(
                    &call,
                    entries,
                    &endpoint.provider,
                    timeout.unwrap_or_default(),
                );
                let outcome = match triple_channel(&endpoint) {
                    Some(channel) => {
                        channel
                            .open(&request, timeout, method.codecs.protobuf.is_some())
                            .await
                    }
                    None => Err(Failure::new(ErrorKind::NoProvider, "streams need Triple")),
                };
                if let Some(result) = inner.settle_attempt(&call, &mut attempts, endpoint, outcome)
                {
                    return result;
                }
            }
        };

        let (addr, opened) = match opened.await {
            Ok(opened) => opened,
            Err(mut failure) => {
                if failure.kind == ErrorKind::NoProvider && failure.addr.is_none() {
                    failure.message += " (a stream needs a Triple provider)";
                }
                inner.report_completion(
                    &call.info,
                    admitted,
                    failure.addr,
                    false,
                    Some(failure.kind),
                );
                return Err(to_error(failure));
            }
        };

        // From here on, the response stream owns the call and reports its completion.
        let open_call = OpenCall {
            consumer: inner.clone(),
            method: method.name,
            admitted: Some(admitted),
            addr,
            responses: opened.start(requests, method),
            decoders: Decoders::from_codecs(&method.codecs, inner.options.hessian),
            error: None,
        };
        Ok(Streaming::new(unfold(
            Some(open_call),
            |open_call| async move { open_call?.next().await },
        )))
    }
}
