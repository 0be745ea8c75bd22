//! Describes recorded requests in words, from the table in `actions.txt`.

use std::collections::BTreeMap;

use diwan_wire_admin::node::AuditAction;
use percent_encoding::percent_decode_str;

const TABLE: &str = include_str!("actions.txt");

/// The values of a request, by the name of their parameter or placeholder.
type Values<'a> = BTreeMap<&'a str, String>;

/// Returns the description of a request, or `None` if the table has no row for it.
pub(crate) fn describe_request(method: &str, request: &str) -> Option<AuditAction> {
    let (target, query) = request.split_once('?').unwrap_or((request, ""));
    let parameters = query.split('&').filter_map(|pair| pair.split_once('='));
    let parameters =
        Values::from_iter(parameters.map(|(name, value)| (name, percent_decode(value))));

    TABLE.lines().find_map(|row| {
        let mut cells = row.split(" | ");
        let (methods, pattern) = cells.next()?.split_once(' ')?;
        if methods != "*" && !methods.split(',').any(|listed| listed == method) {
            return None;
        }

        let mut values = match_request(pattern, target, &parameters)?;
        add_nacos_names(&mut values);
        add_granted_objects(&mut values);

        // Other routes ignore these parameters, and do make their change.
        let is_set = |name| parameters.get(name).is_some_and(|flag| flag == "true");
        let admin_path = pattern.strip_prefix("/config/v1/").unwrap_or_default();
        let is_transfer = admin_path.contains("import") || admin_path.ends_with("/clone");
        let can_be_proposed = ["items/", "namespaces/", "ai-services/"]
            .iter()
            .any(|area| admin_path.starts_with(area));

        let [en_prefix, zh_prefix] = if is_transfer && is_set("dry_run") {
            ["Dry run: ", "试运行："]
        } else if can_be_proposed && is_set("propose") {
            ["Request approval: ", "申请审批："]
        } else {
            ["", ""]
        };
        Some(AuditAction {
            en: en_prefix.to_owned() + &fill_placeholders(cells.next()?, &values),
            zh: zh_prefix.to_owned() + &fill_placeholders(cells.next()?, &values),
        })
    })
}

fn percent_decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Returns the parameters and the values of the placeholders, if a request has the pattern's form.
fn match_request<'a>(
    pattern: &'a str,
    target: &str,
    parameters: &Values<'a>,
) -> Option<Values<'a>> {
    let (pattern, required) = pattern.split_once('?').unwrap_or((pattern, ""));
    if !required
        .split_terminator('&')
        .all(|name| parameters.contains_key(name))
    {
        return None;
    }

    // Requests of protocols other than HTTP are recorded as words.
    let separator = if pattern.contains('/') { '/' } else { ' ' };
    let mut values = parameters.clone();
    let mut expected_parts = pattern.split(separator).peekable();
    let mut parts: Vec<&str> = target.split(separator).collect();
    if expected_parts.next_if_eq(&"..").is_some() {
        parts.drain(..parts.len().checked_sub(expected_parts.clone().count())?);
    }

    let mut parts = parts.into_iter();
    for expected in expected_parts {
        let placeholder = expected.strip_prefix('{');
        match placeholder.and_then(|name| name.strip_suffix('}')) {
            Some("rest") => {
                let rest = Vec::from_iter(parts.by_ref()).join(&separator.to_string());
                values.insert("rest", percent_decode(&rest));
            }
            Some(name) => drop(values.insert(name, percent_decode(parts.next()?))),
            None if parts.next()? == expected => {}
            None => return None,
        }
    }
    parts.next().is_none().then_some(values)
}

/// Adds `{config}`, `{service}` and `{space}`. The versions of Nacos' API name their parts
/// differently.
fn add_nacos_names(values: &mut Values<'_>) {
    let first_value = |names: &[&str], default: &str| {
        let mut present = names
            .iter()
            .filter_map(|name| values.get(name))
            .map(|value| value.trim_matches('"'));
        let value = present.find(|value| !value.is_empty());
        value.unwrap_or(default).to_owned()
    };

    let namespace_names = ["namespace", "tenant", "namespaceId", "customNamespaceId"];
    let namespace = first_value(&namespace_names, "public");
    let group = first_value(&["group", "groupName"], "DEFAULT_GROUP");
    let data_id = first_value(&["dataId"], "");
    let service = first_value(&["serviceName"], "");

    values.insert("config", format!("{namespace}/{group}/{data_id}"));
    values.insert("space", namespace.clone());
    let service_name = format!("{namespace}/{group}/{service}");
    values.entry("service").or_insert(service_name);
}

