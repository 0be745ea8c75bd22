//! The admin API for rule files, alerts and receivers.

use std::time::Duration;

use axum::{Json, Router};
use diwan_service_role::Alarm;
use diwan_wire_admin::alerts::{
    PartialQuery, ReceiverList, ReceiverSettings, RuleFile, RuleList, RulesReport, TestResult,
    VersionedRuleFile,
};
use diwan_wire_admin::routes::{alerts as routes, metrics as store_routes};
use diwan_wire_admin::server::{ApiRequest, ApiRouter, Reply};
use diwan_wire_admin::{ApiError, ErrorCode, Revision, VersionQuery, content_version};
use serde_json::{Map, Value, json};

use super::catalog::{BUILTIN, BUILTIN_TEXT, is_builtin};
use super::notification_log::addresses_of;
use super::notify::receiver::Receiver;
use super::notify::standalone_alert;
use super::state::{Command, Notification, Rejection, RulesLedger, StoredFile, StoredReceiver};
use super::{RuleError, check_rule_file, lists, prometheus_file, silences};
use crate::Metrics;

const NAME_BYTES_MAX: usize = 128;
/// Maximum number of attempts of a change while other requests change the settings too.
const ATTEMPTS_MAX: usize = 20;
/// Maximum wait for the leader's confirmation that this node's copy of the log is current.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(2);

impl From<RuleError> for ApiError {
    fn from(error: RuleError) -> Self {
        let code = match error {
            RuleError::Rejected(Rejection::NotFound(_)) => ErrorCode::NotFound,
            RuleError::Rejected(_) => ErrorCode::Conflict,
            _ => ErrorCode::Unavailable,
        };
        Self::new(code, error)
    }
}

impl Metrics {
    /// Returns the routes for rules, alerts and receivers below `/metrics/v1/`.
    pub(crate) fn rule_routes(&self) -> Router {
        ApiRouter::new(self.clone())
            .bind(routes::LIST_RULES, list_rules)
            .bind(routes::GET_FILE, get_file)
            .bind(routes::PUT_FILE, put_file)
            .bind(routes::DELETE_FILE, delete_file)
            .bind(routes::DISABLE_ALERT, disable_alert)
            .bind(routes::ENABLE_ALERT, enable_alert)
            .bind(routes::LIST_ALERTS, lists::list_alerts)
            .bind(routes::LIST_RULE_SUMMARIES, lists::list_rule_summaries)
            .bind(routes::LIST_SILENCES, silences::list_silences)
            .bind(routes::CREATE_SILENCE, silences::create_silence)
            .bind(routes::DELETE_SILENCE, silences::delete_silence)
            .bind(routes::LIST_RECEIVERS, list_receivers)
            .bind(routes::PUT_RECEIVER, put_receiver)
            .bind(routes::DELETE_RECEIVER, delete_receiver)
            .bind(routes::TEST_RECEIVER, test_receiver)
            .bind(store_routes::GET_PROMETHEUS_FILE, prometheus_file::get_file)
            .bind(store_routes::PUT_PROMETHEUS_FILE, prometheus_file::put_file)
            .bind(
                store_routes::DELETE_PROMETHEUS_FILE,
                prometheus_file::delete_file,
            )
            .into_router()
    }
}

fn validated_name(name: &str) -> Result<String, ApiError> {
    if name.len() > NAME_BYTES_MAX
        || !name
            .chars()
            .all(|character| character.is_alphanumeric() || "._-".contains(character))
    {
        return Err(ApiError::invalid(
            "a name has at most 128 bytes, and consists of letters, digits, `.`, `_` and `-`",
        ));
    }
    Ok(name.to_owned())
}

/// Returns `name` if a rule file may be stored under it.
///
/// # Errors
/// The name is invalid, or is that of the built-in rules.
pub fn editable_file_name(name: &str) -> Result<String, ApiError> {
    match validated_name(name)? {
        name if name == BUILTIN => Err(ApiError::invalid(
            "the built-in rules cannot be changed: disable an alert, or define one with the same name in another file",
        )),
        name => Ok(name),
    }
}

pub(super) async fn submit_change(metrics: &Metrics, command: Command) -> Reply<Revision> {
    Ok(Json(Revision {
        revision: metrics.rules.submit(command).await?,
    }))
}

