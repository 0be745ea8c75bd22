//! Tests of `diwan config import`, and of the metadata and warnings of `diwan config put`.

use std::fs;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use diwan_testkit::{Node, free_host};
use serde_json::{Value, json};

use crate::access::node::{ALL_LOGINS, LoginNode, bearer_auth};
use crate::support::start_on_host;

const DUMP: &str = include_str!("../../../tool/migrate/src/nacos_dump/example.sql");

fn start_node(root: &Path) -> Node {
    let node = start_on_host(root, &free_host(), &[]);
    node.wait_for_roles();
    node.wait_for_upgrade();
    node
}

/// Writes a file below `root`, and returns its path.
fn write_file(root: &Path, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = root.join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, content).unwrap();
    path.to_str().unwrap().to_owned()
}

fn item_names(node: &Node) -> Vec<String> {
    let list = node.get("/config/v1/items");
    let items = list["items"].as_array().unwrap().iter();
    items
        .map(|item| item["name"].as_str().unwrap().to_owned())
        .collect()
}

/// Runs an import as a dry run and then for real. Checks that the dry run changes nothing and has
/// the same result, and returns the exit code with the standard output and the standard error.
fn run_import(node: &Node, arguments: &[&str]) -> (i32, String) {
    let state = || [node.get("/config/v1/items"), node.get("/config/v1/users")];
    let command = [&["config", "import"], arguments].concat();

    let before = state();
    let (predicted_code, out, err) = node.cli(&[&command[..], &["--dry-run"]].concat());
    let predicted = (out + &err).replace("Dry run: would import", "Imported");
    assert_eq!(state(), before);

    let (code, out, err) = node.cli(&command);
    assert_eq!((predicted_code, &predicted), (code, &(out + &err)));
    assert!(code == 0 || state() == before);
    (code, predicted)
}

#[track_caller]
fn assert_result((code, output): (i32, String), expected_code: i32, parts: &[&str]) {
    assert_eq!(code, expected_code, "{output}");
    for part in parts {
        assert!(output.contains(part), "{part}: {output}");
    }
}

#[test]
fn a_dump_is_imported_with_its_history_and_names_what_is_left_behind() {
    let root = tempfile::tempdir().unwrap();
    let node = start_node(root.path());

    // The error is in the last statement.
    let broken = write_file(root.path(), "broken.sql", &DUMP[..DUMP.len() - 5]);
    let line = format!("line {}: the file ends inside", DUMP.lines().count());
    assert_result(run_import(&node, &[&broken]), 1, &[&line]);

    let dump = write_file(
        root.path(),
        "nacos.sql",
        format!("\u{feff}{}", DUMP.replace('\n', "\r\n")),
    );
    assert_result(
        run_import(&node, &[&dump, "--namespace", "test"]),
        1,
        &["its own namespaces"],
    );
    assert_result(
        run_import(&node, &[&dump]),
        0,
        &[
            "Imported 2 configurations; 0 already existed",
            "1 namespace, 3 earlier releases, 2 gray releases, 2 users, 1 role and 1 permission",
            "table group_capacity",
            "user former: the user is disabled",
            "role payments: the permission for (a|b):*:*",
            "applications may fail to load public/PAY/rules.json (line 13): invalid json",
            "user nacos has Nacos' default password and administers",
            "user dev has Nacos' default password",
        ],
    );

    assert!(
        node.cli_ok(&["config", "namespace", "list"])
            .contains("生产")
    );
    node.cli_ok(&["config", "rollback", "prod/PAY/limits.yaml", "--to", "1"]);
    assert_eq!(
        node.cli_ok(&["config", "get", "prod/PAY/limits.yaml"]),
        "max: 1\n"
    );

    assert_result(
        run_import(&node, &[&dump]),
        1,
        &["already exist: prod/PAY/limits.yaml"],
    );
    assert_result(
        run_import(&node, &[&dump, "--existing", "skip", "--skip-users"]),
        0,
        &[
            "Imported 0 configurations; 2 already",
            "exists with other content",
            "user dev: --skip-users",
        ],
    );
}

