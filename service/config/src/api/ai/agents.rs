//! A2A agents: their index, the card of each version, and their endpoints.

use diwan_core_auth::random_bytes;
use diwan_wire_nacos::{
    AgentCard, AgentEndpoint, AgentVersion, Instance, ItemName, encode_agent_name,
};
use serde_json::json;

use super::catalog::{Stored, current_timestamp};
use super::error::require_field;
use super::{AiError, Catalog, WriteMode};
use crate::state::Command;
use crate::state::ai_groups::{AGENT_INDEXES, AGENT_VERSIONS};

const ENDPOINTS_GROUP: &str = "agent-endpoints";
const NAME_CHARS_MAX: usize = 64;

/// A card to store.
pub(in crate::api) struct AgentUpdate<'a> {
    pub(in crate::api) mode: WriteMode,
    pub(in crate::api) card: AgentCard,
    /// `URL` or `SERVICE`. If it is empty, the agent keeps its type.
    pub(in crate::api) registration_type: &'a str,
    /// Whether the version becomes the latest. The first one always does.
    pub(in crate::api) is_latest: bool,
}

fn version_data_id(name: &str, version: &str) -> String {
    format!("{}-{version}", encode_agent_name(name))
}

fn metadata_key(field: &str) -> String {
    format!("__nacos.agent.endpoint.{field}__")
}

/// Returns the instance that stands for an endpoint.
pub(super) fn endpoint_instance(endpoint: AgentEndpoint) -> Instance {
    let transport = if endpoint.transport.is_empty() {
        "JSONRPC"
    } else {
        &endpoint.transport
    };
    let fields = [
        ("path", endpoint.path.trim()),
        ("transport", transport),
        ("supportTls", &endpoint.support_tls.to_string()),
    ];
    let newer_fields = [
        ("protocol", &*endpoint.protocol),
        ("query", &endpoint.query),
    ];
    let fields = fields.into_iter().chain(
        newer_fields
            .into_iter()
            .filter(|(_, value)| !value.is_empty()),
    );

    Instance {
        metadata: fields
            .map(|(field, value)| (metadata_key(field), Some(value.to_owned())))
            .collect(),
        ip: endpoint.address,
        port: endpoint.port,
        ..Instance::default()
    }
}

/// Returns the URL and the transport of an endpoint.
fn describe_endpoint(instance: &Instance) -> (String, String) {
    let field = |name| {
        instance
            .metadata
            .get(&metadata_key(name))
            .cloned()
            .flatten()
            .unwrap_or_default()
    };
    let mut scheme = field("protocol").to_ascii_lowercase();
    if matches!(&*scheme, "" | "http") {
        scheme = if field("supportTls") == "true" {
            "https"
        } else {
            "http"
        }
        .to_owned();
    }

    let Instance { ip, port, .. } = instance;
    let mut url = if ip.contains(':') && !ip.starts_with('[') {
        format!("{scheme}://[{ip}]:{port}")
    } else {
        format!("{scheme}://{ip}:{port}")
    };
    for (separator, part) in [('/', field("path")), ('?', field("query"))] {
        if !part.is_empty() {
            url.push(separator);
            url += part.strip_prefix(separator).unwrap_or(&part);
        }
    }
    (url, field("transport"))
}

impl AgentUpdate<'_> {
    /// Returns the card with the fields that A2A requires, and without those of an index.
    fn stored_card(&self) -> Result<AgentCard, AiError> {
        let card = self.card.clone();
        require_field("agentCard.name", &card.name)?;
        require_field("agentCard.version", &card.version)?;
        require_field("agentCard.protocolVersion", &card.protocol_version)?;
        require_field("agentCard.preferredTransport", &card.preferred_transport)?;
        require_field("agentCard.url", &card.url)?;

        if card.name.chars().count() > NAME_CHARS_MAX {
            return Err(AiError::Invalid(format!(
                "the name of an agent has at most {NAME_CHARS_MAX} characters"
            )));
        }
        if !["", "URL", "SERVICE"].contains(&self.registration_type) {
            return Err(AiError::Invalid(
                "`registrationType` must be `URL` or `SERVICE`".to_owned(),
            ));
        }

        Ok(AgentCard {
            description: Some(card.description.unwrap_or_default()),
            capabilities: Some(card.capabilities.unwrap_or_default()),
            skills: Some(card.skills.unwrap_or_default()),
            default_input_modes: Some(card.default_input_modes.unwrap_or_default()),
            default_output_modes: Some(card.default_output_modes.unwrap_or_default()),
            registration_type: self.registration_type.to_owned(),
            latest_version: false,
            latest_published_version: String::new(),
            version_details: Vec::new(),
            ..card
        })
    }
}

