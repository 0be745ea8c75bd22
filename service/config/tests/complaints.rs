//! Regression tests for problems that users of Nacos and Apollo have reported. Each test cites the
//! upstream report.

use std::time::Duration;

use diwan_config::api::{ClientValue, Watcher};
use diwan_config::state::{Audience, Client, Command, md5_of};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, Node, key};

/// A duration longer than any client or server timeout.
const HOURS: Duration = Duration::from_secs(2 * 3_600);

fn client(ip: &str) -> Client {
    Client {
        ip: ip.to_owned(),
        ..Client::default()
    }
}

/// Returns a watcher for a client that has `value` and waits for a change.
fn listener(node: &Node, ip: &str, value: &str) -> Watcher {
    let watcher = node.configuration.watchers().add(client(ip));
    let held = ClientValue {
        md5: md5_of(value),
        namespace: String::new(),
    };
    watcher.hold(crate::cluster::anyone().read(key()).unwrap(), held);
    watcher
}

/// Returns whether the watcher is notified within 100 ms.
async fn is_told(watcher: &Watcher) -> bool {
    let told = timeout(Duration::from_millis(100), watcher.next()).await;
    told.is_ok_and(|changed| *changed[0].0 == key())
}

/// alibaba/nacos#8633: clock skew between the database and the servers made a new change look old.
#[tokio::test(start_paused = true)]
async fn a_change_is_told_at_once_whatever_the_clocks_say() {
    let cluster = Cluster::new(2);
    cluster.clocks(&[5_000, 10, 7]);
    for value in ["a=1", "a=2", "a=3"] {
        let listener = listener(&cluster.nodes[1], "10.0.0.1", "before");
        cluster.nodes[0].publish(value, None).await;
        assert!(is_told(&listener).await);
        assert_eq!(cluster.nodes[1].read("10.0.0.1").await, value);
    }
}

/// alibaba/nacos#13482: listeners stopped receiving changes after a day.
#[tokio::test(start_paused = true)]
async fn a_listener_is_told_after_hours() {
    let cluster = Cluster::new(1);
    cluster.nodes[0].publish("a=1", None).await;
    let listener = listener(&cluster.nodes[0], "10.0.0.1", "a=1");
    sleep(HOURS).await;
    cluster.nodes[0].publish("a=2", None).await;
    assert!(is_told(&listener).await);
}

/// alibaba/spring-cloud-alibaba#3322
#[tokio::test(start_paused = true)]
async fn who_was_told_of_a_release_reads_no_older_one_at_another_node() {
    let cluster = Cluster::new(2);
    let [one, other] = &cluster.nodes[..] else {
        panic!()
    };
    one.publish("a=1", None).await;
    cluster.cut_off(1, true);
    one.publish("a=2", None).await;
    let asked = "/notifications/v2?appId=public&cluster=g&notifications=%5B%7B%22namespaceName%22:%22limits%22,%22notificationId%22:1%7D%5D";
    let (status, told) = one.ask("10.0.0.1", "GET", asked, &[], "").await;
    assert_eq!(status, 200);
    let told: serde_json::Value = serde_json::from_str(&told).unwrap();
    let messages = told[0]["messages"]
        .to_string()
        .replace('"', "%22")
        .replace('{', "%7B")
        .replace('}', "%7D")
        .replace('+', "%2B");
    let path = format!("/configs/public/g/limits?messages={messages}");
    let late = async {
        sleep(Duration::from_millis(500)).await;
        cluster.cut_off(1, false);
    };
    let ((_, answer), ()) = tokio::join!(other.ask("10.0.0.1", "GET", &path, &[], ""), late);
    assert!(answer.contains("\"a\":\"2\""), "{answer}");
}

/// alibaba/nacos#4906: a server that crashed between the database write and the notification left
/// the other servers with stale values.
#[tokio::test(start_paused = true)]
async fn a_node_that_was_away_tells_its_clients_what_it_missed() {
    let cluster = Cluster::new(2);
    cluster.nodes[0].publish("a=1", None).await;
    let listener = listener(&cluster.nodes[1], "10.0.0.1", "a=1");
    cluster.cut_off(1, true);
    cluster.nodes[0].publish("a=2", None).await;
    assert!(!is_told(&listener).await);
    cluster.cut_off(1, false);
    assert!(is_told(&listener).await);
    assert_eq!(cluster.nodes[1].read("10.0.0.1").await, "a=2");
}

