//! Tests of basic node operations: starting with only an address, renaming, monitoring and
//! certificates.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use diwan_testkit::{
    Node, Signal, decode_output, eventually_value, free_host, raw_http_request, send_signal,
};
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};

use crate::support::{diwan, start_on_host, start_on_host_at, start_on_host_with};

#[test]
fn node_on_a_loopback_host_opens_all_ports_and_can_be_renamed() {
    let root = tempfile::tempdir().unwrap();
    let mut node = start_on_host(root.path(), &free_host(), &[]);
    node.wait_for_ok("GET /readyz", "");
    assert_eq!(
        fs::metadata(&node.data).unwrap().permissions().mode() & 0o777,
        0o700
    );

    // These are the default client ports of the roles.
    for port in [
        8091, 7091, 8792, 9600, 9603, 8848, 9848, 8080, 9876, 10911, 4317, 16686, 18730,
    ] {
        let address = format!("{}:{port}", node.host);
        std::net::TcpStream::connect(&address).unwrap_or_else(|error| panic!("{address}: {error}"));
    }

    let logged = node.log();
    assert!(
        !logged.contains("WARN") && !logged.contains("ERROR"),
        "{logged}"
    );

    assert_eq!(
        node.wait_for_ok("PUT /meta/owner", "Ann")
            .matches("true")
            .count(),
        1
    );
    assert_eq!(node.stop(), Some(0));

    // A name from `--node` is not an address that has changed, so it requires `--rename`.
    let host = free_host();
    let data = node.data.clone();
    let name = format!("{host}:8702");
    let mut rejected = start_on_host_at(&data, &host, &["--node", &name]);
    assert_eq!(rejected.wait_for_exit().code(), Some(4));
    assert!(rejected.log().contains("--rename"), "{}", rejected.log());

    let mut renamed = start_on_host_at(&data, &host, &["--node", &name, "--rename"]);
    renamed.wait_for_roles();
    assert_eq!(renamed.wait_for_ok("GET /meta/owner", ""), "Ann");
    assert!(renamed.cli_ok(&["cluster", "status"]).contains(&name));
    assert_eq!(renamed.stop(), Some(0));

    // `--rename` is harmless when the name has not changed.
    let mut again = start_on_host_at(&data, &host, &["--node", &name, "--rename"]);
    assert_eq!(again.wait_for_ok("GET /meta/owner", ""), "Ann");
    assert_eq!(again.stop(), Some(0));

    // A single node follows a change of its address by itself.
    let moved = start_on_host_at(&data, &free_host(), &[]);
    moved.wait_for_roles();
    assert_eq!(moved.wait_for_ok("GET /meta/owner", ""), "Ann");
    assert!(moved.cli_ok(&["cluster", "status"]).contains(&moved.id));
}

#[test]
fn probe_port_serves_only_health_and_metrics() {
    let root = tempfile::tempdir().unwrap();
    let token = root.path().join("token");
    fs::write(&token, "0123456789abcdef\n").unwrap();
    fs::set_permissions(&token, fs::Permissions::from_mode(0o600)).unwrap();
    let host = free_host();
    let settings = root.path().join("diwan.toml");
    let text =
        format!("\u{feff}[probe]\r\nmetrics_token_file = {token:?}\r\nallow = ['127.0.0.0/8']\r\n");
    fs::write(&settings, text).unwrap();

    let settings = settings.display().to_string();
    let probes = format!("{host}:8791");
    let node = start_on_host(
        root.path(),
        &host,
        &["--config", &settings, "--probe", &probes],
    );
    node.wait_for_roles();

    let probe = |request: &str, extra: &str| {
        let headers = format!("Host: diwan.example\r\n{extra}");
        raw_http_request(&probes, request, &headers, "").unwrap()
    };
    // Health checks need no token, but metrics do.
    for path in ["livez", "readyz", "startupz"] {
        assert_eq!(probe(&format!("GET /{path}"), "").0, 200, "{path}");
    }

    assert_eq!(probe("GET /metrics", "").0, 401);
    assert_eq!(
        probe("GET /metrics", "Authorization: Bearer 0123456789abcdeX\r\n").0,
        401
    );
    let (code, metrics) = probe("GET /metrics", "Authorization: Bearer 0123456789abcdef\r\n");
    assert!(code == 200 && metrics.contains("diwan_raft_leading{group=\"tx\"} 1"));

    // The routes of the admin API do not exist on this port.
    for request in [
        "GET /",
        "GET /raft",
        "GET /backup",
        "PUT /meta/x",
        "POST /cluster/remove",
    ] {
        assert_eq!(probe(request, "").0, 404, "{request}");
    }
    assert_eq!(probe("POST /livez", "").0, 405);

    // Only requests to the admin port are audited.
    let audit_log = node.cli_ok(&["audit"]);
    assert!(!audit_log.contains("/meta/x"), "{audit_log}");
    node.wait_for_ok("PUT /meta/owner", "Ann");
    assert!(node.cli_ok(&["audit", "/meta"]).contains("200"));
}

