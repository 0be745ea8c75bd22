//! The admin API for protected namespaces and their proposed changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use diwan_core_auth::{Denied, Principal};
use diwan_wire_admin::proposals::{
    self as api, ItemChange, NewComment, NewProposal, ProposalComment, ProposalQuery,
    ProposalState, ProposeQuery, ProposedDifference, ProposedValue,
};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, ErrorCode, Revision, Rows};

use super::{describe_audience, describe_release, namespace_from_path, parse_publish};
use crate::api::Configuration;
use crate::state::{Audience, Command, Item, Key, Proposal, ProposedChange, Release};

/// Maximum length of a reason or a comment.
const REMARK_CHARS_MAX: usize = 2_000;
const CHANGES_MAX: usize = 10_000;

/// Returns the name of the caller, who must be logged in.
fn user_name(call: &ApiRequest) -> Result<String, ApiError> {
    let message = "proposals and decisions need a user: log in at the console's port. For the \
                   command line, use --admin https://HOST:PORT with DIWAN_USER and DIWAN_PASSWORD";
    let name = call
        .extension::<Principal>()?
        .name()
        .ok_or_else(|| ApiError::new(ErrorCode::Conflict, message))?;
    Ok(name.to_owned())
}

fn parse_remark(field: &str, text: &str) -> Result<String, ApiError> {
    if text.chars().count() > REMARK_CHARS_MAX {
        let rule = format!("must have at most {REMARK_CHARS_MAX} characters");
        return Err(ApiError::invalid_field(field, rule));
    }
    Ok(text.trim().to_owned())
}

fn propose_command(call: &ApiRequest, reason: &str, command: Command) -> Result<Command, ApiError> {
    Ok(Command::Propose {
        author: user_name(call)?,
        reason: parse_remark("reason", reason)?,
        command: command.into(),
    })
}

/// Turns a command into a proposal, if the request asks for that.
pub(super) fn propose_if_requested(
    call: &ApiRequest,
    command: Command,
) -> Result<Command, ApiError> {
    let ProposeQuery { propose, reason } = call.query()?;
    if !propose {
        return Ok(command);
    }

    if command
        .changes()
        .iter()
        .any(|it| it.changed_key().is_none())
    {
        let rule = "only a change of a configuration can be proposed";
        return Err(ApiError::invalid_field("propose", rule));
    }
    propose_command(call, &reason, command)
}

fn parse_change(call: &ApiRequest, change: ItemChange) -> Result<Command, ApiError> {
    let invalid =
        |rule: &str| ApiError::invalid_field("changes", format!("{:.300}: {rule}", change.name));
    let [namespace, group, data_id] = change.name.split('/').collect::<Vec<_>>()[..] else {
        return Err(invalid("use NAMESPACE/GROUP/DATA_ID"));
    };

    let key = Key::new(namespace, group, data_id)?;
    let command = match (change.publish, change.delete) {
        (Some(request), false) => Command::Publish(parse_publish(call, key, request)?),
        (None, true) => Command::Remove { key, gray: None },
        _ => return Err(invalid("set either publish or delete")),
    };
    Ok(command.expecting(change.expected_version))
}

