//! Request and response types for the remoting handlers.

use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use diwan_wire_rocketmq::codes::response;
use diwan_wire_rocketmq::{Command, Fields, check_group, json};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::api::ChangeError;
use crate::api::filter::FilterError;
use crate::state::{Name, Rejection};

/// Result of a remoting handler. Both success and failure are sent as a `Reply`.
pub(super) type HandlerResult = Result<Reply, Reply>;

#[derive(Debug, Default)]
pub(super) struct Reply {
    pub(super) code: i32,
    pub(super) remark: Option<String>,
    pub(super) fields: Fields,
    pub(super) body: Vec<u8>,
}

impl Reply {
    /// Returns an empty success response.
    pub(super) fn ok() -> Self {
        Self::default()
    }

    pub(super) fn new(code: i32, remark: impl Display) -> Self {
        Self {
            code,
            remark: Some(remark.to_string()),
            ..Self::default()
        }
    }

    pub(super) fn with_field(mut self, name: &'static str, value: impl ToString) -> Self {
        self.fields.add(name, value);
        self
    }

    pub(super) fn with_body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }

    /// Returns a success response with a JSON body.
    pub(super) fn json(body: &impl Serialize) -> HandlerResult {
        let body =
            serde_json::to_vec(body).map_err(|error| Self::new(response::SYSTEM_ERROR, error))?;
        Ok(Self::ok().with_body(body))
    }
}

impl From<FilterError> for Reply {
    fn from(error: FilterError) -> Self {
        Self::new(response::SUBSCRIPTION_PARSE_FAILED, error.to_string())
    }
}

impl From<ChangeError> for Reply {
    fn from(error: ChangeError) -> Self {
        let code = match &error {
            ChangeError::Refused(rejection) => match rejection {
                Rejection::NoTopic(_) => response::TOPIC_NOT_EXIST,
                Rejection::NoGroup(_) => response::SUBSCRIPTION_GROUP_NOT_EXIST,
                Rejection::NotWritable(_) | Rejection::NotReadable(_) => response::NO_PERMISSION,
                Rejection::NotWaiting => response::ILLEGAL_OPERATION,
                Rejection::NoQueue { .. } => response::INVALID_PARAMETER,
                // A RocketMQ broker uses the same code when its disk is full.
                Rejection::DiskFull => response::SERVICE_NOT_AVAILABLE,
                Rejection::NoHalf
                | Rejection::OldReceipt
                | Rejection::InUse
                | Rejection::Changed
                | Rejection::TooMany(_) => response::SYSTEM_ERROR,
            },
            // Producers retry on this code.
            ChangeError::Log(_) => response::SERVICE_NOT_AVAILABLE,
            ChangeError::Read(_) => response::SYSTEM_ERROR,
        };
        Self::new(code, error)
    }
}

impl From<std::io::Error> for Reply {
    fn from(error: std::io::Error) -> Self {
        tracing::error!(%error, "cannot read a message from the log");
        Self::new(response::SYSTEM_ERROR, error)
    }
}

/// A remoting request: its header and body.
pub(super) struct Request {
    pub(super) command: Command,
    pub(super) body: Bytes,
}

impl Request {
    pub(super) fn text_field(&self, name: &str) -> Result<&str, Reply> {
        let value = self.command.fields.get(name);
        value.ok_or_else(|| invalid_parameter(format!("the request field {name} is missing")))
    }

    pub(super) fn name_field(&self, name: &str) -> Result<Name, Reply> {
        self.text_field(name).map(Name::from)
    }

    /// Returns the field `name` after validating it as a group name.
    pub(super) fn group_field(&self, name: &str) -> Result<Name, Reply> {
        let group = self.text_field(name)?;
        check_group(group).map_err(invalid_parameter)?;
        Ok(Name::from(group))
    }

    /// Parses the required field `name` as a number or any other `FromStr` type.
    pub(super) fn parse_field<T: FromStr>(&self, name: &str) -> Result<T, Reply> {
        let text = self.text_field(name)?;
        text.parse().map_err(|_| {
            invalid_parameter(format!(
                "the request field {name} has the invalid value {text:?}"
            ))
        })
    }

    /// Parses the optional field `name`, or returns `fallback` if it is missing.
    pub(super) fn parse_field_or<T: FromStr>(&self, name: &str, fallback: T) -> Result<T, Reply> {
        match self.command.fields.get(name) {
            None => Ok(fallback),
            Some(_) => self.parse_field(name),
        }
    }

    /// Parses the body as JSON, accepting RocketMQ's non-standard dialect.
    pub(super) fn json_body(&self) -> Result<Value, Reply> {
        json::parse(&self.body).map_err(|error| {
            invalid_parameter(format!("the request body is not valid JSON: {error}"))
        })
    }

    /// Parses the JSON body into a typed request.
    pub(super) fn typed_body<T: DeserializeOwned>(&self) -> Result<T, Reply> {
        serde_json::from_value(self.json_body()?)
            .map_err(|error| invalid_parameter(format!("the request body is invalid: {error}")))
    }

    /// Returns an optional field, or `None` if it is missing or empty.
    pub(super) fn optional_field(&self, name: &str) -> Option<&str> {
        self.command
            .fields
            .get(name)
            .filter(|value| !value.is_empty())
    }
}

pub(super) fn invalid_parameter(reason: impl Display) -> Reply {
    Reply::new(response::INVALID_PARAMETER, reason)
}

/// Returns a string field of a JSON object, or an empty string if it is missing.
pub(super) fn json_text<'a>(value: &'a Value, name: &str) -> &'a str {
    value[name].as_str().unwrap_or_default()
}
