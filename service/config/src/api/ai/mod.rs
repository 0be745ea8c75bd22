//! Nacos 3's registry of MCP servers and A2A agents.
//!
//! It has no state of its own. As in Nacos, a server or an agent is an index of its versions and a
//! document for each version, all stored as configurations. Its endpoints are the instances of a
//! service. Gateways listen to those configurations, and a migration copies them.
//!
//! An application may add a version with the right to register, also in a protected namespace.
//! Changing or deleting one is an ordinary change of configurations.
//!
//! Source: alibaba/nacos:ai/src/main/java/com/alibaba/nacos/ai/service

mod agents;
mod catalog;
mod error;
mod grpc;
mod mcp;
mod mcp_endpoints;

pub(super) use agents::AgentUpdate;
pub(super) use catalog::{Catalog, Right, WriteMode};
pub(super) use error::AiError;
pub(super) use grpc::{describe_release, response_class};
pub(super) use mcp::{McpSelector, McpUpdate};