fn set_latest_version(index: &mut AgentCard, version: &str) {
    version.clone_into(&mut index.latest_published_version);
    for entry in &mut index.version_details {
        entry.latest = entry.version == version;
        if entry.latest {
            entry.updated_at = current_timestamp();
        }
    }
}

/// Adds a version to an index, which then describes the agent with that card.
fn add_to_index(index: &mut AgentCard, card: &AgentCard) {
    if index
        .version_details
        .iter()
        .all(|entry| entry.version != card.version)
    {
        index.version_details.push(AgentVersion {
            version: card.version.clone(),
            created_at: current_timestamp(),
            updated_at: current_timestamp(),
            latest: false,
        });
    }

    *index = AgentCard {
        protocol_version: card.protocol_version.clone(),
        name: card.name.clone(),
        description: card.description.clone(),
        version: card.version.clone(),
        icon_url: card.icon_url.clone(),
        capabilities: card.capabilities.clone(),
        skills: card.skills.clone(),
        registration_type: card.registration_type.clone(),
        ..std::mem::take(index)
    };
}

impl Catalog<'_> {
    fn find_agent_index(&self, name: &str) -> Result<Option<Stored<AgentCard>>, AiError> {
        self.read_document(AGENT_INDEXES, &encode_agent_name(name))
    }

    fn agent_index(&self, name: &str) -> Result<Stored<AgentCard>, AiError> {
        self.find_agent_index(name)?
            .ok_or_else(|| AiError::NoAgent(name.to_owned()))
    }

    pub(super) fn agent_service(&self, name: &str, version: &str) -> ItemName {
        self.service_name(
            ENDPOINTS_GROUP,
            format!("{}::{version}", encode_agent_name(name)),
        )
    }

    /// Returns the index of each agent. Other configurations in the group are no agents.
    pub(in crate::api) fn list_agents(&self) -> Vec<AgentCard> {
        let indexes = self.list_documents(AGENT_INDEXES, "versionDetails");
        indexes.into_iter().map(|index| index.document).collect()
    }

    pub(in crate::api) async fn list_agent_versions(
        &self,
        name: &str,
    ) -> Result<Vec<AgentVersion>, AiError> {
        Ok(self
            .confirm_miss(|| self.agent_index(name))
            .await?
            .document
            .version_details)
    }

    pub(in crate::api) fn agent_config_name(card: &AgentCard) -> String {
        format!(
            "{AGENT_VERSIONS}/{}",
            version_data_id(&card.name, &card.version)
        )
    }

    fn stored_agent_card(&self, name: &str, version: &str) -> Result<AgentCard, AiError> {
        let index = self.agent_index(name)?.document;
        let version = if version.is_empty() {
            &index.latest_published_version
        } else {
            version
        };

        let stored =
            self.read_document::<AgentCard>(AGENT_VERSIONS, &version_data_id(name, version))?;
        let card = stored
            .map(|stored| stored.document)
            .filter(|card| card.version == version);
        Ok(AgentCard {
            latest_version: version == index.latest_published_version,
            ..card.ok_or_else(|| AiError::NoAgentVersion(name.to_owned(), version.to_owned()))?
        })
    }

    /// Returns a version, or the latest one. For the type `SERVICE`, its endpoints replace its URLs.
    pub(in crate::api) async fn read_agent(
        &self,
        name: &str,
        version: &str,
        registration_type: &str,
    ) -> Result<AgentCard, AiError> {
        let mut card = self
            .confirm_miss(|| self.stored_agent_card(name, version))
            .await?;
        let registration_type = if registration_type.is_empty() {
            &card.registration_type
        } else {
            registration_type
        };
        if !registration_type.eq_ignore_ascii_case("SERVICE") {
            return Ok(card);
        }

        let instances = self
            .instances(&self.agent_service(name, &card.version))
            .await?;
        let endpoints = Vec::from_iter(
            instances
                .iter()
                .filter(|it| it.healthy)
                .map(describe_endpoint),
        );
        let is_preferred = |(_, transport): &&(String, String)| {
            transport.eq_ignore_ascii_case(&card.preferred_transport)
        };
        let mut candidates = Vec::from_iter(endpoints.iter().filter(is_preferred));
        if candidates.is_empty() {
            candidates.extend(&endpoints);
        }

        // A random choice spreads the clients that use only the main URL.
        let Some(choice) = usize::from_le_bytes(random_bytes()).checked_rem(candidates.len())
        else {
            return Ok(card);
        };
        (card.url, card.preferred_transport) = candidates[choice].clone();
        let interfaces = endpoints
            .iter()
            .map(|(url, transport)| json!({ "url": url, "transport": transport }));
        card.additional_interfaces = Some(interfaces.collect());
        // The field of A2A 1.0 would still name the card's own URLs.
        card.other.remove("supportedInterfaces");
        Ok(card)
    }

    fn agent_index_command(&self, index: &Stored<AgentCard>) -> Result<Command, AiError> {
        let name = &index.document.name;
        let key = self.key(AGENT_INDEXES, &encode_agent_name(name))?;
        let publish =
            self.publish_command(key, (name, "nacos.internal.config=agent"), &index.document);
        Ok(publish.expecting(Some(index.version)))
    }

    /// Returns the command that stores a card. An application that starts again needs none.
    fn plan_agent_update(&self, update: &AgentUpdate<'_>) -> Result<Option<Command>, AiError> {
        let mut card = update.stored_card()?;
        let name = card.name.clone();
        let exists = || AiError::Exists(format!("the agent {name}"));
        let mut index = match (self.find_agent_index(&name)?, update.mode) {
            // A configuration of a team that has named its group `agent` must not be replaced.
            (Some(index), _) if index.document.version_details.is_empty() => return Err(exists()),
            (Some(_), WriteMode::Create) => return Err(exists()),
            (None, WriteMode::Update) => return Err(AiError::NoAgent(name)),
            (index, _) => index.unwrap_or_default(),
        };

        let data_id = version_data_id(&name, &card.version);
        let stored = self.read_document::<AgentCard>(AGENT_VERSIONS, &data_id)?;
        // Version `b-1` of the agent `a` has the same data ID as version `1` of `a-b`.
        if stored
            .as_ref()
            .is_some_and(|stored| stored.document.name != name)
        {
            return Err(AiError::Exists(format!(
                "the configuration {AGENT_VERSIONS}/{data_id}"
            )));
        }
        let is_new = index
            .document
            .version_details
            .iter()
            .all(|it| it.version != card.version);
        if !is_new && stored.is_some() && update.mode == WriteMode::AddVersion {
            return Ok(None);
        }

        if card.registration_type.is_empty() {
            card.registration_type
                .clone_from(&index.document.registration_type);
        }
        add_to_index(&mut index.document, &card);
        if update.is_latest || index.version == 0 {
            set_latest_version(&mut index.document, &card.version);
        }

        let key = self.key(AGENT_VERSIONS, &data_id)?;
        let publish =
            self.publish_command(key, (&name, "nacos.internal.config=agent-version"), &card);
        let changes = vec![publish, self.agent_index_command(&index)?];
        Ok(Some(if is_new {
            Command::Register(changes)
        } else {
            Command::Batch(changes)
        }))
    }

    pub(in crate::api) async fn write_agent(
        &self,
        update: &AgentUpdate<'_>,
    ) -> Result<(), AiError> {
        self.commit(|| Ok((self.plan_agent_update(update)?, ())))
            .await
    }

    /// Returns the command that removes one version, or all for an empty `version`.
    pub(in crate::api) fn plan_agent_removal(
        &self,
        name: &str,
        version: &str,
    ) -> Result<Command, AiError> {
        let mut index = self.agent_index(name)?;
        let is_removed = |entry: &mut AgentVersion| version.is_empty() || entry.version == version;
        let removed = Vec::from_iter(index.document.version_details.extract_if(.., is_removed));
        if removed.is_empty() {
            return Err(AiError::NoAgentVersion(name.to_owned(), version.to_owned()));
        }

        let mut changes = Vec::new();
        if let Some(newest) = index.document.version_details.last().cloned() {
            if index.document.latest_published_version == version {
                set_latest_version(&mut index.document, &newest.version);
            }
            index
                .document
                .version
                .clone_from(&index.document.latest_published_version);
            changes.push(self.agent_index_command(&index)?);
        } else {
            let removal = self.remove_command(AGENT_INDEXES, &encode_agent_name(name));
            changes.extend(removal.map(|removal| removal.expecting(Some(index.version))));
        }

        for entry in removed {
            changes.extend(
                self.remove_command(AGENT_VERSIONS, &version_data_id(name, &entry.version)),
            );
        }
        Ok(Command::Batch(changes))
    }

    pub(in crate::api) async fn remove_agent(
        &self,
        name: &str,
        version: &str,
    ) -> Result<(), AiError> {
        self.commit(|| Ok((Some(self.plan_agent_removal(name, version)?), ())))
            .await
    }
}
