//! Maps HTTP requests to gRPC methods, by the rules of `google.api.http`
//! (`googleapis/googleapis:google/api/http.proto`).

use prost_reflect::{Kind, MessageDescriptor, MethodDescriptor};
use serde_json::{Value as Json, json};

use super::{Template, invalid_request};
use crate::failure::Failure;

/// A path template that cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error("invalid path template {0:?}")]
pub(super) struct InvalidTemplate(String);

/// One combination of HTTP method and path at which a gRPC method is reachable.
#[derive(Debug)]
pub(super) struct Binding {
    pub(super) method: MethodDescriptor,
    /// The HTTP method, or `*` for all.
    pub(super) http_method: String,
    pub(super) path: Template,
    /// The field that the body sets, or `*` for the whole message.
    body: Option<String>,
}

impl Binding {
    /// Returns the binding `POST /SERVICE/METHOD`.
    pub(super) fn implicit(method: &MethodDescriptor) -> Option<Self> {
        Some(Self {
            method: method.clone(),
            http_method: "POST".to_owned(),
            path: Template::parse(&native_path(method))?,
            body: Some("*".to_owned()),
        })
    }

    /// Returns the bindings in a method's annotation. The error is an invalid path template.
    pub(super) fn from_annotation(method: &MethodDescriptor) -> Result<Vec<Self>, InvalidTemplate> {
        let extension = method
            .parent_pool()
            .get_extension_by_name("google.api.http");
        let rule = extension.and_then(|extension| {
            serde_json::to_value(method.options().get_extension(&extension).as_message()).ok()
        });
        let rule = rule.unwrap_or_default();

        let rules = [&rule]
            .into_iter()
            .chain(rule["additionalBindings"].as_array().into_iter().flatten());

        let bindings = rules.filter_map(|rule| {
            let standard_verb = ["get", "put", "post", "delete", "patch"]
                .into_iter()
                .find_map(|verb| Some((verb, rule[verb].as_str()?)));
            let (verb, template) = standard_verb.or_else(|| {
                rule["custom"]["kind"]
                    .as_str()
                    .zip(rule["custom"]["path"].as_str())
            })?;

            let binding = Template::parse(template).map(|path| Self {
                method: method.clone(),
                http_method: verb.to_ascii_uppercase(),
                path,
                body: rule["body"].as_str().map(str::to_owned),
            });
            Some(binding.ok_or_else(|| InvalidTemplate(template.to_owned())))
        });
        bindings.collect()
    }

    /// Returns a request message in JSON, from its body, the query and the path.
    pub(super) fn build_message(
        &self,
        body: Option<Json>,
        variables: &[(&str, String)],
        query: &str,
    ) -> Result<Json, Failure> {
        let input = self.method.input();
        let mut message = json!({});
        match (self.body.as_deref(), body) {
            (Some("*"), Some(body)) => message = body,
            (Some(field), Some(body)) => set_field(&mut message, &input, field, body)?,
            _ => {}
        }

        for (name, value) in
            form_urlencoded::parse(query.as_bytes()).filter(|_| self.body.as_deref() != Some("*"))
        {
            set_field(&mut message, &input, &name, value.into())?;
        }

        for (name, value) in variables {
            set_field(&mut message, &input, name, value.as_str().into())?;
        }
        Ok(message)
    }
}

pub(super) fn native_path(method: &MethodDescriptor) -> String {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
}

/// Converts the text of a path or query to the JSON form of a field, if that is not the same
/// string.
fn convert_text(kind: &Kind, text: &str) -> Option<Json> {
    match (kind, kind.as_message().map(MessageDescriptor::full_name)) {
        (Kind::Bool, _) | (_, Some("google.protobuf.BoolValue")) => {
            text.parse::<bool>().ok().map(Json::from)
        }
        (Kind::Enum(_), _) => text.parse::<i32>().ok().map(Json::from),
        (_, Some("google.protobuf.FieldMask")) => Some(to_camel_case(text).into()),
        _ => None,
    }
}

fn to_camel_case(text: &str) -> String {
    let mut words = text.split('_');
    let mut joined = words.next().unwrap_or_default().to_owned();
    for mut letters in words.map(str::chars) {
        joined.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        joined.extend(letters);
    }
    joined
}

/// Sets the field with a dotted name. An unknown name is ignored, because a query may have
/// parameters for filters, such as a token.
fn set_field(
    mut target: &mut Json,
    message: &MessageDescriptor,
    name: &str,
    mut value: Json,
) -> Result<(), Failure> {
    const DEPTH_MAX: usize = 32;
    let mut kind = Kind::Message(message.clone());
    let mut is_list = false;
    let mut fields = Vec::new();

    // Resolve the name to a path of fields. `kind` and `is_list` end up describing the last one.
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

    // Descend to the value, and create the objects that are missing on the way.
    for field in fields {
        if target.is_null() {
            *target = json!({});
        }
        let object = target
            .as_object_mut()
            .ok_or_else(|| invalid_request(format!("{name} is not inside an object")))?;
        // JSON may spell a field in two ways. Only one may remain, so that the body cannot override
        // the path.
        let by_proto_name = (field.name() != field.json_name())
            .then(|| object.remove(field.name()))
            .flatten();
        target = object
            .entry(field.json_name())
            .or_insert(by_proto_name.unwrap_or_default());
    }

    if let Some(converted) = value.as_str().and_then(|text| convert_text(&kind, text)) {
        value = converted;
    }

    // A repeated field collects all values that are given for it.
    match target {
        Json::Array(items) if is_list && !value.is_array() => items.push(value),
        _ if is_list && !value.is_array() => *target = Json::Array(vec![value]),
        _ => *target = value,
    }
    Ok(())
}
