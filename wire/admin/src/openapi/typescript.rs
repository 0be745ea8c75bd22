//! Converts the schemas of an OpenAPI document to TypeScript declarations.

use serde_json::Value;

pub(super) fn module(document: &Value) -> String {
    let mut text =
        "// Generated from wire/admin as described in docs/reference/admin-api.md. Do not edit.\n"
            .to_owned();
    for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
        text += &format!("\n{}", comment(schema, ""));
        if schema["properties"].is_object() {
            text += &format!("export interface {name} {{\n");
            for (field, schema) in fields(schema) {
                text += &format!("{}  {field};\n", comment(schema, "  "));
            }
            text += "}\n";
        } else {
            text += &format!("export type {name} = {};\n", expression(schema));
        }
    }
    text
}

fn comment(schema: &Value, indent: &str) -> String {
    let description = schema["description"].as_str();
    let first_line = description.and_then(|text| text.lines().next());
    first_line.map_or_else(String::new, |line| format!("{indent}/** {line} */\n"))
}

/// Returns the declaration and the schema of each field of an object.
fn fields(object: &Value) -> Vec<(String, &Value)> {
    let required = object["required"].as_array();
    let mut fields = Vec::new();
    for (name, schema) in object["properties"].as_object().unwrap() {
        let is_required = required.is_some_and(|names| names.iter().any(|one| one == name));
        let optional = if is_required { "" } else { "?" };
        fields.push((format!("{name}{optional}: {}", expression(schema)), schema));
    }
    fields
}

fn expression(schema: &Value) -> String {
    let join = |values: &[Value], convert: &dyn Fn(&Value) -> String| {
        values.iter().map(convert).collect::<Vec<_>>().join(" | ")
    };
    if let Some(reference) = schema["$ref"].as_str() {
        return reference.rsplit('/').next().unwrap().to_owned();
    }
    if let Some(constant) = schema.get("const") {
        return constant.to_string();
    }
    if let Some(constants) = schema["enum"].as_array() {
        return join(constants, &Value::to_string);
    }
    if let Some(alternatives) = schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
        return join(alternatives, &expression);
    }
    match &schema["type"] {
        Value::Array(kinds) => join(kinds, &|kind| of_kind(kind, schema)),
        kind => of_kind(kind, schema),
    }
}

fn of_kind(kind: &Value, schema: &Value) -> String {
    match kind.as_str() {
        None => "unknown".to_owned(),
        // The console keeps an integer above 2^53 as a string.
        Some("integer") if schema["x-may-exceed-2-53"] == true => "number | string".to_owned(),
        Some("integer") => "number".to_owned(),
        Some("array") => {
            if let Some(items) = schema["prefixItems"].as_array() {
                let items: Vec<String> = items.iter().map(expression).collect();
                return format!("[{}]", items.join(", "));
            }
            let item = expression(&schema["items"]);
            if item.contains(" | ") {
                format!("({item})[]")
            } else {
                format!("{item}[]")
            }
        }
        Some("object") if schema["properties"].is_object() => {
            let fields: Vec<String> = fields(schema).into_iter().map(|(field, _)| field).collect();
            format!("{{ {} }}", fields.join("; "))
        }
        Some("object") => format!(
            "Record<string, {}>",
            expression(&schema["additionalProperties"])
        ),
        Some(primitive) => primitive.to_owned(),
    }
}
