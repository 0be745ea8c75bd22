//! Maps HTTP requests to gRPC methods, by the rules of `google.api.http`
//! (`googleapis/googleapis:google/api/http.proto`).

use prost_reflect::{Kind, MessageDescriptor, MethodDescriptor};
use regex_lite::Regex;
use serde_json::{Value as Json, json};

use super::invalid;
use crate::failure::Failure;

/// One combination of HTTP method and path at which a gRPC method is reachable.
#[derive(Debug)]
pub(super) struct Binding {
    pub(super) method: MethodDescriptor,
    http_method: String,
    path: Regex,
    /// The field that each group of `path` sets.
    fields: Vec<String>,
    /// The field that the body sets, or `*` for the whole message.
    body: Option<String>,
}

impl Binding {
    /// Returns the bindings in a method's annotation, and `POST /SERVICE/METHOD`. The error is an
    /// invalid path template.
    pub(super) fn all_of(method: &MethodDescriptor) -> Result<Vec<Self>, String> {
        let extension = method
            .parent_pool()
            .get_extension_by_name("google.api.http");
        let rule = extension.and_then(|extension| {
            serde_json::to_value(method.options().get_extension(&extension).as_message()).ok()
        });
        let rule = rule.unwrap_or_default();
        let default = json!({ "post": format!("/{}/{}", method.parent_service().full_name(), method.name()), "body": "*" });
        let rules = [&rule]
            .into_iter()
            .chain(rule["additionalBindings"].as_array().into_iter().flatten())
            .chain([&default]);
        let bindings = rules.filter_map(|rule| {
            let usual = ["get", "put", "post", "delete", "patch"]
                .into_iter()
                .find_map(|verb| Some((verb, rule[verb].as_str()?)));
            let (verb, template) = usual.or_else(|| {
                rule["custom"]["kind"]
                    .as_str()
                    .zip(rule["custom"]["path"].as_str())
            })?;
            let binding = compile(template).map(|(path, fields)| Self {
                method: method.clone(),
                http_method: verb.to_ascii_uppercase(),
                path,
                fields,
                body: rule["body"].as_str().map(str::to_owned),
            });
            Some(binding.ok_or_else(|| template.to_owned()))
        });
        bindings.collect()
    }

    pub(super) fn matches(&self, http_method: &str, path: &str) -> bool {
        self.http_method == http_method && self.path.is_match(path)
    }

    /// Returns a request message in JSON, from its body, the query and the path.
    pub(super) fn message(
        &self,
        body: Option<Json>,
        path: &str,
        query: &str,
    ) -> Result<Json, Failure> {
        let (input, mut message) = (self.method.input(), json!({}));
        match (self.body.as_deref(), body) {
            (Some("*"), Some(body)) => message = body,
            (Some(field), Some(body)) => set(&mut message, &input, field, body)?,
            _ => {}
        }
        for (name, value) in
            form_urlencoded::parse(query.as_bytes()).filter(|_| self.body.as_deref() != Some("*"))
        {
            set(&mut message, &input, &name, value.into())?;
        }
        let groups = self.path.captures(path);
        for (name, value) in self.fields.iter().zip(
            groups
                .iter()
                .flat_map(|groups| groups.iter().skip(1).flatten()),
        ) {
            set(&mut message, &input, name, value.as_str().into())?;
        }
        Ok(message)
    }
}

/// Converts a template such as `/v1/{name=shelves/*}/books/{id}` to a pattern and its fields.
fn compile(template: &str) -> Option<(Regex, Vec<String>)> {
    let segments = |text: &str| {
        regex_lite::escape(text)
            .replace(r"\*\*", ".+")
            .replace(r"\*", "[^/]+")
    };
    let mut parts = template.split('{');
    let (mut pattern, mut fields) = (format!("^{}", segments(parts.next()?)), Vec::new());
    for part in parts {
        let (variable, rest) = part.split_once('}')?;
        let (field, shape) = variable.split_once('=').unwrap_or((variable, "*"));
        pattern += &format!("({}){}", segments(shape), segments(rest));
        fields.push(field.to_owned());
    }
    Some((Regex::new(&(pattern + "$")).ok()?, fields))
}

/// Sets the field with a dotted name. An unknown name is ignored, because a query may have
/// parameters for filters, such as a token.
fn set(
    mut target: &mut Json,
    message: &MessageDescriptor,
    name: &str,
    mut value: Json,
) -> Result<(), Failure> {
    const DEPTH_MAX: usize = 32;
    let (mut kind, mut is_list) = (Kind::Message(message.clone()), false);
    let mut fields = Vec::new();
    for part in name.splitn(DEPTH_MAX, '.') {
        let field = kind.as_message().and_then(|message| {
            message
                .get_field_by_name(part)
                .or_else(|| message.get_field_by_json_name(part))
        });
        let Some(field) = field else { return Ok(()) };
        (kind, is_list) = (field.kind(), field.is_list());
        fields.push(field);
    }
    for field in fields {
        if target.is_null() {
            *target = json!({});
        }
        let object = target
            .as_object_mut()
            .ok_or_else(|| invalid(format!("{name} is not inside an object")))?;
        // JSON may spell a field in two ways. Only one may remain, so that the body cannot override the path.
        let other = (field.name() != field.json_name())
            .then(|| object.remove(field.name()))
            .flatten();
        target = object
            .entry(field.json_name())
            .or_insert(other.unwrap_or_default());
    }
    let is_bool = kind == Kind::Bool
        || kind
            .as_message()
            .is_some_and(|message| message.full_name() == "google.protobuf.BoolValue");
    if let Some(flag) = value
        .as_str()
        .filter(|_| is_bool)
        .and_then(|text| text.parse::<bool>().ok())
    {
        value = flag.into();
    }
    match target {
        Json::Array(items) if is_list && !value.is_array() => items.push(value),
        _ if is_list && !value.is_array() => *target = Json::Array(vec![value]),
        _ => *target = value,
    }
    Ok(())
}
