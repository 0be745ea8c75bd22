//! Finds the members of a group that contradict each other. It performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use super::consumers::Consumer;
use super::finding::{Finding, FindingKind};

/// Clients send a heartbeat every 30 s. An older one may be from a connection that has died.
const HEARTBEAT_AGE_MS_MAX: u64 = 35_000;

/// Returns the connections that are certainly in use.
pub(in crate::api) fn live(consumers: &[Consumer]) -> impl Iterator<Item = &Consumer> {
    let consumers = consumers.iter();
    consumers.filter(|consumer| consumer.heartbeat_age_ms <= HEARTBEAT_AGE_MS_MAX)
}

pub(super) fn check_members(consumers: &[Consumer]) -> Vec<Finding> {
    let mut findings = find_duplicate_ids(consumers);
    findings.extend(find_different_subscriptions(consumers));
    findings
}

/// A client has one connection to each broker port, so a second one belongs to another process.
fn find_duplicate_ids(consumers: &[Consumer]) -> Vec<Finding> {
    let mut addresses = BTreeMap::<(&str, &str), Vec<&str>>::new();
    for consumer in live(consumers).filter(|consumer| !consumer.is_broadcasting) {
        let connections = addresses.entry((&consumer.id, &consumer.server));
        connections.or_default().push(&consumer.address);
    }

    let mut reported = BTreeSet::new();
    addresses.retain(|(id, _), addresses| addresses.len() > 1 && reported.insert(*id));
    let findings = addresses.into_iter().map(|((id, _), addresses)| {
        let subjects = addresses.iter().map(|address| format!("{id} ({address})"));
        Finding::new(FindingKind::DuplicateClientId, None, subjects.collect())
    });
    findings.collect()
}

fn find_different_subscriptions(consumers: &[Consumer]) -> Vec<Finding> {
    // A pull consumer that chooses its own queues names no topic.
    let is_compared = |it: &&Consumer| !it.is_broadcasting && !it.subscriptions.is_empty();
    let members = Vec::from_iter(live(consumers).filter(is_compared));
    let topics = members
        .iter()
        .flat_map(|member| member.subscriptions.keys());
    let topics = BTreeSet::from_iter(topics.filter(|topic| !topic.starts_with("%RETRY%")));

    let findings = topics.into_iter().filter_map(|topic| {
        // One member for each filter is enough to find the application.
        let mut examples = BTreeMap::new();
        for member in &members {
            let expression = member.subscriptions.get(topic);
            examples
                .entry(expression.map(|text| normalise(text)))
                .or_insert_with(|| format!("{}: {}", member.id, expression.map_or("-", |it| it)));
        }

        let subjects = Vec::from_iter(examples.into_values());
        (subjects.len() > 1)
            .then(|| Finding::new(FindingKind::DifferentSubscriptions, Some(topic), subjects))
    });
    findings.collect()
}

/// Returns the tags of an expression without regard to their order. All messages match an empty set.
fn normalise(expression: &str) -> BTreeSet<&str> {
    let tags = expression.split("||").map(str::trim);
    tags.filter(|tag| !matches!(*tag, "" | "*")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn consumer(id: &str, server: &str, subscriptions: &[(&str, &str)]) -> Consumer {
        let subscriptions = subscriptions.iter();
        Consumer {
            id: id.to_owned(),
            server: server.to_owned(),
            subscriptions: subscriptions
                .map(|(topic, tags)| ((*topic).to_owned(), (*tags).to_owned()))
                .collect(),
            ..Consumer::default()
        }
    }

    #[test]
    fn only_members_that_contradict_each_other_are_reported() {
        let first = consumer("a", "n1", &[("t", "x || y"), ("%RETRY%g", "*")]);
        let dead = Consumer {
            heartbeat_age_ms: 60_000,
            ..first.clone()
        };
        let broadcasting = Consumer {
            is_broadcasting: true,
            ..consumer("b", "n1", &[("u", "*")])
        };

        for (second, expected) in [
            (consumer("a", "n2", &[("t", "x || y")]), &[][..]),
            (consumer("b", "n1", &[("t", "y||x")]), &[]),
            (consumer("b", "n1", &[]), &[]),
            (dead, &[]),
            (broadcasting, &[]),
            (first.clone(), &[FindingKind::DuplicateClientId]),
            (
                consumer("b", "n1", &[("t", "x")]),
                &[FindingKind::DifferentSubscriptions],
            ),
            (
                consumer("b", "n2", &[("u", "*")]),
                &[FindingKind::DifferentSubscriptions; 2],
            ),
        ] {
            let findings = check_members(&[first.clone(), second.clone()]);
            let kinds = Vec::from_iter(findings.iter().map(|finding| finding.kind));
            assert_eq!(kinds, expected, "{second:?}");
        }
    }
}
