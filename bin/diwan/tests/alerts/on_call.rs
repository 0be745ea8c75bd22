//! Silences, email and `prometheus.yml` on real nodes.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::mpsc;

use diwan_testkit::{eventually, free_address, wait_timeout};
use serde_json::json;

use super::{MetricsNode, MockEndpoint, RULES};

/// Starts a mail server that rejects its first message and the recipient `gone@example.com`. Returns
/// its address and the other messages.
fn start_mail_server() -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, messages) = mpsc::channel();

    std::thread::spawn(move || {
        let mut is_first_message = true;
        for stream in listener.incoming().flatten() {
            let reply = |text: &str| drop(write!(&stream, "{text}\r\n"));
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            reply("220 ready");
            while let Some(command) = lines.next() {
                match &*command {
                    "RCPT TO:<gone@example.com>" => reply("550 no such user"),
                    "DATA" if std::mem::take(&mut is_first_message) => reply("451 try again later"),
                    "DATA" => {
                        reply("354 continue");
                        let text = Vec::from_iter(lines.by_ref().take_while(|line| line != "."));
                        // A line of quoted-printable text that ends in `=` continues in the next.
                        let _ = sender.send(text.join("\n").replace("=\n", ""));
                        reply("250 accepted");
                    }
                    _ => reply("250 ok"),
                }
            }
        }
    });
    (address, messages)
}

#[test]
fn a_silenced_alert_is_emailed_only_after_its_silence_has_ended() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let mock = MockEndpoint::start();
    let (mail_server, emails) = start_mail_server();
    let settings = format!(
        "smtp_server = '{mail_server}'\nsmtp_tls = 'none'\nsmtp_from = 'diwan@example.com'"
    );
    let server = MetricsNode::start_with_job_settings(root.path(), &id, &id, &mock, &settings);
    server.node.wait_for_ready();
    server.node.wait_for_upgrade();

    server.cli_ok(
        "metrics receivers put ops --kind email --to gone@example.com --to ops@example.com --match alertname=\"Errors\"",
    );
    server.cli_ok("metrics silences add part=\"cart\" --comment upgrade");
    server.put("rules/shop", &json!({ "text": RULES }));
    mock.state().page = "errors{part=\"cart\"} 1\nerrors{part=\"stock\"} 1\n".to_owned();

    let email = emails.recv_timeout(wait_timeout()).unwrap();
    assert!(
        email.contains("stock has 1 errors") && !email.contains("cart"),
        "{email}"
    );
    assert!(
        email.contains("To: ops@example.com") && email.contains("#/metrics?query"),
        "{email}"
    );

    let silence = server.node.get("/metrics/v1/silences")["silences"][0]["id"].take();
    assert!(
        server
            .cli_ok("metrics alerts")
            .contains(&format!("firing (silence {silence})"))
    );
    server.cli_ok(&format!("metrics silences delete {silence}"));
    let email = emails.recv_timeout(wait_timeout()).unwrap();
    assert!(email.contains("cart has 1 errors"), "{email}");

    eventually("the error of the rejected address", || {
        let receivers = server.node.get("/metrics/v1/receivers").to_string();
        receivers.contains("gone@example.com: ")
    });
}

#[test]
fn prometheus_yml_applies_on_every_node_and_without_a_leader() {
    let root = tempfile::tempdir().unwrap();
    let mock = MockEndpoint::start();
    let mut servers = MetricsNode::start_cluster(root.path(), 2, &mock);
    servers[0].node.wait_for_ready();
    servers[0].node.wait_for_upgrade();

    let address = mock.url.trim_start_matches("http://");
    let text = format!(
        "global: {{scrape_interval: 500ms, external_labels: {{region: east}}}}\nrule_files: [a.yml]\n\
         scrape_configs: [{{job_name: file, static_configs: [{{targets: ['{address}']}}]}}]\n"
    );
    let path = root.path().join("prometheus.yml");
    std::fs::write(&path, &text).unwrap();
    let output = servers[0].cli_ok(&format!("metrics config put {}", path.display()));
    assert!(
        output.contains("with 1 job\nline 2: `rule_files` has no effect"),
        "{output}"
    );
    assert_eq!(servers[1].cli_ok("metrics config get"), text);

    let rules = "groups: [{name: a, rules: [{alert: Up, expr: 'up{job=\"file\"}', annotations: {summary: 'in {{ $externalLabels.region }}'}}]}]";
    servers[1].put("rules/up", &json!({ "text": rules }));
    servers[1].put(
        "receivers/ops",
        &json!({ "kind": "webhook", "url": format!("{}/hook", mock.url) }),
    );
    let message = mock.wait_for_message("/hook", "in east");
    assert_eq!(message["alerts"][0]["labels"]["region"], "east");

    // The remaining node has no majority, so it can only use its own copy of the file.
    let copy_is_written =
        || std::fs::read_to_string(servers[0].node.data.join("metrics/prometheus-copy.yml"));
    diwan_testkit::eventually("the node's copy", copy_is_written);
    servers.truncate(1);
    servers[0].node.kill();
    mock.state().page = "after_restart 1\n".to_owned();
    servers[0].node.restart();
    servers[0].wait_for_series("after_restart{job=\"file\"}", 1);
    assert!(servers[0].cli_ok("metrics targets").contains("file"));
}

#[test]
fn rules_that_move_to_another_group_or_file_keep_their_alerts_and_series() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let mock = MockEndpoint::start();
    let server = MetricsNode::start(root.path(), &id, &id, &mock);
    server.node.wait_for_ready();
    server.node.wait_for_upgrade();

    let put_rules = |name: &str, text: &str| {
        let path = root.path().join(name);
        std::fs::write(&path, text).unwrap();
        server.cli_ok(&format!("metrics rules put {} --yes", path.display()));
    };
    let wait_for_errors = |count: u32| {
        mock.state().page = format!("errors{{part=\"cart\"}} {count}\n");
        server.wait_for_firing(&format!("cart has {count} errors"))["activeAt"].take()
    };

    put_rules("shop.yml", RULES);
    let start = wait_for_errors(1);

    put_rules("shop.yml", &RULES.replace("name: shop", "name: renamed"));
    assert_eq!(wait_for_errors(2), start);

    // The series has no stale marker since its first sample.
    let gaps = "(absent(shop:errors)%20and%20on()%20count_over_time(shop:errors[1m]))";
    server.wait_for_series(&format!("count_over_time({gaps}[20s:5ms])"), 0);

    // The alert of the copy stays pending by itself.
    put_rules("copy.yml", &RULES.replace("for: 400ms", "for: 1h"));
    server.wait_for_series(r#"ALERTS{alertname="Errors",alertstate="pending"}"#, 1);
    server.cli_ok("metrics rules delete shop");
    assert_eq!(wait_for_errors(3), start);
}
