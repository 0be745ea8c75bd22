//! The admin API for namespaces.

use axum::Json;
use diwan_core_auth::{ItemKind, Items, Principal};
use diwan_wire_admin::namespaces::{Namespace, NamespaceList, PutNamespace};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, ErrorCode, Reason, Revision, SortField};

use crate::api::namespaces::{NAMESPACES_GROUP, NamespaceDescription, publish_json_command};
use crate::api::{ChangeError, Configuration};
use crate::state::{Command, Key, Rejection};

const NAME_CHARS_MAX: usize = 128;
const DESCRIPTION_CHARS_MAX: usize = 1_000;
const SORT_FIELDS: [SortField<Namespace>; 3] = [
    ("name", |it| it.name.as_str().into()),
    ("id", |it| it.id.as_str().into()),
    ("configs", |it| (it.configs as u64).into()),
];

/// Lists one page of the caller's namespaces, with the number of configurations in each.
pub(super) async fn list_namespaces(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<NamespaceList> {
    let caller = call.extension::<Principal>()?;
    let query = call.list_query()?;
    let mut namespaces = configuration.namespaces(caller);
    // A limited viewer sees exactly its namespaces, whichever descriptions it may read.
    namespaces.retain(|id, (_, configs)| {
        *configs > 0 || caller.may_read(&Items::all(ItemKind::Config, id))
    });
    for id in caller.namespaces() {
        namespaces.entry(id.to_owned()).or_default();
    }

    // The default namespace is stored with an empty ID, and shown as `public`.
    let namespaces = namespaces.into_iter().map(
        |(id, (NamespaceDescription { name, description }, configs))| {
            let id = if id.is_empty() {
                "public".to_owned()
            } else {
                id
            };
            Namespace {
                name: if name.is_empty() { id.clone() } else { name },
                id,
                description,
                configs,
            }
        },
    );

    let matches = namespaces.filter(|namespace| {
        [&namespace.id, &namespace.name, &namespace.description]
            .iter()
            .any(|text| query.matches(text))
    });

    let page = call.sorted_page(matches.collect(), &SORT_FIELDS)?;
    Ok(Json(NamespaceList {
        namespaces: page.items,
        more: page.more,
        total: page.total,
    }))
}

/// Returns the key that stores the description of the request's namespace.
fn description_key(call: &ApiRequest) -> Result<Key, ApiError> {
    let id = call.path_parameter("namespace");
    if id == "public" {
        return Err(ApiError::invalid_name(
            "namespace",
            "the namespace public cannot be changed",
        ));
    }
    Key::new(id, "group", "id")?;
    Ok(Key::new("", NAMESPACES_GROUP, id)?)
}

pub(super) async fn put_namespace(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Revision> {
    let caller = call.extension::<Principal>()?;
    let key = description_key(&call)?;
    let PutNamespace {
        name,
        description,
        create,
    } = call.json_or_default()?;

    for (field, text, chars_max) in [
        ("name", &name, NAME_CHARS_MAX),
        ("description", &description, DESCRIPTION_CHARS_MAX),
    ] {
        if text.chars().count() > chars_max {
            return Err(ApiError::invalid_field(
                field,
                format!("must have at most {chars_max} characters"),
            ));
        }
    }

    let exists_error = ApiError::already_exists("namespace", &key.data_id);
    if create && configuration.namespaces(caller).contains_key(&key.data_id) {
        return Err(exists_error);
    }

    let publish = publish_json_command(
        key,
        &NamespaceDescription { name, description },
        create.then(String::new),
    );
    match configuration.apply_change(caller, publish).await {
        Err(ChangeError::Refused(Rejection::Changed(_))) => Err(exists_error),
        result => Ok(Json(Revision { revision: result? })),
    }
}

pub(super) async fn remove_namespace(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Revision> {
    let caller = call.extension::<Principal>()?;
    let key = description_key(&call)?;
    let id = &key.data_id;
    let lookup = || Some(configuration.namespaces(caller).remove(id)?.1);
    let count = configuration
        .find(lookup)
        .await
        .map_err(ApiError::unavailable)?;
    let count = count.ok_or_else(|| ApiError::missing("namespace", id))?;

    if count > 0 {
        let message = format!("namespace {id} has {count} configurations: delete them first");
        return Err(ApiError::new(ErrorCode::Conflict, message).with_reason(
            Reason::NamespaceNotEmpty,
            &[("name", id), ("count", &count)],
        ));
    }

    configuration
        .apply_for_caller(&call, Command::Remove { key, gray: None })
        .await
}
