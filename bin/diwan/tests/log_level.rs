//! Changing the log level of a running node.

use diwan_testkit::free_host;

use crate::support::{diwan, start_on_host_with};

const CONTENT: &str = "content-that-must-not-be-logged";

#[test]
fn a_raised_level_logs_the_id_of_a_change_but_not_its_content() {
    for format in ["text", "json"] {
        let root = tempfile::tempdir().unwrap();
        let mut program = diwan();
        program.env("DIWAN__LOG__FORMAT", format);
        program.env("DIWAN__LOG__LEVEL", "info");
        let node = start_on_host_with(program, &root.path().join("data"), &free_host(), &[]);
        node.wait_for_roles();

        // At the level `info`, a change is not logged.
        let body = format!(r#"{{"content": "{CONTENT}"}}"#);
        node.wait_for_ok("PUT /config/v1/items/public/g/before", &body);

        // An invalid filter is rejected and leaves the level unchanged.
        for (query, cause) in [
            ("filter=a%3Dloud", "invalid log filter"),
            ("filter=", "empty"),
        ] {
            let (status, error) = node.http(&format!("PUT /log-level?{query}"), "");
            assert_eq!(status, 400, "{error}");
            assert!(error.contains(cause), "{error}");
        }
        assert_eq!(node.cli_ok(&["log", "level"]).trim(), "info");

        // The new level is audited, and applies to the next change.
        let filter = "info,diwan_service_config=debug,diwan_node=debug";
        node.cli_ok(&["log", "level", filter]);
        assert_eq!(node.get("/log-level")["filter"], filter);
        node.wait_for_text("GET /audit", "/log-level?filter=info");

        node.wait_for_ok("PUT /config/v1/items/public/g/after", &body);
        node.wait_for_log("committed a configuration change", 1);

        let log = node.log();
        let changes = Vec::from_iter(
            log.lines()
                .filter(|line| line.contains("committed a configuration change")),
        );
        assert!(
            changes.iter().all(|line| line.contains("public/g/after")),
            "{log}"
        );
        assert!(!log.contains(CONTENT), "{log}");
    }
}
