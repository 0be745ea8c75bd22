//! The gRPC requests of Nacos' `AiService`. Its clients poll for changes, so nothing is pushed.
//!
//! Source: alibaba/nacos:ai/src/main/java/com/alibaba/nacos/ai/remote/handler

use std::sync::Arc;

use diwan_core_auth::Principal;
use diwan_wire_admin::ai::AiServiceKind;
use diwan_wire_nacos::{
    AgentRequest, AiRequest, BatchInstance, Code, Failure, Instance, ItemName, McpRelease,
    McpRequest, Payload, Request, response_payload,
};
use serde_json::{Value, json};

use super::agents::endpoint_instance;
use super::error::require_field;
use super::mcp_endpoints::{instance_request, registration_service};
use super::{AgentUpdate, AiError, Catalog, McpSelector, McpUpdate, Right, WriteMode};
use crate::api::{Configuration, Connection, NO_REGISTRY_MESSAGE, NamingHandler};

pub(in crate::api) fn response_class(request: &AiRequest) -> &'static str {
    match request {
        AiRequest::QueryMcpServer(_) => "QueryMcpServerResponse",
        AiRequest::ReleaseMcpServer(_) => "ReleaseMcpServerResponse",
        AiRequest::McpEndpoint(_) => "McpServerEndpointResponse",
        AiRequest::QueryAgent(_) => "QueryAgentCardResponse",
        AiRequest::ReleaseAgent(_) => "ReleaseAgentCardResponse",
        AiRequest::AgentEndpoint(_) | AiRequest::BatchAgentEndpoint(_) => "AgentEndpointResponse",
    }
}

/// Describes a release for the audit log. Returns `None` for other requests.
pub(in crate::api) fn describe_release(request: &AiRequest) -> Option<String> {
    match request {
        AiRequest::ReleaseMcpServer(release) => {
            let name = &release.server_specification.as_ref()?.name;
            Some(format!(
                "release MCP server {name:.200} in {:?}",
                release.namespace_id
            ))
        }
        AiRequest::ReleaseAgent(release) => {
            let name = &release.agent_card.as_ref()?.name;
            Some(format!(
                "release agent in {:?} named {name:.200}",
                release.namespace_id
            ))
        }
        _ => None,
    }
}

/// Returns a request's namespace, and the right that it needs there. The registry also checks the
/// right on the service of an endpoint.
fn required_right(request: &AiRequest) -> (&str, AiServiceKind, Right) {
    use AiServiceKind::{Agent, Mcp};
    match request {
        AiRequest::QueryMcpServer(it) | AiRequest::McpEndpoint(it) => {
            (&it.namespace_id, Mcp, Right::Read)
        }
        AiRequest::ReleaseMcpServer(it) => (&it.namespace_id, Mcp, Right::Register),
        AiRequest::ReleaseAgent(it) => (&it.namespace_id, Agent, Right::Register),
        AiRequest::QueryAgent(it)
        | AiRequest::AgentEndpoint(it)
        | AiRequest::BatchAgentEndpoint(it) => (&it.namespace_id, Agent, Right::Read),
    }
}

/// Returns true for a registration, and false for a deregistration.
fn is_registration(operation: &str) -> Result<bool, AiError> {
    match operation {
        "registerEndpoint" => Ok(true),
        "deregisterEndpoint" => Ok(false),
        _ => Err(AiError::Invalid(
            "`type` must be registerEndpoint or deregisterEndpoint".to_owned(),
        )),
    }
}

/// A client's connection, with the handler through which it registers instances.
type Registrant<'a> = (&'a Arc<Connection>, Option<&'a dyn NamingHandler>);

impl Configuration {
    pub(in crate::api) async fn handle_ai_request(
        &self,
        caller: &Principal,
        registrant: Registrant<'_>,
        request: AiRequest,
    ) -> Result<Payload, Failure> {
        let class = response_class(&request);
        let (namespace, kind, right) = required_right(&request);
        let catalog = Catalog::new(self, caller, namespace).require(kind, right)?;

        let content = match &request {
            AiRequest::QueryMcpServer(query) => {
                self.gate.check_configurations()?;
                let selector = McpSelector {
                    id: "",
                    name: require_field("mcpName", &query.mcp_name)?,
                    version: &query.version,
                };
                json!({ "mcpServerDetailInfo": catalog.with_secrets().read_mcp_server(selector).await? })
            }
            AiRequest::QueryAgent(query) => {
                self.gate.check_configurations()?;
                let name = require_field("agentName", &query.agent_name)?;
                let catalog = catalog.with_secrets();
                let card = catalog.read_agent(name, &query.version, &query.registration_type);
                json!({ "agentCardDetailInfo": card.await? })
            }
            AiRequest::ReleaseMcpServer(release) => catalog.release_mcp_server(release).await?,
            AiRequest::ReleaseAgent(release) => catalog.release_agent(release).await?,
            AiRequest::McpEndpoint(change) => {
                catalog.change_mcp_endpoint(registrant, change).await?
            }
            AiRequest::AgentEndpoint(change) | AiRequest::BatchAgentEndpoint(change) => {
                catalog.change_agent_endpoints(registrant, change).await?
            }
        };
        Ok(response_payload(class, Ok(content)))
    }
}

