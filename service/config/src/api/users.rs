//! The admin API for users, grants and access keys.

use std::collections::BTreeSet;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, put};
use axum::{Extension, Json, Router};
use diwan_auth::{
    Grant, InvalidRight, Principal, QueueKey, Role, Scope, UserChange, UserStore as _,
    hash_password, random_token,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Configuration;
use super::admin::{Problem, read_json};
use crate::state::{Command, Key};

const NAME_BYTES_MAX: usize = 64;
const PASSWORD_BYTES_MIN: usize = 8;

impl Configuration {
    /// Returns the part of the admin API that manages users. It also runs without the rest.
    pub fn user_routes(self) -> Router {
        Router::new()
            .route("/config/v1/users", get(list))
            .route("/config/v1/users/{name}", put(put_user).delete(remove_user))
            .route(
                "/config/v1/users/{name}/grants/{namespace}/{group}",
                put(grant).delete(revoke),
            )
            .route(
                "/config/v1/access-keys/{application}",
                put(add_access_key).delete(remove_access_key),
            )
            .route(
                "/config/v1/message-keys/{name}",
                put(add_message_key).delete(remove_message_key),
            )
            .with_state(self)
    }
}

/// The store and the caller of a request.
type Context = (State<Configuration>, Extension<Principal>);
type Response = Result<Json<Value>, Problem>;

async fn change(
    (State(configuration), Extension(caller)): Context,
    change: UserChange,
) -> Response {
    let revision = configuration
        .change(&caller, Command::Users(change))
        .await?;
    Ok(Json(json!({ "revision": revision })))
}

fn bad_request(message: impl ToString) -> Problem {
    Problem::Other(StatusCode::BAD_REQUEST, message.to_string())
}

/// Returns a namespace's stored name, which is empty for `public`.
fn stored_namespace(namespace: String) -> String {
    if namespace == "public" {
        String::new()
    } else {
        namespace
    }
}

async fn list((State(configuration), Extension(caller)): Context) -> Response {
    caller.read(Scope::Users)?;
    let all = configuration.store.users();
    let users = all.all().iter().map(|(name, user)| {
        let namespaces = user.namespaces.iter();
        let namespaces = namespaces.map(|name| if name.is_empty() { "public" } else { name });
        json!({
            "name": name,
            "admin": user.is_admin,
            "role": user.role(),
            "grants": user.grants,
            "namespaces": namespaces.collect::<Vec<_>>(),
        })
    });
    let keys = all.message_keys().iter().map(|(name, key)| {
        let rights = key.split_once(' ').map(|(_, rights)| rights);
        json!({ "name": name, "may": rights })
    });
    Ok(Json(json!({
        "users": users.collect::<Vec<_>>(),
        "access_keys": all.signers().collect::<Vec<_>>(),
        "message_keys": keys.collect::<Vec<_>>(),
    })))
}

// Path parameters are read by name, because the router that mounts these routes adds its own.
#[derive(Deserialize)]
struct Name {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct NewUser {
    password: Option<String>,
    admin: bool,
    role: Option<Role>,
    namespaces: Option<BTreeSet<String>>,
}

async fn put_user(context: Context, Path(Name { name }): Path<Name>, body: Bytes) -> Response {
    let user: NewUser = read_json(&body)?;
    let is_invalid = |character: char| character.is_control() || character.is_whitespace();
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(is_invalid) {
        return Err(bad_request(format!(
            "a name has up to {NAME_BYTES_MAX} bytes, without spaces"
        )));
    }
    let is_admin = user.admin || user.role == Some(Role::Admin);
    for namespace in user.namespaces.iter().flatten() {
        if is_admin || user.role != Some(Role::Viewer) {
            return Err(bad_request(
                "only a viewer can be limited to namespaces; use grants for other users",
            ));
        }
        Key::new(namespace, "group", "id")?;
    }
    let password = match user.password {
        None => None,
        Some(password) if password.len() < PASSWORD_BYTES_MIN => {
            return Err(bad_request(format!(
                "a password has {PASSWORD_BYTES_MIN} characters at least"
            )));
        }
        Some(password) => {
            let hash = tokio::task::spawn_blocking(move || hash_password(&password)).await;
            let failed =
                |error| Problem::Other(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}"));
            Some(hash.map_err(failed)?)
        }
    };
    let put = UserChange::Put {
        name,
        password,
        is_admin,
        role: user.role,
        namespaces: user
            .namespaces
            .map(|all| all.into_iter().map(stored_namespace).collect()),
        secret: random_token(),
    };
    change(context, put).await
}

async fn remove_user(context: Context, Path(Name { name }): Path<Name>) -> Response {
    change(context, UserChange::Remove(name)).await
}

#[derive(Deserialize)]
struct GrantName {
    name: String,
    namespace: String,
    group: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct NewGrant {
    write: bool,
}

async fn grant(context: Context, Path(path): Path<GrantName>, body: Bytes) -> Response {
    let NewGrant { write } = read_json(&body)?;
    let grant = Grant {
        namespace: stored_namespace(path.namespace),
        group: path.group,
        writes: write,
    };
    change(context, UserChange::Grant(path.name, grant)).await
}

async fn revoke(context: Context, Path(path): Path<GrantName>) -> Response {
    let revoke = UserChange::Revoke {
        name: path.name,
        namespace: stored_namespace(path.namespace),
        group: path.group,
    };
    change(context, revoke).await
}

#[derive(Deserialize)]
struct Application {
    application: String,
}

async fn add_access_key(context: Context, Path(path): Path<Application>) -> Response {
    let secret = random_token();
    let add = UserChange::AccessKey {
        application: path.application,
        secret: Some(secret.clone()),
    };
    let mut response = change(context, add).await?;
    response["secret"] = secret.into();
    Ok(response)
}

async fn remove_access_key(context: Context, Path(path): Path<Application>) -> Response {
    let remove = UserChange::AccessKey {
        application: path.application,
        secret: None,
    };
    change(context, remove).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewMessageKey {
    may: Vec<String>,
}

async fn add_message_key(
    context: Context,
    Path(Name { name }): Path<Name>,
    body: Bytes,
) -> Response {
    let NewMessageKey { may } = read_json(&body)?;
    let is_incomplete =
        |right: &&String| right.contains(char::is_whitespace) || right.ends_with(':');
    if let Some(right) = may.iter().find(is_incomplete) {
        return Err(bad_request(InvalidRight(right.clone())));
    }
    let secret = random_token();
    let key = format!("{secret} {}", may.join(" "));
    QueueKey::parse(&key).map_err(bad_request)?;
    let key = Some(key);
    let mut response = change(context, UserChange::MessageKey { name, key }).await?;
    response["secret"] = secret.into();
    Ok(response)
}

async fn remove_message_key(context: Context, Path(Name { name }): Path<Name>) -> Response {
    change(context, UserChange::MessageKey { name, key: None }).await
}
