//! The consumer side of REST.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use diwan_core_net::bolt::{CallError, ClientOptions, PeerState};
use diwan_core_net::{Dialer, Workers};
use diwan_wire_hessian::Throwable;
use diwan_wire_java::{parse_plain_json, to_plain_json};
use diwan_wire_sofarpc::names::codec;
use http::header::{ACCEPT, CONTENT_TYPE, HOST};
use http::{StatusCode, response};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value as Json;
use tokio::sync::Semaphore;

use super::json_call::add_status;
use super::plain::to_json;
use super::route::{ListStyle, Route, RouteError};
use super::{GROUP, JSON, TIMEOUT, VERSION};
use crate::client::{
    Call, CallFuture, Channel, Failure, PendingCall, Provider, Request, Response, ResponseBody,
    shared_workers,
};
use crate::{ErrorKind, SetupError, headers};

/// Time after which an idle connection is not used again. It is shorter than the keep-alive time of
/// common servers, so that a request does not cross the server's close.
const IDLE_MAX: Duration = Duration::from_secs(4);
const IDLE_CONNECTIONS_MAX: usize = 64;
/// Time for which a provider counts as down after a connection attempt has failed.
const DOWN_TIME: Duration = Duration::from_secs(1);
/// Maximum length of a response body that becomes an error message.
const MESSAGE_BYTES_MAX: usize = 1024;
/// The class of an exception of which only an HTTP status and a body were transmitted.
const STATUS_EXCEPTION: &str = "org.springframework.web.client.RestClientResponseException";

type Sender = SendRequest<Full<Bytes>>;

pub(crate) fn connect_rest(
    provider: &Provider,
    options: &ClientOptions,
) -> Result<Arc<dyn Channel>, SetupError> {
    Ok(Arc::new(RestChannel {
        authority: provider.authority(),
        workers: shared_workers(provider.addr)?,
        permits: Arc::new(Semaphore::new(
            options.session.calls_max.min(Semaphore::MAX_PERMITS),
        )),
        pool: Arc::new(Pool {
            addr: provider.addr,
            options: options.clone(),
            state: Mutex::default(),
        }),
    }))
}

struct RestChannel {
    authority: String,
    workers: &'static Workers,
    permits: Arc<Semaphore>,
    pool: Arc<Pool>,
}

/// Encodes the argument that a route sends as the request body. The value of a text parameter is
/// sent without JSON quotes.
fn encode_body(argument: &Json, is_text: bool) -> String {
    match argument {
        Json::Null => String::new(),
        Json::String(text) if is_text => text.clone(),
        json => to_plain_json(json),
    }
}

/// Adds the baggage, the trace context, the service headers and the caller's own headers.
fn insert_call_headers(fields: &mut http::HeaderMap, request: &Request<'_>) {
    let call = request.call;
    let service = request.service;

    // Baggage must not be able to redirect the call.
    let is_unreserved = |key: &str| !key.to_ascii_lowercase().contains("-service-");
    headers::insert_headers(
        fields,
        request
            .entries
            .attachments()
            .filter(|(key, _)| is_unreserved(key)),
    );
    headers::insert_headers(
        fields,
        request
            .entries
            .trace()
            .map(|trace| trace.to_any_http())
            .unwrap_or_default(),
    );

    let timeout_ms = request.timeout.as_millis().max(1).to_string();
    let service_headers = [
        (VERSION, service.version.unwrap_or_default()),
        (GROUP, service.group),
        (TIMEOUT, &timeout_ms),
        (
            headers::APPLICATION,
            request.entries.application().unwrap_or_default(),
        ),
    ];
    headers::insert_headers(
        fields,
        service_headers
            .into_iter()
            .filter(|(_, value)| !value.is_empty()),
    );
    let caller_headers = call.http.iter().flat_map(|http| http.headers);
    headers::insert_headers(
        fields,
        caller_headers.map(|(name, value)| (name.as_str(), value)),
    );
}

