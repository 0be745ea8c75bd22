//! Handlers for the configuration requests that Nacos clients send over gRPC.
//!
//! Source: alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/remote

use std::collections::BTreeSet;
use std::sync::Arc;

use diwan_core_auth::Principal;
use diwan_wire_nacos::{
    ClientSetup, Code, ConfigKey, ConfigListen, ConfigPublish, ConfigQuery, ConfigRemove, Failure,
    Payload, Request, push_payload, response_payload,
};
use serde::Serialize;
use serde_json::json;
use tokio::sync::mpsc;
use tonic::Status;

use super::grpc::{Connection, Session};
use super::listened_keys::ListenedKeys;
use super::login::forbidden_failure;
use super::{
    ChangeError, ClientValue, Configuration, FormatCheck, Labels, SecretError, SharedConfiguration,
};
use crate::state::{About, Audience, Client, Command, KeptMetadata, Key, Publish, Rejection};

/// Maximum number of configurations that one connection may watch. The Nacos Java client watches up
/// to 3,000 per connection and opens another connection for more.
const WATCHED_KEYS_MAX: usize = 100_000;

/// Request header with which a Nacos client selects a tagged gray release.
pub(super) const TAG_HEADER: &str = "Vipserver-Tag";
/// Name of the gray release that a publish request with `betaIps` creates.
pub(super) const BETA_GRAY_NAME: &str = "beta";
/// Name of the client label that holds the value of the `Vipserver-Tag` header.
const TAG_LABEL: &str = "tag";

pub(super) fn server_check_response(connection: &Connection) -> Payload {
    let body = json!({
        "connectionId": connection.name(),
        "supportAbilityNegotiation": true,
    });
    response_payload("ServerCheckResponse", Ok(body))
}

/// Creates the connection's session from the client's setup request, and acknowledges the setup if
/// the client supports that.
pub(super) async fn start_session(
    configuration: &Configuration,
    connection: &Connection,
    payload: &Payload,
    setup: ClientSetup,
    pushes: mpsc::Sender<Result<Payload, Status>>,
) {
    let reported_ip = payload
        .metadata
        .as_ref()
        .map(|metadata| metadata.client_ip.clone());
    let client = Client {
        ip: reported_ip
            .filter(|ip| !ip.is_empty())
            .unwrap_or_else(|| connection.peer.ip().to_string()),
        application: setup.labels.get("AppName").cloned().unwrap_or_default(),
        labels: setup.labels,
    };

    tracing::debug!(
        connection = connection.id,
        ip = client.ip,
        version = setup.client_version,
        "Nacos client connected"
    );

    let watcher = configuration
        .watchers()
        .register_client(client.clone(), connection.peer.ip());
    let routing = configuration.routing.current();
    let session = Session::new(
        client,
        setup.client_version,
        pushes.clone(),
        watcher,
        &routing,
    );
    let push_id = session.next_push_id();
    // The caller has checked that the connection has no session yet.
    let _ = connection.session.set(session);

    // Older clients send no ability table. They do not support this acknowledgement and do not wait
    // for it.
    if setup.ability_table.is_some() {
        let abilities = json!({ "abilityTable": {
            "supportPersistentInstanceByGrpc": true,
            "fuzzyWatch": true,
            "lock": true,
            "mcp": true,
            "agent": true,
        } });
        let _ = pushes
            .send(Ok(push_payload("SetupAckRequest", push_id, abilities)))
            .await;
    }
}

/// Returns the Nacos response class for a request. Clients expect most errors in this class as well.
pub(super) fn response_class(request: &Request) -> &'static str {
    match request {
        Request::ConfigQuery(_) => "ConfigQueryResponse",
        Request::ConfigPublish(_) => "ConfigPublishResponse",
        Request::ConfigRemove(_) => "ConfigRemoveResponse",
        Request::ConfigListen(_) => "ConfigChangeBatchListenResponse",
        Request::Instance(_) | Request::PersistentInstance(_) => "InstanceResponse",
        Request::BatchInstance(_) => "BatchInstanceResponse",
        Request::Subscribe(_) => "SubscribeServiceResponse",
        Request::ServiceQuery(_) => "QueryServiceResponse",
        Request::ServiceList(_) => "ServiceListResponse",
        Request::FuzzyWatch(kind, _) => kind.response_class(),
        Request::Lock(_) => "LockOperationResponse",
        Request::Ai(request) => super::ai::response_class(request),
        _ => "ErrorResponse",
    }
}

