//! Nacos' admin routes for MCP servers and agents.
//!
//! Source: alibaba/nacos:ai/src/main/java/com/alibaba/nacos/ai/controller

use axum::Router;
use axum::routing::get;
use diwan_wire_admin::ai::AiServiceKind;
use diwan_wire_nacos::{Failure, McpServer};
use serde::de::DeserializeOwned;

use super::call::{Error, OpenApiCall, PARAMETER_MISSING, Reply};
use crate::api::SharedConfiguration;
use crate::api::ai::{AgentUpdate, AiError, Catalog, McpSelector, McpUpdate, Right, WriteMode};

pub(super) fn ai_routes() -> Router<SharedConfiguration> {
    let mcp_routes = get(read_mcp_server)
        .post(|call| write_mcp_server(call, WriteMode::Create))
        .put(|call| write_mcp_server(call, WriteMode::Update))
        .delete(remove_mcp_server);
    let agent_routes = get(read_agent)
        .post(|call| write_agent(call, WriteMode::Create))
        .put(|call| write_agent(call, WriteMode::Update))
        .delete(remove_agent);

    Router::new()
        .route("/nacos/v3/admin/ai/mcp", mcp_routes)
        .route("/nacos/v3/admin/ai/mcp/list", get(list_mcp_servers))
        .route("/nacos/v3/admin/ai/a2a", agent_routes)
        .route("/nacos/v3/admin/ai/a2a/list", get(list_agents))
        .route(
            "/nacos/v3/admin/ai/a2a/version/list",
            get(list_agent_versions),
        )
}

impl From<AiError> for Error {
    fn from(error: AiError) -> Self {
        let kind = match error {
            AiError::NoServer(_) => (50_000, "MCP server not found"),
            AiError::NoServerVersion(..) => (50_001, "MCP server version not found"),
            AiError::NoAgent(_) => (50_100, "Agent not found"),
            AiError::NoAgentVersion(..) => (50_101, "Agent version not found"),
            AiError::Missing(_) => PARAMETER_MISSING,
            _ => return Failure::from(error).into(),
        };
        Self::from(Failure::from(error)).with_kind(kind)
    }
}

impl OpenApiCall {
    fn catalog(&self, kind: AiServiceKind, right: Right) -> Result<Catalog<'_>, AiError> {
        Catalog::new(&self.configuration, &self.caller, self.namespace()).require(kind, right)
    }

    /// Parses a parameter that holds JSON. A blank one and `null` count as absent.
    fn json_parameter<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Error> {
        let text = self.parameter(name).trim();
        if text.is_empty() {
            return Ok(None);
        }

        let invalid = |error: String| Error::invalid(format!("{name} is invalid: {error:.200}"));
        diwan_wire_limits::check_json(text.as_bytes())
            .map_err(|error| invalid(error.to_string()))?;
        serde_json::from_str(text).map_err(|error| invalid(error.to_string()))
    }

    fn mcp_selector(&self) -> Result<McpSelector<'_>, AiError> {
        if self
            .parameters
            .first_non_empty(["mcpId", "mcpName"])
            .is_empty()
        {
            return Err(AiError::Missing("mcpName"));
        }
        Ok(McpSelector {
            id: self.parameter("mcpId"),
            name: self.parameter("mcpName"),
            version: self.parameter("version"),
        })
    }

    /// Returns the test for the names that a list request selects with the parameter `field`.
    fn name_filter(&self, field: &str) -> Result<impl Fn(&str) -> bool, Error> {
        let is_partial = match &*self.parameter("search").to_ascii_lowercase() {
            "" | "accurate" => false,
            "blur" => true,
            _ => return Err(Error::invalid("`search` must be `accurate` or `blur`")),
        };

        let text = self.parameter(field).to_owned();
        let pattern = format!("*{text}*");
        Ok(move |name: &str| {
            text.is_empty()
                || name == text
                || is_partial && diwan_core_auth::matches_wildcard(name, &pattern)
        })
    }
}

