//! The provider side of REST.

use std::convert::Infallible;
use std::fmt::Display;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_net::{
    CloseReason, Connection, HandOver, Instruction, Protocol, ProtocolWorker, Recognition, Serving,
    Session, Socket, Stats,
};
use diwan_wire_hessian::Encode;
use diwan_wire_java::{parse_exact_json, parse_plain_json, to_plain_json};
use diwan_wire_sofarpc::names::codec;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::{Body as _, Incoming};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value as Json, json};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::plain::{to_hessian, to_json};
use super::route::Route;
use super::{GROUP, JSON, TIMEOUT, VERSION};
use crate::binding::ServiceKey;
use crate::headers::{self, header_text};
use crate::server::{
    Dispatcher, Dispatchers, Finish, InFlight, MethodEntry, Payload, Rejection, RequestTarget,
    Respond, SendResult, ServiceEntry,
};
use crate::value_encoding::ValueEncoding;

const VERBS: [&[u8]; 7] = [
    b"GET ",
    b"POST ",
    b"PUT ",
    b"DELETE ",
    b"PATCH ",
    b"HEAD ",
    b"OPTIONS ",
];

type Response = http::Response<Full<Bytes>>;

/// The HTTP/1 protocol of a server's port.
pub(crate) struct Rest(pub(crate) Dispatchers);

impl Protocol for Rest {
    fn recognize(&self, first: &[u8]) -> Recognition {
        if VERBS.iter().any(|verb| first.starts_with(verb)) {
            Recognition::Yes
        } else if VERBS.iter().any(|verb| verb.starts_with(first)) {
            Recognition::More
        } else {
            Recognition::No
        }
    }

    fn worker(&self) -> Box<dyn ProtocolWorker> {
        let dispatcher = (self.0)();
        let mut routes = Vec::new();
        for (service, entry) in dispatcher.services.iter().enumerate() {
            for (method, shape) in entry
                .methods
                .iter()
                .map(|method| method.info.shape)
                .enumerate()
            {
                // `#[diwan::service]` has validated the route.
                let route = shape.route.and_then(|text| {
                    Route::parse(text, shape.parameters, shape.parameters.len()).ok()
                });
                routes.extend(route.map(|route| (route, service, method)));
            }
        }

        routes.sort_by_cached_key(|(route, ..)| route.precedence());
        Box::new(RestWorker(Rc::new(Router { dispatcher, routes })))
    }
}

struct RestWorker(Rc<Router>);

impl ProtocolWorker for RestWorker {
    fn open(&self, _: Rc<Connection>) -> Box<dyn Session> {
        let router = self.0.clone();
        Box::new(HandOver::new(|socket| {
            Box::pin(serve_connection(socket, router)) as Serving
        }))
    }
}

/// Serves HTTP/1 on one connection until it closes, and returns the reason.
async fn serve_connection(socket: Socket, router: Rc<Router>) -> CloseReason {
    let connection = socket.connection().clone();
    connection.set_not_releasable();

    let service = hyper::service::service_fn(|request| {
        let router = router.clone();
        let connection = connection.clone();
        async move { Ok::<_, Infallible>(router.handle(request, &connection).await) }
    });

    let mut builder = hyper::server::conn::http1::Builder::new();
    // The timeout includes the wait for the next request.
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(connection.limits().idle_timeout);
    let mut http = pin!(builder.serve_connection(TokioIo::new(socket), service));

    // hyper does not limit the time for which a client can leave a response unread.
    let mut write_timer = None;
    poll_fn(|cx| {
        // When the server drains or closes the connection, let the current request finish.
        let instruction = connection.poll_instruction(cx);
        if instruction.is_some() {
            http.as_mut().graceful_shutdown();
        }

        match http.as_mut().poll(cx) {
            Poll::Ready(Err(error)) if error.is_parse() => {
                Stats::add(&connection.stats().framing_lost, 1);
                return Poll::Ready(CloseReason::Framing(error.to_string()));
            }
            Poll::Ready(_) => return Poll::Ready(CloseReason::Peer),
            Poll::Pending if instruction == Some(Instruction::Close) && connection.is_flushed() => {
                return Poll::Ready(CloseReason::Drained);
            }
            Poll::Pending if connection.is_flushed() => write_timer = None,
            Poll::Pending => {
                let limit = connection.limits().write_timeout;
                let timer = write_timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
                if timer.as_mut().poll(cx).is_ready() {
                    Stats::add(&connection.stats().reader_slow, 1);
                    return Poll::Ready(CloseReason::SlowReader(limit));
                }
            }
        }
        Poll::Pending
    })
    .await
}

