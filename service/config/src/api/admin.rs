//! The admin API for configuration items.

mod ai;
mod import;
mod import_accounts;
mod listeners;
mod namespaces;
mod proposals;
mod releases;
mod secrets;
mod transfer;

use axum::extract::DefaultBodyLimit;
use axum::{Json, Router};
use diwan_core_auth::Principal;
use diwan_wire_admin::config::{
    self as api, CheckSyntax, ConfigItem, ConfigItemList, GrayRelease, ItemQuery, PublishRequest,
    PublishResponse, ReleaseAction, ReleaseMetadata, SyntaxCheck, SyntaxProblem,
};
use diwan_wire_admin::routes::config as routes;
use diwan_wire_admin::server::{ApiRequest, ApiRouter, Reply};
use diwan_wire_admin::{ApiError, ErrorCode, ListQuery, Reason, Revision, SortOrder, VersionQuery};

use super::namespaces::is_description;
use super::users::stored_namespace;
use super::{ADMIN_BODY_BYTES_MAX, ChangeError, Configuration, FormatCheck, SecretError};
use crate::format::{FormatError, find_warning};
use crate::state::{
    About, Audience, Command, Item, KeptMetadata, Key, KeyError, Publish, Rejection, Release,
};

/// Name of the gray release that `diwan config rollout` creates.
const ROLLOUT_GRAY_NAME: &str = "rollout";
const DEFAULT_LIMIT: usize = 1_000;
const SORT_FIELDS: [&str; 7] = [
    "name",
    "data_id",
    "group",
    "format",
    "application",
    "author",
    "time",
];

impl Configuration {
    /// Returns the admin API. Each request needs its caller's [`Principal`] as an extension.
    pub fn admin_router(self) -> Router {
        ApiRouter::new(self.clone())
            .bind(routes::LIST_ITEMS, list_items)
            .bind(routes::READ_ITEM, read_item)
            .bind(routes::PUBLISH_ITEM, publish_item)
            .bind(routes::REMOVE_ITEM, remove_item)
            .bind(routes::LIST_ITEM_WATCHERS, listeners::list_item_watchers)
            .bind(routes::LIST_RELEASES, releases::list_releases)
            .bind(routes::READ_RELEASE, releases::read_release)
            .bind(routes::RUN_RELEASE_ACTION, run_release_action)
            .bind(routes::CHECK_SYNTAX, check_syntax)
            .bind(
                routes::LIST_CLIENT_LISTENERS,
                listeners::list_client_listeners,
            )
            .bind(routes::LIST_NAMESPACES, namespaces::list_namespaces)
            .bind(routes::PUT_NAMESPACE, namespaces::put_namespace)
            .bind(routes::REMOVE_NAMESPACE, namespaces::remove_namespace)
            .bind(routes::PROTECT_NAMESPACE, proposals::protect_namespace)
            .bind(routes::UNPROTECT_NAMESPACE, proposals::unprotect_namespace)
            .bind(routes::LIST_PROPOSALS, proposals::list_proposals)
            .bind(routes::READ_PROPOSAL, proposals::read_proposal)
            .bind(routes::DECIDE_PROPOSAL, proposals::decide_proposal)
            .bind(routes::CREATE_PROPOSAL, proposals::create_proposal)
            .bind(routes::COMMENT_ON_PROPOSAL, proposals::comment_on_proposal)
            .bind(routes::ENABLE_SECRETS, secrets::enable_secrets)
            .bind(routes::DISABLE_SECRETS, secrets::disable_secrets)
            .bind(routes::LIST_SECRETS, secrets::list_secrets)
            .bind(routes::PUT_SECRET, secrets::put_secret)
            .bind(routes::REMOVE_SECRET, secrets::remove_secret)
            .bind(routes::ROTATE_SECRET_KEY, secrets::rotate_key)
            .bind(routes::LIST_AI_SERVICES, ai::list_ai_services)
            .bind(routes::READ_AI_SERVICE, ai::read_ai_service)
            .bind(routes::REMOVE_AI_SERVICE, ai::remove_ai_service)
            .bind(routes::CLONE_ITEMS, transfer::clone_items)
            .bind(routes::IMPORT_ITEMS, transfer::import_items)
            .bind(routes::IMPORT_CONFIGS, import::import_configs)
            .bind(routes::IMPORT_ACCOUNTS, import_accounts::import_accounts)
            .bind(routes::EXPORT_ITEMS, transfer::export_items)
            .into_router()
            .layer(DefaultBodyLimit::max(ADMIN_BODY_BYTES_MAX))
            .merge(self.user_routes())
    }

