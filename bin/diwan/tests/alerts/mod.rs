//! Rules, alerts and notifications on real nodes. One mock is both the scrape target and the
//! receiver.

mod on_call;

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use diwan_testkit::{Node, Signal, eventually, eventually_value, free_address, raw_http_request};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};

use crate::support::start_node_with_all_roles;

const RULES: &str = r#"
groups:
  - name: shop
    rules:
      - record: shop:errors
        expr: sum by (part) (errors > 0)
      - alert: Errors
        expr: shop:errors
        for: 400ms
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.part }} has {{ $value }} errors"
"#;

#[derive(Default)]
struct MockState {
    /// The page of metrics.
    page: String,
    is_down: bool,
    /// The paths and bodies of the accepted messages.
    messages: Vec<(String, Value)>,
}

pub(crate) struct MockEndpoint {
    pub(crate) url: String,
    state: Arc<Mutex<MockState>>,
}

impl MockEndpoint {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::<Mutex<MockState>>::default();

        let shared = state.clone();
        let serve = move |mut stream: &std::net::TcpStream| {
            let mut reader = BufReader::new(stream);
            let head = Vec::from_iter(
                reader
                    .by_ref()
                    .lines()
                    .map_while(Result::ok)
                    .take_while(|line| !line.is_empty()),
            );
            let length = head.iter().find_map(|line| {
                line.to_lowercase()
                    .strip_prefix("content-length: ")?
                    .parse()
                    .ok()
            });
            let mut body = vec![0; length.unwrap_or(0)];
            reader.read_exact(&mut body).ok()?;

            let path = head.first()?.split(' ').nth(1)?;
            let mut state = shared.lock();
            let (status, response) = match path {
                "/metrics" => (200, state.page.clone()),
                _ if path.starts_with("/wrong") => (
                    200,
                    json!({ "errcode": 300_001, "errmsg": path }).to_string(),
                ),
                _ if state.is_down => (503, String::new()),
                _ => {
                    state
                        .messages
                        .push((path.to_owned(), serde_json::from_slice(&body).unwrap()));
                    (200, r#"{"errcode":0}"#.to_owned())
                }
            };

            write!(
                stream,
                "HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{response}",
                response.len()
            )
            .ok()
        };

        std::thread::spawn(move || {
            listener
                .incoming()
                .flatten()
                .filter_map(|stream| serve(&stream))
                .count()
        });
        Self { url, state }
    }

    fn state(&self) -> MutexGuard<'_, MockState> {
        self.state.lock()
    }

    /// Returns the first message to `path` that contains `text`, once it has arrived.
    #[track_caller]
    pub(crate) fn wait_for_message(&self, path: &str, text: &str) -> Value {
        let is_wanted = |(target, body): &(String, Value)| {
            target.starts_with(path) && body.to_string().contains(text)
        };
        let messages = eventually_value(
            || self.state().messages.clone(),
            |messages| messages.iter().any(is_wanted),
        );
        messages.into_iter().find(is_wanted).unwrap().1
    }
}

struct MetricsNode {
    node: Node,
    /// The address of Prometheus' API.
    api: String,
}

impl MetricsNode {
    fn start(root: &Path, id: &str, peers: &str, mock: &MockEndpoint) -> Self {
        Self::start_with_job_settings(root, id, peers, mock, "")
    }

    fn start_cluster(root: &Path, size: usize, mock: &MockEndpoint) -> Vec<Self> {
        let ids = Vec::from_iter((0..size).map(|_| free_address()));
        Vec::from_iter(
            ids.iter()
                .map(|id| Self::start(root, id, &ids.join(","), mock)),
        )
    }

    fn start_with_job_settings(
        root: &Path,
        id: &str,
        peers: &str,
        mock: &MockEndpoint,
        job_settings: &str,
    ) -> Self {
        let api = free_address();
        let jobs = free_address();
        let config = root.join(format!("{id}.toml"));
        let settings = format!(
            "[job]\nlisten = '{jobs}'\n{job_settings}\n[metrics]\nlisten = '{api}'\nscrape = ['shop={}/metrics']\n\
             scrape_interval_ms = 500\nevaluation_interval_ms = 500\n",
            mock.url
        );
        fs::write(&config, settings).unwrap();

        let off =
            "--no-registry --no-tx --no-saga --no-config --no-quota --no-mq --no-observe --no-db";
        let arguments = Vec::from_iter(off.split(' ').chain([
            "--peers",
            peers,
            "--config",
            config.to_str().unwrap(),
        ]));

        Self {
            node: start_node_with_all_roles(root, id, &arguments),
            api,
        }
    }