struct Router {
    dispatcher: Rc<Dispatcher>,
    /// Each route with the indexes of its service and its method.
    routes: Vec<(Route<'static>, usize, usize)>,
}

/// A request that has been matched against the services.
struct MatchedRequest<'a> {
    target: RequestTarget<'a>,
    arguments: Vec<Json>,
    has_route: bool,
}

type RequestRejection = (Rejection, StatusCode, String);

fn bad_request(reason: impl Display) -> RequestRejection {
    (
        Rejection::BadRequest,
        StatusCode::BAD_REQUEST,
        reason.to_string(),
    )
}

impl Router {
    async fn handle(
        &self,
        request: http::Request<Incoming>,
        connection: &Rc<Connection>,
    ) -> Response {
        Stats::add(&connection.stats().frames_in, 1);
        let has_room = connection.has_capacity();

        let (sender, response) = oneshot::channel();
        let mut reply = RestReply {
            sender: Some(sender),
            in_flight: InFlight::begin(connection),
            codec: codec::JSON,
            has_route: false,
            returns_text: false,
        };

        let (head, body) = request.into_parts();
        let body = if has_room {
            self.read_body(body, connection).await
        } else {
            Err((
                Rejection::Busy,
                StatusCode::SERVICE_UNAVAILABLE,
                "too many requests are in flight".to_owned(),
            ))
        };

        match body.and_then(|body| self.match_request(&head, &body)) {
            Ok(matched) => self.dispatch(&head, matched, reply),
            Err((rejection, status, message)) => reply.fail(rejection, status, &message),
        }
        response.await.unwrap_or_else(|_| {
            error_response(
                StatusCode::INTERNAL_SERVER_ERROR,
                "the server dropped the request",
            )
        })
    }

