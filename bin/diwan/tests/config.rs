//! Tests of the configuration service on real nodes, through HTTP and the command line.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;

use diwan_testkit::{Node, eventually, eventually_value, free_address, raw_http_request};
use serde_json::Value;

use crate::support::{diwan, stable_leader_settings, start_node};

/// A node with its own Nacos and Apollo ports.
struct ConfigNode {
    node: Node,
    nacos: String,
    apollo: String,
}

impl ConfigNode {
    fn start(root: &Path, id: &str, peers: &str) -> Self {
        Self::start_with(root, id, peers, "")
    }

    /// Starts a node with the additional `[config]` settings in `extra`.
    fn start_with(root: &Path, id: &str, peers: &str, extra: &str) -> Self {
        let nacos = free_address();
        let apollo = free_address();
        let config = root.join(format!("{id}.toml"));
        let text = format!("[config]\nnacos = \"{nacos}\"\napollo = \"{apollo}\"\n{extra}");
        fs::write(&config, text).unwrap();

        let config = config.to_string_lossy();
        let off = ["--no-registry", "--no-tx", "--no-saga"];
        let extra = ["--peers", peers, "--config", &config];
        let node = start_node(root, id, &[&extra[..], &off].concat());
        Self {
            node,
            nacos,
            apollo,
        }
    }

    #[track_caller]
    fn wait_for_api(&self) {
        self.node.wait_for_ok("GET /config/v1/items", "");
    }

    fn nacos_request(&self, request: &str, headers: &str, body: &str) -> (u16, String) {
        let form = "Content-Type: application/x-www-form-urlencoded\r\n";
        let headers = format!("Host: {}\r\n{form}{headers}", self.nacos);
        raw_http_request(&self.nacos, request, &headers, body).unwrap()
    }

    fn read_nacos_config(&self, headers: &str) -> String {
        let request = "GET /nacos/v1/cs/configs?dataId=limits.properties&group=DEFAULT_GROUP";
        self.nacos_request(request, headers, "").1
    }

    /// Reads the same configuration as an Apollo client does.
    fn read_apollo_config(&self) -> Value {
        let request = "GET /configs/public/DEFAULT_GROUP/limits";
        let headers = format!("Host: {}\r\n", self.apollo);
        let (_, body) = raw_http_request(&self.apollo, request, &headers, "").unwrap();
        serde_json::from_str(&body).unwrap()
    }

    /// Returns the number of requests rejected for the reason `reason`.
    fn rejected_count(&self, reason: &str) -> u64 {
        let line = format!("diwan_config_refused_total{{why=\"{reason}\"}} ");
        let metrics = self.node.http("GET /metrics", "").1;
        let mut counts = metrics.lines().filter_map(|text| text.strip_prefix(&line));
        counts.next().unwrap().parse().unwrap()
    }

    fn config_cli(&self, arguments: &[&str]) -> (i32, String, String) {
        self.node.cli(&[&["config"], arguments].concat())
    }

    fn config_cli_ok(&self, arguments: &[&str]) -> String {
        let (code, out, err) = self.config_cli(arguments);
        assert_eq!(code, 0, "{arguments:?}: {out}{err}");
        out
    }
}

#[test]
fn gray_release_rollback_export_and_import_work_end_to_end() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let server = ConfigNode::start(root.path(), &id, &id);
    server.wait_for_api();

    let file = root.path().join("limits.properties");
    server.put_limits(&file, "limit=100", &["--description", "per transfer"]);
    assert_eq!(server.read_nacos_config(""), "limit=100");

    check_gray_release_reaches_only_the_canary(&server, &file);
    check_promotion_and_rollback(&server, &file);
    check_export_and_import(&server, &root.path().join("all.zip"));
    check_namespace_diff(&server, &file);
    check_invalid_input_is_rejected(&server, &file);
}

impl ConfigNode {
    /// Writes `value` to `file` and publishes it as `limits.properties`, with the `extra` options.
    fn put_limits(&self, file: &Path, value: &str, extra: &[&str]) -> String {
        fs::write(file, value).unwrap();
        let put = ["put", "limits.properties", file.to_str().unwrap()];
        self.config_cli_ok(&[&put[..], extra].concat())
    }
}

