//! Checks the layers of ARCHITECTURE.md: those of the crates, and those of the modules of `node`.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::docs::{files_with_extension, repository_root};

/// The top-level directories that each layer may depend on, in addition to its own.
const LAYERS: [(&str, &[&str]); 12] = [
    // No layer lists `testkit`, so the product can use it only as a dev-dependency.
    ("testkit", &["storage"]),
    ("wire", &[]),
    ("core", &["wire"]),
    ("storage", &["wire", "core"]),
    ("app", &["wire", "core"]),
    ("service", &["wire", "core", "storage"]),
    ("proxy", &["wire", "core", "storage", "app", "service"]),
    (
        "sim",
        &["wire", "core", "storage", "app", "service", "proxy"],
    ),
    (
        "tool",
        &["wire", "core", "storage", "app", "service", "proxy"],
    ),
    ("compat", &["storage", "app", "service"]),
    ("node", &["wire", "core", "storage", "app", "service"]),
    (
        "bin",
        &[
            "wire", "core", "storage", "app", "service", "proxy", "sim", "tool", "node", "examples",
        ],
    ),
];

/// Directories with programs that use the product and may depend on any part of it.
const UNRESTRICTED_DIRECTORIES: [&str; 3] = ["bench", "examples", "interop"];

/// The layers whose packages are named `diwan-LAYER-DIRECTORY`.
const LIBRARY_LAYERS: [&str; 8] = [
    "wire", "core", "storage", "service", "app", "proxy", "sim", "tool",
];

/// Crates that may use one more layer, but only behind a feature.
const EXCEPTIONS: [(&str, &str); 2] = [("app/diwan", "storage"), ("service/saga", "app")];

/// The modules of `node`. Each may use only those before it.
const NODE_MODULES: [&str; 12] = [
    "error",
    "roles",
    "settings",
    "telemetry",
    "logs",
    "cluster",
    "access",
    "ports",
    "backup",
    "admin",
    "console",
    "run",
];

fn layer_of(directory: &str) -> &str {
    directory.split('/').next().unwrap()
}

/// Returns true if the crate in `from` may depend on the crate in `to`.
fn is_allowed(from: &str, to: &str, is_optional: bool) -> bool {
    if UNRESTRICTED_DIRECTORIES.contains(&layer_of(from))
        || is_optional && EXCEPTIONS.contains(&(from, layer_of(to)))
    {
        return true;
    }
    if layer_of(from) == "service" && layer_of(to) == "service" {
        return to == "service/role";
    }
    let rule = LAYERS.iter().find(|(name, _)| *name == layer_of(from));
    rule.is_some_and(|(name, below)| *name == layer_of(to) || below.contains(&layer_of(to)))
}

fn workspace_metadata() -> Value {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version=1"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");

    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn libraries_are_named_after_their_layer_and_directory() {
    let metadata = workspace_metadata();
    let root = metadata["workspace_root"].as_str().unwrap();

    for package in metadata["packages"].as_array().unwrap() {
        let manifest = Path::new(package["manifest_path"].as_str().unwrap());
        let directory = manifest
            .parent()
            .unwrap()
            .strip_prefix(root)
            .unwrap()
            .to_str()
            .unwrap();

        if LIBRARY_LAYERS.contains(&layer_of(directory)) && directory != "app/diwan" {
            let expected = format!("diwan-{}", directory.replace('/', "-"));
            assert_eq!(package["name"], expected);
        }
    }
}

#[test]
fn crates_depend_only_on_their_own_layer_and_those_below() {
    let metadata = workspace_metadata();
    let root = metadata["workspace_root"].as_str().unwrap();
    let relative = |path: &Path| path.strip_prefix(root).unwrap().display().to_string();

    let mut checked = 0;
    let mut violations = Vec::new();
    for package in metadata["packages"].as_array().unwrap() {
        let manifest = Path::new(package["manifest_path"].as_str().unwrap());
        let from = relative(manifest.parent().unwrap());
        for dependency in package["dependencies"].as_array().unwrap() {
            // Tests may use any crate, such as a simulator or a real server.
            let Some(path) = dependency["path"]
                .as_str()
                .filter(|_| dependency["kind"] != "dev")
            else {
                continue;
            };
            let to = relative(Path::new(path));
            checked += 1;
            if !is_allowed(&from, &to, dependency["optional"] == true) {
                violations.push(format!("{from} depends on {to}"));
            }
        }
    }

    assert!(checked > 100, "{checked}");
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn upward_and_sideways_dependencies_are_rejected() {
    for (from, to, is_optional) in [
        ("wire/bolt", "core/net", false),
        ("core/net", "storage/log", false),
        ("service/mq", "app/trace", true),
        ("service/config", "service/registry", false),
        ("service/job", "sim/cluster", false),
        ("app/rpc", "service/registry", false),
        ("app/diwan", "storage/raft", false),
        ("node", "sim/cluster", false),
        ("bin/diwan", "testkit", false),
        ("testkit", "core/net", false),
        ("unknown/crate", "wire/bolt", false),
    ] {
        assert!(!is_allowed(from, to, is_optional), "{from} -> {to}");
    }
}

/// Returns the first name of each path that starts at the root of the crate. `depth` is the number
/// of modules between the file and that root.
fn root_names_in(source: &str, depth: usize) -> Vec<&str> {
    let product = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let roots = ["crate::".to_owned(), "super::".repeat(depth)];

    let paths = roots.iter().flat_map(|root| product.split(root).skip(1));
    Vec::from_iter(paths.map(|path| path.split([':', ';', '(', ' ']).next().unwrap()))
}

#[test]
fn modules_of_the_node_use_only_those_below() {
    let root = repository_root().join("node/src");
    let rank_of = |name: &str| NODE_MODULES.iter().position(|module| *module == name);

    let mut checked = 0;
    let mut violations = Vec::new();
    for file in files_with_extension(&root, "rs") {
        let path = file.strip_prefix(&root).unwrap().to_str().unwrap();
        let module = path.trim_end_matches(".rs").trim_end_matches("/mod");
        if module == "lib" {
            continue;
        }

        let own_rank = rank_of(layer_of(module)).expect(path);
        let source = std::fs::read_to_string(&file).unwrap();
        for used in root_names_in(&source, module.split('/').count()) {
            checked += 1;
            // A name that the root re-exports, or a group in braces, would hide its module.
            if rank_of(used).is_none_or(|rank| rank > own_rank) {
                violations.push(format!("{path} uses {used}"));
            }
        }
    }

    assert!(checked > 100, "{checked}");
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn paths_to_the_root_are_found_in_both_forms() {
    let source = "use crate::admin::Admin; use super::keys::all_keys; super::super::run::run();";
    assert_eq!(root_names_in(source, 2), ["admin", "run"]);
}
