use super::Format;
use super::*;

fn read_settings(text: &str) -> Result<Settings, String> {
    let arguments = Overrides {
        node: Some(PeerId::new("127.0.0.1", 8701)),
        data: Some("d".into()),
        ..Overrides::default()
    };
    Settings::from_text(&arguments, text).map_err(|error| error.to_string())
}

#[test]
fn unknown_key_is_rejected_with_a_suggestion() {
    for (text, expected) in [
        (
            "nod = 'a:1'",
            "line 1: unknown key `nod`; did you mean `node`?",
        ),
        (
            "\n[raft]\nelection_timout_ms = 1",
            "line 3: unknown key `raft.election_timout_ms`; did you mean `raft.election_timeout_ms`?",
        ),
        (
            "[limits]\nsegment_bytes = 1",
            "line 2: unknown key `limits.segment_bytes`; did you mean `wal.segment_bytes`?",
        ),
        (
            "raft.grup = 'x'",
            "line 1: unknown key `raft.grup`; did you mean `raft.group`?",
        ),
        (
            "[tls]\ncertifcate = 'x'",
            "line 2: unknown key `tls.certifcate`; did you mean `tls.certificate`?",
        ),
        (
            "token_file = 'x'",
            "line 1: unknown key `token_file`; did you mean `cluster.token_file`?",
        ),
        (
            "[lgo]\nlevel = 'info'",
            "line 1: unknown key `lgo`; did you mean `log`?",
        ),
    ] {
        assert_eq!(read_settings(text).unwrap_err(), expected);
    }
}

#[test]
fn join_on_the_command_line_overrides_the_peers_in_the_file() {
    let arguments = Overrides {
        join: true,
        ..Overrides::default()
    };

    for text in ["peers = ['127.0.0.1:8701', 'b:1']", "peers = ['b:1']"] {
        let settings = Settings::from_text(&arguments, text).unwrap();
        assert!(settings.initial.peers.is_empty(), "{text}");
    }
}

#[test]
fn invalid_values_are_rejected() {
    for (text, expected) in [
        (
            "admin = '0.0.0.0:8790'",
            "must be a loopback address, such as 127.0.0.1:8790",
        ),
        (
            "peers = ['127.0.0.1:8702']",
            "127.0.0.1:8701, is not listed",
        ),
        (
            "peers = ['127.0.0.1:8701', '127.0.0.1:8701']",
            "is listed twice",
        ),
        ("peers = ['x']", "invalid peer ID `x`"),
        (
            "join = true\npeers = ['127.0.0.1:8701']",
            "mutually exclusive",
        ),
        (
            "[raft]\nelection_timeout_ms = 5",
            "must be between 50 and 60000",
        ),
        ("[raft]\ngroup = 'a b'", "the name must be a letter"),
        (
            "[raft]\njraft = ['10.0.0.5', 'host:1']",
            "raft.jraft: invalid address `host:1`",
        ),
        (
            "[cluster]\ntoken_file = '/no/such/file'",
            "cluster.token_file = \"/no/such/file\": No such file",
        ),
        ("cluster.auto_join = true", "needs cluster.token_file"),
        (
            "cluster = { auto_join = true, token_file = 'token' }",
            "needs raft.begin_with_all",
        ),
        ("[tls]\nca = 'x'", "tls.certificate is missing"),
        ("[wal]\nsegment_bytes = 16777217", "a multiple of 4096"),
        ("[log]\nformat = 'xml'", "expected `text` or `json`"),
        ("[log]\nlevel = 7", "line 2, column 9"),
        ("raft = 7", "invalid type"),
        ("a = [", "line 1"),
    ] {
        let error = read_settings(text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn node_name_defaults_to_the_one_in_the_data_directory() {
    let root = tempfile::tempdir().unwrap();
    let node_name_in = |data: &Path| {
        let arguments = Overrides {
            data: Some(data.to_owned()),
            ..Overrides::default()
        };
        let settings = Settings::from_text(&arguments, "");
        settings.map(|settings| settings.node.to_string())
    };

    assert_eq!(node_name_in(root.path()).unwrap(), "127.0.0.1:8701");
    let default_settings = Settings::from_text(&Overrides::default(), "").unwrap();
    assert_eq!(default_settings.node.to_string(), "127.0.0.1:8701");

    std::fs::write(root.path().join("node"), "diwan 1\n10.0.0.1:9\n").unwrap();
    assert_eq!(node_name_in(root.path()).unwrap(), "10.0.0.1:9");
}

#[test]
fn command_line_overrides_the_file_and_peers_default_to_this_node() {
    let text = "node = '127.0.0.1:9999'\n[log]\nformat = 'json'";
    let settings = read_settings(text).unwrap();
    assert_eq!(settings.node.port(), 8701);
    assert_eq!(settings.log.format, Format::Json);
    assert_eq!(settings.initial.to_string(), "127.0.0.1:8701");
    assert!(read_settings("join = true").unwrap().initial.is_empty());
}

#[test]
fn role_that_retains_entries_is_disabled_with_an_external_store() {
    let engine = "[engine]\nurl = 'etcd://127.0.0.1:2379'\n";
    assert_eq!(
        read_settings(engine).unwrap().disabled_by_external_store,
        ["mq"]
    );
    let rejection = read_settings(&format!("{engine}[mq]\nenabled = true")).err();
    let message = rejection.map(|error| error.to_string()).unwrap_or_default();
    assert!(message.starts_with("mq.enabled = true"), "{message}");
    assert!(
        read_settings("")
            .unwrap()
            .disabled_by_external_store
            .is_empty()
    );
}

#[test]
fn duplicate_key_error_does_not_reveal_the_secret() {
    let message =
        read_settings("[job]\naccess_token = 'one'\naccess_token = 'sesame'").unwrap_err();
    assert!(
        message.contains("line 3") && !message.contains("sesame"),
        "{message}"
    );
}

#[test]
fn host_can_be_set_in_the_file() {
    assert_eq!(
        read_settings("host = '127.0.0.2'")
            .unwrap()
            .admin
            .to_string(),
        "127.0.0.2:8790"
    );
    assert!(
        read_settings("host = '0.0.0.0'")
            .unwrap_err()
            .contains("that they can reach")
    );
}

#[test]
fn the_released_name_of_a_key_sets_the_same_value() {
    for key in ["check_forms", "validate_format"] {
        let settings = read_settings(&format!("[config]\n{key} = false")).unwrap();
        let roles = format!("{:?}", settings.roles);
        assert!(roles.contains("validate_format: false"), "{key}");
    }
    assert!(read_settings("[config]\ncheck_forms = false\nvalidate_format = true").is_err());
}
