//! Tests of an application's whole lifecycle. The application runs in a child process and is
//! observed through its admin port.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use diwan::boot::{App, CheckOptions, Result, check};
use diwan::rpc::client::block_on;
use diwan::rpc::{ConsumerOptions, ServiceClient};
use diwan_testkit::{Process, Signal, eventually, eventually_value, free_address};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::support::{HelloClient, hello_service};

#[derive(Deserialize)]
struct Settings {
    /// Path of a file that simulates the database. The database is up while the file exists.
    db: String,
    /// Selects the startup behaviour under test.
    #[serde(default)]
    mode: String,
}

/// The start function of the application under test. The `mode` setting makes it fail or block in
/// one phase of its lifecycle.
async fn build_application(app: App<Settings>) -> Result<App> {
    let Settings { db, mode } = &app.settings;
    if mode == "refuses" {
        return Err("no such database".into());
    }

    let db = db.clone();
    let mode = mode.clone();
    // Returns a callback that blocks its thread forever if the mode names this phase.
    let blocks_in = |phase: &'static str| {
        let blocks = mode == format!("blocks in {phase}");
        move || {
            if blocks {
                eprintln!("blocks");
                std::thread::sleep(Duration::MAX);
            }
            async { Ok(()) }
        }
    };

    blocks_in("main")().await?;
    let app = app
        .on_ready("early", blocks_in("on_ready"))
        .on_stop("late", blocks_in("on_stop"));

    // The only required check. A file simulates the database.
    let database_exists = move || {
        let db = db.clone();
        async move {
            fs::metadata(&db)
                .map(drop)
                .map_err(|error| error.to_string())
        }
    };

    let frequent_check = CheckOptions {
        every: Duration::from_millis(20),
        tries: 1,
        timeout: Duration::from_millis(200),
        required: true,
    };
    let optional = CheckOptions {
        required: false,
        ..frequent_check
    };

    // Optional checks that misbehave, which must not affect readiness.
    let hangs = || std::future::pending::<std::result::Result<(), String>>();
    let blocks = || async {
        std::thread::sleep(Duration::MAX);
        Ok::<(), String>(())
    };
    let panics = || async { panic!("a check that panics") };

    // The client never makes a call. It only has to appear as a consumer in `/actuator/rpc`.
    let client = HelloClient::direct("bolt://127.0.0.1:1", ConsumerOptions::default())?;
    let app = app
        .check_with(check("db", database_exists), frequent_check)
        .check_with(check("hangs", hangs), optional)
        .check_with(check("blocks", blocks), optional)
        .check_with(check("blocks too", blocks), optional)
        .check_with(check("panics", panics), optional)
        .on_ready("caches", async move || match &*mode {
            "fails" => Err("no cache".into()),
            _ => Ok(()),
        })
        .on_stop("flush", async move || {
            drop(client);
            eprintln!("flushed");
            Ok(())
        })
        .on_stop("drain", async move || {
            eprintln!("drained the outbox");
            Ok(())
        })
        .on_stop("panics", async || panic!("a callback that panics"));
    Ok(app.serve(hello_service("booted")))
}

/// The application under test. The other tests run it by starting the test binary again with only
/// this test selected.
#[test]
#[ignore = "child process of another test"]
fn the_application() {
    let code = diwan::boot::run("shop", "1.2.3", build_application);

    // The test harness would replace the application's exit code with its own.
    let number = (0..=u8::MAX).find(|number| ExitCode::from(*number) == code);
    std::process::exit(i32::from(number.unwrap()));
}

struct Shop {
    process: Process,
    listen: String,
    admin: String,
    root: tempfile::TempDir,
}

impl Shop {
    fn start(mode: &str) -> Self {
        let root = tempfile::tempdir().unwrap();
        let listen = free_address();
        let admin = free_address();

        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args([
                "--exact",
                "boot::the_application",
                "--ignored",
                "--nocapture",
            ])
            .current_dir(&root)
            .env("SHOP__DB", root.path().join("db"))
            .env("SHOP__MODE", mode)
            .envs(
                mode.starts_with("blocks")
                    .then_some(("SHOP__SERVER__STOP_MS", "1000")),
            )
            .envs((mode == "invalid settings").then_some(("SHOP__SERVER__STOP_MS", "soon")))
            .env("SHOP__SERVER__LISTEN", &listen)
            .env("SHOP__ADMIN__LISTEN", &admin)
            .stdout(Stdio::null());

        Self {
            process: Process::spawn(&mut command, &root.path().join("log")).unwrap(),
            listen,
            admin,
            root,
        }
    }

