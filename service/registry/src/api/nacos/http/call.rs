//! The parameters of an HTTP request, and the form of its response in each API version.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::str::FromStr;

use axum::body::Bytes;
use axum::extract::{ConnectInfo, FromRequest, FromRequestParts as _, RawPathParams, Request};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use diwan_core_auth::{Principal, Readable, Registrable, Writable};
use diwan_service_role::Task;
use diwan_wire_nacos::{Parameters, read_metadata};
use serde::Serialize;
use serde_json::{Value, json};

use crate::api::RegistryHttp;
use crate::api::nacos::error::{ApiError, ErrorCode, INVALID_METADATA, PARAMETER_MISSING};
use crate::api::nacos::lists;
use crate::api::nacos::names::NacosName;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ApiVersion {
    V1,
    V2,
    V3Client,
    V3Admin,
}

/// A request with its parsed parameters.
pub(super) struct NamingCall {
    pub(super) http: RegistryHttp,
    pub(super) caller: Principal,
    pub(super) api: ApiVersion,
    pub(super) method: Method,
    pub(super) parameters: Parameters,
    /// The values of the route's placeholders.
    pub(super) path: Vec<String>,
    pub(super) headers: HeaderMap,
    pub(super) peer: Option<SocketAddr>,
}

/// The content of a successful response.
pub(super) enum ReplyBody {
    /// A value that versions 2 and 3 put into their envelope.
    Data(Value),
    /// A value that has no envelope in any version.
    Bare(Value),
}

pub(super) type HandlerResult = Result<ReplyBody, ApiError>;

pub(super) fn data_reply(value: impl Serialize) -> HandlerResult {
    Ok(ReplyBody::Data(json!(value)))
}

pub(super) fn wrap_in_envelope(ErrorCode(code, message): ErrorCode, data: Value) -> Value {
    json!({ "code": code, "message": message, "data": data })
}

pub(super) const SUCCESS: ErrorCode = ErrorCode(0, "success");

impl FromRequest<RegistryHttp> for NamingCall {
    type Rejection = Response;

    async fn from_request(request: Request, http: &RegistryHttp) -> Result<Self, Response> {
        let (mut head, body) = request.into_parts();
        let caller = Extension::<Principal>::from_request_parts(&mut head, http).await;
        let Extension(caller) = caller.map_err(|error| error.into_response())?;

        let path = RawPathParams::from_request_parts(&mut head, http)
            .await
            .map_err(|error| error.into_response())?;

        let peer = head
            .extensions
            .get::<ConnectInfo<SocketAddr>>()
            .map(|info| info.0);
        let uri = head.uri.clone();
        let method = head.method.clone();
        let headers = std::mem::take(&mut head.headers);

        let body = Bytes::from_request(Request::from_parts(head, body), http)
            .await
            .map_err(|error| error.into_response())?;

        let mut segments = uri.path().split('/').skip(2);
        Ok(Self {
            http: http.clone(),
            caller,
            api: match (segments.next(), segments.next()) {
                (Some("v2"), _) => ApiVersion::V2,
                (Some("v3"), Some("client")) => ApiVersion::V3Client,
                (Some("v3"), _) => ApiVersion::V3Admin,
                _ => ApiVersion::V1,
            },
            method,
            parameters: Parameters::new(uri.query(), &body),
            path: path.iter().map(|(_, value)| value.to_owned()).collect(),
            headers,
            peer,
        })
    }
}

/// Turns a function into a handler that responds in the form of the request's API version.
pub(super) fn versioned_handler<F>(
    handler: fn(NamingCall) -> F,
) -> impl Fn(NamingCall) -> Task<'static, Response> + Clone + Send + Sync + 'static
where
    F: Future<Output = HandlerResult> + Send + 'static,
{
    move |call| {
        let api = call.api;
        Box::pin(async move { build_response(api, handler(call).await) })
    }
}

fn build_response(api: ApiVersion, result: HandlerResult) -> Response {
    let (status, body) = match (api, result) {
        (ApiVersion::V1, Ok(ReplyBody::Data(value))) | (_, Ok(ReplyBody::Bare(value))) => {
            (StatusCode::OK, value)
        }
        (_, Ok(ReplyBody::Data(value))) => (StatusCode::OK, wrap_in_envelope(SUCCESS, value)),
        (ApiVersion::V1, Err(error)) => (error.status, error.message.into()),
        (_, Err(error)) => (
            error.status,
            wrap_in_envelope(error.code, error.message.into()),
        ),
    };
    match body {
        Value::String(text) => (status, text).into_response(),
        value => (status, Json(value)).into_response(),
    }
}

