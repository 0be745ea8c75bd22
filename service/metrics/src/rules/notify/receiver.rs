//! One request to a receiver: its signature, and the meaning of the response.
//!
//! The URL, the secret and the headers are credentials. No error of this module contains them.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{Method, StatusCode, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use diwan_core_http::client::{Client, Limits};
use diwan_service_role::{DeliveryError, Email, MailService};
use diwan_storage_spool::{Endpoint, EndpointError};
use diwan_wire_admin::alerts::{Paging, ReceiverKind, ReceiverSettings};
use ring::hmac;
use serde_json::{Value, json};

use super::chat::chat_text;
use super::mention::{MENTIONS_MAX, Mentions, is_person};
use super::{NotificationContext, message};
use crate::rules::selector::{AlertSelector, InvalidSelector, SentLabels};
use crate::rules::state::{Notification, StringPairs};
use crate::service::now_ms;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A webhook may place a call or open a ticket before it responds, and does so again for each retry.
/// The timeout is below that of `diwan metrics receivers test`.
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(45);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Maximum size of the settings of one receiver.
const SETTINGS_BYTES_MAX: usize = 16 << 10;
const REPEAT_MS_MIN: u64 = 60_000;
const HOLD_MS_MAX: u64 = 24 * 3_600_000;
const ADDRESSES_MAX: usize = 20;
const ALERTMANAGER_PATH: &str = "/api/v2/alerts";

/// The reason why the settings of a receiver are invalid.
#[derive(Debug, thiserror::Error)]
pub(in crate::rules) enum SettingsError {
    #[error("the settings of a receiver exceed 16 KiB")]
    TooLarge,
    #[error("the URL is invalid: expected http://HOST/PATH or https://HOST/PATH")]
    Url,
    #[error("the URL cannot contain a user: use the header Authorization")]
    UserInUrl,
    #[error(transparent)]
    Headers(#[from] EndpointError),
    #[error("only DingTalk and Feishu use a secret")]
    UnusedSecret,
    #[error("the interval of reminders must be 0 or at least one minute")]
    RepeatInterval,
    #[error(transparent)]
    Selector(#[from] InvalidSelector),
    #[error(
        "the kind email needs 1 to 20 addresses and no URL, and the other kinds need no address"
    )]
    Addresses,
    #[error("{0:?} is not an email address")]
    Address(String),
    #[error("email needs job.smtp_server and the scheduler on every node")]
    NoMailServer,
    #[error("Alertmanager groups alerts and mentions people itself")]
    PagingOfAlertmanager,
    #[error("{0:?} is not the name of a label")]
    LabelName(String),
    #[error("the wait and the interval of a group can be at most 24 hours")]
    Hold,
    #[error("only a chat can mention people, and at most 20")]
    Mentions,
    #[error("{0:?} is neither a user ID, a phone number nor all")]
    Person(String),
    #[error("Feishu mentions people by their open IDs, not by phone numbers")]
    FeishuPhoneNumber,
}

fn validate_paging(
    paging: &Paging,
    kind: ReceiverKind,
    is_chat: bool,
) -> Result<(), SettingsError> {
    let is_label_name = |name: &&String| {
        name.starts_with(|it: char| it.is_alphabetic() || it == '_')
            && name
                .chars()
                .all(|it| it.is_alphanumeric() || "_.".contains(it))
    };
    let has_mentions = !paging.mention.is_empty() || paging.mention_label.is_some();
    let mut labels = paging.group_by.iter().chain(&paging.mention_label);

    if kind == ReceiverKind::Alertmanager && *paging != Paging::default() {
        Err(SettingsError::PagingOfAlertmanager)
    } else if let Some(name) = labels.find(|name| !is_label_name(name)) {
        Err(SettingsError::LabelName(format!("{name:.100}")))
    } else if paging.group_wait_ms.max(paging.group_interval_ms) > Some(HOLD_MS_MAX) {
        Err(SettingsError::Hold)
    } else if has_mentions && !is_chat || paging.mention.len() > MENTIONS_MAX {
        Err(SettingsError::Mentions)
    } else if let Some(person) = paging.mention.iter().find(|it| !is_person(it)) {
        Err(SettingsError::Person(format!("{person:.100}")))
    } else if kind == ReceiverKind::Feishu
        && paging
            .mention
            .iter()
            .any(|it| super::mention::is_phone_number(it))
    {
        Err(SettingsError::FeishuPhoneNumber)
    } else {
        Ok(())
    }
}

enum Destination {
    Http(Endpoint),
    Email(Arc<dyn MailService>),
}

