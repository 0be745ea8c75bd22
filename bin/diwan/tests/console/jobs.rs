//! Schedules, compare-and-set and list filters of jobs, and saga definitions.

use serde_json::Value::Null;
use serde_json::json;

use super::{Fixture, field_values};

#[test]
fn an_unsaved_schedule_has_due_times() {
    let node = Fixture::start();
    let next =
        |query: &str| node.send_ok(&format!("GET /job/v1/schedule?{query}"), Null)["next"].clone();

    let daily = next("cron=0+0+8+*+*+%3F&zone=Asia/Shanghai");
    let daily = Vec::from_iter(
        daily
            .as_array()
            .unwrap()
            .iter()
            .map(|ms| ms.as_u64().unwrap() % 86_400_000),
    );
    assert_eq!(daily, [0; 5]);

    assert_eq!(next("at=4102444800000"), json!([4_102_444_800_000_u64]));
    assert_eq!(
        next("at=2100-01-01T00:00:00Z"),
        json!([4_102_444_800_000_u64])
    );
    assert_eq!(next("delay_ms=1000"), json!([]));

    for (query, reason) in [
        ("cron=61+*+*+*+*+%3F", "invalid_cron"),
        ("cron=0+*+*+*+*+%3F&zone=Mars", "unknown_time_zone"),
        ("every_ms=1", "invalid_field"),
        ("at=tomorrow", "invalid_field"),
        ("at=1", "never_due"),
    ] {
        node.assert_fails(&format!("GET /job/v1/schedule?{query}"), Null, 400, reason);
    }
}

#[test]
fn a_job_is_stored_only_at_the_expected_version() {
    let node = Fixture::start();
    let put = |version: u32| format!("PUT /job/v1/jobs/daily?expected_version={version}");
    let job = |handler: &str| json!({ "app": "a", "handler": handler });

    node.assert_fails(&put(1), job("one"), 409, "edit_conflict");
    node.send_ok(&put(0), job("one"));
    node.assert_fails(&put(0), job("two"), 409, "already_exists");
    assert_eq!(node.send_ok(&put(1), job("two"))["version"], 2);
    node.assert_fails(&put(1), job("three"), 409, "edit_conflict");

    assert_eq!(
        node.assert_fails(&put(2), job(""), 400, "missing_field")["field"],
        "handler"
    );
    node.assert_fails(
        &put(2),
        json!({ "app": "a", "handler": "h", "children": ["daily"] }),
        409,
        "job_cycle",
    );

    let dump = "INSERT INTO `xxl_job_group` (`id`, `app_name`) VALUES (1, 'shop');\n\
        INSERT INTO `xxl_job_info` (`id`, `job_group`, `job_desc`, `executor_handler`, `schedule_type`, \
        `glue_type`) VALUES (7, 1, 'daily', 'settle', 'NONE', 'BEAN');";
    let imported = node.send_ok("POST /job/v1/dump", json!(dump));
    assert_eq!(field_values(&imported["jobs"], "app"), json!(["shop"]));
    assert_eq!(node.get("/job/v1/jobs")["total"], 1);
    node.assert_fails(
        "POST /job/v1/dump",
        json!("SELECT 1;"),
        400,
        "invalid_field",
    );
}

