//! A client of the command centre, the HTTP server in each Java application that uses Sentinel.
//!
//! Sources: the `command` packages of `alibaba/Sentinel:sentinel-transport/sentinel-transport-common`,
//! `sentinel-extension/sentinel-parameter-flow-control` and
//! `sentinel-adapter/sentinel-api-gateway-adapter-common`.

use std::fmt::Display;
use std::time::Duration;

use diwan_core_http::client::{self, Client, Limits, Origin};
use diwan_core_http::{Request, StatusCode, Version, header, request};
use diwan_wire_limits::{TooManyElements, check_json};
use diwan_wire_sentinel::rules::RuleKind;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value as Json;

/// Limits of a query. The size fits the metrics of tens of thousands of resources.
const QUERY_LIMITS: Limits = Limits::new(Duration::from_secs(1), 2 << 20);
/// Limits of a command that reads or replaces rules. The first such command loads many classes, and
/// it arrives while the application is busy starting.
const RULE_COMMAND_LIMITS: Limits =
    Limits::new(Duration::from_secs(10), crate::api::COMMAND_BYTES_MAX);
/// Maximum length of an application's response in an error message, in characters.
const QUOTED_CHARS_MAX: usize = 200;

/// The reason why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("{0}")]
    Http(#[from] client::Error),
    /// The application lacks the Sentinel module that implements the command.
    #[error("the application does not support this kind of rule")]
    Unsupported,
    #[error("the application responded with {0:?}")]
    Rejected(String),
    #[error("the response is too large: {0}")]
    TooLarge(#[from] TooManyElements),
}

impl CommandError {
    fn rejected(response: &str) -> Self {
        Self::Rejected(response.trim().chars().take(QUOTED_CHARS_MAX).collect())
    }
}

pub(crate) struct CommandCentre(Origin);

impl CommandCentre {
    pub(crate) fn new(address: impl Display) -> Self {
        Self(Origin::plain(address))
    }

    /// Sends a short command, and returns the response if it succeeds.
    pub(crate) async fn query(&self, command: &str) -> Option<String> {
        let request = Request::get(format!("/{command}"));
        self.send(request, String::new(), QUERY_LIMITS).await.ok()
    }

    /// Returns the rules of one kind that the application enforces.
    pub(crate) async fn fetch_rules(&self, kind: RuleKind) -> Result<Vec<Json>, CommandError> {
        let request = Request::get(match kind {
            RuleKind::Param => "/getParamFlowRules".to_owned(),
            RuleKind::Gateway => "/gateway/getRules".to_owned(),
            RuleKind::ApiGroup => "/gateway/getApiDefinitions".to_owned(),
            _ => format!("/getRules?type={}", kind.name()),
        });
        let response = self
            .send(request, String::new(), RULE_COMMAND_LIMITS)
            .await?;
        check_json(response.as_bytes())?;
        serde_json::from_str(&response).map_err(|_| CommandError::rejected(&response))
    }

    /// Replaces the application's rules of one kind.
    pub(crate) async fn set_rules(
        &self,
        kind: RuleKind,
        rules: &[Json],
    ) -> Result<(), CommandError> {
        let data = encode_data(&serde_json::to_string(rules).unwrap_or_default());
        let (path, form) = match kind {
            RuleKind::Param => ("/setParamFlowRules", data),
            RuleKind::Gateway => ("/gateway/updateRules", data),
            RuleKind::ApiGroup => ("/gateway/updateApiDefinitions", data),
            _ => ("/setRules", format!("type={}&{data}", kind.name())),
        };

        let request =
            Request::post(path).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let response = self.send(request, form, RULE_COMMAND_LIMITS).await?;

        // After a partial success the rules are in effect, but the application could not save them.
        if response.trim() == "success" || response.starts_with("partial success") {
            Ok(())
        } else {
            Err(CommandError::rejected(&response))
        }
    }

    async fn send(
        &self,
        request: request::Builder,
        body: String,
        limits: Limits,
    ) -> Result<String, CommandError> {
        // Sentinel's simple command centre implements only HTTP/1.0.
        let request = request.version(Version::HTTP_10);
        let client = Client::default().with_title_case_headers();
        let response = client.send(&self.0, request, body.into(), limits).await?;

        let text = String::from_utf8_lossy(response.body());
        match response.status() {
            StatusCode::OK => Ok(text.into_owned()),
            _ if text.starts_with("Unknown command") => Err(CommandError::Unsupported),
            _ => Err(CommandError::rejected(&text)),
        }
    }
}

/// Returns the parameter `data`. It is encoded twice, because Sentinel decodes it twice.
pub(crate) fn encode_data(json: &str) -> String {
    let once = utf8_percent_encode(json, NON_ALPHANUMERIC).to_string();
    format!("data={}", utf8_percent_encode(&once, NON_ALPHANUMERIC))
}
