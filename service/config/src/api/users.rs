//! The admin API for users and access keys.

use axum::{Json, Router};
use diwan_core_auth::{
    InvalidRight, Principal, QueueKey, Role, Scope, USER_RIGHT_PREFIX, User, UserChange,
    UserStore as _, displayed_namespace, hash_password, random_token,
};
use diwan_wire_admin::routes::users as routes;
use diwan_wire_admin::server::{ApiRequest, ApiRouter, Reply};
use diwan_wire_admin::users::{
    self as api, MessageKey, NewSecret, PutAccessKey, PutMessageKey, PutUser, UserList, UserRole,
};
use diwan_wire_admin::{ApiError, ErrorCode, Reason, Revision};
use tokio::task::JoinError;

use super::Configuration;
use super::grants::{list_grants, put_grant, put_sso_grant, revoke_grant, revoke_sso_grant};
use crate::state::{Command, Key};

const NAME_BYTES_MAX: usize = 64;
const SECRET_BYTES_MAX: usize = 128;
/// Minimum length of a new password, in bytes.
pub const PASSWORD_BYTES_MIN: usize = 8;

impl Configuration {
    /// Returns the part of the admin API that manages users. It also runs without the rest.
    pub fn user_routes(self) -> Router {
        ApiRouter::new(self)
            .bind(routes::LIST_USERS, list_users)
            .bind(routes::LIST_GRANTS, list_grants)
            .bind(routes::PUT_USER, put_user)
            .bind(routes::REMOVE_USER, remove_user)
            .bind(routes::PUT_GRANT, put_grant)
            .bind(routes::REVOKE_GRANT, revoke_grant)
            .bind(routes::PUT_SSO_GRANT, put_sso_grant)
            .bind(routes::REVOKE_SSO_GRANT, revoke_sso_grant)
            .bind(routes::ADD_ACCESS_KEY, add_access_key)
            .bind(routes::REMOVE_ACCESS_KEY, remove_access_key)
            .bind(routes::ADD_MESSAGE_KEY, add_message_key)
            .bind(routes::REMOVE_MESSAGE_KEY, remove_message_key)
            .into_router()
    }
}

/// Error for an invalid name of a user or role.
#[derive(Debug, thiserror::Error)]
#[error(
    "invalid user name or role name: use 1 to {NAME_BYTES_MAX} bytes without whitespace or control characters"
)]
pub(super) struct InvalidName;

pub(super) fn validate_name(name: &str) -> Result<(), InvalidName> {
    let is_invalid = |character: char| character.is_control() || character.is_whitespace();
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(is_invalid) {
        return Err(InvalidName);
    }
    Ok(())
}

/// Hashes a password on a thread that may block.
pub(super) async fn hash_password_in_background(password: String) -> Result<String, JoinError> {
    tokio::task::spawn_blocking(move || hash_password(&password)).await
}

pub(super) async fn apply_user_change(
    configuration: &Configuration,
    call: &ApiRequest,
    change: UserChange,
) -> Reply<Revision> {
    configuration
        .apply_for_caller(call, Command::Users(change))
        .await
}

/// Returns a namespace's stored name, which is empty for `public`.
pub(super) fn stored_namespace(namespace: &str) -> String {
    if namespace == "public" { "" } else { namespace }.to_owned()
}

fn describe_user(name: &str, user: &User) -> api::User {
    let namespaces = user.namespaces.iter().map(|name| displayed_namespace(name));

    let grants = user.grants.iter().map(|grant| api::Grant {
        namespace: grant.namespace.clone(),
        group: grant.group.clone(),
        writes: grant.writes,
        registers: grant.may_register(),
        approves: grant.may_approve(),
    });

    api::User {
        name: name.to_owned(),
        admin: user.is_admin,
        role: user.role().map(|role| match role {
            Role::Viewer => UserRole::Viewer,
            Role::Operator => UserRole::Operator,
            Role::Admin => UserRole::Admin,
        }),
        grants: grants.collect(),
        namespaces: namespaces.map(str::to_owned).collect(),
        version: user.version(),
    }
}

