//! The configurations in which applications describe themselves for service discovery.
//!
//! Applications publish them while they start, so they can wait for no approval. Dubbo's routing
//! rules share a group with them and must not count. Both the name and the content are therefore
//! checked. MCP servers and agents have groups of their own, and use [`Command::Register`].
//!
//! Source:
//! apache/dubbo:dubbo-metadata/dubbo-metadata-report-nacos/src/main/java/org/apache/dubbo/metadata/store/nacos/NacosMetadataReport.java

use super::{Command, Item, Key, has_placeholder};

/// The group that lists the applications that provide each interface.
const MAPPING_GROUP: &str = "mapping";
/// The length of a revision, which is an MD5 in hexadecimal.
const REVISION_LENGTH: usize = 32;
/// The extensions of the data IDs of rules, except those like `tag-router`.
const RULE_EXTENSIONS: [&str; 3] = ["configurators", "migration", "MESHAPPRULE"];

/// The groups in which Nacos stores MCP servers and agents.
pub mod ai_groups {
    /// The lists of the versions of MCP servers.
    pub const MCP_INDEXES: &str = "mcp-server-versions";
    pub(crate) const MCP_VERSIONS: &str = "mcp-server";
    pub(crate) const MCP_TOOLS: &str = "mcp-tools";
    /// The lists of the versions of agents.
    pub const AGENT_INDEXES: &str = "agent";
    pub(crate) const AGENT_VERSIONS: &str = "agent-version";
    pub(super) const ALL: [&str; 5] = [
        MCP_INDEXES,
        MCP_VERSIONS,
        MCP_TOOLS,
        AGENT_INDEXES,
        AGENT_VERSIONS,
    ];
}

impl Command {
    /// Returns whether the command only publishes or removes an application's description of itself.
    /// `current` is the configuration that it changes.
    pub fn is_self_description(&self, current: Option<&Item>) -> bool {
        let (key, content) = match self {
            Self::Publish(publish) if publish.gray.is_none() => {
                (&publish.key, Some(&publish.content))
            }
            Self::Remove { key, gray: None } => (key, None),
            Self::If { command, .. } => return command.is_self_description(current),
            Self::Register(changes) => {
                let is_in_ai_group = |key: &Key| ai_groups::ALL.contains(&&*key.group);
                // A gateway sends a version's credentials to that version's addresses.
                return !self.contents().into_iter().any(has_placeholder)
                    && changes
                        .iter()
                        .all(|it| it.changed_key().is_some_and(is_in_ai_group));
            }
            _ => return false,
        };

        // The command must not replace any other content.
        let live = current.and_then(|item| item.live.as_ref());
        let mut contents = content.into_iter().chain(live.map(|live| &live.content));
        current.is_none_or(|item| item.grays.is_empty())
            && content_check(key).is_some_and(|check| contents.all(|content| check(key, content)))
    }
}

/// Returns the check of the content, if `key` has the name of a description.
fn content_check(key: &Key) -> Option<fn(&Key, &str) -> bool> {
    let Key { group, data_id, .. } = key;
    let (_, extension) = data_id.rsplit_once('.').unwrap_or_default();
    let is_router = extension.ends_with("-router") && !extension.contains(':');
    if is_router || RULE_EXTENSIONS.contains(&extension) {
        return None;
    }

    // A definition is named INTERFACE:VERSION:GROUP:SIDE:APPLICATION.
    let side = data_id
        .split(':')
        .nth(3)
        .filter(|_| data_id.matches(':').count() > 3);
    let is_revision =
        group.len() == REVISION_LENGTH && group.chars().all(|it| it.is_ascii_hexdigit());

    if matches!(side, Some("provider" | "consumer")) {
        Some(|_, content| content.starts_with('{'))
    } else if group == MAPPING_GROUP && is_interface(data_id) {
        Some(|_, content| {
            content
                .chars()
                .all(|it| it.is_alphanumeric() || ",._-".contains(it))
        })
    } else if is_revision {
        Some(|key, content| content.contains(&format!("\"revision\":\"{}\"", key.group)))
    } else {
        None
    }
}

/// Returns whether `name` looks like `com.shop.Orders`. The extension of a file is in lower case.
fn is_interface(name: &str) -> bool {
    let simple_name = name.rsplit('.').next().unwrap_or(name);
    simple_name.starts_with(char::is_uppercase) && !name.contains(['-', ':'])
}

#[cfg(test)]
mod tests {
    use super::*;

    const REVISION: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn only_the_metadata_of_dubbo_is_a_description() {
        let metadata = format!(r#"{{"app":"shop","revision":"{REVISION}"}}"#);
        for (group, data_id, content, expected) in [
            ("mapping", "com.shop.Orders", "order,order-2", true),
            ("dubbo", "com.shop.Orders:1.0::provider:order", "{}", true),
            ("SHOP", "com.shop.Orders:::consumer:web", "{}", true),
            (REVISION, "shop", &metadata, true),
            (REVISION, "pay-router", &metadata, true),
            ("dubbo", "com.shop.Orders:::provider:pay-router", "{}", true),
            ("mapping", "com.shop.Orders", "a: 1", false),
            ("mapping", "app.yaml", "order", false),
            ("mapping", "Shop-flow-rules", "a", false),
            ("dubbo", "com.shop.Orders", "order", false),
            (
                "dubbo",
                "com.shop.Orders:1.0:.condition-router",
                "{}",
                false,
            ),
            ("dubbo", "a:b:c:provider:order.configurators", "{}", false),
            ("dubbo", "a:b:c:provider:order.tag-router", "{}", false),
            ("dubbo", "dubbo.properties", "{}", false),
            ("dubbo", "com.shop.Orders:::provider", "{}", false),
            (REVISION, "app.json", "{}", false),
        ] {
            let key = Key::new("prod", group, data_id).unwrap();
            let is_description = content_check(&key).is_some_and(|check| check(&key, content));
            assert_eq!(is_description, expected, "{group}/{data_id}");
        }
    }
}
