//! The admin API for operations on many configurations: clone, import and export.
//!
//! A clone or an import classifies all of its entries before it writes the first.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::http::header;
use axum::response::IntoResponse;
use diwan_core_auth::{ItemKind, Items, Principal};
use diwan_core_net::admission::CLIENT_MEMORY;
use diwan_wire_admin::namespaces::{
    CloneItems, ConflictPolicy, ExportQuery, TransferEntry, TransferQuery, TransferReport,
    TransferStatus,
};
use diwan_wire_admin::proposals::ProposeQuery;
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, ErrorCode};

use super::proposals::propose_if_requested;
use super::{describe_live, namespace_from_path, resolve_author};
use crate::api::export_format::{self, NOT_UTF8, UPLOAD_BYTES_MAX};
use crate::api::namespaces::is_description;
use crate::api::users::stored_namespace;
use crate::api::{ChangeError, Configuration, FormatCheck};
use crate::state::{About, Command, KeptMetadata, Key, Publish, Rejection};

const CLONE_ITEMS_MAX: usize = 10_000;

/// A configuration that a transfer is to write.
struct TransferCandidate {
    group: String,
    data_id: String,
    about: About,
    content: Arc<str>,
}

/// Returns the namespace in the request's path, if the caller may change all of its groups.
fn writable_namespace(call: &ApiRequest) -> Result<String, ApiError> {
    let namespace = namespace_from_path(call)?;
    let caller = call.extension::<Principal>()?;
    caller.write(Items::all(ItemKind::Config, &namespace))?;
    Ok(namespace)
}

/// Exports a namespace's live configurations as a zip file in Nacos' format. The query can narrow
/// the export to one group, or to a comma-separated list of `group/dataId` names.
pub(super) async fn export_items(
    configuration: Configuration,
    call: ApiRequest,
) -> Result<impl IntoResponse, ApiError> {
    let caller = call.extension::<Principal>()?.clone();
    let namespace = stored_namespace(call.path_parameter("namespace"));
    caller.read(Items::all(ItemKind::Config, &namespace))?;

    let ExportQuery { group, items } = call.query()?;
    let build_zip = move || {
        let selected_names: Option<BTreeSet<_>> = items.as_ref().map(|list| {
            list.split(',')
                .filter_map(|name| name.split_once('/'))
                .collect()
        });
        let items = configuration.scan(&caller).filter(|(key, _)| {
            key.namespace == namespace
                && !is_description(key)
                && group.as_ref().is_none_or(|group| *group == key.group)
                && selected_names.as_ref().is_none_or(|selected_names| {
                    selected_names.contains(&(&*key.group, &*key.data_id))
                })
        });

        export_format::write_export(
            items
                .map(|(key, item)| describe_live(&key, &item, true))
                .collect(),
        )
    };

    let file = tokio::task::spawn_blocking(build_zip)
        .await
        .map_err(ApiError::internal)?;
    let headers = [
        (header::CONTENT_TYPE, "application/zip"),
        (
            header::CONTENT_DISPOSITION,
            "attachment; filename=nacos_config_export.zip",
        ),
    ];
    Ok((headers, file.map_err(ApiError::internal)?))
}