/// Error from building the HTTP request of a call.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    /// The method has no usable codec, or its codec rejected the arguments with this message.
    #[error("{0}")]
    Codec(String),
    #[error(transparent)]
    Hessian(#[from] diwan_wire_hessian::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Route(#[from] RouteError),
    #[error(transparent)]
    Http(#[from] http::Error),
}

/// Returns the arguments of a call as JSON.
fn json_arguments(call: &Call<'_>) -> Result<Vec<Json>, RequestError> {
    if let Some(http) = call.http {
        return Ok(http.arguments.to_vec());
    }

    let Some(content) = (call.content)(codec::JSON) else {
        let encode = call
            .required_hessian()
            .map_err(|failure| RequestError::Codec(failure.message))?;
        return Ok(to_json(call.signatures.len(), encode)?);
    };
    match parse_plain_json(&content.map_err(RequestError::Codec)?)? {
        Json::Array(items) if call.shape.parameters.len() != 1 => Ok(items),
        single => Ok(vec![single]),
    }
}

/// The way in which a response is interpreted.
#[derive(Clone, Copy)]
struct ResponseStyle {
    has_route: bool,
    returns_text: bool,
    /// Whether the caller interprets every error status itself.
    returns_status: bool,
}

impl RestChannel {
    /// Builds the HTTP request of a call, and decides how its response is to be read. A method
    /// without a route is called as `POST /INTERFACE/METHOD`, with its arguments in a JSON array.
    fn build_request(
        &self,
        request: &Request<'_>,
    ) -> Result<(http::Request<Full<Bytes>>, ResponseStyle), RequestError> {
        let call = request.call;
        let service = request.service;
        let shape = request.call.shape;
        let arguments = json_arguments(call)?;

        // A generic call can name a route in place of a method.
        let route = shape
            .route
            .or_else(|| call.method.contains(' ').then_some(call.method));
        let route = route
            .map(|text| Route::parse(text, shape.parameters, arguments.len()))
            .transpose()?;
        let lists = call.http.map_or(ListStyle::Json, |_| ListStyle::Repeated);

        let (verb, uri, body) = match &route {
            None => (
                "POST",
                format!("/{}/{}", service.interface, call.method),
                to_plain_json(&arguments.into()),
            ),
            Some(route) => {
                let body = route.body.map(|index| {
                    let is_text = shape
                        .parameters
                        .get(index)
                        .is_some_and(|(_, is_text)| *is_text);
                    encode_body(&arguments[index], is_text)
                });
                (
                    route.verb,
                    route.expand(&arguments, lists)?,
                    body.unwrap_or_default(),
                )
            }
        };

        let mut builder = http::Request::builder()
            .method(verb)
            .uri(uri)
            .header(HOST, &self.authority);
        if !body.is_empty() || verb != "GET" {
            builder = builder.header(CONTENT_TYPE, "application/json; charset=utf-8");
        }
        let accepted = if route.is_some() {
            "application/json, */*;q=0.5"
        } else {
            JSON
        };
        let mut http_request = builder.header(ACCEPT, accepted).body(Full::from(body))?;

        insert_call_headers(http_request.headers_mut(), request);

        let style = ResponseStyle {
            returns_status: call.http.is_some(),
            has_route: route.is_some(),
            returns_text: route.is_some() && shape.returns_text,
        };
        Ok((http_request, style))
    }
}

impl Channel for RestChannel {
    fn state(&self) -> PeerState {
        match self.pool.lock().failed_at {
            Some(failed_at) if failed_at.elapsed() < DOWN_TIME => PeerState::Down,
            _ => PeerState::Connected,
        }
    }

    fn call(&self, request: &Request<'_>) -> Result<(usize, CallFuture), Failure> {
        let (built, style) = self
            .build_request(request)
            .map_err(|error| Failure::unsendable(&error))?;
        let bytes = hyper::body::Body::size_hint(built.body()).lower() as usize;

        let (pending, response) = PendingCall::new(self.pool.addr, &self.permits, request)?;
        let pool = self.pool.clone();
        self.workers.spawn_connection(move |_| async move {
            let exchange = async {
                let (head, body) = pool.send_request(built).await?;
                let entries = headers::header_entries(&head.headers).collect();
                Ok(Response {
                    body: style.interpret_response(&head, &body)?,
                    entries,
                })
            };
            pending.run(exchange).await;
        });
        Ok((bytes, response))
    }
}

impl ResponseStyle {
    /// Returns the JSON of a successful response, which the caller then decodes or rejects.
    fn success_json(self, head: &response::Parts, body: &[u8]) -> Vec<u8> {
        let as_string = || {
            Json::from(String::from_utf8_lossy(body))
                .to_string()
                .into_bytes()
        };
        if head.status == StatusCode::NO_CONTENT || body.is_empty() && !self.returns_text {
            return b"null".to_vec();
        }
        if self.returns_text {
            return as_string();
        }

        let json = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        let is_json = || serde_json::from_slice::<serde::de::IgnoredAny>(json).is_ok();
        let content_type = headers::header_text(&head.headers, "content-type").unwrap_or_default();
        // Frameworks label a string such as `ok` as JSON or HTML. Truncated JSON and a gateway's page
        // are not such results.
        let is_malformed = matches!(
            json.trim_ascii_start().first(),
            Some(b'{' | b'[' | b'"' | b'<')
        ) && !content_type.starts_with("text/plain")
            && !content_type.contains("/xml");
        let may_be_text = self.has_route || content_type.starts_with("text/");

        if may_be_text && !is_malformed && !is_json() {
            as_string()
        } else {
            json.to_vec()
        }
    }

    fn interpret_response(
        self,
        head: &response::Parts,
        body: &[u8],
    ) -> Result<ResponseBody, Failure> {
        let text = || String::from_utf8_lossy(body);
        if head.status.is_success() {
            return Ok(ResponseBody::Content(
                codec::JSON,
                self.success_json(head, body),
            ));
        }

        let json = serde_json::from_slice::<Json>(body).unwrap_or_default();
        let mut message = json["message"]
            .as_str()
            .map_or_else(|| text().into_owned(), str::to_owned);
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));

        if let Some(kind) = headers::marked_kind(&head.headers) {
            return Err(Failure::new(kind, message));
        }
        let message = format!("HTTP status {}: {message}", head.status.as_u16());

        // The method behind a route can return any status, so none proves that it was not executed.
        let kind = match head.status {
            StatusCode::NOT_FOUND if !self.has_route => Some(ErrorKind::NotFound),
            StatusCode::GATEWAY_TIMEOUT | StatusCode::REQUEST_TIMEOUT => Some(ErrorKind::Timeout),
            StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE => Some(ErrorKind::Server),
            _ => None,
        };
        if let Some(kind) = kind.filter(|_| !self.returns_status) {
            return Err(Failure::new(kind, message));
        }

        let mut exception = Throwable::new(STATUS_EXCEPTION, message);
        add_status(&mut exception, head.status);
        Ok(ResponseBody::Thrown(Box::new(exception)))
    }
}

