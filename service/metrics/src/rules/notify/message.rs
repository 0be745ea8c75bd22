//! The content of the messages for each kind of receiver.

use std::collections::{BTreeMap, BTreeSet};

use diwan_core_cold::ColdSort as _;
use diwan_wire_admin::alerts::ReceiverKind;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use crate::rules::notification_log::group_of;
use crate::rules::report::format_timestamp;
use crate::rules::state::{Notification, StringPairs, fingerprint};

/// Maximum number of alerts in one request to Alertmanager.
const ALERTS_PER_REQUEST: usize = 500;
/// The time after which Alertmanager resolves an alert that it has not received again. It outlasts
/// a restart of the cluster.
const VALIDITY_MS: i64 = 15 * 60_000;
/// Maximum number of alerts of one state that an email lists.
const ALERTS_PER_EMAIL: usize = 100;
const NAMES_PER_SUBJECT: usize = 5;

/// Divides notifications into messages. A webhook or an email gets each group whole, because the
/// status of a message is that of the group.
pub(in crate::rules) fn split_into_messages<'a>(
    kind: ReceiverKind,
    group_by: &[String],
    notifications: &'a [Notification],
) -> Vec<Vec<&'a Notification>> {
    let mut groups = BTreeMap::<_, Vec<&Notification>>::new();
    for notification in notifications {
        let key = if matches!(kind, ReceiverKind::Webhook | ReceiverKind::Email) {
            group_of(&notification.alert, group_by)
        } else {
            "".into()
        };
        groups.entry(key).or_default().push(notification);
    }

    let chunk_size = if kind == ReceiverKind::Alertmanager {
        ALERTS_PER_REQUEST
    } else {
        usize::MAX
    };
    groups
        .values()
        .flat_map(|group| group.chunks(chunk_size))
        .map(<[_]>::to_vec)
        .collect()
}

pub(super) fn status_name(notification: &Notification) -> &'static str {
    if notification.resolved_ms.is_some() {
        "resolved"
    } else {
        "firing"
    }
}

/// Returns the body for Alertmanager's `POST /api/v2/alerts`.
///
/// Source: prometheus/prometheus:notifier/alert.go
pub(super) fn alertmanager_body(notifications: &[&Notification], now_ms: i64) -> Value {
    let alert = |Notification {
                     alert,
                     resolved_ms,
                     chart_url,
                     ..
                 }: &&Notification| {
        json!({
            "generatorURL": chart_url,
            "labels": alert.labels,
            "annotations": alert.annotations,
            "startsAt": format_timestamp(alert.fired_ms),
            "endsAt": format_timestamp(resolved_ms.unwrap_or(now_ms + VALIDITY_MS).max(alert.fired_ms.unwrap_or(0)).into()),
        })
    };
    notifications.iter().map(alert).collect()
}

fn common_pairs<'a>(mut label_sets: impl Iterator<Item = &'a StringPairs>) -> StringPairs {
    let mut common = label_sets.next().cloned().unwrap_or_default();
    label_sets.for_each(|pairs| common.retain(|name, value| pairs.get(name) == Some(value)));
    common
}

/// Returns the body that Alertmanager sends to a webhook, for the alerts of one group.
pub(super) fn webhook_body(
    receiver: &str,
    console_url: &str,
    group_by: &[String],
    notifications: &[&Notification],
) -> Value {
    let is_group_label =
        |name: &String| group_by.contains(name) || group_by.is_empty() && name == "alertname";
    let labels = notifications.iter().take(1).flat_map(|it| &it.alert.labels);
    let group_labels = BTreeMap::from_iter(labels.filter(|(name, _)| is_group_label(name)));
    let group_key = Vec::from_iter(
        group_labels
            .iter()
            .map(|(name, value)| format!("{name}={value:?}")),
    )
    .join(", ");

    let alert = |notification: &&Notification| {
        let mut alert = json!({
            "status": status_name(notification),
            "labels": notification.alert.labels,
            "annotations": notification.alert.annotations,
            "startsAt": format_timestamp(notification.alert.fired_ms),
            "endsAt": format_timestamp(notification.resolved_ms),
            "generatorURL": notification.chart_url,
            "fingerprint": format!("{:016x}", fingerprint(&notification.alert.labels)),
        });
        let additions = [
            ("timelineURL", &notification.timeline_url),
            ("lastRelease", &notification.last_release),
        ];
        for (key, value) in additions.into_iter().filter(|(_, value)| !value.is_empty()) {
            alert[key] = json!(value);
        }
        alert
    };

    json!({
        "receiver": receiver,
        "status": notifications.iter().map(|notification| status_name(notification)).min(),
        "alerts": Vec::from_iter(notifications.iter().map(alert)),
        "groupLabels": group_labels,
        "commonLabels": common_pairs(notifications.iter().map(|notification| &notification.alert.labels)),
        "commonAnnotations": common_pairs(notifications.iter().map(|notification| &notification.alert.annotations)),
        "externalURL": console_url,
        "version": "4",
        "groupKey": format!("{{}}:{{{group_key}}}"),
        "truncatedAlerts": 0,
    })
}

/// Returns `text` for an email. Its further lines are indented, so that none looks like a heading.
fn indent_lines(text: &str) -> String {
    let lines = text.lines().map(|line| {
        line.replace(
            |character: char| character.is_control() && character != '\t',
            " ",
        )
    });
    Vec::from_iter(lines).join("\n  ") + "\n"
}

