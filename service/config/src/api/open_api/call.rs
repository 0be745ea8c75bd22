//! A request to the Open API, and the envelopes of its responses and errors.
//!
//! Sources:
//! alibaba/nacos:api/src/main/java/com/alibaba/nacos/api/model/v2/{Result,ErrorCode}.java,
//! alibaba/nacos:common/src/main/java/com/alibaba/nacos/common/model/RestResult.java

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::{Bytes, to_bytes};
use axum::extract::{ConnectInfo, FromRequest, Request};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use diwan_core_auth::{Denied, ItemKind, Items, Principal, Readable};
use diwan_wire_nacos::{Code, Failure, Parameters};
use serde::Serialize;

use super::FILE_BYTES_MAX;
use crate::api::nacos::{TAG_HEADER, tag_labels};
use crate::api::{ChangeError, SharedConfiguration, UnconfirmedRead, forbidden_failure};
use crate::state::{Client, Key, KeyError};

const PAGE_SIZE_DEFAULT: usize = 100;
const PAGE_SIZE_MAX: usize = 500;

/// Parameters that select another operation on a route of version 1. Ignoring one would execute a
/// different operation than the client requested.
const OPERATION_SELECTORS: [(&str, &str); 5] = [
    (
        "beta",
        "publish a beta release with the header betaIps, and stop it with DELETE \
         /nacos/v1/cs/configs?beta=true",
    ),
    ("delType", "use DELETE /nacos/v1/cs/configs?delType=ids"),
    ("clone", "use POST /nacos/v1/cs/configs?clone=true"),
    ("import", "use POST /nacos/v1/cs/configs?import=true"),
    ("grayName", "use the header betaIps or the parameter tag"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ApiVersion {
    V1,
    V2,
    V3,
}

impl ApiVersion {
    pub(super) fn from_path(path: &str) -> Self {
        match path
            .strip_prefix("/nacos")
            .unwrap_or(path)
            .split('/')
            .nth(1)
        {
            Some("v2") => Self::V2,
            Some("v3") => Self::V3,
            _ => Self::V1,
        }
    }

    /// Returns the bare value in version 1, and an envelope in later versions.
    pub(super) fn respond(self, data: impl Serialize) -> Response {
        match self {
            Self::V1 => Json(data).into_response(),
            _ => envelope_response(0, Some("success"), data),
        }
    }

    /// Returns an envelope in every version. In version 1 it has the code 200 and `message`.
    pub(super) fn respond_enveloped(self, message: Option<&str>, data: impl Serialize) -> Response {
        match self {
            Self::V1 => envelope_response(200, message, data),
            _ => self.respond(data),
        }
    }

    /// Returns a stored namespace as this version spells it.
    pub(super) fn display_namespace(self, stored: &str) -> &str {
        match (self, stored) {
            (Self::V3, "") => "public",
            _ => stored,
        }
    }
}

/// Returns a response with status 200 and the fields `code`, `message` and `data`.
pub(super) fn envelope_response(
    code: u32,
    message: Option<&str>,
    data: impl Serialize,
) -> Response {
    #[derive(Serialize)]
    struct Envelope<'a, T> {
        code: u32,
        message: Option<&'a str>,
        data: T,
    }

    let envelope = Envelope {
        code,
        message,
        data,
    };
    Json(envelope).into_response()
}

/// The code and message that identify an error in versions 2 and 3.
pub(super) type ErrorKind = (u32, &'static str);

pub(super) const NOT_FOUND: ErrorKind = (20004, "resource not found");
pub(super) const SERVER_ERROR: ErrorKind = (30000, "server error");

/// A rejected request. It becomes a plain-text response, which [`wrap_errors_in_envelope`] may
/// replace.
#[derive(Clone, Debug)]
pub(super) struct Error {
    failure: Failure,
    kind: ErrorKind,
}

pub(super) type Reply = Result<Response, Error>;

impl Error {
    pub(super) fn invalid(message: impl ToString) -> Self {
        Failure::new(Code::BadParameter, message).into()
    }

    pub(super) fn not_found(message: impl ToString) -> Self {
        Failure::new(Code::NotFound, message).into()
    }

    pub(super) fn with_kind(self, kind: ErrorKind) -> Self {
        Self { kind, ..self }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let kind = match failure.code {
            Code::NotFound | Code::NoResource => NOT_FOUND,
            Code::BadParameter | Code::TooLarge | Code::TooMany => {
                (20002, "parameter validate error")
            }
            Code::Conflict => (20005, "resource conflict"),
            Code::Forbidden => (10001, "access denied"),
            _ => SERVER_ERROR,
        };
        Self { failure, kind }
    }
}

impl From<Denied> for Error {
    fn from(denied: Denied) -> Self {
        forbidden_failure(denied).into()
    }
}

impl From<UnconfirmedRead> for Error {
    fn from(error: UnconfirmedRead) -> Self {
        Failure::from(error).into()
    }
}

impl From<ChangeError> for Error {
    fn from(error: ChangeError) -> Self {
        Failure::from(error).into()
    }
}

impl From<KeyError> for Error {
    fn from(error: KeyError) -> Self {
        match error {
            KeyError::Missing(_) => Self::invalid(error).with_kind(PARAMETER_MISSING),
            _ => Self::invalid(error),
        }
    }
}

pub(super) const PARAMETER_MISSING: ErrorKind = (10000, "parameter missing");

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        (Extension(self.clone()), rejection_response(self.failure)).into_response()
    }
}

