//! The admin API for configuration items.

use std::collections::BTreeMap;

use axum::extract::DefaultBodyLimit;
use axum::{Json, Router};
use diwan_admin::config::{
    self as api, ConfigItem, ConfigItemList, GrayRelease, PublishRequest, ReleaseAction,
    ReleaseMetadata, UnreachableNode, Watcher, WatcherList, WatcherQuery,
};
use diwan_admin::server::{Call, Handlers, Reply};
use diwan_admin::{ApiError, ErrorCode, Revision};
use diwan_auth::Principal;

use super::{ADMIN_BODY_BYTES_MAX, ChangeError, Configuration};
use crate::state::{About, Audience, Command, Item, Key, KeyError, Publish, Rejection, Release};

/// Name of the gray release that `diwan config rollout` creates.
const ROLLOUT: &str = "rollout";
const DEFAULT_LIMIT: usize = 1_000;

impl Configuration {
    /// Returns the admin API. Each request needs its caller's [`Principal`] as an extension.
    pub fn operator(self) -> Router {
        let api = Handlers(self.clone());
        let item = api
            .get(read)
            .merge(api.put(publish))
            .merge(api.delete(remove));
        Router::new()
            .route("/config/v1/items", api.get(list))
            .route("/config/v1/items/{namespace}/{group}/{data_id}", item)
            .route(
                "/config/v1/items/{namespace}/{group}/{data_id}/watchers",
                api.get(watchers),
            )
            .route(
                "/config/v1/items/{namespace}/{group}/{data_id}/{action}",
                api.post(act),
            )
            .layer(DefaultBodyLimit::max(ADMIN_BODY_BYTES_MAX))
            .merge(self.user_routes())
    }

    /// Applies a command on behalf of the request's caller.
    pub(super) async fn change_for(&self, call: &Call, command: Command) -> Reply<Revision> {
        let revision = self.change(call.extension()?, command).await?;
        Ok(Json(Revision { revision }))
    }
}

impl From<KeyError> for ApiError {
    fn from(error: KeyError) -> Self {
        Self::invalid(error)
    }
}

impl From<ChangeError> for ApiError {
    fn from(error: ChangeError) -> Self {
        let code = match error {
            ChangeError::Refused(Rejection::NotFound(_)) => ErrorCode::NotFound,
            ChangeError::Form(_) | ChangeError::TooLarge => ErrorCode::InvalidRequest,
            ChangeError::Denied(_) => ErrorCode::Forbidden,
            ChangeError::Refused(_) => ErrorCode::Conflict,
            ChangeError::NotUpgraded => ErrorCode::NotUpgraded,
            ChangeError::Log(_) | ChangeError::Behind => ErrorCode::Unavailable,
        };
        Self::new(code, error)
    }
}

impl From<ReleaseMetadata> for About {
    fn from(about: ReleaseMetadata) -> Self {
        Self {
            kind: about.kind,
            tags: about.tags,
            description: about.description,
            application: about.application,
            encrypted_data_key: about.encrypted_data_key,
            author: about.author,
        }
    }
}

fn parse_audience(audience: api::Audience) -> Result<Audience, ApiError> {
    Ok(match audience {
        api::Audience::Percent(percent) => Audience::Percent(percent),
        api::Audience::Label { name, value } => Audience::Label { name, value },
        api::Audience::Ips(ips) => {
            let ips: Result<_, _> = ips.iter().map(|ip| ip.parse()).collect();
            Audience::Ips(
                ips.map_err(|error| ApiError::invalid(format!("invalid audience: {error}")))?,
            )
        }
    })
}

fn describe_audience(audience: &Audience) -> api::Audience {
    match audience.clone() {
        Audience::Percent(percent) => api::Audience::Percent(percent),
        Audience::Label { name, value } => api::Audience::Label { name, value },
        Audience::Ips(ips) => api::Audience::Ips(ips.iter().map(ToString::to_string).collect()),
    }
}

fn describe_release(release: &Release, with_content: bool) -> api::Release {
    let about = release.about.clone();
    api::Release {
        number: release.number,
        revision: release.revision,
        at_ms: release.at_ms,
        md5: release.md5.clone(),
        about: ReleaseMetadata {
            kind: about.kind,
            tags: about.tags,
            description: about.description,
            application: about.application,
            encrypted_data_key: about.encrypted_data_key,
            author: about.author,
        },
        bytes: release.content.len(),
        content: with_content.then(|| release.content.to_string()),
    }
}

/// Describes an item without its gray and earlier releases.
pub(super) fn describe_live(key: &Key, item: &Item, with_content: bool) -> ConfigItem {
    ConfigItem {
        name: key.to_string(),
        namespace: key.namespace.clone(),
        group: key.group.clone(),
        data_id: key.data_id.clone(),
        revision: item.revision,
        live: item
            .live
            .as_ref()
            .map(|live| describe_release(live, with_content)),
        ..ConfigItem::default()
    }
}