/// Submits the command that `prepare` derives from the ledger, unless the ledger has changed in
/// between. In that case, it calls `prepare` again.
async fn submit_derived_change(
    metrics: &Metrics,
    prepare: &(dyn Fn(&RulesLedger) -> Result<Command, ApiError> + Sync),
) -> Reply<Revision> {
    let host = &metrics.rules.member()?.host;
    for _ in 0..ATTEMPTS_MAX {
        host.read_barrier(READ_TIMEOUT).await;
        let ledger = host.state().lock().clone();
        let command = Command::AtRevision(ledger.revision, Box::new(prepare(&ledger)?));

        match metrics.rules.submit(command).await {
            Err(RuleError::Rejected(Rejection::Changed)) => {}
            Err(RuleError::Rejected(Rejection::NeedsUpgrade)) => {
                return Err(ApiError::not_upgraded());
            }
            result => return Ok(Json(Revision { revision: result? })),
        }
    }
    Err(RuleError::Rejected(Rejection::Changed).into())
}

/// Looks up an item in this node's copy of the log. Without a leader, the copy can be outdated.
pub(super) async fn find_in_ledger<T>(
    metrics: &Metrics,
    description: String,
    find: impl FnOnce(&RulesLedger) -> Option<T>,
) -> Result<T, RuleError> {
    let host = &metrics.rules.member()?.host;
    host.read_barrier(READ_TIMEOUT).await;
    Ok(find(&host.state().lock()).ok_or(Rejection::NotFound(description))?)
}

async fn list_rules(metrics: Metrics, _: ApiRequest) -> Reply<RuleList> {
    let RulesReport {
        leader,
        groups,
        disabled,
        warnings,
        ..
    } = metrics.rules_report().await?;
    Ok(Json(RuleList {
        leader,
        groups,
        disabled,
        warnings,
    }))
}

async fn list_receivers(metrics: Metrics, _: ApiRequest) -> Reply<ReceiverList> {
    let RulesReport {
        receivers,
        warnings,
        ..
    } = metrics.rules_report().await?;
    Ok(Json(ReceiverList {
        receivers,
        warnings,
    }))
}

async fn get_file(metrics: Metrics, call: ApiRequest) -> Reply<VersionedRuleFile> {
    let text = match &*validated_name(call.path_parameter("name"))? {
        BUILTIN => BUILTIN_TEXT.to_owned(),
        name => {
            find_in_ledger(&metrics, format!("the rule file {name}"), |ledger| {
                Some(ledger.files.get(name)?.text.to_string())
            })
            .await?
        }
    };
    let version = content_version(&text);
    Ok(Json(VersionedRuleFile { text, version }))
}

async fn put_file(metrics: Metrics, call: ApiRequest) -> Reply<Revision> {
    let name = editable_file_name(call.path_parameter("name"))?;
    let RuleFile { text } = call.json()?;
    let validation = tokio::task::spawn_blocking(|| {
        check_rule_file(&text).map(|rules| StoredFile {
            text: text.into(),
            rules,
        })
    });
    let file = validation
        .await
        .map_err(ApiError::internal)?
        .map_err(|reason| ApiError::invalid(format!("rule file {name}: {reason}")))?;

    replace_file(&metrics, &call, name, Some(file)).await
}

async fn delete_file(metrics: Metrics, call: ApiRequest) -> Reply<Revision> {
    replace_file(
        &metrics,
        &call,
        editable_file_name(call.path_parameter("name"))?,
        None,
    )
    .await
}

/// Stores or deletes a rule file, if it has the version that the request expects.
async fn replace_file(
    metrics: &Metrics,
    call: &ApiRequest,
    name: String,
    file: Option<StoredFile>,
) -> Reply<Revision> {
    let command = Command::File {
        name: name.clone(),
        file,
    };
    let expected = call.query::<VersionQuery>()?;
    if expected.expected_version.is_none() {
        return submit_change(metrics, command).await;
    }

    let prepare = |ledger: &RulesLedger| {
        let current = ledger
            .files
            .get(&name)
            .map(|file| content_version(&file.text));
        expected.check("rule file", &name, current)?;
        Ok(command.clone())
    };
    submit_derived_change(metrics, &prepare).await
}