async fn list_users(configuration: Configuration, call: ApiRequest) -> Reply<UserList> {
    call.extension::<Principal>()?.read(Scope::Users)?;
    let query = call.list_query()?;
    let stored_users = configuration.store.users();
    let users = stored_users
        .all()
        .iter()
        .filter(|(name, _)| query.matches(name));
    let page = query.page(
        users
            .map(|(name, user)| describe_user(name, user))
            .collect(),
    );

    let signers = stored_users.signers().filter(|name| query.matches(name));
    let keys = stored_users
        .message_keys()
        .iter()
        .filter(|(name, _)| query.matches(name));
    let keys = keys.map(|(name, key)| MessageKey {
        name: name.clone(),
        may: key.split_once(' ').map(|(_, rights)| rights.to_owned()),
    });

    Ok(Json(UserList {
        users: page.items,
        more: page.more,
        total: page.total,
        access_keys: signers.map(ToOwned::to_owned).collect(),
        message_keys: keys.collect(),
    }))
}

/// Prevents a user who is logged in from removing the last administrator. The loopback port may do
/// that, because it needs no administrator to create a new one.
fn reject_removing_last_admin(
    configuration: &Configuration,
    call: &ApiRequest,
    name: &str,
) -> Result<(), ApiError> {
    let users = configuration.store.users();
    let admins = users
        .all()
        .iter()
        .filter(|(_, user)| user.role() == Some(Role::Admin));

    if call.extension::<Principal>()?.is_stored_user(name)
        && admins.map(|(name, _)| name).eq([name])
    {
        let message = format!("{name} is the last administrator: make another user one first");
        return Err(ApiError::new(ErrorCode::Conflict, message)
            .with_reason(Reason::LastAdmin, &[("name", &name)]));
    }
    Ok(())
}

/// Returns the stored user whose role a request keeps, because it does not name another.
async fn user_with_kept_role(
    configuration: &Configuration,
    call: &ApiRequest,
) -> Result<Option<User>, ApiError> {
    let fields = call.json::<serde_json::Value>()?;
    if fields.get("role").is_some() || fields["admin"] == true {
        return Ok(None);
    }

    // An outdated copy could lack the user, or have a role that was taken away.
    if !configuration.is_ready().await {
        return Err(ApiError::unavailable("this node cannot reach a leader"));
    }
    let users = configuration.store.users();
    let user = users.get(call.path_parameter("name"));
    let is_demoted = |user: &&User| fields["admin"] == false && user.role() == Some(Role::Admin);
    Ok(user.filter(|user| !is_demoted(user)).cloned())
}

/// Creates or updates a user. The request may omit the password and the role.
async fn put_user(configuration: Configuration, call: ApiRequest) -> Reply<Revision> {
    let name = call.path_parameter("name");
    let user = call.json::<PutUser>()?;
    validate_name(name).map_err(|error| ApiError::invalid_name("name", error))?;

    let stored_user = user_with_kept_role(&configuration, &call).await?;
    let role = user.role.map(|role| match role {
        UserRole::Viewer => Role::Viewer,
        UserRole::Operator => Role::Operator,
        UserRole::Admin => Role::Admin,
    });
    let role = role.or(stored_user.as_ref().and_then(User::role));

    let is_admin = user.admin || role == Some(Role::Admin);
    if !is_admin {
        reject_removing_last_admin(&configuration, &call, name)?;
    }

    for namespace in user.namespaces.iter().flatten() {
        if is_admin || role != Some(Role::Viewer) {
            return Err(ApiError::invalid(
                "only a viewer can be limited to namespaces; use grants for other users",
            ));
        }
        // Building a key validates the namespace. The group and the data ID are placeholders.
        Key::new(namespace, "group", "id")?;
    }

    let password = match user.password {
        None => None,
        Some(password)
            if password.is_empty()
                || password.len() < PASSWORD_BYTES_MIN && !user.allow_short_password =>
        {
            return Err(ApiError::invalid(format!(
                "the password must have at least {PASSWORD_BYTES_MIN} characters; `diwan config \
                 user put --allow-short-password` accepts a shorter one that clients already use"
            ))
            .with_reason(Reason::WeakPassword, &[("length_min", &PASSWORD_BYTES_MIN)]));
        }
        Some(password) => Some(
            hash_password_in_background(password)
                .await
                .map_err(ApiError::internal)?,
        ),
    };

    let mut command = Command::Users(UserChange::Put {
        name: name.to_owned(),
        password,
        is_admin,
        role,
        namespaces: user
            .namespaces
            .map(|names| names.iter().map(|name| stored_namespace(name)).collect()),
        secret: random_token(),
    });
    // A role that is kept must not replace one that another request has set in the meantime.
    if let Some(stored_user) = stored_user {
        command = Command::If {
            version: stored_user.version(),
            command: command.into(),
        };
    }
    configuration.apply_for_caller(&call, command).await
}