async fn list_mcp_servers(call: OpenApiCall) -> Reply {
    let catalog = call.catalog(AiServiceKind::Mcp, Right::Read)?;
    let is_selected = call.name_filter("mcpName")?;
    let mut servers = catalog.list_mcp_servers();
    servers.retain(|server| is_selected(&server.name));
    Ok(call
        .version
        .respond(call.paginate(&servers, |server| server)))
}

async fn read_mcp_server(call: OpenApiCall) -> Reply {
    let catalog = call.catalog(AiServiceKind::Mcp, Right::Read)?;
    let selector = call.mcp_selector()?;
    let read = |catalog| async move { Catalog::read_mcp_server(&catalog, selector).await };
    let server = catalog.read_as_client_or_editor(AiServiceKind::Mcp, read);
    Ok(call.version.respond(server.await?))
}

async fn write_mcp_server(call: OpenApiCall, mode: WriteMode) -> Reply {
    let catalog = call.catalog(AiServiceKind::Mcp, Right::Register)?;
    let server: Option<McpServer> = call.json_parameter("serverSpecification")?;
    let mut server = server.ok_or(AiError::Missing("serverSpecification"))?;
    if server.name.is_empty() {
        call.parameter("mcpName").clone_into(&mut server.name);
    }

    let endpoint = call.json_parameter("endpointSpecification")?;
    if endpoint.is_none() && !server.protocol.eq_ignore_ascii_case("stdio") {
        return Err(AiError::Missing("endpointSpecification").into());
    }

    let update = McpUpdate {
        mode,
        server,
        tools: call.json_parameter("toolSpecification")?,
        endpoint,
        is_latest: call.parameter("latest") != "false",
        replaces_addresses: call.is_flag_set("overrideExisting"),
    };
    let id = catalog.write_mcp_server(&update).await?;
    Ok(call
        .version
        .respond(if mode == WriteMode::Create { &id } else { "ok" }))
}

async fn remove_mcp_server(call: OpenApiCall) -> Reply {
    let catalog = call.catalog(AiServiceKind::Mcp, Right::Write)?;
    catalog.remove_mcp_server(call.mcp_selector()?).await?;
    Ok(call.version.respond("ok"))
}

async fn list_agents(call: OpenApiCall) -> Reply {
    let catalog = call.catalog(AiServiceKind::Agent, Right::Read)?;
    let is_selected = call.name_filter("agentName")?;
    let mut agents = catalog.list_agents();
    agents.retain(|agent| is_selected(&agent.name));
    Ok(call.version.respond(call.paginate(&agents, |agent| agent)))
}

async fn list_agent_versions(call: OpenApiCall) -> Reply {
    let catalog = call.catalog(AiServiceKind::Agent, Right::Read)?;
    let name = call.required_parameter("agentName")?;
    Ok(call
        .version
        .respond(catalog.list_agent_versions(name).await?))
}

async fn read_agent(call: OpenApiCall) -> Reply {
    let catalog = call.catalog(AiServiceKind::Agent, Right::Read)?;
    let name = call.required_parameter("agentName")?;
    let version = call.parameter("version");
    let kind = call.parameter("registrationType");
    let read = |catalog| async move { Catalog::read_agent(&catalog, name, version, kind).await };
    let card = catalog.read_as_client_or_editor(AiServiceKind::Agent, read);
    Ok(call.version.respond(card.await?))
}

async fn write_agent(call: OpenApiCall, mode: WriteMode) -> Reply {
    let catalog = call.catalog(AiServiceKind::Agent, Right::Register)?;
    let update = AgentUpdate {
        mode,
        card: call
            .json_parameter("agentCard")?
            .ok_or(AiError::Missing("agentCard"))?,
        registration_type: match call.parameter("registrationType") {
            "" if mode == WriteMode::Create => "URL",
            registration_type => registration_type,
        },
        is_latest: call.is_flag_set("setAsLatest"),
    };
    catalog.write_agent(&update).await?;
    Ok(call.version.respond("ok"))
}

async fn remove_agent(call: OpenApiCall) -> Reply {
    let catalog = call.catalog(AiServiceKind::Agent, Right::Write)?;
    let name = call.required_parameter("agentName")?;
    match catalog.remove_agent(name, call.parameter("version")).await {
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(call.version.respond("ok")),
    }
}
