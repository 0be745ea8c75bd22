use super::*;
use crate::logging::Format;

fn read(text: &str) -> Result<Settings, String> {
    let arguments = Overrides {
        node: Some(PeerId::new("127.0.0.1", 8701)),
        data: Some("d".into()),
        ..Overrides::default()
    };
    Settings::from(&arguments, text).map_err(|error| error.to_string())
}

#[test]
fn an_unknown_key_is_refused_with_the_nearest_one() {
    for (text, says) in [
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
        assert_eq!(read(text).unwrap_err(), says);
    }
}

#[test]
fn values_that_make_no_sense_are_refused() {
    for (text, says) in [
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
        ("[tls]\nca = 'x'", "tls.certificate is missing"),
        ("[wal]\nsegment_bytes = 16777217", "a multiple of 4096"),
        ("[log]\nformat = 'xml'", "expected `text` or `json`"),
        ("[log]\nlevel = 7", "line 2, column 9"),
        ("raft = 7", "invalid type"),
        ("a = [", "line 1"),
    ] {
        let error = read(text).unwrap_err();
        assert!(error.contains(says), "{text}: {error}");
    }
}

#[test]
fn a_node_that_is_told_nothing_is_the_one_of_its_directory() {
    let root = tempfile::tempdir().unwrap();
    let named = |data: &Path| {
        let arguments = Overrides {
            data: Some(data.to_owned()),
            ..Overrides::default()
        };
        let settings = Settings::from(&arguments, "");
        settings.map(|settings| settings.node.to_string())
    };
    assert_eq!(named(root.path()).unwrap(), "127.0.0.1:8701");
    let own = Settings::from(&Overrides::default(), "").unwrap();
    assert_eq!(own.node.to_string(), "127.0.0.1:8701");
    std::fs::write(root.path().join("node"), "diwan 1\n10.0.0.1:9\n").unwrap();
    assert_eq!(named(root.path()).unwrap(), "10.0.0.1:9");
}

#[test]
fn the_command_line_counts_more_and_no_peers_are_a_cluster_of_one() {
    let text = "node = '127.0.0.1:9999'\n[log]\nformat = 'json'";
    let settings = read(text).unwrap();
    assert_eq!(settings.node.port(), 8701);
    assert_eq!(settings.log.format, Format::Json);
    assert_eq!(settings.initial.to_string(), "127.0.0.1:8701");
    assert!(read("join = true").unwrap().initial.is_empty());
}

#[test]
fn a_role_whose_log_keeps_its_entries_is_off_with_an_engine() {
    let engine = "[engine]\nurl = 'etcd://127.0.0.1:2379'\n";
    assert_eq!(read(engine).unwrap().off_by_engine, ["mq"]);
    let wanted = read(&format!("{engine}[mq]\nenabled = true")).err();
    let why = wanted.map(|error| error.to_string()).unwrap_or_default();
    assert!(why.starts_with("mq.enabled = true"), "{why}");
    assert!(read("").unwrap().off_by_engine.is_empty());
}

#[test]
fn a_secret_that_stands_twice_is_not_quoted() {
    let why = read("[job]\naccess_token = 'one'\naccess_token = 'sesame'").unwrap_err();
    assert!(why.contains("line 3") && !why.contains("sesame"), "{why}");
}

#[test]
fn the_host_is_a_key_too() {
    assert_eq!(
        read("host = '127.0.0.2'").unwrap().admin.to_string(),
        "127.0.0.2:8790"
    );
    assert!(
        read("host = '0.0.0.0'")
            .unwrap_err()
            .contains("that they can reach")
    );
}

#[test]
fn the_released_name_of_a_key_sets_the_same_value() {
    for key in ["check_forms", "validate_format"] {
        let settings = read(&format!("[config]\n{key} = false")).unwrap();
        let roles = format!("{:?}", settings.roles);
        assert!(roles.contains("validate_format: false"), "{key}");
    }
    assert!(read("[config]\ncheck_forms = false\nvalidate_format = true").is_err());
}
