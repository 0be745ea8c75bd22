//! Searching and listing the configurations of a namespace.
//!
//! Source:
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/{ConfigController,v3/ConfigControllerV3}.java

use std::sync::Arc;

use diwan_core_auth::{ItemKind, Items, matches_wildcard};

use super::call::{ApiVersion, Error, OpenApiCall, Reply};
use super::model::ReleaseDetails;
use crate::api::namespaces::is_description;
use crate::state::{Item, Key, Release};

/// Returns the configurations of a namespace whose live release `is_wanted` accepts.
pub(super) async fn live_items(
    call: &OpenApiCall,
    namespace: &str,
    is_wanted: impl Fn(&Key, &Release) -> bool,
) -> Result<Vec<(Key, Arc<Item>)>, Error> {
    call.caller.read(Items::all(ItemKind::Config, namespace))?;

    let lookup = || {
        let items = call.configuration.scan(&call.caller).filter(|(key, item)| {
            key.namespace == namespace
                && !is_description(key)
                && item.live.as_ref().is_some_and(|live| is_wanted(key, live))
        });
        Some(items.collect::<Vec<_>>()).filter(|items| !items.is_empty())
    };

    Ok(call.configuration.find(lookup).await?.unwrap_or_default())
}

fn describe_live_item<'a>(
    call: &OpenApiCall,
    (key, item): &'a (Key, Arc<Item>),
    with_content: bool,
) -> Option<ReleaseDetails<'a>> {
    let details = ReleaseDetails::new(call.version, key, item, item.live.as_ref()?);
    Some(details.with_content(with_content))
}

/// Searches by name, application, tags, type and content. `search=accurate` matches names exactly,
/// and `search=blur` treats `*` as a wildcard.
pub(super) async fn search_configs(call: OpenApiCall) -> Reply {
    let is_exact = call.parameter("search") == "accurate";
    let tags = call
        .parameters
        .first_non_empty(["config_tags", "configTags"]);
    let kinds = call.parameters.first_non_empty(["types", "type"]);
    let content = call
        .parameters
        .first_non_empty(["config_detail", "configDetail"]);

    let items = live_items(&call, call.namespace(), |key, live| {
        matches_filter(is_exact, &key.data_id, call.parameter("dataId"))
            && matches_filter(is_exact, &key.group, call.group())
            && matches_filter(true, &live.about.application, call.parameter("appName"))
            && shares_element(&live.about.tags, tags)
            && shares_element(super::model::content_type(live), kinds)
            && matches_filter(false, &live.content, content)
    });
    let items = items.await?;

    let page = call.paginate(&items, |item| {
        describe_live_item(&call, item, call.version != ApiVersion::V3)
    });
    // Version 2 has this operation only as `searchDetail`, which has no envelope.
    Ok(match call.version {
        ApiVersion::V3 => call.version.respond(page),
        _ => ApiVersion::V1.respond(page),
    })
}

/// Lists all configurations of a namespace without their content.
pub(super) async fn list_configs(call: OpenApiCall) -> Reply {
    let items = live_items(&call, call.namespace(), |_, _| true).await?;
    let details = items
        .iter()
        .map(|item| describe_live_item(&call, item, false));
    Ok(call.version.respond(Vec::from_iter(details)))
}

/// Returns whether two comma-separated lists have a common element, or `wanted` is empty.
fn shares_element(list: &str, wanted: &str) -> bool {
    let is_listed = |wanted: &str| {
        list.split(',')
            .any(|element| element.trim() == wanted.trim())
    };
    wanted.is_empty() || wanted.split(',').any(is_listed)
}

/// Returns whether `name` passes a filter. An empty filter accepts every name.
pub(super) fn matches_filter(is_exact: bool, name: &str, filter: &str) -> bool {
    filter.is_empty() || name == filter || !is_exact && matches_pattern(name, filter)
}

/// Returns whether `name` matches `pattern`, in which `*` is a wildcard. A pattern without `*`
/// matches any name that contains it.
pub(super) fn matches_pattern(name: &str, pattern: &str) -> bool {
    if pattern.contains('*') {
        matches_wildcard(name, pattern)
    } else {
        name.contains(pattern)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn star_in_a_pattern_matches_any_substring() {
        for (name, pattern, is_match) in [
            ("limits.yaml", "limits*", true),
            ("limits.yaml", "*.yaml", true),
            ("limits.yaml", "l*s.y*l", true),
            ("limits.yaml", "mit", true),
            ("limits.yaml", "*mit", false),
            ("limits.yaml", "yaml*", false),
            ("limits.yaml", "*", true),
            ("aa", "a*a*a", false),
        ] {
            assert_eq!(matches_pattern(name, pattern), is_match, "{name} {pattern}");
        }
    }
}