/// The connections to one provider. Each carries one call at a time.
struct Pool {
    addr: SocketAddr,
    options: ClientOptions,
    state: Mutex<PoolState>,
}

#[derive(Default)]
struct PoolState {
    /// Idle connections with the time of their last response, oldest first.
    idle: Vec<(Sender, Instant)>,
    failed_at: Option<Instant>,
}

impl Pool {
    fn lock(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock()
    }

    fn not_connected(&self, reason: &dyn std::fmt::Display) -> Failure {
        let addr = self.addr;
        let reason = reason.to_string();
        CallError::NotConnected { addr, reason }.into()
    }

    async fn acquire_sender(&self) -> Result<Sender, Failure> {
        loop {
            let mut idle = {
                let mut state = self.lock();
                state.idle.retain(|(_, since)| since.elapsed() < IDLE_MAX);
                let Some((idle, _)) = state.idle.pop() else {
                    break;
                };
                idle
            };
            if idle.ready().await.is_ok() {
                return Ok(idle);
            }
        }

        let dialer = Dialer::new(self.options.limits);
        let options = &self.options;
        let dialed = dialer
            .connect(self.addr, options.tls.as_ref(), options.connect_timeout)
            .await;
        self.lock().failed_at = dialed.is_err().then(Instant::now);
        let socket = dialed.map_err(|reason| self.not_connected(&reason))?;

        let (sender, connection) = handshake(TokioIo::new(socket))
            .await
            .map_err(|error| self.not_connected(&error))?;
        tokio::task::spawn_local(connection);
        Ok(sender)
    }

    async fn send_request(
        &self,
        request: http::Request<Full<Bytes>>,
    ) -> Result<(response::Parts, Bytes), Failure> {
        let mut sender = self.acquire_sender().await?;
        let (head, body) = match sender.try_send_request(request).await {
            Ok(response) => response.into_parts(),
            Err(error) if error.message().is_some() => {
                return Err(self.not_connected(&error.into_error()));
            }
            Err(error) => return Err(Failure::connection_closed(self.addr, &error.into_error())),
        };

        let body = match Limited::new(body, self.options.session.frame_bytes_max)
            .collect()
            .await
        {
            Ok(body) => body.to_bytes(),
            Err(error) if error.is::<LengthLimitError>() => {
                return Err(Failure::unreadable(&error));
            }
            Err(error) => return Err(Failure::connection_closed(self.addr, &error)),
        };

        let mut state = self.lock();
        if state.idle.len() < IDLE_CONNECTIONS_MAX {
            state.idle.push((sender, Instant::now()));
        }
        Ok((head, body))
    }
}