/// Publishes `limit=200` for clients with the tag `canary`, and then halts that gray release.
fn check_gray_release_reaches_only_the_canary(server: &ConfigNode, file: &Path) {
    // A long-polling client is notified immediately. Only the canary client gets the new value.
    std::thread::scope(|scope| {
        let old = server
            .node
            .http(
                "GET /config/v1/items/public/DEFAULT_GROUP/limits.properties",
                "",
            )
            .1;
        let old: Value = serde_json::from_str(&old).unwrap();
        let md5 = old["live"]["md5"].as_str().unwrap().to_owned();
        let canary = "Vipserver-Tag: canary\r\nLong-Pulling-Timeout: 30000\r\n";
        // Nacos separates the data ID, the group and the MD5 with 0x02, and ends an entry with
        // 0x01.
        let listening = format!("Listening-Configs=limits.properties%02DEFAULT_GROUP%02{md5}%01");
        let waiting = scope.spawn(move || {
            server.nacos_request("POST /nacos/v1/cs/configs/listener", canary, &listening)
        });

        // Wait until the long poll has arrived.
        eventually_value(
            || server.config_cli_ok(&["watchers", "limits.properties"]),
            |watchers| watchers.contains("127.0.0.1"),
        );

        // A dry run lists the client, but publishes nothing.
        let dry = server.put_limits(file, "limit=200", &["--label", "tag=canary", "--dry-run"]);
        assert!(dry.contains("127.0.0.1"), "{dry}");
        assert_eq!(
            server.read_nacos_config("Vipserver-Tag: canary\r\n"),
            "limit=100"
        );

        // The real release ends the long poll with the name of the changed configuration.
        server.put_limits(file, "limit=200", &["--label", "tag=canary"]);
        let (code, changed) = waiting.join().unwrap();
        assert_eq!(
            (code, &*changed),
            (200, "limits.properties%02DEFAULT_GROUP%01")
        );
    });

    assert_eq!(
        server.read_nacos_config("Vipserver-Tag: canary\r\n"),
        "limit=200"
    );
    assert_eq!(server.read_nacos_config(""), "limit=100");

    // After a halt, the canary gets the regular value again.
    server.config_cli_ok(&["halt", "limits.properties"]);
    assert_eq!(
        server.read_nacos_config("Vipserver-Tag: canary\r\n"),
        "limit=100"
    );
}

/// Promotes a gray release to all clients, and then rolls back to release 1, `limit=100`.
fn check_promotion_and_rollback(server: &ConfigNode, file: &Path) {
    server.put_limits(file, "limit=300", &["--percent", "1"]);
    server.config_cli_ok(&["rollout", "limits.properties", "--all"]);
    assert_eq!(server.read_nacos_config(""), "limit=300");

    // Like diff(1), the command exits with 1 if there is a difference.
    let (code, difference, _) = server.config_cli(&["diff", "limits.properties", "--from", "1"]);
    assert_eq!(
        (code, &*difference),
        (1, "-    1 limit=100\n+    1 limit=300\n")
    );

    server.config_cli_ok(&["rollback", "limits.properties", "--to", "1"]);
    assert_eq!(
        server.config_cli_ok(&["get", "limits.properties"]),
        "limit=100"
    );

    // The rollback is a new release, which repeats the description of release 1.
    let history = server.config_cli_ok(&["history", "limits.properties"]);
    assert_eq!(history.matches("per transfer").count(), 3, "{history}");
}

