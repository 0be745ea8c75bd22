//! The admin API that imports the users, roles and permissions of Nacos.
//!
//! An import only creates. It changes neither an existing user nor the permissions of an existing
//! role, so it never widens anyone's access.

use std::collections::BTreeSet;

use axum::Json;
use diwan_core_auth::{
    Permission, Principal, Role, Scope, UserChange, UserStore as _, Users, is_bcrypt_hash,
    random_token,
};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::config::{
    AccountImport, AccountImportReport, ConfigImportQuery, ImportOutcome, ImportedRole,
    ImportedUser,
};
use diwan_wire_admin::namespaces::TransferStatus;
use diwan_wire_admin::server::{ApiRequest, Reply};

use crate::api::users::validate_name;
use crate::api::{Configuration, UnconfirmedRead};
use crate::state::Command;

fn omitted_outcome(status: TransferStatus, reason: impl ToString) -> ImportOutcome {
    ImportOutcome {
        status,
        omissions: vec![reason.to_string()],
        ..ImportOutcome::default()
    }
}

fn plan_user(stored: &Users, user: &ImportedUser) -> ImportOutcome {
    if let Err(error) = validate_name(&user.name) {
        return omitted_outcome(TransferStatus::Invalid, error);
    }

    match stored.get(&user.name) {
        Some(existing)
            if existing.password == user.password_hash
                && (!user.admin || existing.role() == Some(Role::Admin)) =>
        {
            ImportOutcome {
                status: TransferStatus::Same,
                ..ImportOutcome::default()
            }
        }
        Some(_) => omitted_outcome(
            TransferStatus::Conflict,
            "the user exists, and keeps the present password and permissions",
        ),
        None if !is_bcrypt_hash(&user.password_hash) => omitted_outcome(
            TransferStatus::Invalid,
            "the password is not a bcrypt hash with a cost of at most 14",
        ),
        None => ImportOutcome {
            written: true,
            ..ImportOutcome::default()
        },
    }
}

/// Returns the outcome of a role, and adds its changes to `changes`. Only the users in `created`
/// may become members.
fn plan_role(
    stored: &Users,
    created: &BTreeSet<&str>,
    role: &ImportedRole,
    changes: &mut Vec<UserChange>,
) -> ImportOutcome {
    if let Err(error) = validate_name(&role.name) {
        return omitted_outcome(TransferStatus::Invalid, error);
    }

    let mut outcome = ImportOutcome::default();
    let mut permissions = BTreeSet::new();
    for imported in &role.permissions {
        let permission = Permission {
            resource: imported.resource.clone(),
            action: imported.action.clone(),
        };
        match permission.validate() {
            Ok(()) => _ = permissions.insert(permission),
            Err(error) => {
                let resource = &imported.resource;
                outcome
                    .omissions
                    .push(format!("the permission for {resource}: {error}"));
            }
        }
    }

    let existing = stored.named_roles().get(&role.name);
    if existing.is_some_and(|existing| existing.permissions != permissions) {
        let reason = "a role with this name has other permissions, so it gets no new members";
        return omitted_outcome(TransferStatus::Conflict, reason);
    }

    let mut has_new_members = false;
    for name in &role.members {
        if created.contains(&**name) {
            has_new_members = true;
            changes.push(UserChange::Assign {
                role: role.name.clone(),
                name: name.clone(),
            });
        } else if existing.is_none_or(|existing| !existing.members.contains(name)) {
            let omission =
                format!("the member {name}, because this import does not create the user");
            outcome.omissions.push(omission);
        }
    }

    if existing.is_some() {
        outcome.status = TransferStatus::Same;
    } else if has_new_members {
        outcome.written = true;
        outcome.parts_written = permissions.len();
        let permit = |permission| UserChange::Permit(role.name.clone(), permission);
        changes.extend(permissions.into_iter().map(permit));
    } else {
        let omission = "the role and its permissions, because it has no imported member";
        outcome.omissions.push(omission.to_owned());
    }
    outcome
}

fn has_duplicates<'a>(mut names: impl Iterator<Item = &'a String>) -> bool {
    let mut seen = BTreeSet::new();
    names.any(|name| !seen.insert(name))
}

pub(super) async fn import_accounts(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<AccountImportReport> {
    let caller = call.extension::<Principal>()?;
    caller.write(Scope::Users)?;
    let ConfigImportQuery { dry_run, .. } = call.query()?;
    let AccountImport { users, roles } = call.json()?;
    if has_duplicates(users.iter().map(|user| &user.name))
        || has_duplicates(roles.iter().map(|role| &role.name))
    {
        return Err(ApiError::invalid(
            "two users or two roles have the same name",
        ));
    }

    // An outdated copy could lack a role, whose members would then gain permissions.
    if !configuration.is_ready().await {
        return Err(ApiError::unavailable(UnconfirmedRead));
    }
    configuration.require_import_support().await?;

    let stored = configuration.store.users();
    let outcomes = Vec::from_iter(users.iter().map(|user| plan_user(&stored, user)));

    let mut created = BTreeSet::new();
    let mut changes = Vec::new();
    for (user, outcome) in users.iter().zip(&outcomes) {
        if outcome.written {
            created.insert(&*user.name);
            changes.push(UserChange::Create {
                name: user.name.clone(),
                password: user.password_hash.clone(),
                secret: random_token(),
            });
            changes.extend(user.admin.then(|| UserChange::Put {
                name: user.name.clone(),
                password: None,
                is_admin: true,
                role: None,
                namespaces: None,
                secret: random_token(),
            }));
        }
    }

    let plan = |role| plan_role(&stored, &created, role, &mut changes);
    let role_outcomes = roles.iter().map(plan).collect();
    // In one batch, a failure cannot leave users without their roles, and a user whose name is taken
    // meanwhile gets no rights.
    if !dry_run && !changes.is_empty() {
        let batch = Command::Batch(changes.into_iter().map(Command::Users).collect());
        configuration.apply_change(caller, batch).await?;
    }

    Ok(Json(AccountImportReport {
        users: outcomes,
        roles: role_outcomes,
    }))
}