#[tokio::test]
async fn imported_users_log_in_on_every_port_with_their_permissions() {
    let root = tempfile::tempdir().unwrap();
    let node = LoginNode::start(root.path(), ALL_LOGINS, &[]);
    node.server.cli_ok(&[
        "config",
        "import",
        &write_file(root.path(), "nacos.sql", DUMP),
    ]);

    for (port, request) in [
        ("job.listen", "GET /job/v1/jobs"),
        ("saga.listen", "GET /saga/v1/sagas"),
        ("metrics.listen", "GET /api/v1/labels"),
        ("observe.jaeger", "GET /api/services"),
        ("config.nacos", "GET /nacos/prometheus"),
    ] {
        let credentials = vec![(
            "authorization",
            format!("Basic {}", STANDARD.encode("nacos:nacos")),
        )];
        let response = node
            .connect(port)
            .await
            .send(request, &credentials, "")
            .await;
        assert_eq!(response.status, 200, "{port}: {}", response.text());
    }

    let credentials = "name=nacos&password=nacos";
    let console = node.connect("console.listen").await;
    let login = console.send("POST /login", &vec![], credentials).await;
    assert_eq!(login.headers["location"], "/");

    let credentials = json!({ "username": "nacos", "password": "nacos" }).to_string();
    let headers = vec![("content-type", "application/json".to_owned())];
    let seata = node.connect("tx.http").await;
    let response = seata
        .send("POST /api/v1/auth/login", &headers, credentials)
        .await;
    assert_eq!(response.json()["success"], true, "{}", response.text());

    let nacos = node.connect("config.nacos").await;
    let login = nacos
        .send(
            "POST /nacos/v1/auth/login?username=dev&password=nacos",
            &vec![],
            "",
        )
        .await;
    let token = bearer_auth(login.json()["accessToken"].as_str().unwrap());
    for (request, status) in [
        (
            "GET /nacos/v1/cs/configs?tenant=prod&group=PAY&dataId=limits.yaml",
            200,
        ),
        ("GET /nacos/v1/cs/configs?group=PAY&dataId=rules.json", 403),
        (
            "POST /nacos/v1/cs/configs?tenant=prod&group=PAY&dataId=a&content=1",
            403,
        ),
    ] {
        assert_eq!(
            nacos.send(request, &token, "").await.status,
            status,
            "{request}"
        );
    }
}

#[test]
fn a_zip_file_is_imported_completely_or_not_at_all() {
    let root = tempfile::tempdir().unwrap();
    let node = start_node(root.path());
    let entries = [
        ("g/a.yaml", "a: 1"),
        ("g/b.json", "[1"),
        ("g/c d", "1"),
        (".DS_Store", ""),
    ];
    let entries = entries.map(|(name, content)| (name.to_owned(), content.into()));
    let file = write_file(
        root.path(),
        "export",
        diwan_wire_zip::write(&entries).unwrap(),
    );

    assert_result(
        run_import(&node, &[&file]),
        1,
        &["public/g/c d: ", "--skip-invalid"],
    );
    assert_result(
        run_import(&node, &[&file, "--skip-invalid"]),
        0,
        &["g/b.json: invalid json", "file .DS_Store", "public/g/c d: "],
    );
    assert_eq!(item_names(&node), ["public/g/a.yaml", "public/g/b.json"]);

    let output = node.cli_ok(&[
        "config",
        "import",
        &file,
        "--skip-invalid",
        "--existing",
        "overwrite",
        "--json",
    ]);
    let output: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(
        [&output["published"], &output["existing"]],
        [&json!(2), &json!(item_names(&node))]
    );
}

#[test]
fn the_subdirectories_of_a_directory_are_groups() {
    let root = tempfile::tempdir().unwrap();
    let node = start_node(root.path());
    let directory = root.path().join("configs");
    for (name, content) in [
        ("gateway.yml", "a: 1"),
        ("README.md", "text"),
        ("schema.sql", ""),
        (".git/HEAD", ""),
        ("PAY/limits", "b=2"),
        ("PAY/old/limits", ""),
        (
            ".metadata.yml",
            "metadata:\n- {group: PAY, dataId: limits, type: properties, appName: shop}",
        ),
    ] {
        write_file(&directory, name, content);
    }

    let binary = write_file(&directory, "logo.png", b"\xff");
    let arguments = [
        directory.to_str().unwrap(),
        "--namespace",
        "dev",
        "--group",
        "WEB",
    ];
    assert_result(
        run_import(&node, &arguments),
        1,
        &["logo.png: the content is not UTF-8"],
    );

    fs::remove_file(binary).unwrap();
    let left_behind = [
        "file README.md",
        "file schema.sql",
        "file .git",
        "file PAY/old",
    ];
    assert_result(run_import(&node, &arguments), 0, &left_behind);
    assert_eq!(item_names(&node), ["dev/PAY/limits", "dev/WEB/gateway.yml"]);

    let about = &node.get("/config/v1/items/dev/PAY/limits")["live"]["about"];
    assert_eq!(
        [&about["type"], &about["application"]],
        ["properties", "shop"]
    );
}

#[test]
fn put_keeps_tags_and_application_and_warns_about_a_duplicate_key() {
    let root = tempfile::tempdir().unwrap();
    let node = start_node(root.path());
    let file = write_file(root.path(), "a.yaml", "a: 1");
    node.cli_ok(&[
        "config",
        "put",
        "a.yaml",
        &file,
        "--tags",
        "x,y",
        "--application",
        "shop",
    ]);

    write_file(root.path(), "a.yaml", "a: 1\na: 2");
    let (code, out, err) = node.cli(&["config", "put", "a.yaml", &file]);
    assert_result(
        (code, out + &err),
        0,
        &["release 2", "line 2, column 1: duplicate key a"],
    );

    let about = &node.get("/config/v1/items/public/DEFAULT_GROUP/a.yaml")["live"]["about"];
    assert_eq!([&about["tags"], &about["application"]], ["x,y", "shop"]);
}
