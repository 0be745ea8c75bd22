//! Tests the lifetime of a login to XXL-JOB's API, on a node whose clock is moved.

use std::io::{Write as _, read_to_string};

use diwan_testkit::{eventually_value, free_host, raw_http_request, wait_for_listener};

use crate::clocks::ShiftableClock;

/// Logs in, and returns the value of the cookie.
fn log_in(address: &str) -> String {
    let request = "POST /login?userName=ann&password=12345678 HTTP/1.0\r\nHost: localhost\r\n\r\n";
    let mut stream = wait_for_listener(address);
    stream.write_all(request.as_bytes()).unwrap();

    let response = read_to_string(stream).unwrap();
    let (_, cookie) = response
        .split_once("XXL_JOB_LOGIN_IDENTITY=")
        .expect(&response);
    cookie.split(';').next().unwrap().to_owned()
}

#[test]
fn a_login_lasts_until_its_logout_and_five_hours_for_other_apis() {
    let root = tempfile::tempdir().unwrap();
    let host = free_host();
    let config = root.path().join("node.toml");
    std::fs::write(&config, "[job]\nlogin = true\n").unwrap();

    let clock = ShiftableClock::new(root.path());
    let node = clock.start(&host, &["--config", &config.to_string_lossy()]);
    node.wait_for_roles();
    node.wait_for_upgrade();
    node.wait_for_ok(
        "PUT /config/v1/users/ann",
        r#"{"password":"12345678","role":"operator"}"#,
    );

    let address = format!("{host}:8080");
    let token = log_in(&address);
    let cookie = format!("Host: localhost\r\nCookie: XXL_JOB_LOGIN_IDENTITY={token}\r\n");
    let bearer = format!("Host: localhost\r\nAuthorization: Bearer {token}\r\n");
    let status =
        |request: &str, headers: &str| raw_http_request(&address, request, headers, "").unwrap().0;

    for (hours, other_api_status) in [(0, 200), (4, 200), (6, 401), (1_000, 401)] {
        clock.shift(hours * 3_600);
        assert_eq!(status("POST /jobinfo/pageList", &cookie), 200, "{hours} h");
        assert_eq!(status("GET /job/v1/jobs", &bearer), other_api_status);
    }

    assert_eq!(status("POST /logout", &cookie), 200);
    eventually_value(
        || status("POST /jobinfo/pageList", &cookie),
        |status| *status == 302,
    );
}
