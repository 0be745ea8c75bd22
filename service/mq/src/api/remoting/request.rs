//! A request as its handler sees it, and what comes of it.

use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use diwan_rocketmq::codes::response;
use diwan_rocketmq::{Command, Fields, check_group, json};
use serde_json::Value;

use crate::api::ChangeError;
use crate::api::filter::UnsupportedFilter;
use crate::state::{Name, Rejection};

/// An answer, or why there is none: both are said in the same way.
pub(super) type Outcome = Result<Reply, Reply>;

#[derive(Debug, Default)]
pub(super) struct Reply {
    pub(super) code: i32,
    pub(super) remark: Option<String>,
    pub(super) fields: Fields,
    pub(super) body: Vec<u8>,
}

impl Reply {
    /// All went well.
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

    pub(super) fn field(mut self, name: &'static str, value: impl ToString) -> Self {
        self.fields.add(name, value);
        self
    }

    pub(super) fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }
}

impl From<UnsupportedFilter> for Reply {
    fn from(error: UnsupportedFilter) -> Self {
        Self::new(response::SUBSCRIPTION_PARSE_FAILED, error.to_string())
    }
}

impl From<ChangeError> for Reply {
    fn from(error: ChangeError) -> Self {
        let code = match &error {
            ChangeError::Refused(refusal) => match refusal {
                Rejection::NoTopic(_) => response::TOPIC_NOT_EXIST,
                Rejection::NoGroup(_) => response::SUBSCRIPTION_GROUP_NOT_EXIST,
                Rejection::NotWritable(_) | Rejection::NotReadable(_) => response::NO_PERMISSION,
                Rejection::NotWaiting | Rejection::StillNeeded => response::ILLEGAL_OPERATION,
                Rejection::NoQueue { .. } => response::INVALID_PARAMETER,
                // As the original's broker says it.
                Rejection::DiskFull => response::SERVICE_NOT_AVAILABLE,
                Rejection::NoHalf
                | Rejection::OldReceipt
                | Rejection::InUse
                | Rejection::TooMany(_) => response::SYSTEM_ERROR,
            },
            // Producers try again.
            ChangeError::Log(_) => response::SERVICE_NOT_AVAILABLE,
            ChangeError::Read(_) => response::SYSTEM_ERROR,
        };
        Self::new(code, error)
    }
}

impl From<std::io::Error> for Reply {
    fn from(error: std::io::Error) -> Self {
        tracing::error!(%error, "a message cannot be read");
        Self::new(response::SYSTEM_ERROR, error)
    }
}

/// A request.
pub(super) struct Request {
    pub(super) command: Command,
    pub(super) body: Bytes,
}

impl Request {
    pub(super) fn text(&self, name: &str) -> Result<&str, Reply> {
        let value = self.command.fields.get(name);
        value.ok_or_else(|| invalid(format!("the field {name} is missing")))
    }

    pub(super) fn name(&self, name: &str) -> Result<Name, Reply> {
        self.text(name).map(Name::from)
    }

    /// The name of a group.
    pub(super) fn group(&self, name: &str) -> Result<Name, Reply> {
        let group = self.text(name)?;
        check_group(group).map_err(invalid)?;
        Ok(Name::from(group))
    }

    /// A number, or whatever else has a form as text.
    pub(super) fn number<T: FromStr>(&self, name: &str) -> Result<T, Reply> {
        let text = self.text(name)?;
        text.parse()
            .map_err(|_| invalid(format!("the field {name} is {text:?}")))
    }

    /// The same for a field that may be missing.
    pub(super) fn number_or<T: FromStr>(&self, name: &str, otherwise: T) -> Result<T, Reply> {
        match self.command.fields.get(name) {
            None => Ok(otherwise),
            Some(_) => self.number(name),
        }
    }

    /// The body as JSON, or what RocketMQ takes for it.
    pub(super) fn json(&self) -> Result<Value, Reply> {
        json::read(&self.body).map_err(|error| invalid(format!("the body is no JSON: {error}")))
    }
}

pub(super) fn invalid(why: impl Display) -> Reply {
    Reply::new(response::INVALID_PARAMETER, why)
}

/// A text of a JSON object.
pub(super) fn text_of<'a>(value: &'a Value, name: &str) -> &'a str {
    value[name].as_str().unwrap_or_default()
}