/// Describes a publish or remove request for the audit log. Returns `None` for other requests.
pub(super) fn describe_change(request: &Request) -> Option<String> {
    let describe = |verb, tenant: &str, group: &str, data_id: &str| {
        Some(format!("{verb} {data_id} of {group} in {tenant:?}"))
    };
    match request {
        Request::ConfigPublish(change) => {
            describe("publish", &change.tenant, &change.group, &change.data_id)
        }
        Request::ConfigRemove(change) => {
            describe("remove", &change.tenant, &change.group, &change.data_id)
        }
        Request::Ai(request) => super::ai::describe_release(request),
        _ => None,
    }
}

/// Returns the author of a publish: the user that the request names, or else the caller.
pub(super) fn release_author<'a>(
    parameter: impl Fn(&str) -> Option<&'a str>,
    caller: &Principal,
    client: &Client,
) -> String {
    let named = ["src_user", "srcUser"]
        .into_iter()
        .filter_map(parameter)
        .find(|user| !user.is_empty());
    named.or(caller.name()).unwrap_or(&client.ip).to_owned()
}

/// Builds a release's metadata from request parameters, accepting the parameter names of all Nacos
/// API versions. As in Nacos, absent tags and an absent application stay unchanged, and empty ones
/// are erased.
///
/// Source: alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/service/repository/extrnal/ExternalConfigInfoPersistServiceImpl.java
pub(super) fn release_metadata<'a>(
    parameter: impl Fn(&str) -> Option<&'a str>,
    caller: &Principal,
    client: &Client,
) -> (About, KeptMetadata) {
    let text = |name| parameter(name).unwrap_or_default().to_owned();
    let tags = match parameter("config_tags") {
        tags @ (None | Some("")) => parameter("configTags").or(tags),
        tags => tags,
    };

    let about = About {
        kind: text("type"),
        tags: tags.unwrap_or_default().to_owned(),
        description: text("desc"),
        application: text("appName"),
        encrypted_data_key: text("encryptedDataKey"),
        author: release_author(&parameter, caller, client),
    };
    let kept = KeptMetadata {
        tags: tags.is_none(),
        application: parameter("appName").is_none(),
        ..KeptMetadata::default()
    };
    (about, kept)
}

/// Returns the session's client identity, with the request's tag added as a label if there is one.
fn client_with_tag(session: &Session, tag: Option<&str>) -> Client {
    let mut client = session.client.clone();
    if let Some(tag) = tag.filter(|tag| !tag.is_empty()) {
        client.labels.insert(TAG_LABEL.into(), tag.to_owned());
    }
    client
}