/// alibaba/nacos#7593, #11959
#[tokio::test(start_paused = true)]
async fn a_node_that_starts_again_has_all_its_values() {
    let mut cluster = Cluster::new(2);
    cluster.nodes[0].publish("a=1", None).await;
    cluster.restart(0);
    assert_eq!(cluster.nodes[0].read("10.0.0.1").await, "a=1");
    cluster.nodes[1].publish("a=2", None).await;
    assert_eq!(cluster.nodes[0].read("10.0.0.1").await, "a=2");
}

/// alibaba/nacos#13057, #5701
#[tokio::test(start_paused = true)]
async fn who_had_the_beta_gets_the_old_value_back_and_hears_of_the_next() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];
    node.publish("a=1", None).await;
    let canary = Audience::Ips(["10.0.0.1".parse().unwrap()].into());
    node.publish("a=2", Some(canary)).await;
    assert_eq!(
        [node.read("10.0.0.1").await, node.read("10.0.0.2").await],
        ["a=2", "a=1"]
    );
    let listener = listener(node, "10.0.0.1", "a=2");
    let halt = Command::Remove {
        key: key(),
        gray: Some("rollout".to_owned()),
    };
    node.configuration
        .change(&crate::cluster::anyone(), halt)
        .await
        .unwrap();
    assert!(is_told(&listener).await);
    assert_eq!(node.read("10.0.0.1").await, "a=1");
    node.publish("a=3", None).await;
    assert!(is_told(&listener).await);
    assert_eq!(node.read("10.0.0.1").await, "a=3");
}

/// alibaba/nacos#13343, #6506, #6285
#[tokio::test(start_paused = true)]
async fn a_release_can_be_for_a_label() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];
    node.publish("a=1", None).await;
    let canary = Audience::Label {
        name: "tag".to_owned(),
        value: "canary".to_owned(),
    };
    node.publish("a=2", Some(canary)).await;
    let path = "/nacos/v1/cs/configs?dataId=limits&group=g";
    let tagged = node.ask("10.0.0.1", "GET", path, &[("Vipserver-Tag", "canary")], "");
    assert_eq!(tagged.await.1, "a=2");
    assert_eq!(node.read("10.0.0.1").await, "a=1");
}

/// alibaba/nacos#2706
#[tokio::test(start_paused = true)]
async fn an_unchanged_value_is_told_to_nobody() {
    let cluster = Cluster::new(1);
    cluster.nodes[0].publish("a=1", None).await;
    let listener = listener(&cluster.nodes[0], "10.0.0.1", "a=1");
    for _ in 0..10 {
        cluster.nodes[0].publish("a=1", None).await;
    }
    assert!(!is_told(&listener).await);
}

/// alibaba/nacos#10033
#[tokio::test(start_paused = true)]
async fn a_listener_that_never_reads_holds_up_nobody() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];
    let (slow, quick) = (
        listener(node, "10.0.0.1", ""),
        listener(node, "10.0.0.2", ""),
    );
    for value in 0..1_000 {
        node.publish(&format!("a={value}"), None).await;
        assert!(is_told(&quick).await);
    }
    // The slow listener's thousand changes are coalesced into one.
    assert_eq!(slow.next().await.len(), 1);
    assert!(!is_told(&slow).await);
}

/// apolloconfig/apollo#3209, #3445, #4497: an update arrived minutes late, or a long poll never
/// completed.
#[tokio::test(start_paused = true)]
async fn a_poll_is_answered_with_the_change_and_otherwise_in_time() {
    let cluster = Cluster::new(2);
    let [one, other] = &cluster.nodes[..] else {
        panic!()
    };
    one.publish("a=1", None).await;
    let poll = "/notifications/v2?appId=public&cluster=g&notifications=%5B%7B%22namespaceName%22:%22limits%22,%22notificationId%22:1%7D%5D";
    let publish = async {
        sleep(Duration::from_secs(7)).await;
        one.publish("a=2", None).await;
        Instant::now()
    };
    let answer = async {
        (
            other.ask("10.0.0.1", "GET", poll, &[], "").await.0,
            Instant::now(),
        )
    };
    let ((status, answered), published) = tokio::join!(answer, publish);
    assert_eq!(status, 200);
    assert!(answered - published < Duration::from_millis(100));
    let began = Instant::now();
    let newest = poll.replace("Id%22:1", "Id%22:2");
    assert_eq!(other.ask("10.0.0.1", "GET", &newest, &[], "").await.0, 304);
    assert!(began.elapsed() <= Duration::from_secs(61));
}
