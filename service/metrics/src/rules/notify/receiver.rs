//! One request to a receiver: its signature, and the meaning of the response.
//!
//! The URL, the secret and the headers are credentials. No error of this module contains them.

use std::time::Duration;

use axum::http::{Method, StatusCode, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use diwan_core_http::client::{Client, Limits};
use diwan_core_promql::{METRIC_NAME, Matcher, Query};
use diwan_storage_spool::Endpoint;
use diwan_wire_admin::alerts::{ReceiverKind, ReceiverSettings};
use ring::hmac;
use serde_json::{Value, json};

use super::message;
use crate::rules::state::Notification;
use crate::service::now_ms;

const REQUEST_LIMITS: Limits = Limits::new(Duration::from_secs(10), 1 << 20);
/// Maximum size of the settings of one receiver.
const SETTINGS_BYTES_MAX: usize = 16 << 10;
const REPEAT_MS_MIN: u64 = 60_000;
const ALERTMANAGER_PATH: &str = "/api/v2/alerts";

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(in crate::rules) struct SettingsError(String);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::rules) enum SendError {
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// A retry would fail too.
    #[error("{0}")]
    Rejected(String),
}

pub(in crate::rules) struct Receiver {
    pub(super) name: String,
    pub(super) settings: ReceiverSettings,
    endpoint: Endpoint,
    matchers: Vec<Matcher>,
    client: Client,
}

fn parse_selector(selector: &str) -> Result<Vec<Matcher>, SettingsError> {
    let inner = selector
        .trim()
        .strip_prefix('{')
        .and_then(|it| it.strip_suffix('}'))
        .unwrap_or(selector);
    // With a metric name, PromQL also accepts a selector that has only negative matchers.
    let query = Query::parse(&format!("ALERTS{{{inner}}}"))
        .ok()
        .filter(Query::is_selector);

    let invalid = || {
        SettingsError(
            r#"the selector is invalid: expected label matchers such as {severity="critical"}"#
                .to_owned(),
        )
    };

    let mut matchers = query
        .and_then(|it| it.selectors().ok())
        .ok_or_else(invalid)?
        .concat();
    matchers.retain(|it| it.name() != METRIC_NAME);
    Ok(matchers)
}

fn hmac_sha256_base64(key: &str, message: &str) -> String {
    STANDARD.encode(hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()),
        message.as_bytes(),
    ))
}

impl Receiver {
    pub(in crate::rules) fn new(
        name: &str,
        settings: ReceiverSettings,
    ) -> Result<Self, SettingsError> {
        let invalid = |reason: &str| Err(SettingsError(reason.to_owned()));
        let ReceiverSettings {
            kind,
            url,
            secret,
            headers,
            selector,
            repeat_ms,
            ..
        } = &settings;

        let authority = url
            .split_once("://")
            .and_then(|(_, rest)| rest.split(['/', '?']).next());
        if serde_json::to_vec(&settings).map_or(0, |it| it.len()) > SETTINGS_BYTES_MAX {
            return invalid("the settings of a receiver exceed 16 KiB");
        } else if authority.is_none() || Endpoint::parse(url, "").is_err() {
            return invalid("the URL is invalid: expected http://HOST/PATH or https://HOST/PATH");
        } else if authority.is_some_and(|it| it.contains('@')) {
            return invalid("the URL cannot contain a user: use the header Authorization");
        } else if secret.is_some() && !matches!(kind, ReceiverKind::DingTalk | ReceiverKind::Feishu)
        {
            return invalid("only DingTalk and Feishu use a secret");
        } else if repeat_ms.is_some_and(|it| (1..REPEAT_MS_MIN).contains(&it)) {
            return invalid("the interval of reminders must be 0 or at least one minute");
        }

        let mut endpoint = Endpoint::parse(url, headers.as_deref().unwrap_or_default())
            .map_err(|error| SettingsError(error.to_string()))?;
        if *kind == ReceiverKind::Alertmanager && !endpoint.path.contains(ALERTMANAGER_PATH) {
            endpoint = endpoint.with_route(ALERTMANAGER_PATH);
        } else if !endpoint.path.starts_with('/') {
            endpoint.path.insert(0, '/');
        }

        let matchers = parse_selector(selector.as_deref().unwrap_or_default())?;
        Ok(Self {
            name: name.to_owned(),
            settings,
            endpoint,
            matchers,
            client: Client::default(),
        })
    }

    pub(super) fn is_chat(&self) -> bool {
        !matches!(
            self.settings.kind,
            ReceiverKind::Alertmanager | ReceiverKind::Webhook
        )
    }

    pub(in crate::rules) fn accepts(
        &self,
        Notification { alert, resolved_ms }: &Notification,
    ) -> bool {
        let matches = |matcher: &Matcher| {
            matcher.matches(alert.labels.get(matcher.name()).map_or("", String::as_str))
        };
        (resolved_ms.is_none() || !self.settings.skip_resolved) && self.matchers.iter().all(matches)
    }