#[test]
fn jobs_are_filtered_by_their_last_result() {
    let node = Fixture::start();
    node.send_ok(
        "PUT /job/v1/jobs/Broken",
        json!({ "app": "z", "handler": "h" }),
    );
    node.send_ok(
        "PUT /job/v1/jobs/hourly",
        json!({ "app": "a", "handler": "h", "schedule": { "every_ms": 3_600_000 } }),
    );
    node.send_ok(
        "PUT /job/v1/jobs/paused",
        json!({ "app": "a", "handler": "h", "paused": true }),
    );

    // There is no executor, so the run fails.
    let run = node.send_ok(
        "POST /job/v1/jobs/Broken/trigger",
        json!({ "params": "x=1", "wait_ms": 30_000 }),
    );
    assert_eq!(
        (&run["state"], &run["params"]),
        (&json!("FAILED"), &json!("x=1"))
    );

    // Only a scheduled job counts as unserved.
    node.wait_for_json("/job/v1/jobs?unserved=true", |list| {
        field_values(&list["jobs"], "name") == json!(["hourly"])
    });
    for (query, expected) in [
        ("failing=true", json!(["Broken"])),
        ("contains=broken&ignore_case=true", json!(["Broken"])),
        ("app=a&paused=false", json!(["hourly"])),
        ("sort=-app", json!(["Broken", "paused", "hourly"])),
        ("sort=next&limit=1", json!(["hourly"])),
    ] {
        assert_eq!(
            node.get_column(&format!("/job/v1/jobs?{query}"), "jobs", "name"),
            expected,
            "{query}"
        );
    }

    let job = node.get("/job/v1/jobs/Broken");
    assert_eq!(
        (&job["recent"], &job["last_run"]["id"]),
        (&json!(["FAILED"]), &run["id"])
    );

    // A description can be stored again.
    node.send_ok("PUT /job/v1/jobs/Broken", job);
    // Both ends of a time range are inclusive.
    let due = run["due"].as_u64().unwrap();
    assert_eq!(
        node.get(&format!("/job/v1/runs?from_ms={due}&to_ms={due}"))["total"],
        1
    );
    assert_eq!(
        node.get(&format!("/job/v1/runs?from_ms={}", due + 1))["total"],
        0
    );

    node.assert_fails(
        &format!("POST /job/v1/runs/{}/kill", run["id"]),
        Null,
        409,
        "run_finished",
    );
    node.assert_fails("POST /job/v1/runs/999/kill", Null, 404, "object_not_found");
}

#[test]
fn saga_definitions_are_shown_and_checked() {
    let node = Fixture::start();
    let machine = |version: &str| json!({ "Name": "pay", "Version": version, "StartState": "Done", "States": { "Done": { "Type": "Succeed" } } });
    for version in ["1.0", "2.0"] {
        node.send_ok("POST /saga/v1/machines", machine(version));
    }

    // Without a number, the route returns the newest version.
    let newest = node.get("/saga/v1/machines/pay");
    assert_eq!(
        (&newest["versions"], &newest["number"]),
        (&json!(["1.0", "2.0"]), &json!(2))
    );
    assert_eq!(
        field_values(&newest["drawing"]["states"], "name"),
        json!(["Done"])
    );
    assert_eq!(
        node.get("/saga/v1/machines/pay?number=1")["text"],
        machine("1.0").to_string()
    );

    for path in ["pay?number=3", "pay?number=0", "pay?tenant=other", "none"] {
        node.assert_fails(
            &format!("GET /saga/v1/machines/{path}"),
            Null,
            404,
            "object_not_found",
        );
    }

    // The check route returns a drawing for a valid definition, and findings for an invalid one.
    assert!(node.send_ok("POST /saga/v1/check", machine("3.0"))["drawing"].is_object());
    let broken = node.send_ok("POST /saga/v1/check", json!("{\n\"Name\": }"));
    assert_eq!(
        (&broken["drawing"], &broken["findings"][0]["line"]),
        (&Null, &json!(2))
    );

    // Sagas are filtered by the exact definition name, by status (SU = succeeded, FA = failed) and
    // by time.
    node.send_ok(
        "POST /saga/v1/sagas",
        json!({ "id": "one", "machine": "pay", "wait_ms": 10_000 }),
    );
    for (query, total) in [
        ("machine=pay&status=SU", 1),
        ("machine=pa", 0),
        ("status=FA", 0),
        ("to_ms=1", 0),
    ] {
        assert_eq!(
            node.get(&format!("/saga/v1/sagas?{query}"))["total"],
            total,
            "{query}"
        );
    }
}