/// Exports the namespace `public` to `zip`, and imports it into other namespaces.
fn check_export_and_import(server: &ConfigNode, zip: &Path) {
    let zip = zip.to_str().unwrap();
    server.config_cli_ok(&["export", zip]);

    // By default, an import fails if a configuration already exists.
    let (code, _, err) = server.config_cli(&["import", zip]);
    assert!(
        code == 1 && err.contains("public/DEFAULT_GROUP/limits.properties"),
        "{err}"
    );
    server.config_cli_ok(&["import", zip, "--namespace", "copy"]);
    assert_eq!(
        server.config_cli_ok(&["get", "copy/DEFAULT_GROUP/limits.properties"]),
        "limit=100"
    );

    // The export must not include `precopy`, whose name ends with `copy`.
    server.config_cli_ok(&["import", zip, "--namespace", "precopy"]);
    server.config_cli_ok(&["export", zip, "--namespace", "copy"]);
    let imported = server.config_cli_ok(&["import", zip, "--namespace", "third"]);
    assert_eq!(
        imported,
        "Imported 1 configuration into namespace third; 0 already existed.\n"
    );
    // The archive has the one configuration and the metadata file.
    assert_eq!(
        diwan_wire_zip::list_entries(&std::fs::read(zip).unwrap())
            .unwrap()
            .len(),
        2
    );
}

/// Changes the value in `public`, and compares it with the imported one in `copy`.
fn check_namespace_diff(server: &ConfigNode, file: &Path) {
    server.put_limits(file, "limit=7", &[]);
    let (code, difference, _) = server.config_cli(&["diff", "--namespaces", "copy", "public"]);
    assert_eq!(
        (code, &*difference),
        (
            1,
            "DEFAULT_GROUP/limits.properties\n-    1 limit=100\n+    1 limit=7\n"
        )
    );
}

fn check_invalid_input_is_rejected(server: &ConfigNode, file: &Path) {
    // A syntax error is reported with its position.
    fs::write(file, "{\n \"a\": }").unwrap();
    let (code, _, err) = server.config_cli(&["put", "limits.json", file.to_str().unwrap()]);
    assert!(code == 1 && err.contains("line 2, column 7"), "{err}");

    // Like Nacos, the node reports an import without a file as HTTP 200 with an error code.
    let import = "POST /nacos/v1/cs/configs?import=true";
    let (code, reason) = server.nacos_request(import, "", "no file");
    assert!(
        code == 200 && reason.contains("\"code\":100005"),
        "{reason}"
    );
    assert_eq!(server.rejected_count("malformed"), 1);

    // There is no release 99.
    let (code, _, err) = server.config_cli(&["rollback", "limits.properties", "--to", "99"]);
    let expected = "earlier release of public/DEFAULT_GROUP/limits.properties does not exist";
    assert!(code == 1 && err.contains(expected), "{err}");
}

/// Waits until every server lists exactly `servers` to Nacos' and Apollo's clients.
#[track_caller]
fn wait_for_server_lists(servers: &[ConfigNode]) {
    for server in servers {
        let is_complete = || {
            let nacos = server.nacos_request("GET /nacos/serverlist", "", "").1;
            let host = format!("Host: {}\r\n", server.apollo);
            let apollo = raw_http_request(&server.apollo, "GET /services/config", &host, "")
                .unwrap()
                .1;
            let is_listed =
                |peer: &ConfigNode| nacos.contains(&peer.nacos) && apollo.contains(&peer.apollo);
            let loads = server
                .nacos_request("GET /nacos/v2/core/loader/cluster", "", "")
                .1;
            [nacos.lines().count(), apollo.matches("homepageUrl").count()] == [servers.len(); 2]
                && servers
                    .iter()
                    .all(|peer| is_listed(peer) && loads.contains(&peer.nacos))
        };
        eventually("complete server lists", is_complete);
    }
}

