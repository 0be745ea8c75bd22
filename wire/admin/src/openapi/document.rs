//! Builds an OpenAPI 3.1 document from routes and their types.

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::routes::Route;
use crate::{ApiError, ListQuery, TOTAL_HEADER};

pub(crate) struct Api {
    /// Schema generator for response types. These schemas are named components.
    responses: SchemaGenerator,
    /// Schema generator for request types, in which most fields are optional. These schemas are
    /// inlined.
    requests: SchemaGenerator,
    paths: Map<String, Value>,
}

impl Default for Api {
    fn default() -> Self {
        let mut settings = SchemaSettings::draft2020_12();
        settings.definitions_path = "/components/schemas".into();
        let responses = settings.clone().for_serialize().into_generator();
        settings.inline_subschemas = true;
        Self {
            responses,
            requests: settings.for_deserialize().into_generator(),
            paths: Map::new(),
        }
    }
}

impl Api {
    pub(crate) fn add(&mut self, route: Route) -> Operation<'_> {
        let path = route.path;
        let words: Vec<&str> = path.split(['/', '{', '}', '.', '-']).collect();
        let words: Vec<&str> = words.into_iter().filter(|word| !word.is_empty()).collect();
        let method = route.method.as_str().to_lowercase();
        let names = path
            .split('{')
            .skip(1)
            .filter_map(|rest| rest.split('}').next());
        let parameters = names.map(|name| {
            json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } })
        });
        let methods = self.paths.entry(path).or_insert_with(|| json!({}));
        let operation = &mut methods[&method];
        assert!(operation.is_null(), "{method} {path} is defined twice");
        *operation = json!({
            "operationId": format!("{method}_{}", words.join("_")),
            "summary": route.summary,
            "tags": [if words.get(1) == Some(&"v1") { words[0] } else { "node" }],
            "parameters": parameters.collect::<Vec<_>>(),
            "responses": {
                "200": { "description": "Success" },
                "default": { "$ref": "#/components/responses/Error" },
            },
        });
        Operation {
            operation,
            responses: &mut self.responses,
            requests: &mut self.requests,
        }
    }

    pub(crate) fn finish(mut self) -> Value {
        let error = self.responses.subschema_for::<ApiError>();
        let mut schemas = self.responses.take_definitions(true);
        schemas.values_mut().for_each(remove_defaults);
        schemas.sort_keys();
        json!({
            "openapi": "3.1.0",
            "info": {
                "title": "Diwan admin API",
                "version": "1",
                "description": "docs/reference/admin-api.md explains errors and paging. \
                                docs/reference/permissions.md lists the permission of each route.",
            },
            "paths": self.paths,
            "components": {
                "responses": {
                    "Error": {
                        "description": "Failure",
                        "content": { "application/json": { "schema": error } },
                    },
                },
                "schemas": schemas,
            },
        })
    }
}

/// Removes defaults from a response schema. They only help clients to read older responses.
fn remove_defaults(schema: &mut Value) {
    use schemars::transform::Transform as _;
    let mut transform = RecursiveTransform(|schema: &mut Schema| drop(schema.remove("default")));
    transform.transform(schema.try_into().unwrap());
}

pub(crate) struct Operation<'a> {
    operation: &'a mut Value,
    responses: &'a mut SchemaGenerator,
    requests: &'a mut SchemaGenerator,
}

impl Operation<'_> {
    fn parameters(&mut self) -> &mut Vec<Value> {
        self.operation["parameters"].as_array_mut().unwrap()
    }

    /// Restricts the last path parameter to these values.
    pub(crate) fn choices(mut self, values: &[&str]) -> Self {
        let mut parameters = self.parameters().iter_mut();
        let last = parameters.rfind(|one| one["in"] == "path").unwrap();
        last["schema"]["enum"] = values.into();
        self
    }

    /// Adds the fields of `T` as query parameters.
    pub(crate) fn query<T: JsonSchema>(mut self) -> Self {
        let all = self.requests.subschema_for::<T>().to_value();
        for (name, schema) in all["properties"].as_object().unwrap() {
            let mut schema = schema.as_object().unwrap().clone();
            let required = all["required"].as_array();
            let is_required = required.is_some_and(|names| names.contains(&json!(name)));
            let mut parameter = json!({ "name": name, "in": "query", "required": is_required });
            if let Some(description) = schema.remove("description") {
                parameter["description"] = description;
            }
            parameter["schema"] = schema.into();
            self.parameters().push(parameter);
        }
        self
    }

    /// Removes a query parameter that the route does not support.
    pub(crate) fn without(mut self, name: &str) -> Self {
        self.parameters().retain(|one| one["name"] != name);
        self
    }

    /// Adds the parameters that filter and page a list.
    pub(crate) fn list(self) -> Self {
        self.query::<ListQuery>()
    }

    /// Adds the parameters of a list that can also be sorted.
    pub(crate) fn sorted_list(self) -> Self {
        self.query::<crate::SortQuery>().list()
    }

    /// Like [`Self::list`], for a response that has its total in a header.
    pub(crate) fn bare_list(self) -> Self {
        self.operation["responses"]["200"]["headers"] = json!({
            TOTAL_HEADER: { "description": "The number of matches.", "schema": { "type": "integer" } },
        });
        self.list()
    }

    pub(crate) fn body<T: JsonSchema>(self) -> Self {
        let schema = self.requests.subschema_for::<T>();
        self.operation["requestBody"] =
            json!({ "content": { "application/json": { "schema": schema } } });
        self
    }

    /// Sets a request body that is not JSON.
    pub(crate) fn body_media(self, media_type: &str) -> Self {
        self.operation["requestBody"] = json!({ "content": { media_type: {} } });
        self
    }

    /// Sets the response. Further calls add alternatives.
    pub(crate) fn returns<T: JsonSchema>(self) -> Self {
        let new = self.responses.subschema_for::<T>().to_value();
        let content = &mut self.operation["responses"]["200"]["content"];
        let schema = &mut content["application/json"]["schema"];
        if schema.is_null() {
            *schema = new;
        } else if let Some(Value::Array(alternatives)) = schema.get_mut("anyOf") {
            alternatives.push(new);
        } else {
            *schema = json!({ "anyOf": [schema.take(), new] });
        }
        self
    }

    /// Sets a response that is not JSON.
    pub(crate) fn returns_media(self, media_type: &str) -> Self {
        self.operation["responses"]["200"]["content"][media_type] = json!({});
        self
    }
}
