//! The documents and requests of Nacos' registry of A2A agents.
//!
//! Source: alibaba/nacos:api/src/main/java/com/alibaba/nacos/api/ai/{model/a2a,remote/request}

use serde_json::Value;

use crate::message::{documents, messages};

const ENCODED_PREFIX: &str = "____:";

documents! {
    /// One version of an agent's card, or the index of its versions.
    AgentCard {
        protocol_version: String,
        name: String,
        description: Option<String>,
        version: String,
        icon_url: Option<String>,
        capabilities: Option<serde_json::Map<String, Value>>,
        skills: Option<Vec<Value>>,
        /// `URL` for a fixed address, or `SERVICE` for the registered endpoints.
        registration_type: String,
        /// This and the next five fields are not set in an index.
        url: String,
        preferred_transport: String,
        additional_interfaces: Option<Vec<Value>>,
        default_input_modes: Option<Vec<String>>,
        default_output_modes: Option<Vec<String>>,
        latest_version: bool,
        /// Only an index has it.
        latest_published_version: String,
        /// The versions of an index, oldest first.
        version_details: Vec<AgentVersion>,
    }
}

messages! {
    /// An entry in the list of an agent's versions.
    AgentVersion {
        version: String,
        created_at: String,
        updated_at: String,
        latest: bool,
    }
    /// An address at which one version of an agent runs.
    AgentEndpoint {
        /// The default is `JSONRPC`.
        transport: String,
        address: String,
        port: u16,
        path: String,
        #[serde(alias = "support_tls")]
        support_tls: bool,
        version: String,
        /// The scheme of the URL, unless it is HTTP.
        protocol: String,
        /// The query string of the URL.
        query: String,
    }
    /// Request to read or to add a card, or to change the connection's endpoints.
    AgentRequest {
        namespace_id: String,
        agent_name: String,
        /// The default is the latest version.
        version: String,
        registration_type: String,
        agent_card: Option<AgentCard>,
        set_as_latest: bool,
        /// Operation on `endpoint`: `registerEndpoint` or `deregisterEndpoint`.
        r#type: String,
        endpoint: Option<AgentEndpoint>,
        /// All endpoints of a batch.
        endpoints: Vec<AgentEndpoint>,
    }
}

/// Returns the form of an agent's name that data IDs and service names use.
///
/// Source: alibaba/nacos:ai/src/main/java/com/alibaba/nacos/ai/service/a2a/identity/AsciiAgentIdCodec.java
pub fn encode_agent_name(name: &str) -> String {
    // Java examines UTF-16 units, and no surrogate is a letter.
    let plain_character = |unit: u16| {
        char::from_u32(unit.into()).filter(|it| it.is_alphabetic() || "-.:".contains(*it))
    };
    let is_plain = name
        .encode_utf16()
        .all(|unit| plain_character(unit).is_some());
    if is_plain || name.starts_with(ENCODED_PREFIX) {
        return name.to_owned();
    }

    let mut encoded = ENCODED_PREFIX.to_owned();
    for unit in name.encode_utf16() {
        match plain_character(unit) {
            Some(character) => encoded.push(character),
            None => encoded += &format!("_{unit:03}"),
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_encoded_as_in_nacos() {
        for (name, expected) in [
            ("travel-agent.天气", "travel-agent.天气"),
            ("Agent 2_b", "____:Agent_032_050_095b"),
            ("a🧀", "____:a_55358_56768"),
        ] {
            assert_eq!(encode_agent_name(name), expected);
        }
    }
}
