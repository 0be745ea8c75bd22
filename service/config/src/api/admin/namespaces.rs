//! The admin API for namespaces.

use axum::Json;
use diwan_core_auth::Principal;
use diwan_wire_admin::namespaces::{Namespace, NamespaceList, PutNamespace};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, ErrorCode, Reason, Revision, SortField};

use crate::api::Configuration;
use crate::api::namespaces::{NAMESPACES_GROUP, NamespaceDescription, publish_json_command};
use crate::state::{Command, Key};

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
    let approvals = configuration.approvals();
    let secrets = configuration.secrets();
    let mut namespaces = configuration.namespaces(caller);

    // The descriptions are stored in `public`. A user sees those of the user's own namespaces, also
    // without the right to read `public`.
    let descriptions = configuration.namespace_descriptions();
    let known_ids = descriptions
        .keys()
        .chain(&approvals.protected)
        .chain(&secrets.enabled)
        .map(String::as_str);
    for id in known_ids.chain(caller.namespaces()) {
        namespaces.entry(id.to_owned()).or_default();
    }
    namespaces.retain(|id, _| caller.may_read_part_of(id));

    // The default namespace is stored with an empty ID, and shown as `public`.
    let namespaces = namespaces.into_iter().map(|(id, (_, configs))| {
        let (NamespaceDescription { name, description }, version) =
            descriptions.get(&id).cloned().unwrap_or_default();
        let protected = approvals.protects(&id);
        let enables_secrets = secrets.enabled.contains(&id);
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
            protected,
            secrets: enables_secrets,
            version,
        }
    });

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

/// Returns the key that stores the description of the request's namespace, if the caller may
/// change it.
fn description_key(call: &ApiRequest) -> Result<Key, ApiError> {
    let id = call.path_parameter("namespace");
    if id == "public" {
        return Err(ApiError::invalid_name(
            "namespace",
            "the namespace public cannot be changed",
        ));
    }
    Key::new(id, "group", "id")?;
    let key = Key::new("", NAMESPACES_GROUP, id)?;
    Ok(call.extension::<Principal>()?.write(key)?.into_inner())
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

    // An omitted field keeps its value, so the description must not change in the meantime.
    let stored = configuration
        .item(&caller.read(key.clone())?)
        .and_then(|item| item.live.clone());
    let stored_md5 = stored.as_ref().map(|live| live.md5.clone());
    let is_partial = name.is_none() || description.is_none();
    let stored = stored
        .map(|live| NamespaceDescription::parse(&live.content))
        .unwrap_or_default();
    let name = name.unwrap_or(stored.name);
    let description = description.unwrap_or(stored.description);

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

    let all_namespaces = || configuration.namespaces(&Principal::unrestricted());
    if create && all_namespaces().contains_key(&key.data_id) {
        return Err(ApiError::already_exists("namespace", &key.data_id));
    }

    let expected_md5 = if create {
        Some(String::new())
    } else {
        is_partial.then(|| stored_md5.unwrap_or_default())
    };
    let publish = publish_json_command(
        key,
        &NamespaceDescription { name, description },
        expected_md5,
    );

    let result = configuration.apply_for_caller(&call, publish).await;
    result.map_err(|error| match error.reason {
        Some(Reason::EditConflict) if create => {
            ApiError::already_exists("namespace", call.path_parameter("namespace"))
        }
        _ => error,
    })
}

pub(super) async fn remove_namespace(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Revision> {
    let key = description_key(&call)?;
    let id = &key.data_id;

    // Configurations that the caller may not read also keep the namespace from being deleted.
    let all_namespaces = || configuration.namespaces(&Principal::unrestricted());
    let lookup = || Some(all_namespaces().remove(id)?.1);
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
