//! Users, roles and permissions.
//!
//! The users are those of the whole cluster, so these routes always need an authenticated caller.
//! Otherwise any client of an open Nacos port could set the password of an administrator.
//!
//! Source:
//! alibaba/nacos:plugin-default-impl/nacos-default-auth-plugin/src/main/java/com/alibaba/nacos/plugin/auth/impl/controller

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use diwan_core_auth::{
    Permission, Principal, Role, Scope, UserChange, UserStore as _, Users, random_token,
};
use diwan_wire_nacos::{Code, Failure};
use serde::Serialize;

use super::call::{Error, OpenApiCall, Reply, envelope_response, rejection_response};
use super::search::{matches_filter, matches_pattern};
use crate::api::SharedConfiguration;
use crate::api::users::{hash_password_in_background, validate_name};
use crate::state::Command;

/// The role that Nacos lists for an administrator.
const ADMIN_ROLE: &str = "ROLE_ADMIN";
const RESOURCE_BYTES_MAX: usize = 512;

pub(super) fn account_routes() -> Router<SharedConfiguration> {
    let users = post(create_user).put(set_password).delete(remove_user);
    let roles = post(assign_role).delete(unassign_role);
    let permissions = post(grant_permission).delete(revoke_permission);

    Router::new()
        .route("/nacos/v1/auth/users", users.clone().get(list_users))
        .route("/nacos/v1/auth/users/search", get(search_user_names))
        .route("/nacos/v1/auth/roles", roles.clone().get(list_roles))
        .route("/nacos/v1/auth/roles/search", get(search_role_names))
        .route(
            "/nacos/v1/auth/permissions",
            permissions.clone().get(list_permissions),
        )
        .route("/nacos/v3/auth/user", users)
        .route("/nacos/v3/auth/user/list", get(list_users))
        .route("/nacos/v3/auth/user/search", get(search_user_names))
        .route("/nacos/v3/auth/role", roles)
        .route("/nacos/v3/auth/role/list", get(list_roles))
        .route("/nacos/v3/auth/role/search", get(search_role_names))
        .route("/nacos/v3/auth/permission", permissions.get(has_permission))
        .route("/nacos/v3/auth/permission/list", get(list_permissions))
}

pub(super) fn open_routes() -> Router<SharedConfiguration> {
    Router::new()
        .route("/nacos/v1/auth/users/admin", post(reject_first_admin))
        .route("/nacos/v3/auth/user/admin", post(reject_first_admin))
}

/// Nacos makes the first anonymous caller of this route its administrator. A Diwan cluster can run
/// without an administrator indefinitely, so the route never creates one.
async fn reject_first_admin(State(configuration): State<SharedConfiguration>) -> Response {
    let users = configuration.store.users();
    if administrator_names(&users).next().is_some() {
        return envelope_response(409, Some("have admin user cannot use it"), ());
    }
    let message = "create the first administrator with `diwan config user put NAME --superuser`";
    rejection_response(Failure::new(Code::Forbidden, message))
}

fn administrator_names(users: &Users) -> impl Iterator<Item = &str> {
    let all_users = users.all().iter();
    let administrators = all_users.filter(|(_, user)| user.role() == Some(Role::Admin));
    administrators.map(|(name, _)| name.as_str())
}

/// Checks that the caller has logged in as an administrator, and returns the users.
fn require_user_admin(call: &OpenApiCall) -> Result<Arc<Users>, Error> {
    if call.caller.name().is_none() {
        let message = "managing users on this port requires config.login = true";
        return Err(Failure::new(Code::Forbidden, message).into());
    }
    call.caller.read(Scope::Users)?;
    Ok(call.configuration.store.users())
}

async fn apply_user_change(call: &OpenApiCall, change: UserChange, success_message: &str) -> Reply {
    let command = Command::Users(change);
    call.configuration
        .apply_change(&call.caller, command)
        .await?;
    Ok(call.version.respond_enveloped(None, success_message))
}

/// Returns whether `name` passes the list filter in the parameter `filter`.
fn is_listed(call: &OpenApiCall, filter: &str, name: &str) -> bool {
    matches_filter(
        call.parameter("search") != "blur",
        name,
        call.parameter(filter),
    )
}

async fn list_users(call: OpenApiCall) -> Reply {
    #[derive(Serialize)]
    struct User<'a> {
        username: &'a str,
    }
    let users = require_user_admin(&call)?;
    let names = users.all().keys();
    let names = Vec::from_iter(names.filter(|name| is_listed(&call, "username", name)));
    let page = call.paginate(&names, |username| User { username });
    Ok(call.version.respond(page))
}

async fn search_user_names(call: OpenApiCall) -> Reply {
    let users = require_user_admin(&call)?;
    let names = users
        .all()
        .keys()
        .filter(|name| matches_pattern(name, call.parameter("username")));
    Ok(call.version.respond(Vec::from_iter(names)))
}

async fn create_user(call: OpenApiCall) -> Reply {
    require_user_admin(&call)?;
    let name = call.required_parameter("username")?;
    validate_name(name).map_err(Error::invalid)?;
    let create = UserChange::Create {
        name: name.to_owned(),
        password: hash_password_parameter(&call, "password").await?,
        secret: random_token(),
    };
    apply_user_change(&call, create, "create user ok!").await
}

async fn hash_password_parameter(call: &OpenApiCall, parameter: &str) -> Result<String, Error> {
    let hashed = hash_password_in_background(call.required_parameter(parameter)?.to_owned()).await;
    Ok(hashed.map_err(|error| Failure::new(Code::ServerError, error))?)
}