/// Builds a plain-text error response. The failure code is attached as an extension for the
/// middleware that counts rejections.
pub(in crate::api) fn rejection_response(failure: Failure) -> Response {
    let status = match failure.code {
        Code::NotFound | Code::NoResource => StatusCode::NOT_FOUND,
        Code::Forbidden => StatusCode::FORBIDDEN,
        Code::BadParameter | Code::TooLarge | Code::TooMany => StatusCode::BAD_REQUEST,
        Code::Conflict => StatusCode::CONFLICT,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    (status, Extension(failure.code), failure.message).into_response()
}

/// Middleware that puts the errors of versions 2 and 3 into an envelope, with the details as `data`.
pub(super) async fn wrap_errors_in_envelope(request: Request, next: Next) -> Response {
    let version = ApiVersion::from_path(request.uri().path());
    let mut response = next.run(request).await;
    match response.extensions_mut().remove() {
        Some(Error { failure, kind }) if version != ApiVersion::V1 => {
            let body = envelope_response(kind.0, Some(kind.1), failure.message);
            (response.status(), Extension(failure.code), body).into_response()
        }
        _ => response,
    }
}

/// An authenticated request.
pub(super) struct OpenApiCall {
    pub(super) configuration: SharedConfiguration,
    pub(super) caller: Principal,
    pub(super) version: ApiVersion,
    pub(super) parameters: Parameters,
    pub(super) body: Bytes,
    peer: SocketAddr,
    headers: HeaderMap,
}

impl FromRequest<SharedConfiguration> for OpenApiCall {
    type Rejection = StatusCode;

    async fn from_request(
        request: Request,
        configuration: &SharedConfiguration,
    ) -> Result<Self, StatusCode> {
        let (mut head, body) = request.into_parts();
        let (Some(caller), Some(ConnectInfo(peer))) =
            (head.extensions.remove(), head.extensions.remove())
        else {
            return Err(StatusCode::INTERNAL_SERVER_ERROR);
        };
        // The port has already applied the route's own limit.
        let body = to_bytes(body, FILE_BYTES_MAX)
            .await
            .map_err(|_| StatusCode::PAYLOAD_TOO_LARGE)?;

        Ok(Self {
            configuration: Arc::clone(configuration),
            caller,
            version: ApiVersion::from_path(head.uri.path()),
            parameters: Parameters::new(head.uri.query(), &body),
            body,
            peer,
            headers: head.headers,
        })
    }
}

/// One page of a list.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Page<T> {
    total_count: usize,
    page_number: usize,
    pages_available: usize,
    page_items: Vec<T>,
}

