//! Generates the OpenAPI document and the console's types, and checks the committed files.

mod document;
mod routes;
mod typescript;
mod workload_routes;

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

fn generate() -> Value {
    let mut api = document::Api::default();
    routes::all(&mut api);
    api.finish()
}

/// Compares a committed file with its generated content, or rewrites it if `UPDATE` is set.
fn check(file: &str, content: &str) {
    let path = format!("{ROOT}/{file}");
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, content).unwrap();
    }
    assert!(
        fs::read_to_string(&path).is_ok_and(|committed| committed == content),
        "{file} is stale: run `UPDATE=1 cargo test -p diwan-wire-admin`"
    );
}

#[test]
fn the_committed_document_is_current() {
    check("docs/openapi.json", &format!("{:#}\n", generate()));
}

#[test]
fn the_committed_typescript_types_are_current() {
    check("console/src/lib/api.ts", &typescript::module(&generate()));
}

#[test]
fn type_names_are_unique() {
    // schemars resolves a collision by appending a number.
    let document = generate();
    for name in document["components"]["schemas"]
        .as_object()
        .unwrap()
        .keys()
    {
        assert!(
            !name.ends_with(|last: char| last.is_ascii_digit()),
            "{name}"
        );
    }
}

#[test]
fn the_document_has_the_routes_of_the_permissions_page() {
    let page = fs::read_to_string(format!("{ROOT}/docs/permissions.md")).unwrap();
    let mut listed = BTreeSet::new();
    for section in page.split("\n## ") {
        if !section.lines().next().unwrap().contains("`console.listen`") {
            continue;
        }
        for row in section.lines().filter_map(|line| line.strip_prefix("| `")) {
            let request = row.split('`').next().unwrap();
            let (methods, path) = request.rsplit_once(' ').unwrap();
            listed.extend(methods.split(", ").map(|method| format!("{method} {path}")));
        }
    }
    let mut documented = BTreeSet::new();
    for (path, methods) in generate()["paths"].as_object().unwrap() {
        let methods = methods.as_object().unwrap().keys();
        documented.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    let differences: Vec<_> = listed.symmetric_difference(&documented).collect();
    assert!(
        differences.is_empty(),
        "routes that are not in both docs/permissions.md and the OpenAPI document: {differences:#?}"
    );
}
