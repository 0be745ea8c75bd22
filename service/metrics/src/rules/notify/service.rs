//! Connects an alert with the service that its labels name, as the console does.

use std::collections::BTreeMap;

use super::NotificationContext;
use super::message::format_minute;
use crate::rules::state::{Notification, StringPairs};

/// The labels that can name a service, in the order of their precedence.
const SERVICE_LABELS: [&str; 4] = ["service", "application", "app", "job"];
/// Maximum number of services of one message whose release is looked up. Each reads all names.
const LOOKUPS_MAX: usize = 10;

fn service_name(labels: &StringPairs) -> Option<&str> {
    // The nodes scrape themselves as the job "diwan", which is not a service.
    SERVICE_LABELS.into_iter().find_map(|label| {
        let name = labels.get(label)?.as_str();
        (!name.is_empty() && (label, name) != ("job", "diwan")).then_some(name)
    })
}

fn timeline_url(console_url: &str, service: &str, labels: &StringPairs) -> String {
    let name =
        String::from_iter(form_urlencoded::byte_serialize(service.as_bytes())).replace('+', "%20");
    let place = ["namespace", "group"]
        .into_iter()
        .filter_map(|key| Some((key, labels.get(key)?)));
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(place)
        .finish();
    let separator = if query.is_empty() { "" } else { "?" };
    format!("{console_url}#/services/named/{name}{separator}{query}")
}

/// Adds the link to its service's timeline, and that service's last release, to each firing alert.
pub(super) fn describe_services(context: &NotificationContext, notifications: &mut [Notification]) {
    let mut releases = BTreeMap::new();
    for notification in notifications
        .iter_mut()
        .filter(|it| it.resolved_ms.is_none())
    {
        let labels = &notification.alert.labels;
        let Some(service) = service_name(labels) else {
            continue;
        };
        notification.timeline_url = timeline_url(&context.console_url, service, labels);

        // The job of a service outside the namespace `public` is NAMESPACE/NAME.
        let (namespace, service) = match service.split_once('/') {
            Some((namespace, name)) => (Some(namespace), name),
            None => (labels.get("namespace").map(String::as_str), service),
        };
        let key = (service.to_owned(), namespace.map(str::to_owned));
        if releases.len() < LOOKUPS_MAX && !releases.contains_key(&key) {
            let store = context.config.service.get();
            releases.insert(
                key.clone(),
                store.and_then(|it| it.last_release(service, key.1.as_deref())),
            );
        }
        if let Some(Some(release)) = releases.get(&key) {
            let time = format_minute(release.at_ms.cast_signed(), notification.time_zone.as_ref());
            notification.last_release = format!(
                "{} #{} by {} at {time}",
                release.name, release.number, release.author
            );
        }
    }
}