pub(super) async fn create_proposal(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Revision> {
    let NewProposal { reason, changes } = call.json()?;
    let changes = changes
        .into_iter()
        .map(|change| parse_change(&call, change));
    let mut changes = changes.collect::<Result<Vec<_>, _>>()?;

    let keys = BTreeSet::from_iter(changes.iter().filter_map(Command::changed_key));
    if keys.len() != changes.len() || !(1..=CHANGES_MAX).contains(&changes.len()) {
        let rule = format!("name 1 to {CHANGES_MAX} configurations, each once");
        return Err(ApiError::invalid_field("changes", rule));
    }

    // A single change is also possible while the cluster is being upgraded.
    let command = match changes.len() {
        1 => changes.remove(0),
        _ => Command::Batch(changes),
    };
    let proposal = propose_command(&call, &reason, command)?;
    let revision = configuration
        .apply_change(call.extension()?, proposal)
        .await?;
    Ok(Json(Revision { revision }))
}

pub(super) async fn protect_namespace(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Revision> {
    set_protection(&configuration, &call, true).await
}

pub(super) async fn unprotect_namespace(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Revision> {
    set_protection(&configuration, &call, false).await
}

async fn set_protection(
    configuration: &Configuration,
    call: &ApiRequest,
    is_protected: bool,
) -> Reply<Revision> {
    let id = call.path_parameter("namespace");
    let namespace = namespace_from_path(call)?;

    // A mistyped ID would leave the intended namespace unprotected.
    let caller = call.extension::<Principal>()?;
    let exists = || configuration.namespaces(caller).remove(&namespace);
    if is_protected {
        let existing = configuration
            .find(exists)
            .await
            .map_err(ApiError::unavailable)?;
        existing.ok_or_else(|| ApiError::missing("namespace", id))?;
    }

    let command = Command::Protect {
        namespace,
        is_protected,
    };
    configuration.apply_for_caller(call, command).await
}

/// A proposed change with the current state of its configuration.
type CurrentChange<'a> = (&'a ProposedChange, Option<Arc<Item>>);

/// Fails unless the caller may read all configurations of the proposal.
fn read_changes<'a>(
    configuration: &Configuration,
    caller: &Principal,
    proposal: &'a Proposal,
) -> Result<Vec<CurrentChange<'a>>, Denied> {
    let read = |change: &'a ProposedChange| {
        Ok((
            change,
            configuration.item(&caller.read(change.key.clone())?),
        ))
    };
    proposal.changes().map(read).collect()
}

