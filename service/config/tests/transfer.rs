//! Import, export, clone and batch delete over Nacos' Open API.

use diwan_service_config::api::export_format;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Node};

async fn post_for_json(node: &Node, path: &str, body: Vec<u8>) -> Value {
    serde_json::from_slice(
        &node
            .request_bytes("10.0.0.1", "POST", path, &[], body)
            .await
            .1,
    )
    .unwrap()
}

async fn import_files(node: &Node, path: &str, files: &[(&str, &[u8])]) -> Value {
    let files = files
        .iter()
        .map(|(name, content)| (name.to_string(), content.to_vec()));
    let file = diwan_wire_zip::write(&Vec::from_iter(files)).unwrap();
    let head = b"--b\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\n";
    post_for_json(node, path, [&head[..], &file, b"\r\n--b--\r\n"].concat()).await
}

/// Returns the values of one field in a list of objects.
fn field_values<'a>(list: &'a Value, field: &str) -> Vec<&'a str> {
    let objects = list.as_array().unwrap().iter();
    objects
        .map(|object| object[field].as_str().unwrap())
        .collect()
}

async fn list_configs(node: &Node, namespace: &str) -> Value {
    let path = format!("/nacos/v1/cs/configs?search=accurate&tenant={namespace}");
    node.request_json("GET", &path).await["pageItems"].take()
}

#[tokio::test(start_paused = true)]
async fn an_import_with_invalid_entries_writes_nothing_and_reports_them() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];
    let files: [(&str, &[u8]); 6] = [
        ("g/a.yaml", b"a: 1"),
        ("g/z.yaml", b"z: 1"),
        (".DS_Store", b"\xff"),
        ("g/b.json", b"[1"),
        ("g/c d", b"x"),
        ("g/gbk", b"\xc5\xe4"),
    ];

    let response = import_files(node, "/nacos/v1/cs/configs?import=true", &files).await;
    assert_eq!(response["code"], 100_003);
    let rejected = field_values(&response["data"]["failData"], "dataId");
    assert_eq!(rejected, ["gbk", "c d"]);
    assert_eq!(node.configuration.revision(), 0);

    let response = import_files(node, "/nacos/v3/admin/cs/config/import", &files[..4]).await;
    assert_eq!([&response["code"], &response["data"]["succCount"]], [0, 3]);
    assert_eq!(
        field_values(&response["data"]["warningData"], "dataId"),
        ["b.json"]
    );
    let skipped = field_values(&response["data"]["unrecognizedData"], "itemName");
    assert_eq!(skipped, [".DS_Store"]);
}

#[tokio::test(start_paused = true)]
async fn stable_ids_select_configs_for_clone_export_and_delete() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];

    let publish = async |id: &str, content: &str| {
        let path = format!("/nacos/v1/cs/configs?dataId={id}&group=g&content={content}");
        node.request_json("POST", &path).await
    };

    // The IDs are read before `a` is published again, and must stay valid.
    for id in ["a", "b", "c"] {
        publish(id, "old").await;
    }
    let configs = list_configs(node, "").await;
    let ids = field_values(&configs, "id");
    publish("a", "new").await;

    // Clone `a` into the namespace `test` as `copy`.
    let v1_path = "/nacos/v1/cs/configs?clone=true&tenant=test";
    let selection = json!([{ "cfgId": ids[0], "dataId": "copy", "group": "" }, null]);
    let response = post_for_json(node, v1_path, selection.to_string().into()).await;
    assert_eq!(response["data"]["succCount"], 1, "{response}");

    // Clone `b` onto the existing `copy`, and `c` under its own name, with each conflict policy.
    let selection = json!([
        { "configId": ids[1].parse::<u64>().unwrap(), "targetDataId": "copy" },
        { "configId": ids[2] },
    ]);
    for (policy, contents) in [
        ("ABORT", &["new"][..]),
        ("SKIP", &["old", "new"]),
        ("OVERWRITE", &["old", "old"]),
    ] {
        let v3_path = format!("/nacos/v3/admin/cs/config/clone?namespaceId=test&policy={policy}");
        post_for_json(node, &v3_path, selection.to_string().into()).await;
        assert_eq!(
            field_values(&list_configs(node, "test").await, "content"),
            contents,
            "{policy}"
        );
    }

    // An empty selection gets Nacos' error code.
    assert_eq!(
        post_for_json(node, v1_path, b"[]".into()).await["code"],
        100_006
    );

    // The names of namespaces are stored in `public`, but are not exported.
    node.request_json("POST", "/nacos/v2/console/namespace?namespaceId=test")
        .await;
    for (query, count) in [(String::new(), 3), (format!("ids={}", ids[0]), 1)] {
        let path = format!("/nacos/v3/admin/cs/config/export?{query}");
        let (_, file) = node
            .request_bytes("10.0.0.1", "GET", &path, &[], Vec::new())
            .await;
        let export = export_format::read_export(&file, 1 << 20).unwrap();
        assert_eq!(export.entries.len(), count);
    }

    // Deleting by ID ignores an unknown ID.
    let path = format!(
        "/nacos/v1/cs/configs?delType=ids&ids={},{},7",
        ids[0], ids[2]
    );
    assert_eq!(node.request_json("DELETE", &path).await["data"], true);
    assert_eq!(field_values(&list_configs(node, "").await, "dataId"), ["b"]);
}
