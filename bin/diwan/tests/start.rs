//! Tests of node startup: systemd integration, settings, and a disk that cannot be written.

use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};

use diwan_testkit::{decode_output, free_host, wait_timeout};

use crate::support::diwan;

#[test]
fn node_uses_the_systemd_state_directory_and_notifies_readiness() {
    let root = tempfile::tempdir().unwrap();
    let socket = root.path().join("notify");
    let state = root.path().join("state");
    // A new volume contains `lost+found`.
    std::fs::create_dir_all(state.join("lost+found")).unwrap();
    let systemd = UnixDatagram::bind(&socket).unwrap();
    systemd.set_read_timeout(Some(wait_timeout())).unwrap();

    let mut node = diwan()
        .args(["server", "--host", &free_host()])
        .envs([("NOTIFY_SOCKET", &socket), ("STATE_DIRECTORY", &state)])
        .stderr(Stdio::null())
        .spawn()
        .unwrap();

    let mut notification = [0; 7];
    while &notification != b"READY=1" && systemd.recv(&mut notification).is_ok() {}
    node.kill().unwrap();
    node.wait().unwrap();
    assert!(&notification == b"READY=1" && state.join("wal").is_dir());
}

#[test]
fn check_config_shows_values_and_sources_without_secrets() {
    let root = tempfile::tempdir().unwrap();
    let checked = diwan()
        .args([
            "server",
            "--check-config",
            "--log",
            "postgres://ann:sesame@127.0.0.1/diwan",
        ])
        .env("DIWAN__TX__LISTEN", "127.0.0.1:18091")
        .current_dir(root.path())
        .output();

    let (code, out, err) = decode_output(checked.unwrap());
    assert_eq!(code, 0, "{err}");
    let listen = out.lines().find(|line| line.starts_with("tx.listen"));
    assert!(
        listen.is_some_and(|line| line.contains("18091") && line.contains("DIWAN__TX__LISTEN")),
        "{out}"
    );
    assert!(
        out.contains("postgres://") && !out.contains("sesame"),
        "{out}"
    );
    assert_eq!(root.path().read_dir().unwrap().count(), 0);
}

/// `script` provides the terminal.
#[test]
#[ignore = "needs script(1)"]
fn a_new_directory_gets_the_default_name_with_and_without_a_terminal() {
    let root = tempfile::tempdir().unwrap();
    let arguments = ["server", "--check-config", "--data", "new"];
    let command_line = format!("{} {}", env!("CARGO_BIN_EXE_diwan"), arguments.join(" "));
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &command_line, "/dev/null"]);
    for command in [&mut terminal, diwan().args(arguments)] {
        let (code, out, err) = decode_output(command.current_dir(root.path()).output().unwrap());
        let node = out.lines().find(|line| line.starts_with("node "));
        assert!(
            code == 0 && node.unwrap().contains("127.0.0.1:8701"),
            "{out}{err}"
        );
    }
}

#[test]
#[ignore = "needs user namespaces"]
fn read_only_data_directory_fails_startup_and_is_named() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().to_str().unwrap();
    let read_only_command = || {
        let mut command = Command::new("unshare");
        command.args([
            "-rm",
            "sh",
            "-c",
            "mount -t tmpfs -o ro none \"$0\" && exec \"$@\"",
            data,
        ]);
        command
    };

    let server = ["server", "--host", &free_host(), "--data", data];
    let (code, _, err) = decode_output(
        read_only_command()
            .arg(diwan().get_program())
            .args(server)
            .output()
            .unwrap(),
    );
    assert!(
        code != 0 && err.contains(data) && err.contains("Read-only"),
        "{code} {err}"
    );
}
