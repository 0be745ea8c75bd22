//! The history of a configuration, including the releases in this node's archive.

use axum::Json;
use diwan_core_auth::{Principal, Readable};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::config::{self as api, ReleaseList};
use diwan_wire_admin::server::{ApiRequest, Reply};

use super::{DEFAULT_LIMIT, describe_release, key_from_path};
use crate::api::Configuration;
use crate::state::{About, Command, KeptMetadata, Key, Publish, Release};

async fn load_history(
    configuration: &Configuration,
    key: &Readable<Key>,
    content_revision: Option<u64>,
) -> Result<Vec<Release>, ApiError> {
    let item = configuration
        .find(|| configuration.item(key))
        .await
        .map_err(ApiError::unavailable)?;
    let item = item.ok_or_else(|| ApiError::missing("configuration", &**key))?;
    configuration
        .history(key, &item, content_revision)
        .await
        .map_err(ApiError::internal)
}

/// Returns a release with its content. Without a number, it is the release before the live one.
async fn find_release(
    configuration: &Configuration,
    key: &Readable<Key>,
    number: Option<u64>,
) -> Result<Release, ApiError> {
    let item = configuration.item(key).unwrap_or_default();
    let retained = match number {
        Some(number) => item.releases().find(|release| release.number == number),
        None => item.earlier.front(),
    };

    if let Some(release) = retained {
        return Ok(release.clone());
    }

    let missing = || ApiError::missing("release", format!("{} of {}", number.unwrap_or(0), **key));
    let is_wanted = |release: &Release| Some(release.number) == number;
    let listed = load_history(configuration, key, None)
        .await?
        .into_iter()
        .find(is_wanted);

    let full_history = load_history(
        configuration,
        key,
        Some(listed.ok_or_else(missing)?.revision),
    )
    .await?;
    full_history.into_iter().find(is_wanted).ok_or_else(missing)
}

pub(super) async fn list_releases(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<ReleaseList> {
    let key = call.extension::<Principal>()?.read(key_from_path(&call)?)?;
    let query = call
        .list_query()?
        .with_limit_bounds(DEFAULT_LIMIT, usize::MAX);
    let mut full_history = load_history(&configuration, &key, None).await?;
    full_history.retain(|release| query.matches(&release.about.author));
    let page = query.page(full_history);
    let releases = page
        .items
        .iter()
        .map(|release| describe_release(release, false));
    Ok(Json(ReleaseList {
        releases: releases.collect(),
        more: page.more,
        total: page.total,
    }))
}

pub(super) async fn read_release(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<api::Release> {
    let key = call.extension::<Principal>()?.read(key_from_path(&call)?)?;
    let number = call
        .path_parameter("number")
        .parse()
        .map_err(|error| ApiError::invalid_field("number", error))?;
    Ok(Json(describe_release(
        &find_release(&configuration, &key, Some(number)).await?,
        true,
    )))
}

/// Returns the command that restores a release.
///
/// [`Command::Rollback`] has no condition and cannot reach the archive, because the archives of
/// nodes differ. In those cases, the release is published again.
pub(super) async fn rollback_command(
    configuration: &Configuration,
    key: &Readable<Key>,
    number: Option<u64>,
    expected_md5: Option<String>,
    author: String,
) -> Result<Command, ApiError> {
    let item = configuration.item(key).unwrap_or_default();
    let oldest = item.earlier.iter().map(|release| release.number).min();
    let is_archived = number
        .zip(oldest)
        .is_some_and(|(number, oldest)| number < oldest);

    if expected_md5.is_none() && !is_archived {
        return Ok(Command::Rollback {
            key: Key::clone(key),
            number,
            author,
        });
    }

    let release = find_release(configuration, key, number).await?;
    Ok(Command::Publish(Publish {
        key: Key::clone(key),
        about: About {
            author,
            ..release.about
        },
        kept: KeptMetadata::default(),
        expected_md5,
        gray: None,
        content: release.content,
    }))
}
