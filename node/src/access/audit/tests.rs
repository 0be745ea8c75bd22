use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use diwan_wire_admin::ListQuery;

use super::*;

fn open_audit(data: &Path) -> Audit {
    let store = AuditStore::new(data, "a:1".to_owned(), false);
    Audit::new(store, "127.0.0.1:1".parse().unwrap(), NodeClock::default())
}

impl Audit {
    fn record(&self, who: &str, what: impl Into<String>) {
        let entry = AuditEntry {
            who: Some(who.to_owned()),
            what: what.into(),
            ..AuditEntry::default()
        };
        self.record_entry(&entry, false);
    }

    /// Returns the newest matching changes of each chain.
    fn last_entries(&self, limit: usize, contains: &str) -> Vec<AuditEntry> {
        let logs = self
            .store
            .search(false, &ListQuery::new(contains, Some(limit)), &|_| true);
        logs.into_iter().flat_map(|log| log.changes).collect()
    }

    fn objects(&self) -> Vec<String> {
        self.last_entries(10_000, "")
            .into_iter()
            .map(|entry| entry.what)
            .collect()
    }

    fn sorted_own_objects(&self) -> String {
        let logs = self
            .store
            .search(true, &ListQuery::new("", Some(100)), &|_| true);
        let changes = logs.into_iter().flat_map(|log| log.changes);
        BTreeSet::from_iter(changes.map(|change| change.what))
            .into_iter()
            .collect()
    }

    fn warnings(&self) -> Vec<String> {
        let logs = self
            .store
            .search(false, &ListQuery::new("", Some(1)), &|_| true);
        logs.into_iter().flat_map(|log| log.warnings).collect()
    }

    fn copy_from(&self, other: &Self) {
        while other.store.has_lines_after(&self.store.last_positions()) {
            let lines = other
                .store
                .read_after(&mut self.store.last_positions(), 20_000);
            let lines = Vec::from_iter(lines.into_iter().map(|(_, line)| line));
            self.store.import(&lines).unwrap();
        }
    }
}

fn edit_lines(data: &Path, edit: impl FnOnce(&mut Vec<String>)) {
    let path = data.join("audit/changes.jsonl");
    let content = fs::read_to_string(&path).unwrap();
    let mut lines = Vec::from_iter(content.split_inclusive('\n').map(str::to_owned));
    edit(&mut lines);
    fs::write(path, lines.concat()).unwrap();
}

#[test]
fn a_changed_or_removed_line_is_reported_but_a_power_failure_is_not() {
    type Edit = fn(&mut Vec<String>);
    let cases: [(Edit, &str, bool); 7] = [
        (|_| {}, "abcde", false),
        (
            |lines| lines[1] = lines[1].replace("ann", "bob"),
            "acde",
            true,
        ),
        (
            |lines| *lines = vec![lines.concat().replace("ann", "bob")],
            "e",
            true,
        ),
        (|lines| drop(lines.remove(0)), "bcde", true),
        (|lines| drop(lines.drain(1..3)), "ade", true),
        (|lines| lines[3].truncate(30), "abce", false),
        (
            |lines| lines[3] = lines[3].trim_end().to_owned(),
            "abcde",
            false,
        ),
    ];

    for (edit, expected, is_reported) in cases {
        let root = tempfile::tempdir().unwrap();
        let audit = open_audit(root.path());
        for what in ["a", "b", "c", "d"] {
            audit.record("ann", what);
        }

        edit_lines(root.path(), edit);
        let restarted = open_audit(root.path());
        restarted.record("ann", "e");
        assert_eq!(restarted.objects().concat(), expected);
        assert_eq!(
            restarted.warnings().len(),
            usize::from(is_reported),
            "{expected}"
        );
    }
}

#[test]
fn a_flood_displaces_only_its_own_lines() {
    let root = tempfile::tempdir().unwrap();
    let admin = open_audit(root.path());
    let clients = admin.for_listener(admin.listener);
    admin.store.set_file_bytes_max(300_000);

    admin.record("ann", "console");
    clients.record("ann", "open API");
    for _ in 0..3_000 {
        admin.record("script", "flood");
        clients.record("shop", "flood");
    }

    assert_eq!(admin.last_entries(9, "ann").len(), 2);
    assert!(admin.objects().len() < 5_000);
    assert_eq!(admin.warnings(), [""; 0]);
}