    /// Returns the path and the body of a request. A signature is valid for one hour after `now_ms`.
    pub(in crate::rules) fn build_request(
        &self,
        notifications: &[&Notification],
        now_ms: i64,
    ) -> (String, Value) {
        let mut path = self.endpoint.path.clone();
        let secret = self.settings.secret.as_deref();

        let body = match self.settings.kind {
            ReceiverKind::Alertmanager => message::alertmanager_body(notifications, now_ms),
            ReceiverKind::Webhook => message::webhook_body(&self.name, notifications),
            // DingTalk signs the time and the secret, and expects the signature in the query.
            ReceiverKind::DingTalk | ReceiverKind::WeCom => {
                if let Some(secret) = secret {
                    let signature = String::from_iter(form_urlencoded::byte_serialize(
                        hmac_sha256_base64(secret, &format!("{now_ms}\n{secret}")).as_bytes(),
                    ));
                    let separator = if path.contains('?') { '&' } else { '?' };
                    path += &format!("{separator}timestamp={now_ms}&sign={signature}");
                }
                json!({ "msgtype": "text", "text": { "content": message::chat_text(notifications) } })
            }
            // Feishu uses the time and the secret as the key, and signs an empty message.
            ReceiverKind::Feishu => {
                let mut body = json!({ "msg_type": "text", "content": { "text": message::chat_text(notifications) } });
                if let Some(secret) = secret {
                    body["timestamp"] = (now_ms / 1_000).to_string().into();
                    body["sign"] =
                        hmac_sha256_base64(&format!("{}\n{secret}", now_ms / 1_000), "").into();
                }
                body
            }
        };

        (path, body)
    }

    /// Makes one attempt to deliver a message.
    pub(in crate::rules) async fn send(
        &self,
        notifications: &[&Notification],
    ) -> Result<(), SendError> {
        let (path, body) = self.build_request(notifications, now_ms());
        let request = self
            .endpoint
            .request(Method::POST)
            .uri(path)
            .header(header::CONTENT_TYPE, "application/json");

        match self
            .client
            .send(
                &self.endpoint.origin,
                request,
                body.to_string().into(),
                REQUEST_LIMITS,
            )
            .await
        {
            Ok(response) => self.interpret_response(response.status(), response.body()),
            Err(diwan_core_http::client::Error::TooLarge(_)) => {
                Err(SendError::Rejected("the response exceeds 1 MiB".to_owned()))
            }
            Err(error) => Err(SendError::Unavailable(self.redact(&error.to_string()))),
        }
    }

    /// Interprets a response. The chat services report most errors in the body, with status 200.
    pub(in crate::rules) fn interpret_response(
        &self,
        status: StatusCode,
        body: &[u8],
    ) -> Result<(), SendError> {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();

        // The codes are those for a busy server and for too many messages.
        let (code, text, transient_codes): (_, _, &[i64]) = match self.settings.kind {
            ReceiverKind::DingTalk => (&body["errcode"], &body["errmsg"], &[-1, 130_101, 410_100]),
            ReceiverKind::WeCom => (&body["errcode"], &body["errmsg"], &[-1, 45_009, 45_033]),
            ReceiverKind::Feishu => (
                body.get("code").unwrap_or(&body["StatusCode"]),
                &body["msg"],
                &[11_232, 11_233],
            ),
            ReceiverKind::Alertmanager | ReceiverKind::Webhook => (&Value::Null, &Value::Null, &[]),
        };

        let reason = match code.as_i64() {
            Some(code) if code != 0 => format!(
                "error {code}: {}",
                self.redact(text.as_str().unwrap_or_default())
            ),
            _ if !status.is_success() => format!("HTTP status {status}"),
            None if self.is_chat() => "the response has no result code: check the URL".to_owned(),
            _ => return Ok(()),
        };

        let is_busy = status.is_server_error() || matches!(status.as_u16(), 408 | 429);
        if is_busy
            || code
                .as_i64()
                .is_some_and(|code| transient_codes.contains(&code))
        {
            return Err(SendError::Unavailable(reason));
        }
        Err(SendError::Rejected(reason))
    }

    /// Removes credentials from a message of the peer, which can quote the request.
    fn redact(&self, text: &str) -> String {
        let ReceiverSettings {
            url,
            secret,
            headers,
            ..
        } = &self.settings;

        let sources = [Some(url), secret.as_ref(), headers.as_ref()]
            .into_iter()
            .flatten();
        let parts =
            sources.flat_map(|it| it.split(|it: char| it.is_whitespace() || "/?&=:".contains(it)));

        // Short parts, such as `https`, are not treated as credentials.
        let text = parts
            .filter(|it| it.len() >= 6)
            .fold(text.to_owned(), |text, part| text.replace(part, "***"));

        text.chars()
            .filter(|it| !it.is_control())
            .take(200)
            .collect()
    }
}
