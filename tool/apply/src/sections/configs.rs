//! Compares configurations with their files, and publishes or proposes the differences.

use std::collections::{BTreeMap, BTreeSet};

use diwan_app_admin_client::Request;
use diwan_app_admin_client::config::item_path;
use diwan_service_config::api::{CONTENT_BYTES_MAX, NAMESPACES_GROUP};
use diwan_service_config::state::has_placeholder;
use diwan_service_config::{FormatError, check_syntax, find_warning};
use diwan_wire_admin::VersionQuery;
use diwan_wire_admin::config::ConfigItem;
use diwan_wire_admin::namespaces::Namespace;
use diwan_wire_admin::proposals::{Proposal, ProposalState, ProposedValue};
use serde_json::{Value, json};

use super::Section;
use super::config_files::{self, DIRECTORY, KIND, METADATA_FILE, format_of_name, metadata_fields};
use crate::cluster::Api;
use crate::diff::{field_diff, text_diff};
use crate::directory::Declared;
use crate::export::Export;
use crate::files::normalize_text;
use crate::plan::Planner;
use crate::{Change, Cluster, Error, Status};

pub(super) const SECTION: Section = Section {
    key: "config",
    names: &[DIRECTORY, METADATA_FILE],
    read: config_files::read_configs,
    plan: plan_configs,
    export: export_configs,
};

const API: Api = Api("/config/v1");
/// The author of a release, unless a user is logged in.
const AUTHOR: &str = "diwan apply";

struct Draft {
    change: Change,
    /// The request body of a publish.
    body: Option<Value>,
    /// The version of the configuration that the plan has read.
    version: u64,
}

fn namespace_of(name: &str) -> &str {
    item_path(name)[1]
}

/// Lists the configurations whose name contains `part`, without their content.
fn list_items(cluster: &Cluster, part: &str) -> Result<Vec<ConfigItem>, Error> {
    cluster.list(&|| API.get(&["items"]), "items", part)
}

fn plan_configs(planner: &mut Planner<'_>, objects: &[&Declared]) -> Result<(), Error> {
    let mut parts = BTreeSet::from_iter(
        objects
            .iter()
            .map(|it| format!("{}/", namespace_of(&it.name))),
    );
    if planner.may_delete() {
        parts = [String::new()].into();
    }
    let mut stored = BTreeMap::new();
    for part in parts {
        for item in list_items(planner.cluster, &part)? {
            stored.insert(item.name.clone(), item);
        }
    }

    let mut drafts = Vec::new();
    for object in objects {
        drafts.extend(plan_publish(planner, object, stored.get(&object.name))?);
    }
    for (name, item) in &stored {
        // The names of namespaces are stored in `public`, but do not belong to its owner.
        if item.group == NAMESPACES_GROUP || !planner.should_delete(KIND, name, name) {
            continue;
        }

        let warnings = item.grays.keys().map(|gray| format!("{KIND} {name} has no file, but its gray release {gray} stays until `diwan config halt`"));
        planner.plan.warnings.extend(warnings);
        if item.live.is_some() {
            let request = with_version(API.delete(&item_path(name)), item.revision);
            drafts.push(Draft {
                change: Change::delete(KIND, name, request),
                body: None,
                version: item.revision,
            });
        }
    }

    warn_about_placeholders(planner, objects)?;
    if planner.proposal_reason().is_some() {
        plan_proposal(planner, objects, &mut drafts)?;
    } else if !drafts.is_empty() {
        planner.plan.protected_namespace = find_protected_namespace(planner.cluster, &drafts)?;
    }
    planner
        .plan
        .changes
        .extend(drafts.into_iter().map(|draft| draft.change));
    Ok(())
}

fn with_version(request: Request, version: u64) -> Request {
    request.query(&VersionQuery {
        expected_version: Some(version),
    })
}

fn content_of(declared: &Value) -> &str {
    declared["content"].as_str().unwrap_or_default()
}

/// Returns the stored and the declared values of the metadata that `declared` names.
fn compare_metadata(declared: &Value, stored: &Value) -> String {
    let mut old = json!({});
    let mut new = json!({});
    for (key, value) in declared.as_object().into_iter().flatten() {
        if key != "content" && key != "author" {
            old[key] = stored[key].clone();
            new[key] = value.clone();
        }
    }
    field_diff(&old, &new)
}