    fn set_database(&self, is_up: bool) {
        let path = self.root.path().join("db");
        if is_up {
            fs::write(path, "").unwrap()
        } else {
            fs::remove_file(path).unwrap()
        }
    }

    fn log_output(&self) -> String {
        self.process.log()
    }

    fn send_request(&self, request: &str, extra_headers: &str, body: &str) -> Option<(u16, Value)> {
        let mut stream = TcpStream::connect(&self.admin).ok()?;
        let admin = &self.admin;
        let length = body.len();
        write!(
            stream,
            "{request} HTTP/1.1\r\nHost: {admin}\r\nConnection: close\r\n{extra_headers}Content-Length: {length}\r\n\r\n{body}"
        )
        .ok()?;

        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        let code = head.split(' ').nth(1)?.parse().ok()?;
        Some((
            code,
            serde_json::from_str(body).unwrap_or(Value::String(body.to_owned())),
        ))
    }

    fn get(&self, path: &str) -> (u16, Value) {
        self.send_request(&format!("GET /actuator/{path}"), "", "")
            .unwrap()
    }

    #[track_caller]
    fn wait_for_status(&self, path: &str, expected: u16) -> Value {
        let request = format!("GET /actuator/{path}");
        eventually(&format!("status {expected} of {path}"), || {
            match self.send_request(&request, "", "") {
                Some((status, body)) if status == expected => Ok(body),
                other => Err(other),
            }
        })
    }

    /// Waits until the health check `name` reports an error that contains `text`.
    #[track_caller]
    fn wait_for_check(&self, name: &str, text: &str) {
        eventually_value(
            || self.get("health").1,
            |health| {
                let error = &health["components"][name]["details"]["error"];
                error.as_str().is_some_and(|error| error.contains(text))
            },
        );
    }

    #[track_caller]
    fn exits_successfully(&mut self) -> bool {
        self.process.wait_for_exit().success()
    }

    fn terminate(&self) {
        self.process.signal(Signal::TERM);
    }
}

#[test]
fn readiness_follows_the_database_health_check() {
    // Without its database, the application is alive, but is not ready and rejects calls.
    let mut shop = Shop::start("");
    let starting = shop.wait_for_status("readiness", 500);
    assert_eq!(starting["status"], "UNKNOWN");
    assert_eq!(
        starting["details"]["HealthCheckerInfo"]["details"]["db"]["status"],
        "DOWN"
    );
    assert_eq!(shop.get("health/liveness").0, 200);

    let hello = HelloClient::direct(
        &format!("bolt://{}", shop.listen),
        ConsumerOptions::default(),
    );
    let hello = hello.unwrap();
    assert!(block_on(hello.say("Ann".into())).is_err());

    // It becomes ready when the database appears.
    shop.set_database(true);
    let ready = shop.wait_for_status("readiness?showDetail=false", 200);
    assert_eq!(ready, json!({ "status": "UP" }));
    assert!(block_on(hello.say("Ann".into())).unwrap().contains("Ann"));

    // The optional checks fail, which does not affect the overall status.
    let health = shop.get("health").1;
    assert_eq!(health["status"], "UP");
    shop.wait_for_check("panics", "the check panicked");
    for name in ["hangs", "blocks", "blocks too"] {
        shop.wait_for_check(name, "the check timed out after");
    }

    assert_info_and_rpc_endpoints(&shop);
    assert_log_levels_can_be_set(&shop);

    // A request with an `Origin` header comes from a browser, and is rejected.
    let origin_header = "Origin: http://example.com\r\n";
    assert_eq!(
        shop.send_request("GET /actuator/info", origin_header, "")
            .unwrap()
            .0,
        403
    );

    assert_metrics_show_one_connection(&shop);

    // Health checks keep running after startup.
    shop.set_database(false);
    let unready = shop.wait_for_status("readiness", 503);
    assert_eq!(unready["status"], "DOWN");
    assert_eq!(shop.get("health/liveness").0, 200);
    shop.set_database(true);
    shop.wait_for_status("readiness", 200);

    // An idle connection does not delay shutdown.
    let _idle = TcpStream::connect(&shop.listen).unwrap();
    let started_at = Instant::now();
    shop.terminate();
    assert!(shop.exits_successfully(), "{}", shop.log_output());
    assert!(started_at.elapsed() < Duration::from_secs(10));
    assert!(
        shop.log_output().contains("flushed"),
        "{}",
        shop.log_output()
    );
}