    /// Applies a command on behalf of the request's caller, or proposes it.
    pub(super) async fn apply_for_caller(
        &self,
        call: &ApiRequest,
        command: Command,
    ) -> Reply<Revision> {
        let command = with_request_options(call, command)?;
        let revision = self.apply_change(call.extension()?, command).await?;
        Ok(Json(Revision { revision }))
    }
}

/// Adds the effects of the parameters `expected_version` and `propose` to a command.
fn with_request_options(call: &ApiRequest, command: Command) -> Result<Command, ApiError> {
    let VersionQuery { expected_version } = call.query()?;
    proposals::propose_if_requested(call, command.expecting(expected_version))
}

impl From<KeyError> for ApiError {
    fn from(error: KeyError) -> Self {
        let (KeyError::Missing(part)
        | KeyError::TooLong { part, .. }
        | KeyError::Character { part, .. }) = error;
        Self::invalid_name(&part.trim_start_matches("the ").replace(' ', "_"), error)
    }
}

impl From<ChangeError> for ApiError {
    fn from(error: ChangeError) -> Self {
        let code = match error {
            ChangeError::Refused(Rejection::NotFound(_)) => ErrorCode::NotFound,
            ChangeError::Secret(SecretError::MissingKey { .. }) => ErrorCode::Conflict,
            ChangeError::Form(_)
            | ChangeError::Secret(_)
            | ChangeError::TooLarge
            | ChangeError::BatchTooLarge => ErrorCode::InvalidRequest,
            ChangeError::Denied(_) => ErrorCode::Forbidden,
            ChangeError::Refused(_) => ErrorCode::Conflict,
            ChangeError::NotUpgraded => ErrorCode::NotUpgraded,
            ChangeError::Log(_) | ChangeError::Behind => ErrorCode::Unavailable,
        };

        let response = Self::new(code, &error);
        match error {
            ChangeError::Form(error) => response.with_reason(
                Reason::SyntaxError,
                &[
                    ("format", &error.kind),
                    ("line", &error.line),
                    ("column", &error.column),
                    ("detail", &error.why),
                ],
            ),
            ChangeError::Refused(Rejection::Changed(_) | Rejection::Outdated) => {
                response.with_reason(Reason::EditConflict, &[])
            }
            ChangeError::Refused(Rejection::Protected(namespace)) => {
                response.with_reason(Reason::ApprovalRequired, &[("namespace", &namespace)])
            }
            ChangeError::Refused(Rejection::OwnProposal) => {
                response.with_reason(Reason::OwnProposal, &[])
            }
            _ => response,
        }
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
            Audience::Ips(ips.map_err(|error| ApiError::invalid_field("audience", error))?)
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

fn describe_item(key: &Key, item: &Item, with_content: bool) -> ConfigItem {
    let grays = item.grays.iter().map(|(name, gray)| {
        let audience = describe_audience(&gray.audience);
        let release = describe_release(&gray.release, with_content);
        (name.clone(), GrayRelease { audience, release })
    });
    let earlier = item
        .earlier
        .iter()
        .map(|release| describe_release(release, true));
    ConfigItem {
        grays: grays.collect(),
        earlier: with_content.then(|| earlier.collect()),
        ..describe_live(key, item, with_content)
    }
}

fn key_from_path(call: &ApiRequest) -> Result<Key, KeyError> {
    Key::new(
        call.path_parameter("namespace"),
        call.path_parameter("group"),
        call.path_parameter("data_id"),
    )
}

/// Returns the stored ID of the namespace in the request's path.
fn namespace_from_path(call: &ApiRequest) -> Result<String, KeyError> {
    Ok(Key::new(call.path_parameter("namespace"), "group", "id")?.namespace)
}

/// Returns the key in the request's path, if the caller may change that configuration.
fn writable_key(call: &ApiRequest) -> Result<Key, ApiError> {
    let key = call.extension::<Principal>()?.write(key_from_path(call)?)?;
    Ok(key.into_inner())
}

/// Returns the author of a change: the user who is logged in, or else the name in the request.
fn resolve_author(call: &ApiRequest, requested: String) -> Result<String, ApiError> {
    let user = call.extension::<Principal>()?.name();
    Ok(user.map_or(requested, str::to_owned))
}

/// Returns the release that represents an item in a list.
fn listed_release(item: &Item) -> Option<&Release> {
    let gray = || Some(&item.grays.values().next()?.release);
    item.live.as_ref().or_else(gray)
}

fn is_selected(filter: &ItemQuery, query: &ListQuery, key: &Key, item: &Item) -> bool {
    let Some(Release { about, content, .. }) = listed_release(item) else {
        return false;
    };

    let field_matches = |filter: &Option<String>, value: &str| {
        filter.as_ref().is_none_or(|expected| expected == value)
    };
    let is_in_namespace = |namespace: &String| key.namespace == *namespace;
    let contains_text = |part: &String| {
        if query.ignore_case {
            ListQuery::contains_ignoring_case(content, part)
        } else {
            content.contains(part)
        }
    };

    // Earlier releases listed the descriptions of namespaces, and their clients send none of these
    // parameters.
    let hides_descriptions =
        filter.namespace.is_some() || query.ignore_case || !filter.sort.is_empty();

    !(hides_descriptions && is_description(key))
        && filter.namespace.as_ref().is_none_or(is_in_namespace)
        && field_matches(&filter.group, &key.group)
        && field_matches(&filter.format, &about.kind)
        && field_matches(&filter.application, &about.application)
        && !(filter.gray && item.grays.is_empty())
        && (query.contains.is_empty() || query.matches(&key.to_string()))
        && filter.content.as_ref().is_none_or(contains_text)
}

fn sort_key<'a>(field: &str, key: &'a Key, item: &'a Item) -> Option<(&'a str, u64)> {
    let release = listed_release(item)?;
    Some(match field {
        "data_id" => (&key.data_id, 0),
        "group" => (&key.group, 0),
        "format" => (&release.about.kind, 0),
        "application" => (&release.about.application, 0),
        "author" => (&release.about.author, 0),
        "time" => ("", release.at_ms),
        _ => return None,
    })
}

/// Lists one page of the configurations that the caller may read and that match the filter.
async fn list_items(configuration: Configuration, call: ApiRequest) -> Reply<ConfigItemList> {
    let query = call
        .list_query()?
        .with_limit_bounds(DEFAULT_LIMIT, usize::MAX);
    let mut filter = call.query::<ItemQuery>()?;
    let caller = call.extension::<Principal>()?.clone();
    filter.namespace = filter.namespace.as_deref().map(stored_namespace);

    let order = SortOrder::parse(&filter.sort, &SORT_FIELDS)?;

    // A search in the content can read gigabytes.
    let scan = move || {
        let mut matches = configuration
            .scan(&caller)
            .filter(|(key, item)| is_selected(&filter, &query, key, item));
        // Only a sorted list needs all matches in memory.
        let page = if filter.sort.is_empty() {
            query.scan(&mut matches)
        } else {
            order.page(
                &query,
                matches.collect(),
                |(key, item), (other_key, other)| {
                    let sort_position = (sort_key(order.field, key, item), key);
                    sort_position.cmp(&(sort_key(order.field, other_key, other), other_key))
                },
            )
        };

        let items = page
            .items
            .iter()
            .map(|(key, item)| describe_item(key, item, false));
        Json(ConfigItemList {
            items: items.collect(),
            more: page.more,
            total: page.total,
        })
    };

    tokio::task::spawn_blocking(scan)
        .await
        .map_err(ApiError::internal)
}

fn describe_problem(error: FormatError) -> SyntaxProblem {
    SyntaxProblem {
        line: error.line,
        column: error.column,
        message: error.why,
    }
}

async fn check_syntax(_: Configuration, call: ApiRequest) -> Reply<SyntaxCheck> {
    let CheckSyntax {
        kind,
        content,
        data_id,
    } = call.json()?;
    if content.len() > super::CONTENT_BYTES_MAX {
        return Err(ChangeError::TooLarge.into());
    }

    let check = move || match crate::check_syntax(&kind, &content) {
        Err(error) => SyntaxCheck {
            error: Some(describe_problem(error)),
            warning: None,
        },
        Ok(()) => SyntaxCheck {
            error: None,
            warning: find_warning(&kind, &data_id.unwrap_or_default(), &content)
                .map(describe_problem),
        },
    };
    let result = tokio::task::spawn_blocking(check).await;
    Ok(Json(result.map_err(ApiError::internal)?))
}

async fn read_item(configuration: Configuration, call: ApiRequest) -> Reply<ConfigItem> {
    let key = call.extension::<Principal>()?.read(key_from_path(&call)?)?;
    let lookup = || configuration.item(&key);
    let item = configuration
        .find(|| lookup().filter(|item| item.version() != 0))
        .await;
    // A deleted configuration still has its history.
    let item = item
        .map_err(ApiError::unavailable)?
        .or_else(lookup)
        .ok_or_else(|| ApiError::missing("configuration", &*key))?;
    Ok(Json(describe_item(&key, &item, true)))
}

fn parse_publish(
    call: &ApiRequest,
    key: Key,
    request: PublishRequest,
) -> Result<Publish, ApiError> {
    let audience = request.audience.map(parse_audience).transpose()?;
    Ok(Publish {
        key,
        kept: KeptMetadata {
            tags: request.tags.is_none(),
            description: request.description.is_none(),
            application: request.application.is_none(),
            kind: request.kind.is_none(),
            encrypted_data_key: request.encrypted_data_key.is_none(),
        },
        about: About {
            kind: request.kind.unwrap_or_default(),
            tags: request.tags.unwrap_or_default(),
            description: request.description.unwrap_or_default(),
            application: request.application.unwrap_or_default(),
            encrypted_data_key: request.encrypted_data_key.unwrap_or_default(),
            author: resolve_author(call, request.author)?,
        },
        expected_md5: request.expected_md5,
        gray: audience.map(|audience| (ROLLOUT_GRAY_NAME.to_owned(), audience)),
        content: request.content.into(),
    })
}

async fn publish_item(configuration: Configuration, call: ApiRequest) -> Reply<PublishResponse> {
    let mut publish = parse_publish(&call, writable_key(&call)?, call.json()?)?;

    // The warning depends on the metadata that the release keeps.
    let item = configuration.item(&call.extension::<Principal>()?.read(publish.key.clone())?);
    publish.keep_metadata(item.as_deref());

    let command = Command::Publish(publish.clone());
    let Json(Revision { revision }) = configuration.apply_for_caller(&call, command).await?;
    let warning = configuration.format_warning(&publish.key, &publish.about, &publish.content);
    Ok(Json(PublishResponse {
        revision,
        warning: warning.map(describe_problem),
    }))
}

async fn remove_item(configuration: Configuration, call: ApiRequest) -> Reply<Revision> {
    let key = key_from_path(&call)?;
    let remove = Command::Remove { key, gray: None };
    configuration.apply_for_caller(&call, remove).await
}

async fn run_release_action(configuration: Configuration, call: ApiRequest) -> Reply<Revision> {
    let key = writable_key(&call)?;
    let request: ReleaseAction = call.json_or_default()?;
    let gray = request.gray.unwrap_or_else(|| ROLLOUT_GRAY_NAME.to_owned());

    let command = match (call.path_parameter("action"), request.audience) {
        ("rollback", None) => {
            let key = call.extension::<Principal>()?.read(key)?;
            let author = resolve_author(&call, request.author)?;
            releases::rollback_command(
                &configuration,
                &key,
                request.number,
                request.expected_md5,
                author,
            )
            .await?
        }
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

    // None of these commands has new content.
    let command = with_request_options(&call, command)?;
    let revision = configuration
        .apply_with_check(call.extension()?, command, FormatCheck::Skip)
        .await?;
    Ok(Json(Revision { revision }))
}
