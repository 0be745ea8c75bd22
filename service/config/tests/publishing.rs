//! The metadata that a publish keeps, its warnings, and the records that it leaves in the history.

use serde_json::{Value, json};

use crate::cluster::{Cluster, Node};

const CONFIG: &str = "/nacos/v1/cs/configs?dataId=a.yaml&group=g";
const ITEM: &str = "items/public/g/a.yaml";

async fn read_metadata(node: &Node) -> Value {
    let details = node
        .request_json("GET", &format!("{CONFIG}&show=all"))
        .await;
    json!([details["configTags"], details["appName"], details["desc"]])
}

#[tokio::test(start_paused = true)]
async fn a_publish_keeps_the_tags_and_the_application_that_it_does_not_name() {
    for version in [4, 5] {
        let cluster = Cluster::with_version(1, version);
        let node = &cluster.nodes[0];

        for (parameters, expected) in [
            (
                "config_tags=a,b&appName=shop&desc=why",
                ["a,b", "shop", "why"],
            ),
            ("", ["a,b", "shop", ""]),
            ("configTags=c", ["c", "shop", ""]),
            ("appName=", ["c", "", ""]),
            ("config_tags=&appName=bank&desc=why", ["", "bank", "why"]),
        ] {
            node.request_json("POST", &format!("{CONFIG}&content=x&{parameters}"))
                .await;
            assert_eq!(read_metadata(node).await, json!(expected), "{parameters}");
        }

        for (body, expected) in [
            (json!({ "content": "1", "tags": "d" }), ["d", "bank", "why"]),
            (
                json!({ "content": "2", "description": "" }),
                ["d", "bank", ""],
            ),
            (
                json!({ "content": "3", "audience": { "percent": 5 } }),
                ["d", "bank", ""],
            ),
        ] {
            node.request_admin(&format!("PUT {ITEM}"), body).await;
            assert_eq!(read_metadata(node).await, json!(expected));
        }

        node.request_admin(&format!("POST {ITEM}/promote"), json!({}))
            .await;
        assert_eq!(read_metadata(node).await, json!(["d", "bank", ""]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lagging_node_does_not_bring_back_old_tags() {
    let cluster = Cluster::with_version(2, 5);
    let publish = async |node: usize, parameters: &str| {
        let path = format!("{CONFIG}&{parameters}");
        cluster.nodes[node].request_json("POST", &path).await
    };

    publish(0, "content=1&config_tags=old").await;
    cluster.set_cut_off(1, true);
    publish(0, "content=2&config_tags=new").await;
    publish(1, "content=3").await;

    assert_eq!(cluster.nodes[0].request_json("GET", CONFIG).await, 3);
    assert_eq!(read_metadata(&cluster.nodes[0]).await[0], "new");
}

#[tokio::test(start_paused = true)]
async fn content_that_only_spring_rejects_is_published_with_a_warning() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];

    for (kind, content) in [("yaml", "a: 1\na: 2"), ("", "a: 1\n b: [")] {
        let body = json!({ "type": kind, "content": content, "data_id": "a.yaml" });
        let (_, check) = node.request_admin("POST check", body.clone()).await;
        assert_eq!(
            [&check["error"], &check["warning"]["line"]],
            [&Value::Null, &json!(2)]
        );

        let (status, response) = node.request_admin(&format!("PUT {ITEM}"), body).await;
        assert_eq!((status, &response["warning"]), (200, &check["warning"]));
    }

    let duplicate = format!("{CONFIG}&type=yaml&content=%7Ba,a%7D");
    assert_eq!(node.request_json("POST", &duplicate).await, true);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_value_that_was_migrated_can_be_described_and_restored() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];
    let publish = async |parameters: &str| {
        let path = format!("{CONFIG}&type=json&{parameters}");
        node.request_json("POST", &path).await == true
    };

    assert!(!publish("content=%7B").await);
    assert!(publish("content=%7B&validateFormat=false").await);
    assert!(publish("content=%7B&desc=unfinished").await);
    assert!(publish("content=1").await);

    let rollback = json!({ "expected_md5": diwan_service_config::state::md5_of("1") });
    node.request_admin(&format!("POST {ITEM}/rollback"), rollback)
        .await;
    assert_eq!(node.request_json("GET", CONFIG).await, "{");
}

#[tokio::test(start_paused = true)]
async fn the_record_of_an_update_has_the_old_content_and_the_new_author() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];
    let history = "/nacos/v1/cs/history/previous?dataId=a.yaml&group=g";

    for (content, author, expected) in [
        ("first", "ann", ["I", "first", "ann"]),
        ("second", "bob", ["U", "first", "bob"]),
        ("third", "eve", ["U", "second", "eve"]),
    ] {
        node.request_json(
            "POST",
            &format!("{CONFIG}&content={content}&src_user={author}"),
        )
        .await;
        let record = node.request_json("GET", history).await;
        assert_eq!(
            ["opType", "content", "srcUser"].map(|field| &record[field]),
            expected
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_actuator_reports_a_node_without_a_leader_as_down() {
    let cluster = Cluster::new(2);
    cluster.set_cut_off(1, true);
    let response =
        cluster.nodes[1].request_text("10.0.0.1", "GET", "/nacos/actuator/health", &[], "");
    assert_eq!(response.await, (503, r#"{"status":"DOWN"}"#.to_owned()));
}