fn plan_publish(
    planner: &mut Planner<'_>,
    object: &Declared,
    listed: Option<&ConfigItem>,
) -> Result<Option<Draft>, Error> {
    let content = content_of(&object.value);
    let md5 = format!("{:x}", md5::compute(content));
    let is_known_equal = listed
        .and_then(|item| item.live.as_ref())
        .is_some_and(|live| {
            live.md5 == md5
                && compare_metadata(&object.value, &metadata_fields(&live.about)).is_empty()
        });
    if is_known_equal {
        return Ok(None);
    }

    // The diff and the expected version must come from the same response.
    let path = item_path(&object.name);
    let found = listed.map(|_| planner.cluster.find::<ConfigItem>(API.get(&path)));
    let item = found.transpose()?.flatten().unwrap_or_default();
    let exists = item.live.is_some();
    let version = if exists || !item.grays.is_empty() {
        item.revision
    } else {
        0
    };

    let live = item.live.unwrap_or_default();
    let old_content = normalize_text(&live.content.unwrap_or_default());
    let old_metadata = if exists {
        metadata_fields(&live.about)
    } else {
        Value::Null
    };
    let diff = compare_metadata(&object.value, &old_metadata) + &text_diff(&old_content, content);
    if exists && diff.is_empty() {
        return Ok(None);
    }

    let mut body = object.value.clone();
    body["author"] = AUTHOR.into();
    if !exists && body.get("type").is_none() {
        body["type"] = format_of_name(&object.name).unwrap_or("text").into();
    }
    check_content(planner, object, &live.about.kind);
    for gray in item.grays.keys() {
        planner.warn(
            object,
            "",
            format!("the clients of the gray release {gray} keep its content"),
        );
    }

    let request = with_version(API.put(&path, &body), version);
    Ok(Some(Draft {
        change: Change::write(object, exists, diff, request),
        body: Some(body),
        version,
    }))
}

/// Checks the content in its declared format, or else in that of its name or of the stored release.
fn check_content(planner: &mut Planner<'_>, object: &Declared, stored_format: &str) {
    let content = content_of(&object.value);
    // A content in `config.json` has no lines of its own.
    let at_line = |line| match object.location.line {
        None => object.location.at_line(line),
        Some(_) => object.location.clone(),
    };
    let describe = |error: FormatError| {
        let FormatError {
            kind, column, why, ..
        } = &error;
        at_line(error.line).describe(format!("invalid {kind} at column {column}: {why}"))
    };

    if content.len() > CONTENT_BYTES_MAX {
        return planner.reject(
            object,
            "",
            format!("the content exceeds {CONTENT_BYTES_MAX} bytes"),
        );
    }
    // Properties and text have no syntax that would reveal this.
    let conflict = content
        .lines()
        .position(|line| line.starts_with("<<<<<<< "));
    if let Some(index) = conflict.filter(|_| content.contains("\n>>>>>>> ")) {
        return planner
            .problems
            .push(at_line(index + 1).describe("unresolved merge conflict"));
    }
    if object
        .value
        .get("encrypted_data_key")
        .is_some_and(|key| key != "")
    {
        return;
    }

    let format = object.value["type"]
        .as_str()
        .or(format_of_name(&object.name))
        .unwrap_or(stored_format);
    if let Err(error) = check_syntax(format, content) {
        planner.problems.push(describe(error));
    } else if let Some(error) = find_warning(format, &object.name, content) {
        planner.plan.warnings.push(format!(
            "{}; applications may fail to load it",
            describe(error)
        ));
    }
}

/// A directory holds no secrets, so a new cluster would serve their placeholders.
fn warn_about_placeholders(planner: &mut Planner<'_>, objects: &[&Declared]) -> Result<(), Error> {
    let mut users = objects.to_vec();
    users.retain(|object| has_placeholder(content_of(&object.value)));
    if users.is_empty() {
        return Ok(());
    }

    let namespaces: Vec<Namespace> =
        planner
            .cluster
            .list(&|| API.get(&["namespaces"]), "namespaces", "")?;
    for object in users {
        let id = namespace_of(&object.name);
        if !namespaces.iter().any(|it| it.id == id && it.secrets) {
            planner.plan.warnings.push(format!(
                "clients of {} get ${{secret:...}} as it is, because the namespace {id} does not enable secrets",
                object.name
            ));
        }
    }
    Ok(())
}