    fn cli(&self, command: &str) -> (i32, String, String) {
        self.node.cli(&Vec::from_iter(command.split(' ')))
    }

    fn cli_ok(&self, command: &str) -> String {
        let (code, out, err) = self.cli(command);
        assert_eq!(code, 0, "{command}: {err}");
        out
    }

    fn put(&self, path: &str, body: &Value) {
        let (status, response) = self
            .node
            .http(&format!("PUT /metrics/v1/{path}"), &body.to_string());
        assert_eq!(status, 200, "{response}");
    }

    /// Returns the data of a route of Prometheus' API, or null.
    fn prometheus_data(&self, route: &str) -> Value {
        let response = raw_http_request(
            &self.api,
            &format!("GET /api/v1/{route}"),
            "Host: localhost\r\n",
            "",
        );
        serde_json::from_str::<Value>(&response.unwrap_or_default().1).unwrap_or_default()["data"]
            .take()
    }

    #[track_caller]
    fn wait_for_firing(&self, summary: &str) -> Value {
        let is_wanted = |alert: &&Value| {
            alert["state"] == "firing" && alert["annotations"]["summary"] == summary
        };
        eventually(summary, || {
            let alerts = self.prometheus_data("alerts")["alerts"].take();
            let firing = alerts.as_array().into_iter().flatten().find(is_wanted);
            firing.cloned().ok_or(alerts)
        })
    }

    #[track_caller]
    fn wait_for_series(&self, selector: &str, count: usize) {
        let route = format!("query?query={}", selector.replace('"', "%22"));
        eventually_value(
            || self.prometheus_data(&route),
            |data| data["result"].as_array().map(Vec::len) == Some(count),
        );
    }

