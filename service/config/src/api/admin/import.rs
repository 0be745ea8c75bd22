//! The admin API that imports namespaces, and configurations with their history.
//!
//! A large import consists of many requests. Its client first sends each as a dry run, which takes
//! the same decisions as the real request.

use axum::Json;
use diwan_core_auth::{Principal, Role};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::config::{
    ConfigImport, ConfigImportQuery, ConfigImportReport, ImportOutcome, ImportedItem,
    ImportedNamespace, ImportedRelease,
};
use diwan_wire_admin::namespaces::TransferStatus;
use diwan_wire_admin::proposals::ProposeQuery;
use diwan_wire_admin::server::{ApiRequest, Reply};

use super::parse_audience;
use super::proposals::propose_if_requested;
use crate::api::namespaces::{NAMESPACES_GROUP, NamespaceDescription, publish_json_command};
use crate::api::store::{CheckedCommand, ENTRY_BYTES_MAX};
use crate::api::{Configuration, FormatCheck, UnconfirmedRead};
use crate::state::{
    About, Audience, Command, GRAYS_MAX, Import, Item, KeptMetadata, Key, PastRelease, Publish,
    RELEASES_KEPT, Rejection,
};

/// The commands for one namespace or configuration, and their predicted outcome.
#[derive(Default)]
struct Plan {
    outcome: ImportOutcome,
    command: Option<CheckedCommand>,
    /// The gray releases by name. They are published only if `command` has not failed.
    grays: Vec<(String, CheckedCommand)>,
    needs_upgrade: bool,
}

struct Planner<'a> {
    configuration: &'a Configuration,
    caller: &'a Principal,
    overwrite: bool,
    /// The request, which may ask for proposals instead of changes.
    call: &'a ApiRequest,
    is_proposal: bool,
}

