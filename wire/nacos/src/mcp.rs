//! The documents and requests of Nacos' registry of MCP servers.
//!
//! Source: alibaba/nacos:api/src/main/java/com/alibaba/nacos/api/ai/{model/mcp,remote/request}

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::message::{documents, messages};

/// The group of the services that the registry creates for the endpoints of MCP servers.
pub const MCP_ENDPOINTS_GROUP: &str = "mcp-endpoints";

documents! {
    /// One version of an MCP server, or the index of its versions. Nacos has a class for each use,
    /// and they share most fields.
    McpServer {
        /// A UUID.
        id: String,
        name: String,
        description: Option<String>,
        /// The backend's protocol: `stdio`, `mcp-sse`, `mcp-streamable`, `http` or `dubbo`.
        protocol: String,
        /// The protocol that clients use.
        front_protocol: String,
        repository: Value,
        enabled: Option<bool>,
        status: String,
        capabilities: Option<Vec<String>>,
        /// The short form of `version_detail`.
        version: String,
        version_detail: Option<McpVersion>,
        remote_server_config: Option<McpRemoteConfig>,
        /// The data ID of the tools. Only a stored version has it.
        tools_description_ref: String,
        /// Only an index has it.
        latest_published_version: String,
        /// The versions of an index, oldest first.
        version_details: Vec<McpVersion>,
        /// This and the following fields are set only in a response.
        namespace_id: String,
        all_versions: Vec<McpVersion>,
        tool_spec: Option<Map<String, Value>>,
        backend_endpoints: Option<Vec<McpEndpoint>>,
        frontend_endpoints: Option<Vec<McpEndpoint>>,
    }
    /// The way to a server that is not a local process.
    McpRemoteConfig {
        service_ref: Option<McpServiceRef>,
        export_path: Option<String>,
        front_endpoint_config_list: Option<Vec<McpFrontendConfig>>,
    }
    /// A gateway in front of a server.
    McpFrontendConfig {
        protocol: Option<String>,
        /// `REF`, `DIRECT` or `BACKEND`.
        endpoint_type: String,
        /// A [`McpServiceRef`] for `REF`, and `HOST[:PORT]` for `DIRECT`.
        endpoint_data: Value,
        path: Option<String>,
        headers: Value,
    }
}

messages! {
    /// An entry in the list of a server's versions.
    McpVersion {
        version: String,
        #[serde(rename = "release_date", skip_serializing_if = "Option::is_none")]
        release_date: Option<String>,
        #[serde(rename = "is_latest", skip_serializing_if = "Option::is_none")]
        is_latest: Option<bool>,
    }
    /// The service whose instances are a server's endpoints.
    McpServiceRef {
        namespace_id: String,
        group_name: String,
        service_name: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        transport_protocol: Option<String>,
    }
    /// An address at which a server or its gateway can be called.
    McpEndpoint {
        protocol: Option<String>,
        address: String,
        port: u16,
        path: Option<String>,
        headers: Value,
    }
    /// The source of a new version's endpoints.
    McpEndpointSpec {
        /// `REF` for a service, or `DIRECT` for a fixed address.
        r#type: String,
        /// `namespaceId`, `groupName` and `serviceName`, or `address` and `port`. Either kind may
        /// have `transportProtocol`.
        data: BTreeMap<String, Value>,
    }
    /// Request to add a server or a version.
    McpRelease {
        namespace_id: String,
        server_specification: Option<McpServer>,
        tool_specification: Option<Map<String, Value>>,
        endpoint_specification: Option<McpEndpointSpec>,
    }
    /// Request to read a server, or to register or deregister one of its endpoints.
    McpRequest {
        namespace_id: String,
        mcp_name: String,
        /// The default is the version that was added last.
        version: String,
        /// Operation on the endpoint: `registerEndpoint` or `deregisterEndpoint`.
        r#type: String,
        address: String,
        port: u16,
    }
}

impl McpEndpointSpec {
    /// Returns an entry of `data` as text, unless it is missing or empty.
    pub fn get(&self, name: &str) -> Option<String> {
        match self.data.get(name)? {
            Value::String(text) if !text.is_empty() => Some(text.clone()),
            Value::Number(number) => Some(number.to_string()),
            _ => None,
        }
    }
}
