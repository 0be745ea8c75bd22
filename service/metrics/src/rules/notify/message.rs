//! The content of the messages for each kind of receiver.

use std::collections::BTreeMap;

use diwan_wire_admin::alerts::ReceiverKind;
use serde_json::{Value, json};

use crate::rules::report::format_timestamp;
use crate::rules::state::{Notification, StringPairs, fingerprint};

/// Maximum number of alerts in one request to Alertmanager or a webhook.
const ALERTS_PER_REQUEST: usize = 500;
/// The time after which Alertmanager resolves an alert that it has not received again. It outlasts
/// a restart of the cluster.
const VALIDITY_MS: i64 = 15 * 60_000;
/// Maximum size of a chat message. WeCom has the lowest limit, 2,048 bytes.
pub(in crate::rules) const TEXT_BYTES_MAX: usize = 2_000;
/// Maximum size of a line in a chat message.
const LINE_BYTES_MAX: usize = 400;

/// Divides notifications into messages. Those of one alert stay in their order.
pub(in crate::rules) fn split_into_messages(
    kind: ReceiverKind,
    notifications: &[Notification],
) -> Vec<Vec<&Notification>> {
    let mut groups = BTreeMap::<&str, Vec<&Notification>>::new();
    for notification in notifications {
        let key = if kind == ReceiverKind::Webhook {
            notification.alert.name()
        } else {
            ""
        };
        groups.entry(key).or_default().push(notification);
    }

    let chunk_size = if matches!(kind, ReceiverKind::Alertmanager | ReceiverKind::Webhook) {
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

fn status_name(notification: &Notification) -> &'static str {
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
    let alert = |Notification { alert, resolved_ms }: &&Notification| {
        json!({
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

/// Returns the body that Alertmanager sends to a webhook, for alerts with the same name.
pub(super) fn webhook_body(receiver: &str, notifications: &[&Notification]) -> Value {
    let name = notifications
        .first()
        .map_or("", |notification| notification.alert.name());
    let alert = |notification: &&Notification| {
        json!({
            "status": status_name(notification),
            "labels": notification.alert.labels,
            "annotations": notification.alert.annotations,
            "startsAt": format_timestamp(notification.alert.fired_ms),
            "endsAt": format_timestamp(notification.resolved_ms),
            "generatorURL": "",
            "fingerprint": format!("{:016x}", fingerprint(&notification.alert.labels)),
        })
    };

    json!({
        "receiver": receiver,
        "status": notifications.iter().map(|notification| status_name(notification)).min(),
        "alerts": Vec::from_iter(notifications.iter().map(alert)),
        "groupLabels": { "alertname": name },
        "commonLabels": common_pairs(notifications.iter().map(|notification| &notification.alert.labels)),
        "commonAnnotations": common_pairs(notifications.iter().map(|notification| &notification.alert.annotations)),
        "externalURL": "",
        "version": "4",
        "groupKey": format!("{{}}:{{alertname={name:?}}}"),
        "truncatedAlerts": 0,
    })
}

/// Returns `text` as one line of limited length that a chat service shows as it is.
///
/// Even in plain text messages, Feishu and WeCom interpret tags such as `<at user_id="all">`,
/// `<@user>` and `<a href>`, and Feishu interprets `[text](url)`.
fn sanitize_line(text: &str) -> String {
    let mut line = String::new();
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        match (character, characters.peek()) {
            _ if line.len() >= LINE_BYTES_MAX => return line + "...\n",
            ('<', Some(next)) if !next.is_ascii_digit() && !" =".contains(*next) => line.push('＜'),
            (']', Some('(')) => line += "] ",
            _ if character.is_control() || character.is_whitespace() => line.push(' '),
            _ => line.push(character),
        }
    }
    line + "\n"
}

fn describe_alert(Notification { alert, .. }: &Notification) -> String {
    let summary = ["summary", "description", "message"]
        .iter()
        .find_map(|key| alert.annotations.get(*key));
    let labels = alert.labels.iter().filter(|(name, _)| *name != "alertname");
    let labels = Vec::from_iter(labels.map(|(name, value)| format!("{name}={value}"))).join(", ");
    sanitize_line(&match summary {
        Some(summary) if labels.is_empty() => format!("- {}", summary.trim()),
        Some(summary) => format!("- {} ({labels})", summary.trim()),
        None => format!("- {labels}"),
    })
}

/// Returns a chat message with a heading for each alert name, and as many alerts as fit.
pub(in crate::rules) fn chat_text(notifications: &[&Notification]) -> String {
    // An alert that fired again after it was resolved is listed only as firing.
    let mut groups = BTreeMap::<_, Vec<&Notification>>::new();
    let mut firing = std::collections::BTreeSet::new();
    for notification in notifications.iter().rev() {
        if notification.resolved_ms.is_none() {
            firing.insert(&notification.alert.labels);
        } else if firing.contains(&notification.alert.labels) {
            continue;
        }
        groups
            .entry((status_name(notification), notification.alert.name()))
            .or_default()
            .push(notification);
    }

    let total: usize = groups.values().map(Vec::len).sum();
    // The last line needs the rest.
    let mut remaining_bytes = TEXT_BYTES_MAX - 100;
    let mut try_reserve = |line: &String| {
        remaining_bytes
            .checked_sub(line.len())
            .map(|rest| remaining_bytes = rest)
            .is_some()
    };

    // The headings come first, and then the groups take turns, so that a large one hides no other.
    let heading = |((status, name), group): (&(&str, &str), &Vec<_>)| {
        sanitize_line(&format!(
            "[{}:{}] {name}",
            status.to_uppercase(),
            group.len()
        ))
    };
    let mut sections = Vec::from_iter(groups.iter().map(heading).take_while(&mut try_reserve));

    let mut listed_count = 0;
    for _ in 0..10 {
        for (section, group) in sections.iter_mut().zip(groups.values_mut()) {
            if let Some(line) = group.pop().map(describe_alert).filter(&mut try_reserve) {
                *section += &line;
                listed_count += 1;
            }
        }
    }

    let mut text = format!("Diwan alerts\n{}", sections.concat());
    if listed_count < total {
        text += &format!("{} more: run `diwan metrics alerts`", total - listed_count);
    }
    text.trim_end().to_owned()
}