fn describe_proposal(id: u64, proposal: &Proposal, changes: &[CurrentChange<'_>]) -> api::Proposal {
    let is_outdated = |(change, item): &CurrentChange<'_>| change.is_outdated(item.as_deref());
    let decision = proposal.decision.as_ref();
    let state = match decision {
        Some(decision) if decision.is_approved => ProposalState::Approved,
        Some(_) => ProposalState::Rejected,
        None if changes.iter().any(is_outdated) => ProposalState::Outdated,
        None => ProposalState::Pending,
    };

    let actions = proposal.changes().map(|change| change.command().action());
    let action = actions.reduce(|common, action| if common == action { common } else { "batch" });

    api::Proposal {
        id,
        name: proposal.first_key().to_string(),
        names: proposal
            .changes()
            .map(|change| change.key.to_string())
            .collect(),
        action: action.unwrap_or_default().to_owned(),
        reason: proposal.reason.clone(),
        comments: Vec::new(),
        author: proposal.author.clone(),
        at_ms: proposal.at_ms,
        state,
        decided_by: decision.map(|decision| decision.user.clone()),
        decided_ms: decision.map(|decision| decision.at_ms),
        differences: Vec::new(),
    }
}

pub(super) async fn list_proposals(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Rows<api::Proposal>> {
    let caller = call.extension::<Principal>()?;
    let query = call.list_query()?;
    let ProposalQuery { namespace, open } = call.query()?;

    let approvals = configuration.approvals();
    let rows = approvals
        .proposals
        .iter()
        .rev()
        .filter_map(|(id, proposal)| {
            let has_text = query.matches(&proposal.author) || query.matches(&proposal.reason);
            let is_selected = |ProposedChange { key, .. }: &ProposedChange| {
                namespace.as_ref().is_none_or(|id| id == key.namespace_id())
                    && (has_text || query.matches(&key.to_string()))
            };
            if open && proposal.decision.is_some() || !proposal.changes().any(is_selected) {
                return None;
            }
            let changes = read_changes(&configuration, caller, proposal).ok()?;
            Some(describe_proposal(*id, proposal, &changes))
        });
    Ok(Json(query.page(rows.collect()).into()))
}

/// Returns the proposal in the request's path. The caller's right on it is not checked.
async fn find_proposal(
    configuration: &Configuration,
    call: &ApiRequest,
) -> Result<(u64, Arc<Proposal>), ApiError> {
    let id = call
        .path_parameter("id")
        .parse()
        .map_err(|error| ApiError::invalid_field("id", error))?;

    let lookup = || configuration.approvals().proposals.get(&id).cloned();
    let proposal = configuration
        .find(lookup)
        .await
        .map_err(ApiError::unavailable)?
        .ok_or_else(|| ApiError::missing("proposal", id))?;
    Ok((id, proposal))
}

pub(super) async fn read_proposal(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<api::Proposal> {
    let (id, proposal) = find_proposal(&configuration, &call).await?;
    let changes = read_changes(&configuration, call.extension()?, &proposal)?;
    let mut description = describe_proposal(id, &proposal, &changes);
    description.comments = list_comments(&proposal);

    // The author of an outdated proposal needs the content to propose it again.
    for (change, item) in changes.into_iter().filter(|_| proposal.decision.is_none()) {
        if let Ok(after) = change.preview(item.clone()) {
            let differences = list_differences(&change.key, &item.unwrap_or_default(), &after);
            description.differences.extend(differences);
        }
    }
    Ok(Json(description))
}

fn list_comments(proposal: &Proposal) -> Vec<ProposalComment> {
    let comments = proposal
        .comments
        .iter()
        .map(|it| (&it.user, it.at_ms, &it.text));
    let decision = proposal
        .decision
        .iter()
        .map(|it| (&it.user, it.at_ms, &it.comment));
    let remarks = comments
        .chain(decision)
        .filter(|(.., text)| !text.is_empty());
    let described = remarks.map(|(user, at_ms, text)| ProposalComment {
        user: user.clone(),
        at_ms,
        text: text.clone(),
    });
    described.collect()
}

/// Returns the named gray release with its audience, or the live release for `None`.
fn select_release<'a>(
    item: &'a Item,
    gray: Option<&String>,
) -> Option<(&'a Release, Option<&'a Audience>)> {
    match gray {
        Some(name) => {
            let gray = item.grays.get(name)?;
            Some((&gray.release, Some(&gray.audience)))
        }
        None => Some((item.live.as_ref()?, None)),
    }
}

fn list_differences(key: &Key, before: &Item, after: &Item) -> Vec<ProposedDifference> {
    let describe_value = |(release, audience): (&Release, Option<&Audience>)| ProposedValue {
        content: release.content.to_string(),
        about: describe_release(release, false).about,
        audience: audience.map(describe_audience),
    };

    let gray_names = BTreeSet::from_iter(before.grays.keys().chain(after.grays.keys()));
    let targets = [None].into_iter().chain(gray_names.into_iter().map(Some));
    let differences = targets.filter_map(|gray| {
        let [before, after] = [before, after].map(|item| select_release(item, gray));
        (before != after).then(|| ProposedDifference {
            name: key.to_string(),
            gray: gray.cloned(),
            before: before.map(describe_value),
            after: after.map(describe_value),
        })
    });
    differences.collect()
}

pub(super) async fn decide_proposal(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Revision> {
    let (id, proposal) = find_proposal(&configuration, &call).await?;
    read_changes(&configuration, call.extension()?, &proposal)?;
    let NewComment { comment } = call.json_or_default()?;

    let is_approved = match call.path_parameter("decision") {
        "approve" => true,
        "reject" => false,
        _ => return Err(ApiError::invalid("invalid decision: use approve or reject")),
    };
    let command = Command::Decide {
        id,
        key: proposal.first_key().clone(),
        user: user_name(&call)?,
        is_approved,
        comment: parse_remark("comment", &comment)?,
    };
    configuration.apply_for_caller(&call, command).await
}

pub(super) async fn comment_on_proposal(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Revision> {
    let (id, proposal) = find_proposal(&configuration, &call).await?;
    read_changes(&configuration, call.extension()?, &proposal)?;
    let NewComment { comment } = call.json()?;
    let text = parse_remark("comment", &comment)?;
    if text.is_empty() {
        return Err(ApiError::invalid_field("comment", "must not be empty"));
    }

    let user = user_name(&call)?;
    configuration
        .apply_for_caller(&call, Command::Comment { id, user, text })
        .await
}
