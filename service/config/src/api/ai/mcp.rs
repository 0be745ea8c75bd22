//! MCP servers: their index, their versions and their tools.

use diwan_core_auth::random_bytes;
use diwan_wire_nacos::{McpEndpointSpec, McpServer, McpVersion};
use serde_json::{Map, Value, json};

use super::catalog::{Stored, current_timestamp};
use super::error::require_field;
use super::{AiError, Catalog, WriteMode};
use crate::api::FormatCheck;
use crate::state::Command;
use crate::state::ai_groups::{MCP_INDEXES, MCP_TOOLS, MCP_VERSIONS};

const TAGS: &str = "nacos.internal.config=mcp";
const NAME_CHARS_MAX: usize = 128;

/// Selects a server by its ID or else by its name, and optionally one of its versions.
#[derive(Clone, Copy, Default)]
pub(in crate::api) struct McpSelector<'a> {
    pub(in crate::api) id: &'a str,
    pub(in crate::api) name: &'a str,
    pub(in crate::api) version: &'a str,
}

/// A version to store.
pub(in crate::api) struct McpUpdate {
    pub(in crate::api) mode: WriteMode,
    pub(in crate::api) server: McpServer,
    pub(in crate::api) tools: Option<Map<String, Value>>,
    /// Without it, the endpoints are those that clients register for this version.
    pub(in crate::api) endpoint: Option<McpEndpointSpec>,
    /// Whether the version becomes the latest. The first one always does.
    pub(in crate::api) is_latest: bool,
    /// Whether a fixed address replaces the version's earlier ones.
    pub(in crate::api) replaces_addresses: bool,
}

fn index_data_id(id: &str) -> String {
    format!("{id}-mcp-versions.json")
}

fn version_data_id(id: &str, version: &str) -> String {
    format!("{id}-{version}-mcp-server.json")
}

fn tools_data_id(id: &str, version: &str) -> String {
    format!("{id}-{version}-mcp-tools.json")
}

fn format_uuid(mut bytes: [u8; 16]) -> String {
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    [0..4, 4..6, 6..8, 8..10, 10..16]
        .map(|part| hex::encode(&bytes[part]))
        .join("-")
}

fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.chars().all(|it| it == '-' || it.is_ascii_hexdigit())
}

/// Sets the flag of each version in an index, because the stored flags can be outdated.
fn mark_latest(index: &mut McpServer) {
    for entry in &mut index.version_details {
        entry.is_latest = Some(entry.version == index.latest_published_version);
    }
}

impl McpUpdate {
    /// Returns the version to store, without the fields that only a response has.
    fn stored_server(&self) -> Result<McpServer, AiError> {
        let server = &self.server;
        let name = require_field("serverSpecification.name", &server.name)?;
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-_/.".contains(it);
        if name.len() > NAME_CHARS_MAX || !name.chars().all(is_allowed) {
            let rule = format!("use 1 to {NAME_CHARS_MAX} ASCII letters, digits and - _ / .");
            return Err(AiError::Invalid(format!(
                "invalid name of an MCP server: {rule}"
            )));
        }

        let detail = server.version_detail.clone().unwrap_or_else(|| McpVersion {
            version: server.version.clone(),
            ..McpVersion::default()
        });
        if detail.version.trim().is_empty() {
            return Err(AiError::Invalid(
                "Version must be specified in parameter `serverSpecification`".to_owned(),
            ));
        }

        Ok(McpServer {
            version_detail: Some(detail),
            enabled: server.enabled.or(Some(true)),
            status: if server.status.is_empty() {
                "active"
            } else {
                &server.status
            }
            .to_owned(),
            capabilities: Some(self.tools.iter().map(|_| "TOOL".to_owned()).collect()),
            tools_description_ref: String::new(),
            latest_published_version: String::new(),
            version_details: Vec::new(),
            namespace_id: String::new(),
            all_versions: Vec::new(),
            tool_spec: None,
            backend_endpoints: None,
            frontend_endpoints: None,
            ..server.clone()
        })
    }
}

