//! Resolution of names that a client qualifies with a namespace.
//!
//! RocketMQ's proxy ignores the namespace of a gRPC client, while remoting clients prefix their
//! names with `NAMESPACE%`. Diwan uses the prefixed topic and its prefixed groups if that topic
//! exists, and the plain names otherwise. Clients always receive the name that they sent, because
//! they add their namespace to it again.

use diwan_wire_rocketmq::proto::Resource;

use crate::api::MessageLog;
use crate::state::Name;

/// The two names that a topic or group of a request may have in the broker.
pub(super) struct CandidateNames {
    pub(super) plain: Name,
    /// The name with the prefix `NAMESPACE%`, or `None` if the client has no namespace.
    prefixed: Option<Name>,
}

impl CandidateNames {
    pub(super) fn from_resource(resource: Option<&Resource>) -> Self {
        let (namespace, name) = resource.map_or(("", ""), |resource| {
            (&resource.resource_namespace, &resource.name)
        });
        Self {
            plain: name.into(),
            prefixed: (!namespace.is_empty()).then(|| Name::from(&*format!("{namespace}%{name}"))),
        }
    }

    /// Returns both names, with the prefixed one first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Name> {
        self.prefixed.iter().chain([&self.plain])
    }

    pub(super) fn contains(&self, name: &Name) -> bool {
        self.iter().any(|candidate| candidate == name)
    }

    /// Returns the first name that `exists` accepts, or else the plain name.
    pub(super) fn resolve(self, exists: impl Fn(&Name) -> bool) -> Name {
        self.prefixed.filter(exists).unwrap_or(self.plain)
    }
}

fn topic_exists(messages: &MessageLog, name: &Name) -> bool {
    let logs = messages.all_logs();
    logs.iter()
        .any(|log| log.state().lock().topic(name).is_some())
}

/// Returns the broker's name of a topic according to this node's state.
pub(super) fn resolve_topic_locally(messages: &MessageLog, resource: Option<&Resource>) -> Name {
    CandidateNames::from_resource(resource).resolve(|name| topic_exists(messages, name))
}

/// Returns the broker's name of the topic that a request refers to.
pub(super) async fn resolve_topic(messages: &MessageLog, resource: Option<&Resource>) -> Name {
    let names = CandidateNames::from_resource(resource);
    if names.prefixed.is_some() && !names.iter().any(|name| topic_exists(messages, name)) {
        // The topic may have just been created on another node, so catch up with the leader.
        messages.catch_up().await;
    }
    names.resolve(|name| topic_exists(messages, name))
}

/// Returns the broker's name of the group that consumes `topic`, which is already resolved.
pub(super) fn resolve_group(resource: Option<&Resource>, topic: &str) -> Name {
    CandidateNames::from_resource(resource)
        .resolve(|_| without_prefix(namespace_of(resource), topic).is_some())
}

pub(super) fn namespace_of(resource: Option<&Resource>) -> &str {
    resource.map_or("", |resource| &resource.resource_namespace)
}

/// Returns a topic as a client in `namespace` knows it.
pub(super) fn to_resource(namespace: &str, topic: &str) -> Resource {
    Resource {
        resource_namespace: namespace.to_owned(),
        name: without_prefix(namespace, topic).unwrap_or(topic).to_owned(),
    }
}

fn without_prefix<'a>(namespace: &str, name: &'a str) -> Option<&'a str> {
    let name = name.strip_prefix(namespace)?.strip_prefix('%');
    name.filter(|_| !namespace.is_empty())
}