async fn remove_user(configuration: Configuration, call: ApiRequest) -> Reply<Revision> {
    reject_removing_last_admin(&configuration, &call, call.path_parameter("name"))?;
    let command = UserChange::Remove(call.path_parameter("name").to_owned());
    apply_user_change(&configuration, &call, command).await
}

async fn add_access_key(configuration: Configuration, call: ApiRequest) -> Reply<NewSecret> {
    let PutAccessKey { secret } = call.json_or_default()?;
    let secret = secret.unwrap_or_else(random_token);

    if secret.is_empty() || secret.len() > SECRET_BYTES_MAX {
        return Err(ApiError::invalid(format!(
            "invalid secret: use 1 to {SECRET_BYTES_MAX} bytes"
        )));
    }

    let command = UserChange::AccessKey {
        application: call.path_parameter("application").to_owned(),
        secret: Some(secret.clone()),
    };
    let revision = apply_user_change(&configuration, &call, command)
        .await?
        .revision;
    Ok(Json(NewSecret { revision, secret }))
}

async fn remove_access_key(configuration: Configuration, call: ApiRequest) -> Reply<Revision> {
    let command = UserChange::AccessKey {
        application: call.path_parameter("application").to_owned(),
        secret: None,
    };
    apply_user_change(&configuration, &call, command).await
}

async fn validate_queue_rights(
    configuration: &Configuration,
    rights: &[String],
) -> Result<(), ApiError> {
    if rights.is_empty() {
        return Err(ApiError::invalid(InvalidRight(String::new())));
    }

    for right in rights {
        if right.contains(char::is_whitespace) || right.ends_with(':') {
            return Err(ApiError::invalid(InvalidRight(right.clone())));
        }

        if let Some(name) = right.strip_prefix(USER_RIGHT_PREFIX) {
            let lookup = || configuration.store.users().get(name).map(drop);
            let user = configuration
                .find(lookup)
                .await
                .map_err(ApiError::unavailable)?;
            user.ok_or_else(|| ApiError::missing("user", name))?;
        } else {
            QueueKey::parse(&format!("secret {right}")).map_err(ApiError::invalid)?;
        }
    }
    Ok(())
}

async fn add_message_key(configuration: Configuration, call: ApiRequest) -> Reply<NewSecret> {
    let PutMessageKey { may, keep_secret } = call.json()?;

    validate_queue_rights(&configuration, &may).await?;

    let secret = if keep_secret {
        current_secret(&configuration, call.path_parameter("name")).await?
    } else {
        random_token()
    };
    let key = format!("{secret} {}", may.join(" "));

    let command = UserChange::MessageKey {
        name: call.path_parameter("name").to_owned(),
        key: Some(key),
    };
    let revision = apply_user_change(&configuration, &call, command)
        .await?
        .revision;

    // A secret is shown only when it is created.
    let secret = if keep_secret { String::new() } else { secret };
    Ok(Json(NewSecret { revision, secret }))
}

async fn current_secret(configuration: &Configuration, name: &str) -> Result<String, ApiError> {
    // An outdated copy would bring back a secret that has been replaced.
    if !configuration.is_ready().await {
        return Err(ApiError::unavailable("this node cannot reach a leader"));
    }

    let users = configuration.store.users();
    let key = users.message_keys().get(name);
    let secret = key.and_then(|key| key.split_whitespace().next());
    let missing = || ApiError::not_found(format!("access key {name} does not exist"));
    secret.map(str::to_owned).ok_or_else(missing)
}

async fn remove_message_key(configuration: Configuration, call: ApiRequest) -> Reply<Revision> {
    let name = call.path_parameter("name").to_owned();
    apply_user_change(
        &configuration,
        &call,
        UserChange::MessageKey { name, key: None },
    )
    .await
}