impl Planner<'_> {
    fn check(&self, command: Command) -> Result<CheckedCommand, ApiError> {
        let command = propose_if_requested(self.call, command)?;
        let command = self
            .configuration
            .check_change(self.caller, command, FormatCheck::Skip)?;
        if command.size_bytes() > ENTRY_BYTES_MAX {
            let message = format!("the releases exceed {ENTRY_BYTES_MAX} bytes in total");
            return Err(ApiError::invalid(message));
        }
        Ok(command)
    }

    fn plan_namespace(&self, namespace: ImportedNamespace) -> Result<Plan, ApiError> {
        let ImportedNamespace {
            id,
            name,
            description,
        } = namespace;
        if Key::new(&id, "group", "id")?.namespace.is_empty() {
            return Err(ApiError::invalid("the namespace public cannot be changed"));
        }

        let key = self.caller.read(Key::new("", NAMESPACES_GROUP, &id)?)?;
        let imported = NamespaceDescription { name, description };
        let mut plan = Plan::default();

        let Some(live) = self
            .configuration
            .item(&key)
            .and_then(|item| item.live.clone())
        else {
            let command = publish_json_command(Key::clone(&key), &imported, Some(String::new()));
            plan.command = Some(self.check(command)?);
            plan.outcome.written = true;
            return Ok(plan);
        };

        let stored = NamespaceDescription::parse(&live.content);
        if stored.name == imported.name && stored.description == imported.description {
            plan.outcome.status = TransferStatus::Same;
        } else {
            plan.outcome.status = TransferStatus::Conflict;
            let omission = "its name and description, because it exists with others";
            plan.outcome.omissions.push(omission.to_owned());
        }
        Ok(plan)
    }

    /// Returns a release's metadata. The author is the caller, unless an operator names one.
    fn metadata(&self, release: &ImportedRelease) -> About {
        let mut about = About::from(release.about.clone());
        if about.author.is_empty() || self.caller.require(Role::Operator).is_err() {
            self.caller
                .name()
                .unwrap_or_default()
                .clone_into(&mut about.author);
        }
        about
    }

    fn publish(
        &self,
        key: &Key,
        release: ImportedRelease,
        gray: Option<(String, Audience)>,
    ) -> Result<CheckedCommand, ApiError> {
        self.check(Command::Publish(Publish {
            key: key.clone(),
            about: self.metadata(&release),
            // A file or a zip file may have no metadata, which is no reason to erase the stored one.
            kept: KeptMetadata {
                tags: release.about.tags.is_empty(),
                description: release.about.description.is_empty(),
                application: release.about.application.is_empty(),
                ..KeptMetadata::default()
            },
            // The log checks that no value exists, because another client may publish meanwhile.
            expected_md5: (!self.overwrite).then(String::new),
            gray,
            content: release.content.into(),
        }))
    }

    /// Returns the command that creates a configuration with its history.
    fn create(
        &self,
        key: &Key,
        earlier: Vec<ImportedRelease>,
        live: Option<ImportedRelease>,
    ) -> Result<CheckedCommand, ApiError> {
        let is_deleted = live.is_none();
        let releases = earlier.into_iter().chain(live).map(|release| PastRelease {
            about: self.metadata(&release),
            at_ms: release.at_ms,
            deleted_at_ms: release.deleted_at_ms,
            content: release.content.into(),
        });

        let mut releases = Vec::from_iter(releases);
        if let Some(last) = releases.last_mut() {
            let deleted_at_ms = last.deleted_at_ms.or(last.at_ms).unwrap_or(u64::MAX);
            last.deleted_at_ms = is_deleted.then_some(deleted_at_ms);
        }

        let key = key.clone();
        self.check(Command::Import(Import { key, releases }))
    }

    fn plan_item(&self, mut item: ImportedItem) -> Result<Plan, ApiError> {
        let key = Key::new(&item.namespace, &item.group, &item.data_id)?;
        let stored = self.configuration.item(&self.caller.read(key.clone())?);
        let mut plan = Plan::default();
        plan.outcome.status = compare_with_stored(&item, stored.as_deref());

        let current = item
            .live
            .iter()
            .chain(item.grays.iter().map(|gray| &gray.release));
        let warning = current.into_iter().find_map(|release| {
            self.configuration
                .format_warning(&key, &self.metadata(release), &release.content)
        });
        plan.outcome.warning = warning.map(|warning| warning.to_string());

        if stored
            .as_ref()
            .is_some_and(|stored| lacks_history(stored, &item))
        {
            let omission = "its history, because the configuration already has one";
            plan.outcome.omissions.push(omission.to_owned());
        }

        // An unchanged configuration needs no approval.
        let needs_approval =
            self.is_proposal || self.configuration.approvals().protects(&key.namespace);
        let is_kept = match plan.outcome.status {
            TransferStatus::New => false,
            TransferStatus::Same => needs_approval || !self.overwrite,
            _ => !self.overwrite,
        };
        if is_kept {
            return Ok(plan);
        }

        if self.is_proposal && !(item.earlier.is_empty() && item.grays.is_empty()) {
            let omission = "its history and gray releases, because a proposal has only one release";
            plan.outcome.omissions.push(omission.to_owned());
            item.grays.clear();
        }

        let is_dated = item.live.as_ref().is_some_and(|live| live.at_ms.is_some());
        if stored.is_none() && !self.is_proposal && (is_dated || !item.earlier.is_empty()) {
            plan.needs_upgrade = true;
            plan.outcome.earlier_written = item.earlier.len();
            plan.outcome.written = item.live.is_some();
            plan.command = Some(self.create(&key, item.earlier, item.live)?);
        } else if let Some(live) = item.live {
            plan.outcome.written = true;
            plan.command = Some(self.publish(&key, live, None)?);
        }

        let stored_grays = stored
            .iter()
            .flat_map(|stored| stored.grays.keys().cloned());
        let mut gray_names = std::collections::BTreeSet::from_iter(stored_grays);
        for gray in item.grays {
            if gray_names.len() >= GRAYS_MAX && !gray_names.contains(&gray.name) {
                let name = gray.name;
                let omission = format!("the gray release {name}, because the limit is {GRAYS_MAX}");
                plan.outcome.omissions.push(omission);
                continue;
            }

            gray_names.insert(gray.name.clone());
            let audience = (gray.name.clone(), parse_audience(gray.audience)?);
            plan.grays
                .push((gray.name, self.publish(&key, gray.release, Some(audience))?));
        }

        plan.outcome.parts_written = plan.grays.len();
        Ok(plan)
    }
}

