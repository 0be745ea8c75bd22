use diwan_proxy_mesh::{check_config, fuzz};
use proptest::prelude::*;

use crate::support::*;

fn check_configuration(text: &str, name: &str) -> (bool, Vec<String>) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join(name);
    std::fs::write(&file, text).unwrap();
    let path = file.to_str().unwrap();
    let outcome = check_config(path);
    let is_valid = outcome.is_ok();
    let diagnostics = outcome.unwrap_or_else(|diagnostics| diagnostics);
    let messages = diagnostics
        .iter()
        .map(|diagnostic| diagnostic.to_string().replace(path, name));
    (is_valid, messages.collect())
}

fn valid_configuration() -> String {
    dubbo_configuration(22045, &["127.0.0.1:22080".parse().unwrap()], "", "")
}

#[test]
fn each_configuration_error_is_reported_with_its_location() {
    // Each case has the original text, its replacement, whether the result is valid, and the
    // expected diagnostic.
    let cases = [
        (
            "\"processor\"",
            "\"processors\"",
            true,
            "mosn.json:1: servers[0].processors: has no effect",
        ),
        (
            "\"bind_port\": true",
            "\"bind_port\": 1",
            false,
            "bind_port: expected true or false, found a number",
        ),
        (
            "\"r\", \"virtual_hosts\"",
            "\"s\", \"virtual_hosts\"",
            true,
            "unknown router \"r\"",
        ),
        (
            "\"cluster_name\": \"c\"",
            "\"cluster_name\": \"d\"",
            true,
            "unknown cluster \"d\"",
        ),
        (
            "\"cluster_name\": \"c\"",
            "\"cluster_name\": \"c\", \"timeout\": \"soon\"",
            false,
            "route.timeout: invalid duration",
        ),
        (
            "127.0.0.1:22045",
            "nowhere",
            false,
            "invalid address \"nowhere\"",
        ),
        ("\"dubbo\"", "\"dubo\"", false, "unknown protocol \"dubo\""),
        (
            "\"value\": \"com.x.Echo\"",
            "\"value\": 7",
            false,
            "headers[0].value: expected a string, found a number",
        ),
        ("\"domains\": [\"*\"],", "", false, "domains: is missing"),
        (
            "\"type\": \"proxy\"",
            "\"type\": \"proxi\"",
            false,
            "unknown filter \"proxi\" is ignored",
        ),
        (
            "\"c\" }}",
            "\"c\" }",
            false,
            "mosn.json:4: invalid JSON at column 50: expected ',' or '}', found ']'",
        ),
        ("[", "[,", false, "expected a value, found ','"),
    ];

    for (from, to, is_valid, expected) in cases {
        let text = valid_configuration().replacen(from, to, 1);
        assert_ne!(text, valid_configuration(), "{from}");
        let (was_accepted, diagnostics) = check_configuration(&text, "mosn.json");
        assert_eq!(was_accepted, is_valid, "{to}: {diagnostics:#?}");
        assert!(
            diagnostics
                .iter()
                .any(|diagnostic| diagnostic.contains(expected)),
            "{to}: {diagnostics:#?}"
        );
    }

    assert_eq!(
        check_configuration(&valid_configuration(), "mosn.json"),
        (true, vec![])
    );
}

#[test]
fn yaml_configuration_is_parsed_and_diagnosed_like_json() {
    let yaml = "\
servers:
- routers:
  - router_config_name: r
    virtual_hosts:
    - name: all
      domains: ['*']
      routers:
      - match: {headers: [{name: service, value: .*}]}
        route: {cluster_name: c, timeout: 1.5s}
  listeners:
  - name: l
    address: 127.0.0.1:22045
    bind_port: true
    Filter_Chains:
    - filters:
      - type: proxy
        config: {downstream_protocol: bolt, router_config_name: r, unknown: 1}
cluster_manager:
  clusters:
  - name: c
    hosts: [{address: '127.0.0.1:22080'}]
";

    let expected = "mosn.yaml:17: servers[0].listeners[0].filter_chains[0].filters[0].config.unknown: has no effect";
    assert_eq!(
        check_configuration(yaml, "mosn.yaml"),
        (true, vec![expected.to_owned()])
    );
}

#[tokio::test]
async fn invalid_reload_keeps_the_running_configuration() {
    let proxy = start_proxy(&[echo_host().await], "", "");
    let mut caller = DubboPeer::connect(proxy.addr).await;

    let file = proxy.file();
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(
        &file,
        text.replace("com.x.Echo", "com.x.Other")
            .replace("\"c\"", "7"),
    )
    .unwrap();

    assert!(proxy.mesh.reload().is_err());
    caller.send(&dubbo_request(1, b"x")).await;
    assert_eq!(caller.receive_status().await, 20);

    std::fs::write(&file, text.replace("com.x.Echo", "com.x.Other")).unwrap();
    proxy.mesh.reload().unwrap();

    // Workers switch to the new configuration asynchronously.
    for id in 2.. {
        caller.send(&dubbo_request(id, b"x")).await;
        if caller.receive_status().await == 60 {
            break;
        }
        assert!(id < 1000);
    }
}

proptest! {
    #[test]
    fn no_text_makes_it_panic(seed in 0..2usize, changes in prop::collection::vec((any::<u16>(), any::<u8>()), 0..5), cut in any::<u16>()) {
        let mut data = fuzz::seed_inputs().swap_remove(seed);
        for (at, byte) in changes {
            let at = usize::from(at) % data.len();
            data[at] = byte;
        }
        fuzz::fuzz_configuration(&data);
        data.truncate(usize::from(cut) % (data.len() + 1));
        fuzz::fuzz_configuration(&data);
    }
}