/// Publishes the configurations of an uploaded Nacos export file in a namespace.
pub(super) async fn import_items(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<TransferReport> {
    writable_namespace(&call)?;
    let invalid = |error| ApiError::invalid_field("file", error);
    let size = export_format::unpacked_size(&call.body, UPLOAD_BYTES_MAX).map_err(invalid)?;

    // The upload has reserved four times its size and needs half of that, so the other half covers
    // some entries. `try_reserve` also multiplies by four, but the entries are in memory only once.
    let uncovered_bytes = size.saturating_sub(2 * call.body.len());
    let reservation = CLIENT_MEMORY.try_reserve(uncovered_bytes / 4);
    let _reservation = reservation.map_err(ApiError::unavailable)?;

    let file = call.body.clone();
    let export =
        tokio::task::spawn_blocking(move || export_format::read_export(&file, UPLOAD_BYTES_MAX));
    let export = export.await.map_err(ApiError::internal)?.map_err(invalid)?;

    // Entries that cannot be read are in the report from the start.
    let unreadable = export
        .not_utf8
        .into_iter()
        .map(|(group, data_id)| TransferEntry {
            group,
            data_id,
            status: TransferStatus::Invalid,
            written: false,
            error: Some(NOT_UTF8.to_owned()),
            warning: None,
        });
    let report = TransferReport {
        entries: unreadable.collect(),
        unrecognized: export.skipped,
        ..TransferReport::default()
    };

    let candidates = export.entries.into_iter().map(|entry| TransferCandidate {
        group: entry.group,
        data_id: entry.data_id,
        about: entry.about.into(),
        content: entry.content.into(),
    });
    publish_candidates(&configuration, &call, candidates.collect(), report).await
}

pub(super) async fn clone_items(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<TransferReport> {
    let caller = call.extension::<Principal>()?;
    writable_namespace(&call)?;
    let CloneItems { items } = call.json()?;
    if items.is_empty() || items.len() > CLONE_ITEMS_MAX {
        return Err(ApiError::invalid_field(
            "items",
            format!("select 1 to {CLONE_ITEMS_MAX} configurations"),
        ));
    }

    let mut candidates = Vec::new();
    for item in items {
        let key = caller.read(Key::new(&item.namespace, &item.group, &item.data_id)?)?;
        let live = configuration
            .find(|| configuration.item(&key)?.live.clone())
            .await;
        let live = live
            .map_err(ApiError::unavailable)?
            .ok_or_else(|| ApiError::missing("configuration", &*key))?;
        candidates.push(TransferCandidate {
            group: item.to_group.unwrap_or(item.group),
            data_id: item.to_data_id.unwrap_or(item.data_id),
            about: live.about,
            content: live.content,
        });
    }

    publish_candidates(&configuration, &call, candidates, TransferReport::default()).await
}

/// Validates a candidate. `seen` has the keys of the earlier candidates.
fn validate_candidate(
    configuration: &Configuration,
    (caller, namespace): (&Principal, &str),
    candidate: TransferCandidate,
    seen: &mut BTreeSet<Key>,
) -> Result<Publish, Box<dyn std::error::Error>> {
    let key = Key::new(namespace, &candidate.group, &candidate.data_id)?;
    if !seen.insert(key.clone()) {
        return Err("another entry has the same group and data ID".into());
    }

    let publish = Publish {
        key,
        about: candidate.about,
        kept: KeptMetadata::default(),
        expected_md5: None,
        gray: None,
        content: candidate.content,
    };
    configuration.validate_content(&publish, FormatCheck::Skip)?;
    configuration.check_secret_use(caller, &Command::Publish(publish.clone()))?;
    Ok(publish)
}

/// Publishes imported or cloned configurations in the request's namespace, and adds the outcome of
/// each to `report`. Nothing is written in a dry run, if a candidate is invalid, or if one
/// conflicts under the policy `Abort`.
async fn publish_candidates(
    configuration: &Configuration,
    call: &ApiRequest,
    candidates: Vec<TransferCandidate>,
    mut report: TransferReport,
) -> Reply<TransferReport> {
    let caller = call.extension::<Principal>()?;
    let namespace = writable_namespace(call)?;
    let TransferQuery { policy, dry_run } = call.query()?;

    report.needs_approval = configuration.approvals().protects(&namespace);

    // Classify every candidate before the first write. Each publish keeps its index in the report.
    let mut publishes = Vec::new();
    let mut validated_keys = BTreeSet::new();
    for mut candidate in candidates {
        let mut entry = TransferEntry {
            group: candidate.group.clone(),
            data_id: candidate.data_id.clone(),
            ..TransferEntry::default()
        };
        candidate.about.author = resolve_author(call, String::new())?;

        match validate_candidate(
            configuration,
            (caller, &namespace),
            candidate,
            &mut validated_keys,
        )
        .map_err(|error| error.to_string())
        {
            Err(error) => (entry.status, entry.error) = (TransferStatus::Invalid, Some(error)),
            Ok(mut publish) => {
                let warning =
                    configuration.format_warning(&publish.key, &publish.about, &publish.content);
                entry.warning = warning.map(|warning| warning.to_string());

                let item = configuration.item(&caller.read(publish.key.clone())?);
                entry.status = match item.as_ref().and_then(|item| item.live.as_ref()) {
                    None => TransferStatus::New,
                    Some(live) if live.content == publish.content => TransferStatus::Same,
                    Some(_) => TransferStatus::Conflict,
                };

                // An empty expected MD5 means "only if no value exists". The log checks that,
                // because this node's copy may be behind.
                publish.expected_md5 = (policy != ConflictPolicy::Overwrite).then(String::new);
                let overwrites =
                    entry.status == TransferStatus::Conflict && policy == ConflictPolicy::Overwrite;
                if entry.status == TransferStatus::New || overwrites {
                    publishes.push((report.entries.len(), publish));
                }
            }
        }

        report.entries.push(entry);
        // Validation is slow, and other requests share this thread.
        tokio::task::yield_now().await;
    }

    report.aborted = report.entries.iter().any(|entry| {
        entry.status == TransferStatus::Invalid
            || entry.status == TransferStatus::Conflict && policy == ConflictPolicy::Abort
    });

    if dry_run || report.aborted {
        return Ok(Json(report));
    }

    if publishes.len() > 1 && call.query::<ProposeQuery>()?.propose {
        let changes = publishes.iter().map(|(_, it)| Command::Publish(it.clone()));
        let proposal = propose_if_requested(call, Command::Batch(changes.collect()))?;
        match configuration
            .apply_with_check(caller, proposal, FormatCheck::Skip)
            .await
        {
            // Separate proposals are still possible.
            Err(ChangeError::BatchTooLarge | ChangeError::NotUpgraded) => {}
            result => {
                result?;
                report.proposed = publishes.len();
                return Ok(Json(report));
            }
        }
    }

    for (index, publish) in publishes {
        if report.aborted {
            break;
        }
        let command = propose_if_requested(call, Command::Publish(publish))?;
        let is_proposal = matches!(command, Command::Propose { .. });
        match configuration
            .apply_with_check(caller, command, FormatCheck::Skip)
            .await
        {
            Ok(_) if is_proposal => report.proposed += 1,
            Ok(_) => {
                report.entries[index].written = true;
                report.written += 1;
            }
            // A value exists that this node had not applied when it classified the candidate.
            Err(ChangeError::Refused(Rejection::Changed(_))) => {
                report.entries[index].status = TransferStatus::Conflict;
                report.aborted = policy == ConflictPolicy::Abort;
            }
            Err(error @ ChangeError::Refused(_)) if report.written + report.proposed == 0 => {
                return Err(error.into());
            }
            Err(error) => {
                let message = format!(
                    "stopped after {} configurations: {error}",
                    report.written + report.proposed
                );
                return Err(ApiError::new(ErrorCode::Unavailable, message));
            }
        }
    }

    Ok(Json(report))
}
