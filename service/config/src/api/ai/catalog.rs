//! Reads and writes the JSON documents of one namespace with the rights of one caller.

use std::borrow::Cow;

use diwan_core_auth::{ItemKind, Items, Principal, displayed_namespace};
use diwan_wire_admin::ai::AiServiceKind;
use diwan_wire_calendar::DateTime;
use diwan_wire_nacos::{Code, Failure, Instance, ItemName};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::AiError;
use crate::api::secrets::Recipient;
use crate::api::{ChangeError, Configuration, UnconfirmedRead};
use crate::state::ai_groups::{AGENT_INDEXES, MCP_INDEXES};
use crate::state::{About, Command, KeptMetadata, Key, Publish, Rejection};

/// Number of attempts to change an index that other clients change too.
const ATTEMPTS_MAX: usize = 50;

/// The treatment of a server or an agent that exists, or does not.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::api) enum WriteMode {
    /// The name must be new.
    Create,
    /// The name must exist. The version may be new.
    Update,
    /// The version must be new.
    AddVersion,
}

#[derive(Clone, Copy)]
pub(in crate::api) enum Right {
    Read,
    Register,
    Write,
}

#[derive(Clone, Copy)]
pub(in crate::api) struct Catalog<'a> {
    pub(super) configuration: &'a Configuration,
    pub(super) caller: &'a Principal,
    /// The stored ID.
    pub(super) namespace: &'a str,
    /// Whether the documents are read by a client, which receives the values of secrets.
    replaces_secrets: bool,
}

/// A document with the version of its configuration.
#[derive(Default)]
pub(super) struct Stored<T> {
    pub(super) document: T,
    pub(super) version: u64,
}

/// Returns the current time in the format of Nacos' documents.
pub(super) fn current_timestamp() -> String {
    let now = DateTime::from_unix_ms(diwan_core_clock::unix_ms().cast_signed());
    format!("{}T{:.8}Z", now.date, now.time().to_string())
}

impl<'a> Catalog<'a> {
    pub(in crate::api) fn new(
        configuration: &'a Configuration,
        caller: &'a Principal,
        namespace: &'a str,
    ) -> Self {
        Self {
            configuration,
            caller,
            namespace: if namespace == "public" { "" } else { namespace },
            replaces_secrets: false,
        }
    }

    /// Fails unless the caller has `right` on the indexes of one kind. This precedes every other
    /// check, so that no error reveals what exists.
    pub(in crate::api) fn require(
        self,
        kind: AiServiceKind,
        right: Right,
    ) -> Result<Self, AiError> {
        let group = match kind {
            AiServiceKind::Mcp => MCP_INDEXES,
            AiServiceKind::Agent => AGENT_INDEXES,
        };
        let indexes = Items {
            group,
            ..Items::all(ItemKind::Config, self.namespace)
        };

        match right {
            Right::Read => _ = self.caller.read(indexes)?,
            Right::Register => _ = self.caller.register(indexes)?,
            Right::Write => _ = self.caller.write(indexes)?,
        }
        Ok(self)
    }

    /// Spring AI Alibaba's clients and operators' tools share the admin routes. A caller who may
    /// edit a document and is not a recipient gets its placeholders.
    pub(in crate::api) async fn read_as_client_or_editor<
        T,
        F: Future<Output = Result<T, AiError>>,
    >(
        self,
        kind: AiServiceKind,
        read: impl Fn(Self) -> F,
    ) -> Result<T, AiError> {
        match read(self.with_secrets()).await {
            Err(AiError::Other(failure))
                if failure.code == Code::Forbidden && self.require(kind, Right::Write).is_ok() =>
            {
                read(self).await
            }
            result => result,
        }
    }

    pub(super) fn with_secrets(self) -> Self {
        Self {
            replaces_secrets: true,
            ..self
        }
    }

    pub(super) fn namespace_id(&self) -> &str {
        displayed_namespace(self.namespace)
    }

    pub(super) fn key(&self, group: &str, data_id: &str) -> Result<Key, AiError> {
        Ok(Key::new(self.namespace, group, data_id)?)
    }

