//! The admin API for the grants of users and single sign-on groups.

use axum::Json;
use diwan_core_auth::{
    Grant, Permission, Principal, Scope, UserChange, UserStore as _, Users, displayed_namespace,
};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::users::{GrantQuery, PutGrant, UserGrant};
use diwan_wire_admin::{ApiError, Revision, Rows, SortField};

use super::Configuration;
use super::users::{apply_user_change, stored_namespace};

const SORT_FIELDS: [SortField<UserGrant>; 3] = [
    ("user", |row| row.user.as_str().into()),
    ("namespace", |row| row.namespace.as_str().into()),
    ("group", |row| row.group.as_str().into()),
];

fn describe_grants(stored: &Users) -> Vec<UserGrant> {
    let users = stored
        .all()
        .iter()
        .map(|(name, user)| (name, false, &user.grants));
    let sso_groups = stored
        .sso_groups()
        .iter()
        .map(|(name, grants)| (name, true, grants));

    let mut rows = Vec::new();
    for (name, sso_group, grants) in users.chain(sso_groups) {
        rows.extend(grants.iter().map(|grant| UserGrant {
            user: name.clone(),
            sso_group,
            namespace: displayed_namespace(&grant.namespace).to_owned(),
            group: grant.group.clone(),
            writes: grant.writes,
            registers: grant.may_register(),
            approves: grant.may_approve(),
            version: grant.version(),
            ..UserGrant::default()
        }));
    }
    rows
}

/// Returns a row for each permission and member of every Nacos role.
fn describe_role_permissions(stored: &Users) -> Vec<UserGrant> {
    let mut rows = Vec::new();
    for (role_name, role) in stored.named_roles() {
        for right in role.permissions.iter().filter_map(Permission::to_right) {
            rows.extend(role.members.iter().map(|member| UserGrant {
                user: member.clone(),
                namespace: right.namespace.clone(),
                group: right.group.clone(),
                writes: right.writes,
                registers: right.writes,
                approves: right.approves,
                nacos_role: Some(role_name.clone()),
                item: (right.item != "*").then(|| right.item.clone()),
                ..UserGrant::default()
            }));
        }
    }
    rows
}

pub(super) async fn list_grants(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Rows<UserGrant>> {
    call.extension::<Principal>()?.read(Scope::Users)?;
    let query = call.list_query()?;
    let GrantQuery { nacos_roles } = call.query()?;

    let stored = configuration.store.users();
    let mut rows = describe_grants(&stored);
    if nacos_roles {
        rows.extend(describe_role_permissions(&stored));
    }

    rows.retain(|row| {
        [&row.user, &row.namespace, &row.group]
            .iter()
            .any(|text| query.matches(text))
    });
    Ok(Json(call.sorted_page(rows, &SORT_FIELDS)?.into()))
}

fn requested_grant(call: &ApiRequest) -> Result<Grant, ApiError> {
    let PutGrant {
        write,
        register,
        approve,
    } = call.json()?;
    let grant = Grant {
        namespace: stored_namespace(call.path_parameter("namespace")),
        group: call.path_parameter("group").to_owned(),
        writes: write,
        registers: register && !write,
        approves: approve.filter(|approve| *approve != write),
    };

    if grant.has_separate_rights() && !grant.is_on_namespace() {
        let message = "the rights to register and to approve apply only to namespaces";
        return Err(ApiError::invalid(message));
    }
    Ok(grant)
}

pub(super) async fn put_grant(configuration: Configuration, call: ApiRequest) -> Reply<Revision> {
    let name = call.path_parameter("name").to_owned();
    let grant = UserChange::Grant(name, requested_grant(&call)?);
    apply_user_change(&configuration, &call, grant).await
}

pub(super) async fn put_sso_grant(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Revision> {
    let name = call.path_parameter("name").to_owned();
    let grant = UserChange::GrantToSsoGroup(name, requested_grant(&call)?);
    apply_user_change(&configuration, &call, grant).await
}

pub(super) async fn revoke_sso_grant(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Revision> {
    let revoke = UserChange::RevokeFromSsoGroup {
        name: call.path_parameter("name").to_owned(),
        namespace: stored_namespace(call.path_parameter("namespace")),
        group: call.path_parameter("group").to_owned(),
    };
    apply_user_change(&configuration, &call, revoke).await
}

pub(super) async fn revoke_grant(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Revision> {
    let revoke = UserChange::Revoke {
        name: call.path_parameter("name").to_owned(),
        namespace: stored_namespace(call.path_parameter("namespace")),
        group: call.path_parameter("group").to_owned(),
    };
    apply_user_change(&configuration, &call, revoke).await
}