fn compare_with_stored(item: &ImportedItem, stored: Option<&Item>) -> TransferStatus {
    let has_values = item.live.is_some() || !item.grays.is_empty();
    let Some(stored) = stored.filter(|stored| has_values && stored.version() != 0) else {
        return TransferStatus::New;
    };

    let stored_live = stored.live.as_ref().map(|live| &*live.content);
    let has_same_live = item
        .live
        .as_ref()
        .is_none_or(|live| stored_live == Some(&live.content));
    let has_same_grays = item.grays.iter().all(|gray| {
        let stored_gray = stored.grays.get(&gray.name);
        stored_gray.is_some_and(|stored| *stored.release.content == gray.release.content)
    });

    if has_same_live && has_same_grays {
        TransferStatus::Same
    } else {
        TransferStatus::Conflict
    }
}

/// Returns whether one of the recent imported releases is not among the stored ones.
fn lacks_history(stored: &Item, item: &ImportedItem) -> bool {
    let mut recent = item.earlier.iter().rev().take(RELEASES_KEPT);
    recent.any(|release| {
        stored
            .releases()
            .all(|kept| *kept.content != release.content)
    })
}

fn plan_or_invalid(result: Result<Plan, ApiError>) -> Plan {
    result.unwrap_or_else(|error| Plan {
        outcome: ImportOutcome {
            status: TransferStatus::Invalid,
            error: Some(error.to_string()),
            ..ImportOutcome::default()
        },
        ..Plan::default()
    })
}

/// Commits the plans, and corrects the outcomes of those that a concurrent change has defeated.
async fn commit_plans(configuration: &Configuration, plans: &mut [Plan]) -> Result<(), ApiError> {
    let commands = plans
        .iter_mut()
        .enumerate()
        .filter_map(|(index, plan)| Some((index, plan.command.take()?)));
    let (indexes, commands): (Vec<_>, _) = commands.unzip();

    for (index, result) in indexes
        .into_iter()
        .zip(configuration.commit_all(commands).await?)
    {
        if let Err(rejection) = result {
            plans[index] = Plan::default();
            let outcome = &mut plans[index].outcome;
            outcome.status = TransferStatus::Conflict;
            outcome.omissions.push(match rejection {
                Rejection::TooManyProposals | Rejection::Secret(_) => {
                    format!("everything: {rejection}")
                }
                _ => {
                    "everything, because another client has created it during the import".to_owned()
                }
            });
        }
    }

    let grays = plans.iter_mut().enumerate().flat_map(|(index, plan)| {
        plan.grays
            .drain(..)
            .map(move |(name, command)| ((index, name), command))
    });
    let (names, commands): (Vec<_>, _) = grays.unzip();

    for ((index, name), result) in names
        .into_iter()
        .zip(configuration.commit_all(commands).await?)
    {
        if let Err(error) = result {
            let outcome = &mut plans[index].outcome;
            outcome.parts_written -= 1;
            outcome
                .omissions
                .push(format!("the gray release {name}: {error}"));
        }
    }
    Ok(())
}

/// Imports each valid object of the request, and reports the outcome of each.
pub(super) async fn import_configs(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<ConfigImportReport> {
    let ConfigImportQuery { overwrite, dry_run } = call.query()?;
    let ProposeQuery { propose, .. } = call.query()?;

    let ConfigImport { namespaces, items } = call.json()?;
    if !configuration.is_ready().await {
        return Err(ApiError::unavailable(UnconfirmedRead));
    }

    let planner = Planner {
        configuration: &configuration,
        caller: call.extension()?,
        overwrite,
        call: &call,
        is_proposal: propose,
    };
    let namespace_count = namespaces.len();
    let namespaces = namespaces
        .into_iter()
        .map(|namespace| planner.plan_namespace(namespace));
    let mut plans = Vec::from_iter(namespaces.map(plan_or_invalid));
    for item in items {
        plans.push(plan_or_invalid(planner.plan_item(item)));
        // Validation is slow, and other requests share this thread.
        tokio::task::yield_now().await;
    }

    // Imports and proposals came with the same log version.
    if propose || plans.iter().any(|plan| plan.needs_upgrade) {
        configuration.require_import_support().await?;
    }
    if !dry_run {
        commit_plans(&configuration, &mut plans).await?;
    }

    let mut outcomes = plans.into_iter().map(|plan| plan.outcome);
    Ok(Json(ConfigImportReport {
        namespaces: outcomes.by_ref().take(namespace_count).collect(),
        items: outcomes.collect(),
    }))
}