    async fn read_body(
        &self,
        body: Incoming,
        connection: &Connection,
    ) -> Result<Bytes, RequestRejection> {
        let limit = self.dispatcher.request_bytes_max;
        let too_large = || {
            Stats::add(&connection.stats().frames_too_large, 1);
            (
                Rejection::BadRequest,
                StatusCode::PAYLOAD_TOO_LARGE,
                format!("the request exceeds the limit of {limit} bytes"),
            )
        };

        if body.size_hint().lower() > limit as u64 {
            return Err(too_large());
        }

        match timeout(
            connection.limits().frame_timeout,
            Limited::new(body, limit).collect(),
        )
        .await
        {
            Ok(Ok(body)) => Ok(body.to_bytes()),
            Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large()),
            Ok(Err(error)) => Err(bad_request(error)),
            Err(_) => {
                Stats::add(&connection.stats().frame_slow, 1);
                Err((
                    Rejection::BadRequest,
                    StatusCode::REQUEST_TIMEOUT,
                    "the request did not arrive in time".to_owned(),
                ))
            }
        }
    }

    /// Finds the method that a request calls, and extracts its arguments. Declared routes take
    /// precedence over the default form `POST /INTERFACE/METHOD`.
    fn match_request<'a>(
        &'a self,
        head: &'a Parts,
        body: &[u8],
    ) -> Result<MatchedRequest<'a>, RequestRejection> {
        // The version and the group can be given in Triple's headers or in REST's own.
        let header = |triple, rest| {
            header_text(&head.headers, triple)
                .or_else(|| header_text(&head.headers, rest))
                .unwrap_or_default()
        };
        let key_of = |interface| {
            ServiceKey::new(
                interface,
                header(VERSION, "rest-service-version"),
                header(GROUP, "rest-service-group"),
            )
        };

        let path = head.uri.path();
        let mut has_other_verb = false;
        for (route, service, method) in &self.routes {
            let entry = &self.dispatcher.services[*service];
            let key = key_of(ServiceKey::parse(&entry.name).interface);
            let Some(parameters) =
                route.extract_parameters(path, head.uri.query().unwrap_or_default())
            else {
                continue;
            };
            // Several versions of a service can share a route, so the headers must select this one.
            let is_selected = || {
                self.dispatcher
                    .find_by_key(key)
                    .is_some_and(|selected| std::ptr::eq(selected, entry))
            };
            if route.verb != head.method.as_str() {
                has_other_verb = true;
            } else if is_selected() {
                let method = &entry.methods[*method];
                return Ok(MatchedRequest {
                    arguments: routed_arguments(method, route, parameters, body)?,
                    target: RequestTarget::new(key, Some(entry), "", Some((method, true))),
                    has_route: true,
                });
            }
        }

        // No route matches, so try the default form.
        let (interface, name) = path
            .trim_start_matches('/')
            .split_once('/')
            .unwrap_or((path, ""));
        let key = key_of(interface);
        let entry = self.dispatcher.find_by_key(key);

        let is_wrong_verb = match entry {
            Some(_) => head.method != Method::POST,
            None => has_other_verb,
        };
        if is_wrong_verb {
            return Err((
                Rejection::NotFound,
                StatusCode::METHOD_NOT_ALLOWED,
                format!("{path} does not support {}", head.method),
            ));
        }

        // The dispatcher reports an unknown service or method.
        let (found, arguments) = match entry.filter(|entry| entry.find_by_name(name).is_some()) {
            Some(entry) => listed_arguments(entry, name, body)
                .map(|(method, arguments)| (Some((method, true)), arguments))?,
            None => (None, Vec::new()),
        };
        Ok(MatchedRequest {
            target: RequestTarget::new(key, entry, name, found),
            arguments,
            has_route: false,
        })
    }

    /// Passes a matched request to the dispatcher, in a codec that its method supports.
    fn dispatch(&self, head: &Parts, matched: MatchedRequest<'_>, mut reply: RestReply) {
        let timeout = header_text(&head.headers, TIMEOUT)
            .and_then(|ms| ms.parse().ok())
            .map(Duration::from_millis);
        let context =
            headers::context_from_headers(&head.headers, reply.connection().now(), timeout);

        let MatchedRequest {
            target,
            mut arguments,
            has_route,
        } = matched;
        reply.has_route = has_route;
        let method = target.found.map(|(method, _)| method);
        reply.returns_text =
            has_route && method.is_some_and(|method| method.info.shape.returns_text);

        // The arguments stay JSON unless the method supports only Hessian. A single argument is
        // passed without an array.
        let Some(method) = method.filter(|method| method.info.has_hessian && !method.info.has_json)
        else {
            let content = if arguments.len() == 1 {
                arguments.swap_remove(0)
            } else {
                arguments.into()
            };
            let content = to_plain_json(&content);
            return self.dispatcher.dispatch_content(
                &target,
                codec::JSON,
                content.as_bytes(),
                Finish::new(reply, context),
            );
        };

        reply.codec = codec::HESSIAN2;
        let types = method
            .descriptor
            .signatures
            .iter()
            .map(|name| Some(&**name));
        match to_hessian(arguments.iter().zip(types)) {
            Ok(bytes) => self.dispatcher.dispatch_hessian(
                &target,
                &bytes,
                ValueEncoding::Plain,
                Finish::new(reply, context),
            ),
            Err(error) => reply.fail(
                Rejection::BadRequest,
                StatusCode::BAD_REQUEST,
                &error.to_string(),
            ),
        }
    }
}

fn parse_json_body(body: &[u8]) -> Result<Json, RequestRejection> {
    if body.is_empty() {
        return Ok(Json::Null);
    }
    diwan_wire_limits::check_json(body).map_err(bad_request)?;
    parse_exact_json(body).map_err(|error| bad_request(format!("invalid JSON: {error}")))
}

/// Returns the arguments of a request that matched a route. A missing argument is null.
fn routed_arguments(
    method: &MethodEntry,
    route: &Route<'_>,
    parameters: Vec<(usize, String)>,
    body: &[u8],
) -> Result<Vec<Json>, RequestRejection> {
    let declared = method.info.shape.parameters;
    let mut arguments = vec![Json::Null; declared.len()];
    for (index, text) in parameters {
        let parsed = parse_plain_json(text.as_bytes())
            .ok()
            .filter(|_| !declared[index].1);
        let signature = method.descriptor.signatures.get(index);
        let is_element = signature.is_some_and(|name| is_list(name)) && !text.starts_with('[');

        if is_element {
            // A Hessian decoder converts a string to the element's type, and serde does not.
            let element = parsed
                .filter(|_| method.info.has_json)
                .unwrap_or_else(|| text.into());
            match &mut arguments[index] {
                Json::Array(items) => items.push(element),
                first => *first = vec![element].into(),
            }
        } else if arguments[index].is_null() {
            arguments[index] = parsed.unwrap_or_else(|| text.into());
        }
    }

    if let Some(index) = route.body {
        // JAX-RS passes the body to a string parameter as it is.
        arguments[index] = if declared[index].1 {
            str::from_utf8(body).map_err(bad_request)?.into()
        } else {
            parse_json_body(body)?
        };
    }
    Ok(arguments)
}