/// Adds `{objects}` and its Chinese form `{objects_zh}`, which name the objects of a grant.
fn add_granted_objects(values: &mut Values<'_>) {
    let (Some(namespace), Some(name)) = (values.get("namespace"), values.get("group")) else {
        return;
    };

    let [english, chinese] = match namespace.as_str() {
        "@jobs" => [format!("the jobs of {name}"), format!("应用 {name} 的任务")],
        "@rules" => [
            format!("the rules of {name}"),
            format!("应用 {name} 的规则"),
        ],
        "@topics" => [format!("the topic {name}"), format!("主题 {name}")],
        "@groups" => [
            format!("the consumer group {name}"),
            format!("消费者组 {name}"),
        ],
        _ => [
            format!("the namespace {namespace}/{name}"),
            format!("命名空间 {namespace}/{name}"),
        ],
    };
    values.extend([("objects", english), ("objects_zh", chinese)]);
}

/// Replaces each `{name}` of a template. A missing value is left out.
fn fill_placeholders(template: &str, values: &Values<'_>) -> String {
    let mut text = String::new();
    for part in template.split('{') {
        match part.split_once('}') {
            Some((name, rest)) => {
                text += values.get(name).map_or("", String::as_str);
                text += rest;
            }
            None => text += part,
        }
    }
    text.trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use axum::http::Method;
    use serde_json::Value;

    use super::*;
    use crate::access::audit::{is_admin_change, is_audited_client_change};

    #[test]
    fn a_change_has_the_same_description_in_every_protocol() {
        for (method, request) in [
            ("PUT", "/config/v1/items/public/PAY/db%2Eyaml"),
            ("POST", "/nacos/v1/cs/configs?group=PAY&dataId=db.yaml"),
            (
                "POST",
                "/nacos/v3/admin/cs/config?namespaceId=public&groupName=PAY&dataId=db.yaml",
            ),
            ("Nacos", "publish db.yaml of PAY in \"\""),
        ] {
            let action = describe_request(method, request).expect(request);
            assert_eq!(action.en, "Publish the configuration public/PAY/db.yaml");
            assert_eq!(action.zh, "发布配置 public/PAY/db.yaml");
        }
    }

    #[test]
    fn proposals_context_paths_and_unknown_requests_are_recognised() {
        for (method, request, expected) in [
            (
                "DELETE",
                "/config/v1/items/prod/G/a?propose=true",
                Some("Request approval: Delete the configuration prod/G/a"),
            ),
            (
                "POST",
                "/xxl-job-admin/jobinfo/stop?id=7",
                Some("Pause the job 7"),
            ),
            ("RocketMQ", "set topics a, b", Some("Save the topics a, b")),
            ("PUT", "/job/v1/jobs/{name}", Some("Save the job {name}")),
            (
                "PUT",
                "/job/v1/jobs/a?propose=true&dry_run=true",
                Some("Save the job a"),
            ),
            (
                "POST",
                "/config/v1/namespaces/dev/clone?dry_run=true",
                Some("Dry run: Copy configurations into dev"),
            ),
            ("PUT", "/job/v1/jobs/a/b", None),
        ] {
            let action = describe_request(method, request);
            assert_eq!(action.map(|action| action.en).as_deref(), expected);
        }
    }

    #[test]
    fn every_audited_route_has_a_description() {
        let mut requests = Vec::new();

        // The OpenAPI document lists the values of a path's last parameter, if it is an action.
        let document = include_str!("../../../../docs/openapi.json");
        let document: Value = serde_json::from_str(document).unwrap();
        for route in diwan_wire_admin::routes::all_routes() {
            let method = route.method.as_str();
            let operation = &document["paths"][route.path][method.to_lowercase()];
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let mut choices = parameters
                .filter(|parameter| parameter["in"] == "path")
                .filter_map(|parameter| parameter["schema"]["enum"].as_array());

            if is_admin_change(&method.parse().unwrap(), route.path) {
                let (parent, last) = route.path.rsplit_once('/').unwrap();
                let values = choices.next_back().cloned().unwrap_or(vec![last.into()]);
                let endings = values.iter().filter_map(Value::as_str);
                requests.extend(endings.map(|ending| (method, format!("{parent}/{ending}"))));
            }
        }

        let rows = include_str!("../../../../docs/reference/permissions.md").lines();
        for row in rows.filter_map(|row| row.strip_prefix("| `")?.split_once('`')) {
            let Some((methods, path)) = row.0.split_once(" /") else {
                continue;
            };
            let path = format!("/{}", path.split('?').next().unwrap());
            let is_audited = |method: &&str| {
                let method: Method = method.parse().unwrap();
                is_audited_client_change(&method, &path) && !path.ends_with('}')
            };
            let methods = methods.split(", ").filter(is_audited);
            requests.extend(methods.map(|method| (method, path.clone())));
        }

        assert!(requests.len() > 150, "{requests:?}");
        requests.retain(|(method, path)| describe_request(method, path).is_none());
        assert_eq!(requests, []);
    }
}
