//! The MCP servers and A2A agents that Nacos' clients register, below `/config/v1/ai-services`.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum AiServiceKind {
    #[default]
    Mcp,
    Agent,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AiServiceQuery {
    pub namespace: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AiVersionQuery {
    /// The default for reading is the version that clients receive, and for deleting all versions.
    pub version: String,
}

/// One version of an MCP server or an agent.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AiService {
    pub kind: AiServiceKind,
    pub namespace: String,
    pub name: String,
    pub description: String,
    /// The protocol of an MCP server, or the transport of an agent.
    pub protocol: String,
    pub version: String,
    /// All versions, oldest first.
    pub versions: Vec<String>,
    /// The addresses that clients receive.
    pub endpoints: Vec<String>,
    /// The tools of an MCP server, or the skills of an agent.
    pub tools: Vec<AiTool>,
    /// The configurations that store this version, as `GROUP/DATA_ID`.
    pub configs: Vec<String>,
    /// The reason why the version or its endpoints could not be read.
    pub error: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AiTool {
    pub name: String,
    pub description: String,
}
