//! Tests of `diwan new`. `interop/check-install` and `interop/check-facade` build its projects.

use toml::{Table, Value};

use crate::docs::repository_root;
use crate::support::diwan;

/// Returns the new project's dependency on the SDK, and the command's standard error.
fn create_project(arguments: &[&str]) -> (Option<Value>, String) {
    let root = tempfile::tempdir().unwrap();
    let output = diwan()
        .args(["new", "shop"])
        .args(arguments)
        .current_dir(&root)
        .output()
        .unwrap();

    let manifest = std::fs::read_to_string(root.path().join("shop/Cargo.toml")).ok();
    let dependency =
        manifest.map(|text| text.parse::<Table>().unwrap()["dependencies"]["diwan"].clone());
    (dependency, String::from_utf8(output.stderr).unwrap())
}

#[test]
fn a_project_depends_on_the_commit_of_the_binary_without_credentials() {
    let (dependency, error) =
        create_project(&["--dubbo", "--git", "https://ann:sesame@git.test/diwan"]);

    match env!("DIWAN_GIT_COMMIT") {
        "" => assert!(
            dependency.is_none() && error.contains("git checkout"),
            "{error}"
        ),
        commit => {
            let mut expected = toml::toml! {
                git = "https://git.test/diwan"
                features = ["dubbo", "nacos", "triple"]
            };
            expected.insert("rev".to_owned(), commit.into());
            assert_eq!((dependency, &*error), (Some(expected.into()), ""));
        }
    }
}

#[test]
fn a_project_has_a_path_only_on_request_or_with_a_warning() {
    let sdk = repository_root().canonicalize().unwrap();
    let (dependency, error) = create_project(&["--diwan", sdk.to_str().unwrap()]);
    assert_eq!(
        dependency.unwrap()["path"].as_str(),
        sdk.join("app/diwan").to_str()
    );
    assert_eq!(error, "");

    let (dependency, error) = create_project(&[]);
    let has_path = dependency.unwrap().get("path").is_some();
    assert_eq!(
        has_path,
        error.contains("builds only on this host"),
        "{error}"
    );
}