pub(super) fn version_of(server: &McpServer) -> &str {
    server
        .version_detail
        .as_ref()
        .map_or("", |detail| &detail.version)
}

/// Adds a version to an index, and makes it describe the server if `is_latest`.
fn add_to_index(index: &mut McpServer, server: &McpServer, is_latest: bool) {
    let version = version_of(server);
    if index
        .version_details
        .iter()
        .all(|entry| entry.version != version)
    {
        index.version_details.push(McpVersion {
            version: version.to_owned(),
            ..McpVersion::default()
        });
    }
    if !is_latest {
        return;
    }

    *index = McpServer {
        id: server.id.clone(),
        name: server.name.clone(),
        description: server.description.clone(),
        repository: server.repository.clone(),
        protocol: server.protocol.clone(),
        front_protocol: server.front_protocol.clone(),
        capabilities: server.capabilities.clone(),
        enabled: server.enabled,
        status: "active".to_owned(),
        latest_published_version: version.to_owned(),
        ..std::mem::take(index)
    };
    mark_latest(index);
    for entry in index
        .version_details
        .iter_mut()
        .filter(|entry| entry.version == version)
    {
        entry.release_date = Some(current_timestamp());
    }
}

impl Catalog<'_> {
    fn find_mcp_index(&self, id: &str, name: &str) -> Result<Option<Stored<McpServer>>, AiError> {
        if !id.is_empty() {
            return self.read_document(MCP_INDEXES, &index_data_id(id));
        }
        let indexes = self.list_documents::<McpServer>(MCP_INDEXES, name);
        Ok(indexes
            .into_iter()
            .find(|index| index.document.name == name))
    }

    pub(super) fn mcp_index(
        &self,
        McpSelector { id, name, .. }: McpSelector<'_>,
    ) -> Result<Stored<McpServer>, AiError> {
        let missing = || AiError::NoServer(if id.is_empty() { name } else { id }.to_owned());
        self.find_mcp_index(id, name)?.ok_or_else(missing)
    }

    /// Returns the index of each server, ordered by name.
    pub(in crate::api) fn list_mcp_servers(&self) -> Vec<McpServer> {
        let mut servers = std::collections::BTreeMap::new();
        for Stored {
            document: mut index,
            ..
        } in self.list_documents::<McpServer>(MCP_INDEXES, "")
        {
            mark_latest(&mut index);
            index.version.clone_from(&index.latest_published_version);
            index.version_detail = index
                .version_details
                .iter()
                .find(|it| it.is_latest == Some(true))
                .cloned();
            servers.insert((index.name.clone(), index.id.clone()), index);
        }
        servers.into_values().collect()
    }

    /// Returns a version with its tools, but without its endpoints. As in Nacos, the default is the
    /// version that was added last, because Python's wrapper never makes one the latest.
    pub(super) fn stored_mcp_version(
        &self,
        selector: McpSelector<'_>,
    ) -> Result<McpServer, AiError> {
        let mut index = self.mcp_index(selector)?.document;
        mark_latest(&mut index);
        let version = match (selector.version, index.version_details.last()) {
            ("", Some(last)) => &last.version,
            (version, _) => version,
        };

        let missing = || AiError::NoServerVersion(index.name.clone(), version.to_owned());
        let stored =
            self.read_document::<McpServer>(MCP_VERSIONS, &version_data_id(&index.id, version))?;
        let mut server = stored.ok_or_else(missing)?.document;

        let tools_data_id = std::mem::take(&mut server.tools_description_ref);
        server.tool_spec = self
            .read_document(MCP_TOOLS, &tools_data_id)?
            .map(|it| it.document);
        let detail = server.version_detail.get_or_insert_default();
        detail.version = version.to_owned();
        detail.is_latest = Some(version == index.latest_published_version);

        Ok(McpServer {
            version: version.to_owned(),
            id: index.id.clone(),
            namespace_id: self.namespace_id().to_owned(),
            all_versions: index.version_details.clone(),
            ..server
        })
    }

    pub(in crate::api) async fn read_mcp_server(
        &self,
        selector: McpSelector<'_>,
    ) -> Result<McpServer, AiError> {
        let mut server = self
            .confirm_miss(|| self.stored_mcp_version(selector))
            .await?;
        self.add_mcp_endpoints(&mut server).await?;
        Ok(server)
    }

    /// Returns the configurations of a version that [`Self::read_mcp_server`] has returned.
    pub(in crate::api) fn mcp_config_names(server: &McpServer) -> Vec<String> {
        let McpServer { id, version, .. } = server;
        let tools = server
            .tool_spec
            .iter()
            .map(|_| format!("{MCP_TOOLS}/{}", tools_data_id(id, version)));
        std::iter::once(format!("{MCP_VERSIONS}/{}", version_data_id(id, version)))
            .chain(tools)
            .collect()
    }

    /// The ID follows from the name, so that replicas that start together create one server.
    fn new_mcp_id(&self, server: &McpServer) -> Result<String, AiError> {
        if is_uuid(&server.id) {
            return Ok(server.id.clone());
        } else if !server.id.is_empty() {
            return Err(AiError::Invalid(
                "`serverSpecification.id` must be a UUID".to_owned(),
            ));
        }

        let id = format_uuid(md5::compute(format!("{}/{}", self.namespace, server.name)).0);
        let is_used_by_renamed = self
            .find_mcp_index(&id, "")?
            .is_some_and(|it| it.document.name != server.name);
        Ok(if is_used_by_renamed {
            format_uuid(random_bytes())
        } else {
            id
        })
    }

    /// Returns the index that `server` belongs to, which may be new, and sets the server's ID.
    fn target_mcp_index(
        &self,
        mode: WriteMode,
        server: &mut McpServer,
    ) -> Result<Stored<McpServer>, AiError> {
        let exists = |name: &str| AiError::Exists(format!("the MCP server `{name}`"));
        let namesake = self.find_mcp_index("", &server.name)?;
        let index = match (self.find_mcp_index(&server.id, &server.name)?, namesake) {
            (Some(index), Some(namesake)) if index.document.id != namesake.document.id => {
                return Err(exists(&server.name));
            }
            (None, Some(_)) => return Err(exists(&server.name)),
            (Some(index), _) if mode == WriteMode::Create => {
                return Err(exists(&index.document.name));
            }
            (Some(index), _) => index,
            (None, None) if mode == WriteMode::Update => {
                return Err(AiError::NoServer(server.name.clone()));
            }
            (None, None) => {
                server.id = self.new_mcp_id(server)?;
                return Ok(Stored::default());
            }
        };

        server.id.clone_from(&index.document.id);
        Ok(index)
    }

    fn index_command(&self, index: &Stored<McpServer>) -> Result<Command, AiError> {
        let McpServer { id, name, .. } = &index.document;
        let key = self.key(MCP_INDEXES, &index_data_id(id))?;
        let tags = format!("{TAGS},mcpServerName={name}");
        Ok(self
            .publish_command(key, (name, &tags), &index.document)
            .expecting(Some(index.version)))
    }

    /// Returns the command that stores a version, and the stored version.
    fn plan_mcp_update(&self, update: &McpUpdate) -> Result<(Command, McpServer), AiError> {
        let mut server = update.stored_server()?;
        self.set_mcp_service(&mut server, update.endpoint.as_ref())?;
        let mut index = self.target_mcp_index(update.mode, &mut server)?;

        let version = version_of(&server).to_owned();
        let is_first = index.version == 0;
        let is_new = index
            .document
            .version_details
            .iter()
            .all(|entry| entry.version != version);
        if !is_new && update.mode == WriteMode::AddVersion {
            return Err(AiError::Exists(format!(
                "version {version} of the MCP server `{}`",
                server.name
            )));
        }
        let is_registration = is_first || is_new && index.document.name == server.name;
        if let Some(detail) = server.version_detail.as_mut().filter(|_| is_first) {
            detail.release_date = Some(current_timestamp());
        }
        add_to_index(&mut index.document, &server, update.is_latest || is_first);

        // A gateway that is notified of the index reads the other documents, so it comes last.
        let mut changes = Vec::new();
        if let Some(mut tools) = update.tools.clone() {
            tools.retain(|_, value| !value.is_null());
            for (field, default) in [
                ("tools", json!([])),
                ("toolsMeta", json!({})),
                ("securitySchemes", json!([])),
            ] {
                tools.entry(field).or_insert(default);
            }
            server.tools_description_ref = tools_data_id(&server.id, &version);
            let key = self.key(MCP_TOOLS, &server.tools_description_ref)?;
            changes.push(self.publish_command(key, (&server.name, TAGS), &tools));
        }
        let key = self.key(MCP_VERSIONS, &version_data_id(&server.id, &version))?;
        changes.push(self.publish_command(key, (&server.name, TAGS), &server));
        changes.push(self.index_command(&index)?);

        let command = if is_registration {
            Command::Register(changes)
        } else {
            Command::Batch(changes)
        };
        Ok((command, server))
    }

    /// Stores a version, and returns the server's ID.
    pub(in crate::api) async fn write_mcp_server(
        &self,
        update: &McpUpdate,
    ) -> Result<String, AiError> {
        // The address comes first, because a repeated request would fail once the version exists.
        let fixed_address = update.fixed_address()?;
        if let Some(instance) = &fixed_address {
            self.catch_up().await?;
            let (command, server) = self.plan_mcp_update(update)?;
            self.configuration
                .check_change(self.caller, command, FormatCheck::Reject)?;
            self.add_fixed_address(&server, instance.clone()).await?;
        }

        let plan = || {
            let (command, server) = self.plan_mcp_update(update)?;
            let is_new = matches!(command, Command::Register(_));
            Ok((Some(command), (server, is_new)))
        };
        let (server, is_new) = self.commit(plan).await?;
        // An approved deletion of the same version has left its addresses behind.
        if is_new && self.has_own_service(&server)
            || fixed_address.is_some() && update.replaces_addresses
        {
            self.remove_fixed_addresses(&server.name, version_of(&server), fixed_address.as_ref())
                .await?;
        }
        Ok(server.id)
    }

    /// Returns the command that removes the selected version or all, and the index of those.
    pub(in crate::api) fn plan_mcp_removal(
        &self,
        selector: McpSelector<'_>,
    ) -> Result<(Command, McpServer), AiError> {
        let mut index = self.mcp_index(selector)?;
        let mut removed = index.document.clone();
        let is_removed =
            |entry: &McpVersion| selector.version.is_empty() || entry.version == selector.version;
        removed.version_details.retain(is_removed);
        index
            .document
            .version_details
            .retain(|entry| !is_removed(entry));
        if removed.version_details.is_empty() && !selector.version.is_empty() {
            return Err(AiError::NoServerVersion(
                removed.name,
                selector.version.to_owned(),
            ));
        }

        let id = &removed.id;
        let mut changes = Vec::new();
        if let Some(newest) = index.document.version_details.last() {
            if index.document.latest_published_version == selector.version {
                index.document.latest_published_version = newest.version.clone();
                mark_latest(&mut index.document);
            }
            changes.push(self.index_command(&index)?);
        } else {
            let removal = self.remove_command(MCP_INDEXES, &index_data_id(id));
            changes.extend(removal.map(|removal| removal.expecting(Some(index.version))));
        }

        for McpVersion { version, .. } in &removed.version_details {
            changes.extend(self.remove_command(MCP_VERSIONS, &version_data_id(id, version)));
            changes.extend(self.remove_command(MCP_TOOLS, &tools_data_id(id, version)));
        }
        Ok((Command::Batch(changes), removed))
    }

    pub(in crate::api) async fn remove_mcp_server(
        &self,
        selector: McpSelector<'_>,
    ) -> Result<(), AiError> {
        let plan = || {
            self.plan_mcp_removal(selector)
                .map(|(command, removed)| (Some(command), removed))
        };
        let removed = self.commit(plan).await?;
        for entry in &removed.version_details {
            self.remove_fixed_addresses(&removed.name, &entry.version, None)
                .await?;
        }
        Ok(())
    }
}