/// Changes a password. Users may change their own.
async fn set_password(call: OpenApiCall) -> Reply {
    let name = call.parameter("username");
    // The name of a user from an identity provider may equal that of a stored user.
    if !call.caller.is_stored_user(name) {
        require_user_admin(&call)?;
    }

    let command = Command::Users(UserChange::Password {
        name: call.required_parameter("username")?.to_owned(),
        password: hash_password_parameter(&call, "newPassword").await?,
    });

    let authorised = Principal::unrestricted();
    call.configuration
        .apply_change(&authorised, command)
        .await?;
    Ok(call.version.respond_enveloped(None, "update user ok!"))
}

async fn remove_user(call: OpenApiCall) -> Reply {
    let users = require_user_admin(&call)?;
    let name = call.required_parameter("username")?;
    if administrator_names(&users).any(|admin| admin == name) {
        return Err(Error::invalid(format!("cannot delete admin: {name}")));
    }
    let remove = Command::Users(UserChange::Remove(name.to_owned()));
    call.configuration
        .apply_removal(&call.caller, remove)
        .await?;
    Ok(call.version.respond_enveloped(None, "delete user ok!"))
}

#[derive(Serialize)]
struct RoleAssignment<'a> {
    role: &'a str,
    username: &'a str,
}

fn role_assignments(users: &Users) -> impl Iterator<Item = RoleAssignment<'_>> {
    let named = users.named_roles().iter().flat_map(|(role, definition)| {
        let members = definition.members.iter();
        members.map(|username| RoleAssignment { role, username })
    });
    let role = ADMIN_ROLE;
    let administrators =
        administrator_names(users).map(move |username| RoleAssignment { role, username });
    administrators.chain(named)
}

async fn list_roles(call: OpenApiCall) -> Reply {
    let users = require_user_admin(&call)?;
    let mut rows = Vec::from_iter(role_assignments(&users));
    rows.retain(|row| {
        is_listed(&call, "role", row.role) && is_listed(&call, "username", row.username)
    });
    Ok(call.version.respond(call.paginate(&rows, |row| row)))
}

async fn search_role_names(call: OpenApiCall) -> Reply {
    let users = require_user_admin(&call)?;
    let mut names = Vec::from_iter(role_assignments(&users).map(|row| row.role));
    names.dedup();
    names.retain(|name| matches_pattern(name, call.parameter("role")));
    Ok(call.version.respond(names))
}

/// Returns the role that an administrator's request changes.
fn requested_role(call: &OpenApiCall) -> Result<String, Error> {
    require_user_admin(call)?;
    let role = call.required_parameter("role")?;
    if role == ADMIN_ROLE {
        let message = format!("role '{ADMIN_ROLE}' is not permitted to create or change!");
        return Err(Error::invalid(message));
    }
    validate_name(role).map_err(Error::invalid)?;
    Ok(role.to_owned())
}

async fn assign_role(call: OpenApiCall) -> Reply {
    let role = requested_role(&call)?;
    let name = call.required_parameter("username")?.to_owned();
    apply_user_change(&call, UserChange::Assign { role, name }, "add role ok!").await
}

async fn unassign_role(call: OpenApiCall) -> Reply {
    let role = requested_role(&call)?;
    let name = call.parameter("username");
    let success_message = format!("delete role of user {name} ok!");
    let name = (!name.is_empty()).then(|| name.to_owned());
    apply_user_change(&call, UserChange::Unassign { role, name }, &success_message).await
}

async fn list_permissions(call: OpenApiCall) -> Reply {
    #[derive(Serialize)]
    struct ListedPermission<'a> {
        role: &'a str,
        #[serde(flatten)]
        permission: &'a Permission,
    }

    let users = require_user_admin(&call)?;
    let mut rows = Vec::new();
    for (role, definition) in users.named_roles() {
        if is_listed(&call, "role", role) {
            let permissions = definition.permissions.iter();
            rows.extend(permissions.map(|permission| ListedPermission { role, permission }));
        }
    }

    Ok(call.version.respond(call.paginate(&rows, |row| row)))
}

fn requested_permission(call: &OpenApiCall) -> Result<(String, Permission), Error> {
    let role = requested_role(call)?;
    let permission = Permission {
        resource: call.required_parameter("resource")?.to_owned(),
        action: call.required_parameter("action")?.to_owned(),
    };
    if permission.resource.len() > RESOURCE_BYTES_MAX {
        let message = format!("resource is longer than {RESOURCE_BYTES_MAX} bytes");
        return Err(Error::invalid(message));
    }
    Ok((role, permission))
}

async fn has_permission(call: OpenApiCall) -> Reply {
    let users = require_user_admin(&call)?;
    let (role, permission) = requested_permission(&call)?;
    let role = users.named_roles().get(&role);
    let exists = role.is_some_and(|role| role.permissions.contains(&permission));
    Ok(call.version.respond(exists))
}

async fn grant_permission(call: OpenApiCall) -> Reply {
    let (role, permission) = requested_permission(&call)?;
    permission.validate().map_err(Error::invalid)?;
    let permit = UserChange::Permit(role, permission);
    apply_user_change(&call, permit, "add permission ok!").await
}

async fn revoke_permission(call: OpenApiCall) -> Reply {
    let (role, permission) = requested_permission(&call)?;
    let forbid = UserChange::Forbid(role, permission);
    apply_user_change(&call, forbid, "delete permission ok!").await
}