#[test]
fn certificates_are_read_again_when_their_files_change() {
    let root = tempfile::tempdir().unwrap();
    let hosts = [free_host(), free_host()];
    let certificates = root.path().join("certs").display().to_string();

    let generate_certificates = || {
        let command = ["cert", "dev", &hosts[0], &hosts[1], "--dir", &certificates];
        let (code, tables, err) = decode_output(diwan().args(command).output().unwrap());
        assert_eq!(code, 0, "{err}");
        tables
    };

    // `cert dev` prints a `[tls]` table for each host. The second node waits to be added.
    let output = generate_certificates();
    let tables = output.split("[tls]").skip(1);
    let nodes: Vec<Node> = hosts
        .iter()
        .zip(tables)
        .zip([&[][..], &["--join"]])
        .map(|((host, table), extra)| {
            let settings = root.path().join(format!("{host}.toml"));
            fs::write(&settings, format!("[tls]{table}")).unwrap();
            let settings = settings.display().to_string();
            let extra: Vec<&str> = extra
                .iter()
                .copied()
                .chain(["--config", &settings])
                .collect();
            start_on_host(root.path(), host, &extra)
        })
        .collect();

    nodes[0].wait_for_roles();
    nodes[1].wait_for_ok("GET /livez", "");
    assert!(
        nodes[0]
            .wait_for_ok("GET /metrics", "")
            .contains("diwan_certificate_days_left 36")
    );

    // A certificate from another authority is rejected and does not count as a renewal.
    let foreign = root.path().join("foreign");
    let mut command = diwan();
    command.args(["cert", "dev", &hosts[0], "--days", "3000", "--dir"]);
    assert!(command.arg(&foreign).output().unwrap().status.success());
    for file in ["pem", "key"].map(|kind| format!("{}.{kind}", hosts[0])) {
        fs::copy(foreign.join(&file), format!("{certificates}/{file}")).unwrap();
    }
    nodes[0].wait_for_log("keeping the old certificate", 1);
    let metrics = nodes[0].wait_for_ok("GET /metrics", "");
    assert!(metrics.contains("diwan_certificate_days_left 36"));

    // An authority whose key is stored elsewhere must not be replaced by accident.
    fs::remove_file(format!("{certificates}/ca.key")).unwrap();
    let command = ["cert", "dev", &hosts[0], "--dir", &certificates];
    let (code, _, reason) = decode_output(diwan().args(command).output().unwrap());
    assert!(code == 1 && reason.contains("restore the key"), "{reason}");

    // Create a new authority, so that the old certificates are no longer trusted.
    fs::remove_file(format!("{certificates}/ca.pem")).unwrap();
    generate_certificates();
    for node in &nodes {
        node.wait_for_log("reloaded the certificate", 1);
    }
    nodes[0].cli_ok(&["cluster", "add", &nodes[1].id]);
    nodes[1].wait_for_roles();
}

/// Replaces the certificate of `host` with one that expired yesterday.
fn write_expired_certificate(directory: &Path, host: &str) {
    let read = |file: &str| fs::read_to_string(directory.join(file)).unwrap();
    let mut authority = CertificateParams::new(Vec::new()).unwrap();
    authority
        .distinguished_name
        .push(DnType::CommonName, "Diwan development authority");
    let authority = Issuer::new(authority, KeyPair::from_pem(&read("ca.key")).unwrap());

    let mut params = CertificateParams::new(vec![host.to_owned()]).unwrap();
    params.not_before = rcgen::date_time_ymd(2020, 1, 1);
    params.not_after = rcgen::date_time_ymd(2021, 1, 1);
    let key = KeyPair::from_pem(&read(&format!("{host}.key"))).unwrap();
    let certificate = params.signed_by(&key, &authority).unwrap();
    fs::write(directory.join(format!("{host}.pem")), certificate.pem()).unwrap();
}