pub(in crate::rules) struct Receiver {
    pub(super) name: String,
    pub(super) settings: ReceiverSettings,
    destination: Destination,
    selector: AlertSelector,
    console_url: String,
    client: Client,
}

fn http_destination(settings: &ReceiverSettings) -> Result<Destination, SettingsError> {
    let url = &settings.url;
    let (_, after_scheme) = url.split_once("://").ok_or(SettingsError::Url)?;
    // The parser's own message would quote the URL.
    Endpoint::parse(url, "").map_err(|_| SettingsError::Url)?;
    if after_scheme
        .split(['/', '?'])
        .next()
        .is_some_and(|authority| authority.contains('@'))
    {
        return Err(SettingsError::UserInUrl);
    }
    if !settings.to.is_empty() {
        return Err(SettingsError::Addresses);
    }

    let mut endpoint = Endpoint::parse(url, settings.headers.as_deref().unwrap_or_default())?;
    if settings.kind == ReceiverKind::Alertmanager && !endpoint.path.contains(ALERTMANAGER_PATH) {
        endpoint = endpoint.with_route(ALERTMANAGER_PATH);
    } else if !endpoint.path.starts_with('/') {
        endpoint.path.insert(0, '/');
    }
    Ok(Destination::Http(endpoint))
}

fn email_destination(
    settings: &ReceiverSettings,
    mailer: Option<Arc<dyn MailService>>,
) -> Result<Destination, SettingsError> {
    if !(1..=ADDRESSES_MAX).contains(&settings.to.len()) || !settings.url.is_empty() {
        return Err(SettingsError::Addresses);
    }

    let mailer = mailer.ok_or(SettingsError::NoMailServer)?;
    if let Some(invalid) = settings
        .to
        .iter()
        .find(|address| !mailer.is_address(address))
    {
        return Err(SettingsError::Address(format!("{invalid:.100}")));
    }
    Ok(Destination::Email(mailer))
}

