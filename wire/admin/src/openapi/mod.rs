//! Generates the OpenAPI document, the console's types and the permission tables, and checks the
//! committed files.

mod document;
mod permissions;
mod typescript;

use std::fs;

use serde_json::Value;

use crate::routes::AREAS;
pub(crate) use document::Api;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

fn generate() -> Value {
    let mut api = Api::default();
    for area in AREAS {
        (area.describe)(&mut api);
    }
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
fn the_committed_permissions_are_current() {
    let page = fs::read_to_string(format!("{ROOT}/docs/reference/permissions.md")).unwrap();
    check(
        "docs/reference/permissions.md",
        &permissions::replace_tables(&page),
    );
}
