//! The content of the messages for each kind of receiver.

use std::collections::BTreeMap;

use diwan_wire_admin::alerts::ReceiverKind;
use serde_json::{Value, json};

use crate::rules::report::format_timestamp;
use crate::rules::state::{Notification, StringPairs, fingerprint};

/// Maximum number of alerts in one request to Alertmanager.
const ALERTS_PER_REQUEST: usize = 500;
/// The time after which Alertmanager resolves an alert that it has not received again. It outlasts
/// a restart of the cluster.
const VALIDITY_MS: i64 = 15 * 60_000;
/// Maximum size of a chat message. WeCom has the lowest limit, 2,048 bytes.
pub(in crate::rules) const TEXT_BYTES_MAX: usize = 2_000;
/// Maximum size of a line in a chat message.
const LINE_BYTES_MAX: usize = 400;
/// Maximum number of alerts of one state that an email lists.
const ALERTS_PER_EMAIL: usize = 100;

/// Divides notifications into messages. A webhook or an email gets each group whole, because the
/// status of a message is that of the group.
pub(in crate::rules) fn split_into_messages(
    kind: ReceiverKind,
    notifications: &[Notification],
) -> Vec<Vec<&Notification>> {
    let mut groups = BTreeMap::<&str, Vec<&Notification>>::new();
    for notification in notifications {
        let key = if matches!(kind, ReceiverKind::Webhook | ReceiverKind::Email) {
            notification.alert.name()
        } else {
            ""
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

/// Returns the body that Alertmanager sends to a webhook, for alerts with the same name.
pub(super) fn webhook_body(
    receiver: &str,
    console_url: &str,
    notifications: &[&Notification],
) -> Value {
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
            "generatorURL": notification.chart_url,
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
        "externalURL": console_url,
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
type TextFormat = fn(&str) -> String;

/// Returns a line with an alert's summary and labels, and a second one with its description.
fn describe_alert(Notification { alert, .. }: &Notification, format_text: TextFormat) -> String {
    let annotations = ["summary", "description", "message"].into_iter();
    let mut texts = annotations
        .filter_map(|key| alert.annotations.get(key))
        .map(|text| text.trim());
    let labels = alert.labels.iter().filter(|(name, _)| *name != "alertname");
    let labels = Vec::from_iter(labels.map(|(name, value)| format!("{name}={value}"))).join(", ");

    let summary = texts.next();
    let first_line = format_text(&match summary {
        Some(summary) if labels.is_empty() => format!("- {summary}"),
        Some(summary) => format!("- {summary} ({labels})"),
        None => format!("- {labels}"),
    });

    match texts.find(|text| !text.is_empty() && Some(*text) != summary) {
        Some(description) => first_line + &format_text(&format!("  {description}")),
        None => first_line,
    }
}

/// Returns a line for the runbook of an alert and one for its chart, if it has them.
fn link_lines(notification: &Notification, format_text: TextFormat) -> Vec<String> {
    let runbook = notification.alert.annotations.get("runbook_url");
    let runbook = runbook.map(|url| format_text(&format!("Runbook: {}", url.trim())));
    // The URL of a chart is percent-encoded, and would be useless if it were shortened.
    let chart = Some(&notification.chart_url).filter(|url| !url.is_empty());
    runbook
        .into_iter()
        .chain(chart.map(|url| format!("Chart: {url}\n")))
        .collect()
}

fn group_heading(status: &str, count: usize, name: &str) -> String {
    let name = name.replace(char::is_control, " ");
    format!("[{}:{count}] {name}", status.to_uppercase())
}

/// Returns the subject and the text of an email about the alerts of one group.
pub(in crate::rules) fn email_content(notifications: &[&Notification]) -> (String, String) {
    let mut subject = None;
    let mut text = String::new();
    for status in ["firing", "resolved"] {
        let has_status = |notification: &&Notification| status_name(notification) == status;
        let alerts = Vec::from_iter(notifications.iter().copied().filter(has_status));
        let Some(first) = alerts.first() else {
            continue;
        };

        let heading = group_heading(status, alerts.len(), first.alert.name());
        text += &indent_lines(&heading);
        subject.get_or_insert(heading);

        let listed = alerts.iter().take(ALERTS_PER_EMAIL);
        text.extend(listed.map(|alert| describe_alert(alert, indent_lines)));
        if let Some(unlisted @ 1..) = alerts.len().checked_sub(ALERTS_PER_EMAIL) {
            text += &format!("{unlisted} more: run `diwan metrics alerts`\n");
        }
        text.push('\n');
    }

    if let Some(first) = notifications.first() {
        text.extend(link_lines(first, indent_lines));
    }
    (subject.unwrap_or_default(), text)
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
    let headings = groups
        .iter()
        .map(|((status, name), group)| sanitize_line(&group_heading(status, group.len(), name)));
    let mut sections = Vec::from_iter(headings.take_while(&mut try_reserve));
    let mut links = Vec::from_iter(groups.iter().map(|((status, _), group)| match *status {
        "firing" => link_lines(group[0], sanitize_line),
        _ => Vec::new(),
    }));

    let mut listed_count = 0;
    for turn in 0..10 {
        for (section, group) in sections.iter_mut().zip(groups.values_mut()) {
            let lines = group
                .pop()
                .map(|alert| describe_alert(alert, sanitize_line));
            if let Some(lines) = lines.filter(&mut try_reserve) {
                *section += &lines;
                listed_count += 1;
            }
        }
        // The links matter more than a second alert of a group.
        if turn == 0 {
            links
                .iter_mut()
                .for_each(|lines| lines.retain(&mut try_reserve));
        }
    }
    for (section, lines) in sections.iter_mut().zip(links) {
        section.extend(lines);
    }

    let mut text = format!("Diwan alerts\n{}", sections.concat());
    if listed_count < total {
        text += &format!("{} more: run `diwan metrics alerts`", total - listed_count);
    }
    text.trim_end().to_owned()
}
