//! `GET /access-keys`: the access keys of all roles.

use axum::Json;
use diwan_wire_admin::registry::RegistryKeyList;
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::users::{AccessKey, AccessKeyKind, UserList};
use diwan_wire_admin::{Rows, SortField};

use super::reader::{RouteReader, RouteReaderState};

const SORT_FIELDS: [SortField<AccessKey>; 2] = [
    ("name", |key| key.name.as_str().into()),
    ("kind", |key| (key.kind as u64).into()),
];

pub(super) async fn list_access_keys(
    routes: RouteReaderState,
    call: ApiRequest,
) -> Reply<Rows<AccessKey>> {
    let reader = RouteReader::new(routes, &call)?;
    let query = call.list_query()?;
    // The routes of users exist even if the configuration role is off.
    let users: UserList = reader.request("config", "/config/v1/users?limit=0").await?;
    let registry = reader.get::<RegistryKeyList>("/registry/v1/keys").await;

    let queue = users
        .message_keys
        .into_iter()
        .map(|key| (AccessKeyKind::Mq, key.name, key.may));
    let registry = registry
        .into_iter()
        .flat_map(|list| list.keys)
        .map(|name| (AccessKeyKind::Registry, name, None));
    let apollo = users
        .access_keys
        .into_iter()
        .map(|name| (AccessKeyKind::Config, name, None));

    let matches = queue
        .chain(registry)
        .chain(apollo)
        .filter(|(_, name, permissions)| {
            permissions
                .iter()
                .chain([name])
                .any(|text| query.matches(text))
        })
        .map(|(kind, name, permissions)| AccessKey {
            kind,
            name,
            permissions: permissions
                .iter()
                .flat_map(|permission_list| permission_list.split(' '))
                .map(str::to_owned)
                .collect(),
        });
    Ok(Json(
        call.sorted_page(matches.collect(), &SORT_FIELDS)?.into(),
    ))
}