fn describe(key: &Key, item: &Item, with_content: bool) -> ConfigItem {
    let grays = item.grays.iter().map(|(name, gray)| {
        let audience = describe_audience(&gray.audience);
        let release = describe_release(&gray.release, with_content);
        (name.clone(), GrayRelease { audience, release })
    });
    let earlier = item.earlier.iter().map(|one| describe_release(one, true));
    ConfigItem {
        grays: grays.collect(),
        earlier: with_content.then(|| earlier.collect()),
        ..describe_live(key, item, with_content)
    }
}

fn key(call: &Call) -> Result<Key, KeyError> {
    Key::new(
        call.path("namespace"),
        call.path("group"),
        call.path("data_id"),
    )
}

fn has_value(item: &Item) -> bool {
    item.live.is_some() || !item.grays.is_empty()
}

async fn list(configuration: Configuration, call: Call) -> Reply<ConfigItemList> {
    let query = call.list()?.limited(DEFAULT_LIMIT, usize::MAX);
    let items = configuration.scan(call.extension()?);
    let mut matches =
        items.filter(|(key, item)| has_value(item) && query.matches(&key.to_string()));
    let page = query.scan(&mut matches);
    let items = page
        .items
        .iter()
        .map(|(key, item)| describe(key, item, false));
    Ok(Json(ConfigItemList {
        items: items.collect(),
        more: page.more,
        total: page.total,
    }))
}

async fn read(configuration: Configuration, call: Call) -> Reply<ConfigItem> {
    let key = call.extension::<Principal>()?.read(key(&call)?)?;
    let lookup = || configuration.item(&key);
    let found = configuration
        .find(|| lookup().filter(|item| has_value(item)))
        .await;
    // A deleted configuration still has its history.
    let found = found.map_err(ApiError::unavailable)?.or_else(lookup);
    let found = found
        .ok_or_else(|| ApiError::not_found(format!("configuration {} does not exist", *key)))?;
    Ok(Json(describe(&key, &found, true)))
}

async fn publish(configuration: Configuration, call: Call) -> Reply<Revision> {
    let request: PublishRequest = call.json()?;
    let audience = request.audience.map(parse_audience).transpose()?;
    let publish = Publish {
        key: key(&call)?,
        about: request.about.into(),
        expected_md5: request.expected_md5,
        gray: audience.map(|audience| (ROLLOUT.to_owned(), audience)),
        content: request.content.into(),
    };
    configuration
        .change_for(&call, Command::Publish(publish))
        .await
}

async fn remove(configuration: Configuration, call: Call) -> Reply<Revision> {
    let key = key(&call)?;
    let remove = Command::Remove { key, gray: None };
    configuration.change_for(&call, remove).await
}

async fn act(configuration: Configuration, call: Call) -> Reply<Revision> {
    let key = key(&call)?;
    let request: ReleaseAction = call.json_or_default()?;
    let gray = request.gray.unwrap_or_else(|| ROLLOUT.to_owned());
    let command = match (call.path("action"), request.audience) {
        ("rollback", None) => Command::Rollback {
            key,
            number: request.number,
            author: request.author,
        },
        ("rollout", Some(audience)) => Command::Widen {
            key,
            gray,
            audience: parse_audience(audience)?,
        },
        ("promote", None) => Command::Promote { key, gray },
        ("halt", None) => Command::Remove {
            key,
            gray: Some(gray),
        },
        (action, _) => {
            return Err(ApiError::invalid(format!(
                "invalid action {action:?}: use rollout with an audience, or rollback, promote \
                 or halt without one"
            )));
        }
    };
    configuration.change_for(&call, command).await
}

/// Lists the clients that watch a configuration on any node, with the release that each client has.
async fn watchers(configuration: Configuration, call: Call) -> Reply<WatcherList> {
    let key = call.extension::<Principal>()?.read(key(&call)?)?;
    let (query, WatcherQuery { audience }) = (call.list()?, call.query()?);
    let audience = if audience.is_empty() {
        None
    } else {
        let parsed = serde_json::from_slice(audience.as_bytes());
        let parsed =
            parsed.map_err(|error| ApiError::invalid(format!("invalid audience: {error}")))?;
        Some(parse_audience(parsed)?)
    };
    let item = configuration.item(&key);
    let releases = item.iter().flat_map(|item| item.releases());
    let numbers: BTreeMap<String, u64> =
        releases.map(|one| (one.md5.clone(), one.number)).collect();
    let (mut watchers, mut silent) = (Vec::new(), Vec::new());
    for (node, result) in configuration.watching(&key).await {
        let clients = match result {
            Ok(clients) => clients,
            Err(error) => {
                silent.push(UnreachableNode { node, error });
                continue;
            }
        };
        for one in clients {
            if !query.matches(&one.ip) && !query.matches(&one.application) {
                continue;
            }
            let client = one.client();
            watchers.push(Watcher {
                node: node.clone(),
                release: numbers.get(&one.md5).copied(),
                is_current: configuration.md5(&key, &client) == one.md5,
                gets_it: audience
                    .as_ref()
                    .map(|it| it.has(&client, &key.to_string())),
                ip: one.ip,
                application: one.application,
                labels: one.labels,
                md5: one.md5,
            });
        }
    }
    let page = query.page(watchers);
    Ok(Json(WatcherList {
        watchers: page.items,
        more: page.more,
        total: page.total,
        silent,
    }))
}
