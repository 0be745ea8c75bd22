//! Calls of an HTTP route with JSON values, for callers that have no interface of the service.

use diwan_wire_hessian::{Throwable, Value};
use http::{HeaderName, HeaderValue, StatusCode};
use serde_json::Value as Json;

use super::route::{ListStyle, Route};
use crate::client::CallOptions;
use crate::{Consumer, RpcError, headers};

/// The field that holds the status in the exception of an error response.
const STATUS_FIELD: &str = "rawStatusCode";

/// A request to an HTTP route.
#[derive(Clone, Copy, Debug)]
pub struct HttpCall<'a> {
    /// The route, such as `POST /orders/{0}?count={1}`. The numbers are indexes of `arguments`.
    pub route: &'a str,
    /// JSON values, which may have the markers of `diwan call`. The argument that the route does not
    /// name is the body.
    pub arguments: &'a [Json],
    /// Additional headers. They replace the default ones, and a later one replaces an earlier one.
    pub headers: &'a [(String, String)],
}

/// The response to an [`HttpCall`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HttpResponse {
    /// The body of a 2xx response. Numbers that a double would change have a marker.
    Success(Json),
    /// A response with any other status.
    Error {
        /// The HTTP status.
        status: u16,
        /// The status and the start of the body.
        message: String,
    },
}

impl HttpCall<'_> {
    /// Checks that a request can be built, so that a later failure is one of the network or the
    /// server.
    ///
    /// # Errors
    ///
    /// Describes the invalid route, argument or header.
    pub fn validate(&self) -> Result<(), String> {
        let route = Route::parse(self.route, &[], self.arguments.len())
            .map_err(|error| error.to_string())?;
        let uri = route
            .expand(self.arguments, ListStyle::Repeated)
            .map_err(|error| error.to_string())?;
        let request = http::Request::builder()
            .method(route.verb)
            .uri(uri)
            .body(());
        request.map_err(|error| format!("the route {:?} is invalid: {error}", self.route))?;

        for (name, value) in self.headers {
            let parsed = HeaderName::from_bytes(name.as_bytes());
            if !parsed.is_ok_and(|name| !headers::is_reserved(&name)) {
                return Err(format!("the header {name:?} cannot be set"));
            } else if HeaderValue::from_bytes(value.as_bytes()).is_err() {
                return Err(format!("the header {name} has a control character"));
            }
        }
        Ok(())
    }
}

pub(super) fn add_status(exception: &mut Throwable, status: StatusCode) {
    let status = Value::int(status.as_u16().into());
    exception.fields.push((STATUS_FIELD.to_owned(), status));
}

fn status_of(exception: &Throwable) -> Option<u16> {
    let mut fields = exception.fields.iter();
    let (_, status) = fields.find(|(name, _)| name == STATUS_FIELD)?;
    status.as_i64()?.try_into().ok()
}

impl Consumer {
    /// Calls a route of a provider whose binding is REST.
    ///
    /// # Errors
    ///
    /// Returns the reason why there is no response, or the rejection of a Diwan server.
    pub async fn http(
        &self,
        call: HttpCall<'_>,
        options: &CallOptions,
    ) -> Result<HttpResponse, RpcError> {
        match self.call_route(call, options).await {
            Ok(body) => Ok(HttpResponse::Success(body)),
            Err(RpcError::Thrown(thrown)) => match status_of(&thrown) {
                Some(status) => Ok(HttpResponse::Error {
                    status,
                    message: thrown.message.unwrap_or_default(),
                }),
                None => Err(RpcError::Thrown(thrown)),
            },
            Err(error) => Err(error),
        }
    }
}