#[test]
fn value_survives_leader_loss_and_is_readable_through_apollo() {
    let root = tempfile::tempdir().unwrap();
    let ids: Vec<String> = (0..3).map(|_| free_address()).collect();
    let mut servers: Vec<ConfigNode> = ids
        .iter()
        .map(|id| ConfigNode::start(root.path(), id, &ids.join(",")))
        .collect();

    for server in &servers {
        server.node.wait_for_groups();
        server.wait_for_api();
    }

    let publish = |server: &ConfigNode, dataid: &str, value: &str| {
        let body = format!("dataId={dataid}&group=DEFAULT_GROUP&content={value}");
        server.nacos_request("POST /nacos/v1/cs/configs", "", &body)
    };
    for (number, server) in servers.iter().enumerate() {
        let value = format!("limit%3D{number}");
        assert_eq!(
            publish(server, "limits.properties", &value),
            (200, "true".into())
        );
        // After a node has acknowledged a change, it never returns an older value.
        assert_eq!(server.read_nacos_config(""), format!("limit={number}"));
    }

    // A listener on one node is visible from another node.
    std::thread::scope(|scope| {
        let wait = "Long-Pulling-Timeout: 30000\r\n";
        // Listen to the data ID `watched` with an empty MD5. 0x02 separates the fields.
        let listening = "Listening-Configs=watched%02DEFAULT_GROUP%02%01";
        let listener = "POST /nacos/v1/cs/configs/listener";
        let waiting = scope.spawn(|| servers[0].nacos_request(listener, wait, listening));
        let watchers_table = eventually_value(
            || servers[1].config_cli_ok(&["watchers", "watched"]),
            |watchers| watchers.contains("127.0.0.1 "),
        );
        assert!(watchers_table.contains(&ids[0]), "{watchers_table}");
        let by_ip = servers[2]
            .nacos_request("GET /nacos/v1/cs/listener?ip=127.0.0.1", "", "")
            .1;
        assert!(by_ip.contains("watched+DEFAULT_GROUP"), "{by_ip}");
        assert_eq!(publish(&servers[2], "watched", "x"), (200, "true".into()));
        assert_eq!(waiting.join().unwrap().0, 200);
    });

    // Stop the leader. The remaining nodes list it as down, and keep serving reads and writes.
    wait_for_server_lists(&servers);
    let leader_index = servers.iter().position(|server| {
        let group = server.node.http("GET /raft/config", "").1;
        group.contains("\"role\":\"leader\"")
    });

    servers.remove(leader_index.unwrap());
    wait_for_server_lists(&servers);
    let down = "GET /nacos/v2/core/cluster/node/list?state=down";
    let down: Value = serde_json::from_str(&servers[0].nacos_request(down, "", "").1).unwrap();
    assert_eq!(down["data"].as_array().unwrap().len(), 1, "{down}");

    for server in &servers {
        // A follower that missed the commit of the change applies it once there is a new leader.
        eventually_value(
            || server.read_nacos_config(""),
            |content| content == "limit=2",
        );
        assert_eq!(publish(server, "limits", "limit%3D7"), (200, "true".into()));
        assert_eq!(server.read_apollo_config()["configurations"]["limit"], "7");
    }
}