fn parse_key(tenant: &str, group: &str, data_id: &str) -> Result<Key, Failure> {
    Key::new(tenant, group, data_id).map_err(|error| Failure::new(Code::BadParameter, error))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ConfigContent {
    content: Arc<str>,
    md5: String,
    content_type: String,
    encrypted_data_key: String,
    last_modified: u64,
}

pub(super) async fn query_config(
    configuration: &Configuration,
    caller: &Principal,
    session: &Session,
    payload: &Payload,
    query: &ConfigQuery,
) -> Result<Payload, Failure> {
    const CLASS: &str = "ConfigQueryResponse";
    let tag = payload.header(TAG_HEADER).or(Some(&*query.tag));
    let key = parse_key(&query.tenant, &query.group, &query.data_id)?;
    let key = caller.read(key).map_err(forbidden_failure)?;

    let client = client_with_tag(session, tag);
    let release = configuration
        .find(|| configuration.served_release(caller, &key, &client))
        .await?
        .transpose()?;

    session
        .watcher
        .record_read(&key, release.as_ref().map_or("", |found| &found.md5));

    let release = release.ok_or_else(|| Failure::new(Code::NotFound, "config data not exist"))?;
    let revision = release.revision;
    let encode = || {
        let content = ConfigContent {
            content: release.content,
            md5: release.md5,
            content_type: if release.about.kind.is_empty() {
                "text".into()
            } else {
                release.about.kind
            },
            encrypted_data_key: release.about.encrypted_data_key,
            last_modified: release.at_ms,
        };
        response_payload(CLASS, Ok(content))
    };

    Ok(match revision {
        // A value that has secrets or is derived from the lanes has no revision to use as a cache key.
        0 => encode(),
        _ => configuration
            .message_cache
            .get_or_encode((CLASS, revision, ""), encode),
    })
}

impl From<ChangeError> for Failure {
    fn from(error: ChangeError) -> Self {
        let code = match &error {
            ChangeError::Refused(Rejection::Changed(_)) => Code::Conflict,
            ChangeError::Refused(Rejection::Protected(_)) => Code::Forbidden,
            ChangeError::Secret(SecretError::MissingKey { .. }) => Code::ServerError,
            ChangeError::Refused(_) | ChangeError::Form(_) | ChangeError::Secret(_) => {
                Code::BadParameter
            }
            ChangeError::TooLarge | ChangeError::BatchTooLarge => Code::TooLarge,
            ChangeError::Denied(_) => Code::Forbidden,
            ChangeError::Log(_) | ChangeError::Behind | ChangeError::NotUpgraded => {
                Code::ServerError
            }
        };
        Self::new(code, error)
    }
}

/// Converts the Nacos parameters `betaIps` and `tag` to a gray release name and audience. Returns
/// `None` if both are empty.
pub(super) fn parse_gray_release(
    beta_ips: &str,
    tag: &str,
) -> Result<Option<(String, Audience)>, Failure> {
    if !beta_ips.is_empty() {
        let ips = beta_ips.split(',').map(|ip| ip.trim().parse());
        let ips: Result<BTreeSet<_>, _> = ips.collect();
        let ips = ips.map_err(|_| {
            Failure::new(
                Code::BadParameter,
                format!("invalid betaIps {beta_ips:?}: expected comma-separated IP addresses"),
            )
        });
        return Ok(Some((BETA_GRAY_NAME.into(), Audience::Ips(ips?))));
    }

    Ok((!tag.is_empty()).then(|| {
        let audience = Audience::Label {
            name: TAG_LABEL.into(),
            value: tag.to_owned(),
        };
        (format!("tag_{tag}"), audience)
    }))
}

pub(super) async fn publish_config(
    configuration: &Configuration,
    caller: &Principal,
    session: &Session,
    request: ConfigPublish,
) -> Result<Payload, Failure> {
    let parameter = |name: &str| request.addition_map.get(name)?.as_deref();
    let (about, kept) = release_metadata(parameter, caller, &session.client);
    let [beta_ips, tag] = ["betaIps", "tag"].map(|name| parameter(name).unwrap_or_default());

    let publish = Publish {
        key: parse_key(&request.tenant, &request.group, &request.data_id)?,
        about,
        kept,
        expected_md5: request.cas_md5.clone().filter(|md5| !md5.is_empty()),
        gray: parse_gray_release(beta_ips, tag)?,
        content: request.content.as_str().into(),
    };

    publish_or_create(configuration, caller, publish, FormatCheck::Reject).await?;
    Ok(response_payload("ConfigPublishResponse", Ok(())))
}

/// Publishes for a Nacos client. It logs a rejection or a warning about the format, because the
/// Java client reports only `true` or `false`.
pub(super) async fn publish_or_create(
    configuration: &Configuration,
    caller: &Principal,
    publish: Publish,
    format_check: FormatCheck,
) -> Result<(), Failure> {
    let key = &publish.key;
    let author = &publish.about.author;
    let result = if publish.content.trim().is_empty() {
        Err(Failure::new(Code::BadParameter, "content is blank"))
    } else {
        let result = compare_and_set(configuration, caller, &publish, format_check).await;
        result.map(drop).map_err(Failure::from)
    };

    if result.is_ok()
        && let Some(warning) = configuration.format_warning(key, &publish.about, &publish.content)
        && configuration.rejection_log.try_log_line()
    {
        tracing::warn!(%key, author, "published content that applications may fail to load: {warning}");
    }

    if let Err(Failure { code, message }) = &result
        && configuration.rejection_log.try_log_line()
    {
        // Dubbo's providers routinely lose a compare-and-set and retry.
        if *code == Code::Conflict {
            tracing::info!(%key, author, "rejected a publish: {message}");
        } else {
            tracing::warn!(%key, author, "rejected a publish: {message}");
        }
    }
    result
}

/// Publishes with Nacos' compare-and-set, which creates a missing value whatever MD5 is expected.
/// Source: alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/service/repository/extrnal/ExternalConfigInfoPersistServiceImpl.java
///
/// This takes a second conditional command, "publish if there is no value". Both commands are
/// atomic and mean the same to every release of Diwan, so the log needs no new version.
async fn compare_and_set(
    configuration: &Configuration,
    caller: &Principal,
    publish: &Publish,
    format_check: FormatCheck,
) -> Result<u64, ChangeError> {
    let apply =
        |publish| configuration.apply_with_check(caller, Command::Publish(publish), format_check);

    match apply(publish.clone()).await {
        Err(ChangeError::Refused(Rejection::Changed(current))) if current.is_empty() => {
            let create = Publish {
                expected_md5: Some(current),
                ..publish.clone()
            };
            apply(create).await
        }
        result => result,
    }
}

pub(super) async fn remove_config(
    configuration: &Configuration,
    caller: &Principal,
    request: &ConfigRemove,
) -> Result<Payload, Failure> {
    let key = parse_key(&request.tenant, &request.group, &request.data_id)?;
    remove_tagged(configuration, caller, key, &request.tag).await?;
    Ok(response_payload("ConfigRemoveResponse", Ok(())))
}

/// Removes the live value, or the gray release for `tag` if the tag is not empty. A missing value
/// is not an error.
pub(super) async fn remove_tagged(
    configuration: &Configuration,
    caller: &Principal,
    key: Key,
    tag: &str,
) -> Result<(), Failure> {
    let gray = (!tag.is_empty()).then(|| format!("tag_{tag}"));
    remove_release(configuration, caller, key, gray).await
}

/// Removes the live value, or the gray release named `gray`. A missing one is not an error.
pub(super) async fn remove_release(
    configuration: &Configuration,
    caller: &Principal,
    key: Key,
    gray: Option<String>,
) -> Result<(), Failure> {
    let remove = Command::Remove { key, gray };
    Ok(configuration.apply_removal(caller, remove).await?)
}

/// Adds or removes a batch of listeners. The response names the added configurations for which the
/// client's MD5 is outdated.
pub(super) async fn update_listeners(
    configuration: &Configuration,
    caller: &Principal,
    session: &Session,
    request: ConfigListen,
) -> Result<Payload, Failure> {
    const CLASS: &str = "ConfigChangeBatchListenResponse";
    let mut watched = Vec::new();
    if request.listen
        && session.watcher.watched_key_count() + request.config_listen_contexts.len()
            > WATCHED_KEYS_MAX
    {
        let message = format!("a connection may watch at most {WATCHED_KEYS_MAX} configurations");
        return Err(Failure::new(Code::TooMany, message));
    }

    // A rejected request must not register any of its listeners.
    let mut keys = ListenedKeys::new(caller);
    let mut contexts = Vec::new();
    for context in request.config_listen_contexts {
        let key = keys.add(&context.tenant, &context.group, &context.data_id);
        contexts.extend(key.map(|key| (key, context)));
    }
    keys.finish()?;

    for (key, context) in contexts {
        if !request.listen {
            session.watcher.unwatch_key(&key);
            continue;
        }
        // Register the listener before comparing MD5s, so that a change in between is not missed.
        let client_value = ClientValue {
            md5: configuration.recorded_md5(caller, &key, &context.md5),
            namespace: context.tenant.clone(),
        };
        session.watcher.watch_key(key.clone(), client_value);
        watched.push((key, context));
    }

    let client_md5s: Vec<_> = watched
        .iter()
        .map(|(key, context)| (key, &*context.md5))
        .collect();
    let outdated = configuration
        .check_outdated((caller, &session.client), &client_md5s)
        .await?;

    let mut changed = Vec::new();
    // The revision is the cache key below, where exactly one configuration has changed.
    let mut revision = 0;
    for ((key, context), is_outdated) in watched.into_iter().zip(outdated) {
        if is_outdated {
            revision = configuration.item_revision(&key);
            changed.push(ConfigKey {
                data_id: context.data_id,
                group: context.group,
                tenant: context.tenant,
            });
        }
    }

    let encode = || response_payload(CLASS, Ok(json!({ "changedConfigs": changed })));
    Ok(match &changed[..] {
        // After a change, many clients listen again at the same time, so cache the common
        // responses.
        [] => configuration
            .message_cache
            .get_or_encode((CLASS, 0, ""), encode),
        [entry] if revision > 0 => configuration
            .message_cache
            .get_or_encode((CLASS, revision, &entry.tenant), encode),
        _ => encode(),
    })
}

/// Pushes change notifications to a client until its stream closes. The client then fetches the new
/// values itself.
pub(super) async fn push_change_notifications(
    configuration: SharedConfiguration,
    connection: Arc<Connection>,
) {
    let Some(session) = connection.session.get() else {
        return;
    };

    let mut stopping = configuration.stopping.subscribe();
    loop {
        let changed = tokio::select! {
            changed = session.watcher.next_changes() => changed,
            () = async { drop(stopping.wait_for(|stopping| *stopping).await) } => {
                // A reset request without an address makes the client pick the next server from its
                // own list.
                let request = push_payload("ConnectResetRequest", session.next_push_id(), json!({}));
                let _ = session.pushes.send(Ok(request)).await;
                return;
            }
        };

        configuration.pacer.wait_for_send_time().await;
        for (key, client_value) in changed {
            // The change does not affect this client, for example a gray release for other clients.
            // With secrets, only the client's next request shows which values it may have.
            if configuration.md5(&key, &session.client) == client_value.md5
                && configuration.secrets_enabled_in(&key.namespace).is_none()
            {
                continue;
            }

            const CLASS: &str = "ConfigChangeNotifyRequest";
            let revision = configuration.item_revision(&key);
            let namespace = client_value.namespace;
            let subject = (CLASS, revision, &*namespace);
            // Use the revision as the request ID, so that all clients can share one encoded
            // message. Acknowledgements are ignored, so the ID need not be unique.
            let encode = || {
                let changed = ConfigKey {
                    data_id: key.data_id.clone(),
                    group: key.group.clone(),
                    tenant: namespace.clone(),
                };
                push_payload(CLASS, revision, changed)
            };

            let request = match revision {
                // The deleted configuration has been evicted, so it has no revision to use as a
                // cache key.
                0 => encode(),
                _ => configuration.message_cache.get_or_encode(subject, encode),
            };
            if session.pushes.send(Ok(request)).await.is_err() {
                return;
            }
        }
    }
}

/// Returns the labels of an HTTP client. The tag is its only label.
pub(super) fn tag_labels(tag: Option<&str>) -> Labels {
    tag.map(|tag| (TAG_LABEL.to_owned(), tag.to_owned()))
        .into_iter()
        .collect()
}