fn find_protected_namespace(cluster: &Cluster, drafts: &[Draft]) -> Result<Option<String>, Error> {
    let namespaces: Vec<Namespace> =
        cluster.list(&|| API.get(&["namespaces"]), "namespaces", "")?;
    // Protection also covers the other spellings of a namespace.
    let is_changed = |id: &String| {
        drafts
            .iter()
            .any(|draft| namespace_of(&draft.change.name).eq_ignore_ascii_case(id))
    };

    let protected = namespaces
        .into_iter()
        .filter(|namespace| namespace.protected);
    Ok(protected.map(|namespace| namespace.id).find(is_changed))
}

/// Returns whether an open proposal makes exactly the changes of `drafts`.
fn has_same_changes(cluster: &Cluster, listed: &Proposal, drafts: &[Draft]) -> Result<bool, Error> {
    if listed
        .names
        .iter()
        .ne(drafts.iter().map(|draft| &draft.change.name))
    {
        return Ok(false);
    }

    let proposal: Proposal = cluster.fetch(API.get(&["proposals", &listed.id.to_string()]))?;
    Ok(drafts.iter().all(|Draft { change, body, .. }| {
        proposal.differences.iter().any(|difference| {
            difference.name == change.name
                && difference.gray.is_none()
                && has_same_effect(body.as_ref(), difference.after.as_ref())
        })
    }))
}

/// Plans one proposal for all drafts, unless an earlier run has made it. Warns about the other
/// proposals for `objects`.
fn plan_proposal(
    planner: &mut Planner<'_>,
    objects: &[&Declared],
    drafts: &mut [Draft],
) -> Result<(), Error> {
    let list_open = || API.get(&["proposals"]).query(&json!({ "open": true }));
    let open: Vec<Proposal> = planner.cluster.list(&list_open, "rows", "")?;

    let mut existing_id = None;
    for proposal in open.iter().filter(|it| it.state == ProposalState::Pending) {
        let id = proposal.id;
        if has_same_changes(planner.cluster, proposal, drafts)? {
            existing_id = Some(id);
        } else if let Some(object) = objects.iter().find(|it| proposal.names.contains(&it.name)) {
            let reason = format!(
                "the open proposal {id} differs from the files; withdraw it with `diwan config proposal reject {id}`"
            );
            planner.warn(object, "", reason);
        }
    }

    let mut changes = Vec::new();
    for Draft {
        change,
        body,
        version,
    } in drafts
    {
        change.request = None;
        change.proposal = existing_id;
        if existing_id.is_some() {
            change.status = Status::Proposed;
        } else {
            changes.push(json!({
                "name": change.name,
                "expected_version": version,
                "publish": body,
                "delete": body.is_none(),
            }));
        }
    }

    if !changes.is_empty() {
        let proposal = json!({ "reason": planner.proposal_reason(), "changes": changes });
        planner.plan.proposal = Some(API.post(&["proposals"], &proposal.to_string()));
    }
    Ok(())
}

/// `None` stands for a deletion.
fn has_same_effect(body: Option<&Value>, proposed: Option<&ProposedValue>) -> bool {
    match (body, proposed) {
        (Some(body), Some(proposed)) => {
            content_of(body) == proposed.content
                && compare_metadata(body, &metadata_fields(&proposed.about)).is_empty()
        }
        (body, proposed) => body.is_none() && proposed.is_none(),
    }
}

fn export_configs(cluster: &Cluster, export: &mut Export) -> Result<(), Error> {
    let mut items = Vec::new();
    for listed in list_items(cluster, "")? {
        let name = &listed.name;
        if !listed.grays.is_empty() {
            export
                .summary
                .warnings
                .push(format!("the gray releases of {name} are not exported"));
        }

        let item = cluster.find::<ConfigItem>(API.get(&item_path(name)))?;
        if let Some(release) = item.and_then(|item| item.live) {
            items.extend(config_files::export_release(export, name, release));
            export.count(KIND);
            export.own(SECTION.key, name);
        }
    }

    if !items.is_empty() {
        export.add_json(METADATA_FILE.to_owned(), &json!({ "items": items }));
    }
    Ok(())
}