impl Catalog<'_> {
    async fn send_to_registry(
        &self,
        (connection, naming): Registrant<'_>,
        request: Request,
    ) -> Result<(), Failure> {
        let naming = naming.ok_or_else(|| Failure::new(Code::ServerError, NO_REGISTRY_MESSAGE))?;
        naming
            .handle_request(connection.clone(), self.caller.clone(), request)
            .await
            .map(drop)
    }

    async fn release_mcp_server(&self, release: &McpRelease) -> Result<Value, AiError> {
        let server = release
            .server_specification
            .clone()
            .ok_or(AiError::Missing("serverSpecification"))?;
        let update = McpUpdate {
            mode: WriteMode::AddVersion,
            is_latest: server
                .version_detail
                .as_ref()
                .is_some_and(|it| it.is_latest == Some(true)),
            server,
            tools: release.tool_specification.clone(),
            endpoint: release.endpoint_specification.clone(),
            replaces_addresses: false,
        };
        Ok(json!({ "mcpId": self.write_mcp_server(&update).await? }))
    }

    async fn release_agent(&self, release: &AgentRequest) -> Result<Value, AiError> {
        let update = AgentUpdate {
            mode: WriteMode::AddVersion,
            card: release
                .agent_card
                .clone()
                .ok_or(AiError::Missing("agentCard"))?,
            registration_type: match &*release.registration_type {
                "" => "SERVICE",
                registration_type => registration_type,
            },
            is_latest: release.set_as_latest,
        };
        self.write_agent(&update).await?;
        Ok(json!({}))
    }

    /// Returns the service of the version that lists an address. A deregistration names no version.
    async fn find_service_with(
        &self,
        name: &str,
        address: &Instance,
    ) -> Result<Option<ItemName>, AiError> {
        let mut selector = McpSelector {
            name,
            ..McpSelector::default()
        };
        let index = self.mcp_index(selector)?.document;

        for entry in index.version_details.iter().rev() {
            selector.version = &entry.version;
            let server = self.stored_mcp_version(selector).ok();
            if let Some(service) = server.as_ref().and_then(registration_service) {
                let instances = self.instances(&service).await?;
                if instances
                    .iter()
                    .any(|it| it.ip == address.ip && it.port == address.port)
                {
                    return Ok(Some(service));
                }
            }
        }
        Ok(None)
    }

    async fn change_mcp_endpoint(
        &self,
        registrant: Registrant<'_>,
        change: &McpRequest,
    ) -> Result<Value, AiError> {
        let is_registered = is_registration(&change.r#type)?;
        let selector = McpSelector {
            id: "",
            name: require_field("mcpName", &change.mcp_name)?,
            version: &change.version,
        };
        let server = self
            .confirm_miss(|| self.stored_mcp_version(selector))
            .await?;

        let mut instance = Instance {
            ip: change.address.clone(),
            port: change.port,
            ..Instance::default()
        };
        let mut service = registration_service(&server);
        if !change.version.is_empty() {
            instance.metadata.insert(
                "_mcp_server_version".to_owned(),
                Some(change.version.clone()),
            );
        } else if !is_registered {
            service = self
                .find_service_with(selector.name, &instance)
                .await?
                .or(service);
        }

        let missing = || {
            Failure::new(
                Code::NoResource,
                "the MCP server has no service for its endpoints",
            )
        };
        let request = instance_request(service.ok_or_else(missing)?, instance, is_registered);
        self.send_to_registry(registrant, Request::Instance(request))
            .await?;
        Ok(json!({ "type": change.r#type }))
    }

    /// Replaces the connection's endpoints of one version. The agent need not exist yet.
    async fn change_agent_endpoints(
        &self,
        registrant: Registrant<'_>,
        change: &AgentRequest,
    ) -> Result<Value, AiError> {
        let name = require_field("agentName", &change.agent_name)?;
        let endpoints = Vec::from_iter(change.endpoint.iter().chain(&change.endpoints).cloned());
        let version = &endpoints
            .first()
            .ok_or(AiError::Missing("endpoint"))?
            .version;
        if endpoints
            .iter()
            .any(|endpoint| endpoint.version != *version)
        {
            return Err(AiError::Invalid(
                "the endpoints of a batch must have one version".to_owned(),
            ));
        }

        let service = self.agent_service(name, require_field("endpoint.version", version)?);
        let mut instances = Vec::from_iter(endpoints.into_iter().map(endpoint_instance));
        let request = if change.endpoint.is_some() {
            let is_registered = is_registration(&change.r#type)?;
            Request::Instance(instance_request(
                service,
                instances.remove(0),
                is_registered,
            ))
        } else {
            Request::BatchInstance(BatchInstance {
                namespace: service.namespace,
                group_name: service.group,
                service_name: service.name,
                r#type: "batchRegisterInstance".to_owned(),
                instances,
            })
        };
        self.send_to_registry(registrant, request).await?;
        Ok(json!({ "type": change.r#type }))
    }
}