/// Converts users' text to complete lines of a message.
pub(super) type TextFormat = fn(&str) -> String;

/// Formats a time with its offset, because an abbreviation such as CST names several zones.
pub(super) fn format_minute(time_ms: i64, zone: Option<&TimeZone>) -> String {
    let time = jiff::Timestamp::from_millisecond(time_ms).unwrap_or_default();
    let local = time.to_zoned_datetime(zone.cloned().unwrap_or(TimeZone::UTC));
    let format = if local.offset().is_zero() {
        "%F %H:%M UTC"
    } else {
        "%F %H:%M UTC%:z"
    };
    local.strftime(format).to_string()
}

/// Returns a line with an alert's summary, labels and start, and a second one with its description.
pub(super) fn describe_alert(
    Notification {
        alert,
        resolved_ms,
        time_zone,
        ..
    }: &Notification,
    format_text: TextFormat,
) -> String {
    let annotations = ["summary", "description", "message"].into_iter();
    let mut texts = annotations
        .filter_map(|key| alert.annotations.get(key))
        .map(|text| text.trim());
    let labels = alert.labels.iter().filter(|(name, _)| *name != "alertname");
    let labels = Vec::from_iter(labels.map(|(name, value)| format!("{name}={value}"))).join(", ");

    let summary = texts.next();
    let mut first_line = format_text(&match summary {
        Some(summary) if labels.is_empty() => format!("- {summary}"),
        Some(summary) => format!("- {summary} ({labels})"),
        None => format!("- {labels}"),
    });
    if let Some(fired_ms) = alert.fired_ms.filter(|_| resolved_ms.is_none()) {
        first_line.insert_str(
            first_line.len() - 1,
            &format!(" since {}", format_minute(fired_ms, time_zone.as_ref())),
        );
    }

    match texts.find(|text| !text.is_empty() && Some(*text) != summary) {
        Some(description) => first_line + &format_text(&format!("  {description}")),
        None => first_line,
    }
}

/// Returns the links of the first alert, and those of the first alerts of further services.
pub(super) fn links_of_services(alerts: &[&Notification], format_text: TextFormat) -> Vec<String> {
    const SERVICES_MAX: usize = 3;
    let mut timelines = BTreeSet::new();
    let first_alerts = alerts
        .iter()
        .filter(|it| timelines.insert(&it.timeline_url));

    let mut lines = Vec::new();
    for line in first_alerts
        .take(SERVICES_MAX)
        .flat_map(|it| link_lines(it, format_text))
    {
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines
}

/// Returns the lines with an alert's last release, runbook, timeline and chart, if it has them.
fn link_lines(notification: &Notification, format_text: TextFormat) -> Vec<String> {
    let runbook = notification
        .alert
        .annotations
        .get("runbook_url")
        .map(|url| format_text(&format!("Runbook: {}", url.trim())));
    let release = Some(&notification.last_release)
        .filter(|it| !it.is_empty())
        .map(|it| format_text(&format!("Last release: {it}")));

    // These URLs are percent-encoded, and would be useless if they were shortened.
    let urls = [
        ("Timeline", &notification.timeline_url),
        ("Chart", &notification.chart_url),
    ];
    let urls = urls.into_iter().filter(|(_, url)| !url.is_empty());
    release
        .into_iter()
        .chain(runbook)
        .chain(urls.map(|(name, url)| format!("{name}: {url}\n")))
        .collect()
}

pub(super) fn group_heading(status: &str, count: usize, name: &str) -> String {
    let name = name.replace(char::is_control, " ");
    format!("[{}:{count}] {name}", status.to_uppercase())
}

/// Returns the subject and the text of an email about the alerts of one group.
pub(in crate::rules) fn email_content(notifications: &[&Notification]) -> (String, String) {
    let mut subject = None;
    let mut links = None;
    let mut text = String::new();
    for status in ["firing", "resolved"] {
        let has_status = |notification: &&Notification| status_name(notification) == status;
        let mut alerts = Vec::from_iter(notifications.iter().copied().filter(has_status));
        if alerts.is_empty() {
            continue;
        }
        alerts.cold_sort_by_key(|alert| alert.novelty);
        links.get_or_insert_with(|| links_of_services(&alerts, indent_lines));

        let names = BTreeSet::from_iter(alerts.iter().map(|it| it.alert.name()));
        let listed_names = Vec::from_iter(names.iter().copied().take(NAMES_PER_SUBJECT));
        let heading = group_heading(status, alerts.len(), &listed_names.join(", "));
        text += &indent_lines(&heading);
        subject.get_or_insert(heading);

        for notification in alerts.iter().take(ALERTS_PER_EMAIL) {
            if names.len() > 1 {
                text += &indent_lines(&format!("{}:", notification.alert.name()));
            }
            text += &describe_alert(notification, indent_lines);
        }
        if let Some(unlisted @ 1..) = alerts.len().checked_sub(ALERTS_PER_EMAIL) {
            text += &format!("{unlisted} more: run `diwan metrics alerts`\n");
        }
        text.push('\n');
    }

    text.extend(links.unwrap_or_default());
    (subject.unwrap_or_default(), text)
}