/// Asserts that the actuator describes the application and its services.
fn assert_info_and_rpc_endpoints(shop: &Shop) {
    assert_eq!(
        shop.get("info").1["app"],
        json!({ "name": "shop", "version": "1.2.3" })
    );
    for side in ["provider", "consumer"] {
        assert_eq!(shop.get("rpc").1[side][0]["interfaceId"], "com.x.Hello");
    }
}

/// Asserts that a log level also applies to child modules, and that an unknown level is rejected.
fn assert_log_levels_can_be_set(shop: &Shop) {
    let level_body = json!({ "configuredLevel": "DEBUG" }).to_string();
    assert_eq!(
        shop.send_request("POST /actuator/loggers/shop::db", "", &level_body)
            .unwrap()
            .0,
        204
    );
    assert_eq!(
        shop.get("loggers/shop::db::pool").1["effectiveLevel"],
        "DEBUG"
    );
    assert_eq!(
        shop.send_request(
            "POST /actuator/loggers/shop",
            "",
            "{\"configuredLevel\":\"LOUD\"}"
        )
        .unwrap()
        .0,
        400
    );
}

/// Asserts that both metrics formats report one open RPC connection.
fn assert_metrics_show_one_connection(shop: &Shop) {
    let metrics = shop.get("prometheus").1;
    assert!(
        metrics
            .as_str()
            .unwrap()
            .contains("rpc_server_connections{app=\"shop\",application=\"shop\"} 1")
    );
    let metric = shop.get("metrics/rpc.server.connections").1;
    assert_eq!(metric["measurements"][0]["value"], 1.0);
}

#[test]
fn failed_startup_logs_its_error_and_waiting_startup_can_be_stopped() {
    let mut refused = Shop::start("refuses");
    assert!(!refused.exits_successfully());
    assert!(
        refused.log_output().contains("error: no such database"),
        "{}",
        refused.log_output()
    );

    let mut fails = Shop::start("fails");
    fails.set_database(true);
    assert!(!fails.exits_successfully());
    assert!(
        fails.log_output().contains("error: caches: no cache"),
        "{}",
        fails.log_output()
    );

    let mut waits = Shop::start("");
    waits.wait_for_status("readiness", 500);
    waits.terminate();
    assert!(waits.exits_successfully(), "{}", waits.log_output());
}

#[test]
fn a_failed_start_exits_with_1_and_invalid_settings_with_2() {
    for (mode, expected_code) in [("refuses", 1), ("fails", 1), ("invalid settings", 2)] {
        let mut shop = Shop::start(mode);
        shop.set_database(true);

        let code = shop.process.wait_for_exit().code();
        assert_eq!(code, Some(expected_code), "{mode}: {}", shop.log_output());
    }
}

#[test]
fn on_stop_callbacks_run_in_reverse_order() {
    let mut shop = Shop::start("");
    shop.set_database(true);
    shop.wait_for_status("readiness", 200);

    shop.terminate();
    assert!(shop.exits_successfully(), "{}", shop.log_output());

    // The application registers `flush` before `drain`.
    let log = shop.log_output();
    let (_, after_drain) = log.split_once("drained the outbox").expect(&log);
    assert!(after_drain.contains("flushed"), "{log}");
}

#[test]
fn blocked_thread_does_not_prevent_shutdown() {
    for phase in ["main", "on_ready", "on_stop"] {
        let mut shop = Shop::start(&format!("blocks in {phase}"));
        shop.set_database(true);
        let marker = if phase == "on_stop" {
            "ready"
        } else {
            "blocks\n"
        };
        shop.process.wait_for_log(marker, 1);

        shop.terminate();
        assert!(shop.exits_successfully(), "{phase}: {}", shop.log_output());
    }
}