#[test]
fn node_with_an_expired_or_wrong_certificate_joins_only_after_renewal() {
    let root = tempfile::tempdir().unwrap();
    let [host, other, stranger] = [(); 3].map(|()| free_host());
    let certificates = root.path().join("certs");

    let generate_certificates = |names: &[&str]| {
        let command = ["cert", "dev", "--dir", certificates.to_str().unwrap()];
        let (code, _, err) = decode_output(diwan().args(command).args(names).output().unwrap());
        assert_eq!(code, 0, "{err}");
    };
    generate_certificates(&[&host, &other, &stranger]);
    write_expired_certificate(&certificates, &other);

    let start = |host: &str, extra: &[&str]| {
        let settings = root.path().join(format!("{host}.toml"));
        let file = |name: &str| certificates.join(name).display().to_string();
        let chain = file(&format!("{host}.pem"));
        let key = file(&format!("{host}.key"));
        let ca = file("ca.pem");
        let table = format!("[tls]\ncertificate = {chain:?}\nkey = {key:?}\nca = {ca:?}\n");
        fs::write(&settings, table).unwrap();
        let config = ["--config", settings.to_str().unwrap()];
        start_on_host(root.path(), host, &[extra, &config].concat())
    };

    let first = start(&host, &[]);
    let second = start(&other, &["--join"]);
    first.wait_for_roles();
    second.wait_for_log("certificate has expired", 1);
    let assert_add_fails = |reason: &str| {
        let (code, out, err) = first.cli(&["cluster", "add", &second.id]);
        assert_eq!(code, 1, "{out}{err}");
        assert!(first.log().contains(reason), "{reason}: {}", first.log());
    };
    assert_add_fails("certificate expired");

    // Replaces the second node's files, and waits until it has loaded them.
    let renew = |replace_files: &dyn Fn()| {
        let message = "reloaded the certificate";
        let reload_count = second.log().matches(message).count();
        replace_files();
        second.wait_for_log(message, reload_count + 1);
    };
    // A valid certificate for another host does not help.
    renew(&|| {
        for extension in ["key", "pem"] {
            let file = |host: &str| certificates.join(format!("{host}.{extension}"));
            fs::copy(file(&stranger), file(&other)).unwrap();
        }
    });
    assert_add_fails("certificate not valid for name");

    renew(&|| generate_certificates(&[&other]));
    first.cli_ok(&["cluster", "add", &second.id]);
    second.wait_for_roles();
}

/// In Kubernetes, a node starts before its DNS name resolves.
#[test]
#[ignore = "needs user namespaces"]
fn node_waits_until_its_host_name_resolves() {
    let root = tempfile::tempdir().unwrap();
    let hosts = root.path().join("hosts");
    fs::write(&hosts, "127.0.0.1 localhost\n").unwrap();

    // Give the node its own hosts file and no DNS server.
    let inside = "mount --bind \"$0\" /etc/hosts && ip link set lo up && exec \"$@\"";
    let unshare = ["--user", "--map-root-user", "--mount", "--net", "sh", "-c"];
    let command = |rest: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(unshare).arg(inside).arg(&hosts).args(rest);
        command
    };

    let program = diwan().get_program().to_str().unwrap().to_owned();
    let data = root.path().join("data");
    let extra = ["--node", "late.test:8701"];
    let node = start_on_host_with(command(&[&program]), &data, "127.0.0.1", &extra);
    node.wait_for_log("host name does not resolve yet", 1);
    fs::write(&hosts, "127.0.0.1 localhost late.test\n").unwrap();
    node.wait_for_log("started node=late.test:8701", 1);
}

/// On a terminal, `diwan server` prints its addresses. `script` provides the terminal.
#[test]
#[ignore = "needs script(1)"]
fn start_banner_lists_the_addresses_on_a_terminal() {
    let root = tempfile::tempdir().unwrap();
    let host = free_host();
    let data = root.path().join("data");
    let program = env!("CARGO_BIN_EXE_diwan");
    let command = format!(
        "exec {program} server --host {host} --data {}",
        data.display()
    );
    let shown = root.path().join("shown");

    let mut child = std::process::Command::new("script")
        .args(["-qfec", &command])
        .arg(&shown)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();

    let banner = eventually_value(
        || fs::read_to_string(&shown).unwrap_or_default(),
        |output| output.contains("Ctrl-C"),
    );
    send_signal(child.id(), Signal::TERM);
    let _ = child.wait();

    for line in [
        &format!("Diwan {host}:8701 is ready."),
        &format!("data     {}", data.display()),
        &format!("console  http://{host}:8790/"),
        &format!("{host}:8091   Seata transaction coordinator"),
    ] {
        assert!(banner.contains(line.as_str()), "{line}: {banner}");
    }
    assert!(
        !banner.contains("WARN") && !banner.contains("INFO"),
        "{banner}"
    );
}

#[test]
#[ignore = "needs script(1)"]
fn ctrl_c_at_the_password_prompt_restores_the_terminal() {
    let command = format!("{} user add ann; stty -a", env!("CARGO_BIN_EXE_diwan"));
    let mut script = Command::new("script");
    script.args(["-qfec", &command, "/dev/null"]);
    let script = script.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = script.spawn().unwrap();
    let mut keys = child.stdin.take().unwrap();
    let mut screen = child.stdout.take().unwrap();

    screen.read_exact(&mut [0; "password: ".len()]).unwrap();
    keys.write_all(b"secret\x03").unwrap();
    let shown = std::io::read_to_string(screen).unwrap();
    child.wait().unwrap();
    assert!(
        shown.contains("interrupted") && shown.contains(" echo "),
        "{shown}"
    );
    assert!(!shown.contains("secret"), "{shown}");
}