    #[track_caller]
    fn wait_for_leader(&self) -> String {
        let rules = self
            .node
            .wait_for_text("GET /metrics/v1/rules", "\"leader\":\"");
        serde_json::from_str::<Value>(&rules).unwrap()["leader"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// Waits until every rule has seen the samples of all `nodes`, and asserts that no alert is active.
    fn assert_healthy(&self, nodes: usize) {
        self.wait_for_series(r#"count_over_time(up{job="diwan"}[1m])%3E4"#, nodes);

        let is_healthy = |group: &Value| {
            let mut rules = group["rules"].as_array().unwrap().iter();
            rules.all(|rule| rule["health"] == "ok" && rule["state"] == "inactive")
        };
        eventually_value(
            || self.prometheus_data("rules")["groups"].take(),
            |groups| {
                groups
                    .as_array()
                    .is_some_and(|groups| groups.iter().all(is_healthy))
            },
        );
    }
}

#[test]
fn an_alert_fires_survives_a_restart_and_is_resolved() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let mock = MockEndpoint::start();
    let mut server = MetricsNode::start(root.path(), &id, &id, &mock);
    server.assert_healthy(1);

    let file = |name: &str, text: &str| {
        fs::write(root.path().join(name), text).unwrap();
        root.path().join(name).display().to_string()
    };
    for (kind, path) in [
        ("webhook", "/hook"),
        ("alertmanager", ""),
        ("dingtalk", "/robot?access_token=token-123"),
    ] {
        let url = file("url", &format!("{}{path}\r\n", mock.url));
        server.cli_ok(&format!(
            "metrics receivers put {kind} --kind {kind} --url-file {url}"
        ));
    }

    let stored = server.cli_ok(&format!("metrics rules put {}", file("shop.yml", RULES)));
    assert_eq!(stored, "Stored the rule file shop with 2 rules\n");
    assert_eq!(server.cli_ok("metrics rules get shop"), RULES);

    mock.state().page = (0..300)
        .map(|part| format!("errors{{part=\"p{part}\"}} 1\n"))
        .collect();
    let alert = server.wait_for_firing("p0 has 1 errors");
    assert_eq!(
        [&alert["labels"], &alert["value"]],
        [
            &json!({ "alertname": "Errors", "part": "p0", "severity": "page" }),
            &json!("1e+00")
        ]
    );

    assert_eq!(
        mock.wait_for_message("/hook", "firing")["alerts"]
            .as_array()
            .unwrap()
            .len(),
        300
    );
    mock.wait_for_message("/robot", "[FIRING:300] Errors");
    mock.wait_for_message("/api/v2/alerts", "p299 has 1 errors");

    server.wait_for_series(r#"ALERTS{alertstate="firing"}"#, 300);
    server.wait_for_series(r#"ALERTS{alertstate="pending"}"#, 0);
    assert!(
        server
            .cli_ok("metrics alerts")
            .contains("part=p0 severity=page")
    );

    let groups =
        server.prometheus_data("rules?type=alert&file[]=shop&exclude_alerts=true")["groups"].take();
    let rule = &groups[0]["rules"][0];
    assert_eq!(
        [&rule["state"], &rule["duration"], &rule["alerts"]],
        [&json!("firing"), &json!(0.4), &json!([])]
    );

    // New values are not written to the log.
    server
        .node
        .wait_for_text("GET /metrics", "\ndiwan_metrics_notifications_queued 0\n");
    let applied_index = |server: &MetricsNode| {
        let text = server.node.http("GET /metrics", "").1;
        text.lines()
            .find(|entry| entry.starts_with("diwan_raft_applied_index{group=\"metrics\""))
            .map(str::to_owned)
    };
    let before = applied_index(&server);
    let page = mock.state().page.replace("} 1", "} 2");
    mock.state().page = page;
    server.wait_for_firing("p0 has 2 errors");
    assert_eq!(applied_index(&server), before);
    assert!(before.is_some() || std::env::var("LOG_URL").is_ok());

    server.node.kill();
    server.node.restart();
    assert_eq!(
        server.wait_for_firing("p0 has 2 errors")["activeAt"],
        alert["activeAt"]
    );

    // As in Prometheus, a series gets a stale marker only if this process has scraped it.
    let page = mock.state().page.replace("} 2", "} 3");
    mock.state().page = page;
    server.wait_for_firing("p0 has 3 errors");
    mock.state().page = "errors{part=\"p0\"} 3\n".to_owned();
    mock.wait_for_message("/robot", "[RESOLVED:299] Errors");
    mock.wait_for_message("/hook", "\"status\":\"resolved\"");
    server.wait_for_series("shop:errors", 1);

    server.cli_ok("metrics rules delete shop");
    mock.wait_for_message(
        "/hook",
        "\"status\":\"resolved\",\"labels\":{\"alertname\":\"Errors\",\"part\":\"p0\"",
    );
    server.wait_for_series("ALERTS", 0);
    server.wait_for_series("shop:errors", 0);

    // The restart has sent nothing. The group still fired when most of its alerts were resolved.
    let messages = mock.state().messages.clone();
    let webhook_messages = messages.iter().filter(|(path, _)| path == "/hook");
    let statuses = Vec::from_iter(webhook_messages.map(|(_, body)| &body["status"]));
    assert_eq!(statuses, ["firing", "firing", "resolved"]);

    // Another file with the same name replaces the rules, and the command reports that.
    let put_rules = |text: &str| {
        let path = file("shop.yml", text);
        let (code, _, warning) = server.node.cli(&["metrics", "rules", "put", &path]);
        assert_eq!(code, 0, "{warning}");
        warning
    };
    assert_eq!(put_rules(RULES), "");
    let warning = put_rules(&RULES.replace("alert: Errors", "alert: Other"));
    assert!(warning.contains("removed Errors, which"), "{warning}");

    // The warning has the command that restores the previous file.
    let restore = warning.split('`').nth(1).unwrap();
    let (code, _, second_warning) = server.cli(restore.strip_prefix("diwan ").unwrap());
    assert_eq!(code, 0, "{second_warning}");
    assert_eq!(server.cli_ok("metrics rules get shop"), RULES);
    for text in [&warning, &second_warning] {
        let copy = text.split(' ').find(|word| word.contains("diwan-rules-"));
        fs::remove_file(copy.unwrap()).unwrap();
    }
}

#[test]
#[ignore = "needs script(1)"]
fn a_terminal_asks_before_all_rules_of_a_file_are_replaced() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let server = MetricsNode::start(root.path(), &id, &id, &MockEndpoint::start());
    server.wait_for_leader();
    server.put("rules/shop", &json!({ "text": RULES }));

    let other_rules = "groups: [{name: a, rules: [{alert: Other, expr: other}]}]\n";
    let path = root.path().join("shop.yml");
    fs::write(&path, other_rules).unwrap();
    let command = format!(
        "{} metrics rules put {} --admin {}",
        env!("CARGO_BIN_EXE_diwan"),
        path.display(),
        server.node.admin
    );

    for (keys, expected) in [("n\n", RULES), ("y\n", other_rules)] {
        let mut script = Command::new("script");
        script.args(["-qfec", &command, "/dev/null"]);
        script.env("TMPDIR", root.path());
        script.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = script.spawn().unwrap();
        let mut keyboard = child.stdin.take().unwrap();
        keyboard.write_all(keys.as_bytes()).unwrap();

        let shown = String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap();
        assert!(shown.contains("Errors, shop:errors. Continue?"), "{shown}");
        assert_eq!(server.cli_ok("metrics rules get shop"), expected);
    }
}

#[test]
fn a_new_leader_delivers_the_pending_notification_and_reports_the_lost_node() {
    let root = tempfile::tempdir().unwrap();
    let mock = MockEndpoint::start();
    let mut servers = MetricsNode::start_cluster(root.path(), 3, &mock);
    servers[0].assert_healthy(3);

    *mock.state() = MockState {
        page: "errors{part=\"cart\"} 1\n".to_owned(),
        is_down: true,
        ..MockState::default()
    };
    servers[1].put(
        "receivers/ops",
        &json!({ "kind": "webhook", "url": format!("{}/hook", mock.url) }),
    );

    // This replaces the built-in alert with one that has no `for`.
    let text =
        format!("{RULES}      - {{ alert: DiwanNodeDown, expr: 'up{{job=\"diwan\"}} == 0' }}\n");
    servers[2].put("rules/shop", &json!({ "text": text }));

    let alerts = Vec::from_iter(
        servers
            .iter()
            .map(|entry| entry.wait_for_firing("cart has 1 errors")),
    );
    servers[0]
        .node
        .wait_for_text("GET /metrics/v1/receivers", "HTTP status 503");

    let leader = servers[0].wait_for_leader();
    servers.retain(|entry| entry.node.id != leader);
    *mock.state() = MockState {
        page: "errors{part=\"cart\"} 2\n".to_owned(),
        ..MockState::default()
    };
    assert_eq!(
        mock.wait_for_message("/hook", "cart has")["status"],
        "firing"
    );
    assert_eq!(
        servers[0].wait_for_firing("cart has 2 errors")["activeAt"],
        alerts[0]["activeAt"]
    );
    mock.wait_for_message(
        "/hook",
        &format!("\"alertname\":\"DiwanNodeDown\",\"instance\":\"{leader}\""),
    );
    let is_resolved = |entry: &(String, Value)| {
        entry.1["groupLabels"]["alertname"] == "Errors" && entry.1.to_string().contains("resolved")
    };
    assert!(!mock.state().messages.iter().any(is_resolved));

    // Queries work without a leader, and the alerts are listed with a warning.
    servers.truncate(1);
    servers[0]
        .node
        .wait_for_response("GET /metrics/v1/alerts", "", |_, body| {
            body.contains("may be outdated") && body.contains("cart")
        });
    servers[0].wait_for_series(r#"diwan_metrics_series"#, 1);
}

#[test]
fn a_leader_that_was_paused_sends_nothing_without_a_majority() {
    let root = tempfile::tempdir().unwrap();
    let mock = MockEndpoint::start();
    let mut servers = MetricsNode::start_cluster(root.path(), 3, &mock);
    servers[0].node.wait_for_ready();
    servers[0].node.wait_for_upgrade();

    let group_wait = Duration::from_secs(5);
    let url = format!("{}/hook", mock.url);
    let receiver =
        json!({ "kind": "webhook", "url": url, "group_wait_ms": group_wait.as_millis() });
    servers[0].put("receivers/ops", &receiver);
    servers[0].put("rules/shop", &json!({ "text": RULES }));
    mock.state().page = "errors{part=\"cart\"} 1\n".to_owned();
    servers[0].wait_for_firing("cart has 1 errors");
    servers[0].wait_for_series(r#"count_over_time(ALERTS{alertstate="firing"}[1m])%3E1"#, 1);

    // The leader cannot know whether the others have replaced it during its pause.
    let leader = servers[0].wait_for_leader();
    servers.sort_by_key(|server| server.node.id != leader);
    servers[0].node.signal(Signal::STOP);
    servers[1..]
        .iter_mut()
        .for_each(|server| server.node.kill());
    std::thread::sleep(group_wait);
    let earlier_messages = mock.state().messages.clone();

    servers[0].node.signal(Signal::CONT);
    servers[0]
        .node
        .wait_for_text("GET /metrics/v1/alerts", "may be outdated");
    assert_eq!(mock.state().messages, earlier_messages);
}

#[test]
fn errors_of_rules_and_receivers_are_reported_without_credentials() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let mock = MockEndpoint::start();
    let server = MetricsNode::start(root.path(), &id, &id, &mock);
    server.wait_for_leader();

    let invalid = RULES.replace("400ms", "soon");
    let path = root.path().join("bad.yml");
    fs::write(&path, &invalid).unwrap();
    let (code, _, err) = server.cli(&format!("metrics rules check {}", path.display()));
    assert!(code == 1 && err.contains("bad.yml: line 9: `for`"), "{err}");
    let (status, body) = server.node.http(
        "PUT /metrics/v1/rules/bad",
        &json!({ "text": invalid }).to_string(),
    );
    assert!(status == 400 && body.contains("line 9"), "{body}");

    for command in [
        "rules delete builtin",
        "rules get absent",
        "rules disable Absent",
        "receivers test absent",
    ] {
        assert_eq!(server.cli(&format!("metrics {command}")).0, 1, "{command}");
    }

    server.cli_ok("metrics rules disable DiwanDiskFull");
    assert!(
        server
            .cli_ok("metrics rules list")
            .ends_with("\nDisabled: DiwanDiskFull\n")
    );
    assert_eq!(
        server.prometheus_data("rules?rule_name[]=DiwanDiskFull")["groups"],
        json!([])
    );
    server.cli_ok("metrics rules enable DiwanDiskFull");
    assert_eq!(
        server.prometheus_data("rules?rule_name[]=DiwanDiskFull")["groups"][0]["file"],
        "builtin"
    );

    server.put(
        "receivers/chat",
        &json!({ "kind": "wecom", "url": format!("{}/wrong?key=token-123", mock.url) }),
    );
    let rules = "groups: [{name: a, limit: 1, rules: [{alert: On, expr: vector(1)}, {record: many, expr: up}]}]";
    server.put("rules/limited", &json!({ "text": rules }));
    server.node.wait_for_text(
        "GET /metrics/v1/rules",
        "has 2 series, which exceeds the limit of 1",
    );
    let listed = server
        .node
        .wait_for_text("GET /metrics/v1/receivers", "error 300001");

    let (code, _, test_output) = server.cli("metrics receivers test chat");
    assert!(
        code == 1 && test_output.contains("error 300001"),
        "{test_output}"
    );
    let audit = server.cli_ok("audit");
    assert!(audit.contains("/metrics/v1/receivers/chat"), "{audit}");
    for text in [
        listed,
        test_output,
        audit,
        server.node.stop_with(Signal::TERM).1,
    ] {
        assert!(!text.contains("token-123"), "{text}");
    }
}

#[test]
fn job_alarms_reach_the_receivers_and_the_webhook_of_the_job() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let mock = MockEndpoint::start();
    let server = MetricsNode::start(root.path(), &id, &id, &mock);
    server.node.wait_for_ready();
    server.wait_for_leader();

    server.put(
        "receivers/ops",
        &json!({ "kind": "webhook", "url": format!("{}/hook", mock.url) }),
    );
    server.cli_ok("metrics receivers test ops");
    mock.wait_for_message("/hook", "DiwanTest");

    // The application has no executor, so each run fails.
    for (name, alarm) in [
        ("both", &*format!("{}/own", mock.url)),
        ("shared", "receivers"),
    ] {
        server.cli_ok(&format!(
            "job add {name} --app bank --handler h --alarm {alarm}"
        ));
        server.cli(&format!("job trigger {name}"));
        let labels = json!({ "alarm": "FAILED", "alertname": "DiwanJobAlarm", "job_name": name, "severity": "warning" });
        mock.wait_for_message("/hook", &labels.to_string());
    }

    let body = mock.wait_for_message("/own", "both");
    assert_eq!(
        Vec::from_iter(body.as_object().unwrap().keys()),
        ["id", "job", "alarm", "due", "run", "message"]
    );
}
