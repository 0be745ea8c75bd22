//! The admin API for the MCP servers and agents that Nacos' clients have registered.

use axum::Json;
use diwan_core_auth::{Principal, displayed_namespace};
use diwan_wire_admin::ai::{AiService, AiServiceKind, AiServiceQuery, AiTool, AiVersionQuery};
use diwan_wire_admin::proposals::ProposeQuery;
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Revision, Rows};
use serde_json::Value;

use super::namespace_from_path;
use crate::api::Configuration;
use crate::api::ai::{AiError, Catalog, McpSelector, Right};

fn text_of(value: &Value, field: &str) -> String {
    value[field].as_str().unwrap_or_default().to_owned()
}

fn describe_tools(tools: Option<&Vec<Value>>) -> Vec<AiTool> {
    let describe = |tool: &Value| AiTool {
        name: text_of(tool, "name"),
        description: text_of(tool, "description"),
    };
    tools.into_iter().flatten().map(describe).collect()
}

async fn describe_mcp_server(
    catalog: Catalog<'_>,
    name: &str,
    version: &str,
) -> Result<AiService, AiError> {
    let server = catalog
        .read_mcp_server(McpSelector {
            id: "",
            name,
            version,
        })
        .await?;
    let frontends = server
        .frontend_endpoints
        .as_ref()
        .filter(|it| !it.is_empty());
    let endpoints = frontends
        .or(server.backend_endpoints.as_ref())
        .into_iter()
        .flatten();
    let tools = server
        .tool_spec
        .as_ref()
        .and_then(|spec| spec.get("tools")?.as_array());

    Ok(AiService {
        endpoints: endpoints
            .map(|it| {
                format!(
                    "{}:{}{}",
                    it.address,
                    it.port,
                    it.path.as_deref().unwrap_or_default()
                )
            })
            .collect(),
        tools: describe_tools(tools),
        configs: Catalog::mcp_config_names(&server),
        description: server.description.unwrap_or_default(),
        protocol: server.protocol,
        version: server.version,
        versions: server
            .all_versions
            .into_iter()
            .map(|it| it.version)
            .collect(),
        ..AiService::default()
    })
}

async fn describe_agent(
    catalog: Catalog<'_>,
    name: &str,
    version: &str,
) -> Result<AiService, AiError> {
    let card = catalog.read_agent(name, version, "").await?;
    let versions = catalog.list_agent_versions(name).await?;
    let interfaces = card.additional_interfaces.iter().flatten();
    let mut endpoints = Vec::from_iter(interfaces.map(|interface| text_of(interface, "url")));
    if !endpoints.contains(&card.url) {
        endpoints.insert(0, card.url.clone());
    }

    Ok(AiService {
        endpoints,
        tools: describe_tools(card.skills.as_ref()),
        configs: vec![Catalog::agent_config_name(&card)],
        description: card.description.unwrap_or_default(),
        protocol: card.preferred_transport,
        version: card.version,
        versions: versions.into_iter().map(|it| it.version).collect(),
        ..AiService::default()
    })
}

/// Adds the details of a version to the kind, the namespace and the name in `service`.
async fn describe_service(
    catalog: Catalog<'_>,
    service: &AiService,
    version: &str,
) -> Result<AiService, AiError> {
    let details = match service.kind {
        AiServiceKind::Mcp => describe_mcp_server(catalog, &service.name, version).await?,
        AiServiceKind::Agent => describe_agent(catalog, &service.name, version).await?,
    };
    Ok(AiService {
        kind: service.kind,
        namespace: service.namespace.clone(),
        name: service.name.clone(),
        ..details
    })
}

pub(super) async fn list_ai_services(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Rows<AiService>> {
    let caller = call.extension::<Principal>()?;
    let query = call.list_query()?;
    let AiServiceQuery {
        namespace: selected,
    } = call.query()?;

    let mut services = Vec::new();
    for namespace in configuration
        .namespaces(caller)
        .keys()
        .map(|id| displayed_namespace(id))
    {
        if selected
            .as_ref()
            .is_some_and(|selected| selected != namespace)
        {
            continue;
        }

        // A list omits what the caller may not read.
        let catalog = Catalog::new(&configuration, caller, namespace);
        let servers = catalog
            .list_mcp_servers()
            .into_iter()
            .map(|it| (AiServiceKind::Mcp, it.name));
        let agents = catalog
            .list_agents()
            .into_iter()
            .map(|it| (AiServiceKind::Agent, it.name));
        for (kind, name) in servers
            .chain(agents)
            .filter(|(_, name)| query.matches(name))
        {
            services.push(AiService {
                kind,
                namespace: namespace.to_owned(),
                name,
                ..AiService::default()
            });
        }
    }

    let mut page = query.page(services);
    for service in &mut page.items {
        let catalog = Catalog::new(&configuration, caller, &service.namespace);
        match describe_service(catalog, service, "").await {
            Ok(described) => *service = described,
            Err(error) => service.error = Some(error.to_string()),
        }
    }
    Ok(Json(page.into()))
}

fn service_from_path(call: &ApiRequest) -> Result<AiService, ApiError> {
    Ok(AiService {
        kind: match call.path_parameter("kind") {
            "mcp" => AiServiceKind::Mcp,
            "agent" => AiServiceKind::Agent,
            _ => return Err(ApiError::invalid_field("kind", "use mcp or agent")),
        },
        namespace: displayed_namespace(&namespace_from_path(call)?).to_owned(),
        name: call.path_parameter("name").to_owned(),
        ..AiService::default()
    })
}

pub(super) async fn read_ai_service(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<AiService> {
    let service = service_from_path(&call)?;
    let AiVersionQuery { version } = call.query()?;
    let catalog = Catalog::new(&configuration, call.extension()?, &service.namespace)
        .require(service.kind, Right::Read)?;
    Ok(Json(describe_service(catalog, &service, &version).await?))
}

pub(super) async fn remove_ai_service(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Revision> {
    let AiService {
        kind,
        namespace,
        name,
        ..
    } = &service_from_path(&call)?;
    let AiVersionQuery { version } = &call.query()?;
    let ProposeQuery { propose, .. } = call.query()?;
    let catalog =
        Catalog::new(&configuration, call.extension()?, namespace).require(*kind, Right::Write)?;
    let selector = McpSelector {
        id: "",
        name,
        version,
    };

    if propose {
        let command = match kind {
            AiServiceKind::Mcp => catalog.plan_mcp_removal(selector)?.0,
            AiServiceKind::Agent => catalog.plan_agent_removal(name, version)?,
        };
        return configuration.apply_for_caller(&call, command).await;
    }

    match kind {
        AiServiceKind::Mcp => catalog.remove_mcp_server(selector).await?,
        AiServiceKind::Agent => catalog.remove_agent(name, version).await?,
    }
    Ok(Json(Revision {
        revision: configuration.revision(),
    }))
}