#[test]
fn unauthenticated_clients_cannot_read_or_write() {
    let root = tempfile::tempdir().unwrap();
    let ids = [free_address(), free_address()];
    let settings = format!("login = true\n{}", stable_leader_settings());
    let servers = ids
        .each_ref()
        .map(|id| ConfigNode::start_with(root.path(), id, &ids.join(","), &settings));
    for server in &servers {
        server.wait_for_api();
    }

    let add = |name: &str, password: &str| add_user(&servers[0], name, password);

    // A password has a minimum length. The user may read one group.
    assert!(!add("ann", "short"));
    assert!(add("ann", "correct horse\n"));
    servers[0].config_cli_ok(&["users", "grant", "ann", "public/DEFAULT_GROUP"]);

    // A wrong password and an unknown user get the same status.
    let log_in = |server: &ConfigNode, password: &str| {
        let body = format!("password={password}");
        server.nacos_request("POST /nacos/v1/auth/login?username=ann", "", &body)
    };
    assert_eq!(log_in(&servers[0], "wrong").0, 403);
    assert_eq!(
        servers[1]
            .nacos_request("POST /nacos/v1/auth/login?username=bob", "", "password=x")
            .0,
        403
    );

    let response = log_in(&servers[0], "correct+horse").1;
    let response: Value = serde_json::from_str(&response).unwrap();
    let token = response["accessToken"].as_str().unwrap();

    let file = root.path().join("limits.properties");
    fs::write(&file, "limit=1\n").unwrap();
    servers[0].config_cli_ok(&["put", "limits.properties", &file.to_string_lossy()]);

    // The other node also accepts the token.
    let read = "GET /nacos/v1/cs/configs?dataId=limits.properties&group=DEFAULT_GROUP";
    let bearer = format!("Authorization: Bearer {token}\r\n");
    let read_statuses = || {
        // Send no token, the valid token and an invalid one. 404 means that the node has not yet
        // applied the write.
        let headers = ["", &bearer, "Authorization: Bearer a.b\r\n"];
        headers.map(|headers| servers[1].nacos_request(read, headers, "").0)
    };
    eventually_value(read_statuses, |statuses| statuses[1] != 404);
    assert_eq!(read_statuses(), [403, 200, 403]);
    assert!(servers[1].rejected_count("forbidden") >= 2);

    // The grant covers neither another namespace nor, until `--write` is added, publishing.
    let read_other_namespace = format!("{read}2&tenant=team&accessToken={token}");
    assert_eq!(
        servers[0].nacos_request(&read_other_namespace, "", "").0,
        403
    );
    let publish = "POST /nacos/v1/cs/configs";
    let body = format!("dataId=a&group=DEFAULT_GROUP&content=x&accessToken={token}");
    assert_eq!(servers[0].nacos_request(publish, "", &body).0, 403);
    servers[0].config_cli_ok(&["users", "grant", "ann", "public/DEFAULT_GROUP", "--write"]);
    assert_eq!(
        servers[0].nacos_request(publish, "", &body),
        (200, "true".into())
    );

    assert!(
        servers[0]
            .config_cli_ok(&["users", "list"])
            .contains("public/DEFAULT_GROUP (write)")
    );
    // Deleting the user invalidates the token.
    servers[0].config_cli_ok(&["users", "rm", "ann"]);
    assert_eq!(servers[0].nacos_request(read, &bearer, "").0, 403);

    check_apollo_needs_a_signature(&servers[0], &file);
}

/// Runs `diwan config users add` with `password` on standard input. Returns whether it succeeded.
fn add_user(server: &ConfigNode, name: &str, password: &str) -> bool {
    let mut command = diwan();
    let command = command.args([
        "config",
        "users",
        "add",
        name,
        "--admin",
        &server.node.admin,
    ]);
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(password.as_bytes())
        .unwrap();
    child.wait().unwrap().success()
}

/// Checks that, while the login is on, Apollo's port rejects every request without a valid
/// signature, whether the application has an access key or not.
fn check_apollo_needs_a_signature(server: &ConfigNode, file: &Path) {
    server.config_cli_ok(&["put", "limits", &file.to_string_lossy()]);
    let apollo_status = |path: &str, headers: &str| {
        let headers = format!("Host: {}\r\n{headers}", server.apollo);
        raw_http_request(&server.apollo, path, &headers, "")
            .unwrap()
            .0
    };
    let path = "GET /configs/public/DEFAULT_GROUP/limits";
    assert_eq!(apollo_status(path, ""), 401);

    server.config_cli_ok(&["access-key", "add", "public"]);
    assert_eq!(apollo_status(path, ""), 401);
    assert_eq!(
        apollo_status(
            path,
            "Timestamp: 1\r\nAuthorization: Apollo public:eA==\r\n"
        ),
        401
    );

    server.config_cli_ok(&["access-key", "rm", "public"]);
    assert_eq!(apollo_status(path, ""), 401);
}

#[test]
fn the_permissions_of_a_queue_key_can_change_without_its_secret() {
    let root = tempfile::tempdir().unwrap();
    let node = crate::support::start_on_host(root.path(), &diwan_testkit::free_host(), &[]);
    node.wait_for_roles();
    let change = ["mq", "key", "put", "shop", "send:invoices", "--keep-secret"];
    assert!(node.cli(&change).2.contains("shop does not exist"));

    let secret = node.cli_ok(&["mq", "key", "put", "shop", "send:orders"]);
    assert!(!node.cli_ok(&change).contains(secret.trim()));

    let expected = format!("{} send:invoices", secret.trim());
    diwan_testkit::eventually("the old secret with the new permission", || {
        let users = std::fs::read_to_string(node.data.join("users"));
        users.is_ok_and(|users| users.contains(&expected))
    });
}