#[test]
fn copies_outlive_their_node_and_keep_the_lines_that_it_has_lost() {
    let roots = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [first, second, third] = roots.each_ref().map(|root| open_audit(root.path()));
    let mut expected = Vec::from_iter((0..500).map(|number| number.to_string()));
    for what in &expected {
        first.record("ann", what);
    }
    second.copy_from(&first);

    edit_lines(roots[0].path(), |lines| lines.truncate(498));
    let restarted = open_audit(roots[0].path());
    restarted.record("ann", "later");
    expected.push("later".to_owned());
    second.copy_from(&restarted);

    let lost = second
        .store
        .read_after(&mut restarted.store.recovery_positions(), 20_000);
    let lost = Vec::from_iter(lost.into_iter().map(|(_, line)| line));
    restarted
        .store
        .import(&[lost.clone(), lost].concat())
        .unwrap();
    assert_eq!(restarted.objects()[498..], ["later", "498", "499"]);
    assert_eq!(restarted.warnings(), [""; 0]);

    third.copy_from(&second);
    assert_eq!(open_audit(roots[2].path()).objects(), expected);
    assert_eq!(third.warnings(), [""; 0]);
}

#[test]
fn the_log_of_an_earlier_release_joins_the_chains() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("audit");
    let line = |what| format!("{{\"time\":\"2026-01-01T00:00:00Z\",\"what\":\"{what}\"}}\n");

    // The second time, a crash has prevented the deletion of the converted files.
    for _ in 0..2 {
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("changes.old.jsonl"), line("a")).unwrap();
        fs::write(directory.join("changes.jsonl"), line("b") + &line("c")).unwrap();

        assert_eq!(open_audit(root.path()).sorted_own_objects(), "abc");
    }

    // The earlier release runs again between two upgrades.
    open_audit(root.path()).record("ann", "d");
    edit_lines(root.path(), |lines| lines.push(line("e")));
    let audit = open_audit(root.path());
    audit.record("ann", "f");
    assert_eq!(audit.sorted_own_objects(), "abcdef");
    assert_eq!(audit.warnings(), [""; 0]);
}

#[test]
fn concurrent_changes_form_one_chain() {
    let root = tempfile::tempdir().unwrap();
    let audit = open_audit(root.path());

    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| (0..20).for_each(|_| audit.record_entry(&AuditEntry::default(), true)));
        }
    });

    assert_eq!(audit.objects().len(), 160);
    assert_eq!(audit.warnings(), [""; 0]);
}

#[test]
fn ordinary_client_traffic_is_not_audited() {
    let get = Method::GET;
    let post = Method::POST;
    for (method, path, expected) in [
        (&post, "/saga/v1/sagas", false),
        (&post, "/saga/v1/sagas/7/compensate", true),
        (&post, "/saga/v1/machines", true),
        (&get, "/saga/v1/machines", false),
        (
            &Method::PUT,
            "/api/v1/console/globalSession/stopGlobalSession",
            true,
        ),
        (&post, "/api/v1/auth/login", false),
        (&Method::PUT, "/job/v1/jobs/interest", true),
        (&post, "/job/v1/jobs/interest/trigger", false),
        (&post, "/job/v1/jobs/login/pause", true),
        (&post, "/xxl-job-admin/api/callback", false),
        (&post, "/nacos/v1/cs/configs", true),
        (&post, "/nacos/v1/cs/configs/listener", false),
        (&post, "/nacos/v1/ns/instance", false),
        (&get, "/setRules", true),
        (&get, "/getRules", false),
        (&post, "/v1/traces", false),
    ] {
        assert_eq!(
            is_audited_client_change(method, path),
            expected,
            "{method} {path}"
        );
    }
}

#[tokio::test]
async fn form_identifiers_are_recorded_without_the_content() {
    let root = tempfile::tempdir().unwrap();
    let audit = open_audit(root.path());

    let body = "dataId=shop.yaml&group=a%20b&content=secret";
    let from: SocketAddr = "127.0.0.1:1".parse().unwrap();
    let request = Request::post("/nacos/v1/cs/configs?tenant=x")
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
        .extension(ConnectInfo(from))
        .body(Body::from(body));

    let handler = async |request: Request| {
        let received = to_bytes(request.into_body(), 1_000).await.unwrap();
        assert_eq!(received, body);
        let mut response = StatusCode::ACCEPTED.into_response();
        response
            .extensions_mut()
            .insert(Principal::application("ann"));
        response
    };

    audit.audit_client_request(request.unwrap(), handler).await;
    let last = audit.last_entries(5, "").remove(0);
    let expected = "/nacos/v1/cs/configs?tenant=x&group=a b&dataId=shop.yaml";
    assert_eq!(
        (&*last.what, last.who.as_deref(), last.outcome),
        (expected, Some("ann"), 202)
    );
}