fn is_list(signature: &str) -> bool {
    let is_array = signature.starts_with('[') && signature != "[B";
    is_array || ["java.util.List", "java.util.Set"].contains(&signature)
}

/// Selects the overload of a method that fits a JSON array of arguments. The array may be omitted
/// around a single argument.
fn listed_arguments<'e>(
    entry: &'e ServiceEntry,
    name: &str,
    body: &[u8],
) -> Result<(&'e MethodEntry, Vec<Json>), RequestRejection> {
    let overload = |count| {
        let mut methods = entry.methods.iter();
        methods.find(|method| {
            method.descriptor.name == name && method.info.shape.parameters.len() == count
        })
    };

    let arguments = match parse_json_body(body)? {
        Json::Null if body.is_empty() => Vec::new(),
        Json::Array(items) if overload(items.len()).is_some() || overload(1).is_none() => items,
        Json::Object(fields) if fields.is_empty() && overload(0).is_some() => Vec::new(),
        single => vec![single],
    };

    let count = arguments.len();
    Ok((
        overload(count)
            .ok_or_else(|| bad_request(format!("{name} does not take {count} arguments")))?,
        arguments,
    ))
}

fn build_response(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Returns an error in Dubbo's format
/// (`apache/dubbo:dubbo-remoting/dubbo-remoting-http12/.../ErrorResponse.java`).
fn error_response(status: StatusCode, message: &str) -> Response {
    build_response(
        status,
        JSON,
        json!({"message": message, "status": status.as_str()}).to_string(),
    )
}

struct RestReply {
    sender: Option<oneshot::Sender<Response>>,
    in_flight: InFlight,
    codec: u8,
    has_route: bool,
    /// Whether the method has a route and returns a string.
    returns_text: bool,
}

impl RestReply {
    fn send(&mut self, mut response: Response, entries: &[(String, String)]) -> SendResult {
        let bytes = response.body().size_hint().lower() as usize;
        headers::extend_with_baggage(response.headers_mut(), entries);
        if let Some(sender) = self.sender.take() {
            // The receiver is gone if the client has disconnected.
            let _ = sender.send(response);
        }
        Ok(bytes)
    }

    fn fail(&mut self, rejection: Rejection, status: StatusCode, message: &str) {
        rejection.record_in_stats(self.connection(), message);
        let mut response = error_response(status, message);
        headers::mark_rejection(response.headers_mut(), rejection);
        let _ = self.send(response, &[]);
    }
}

impl Respond for RestReply {
    fn connection(&self) -> &Rc<Connection> {
        self.in_flight.connection()
    }

    fn codec(&self) -> u8 {
        self.codec
    }

    fn send_value(&mut self, value: Payload<'_>, entries: &[(String, String)]) -> SendResult {
        let json = match value {
            Payload::Content(json) => json.to_vec(),
            Payload::Hessian(value) => {
                let values = to_json(1, &|encoder| value.encode(encoder))
                    .map_err(|error| error.to_string())?;
                to_plain_json(&values[0]).into_bytes()
            }
        };

        // A route responds as JAX-RS does: with no content for null, and with a string as it is.
        let response = if self.has_route && json == b"null" {
            build_response(StatusCode::NO_CONTENT, JSON, "")
        } else if self.returns_text
            && let Ok(text) = serde_json::from_slice::<String>(&json)
        {
            build_response(StatusCode::OK, "text/plain; charset=utf-8", text)
        } else {
            build_response(StatusCode::OK, JSON, json)
        };
        self.send(response, entries)
    }

    fn send_exception(
        &mut self,
        _: Option<&dyn Encode>,
        message: &dyn Display,
        entries: &[(String, String)],
    ) -> SendResult {
        self.send(
            error_response(StatusCode::INTERNAL_SERVER_ERROR, &message.to_string()),
            entries,
        )
    }

    fn reject(&mut self, rejection: Rejection, message: &str) -> Option<usize> {
        let status = match rejection {
            Rejection::NotFound => StatusCode::NOT_FOUND,
            Rejection::BadRequest => StatusCode::BAD_REQUEST,
            Rejection::Filter => StatusCode::FORBIDDEN,
            Rejection::Limit => StatusCode::TOO_MANY_REQUESTS,
            Rejection::Busy => StatusCode::SERVICE_UNAVAILABLE,
            Rejection::Unencodable | Rejection::Panic => StatusCode::INTERNAL_SERVER_ERROR,
        };
        self.fail(rejection, status, message);
        None
    }
}