/// Sends one email. Its error names the address.
async fn send_email(
    mailer: &dyn MailService,
    to: &str,
    notifications: &[&Notification],
) -> Result<(), DeliveryError> {
    let (subject, text) = message::email_content(notifications);
    let email = Email {
        to,
        subject: &subject,
        text: &text,
    };

    let mut result = mailer.send(email).await;
    if let Err(
        DeliveryError::Unavailable(reason)
        | DeliveryError::Rejected(reason)
        | DeliveryError::NoResponse(reason),
    ) = &mut result
    {
        *reason = format!("{to}: {reason}");
    }
    result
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
        context: NotificationContext,
    ) -> Result<Self, SettingsError> {
        let uses_secret = matches!(settings.kind, ReceiverKind::DingTalk | ReceiverKind::Feishu);
        if serde_json::to_vec(&settings).map_or(0, |json| json.len()) > SETTINGS_BYTES_MAX {
            return Err(SettingsError::TooLarge);
        } else if settings.secret.is_some() && !uses_secret {
            return Err(SettingsError::UnusedSecret);
        } else if (1..REPEAT_MS_MIN).contains(&settings.repeat_ms.unwrap_or(0)) {
            return Err(SettingsError::RepeatInterval);
        }

        let destination = match settings.kind {
            ReceiverKind::Email => email_destination(&settings, context.mailer)?,
            _ => http_destination(&settings)?,
        };
        let mut receiver = Self {
            name: name.to_owned(),
            selector: AlertSelector::parse(settings.selector.as_deref().unwrap_or_default())?,
            settings,
            destination,
            console_url: context.console_url,
            client: Client::default(),
        };

        validate_paging(
            &receiver.settings.paging,
            receiver.settings.kind,
            receiver.is_chat(),
        )?;
        if receiver.is_chat() {
            receiver.client = Client::default().with_proxy(context.chat_proxy);
        }
        Ok(receiver)
    }

    pub(super) fn is_chat(&self) -> bool {
        matches!(
            self.settings.kind,
            ReceiverKind::DingTalk | ReceiverKind::Feishu | ReceiverKind::WeCom
        )
    }

    pub(super) fn selects(&self, labels: SentLabels<'_>) -> bool {
        self.selector.matches(labels)
    }

    pub(in crate::rules) fn accepts(
        &self,
        notification: &Notification,
        external_labels: &StringPairs,
    ) -> bool {
        let is_skipped = notification.resolved_ms.is_some() && self.settings.skip_resolved;
        !is_skipped && self.selects([&notification.alert.labels, external_labels])
    }

    /// Returns the path and the body of a request. A signature is valid for one hour after `now_ms`.
    pub(in crate::rules) fn build_request(
        &self,
        notifications: &[&Notification],
        now_ms: i64,
    ) -> (String, Value) {
        let mut path = match &self.destination {
            Destination::Http(endpoint) => endpoint.path.clone(),
            Destination::Email(..) => String::new(),
        };
        let secret = self.settings.secret.as_deref();
        let ReceiverSettings { kind, paging, .. } = &self.settings;
        let mentions = Mentions::select(paging, notifications);

        let body = match kind {
            ReceiverKind::Alertmanager => message::alertmanager_body(notifications, now_ms),
            ReceiverKind::Webhook | ReceiverKind::Email => message::webhook_body(
                &self.name,
                &self.console_url,
                &paging.group_by,
                notifications,
            ),
            // DingTalk signs the time and the secret, and expects the signature in the query.
            ReceiverKind::DingTalk | ReceiverKind::WeCom => {
                if let Some(secret) = secret {
                    let signature = String::from_iter(form_urlencoded::byte_serialize(
                        hmac_sha256_base64(secret, &format!("{now_ms}\n{secret}")).as_bytes(),
                    ));
                    let separator = if path.contains('?') { '&' } else { '?' };
                    path += &format!("{separator}timestamp={now_ms}&sign={signature}");
                }

                let mut body = json!({ "msgtype": "text", "text": { "content": chat_text(*kind, notifications) } });
                match kind {
                    _ if mentions.is_empty() => {}
                    ReceiverKind::DingTalk => body["at"] = mentions.for_dingtalk(),
                    _ => mentions.add_for_wecom(&mut body["text"]),
                }
                body
            }
            // Feishu uses the time and the secret as the key, and signs an empty message.
            ReceiverKind::Feishu => {
                let text = chat_text(*kind, notifications) + &mentions.for_feishu();
                let mut body = json!({ "msg_type": "text", "content": { "text": text } });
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

    /// Makes one attempt to deliver the notifications. Only an email receiver uses `address`.
    pub(in crate::rules) async fn send(
        &self,
        address: &str,
        notifications: &[Notification],
    ) -> Result<(), DeliveryError> {
        for message in message::split_into_messages(
            self.settings.kind,
            &self.settings.paging.group_by,
            notifications,
        ) {
            match &self.destination {
                Destination::Http(endpoint) => self.post_message(endpoint, &message).await?,
                Destination::Email(mailer) => send_email(&**mailer, address, &message).await?,
            }
        }
        Ok(())
    }

    async fn post_message(
        &self,
        endpoint: &Endpoint,
        notifications: &[&Notification],
    ) -> Result<(), DeliveryError> {
        let (path, body) = self.build_request(notifications, now_ms());
        let request = endpoint
            .request(Method::POST)
            .uri(path)
            .header(header::CONTENT_TYPE, "application/json");

        let timeout = match self.settings.kind {
            ReceiverKind::Webhook => WEBHOOK_TIMEOUT,
            _ => REQUEST_TIMEOUT,
        };
        let limits = Limits::new(timeout, RESPONSE_BYTES_MAX).with_connect_timeout(CONNECT_TIMEOUT);

        let body = body.to_string().into();
        let error = match self
            .client
            .send(&endpoint.origin, request, body, limits)
            .await
        {
            Ok(response) => return self.interpret_response(response.status(), response.body()),
            Err(error) => error,
        };

        let reason = self.redact(&error.to_string());
        if error.was_not_sent() {
            return Err(DeliveryError::Unavailable(reason));
        }
        Err(DeliveryError::NoResponse(reason))
    }

    /// Interprets a response. The chat services report most errors in the body, with status 200.
    pub(in crate::rules) fn interpret_response(
        &self,
        status: StatusCode,
        body: &[u8],
    ) -> Result<(), DeliveryError> {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();

        // The codes are those for a busy server and for too many messages.
        let (code, text, transient_codes): (_, _, &[i64]) = match self.settings.kind {
            ReceiverKind::DingTalk => (
                &body["errcode"],
                &body["errmsg"],
                &[-1, 130_101, 410_100, 660_026],
            ),
            ReceiverKind::WeCom => (&body["errcode"], &body["errmsg"], &[-1, 45_009, 45_033]),
            ReceiverKind::Feishu => (
                body.get("code").unwrap_or(&body["StatusCode"]),
                &body["msg"],
                &[9_499, 11_232, 11_233],
            ),
            _ => (&Value::Null, &Value::Null, &[]),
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
            return Err(DeliveryError::Unavailable(reason));
        }
        Err(DeliveryError::Rejected(reason))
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