impl OpenApiCall {
    /// Returns a parameter, or an empty string if it is absent.
    pub(super) fn parameter(&self, name: &str) -> &str {
        self.parameters.get(name)
    }

    pub(super) fn is_flag_set(&self, name: &str) -> bool {
        self.parameter(name) == "true"
    }

    pub(super) fn required_parameter(&self, name: &str) -> Result<&str, Error> {
        match self.parameter(name) {
            "" => {
                let message = format!("Required parameter '{name}' is not present");
                Err(Error::invalid(message).with_kind(PARAMETER_MISSING))
            }
            value => Ok(value),
        }
    }

    /// Returns a header, or an empty string if it is absent.
    pub(super) fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_default()
    }

    /// Returns the stored name of the request's namespace.
    pub(super) fn namespace(&self) -> &str {
        stored_namespace(self.parameters.first_non_empty(["tenant", "namespaceId"]))
    }

    pub(super) fn readable_namespace(&self) -> Result<&str, Error> {
        self.caller
            .read(Items::all(ItemKind::Config, self.namespace()))?;
        Ok(self.namespace())
    }

    pub(super) fn group(&self) -> &str {
        self.parameters.first_non_empty(["group", "groupName"])
    }

    pub(super) fn key(&self) -> Result<Key, KeyError> {
        Key::new(self.namespace(), self.group(), self.parameter("dataId"))
    }

    pub(super) fn readable_key(&self) -> Result<Readable<Key>, Error> {
        Ok(self.caller.read(self.key()?)?)
    }

    /// Returns the identity by which gray releases select the client.
    pub(super) fn client(&self) -> Client {
        let first_non_empty = |values: [&'_ str; 2]| {
            let value = values.into_iter().find(|value| !value.is_empty());
            value.map(str::to_owned)
        };
        Client {
            ip: self.peer.ip().to_string(),
            application: first_non_empty([
                self.parameter("appName"),
                self.header("Client-AppName"),
            ])
            .unwrap_or_default(),
            labels: tag_labels(
                first_non_empty([self.header(TAG_HEADER), self.parameter("tag")]).as_deref(),
            ),
        }
    }

    /// Rejects a write with a parameter that selects an operation other than `handled`.
    pub(super) fn reject_other_operations(&self, handled: &str) -> Result<(), Error> {
        for (name, advice) in OPERATION_SELECTORS {
            let value = self.parameter(name);
            if name != handled && !matches!(value, "" | "false") {
                let message =
                    format!("{name}={value:.40} is not supported on this route: {advice}");
                return Err(Error::invalid(message));
            }
        }
        Ok(())
    }

    /// Returns the page of `all_items` that `pageNo` and `pageSize` select.
    pub(super) fn paginate<'a, T, U>(
        &self,
        all_items: &'a [T],
        describe: impl Fn(&'a T) -> U,
    ) -> Page<U> {
        let positive_parameter = |name: &str| {
            self.parameter(name)
                .parse()
                .ok()
                .filter(|value: &usize| *value > 0)
        };
        let page_number = positive_parameter("pageNo").unwrap_or(1);
        let size = positive_parameter("pageSize")
            .map_or(PAGE_SIZE_DEFAULT, |size| size.min(PAGE_SIZE_MAX));
        let items = all_items
            .iter()
            .skip((page_number - 1).saturating_mul(size));
        Page {
            total_count: all_items.len(),
            page_number,
            pages_available: all_items.len().div_ceil(size),
            page_items: items.take(size).map(describe).collect(),
        }
    }
}

/// Returns a namespace's stored name, which is empty for `public`.
pub(super) fn stored_namespace(name: &str) -> &str {
    if name == "public" { "" } else { name }
}
