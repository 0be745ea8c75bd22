//! The release history of a configuration, from the replicated state and this node's archive.
//!
//! Source:
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/{HistoryController,v3/HistoryControllerV3}.java

use axum::Router;
use axum::routing::get;
use diwan_core_auth::Readable;
use diwan_wire_calendar::DateTime;
use diwan_wire_nacos::{Code, Failure};
use serde::Serialize;

use super::call::{ApiVersion, Error, OpenApiCall, Reply};
use super::model::{ReleaseSummary, author_ip};
use super::search;
use crate::api::SharedConfiguration;
use crate::state::{Deletion, Key, RELEASES_KEPT, Release};

pub(super) fn history_routes() -> Router<SharedConfiguration> {
    Router::new()
        .route("/nacos/v1/cs/history", get(list_or_read_history))
        .route("/nacos/v1/cs/history/previous", get(read_previous_release))
        .route("/nacos/v1/cs/history/configs", get(search::list_configs))
        .route("/nacos/v2/cs/history", get(list_or_read_history))
        .route("/nacos/v2/cs/history/list", get(list_or_read_history))
        .route("/nacos/v2/cs/history/previous", get(read_previous_release))
        .route("/nacos/v2/cs/history/configs", get(search::list_configs))
        .route("/nacos/v3/admin/cs/history", get(list_or_read_history))
        .route("/nacos/v3/admin/cs/history/list", get(list_or_read_history))
        .route(
            "/nacos/v3/admin/cs/history/previous",
            get(read_previous_release),
        )
        .route(
            "/nacos/v3/admin/cs/history/configs",
            get(search::list_configs),
        )
}

#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum RecordTimes {
    V1 {
        created_time: String,
        last_modified_time: String,
    },
    V3 {
        create_time: u64,
        modify_time: u64,
    },
}

/// The publication or the deletion of a release. Its ID is its revision.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct HistoryRecord<'a> {
    #[serde(flatten)]
    summary: ReleaseSummary<'a>,
    #[serde(flatten)]
    times: RecordTimes,
    last_id: i64,
    src_ip: Option<&'a str>,
    src_user: &'a str,
    op_type: &'static str,
    publish_type: &'static str,
}

/// A change of a configuration's live value.
struct ConfigChange<'a> {
    /// The release that the record shows. As in Nacos, that of an update is the replaced release,
    /// so that publishing the content of a record undoes an update or a deletion.
    release: &'a Release,
    /// The release that was published. The author of a deletion is only in the audit log.
    published: Option<&'a Release>,
    revision: u64,
    at_ms: u64,
    /// `I` for a creation, `U` for an update and `D` for a deletion.
    operation: &'static str,
}

/// Returns the changes that produced `releases`. Both lists start with the newest.
fn changes_from_releases(releases: &[Release]) -> Vec<ConfigChange<'_>> {
    let mut changes = Vec::new();

    for (index, release) in releases.iter().enumerate() {
        changes.extend(
            release
                .deletion
                .map(|Deletion { revision, at_ms }| ConfigChange {
                    release,
                    published: None,
                    revision,
                    at_ms,
                    operation: "D",
                }),
        );

        let (shown, operation) = match releases.get(index + 1) {
            Some(older) if older.deletion.is_none() => (older, "U"),
            // The replaced release has expired.
            None if release.number > 1 && releases.len() > RELEASES_KEPT => continue,
            _ => (release, "I"),
        };
        changes.push(ConfigChange {
            release: shown,
            published: Some(release),
            revision: release.revision,
            at_ms: release.at_ms,
            operation,
        });
    }

    changes
}

/// Converts a change into a record of Nacos' history, with the fields of the request's API version.
fn history_record<'a>(
    call: &OpenApiCall,
    key: &'a Key,
    change: &ConfigChange<'a>,
    with_content: bool,
) -> HistoryRecord<'a> {
    let ConfigChange {
        release,
        published,
        revision,
        at_ms,
        operation,
    } = *change;

    let time = DateTime::from_unix_ms(at_ms.cast_signed());
    let timestamp = format!("{}T{}+00:00", time.date, time.time());
    let summary = ReleaseSummary::new(call.version, key, release);

    HistoryRecord {
        summary: summary.with_id(revision).with_content(with_content),
        times: match call.version {
            ApiVersion::V3 => RecordTimes::V3 {
                create_time: at_ms,
                modify_time: at_ms,
            },
            _ => RecordTimes::V1 {
                created_time: timestamp.clone(),
                last_modified_time: timestamp,
            },
        },
        last_id: -1,
        src_ip: published.and_then(author_ip),
        src_user: published.map_or("", |release| &release.about.author),
        op_type: operation,
        publish_type: "formal",
    }
}

/// Returns the releases that all clients have received, newest first. Of the archived ones, only
/// the release with the revision `with_content` has its content.
async fn load_releases(
    call: &OpenApiCall,
    key: &Readable<Key>,
    with_content: Option<u64>,
) -> Result<Vec<Release>, Error> {
    let configuration = &call.configuration;
    let Some(item) = configuration.find(|| configuration.item(key)).await? else {
        return Ok(Vec::new());
    };
    let releases = configuration.history(key, &item, with_content).await;
    Ok(releases.map_err(|error| Failure::new(Code::ServerError, error))?)
}

/// Responds with the newest record that `is_wanted` accepts by its ID.
async fn read_history_record(
    call: &OpenApiCall,
    key: &Readable<Key>,
    is_wanted: impl Fn(u64) -> bool,
    missing_message: &str,
) -> Reply {
    let releases = load_releases(call, key, None).await?;
    let changes = changes_from_releases(&releases);
    let change = changes
        .iter()
        .find(|change| is_wanted(change.revision))
        .ok_or_else(|| Error::not_found(missing_message))?;

    // An archived release was listed without its content.
    let revision = change.release.revision;
    let loaded = load_releases(call, key, Some(revision)).await?;
    let release = loaded.iter().find(|release| release.revision == revision);
    let change = ConfigChange {
        release: release.ok_or_else(|| Error::not_found(missing_message))?,
        ..*change
    };
    Ok(call
        .version
        .respond(history_record(call, key, &change, true)))
}

/// Lists the history, or returns the record that the parameter `nid` names.
async fn list_or_read_history(call: OpenApiCall) -> Reply {
    let key = call.readable_key()?;
    if !call.parameter("nid").is_empty() {
        let revision = call.parameter("nid").parse();
        let revision: u64 = revision.map_err(|_| Error::invalid("nid must be a number"))?;
        let message = format!("certain config history for nid = {revision} not exist");
        return read_history_record(&call, &key, |id| id == revision, &message).await;
    }
    let history = load_releases(&call, &key, None).await?;
    let history = changes_from_releases(&history);
    let page = call.paginate(&history, |change| {
        history_record(&call, &key, change, false)
    });
    Ok(call.version.respond(page))
}

/// Returns the newest record. If `id` is the ID of a record instead of the configuration's, returns
/// that record, which has the value from before its change.
async fn read_previous_release(call: OpenApiCall) -> Reply {
    let key = call.readable_key()?;
    let newest_id = call.parameter("id").parse().unwrap_or(u64::MAX);
    let message = "the configuration has no earlier release";
    read_history_record(&call, &key, |id| id <= newest_id, message).await
}