async fn set_disabled(metrics: &Metrics, call: &ApiRequest, is_disabled: bool) -> Reply<Revision> {
    let alert = validated_name(call.path_parameter("name"))?;
    if !is_builtin(&alert) {
        return Err(ApiError::not_found(format!(
            "there is no built-in alert {alert}"
        )));
    }
    submit_change(metrics, Command::Disable { alert, is_disabled }).await
}

async fn disable_alert(metrics: Metrics, call: ApiRequest) -> Reply<Revision> {
    set_disabled(&metrics, &call, true).await
}

async fn enable_alert(metrics: Metrics, call: ApiRequest) -> Reply<Revision> {
    set_disabled(&metrics, &call, false).await
}

/// Parses the settings of a receiver. Fields that `body` omits are taken from `stored`.
fn parse_receiver(
    body: &[u8],
    stored: Option<&ReceiverSettings>,
) -> Result<ReceiverSettings, ApiError> {
    // The parser's message could quote a credential.
    let invalid_body = |error: serde_json::Error| {
        ApiError::invalid(format!(
            "the body does not describe a receiver: see line {}, column {}",
            error.line(),
            error.column()
        ))
    };
    let Some(stored) = stored else {
        return serde_json::from_slice(body).map_err(invalid_body);
    };

    let mut settings = json!(stored);
    for (field, value) in
        serde_json::from_slice::<Map<String, Value>>(body).map_err(invalid_body)?
    {
        settings[field] = value;
    }
    serde_json::from_slice(settings.to_string().as_bytes())
        .map_err(|_| ApiError::invalid("a field of the receiver has the wrong type"))
}

async fn put_receiver(metrics: Metrics, call: ApiRequest) -> Reply<Revision> {
    let name = validated_name(call.path_parameter("name"))?;
    let expected = call.query::<VersionQuery>()?;
    let PartialQuery { partial } = call.query()?;

    let build_command = |stored: Option<&ReceiverSettings>| -> Result<Command, ApiError> {
        let settings = parse_receiver(&call.body, stored)?;

        // The receiver is built only to validate the settings, which needs the member's mailer.
        metrics.rules.member()?;
        Receiver::new(&name, settings.clone(), metrics.notification_context())
            .map_err(ApiError::invalid)?;
        Ok(Command::Receiver {
            name: name.clone(),
            settings: Some(settings),
        })
    };
    if expected.expected_version.is_none() && !partial {
        return submit_change(&metrics, build_command(None)?).await;
    }

    let prepare = |ledger: &RulesLedger| {
        let stored = ledger.receivers.get(&name);
        expected.check("receiver", &name, stored.map(StoredReceiver::version))?;
        build_command(stored.filter(|_| partial).map(|stored| &stored.settings))
    };
    submit_derived_change(&metrics, &prepare).await
}

async fn delete_receiver(metrics: Metrics, call: ApiRequest) -> Reply<Revision> {
    submit_change(
        &metrics,
        Command::Receiver {
            name: validated_name(call.path_parameter("name"))?,
            settings: None,
        },
    )
    .await
}

/// Sends one message from this node, without the queue and without retries.
async fn test_receiver(metrics: Metrics, call: ApiRequest) -> Reply<TestResult> {
    let name = validated_name(call.path_parameter("name"))?;
    let settings = find_in_ledger(&metrics, format!("the receiver {name}"), |it| {
        Some(it.receivers.get(&name)?.settings.clone())
    })
    .await?;
    let receiver = Receiver::new(&name, settings.clone(), metrics.notification_context())
        .map_err(ApiError::invalid)?;

    let alarm = Alarm::new(
        &[
            ("alertname", "DiwanTest"),
            ("instance", &metrics.peers.own_name),
        ],
        "This is a test notification",
    );

    let notifications = [Notification {
        time_zone: metrics.notification_context().cluster_zone(),
        ..Notification::new(standalone_alert(alarm), None)
    }];
    let mut last_error = None;
    for address in addresses_of(&settings) {
        if let Err(error) = receiver.send(address, &notifications).await {
            last_error = Some(error.to_string());
        }
    }
    Ok(Json(TestResult { error: last_error }))
}