    pub(super) fn read_document<T: DeserializeOwned>(
        &self,
        group: &str,
        data_id: &str,
    ) -> Result<Option<Stored<T>>, AiError> {
        let Ok(key) = self.key(group, data_id) else {
            return Ok(None);
        };
        let key = self.caller.read(key)?;
        let item = self.configuration.item(&key).unwrap_or_default();
        let Some(mut release) = item.live.as_ref().map(Cow::Borrowed) else {
            return Ok(None);
        };

        if self.replaces_secrets {
            let replaced =
                self.configuration
                    .replace_secrets(Recipient::Nacos(self.caller), &key, release);
            release = replaced.map_err(Failure::from)?;
        }
        // The parser's message could quote a secret.
        let document = serde_json::from_str(&release.content).map_err(|error| {
            let message = format!(
                "the configuration {} is invalid at line {}, column {}",
                *key,
                error.line(),
                error.column()
            );
            Failure::new(Code::ServerError, message)
        })?;
        Ok(Some(Stored {
            document,
            version: item.version(),
        }))
    }

    /// Returns the valid documents of a group whose JSON contains `text`.
    pub(super) fn list_documents<T: DeserializeOwned>(
        &self,
        group: &str,
        text: &str,
    ) -> Vec<Stored<T>> {
        let start = Key::start_of(self.namespace, group);
        let documents = self
            .configuration
            .scan_after(self.caller, Some(start))
            .take_while(|(key, _)| key.namespace == self.namespace && key.group == group)
            .filter_map(|(_, item)| {
                let live = item
                    .live
                    .as_ref()
                    .filter(|live| live.content.contains(text))?;
                Some(Stored {
                    document: serde_json::from_str(&live.content).ok()?,
                    version: item.version(),
                })
            });
        documents.collect()
    }

    /// Runs `lookup`, and again on a current copy of the log before it reports a miss.
    pub(super) async fn confirm_miss<T>(
        &self,
        lookup: impl Fn() -> Result<T, AiError>,
    ) -> Result<T, AiError> {
        match lookup() {
            Err(error) if error.is_not_found() => {
                self.catch_up().await?;
                lookup()
            }
            result => result,
        }
    }

    pub(super) async fn catch_up(&self) -> Result<(), AiError> {
        if self.configuration.is_ready().await {
            Ok(())
        } else {
            Err(UnconfirmedRead.into())
        }
    }

    /// Returns the command that stores a document of the server or agent `owner`.
    pub(super) fn publish_command(
        &self,
        key: Key,
        (owner, tags): (&str, &str),
        document: &impl Serialize,
    ) -> Command {
        Command::Publish(Publish {
            key,
            about: About {
                kind: "json".to_owned(),
                tags: tags.to_owned(),
                application: owner.to_owned(),
                author: self.caller.name().unwrap_or_default().to_owned(),
                ..About::default()
            },
            kept: KeptMetadata::default(),
            expected_md5: None,
            gray: None,
            content: serde_json::to_string(document).unwrap_or_default().into(),
        })
    }

    /// Returns the command that removes a document, if it exists.
    pub(super) fn remove_command(&self, group: &str, data_id: &str) -> Option<Command> {
        let key = self.key(group, data_id).ok()?;
        self.configuration
            .item(&Principal::unrestricted().read(key.clone()).ok()?)?
            .live
            .as_ref()?;
        Some(Command::Remove { key, gray: None })
    }

    /// Commits the command that `plan` returns, if any. If its index has changed meanwhile, it
    /// plans again.
    pub(super) async fn commit<T>(
        &self,
        plan: impl Fn() -> Result<(Option<Command>, T), AiError>,
    ) -> Result<T, AiError> {
        for _ in 0..ATTEMPTS_MAX {
            self.catch_up().await?;
            let (command, result) = plan()?;
            let Some(command) = command else {
                return Ok(result);
            };
            match self.configuration.apply_change(self.caller, command).await {
                Ok(_) => return Ok(result),
                Err(ChangeError::Refused(Rejection::Outdated)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(ChangeError::Refused(Rejection::Outdated).into())
    }

    pub(super) async fn instances(&self, service: &ItemName) -> Result<Vec<Instance>, AiError> {
        let registry = self.configuration.registry()?;
        Ok(registry.listed_instances(self.caller, service).await?)
    }

    pub(super) fn service_name(&self, group: &str, name: String) -> ItemName {
        ItemName {
            namespace: self.namespace_id().to_owned(),
            group: group.to_owned(),
            name,
        }
    }
}
