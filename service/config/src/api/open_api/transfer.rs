//! Operations on many configurations: export, import, clone and batch delete.
//!
//! Each operation validates and authorises all of its entries before it changes the first.
//!
//! Source:
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/{ConfigController,v3/ConfigControllerV3}.java

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Extension;
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use diwan_core_auth::{ItemKind, Items};
use diwan_core_net::admission::CLIENT_MEMORY;
use diwan_wire_nacos::{Code, Failure, uploaded_file};
use serde::{Deserialize, Serialize};

use super::call::{Error, ErrorKind, OpenApiCall, Reply, envelope_response, stored_namespace};
use super::model::config_id;
use super::search::{live_items, matches_filter};
use crate::api::export_format::{self, ImportError, UPLOAD_BYTES_MAX};
use crate::api::nacos::{release_author, remove_release};
use crate::api::{ChangeError, FormatCheck, admin};
use crate::state::{About, Command, Item, KeptMetadata, Key, Publish, Rejection};

/// Maximum size of an import request.
pub(crate) const FILE_BYTES_MAX: usize = 32 << 20;
/// Maximum size of the list in a clone request.
const LIST_BYTES_MAX: usize = 1 << 20;

const METADATA_ILLEGAL: ErrorKind = (100_002, "Imported metadata is invalid");
const VALIDATION_FAILED: ErrorKind = (100_003, "Nothing was written, because of invalid entries");
const PARSING_FAILED: ErrorKind = (100_004, "Failed to parse data");
const DATA_EMPTY: ErrorKind = (100_005, "Imported file data is empty");
const NO_SELECTION: ErrorKind = (100_006, "No configuration selected");