impl NamingCall {
    pub(super) fn get(&self, name: &str) -> &str {
        self.parameters.get(name).trim()
    }

    pub(super) fn required_parameter(&self, name: &str) -> Result<&str, ApiError> {
        match self.get(name) {
            "" => Err(self.missing_parameter_error(name)),
            value => Ok(value),
        }
    }

    pub(super) fn missing_parameter_error(&self, name: &str) -> ApiError {
        let message = match self.api {
            ApiVersion::V1 => format!("Param '{name}' is required."),
            _ => format!("Required parameter '{name}' is not present"),
        };
        ApiError::new(PARAMETER_MISSING, message)
    }

    pub(super) fn illegal_parameter_error(&self, name: &str) -> ApiError {
        ApiError::invalid(format!(
            "Param '{name}' is illegal: {:.100}",
            self.get(name)
        ))
    }

    pub(super) fn parse_number<T: FromStr>(&self, name: &str) -> Result<Option<T>, ApiError> {
        match self.get(name) {
            "" => Ok(None),
            text => text
                .parse()
                .map(Some)
                .map_err(|_| self.illegal_parameter_error(name)),
        }
    }

    /// Parses a boolean in the spellings that Nacos and Spring accept.
    pub(super) fn parse_flag(&self, name: &str) -> Result<Option<bool>, ApiError> {
        match &*self.get(name).to_ascii_lowercase() {
            "" => Ok(None),
            "true" | "t" | "yes" | "y" | "on" | "1" => Ok(Some(true)),
            "false" | "f" | "no" | "n" | "off" | "0" => Ok(Some(false)),
            _ => Err(self.illegal_parameter_error(name)),
        }
    }

    /// Parses the parameter `metadata`. Returns `None` if it is absent.
    pub(super) fn metadata(&self) -> Result<Option<BTreeMap<String, Option<String>>>, ApiError> {
        let text = self.get("metadata");
        let invalid = || {
            ApiError::new(
                INVALID_METADATA,
                format!("metadata format incorrect:{text:.200}"),
            )
        };
        let metadata = read_metadata(text).ok_or_else(invalid)?;
        Ok((!text.is_empty()).then_some(metadata))
    }

    /// Returns the name in the request. Its service is empty if the request names none.
    pub(super) fn name(&self) -> NacosName {
        let get = |name| self.parameters.get(name);
        NacosName::new(get("namespaceId"), get("groupName"), get("serviceName"))
    }

    pub(super) fn readable_name(&self) -> Result<Readable<NacosName>, ApiError> {
        self.required_parameter("serviceName")?;
        self.name().authorize_read(&self.caller)
    }

    pub(super) fn registrable_name(&self) -> Result<Registrable<NacosName>, ApiError> {
        self.required_parameter("serviceName")?;
        self.name()
            .authorize_registration(&self.caller, &self.http.registry.registrants)
    }

    pub(super) fn writable_name(&self) -> Result<Writable<NacosName>, ApiError> {
        self.required_parameter("serviceName")?;
        self.name().authorize_write(&self.caller)
    }

    /// Parses `pageNo` and `pageSize`.
    pub(super) fn page(&self, default_size: usize) -> Result<Page, ApiError> {
        let number = |name, default| match self.parse_number::<i64>(name)? {
            Some(..=0) if self.api == ApiVersion::V3Admin => {
                Err(self.illegal_parameter_error(name))
            }
            number => Ok(number.map_or(default, |value| usize::try_from(value).unwrap_or(0))),
        };
        Ok(Page {
            number: number("pageNo", 1)?,
            size: number("pageSize", default_size)?,
        })
    }
}

#[derive(Clone, Copy)]
pub(super) struct Page {
    pub(super) number: usize,
    pub(super) size: usize,
}

impl Page {
    pub(super) fn slice<T>(self, items: &[T]) -> &[T] {
        lists::page_slice(items, self.number, self.size)
    }

    /// Builds a page of version 3 from its items and the number of all items.
    pub(super) fn to_v3_json(self, total: usize, items: Vec<Value>) -> Value {
        json!({
            "totalCount": total,
            "pageNumber": self.number,
            "pagesAvailable": total.div_ceil(self.size.max(1)),
            "pageItems": items,
        })
    }
}