/// Specifies what an import or a clone does with configurations that exist.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ConflictPolicy {
    Abort,
    Skip,
    Overwrite,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct ImportReport {
    succ_count: usize,
    skip_count: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skip_data: Vec<ReportedConfig>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fail_data: Vec<ReportedConfig>,
    /// The entries that are written although an application may fail to load them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warning_data: Vec<ReportedConfig>,
    unrecognized_count: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unrecognized_data: Vec<UnrecognizedItem>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ReportedConfig {
    data_id: String,
    group: String,
    reason: String,
}

impl ReportedConfig {
    fn new(group: &str, data_id: &str, reason: impl ToString) -> Self {
        Self {
            data_id: data_id.to_owned(),
            group: group.to_owned(),
            reason: reason.to_string(),
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct UnrecognizedItem {
    item_name: String,
}

impl ImportReport {
    /// Returns Nacos' response to a request that wrote nothing. Its status is 200.
    fn rejection_response(&self, (code, summary): ErrorKind, details: &str) -> Response {
        let joined = format!("{summary}: {details}");
        let message = joined.trim_end_matches([':', ' ']);
        let body = envelope_response(code, Some(message), self);
        (Extension(Code::BadParameter), body).into_response()
    }
}

/// A configuration that an import or a clone is to write.
struct ImportCandidate {
    group: String,
    data_id: String,
    about: About,
    content: Arc<str>,
}

fn parse_ids(text: &str) -> Result<BTreeSet<u64>, Error> {
    let ids = text.split(',').map(str::trim).filter(|id| !id.is_empty());
    let ids: Result<_, _> = ids.map(str::parse).collect();
    ids.map_err(|_| Error::invalid("ids must be numbers that are separated by commas"))
}

/// Returns the configurations with these IDs that the caller may read, from any namespace.
async fn find_items_by_id(
    call: &OpenApiCall,
    ids: &BTreeSet<u64>,
) -> Result<BTreeMap<u64, (Key, Arc<Item>)>, Error> {
    let scan = || {
        let items = call
            .configuration
            .scan(&call.caller)
            .filter(|(_, item)| item.live.is_some())
            .map(|(key, item)| (config_id(&key), (key, item)));
        BTreeMap::from_iter(items.filter(|(id, _)| ids.contains(id)))
    };
    let scan_if_complete = || Some(scan()).filter(|items| items.len() == ids.len());
    let items = call.configuration.find(scan_if_complete).await?;
    Ok(items.unwrap_or_else(scan))
}

pub(super) async fn remove_batch(call: OpenApiCall) -> Reply {
    call.reject_other_operations("delType")?;
    call.caller
        .write(Items::all(ItemKind::Config, call.namespace()))?;
    let items = find_items_by_id(&call, &parse_ids(call.required_parameter("ids")?)?).await?;
    for (key, _) in items.values() {
        call.caller.write(key)?;
    }
    for (key, _) in items.into_values() {
        remove_release(&call.configuration, &call.caller, key, None).await?;
    }
    Ok(call.version.respond_enveloped(None, true))
}

pub(super) async fn export_configs(call: OpenApiCall) -> Reply {
    let namespace = call
        .parameters
        .first_non_empty(["tenant", "namespace", "namespaceId"]);
    let ids = parse_ids(call.parameter("ids"))?;

    let items = live_items(&call, stored_namespace(namespace), |key, live| {
        let matches_names = matches_filter(true, &key.group, call.group())
            && matches_filter(true, &live.about.application, call.parameter("appName"))
            && matches_filter(
                !call.parameter("dataId").contains('*'),
                &key.data_id,
                call.parameter("dataId"),
            );
        // Release 4bc2629 listed a configuration with the revision of its live release as its ID.
        let has_id = || ids.contains(&config_id(key)) || ids.contains(&live.revision);
        matches_names && (ids.is_empty() || has_id())
    });

    let items = items
        .await?
        .into_iter()
        .map(|(key, item)| admin::describe_live(&key, &item, true));
    let file = export_format::write_export(items.collect())
        .map_err(|error| Failure::new(Code::ServerError, error))?;

    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (
            header::CONTENT_DISPOSITION,
            "attachment;filename=nacos_config_export.zip",
        ),
    ];
    Ok((headers, file).into_response())
}

/// Authorises and returns the namespace that an import or a clone writes, and the policy.
fn authorise_target<'a>(
    call: &'a OpenApiCall,
    operation: &str,
) -> Result<(&'a str, ConflictPolicy), Error> {
    call.reject_other_operations(operation)?;
    let namespace =
        stored_namespace(
            call.parameters
                .first_non_empty(["namespace", "tenant", "namespaceId"]),
        );
    call.caller.write(Items::all(ItemKind::Config, namespace))?;
    let policy = match call.parameter("policy").to_ascii_uppercase().as_str() {
        "" | "ABORT" => ConflictPolicy::Abort,
        "SKIP" => ConflictPolicy::Skip,
        "OVERWRITE" => ConflictPolicy::Overwrite,
        _ => return Err(Error::invalid("policy must be ABORT, SKIP or OVERWRITE")),
    };
    Ok((namespace, policy))
}

/// Publishes the configurations of an uploaded export file. As in Nacos, an unusable file is
/// reported by a code in the response body.
pub(super) async fn import_configs(call: OpenApiCall) -> Reply {
    let target = authorise_target(&call, "import")?;
    let mut report = ImportReport::default();

    let Some(file) = uploaded_file(&call.body) else {
        return Ok(report.rejection_response(DATA_EMPTY, "the request contains no file"));
    };

    let size = match export_format::unpacked_size(&file, UPLOAD_BYTES_MAX) {
        Ok(size) => size,
        Err(error) => return Ok(report.rejection_response(PARSING_FAILED, &error.to_string())),
    };
    // The body's reservation covers the body, the file's copy, and entries of up to twice its size.
    // Entries are in memory once, whereas a reservation is four times the size that is passed.
    let reservation = CLIENT_MEMORY.try_reserve(size.saturating_sub(2 * call.body.len()) / 4);
    let _reservation = reservation.map_err(|error| Failure::new(Code::Unavailable, error))?;

    let export = match export_format::read_export(&file, UPLOAD_BYTES_MAX) {
        Ok(export) => export,
        Err(ImportError::Metadata(message)) => {
            return Ok(report.rejection_response(METADATA_ILLEGAL, &message));
        }
        Err(error) => return Ok(report.rejection_response(PARSING_FAILED, &error.to_string())),
    };

    report.unrecognized_count = export.skipped.len();
    let unrecognized = export.skipped.into_iter();
    report.unrecognized_data = unrecognized
        .map(|item_name| UnrecognizedItem { item_name })
        .collect();
    let unreadable = export.not_utf8.iter();
    report.fail_data = unreadable
        .map(|(group, data_id)| ReportedConfig::new(group, data_id, export_format::NOT_UTF8))
        .collect();

    let candidates = export.entries.into_iter().map(|entry| ImportCandidate {
        group: entry.group,
        data_id: entry.data_id,
        about: entry.about.into(),
        content: entry.content.into(),
    });
    publish_candidates(&call, target, candidates.collect(), report).await
}

/// Copies the live values of the selected configurations to a namespace, optionally under another
/// group or data ID.
pub(super) async fn clone_configs(call: OpenApiCall) -> Reply {
    /// Nacos' console sends an ID as a string, and its Java client sends a number.
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Selection {
        #[serde(alias = "configId")]
        cfg_id: serde_json::Value,
        #[serde(alias = "targetGroupName")]
        group: Option<String>,
        #[serde(alias = "targetDataId")]
        data_id: Option<String>,
    }

    let target = authorise_target(&call, "clone")?;
    if call.body.len() > LIST_BYTES_MAX {
        let message = format!("the list of configurations exceeds {LIST_BYTES_MAX} bytes");
        return Err(Failure::new(Code::TooLarge, message).into());
    }

    let selections: Vec<Option<Selection>> = serde_json::from_slice(&call.body)
        .map_err(|error| Error::invalid(format!("invalid list of configurations: {error}")))?;
    // Null elements are ignored, and the first selection of an ID takes precedence.
    let mut selected = BTreeMap::new();
    for selection in selections.into_iter().flatten() {
        let id_value = &selection.cfg_id;
        let id = id_value
            .as_u64()
            .or_else(|| id_value.as_str()?.parse().ok())
            .ok_or_else(|| Error::invalid("the ID of a configuration must be a number"))?;
        selected.entry(id).or_insert(selection);
    }

    if selected.is_empty() {
        return Ok(ImportReport::default().rejection_response(NO_SELECTION, ""));
    }

    let mut items = find_items_by_id(&call, &selected.keys().copied().collect()).await?;
    let candidates = selected.into_iter().filter_map(|(id, selection)| {
        let (key, item) = items.remove(&id)?;
        let live = item.live.clone()?;
        let non_blank = |name: Option<String>| name.filter(|name| !name.trim().is_empty());
        Some(ImportCandidate {
            group: non_blank(selection.group).unwrap_or(key.group),
            data_id: non_blank(selection.data_id).unwrap_or(key.data_id),
            about: live.about,
            content: live.content,
        })
    });

    publish_candidates(&call, target, candidates.collect(), ImportReport::default()).await
}

/// Returns the publish command for each candidate. Invalid ones are added to `report`.
fn validate_candidates(
    call: &OpenApiCall,
    (namespace, policy): (&str, ConflictPolicy),
    candidates: Vec<ImportCandidate>,
    report: &mut ImportReport,
) -> Vec<Publish> {
    let parameter = |name: &str| call.parameters.find(name);
    let author = release_author(parameter, &call.caller, &call.client());

    let mut publishes = Vec::new();
    for candidate in candidates {
        let group = &candidate.group;
        let data_id = &candidate.data_id;
        let key = match Key::new(namespace, group, data_id) {
            Ok(key) => key,
            Err(error) => {
                report
                    .fail_data
                    .push(ReportedConfig::new(group, data_id, error));
                continue;
            }
        };

        let publish = Publish {
            key,
            about: About {
                author: author.clone(),
                ..candidate.about
            },
            kept: KeptMetadata::default(),
            // An empty expected MD5 means "only if no value exists". The log checks that, because
            // this node's copy may be behind.
            expected_md5: (policy != ConflictPolicy::Overwrite).then(String::new),
            gray: None,
            content: candidate.content,
        };

        match call
            .configuration
            .validate_content(&publish, FormatCheck::Skip)
        {
            Ok(()) => {
                let warning = call.configuration.format_warning(
                    &publish.key,
                    &publish.about,
                    &publish.content,
                );
                report
                    .warning_data
                    .extend(warning.map(|warning| ReportedConfig::new(group, data_id, warning)));
                publishes.push(publish);
            }
            Err(error) => report
                .fail_data
                .push(ReportedConfig::new(group, data_id, error)),
        }
    }

    publishes
}

/// Publishes imported or cloned configurations, and responds with the completed `report`. `target`
/// is the namespace and the policy for configurations that already exist there.
async fn publish_candidates(
    call: &OpenApiCall,
    target: (&str, ConflictPolicy),
    candidates: Vec<ImportCandidate>,
    mut report: ImportReport,
) -> Reply {
    let publishes = validate_candidates(call, target, candidates, &mut report);
    let policy = target.1;

    // A single invalid configuration rejects the whole request.
    if !report.fail_data.is_empty() {
        let failed = report.fail_data.iter();
        let names =
            Vec::from_iter(failed.map(|config| format!("{}/{}", config.group, config.data_id)));
        return Ok(report.rejection_response(VALIDATION_FAILED, &names.join(", ")));
    }
    if publishes.is_empty() {
        return Ok(report.rejection_response(DATA_EMPTY, "no configuration was found"));
    }

    let conflict_entry =
        |key: &Key| ReportedConfig::new(&key.group, &key.data_id, "the configuration exists");
    // Look for conflicts first, so that an aborted request normally writes nothing.
    if policy == ConflictPolicy::Abort {
        for publish in &publishes {
            let item = call
                .configuration
                .item(&call.caller.read(publish.key.clone())?);
            if item.is_some_and(|item| item.live.is_some()) {
                report.fail_data.push(conflict_entry(&publish.key));
            }
        }
    }

    for publish in publishes {
        if !report.fail_data.is_empty() {
            break;
        }
        let conflict = conflict_entry(&publish.key);
        let command = Command::Publish(publish);
        match call
            .configuration
            .apply_with_check(&call.caller, command, FormatCheck::Skip)
            .await
        {
            Ok(_) => report.succ_count += 1,
            Err(ChangeError::Refused(Rejection::Changed(_))) => match policy {
                ConflictPolicy::Skip => report.skip_data.push(conflict),
                _ => report.fail_data.push(conflict),
            },
            Err(error @ ChangeError::Refused(_)) if report.succ_count == 0 => {
                return Err(error.into());
            }
            Err(error) => {
                let published_count = report.succ_count;
                let message =
                    format!("stopped after publishing {published_count} configurations: {error}");
                return Err(Failure::new(Code::ServerError, message).into());
            }
        }
    }

    report.skip_count = report.skip_data.len();
    Ok(call.version.respond_enveloped(Some("success"), report))
}
