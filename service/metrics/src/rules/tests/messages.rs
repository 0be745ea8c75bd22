use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use diwan_service_role::DeliveryError;
use diwan_wire_admin::alerts::ReceiverKind::{
    self, Alertmanager, DingTalk, Feishu, WeCom, Webhook,
};
use diwan_wire_admin::alerts::{Paging, ReceiverSettings};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::rules::notify::chat::{chat_text, text_bytes_max};
use crate::rules::notify::message::{email_content, split_into_messages};
use crate::rules::notify::receiver::Receiver;
use crate::rules::state::{Alert, Notification, Novelty, StringPairs, fingerprint};

const NOW_MS: i64 = 1_700_000_000_000;

fn to_pairs(entries: &[(&str, &str)]) -> StringPairs {
    entries
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

fn build_notification(name: &str, host: &str, summary: &str, is_resolved: bool) -> Notification {
    let labels = to_pairs(&[("alertname", name), ("host", host)]);
    let annotations = to_pairs(&[("summary", summary)]);
    let alert = Arc::new(Alert {
        labels,
        annotations,
        fired_ms: Some(NOW_MS - 60_000),
        ..Alert::default()
    });

    Notification::new(alert, is_resolved.then_some(NOW_MS))
}

fn receiver_settings(kind: ReceiverKind, path: &str) -> ReceiverSettings {
    let secret = matches!(kind, DingTalk | Feishu).then(|| "SECsecret".to_owned());
    ReceiverSettings {
        kind,
        url: format!("http://127.0.0.1:1{path}"),
        secret,
        ..ReceiverSettings::default()
    }
}

fn build_receiver(kind: ReceiverKind, path: &str) -> Receiver {
    Receiver::new("ops", receiver_settings(kind, path), Default::default()).unwrap()
}

/// The signatures were computed with Python's `hmac` module.
#[test]
fn each_chat_service_gets_its_format_and_signature() {
    let alert = build_notification("Down", "a", "a is down", false);
    let text = "Diwan alerts\n[FIRING:1] Down\n- a is down (host=a) since 2023-11-14 22:12 UTC";

    let request = |kind, path| build_receiver(kind, path).build_request(&[&alert], NOW_MS);
    let body = json!({ "msgtype": "text", "text": { "content": text } });
    let signed = "/robot/send?access_token=t&timestamp=1700000000000&sign=0QWYb8Ux63Sm4BhHaJNL3lv5mqW1sLFoks7vu%2BHFFi4%3D";
    assert_eq!(
        request(DingTalk, "/robot/send?access_token=t"),
        (signed.to_owned(), body.clone())
    );
    assert_eq!(
        request(WeCom, "/send?key=t"),
        ("/send?key=t".to_owned(), body)
    );

    let sign = "nf8qXYDct5R8V0YnauPWm9vbZFHplIurhxxtAjd5AZw=";
    let body = json!({ "msg_type": "text", "content": { "text": text }, "timestamp": "1700000000", "sign": sign });
    assert_eq!(request(Feishu, "/hook/t"), ("/hook/t".to_owned(), body));
}

#[test]
fn alertmanager_and_webhooks_get_the_times_of_each_alert() {
    let alerts = [
        &build_notification("Down", "a", "s", false),
        &build_notification("Down", "b", "s", true),
    ];

    for (base, expected) in [
        ("", "/api/v2/alerts"),
        ("/am/", "/am/api/v2/alerts"),
        ("/api/v2/alerts", "/api/v2/alerts"),
    ] {
        let (path, body) = build_receiver(Alertmanager, base).build_request(&alerts, NOW_MS);
        assert_eq!(path, expected);
        let times = [&body[0]["startsAt"], &body[0]["endsAt"], &body[1]["endsAt"]];
        assert_eq!(
            times,
            [
                "2023-11-14T22:12:20Z",
                "2023-11-14T22:28:20Z",
                "2023-11-14T22:13:20Z"
            ]
        );
    }

    let (_, body) = build_receiver(Webhook, "/").build_request(&alerts, NOW_MS);
    assert_eq!(
        [
            &body["status"],
            &body["alerts"][1]["status"],
            &body["receiver"]
        ],
        ["firing", "resolved", "ops"]
    );
    assert_eq!(
        [&body["alerts"][0]["endsAt"], &body["groupKey"]],
        ["0001-01-01T00:00:00Z", "{}:{alertname=\"Down\"}"]
    );
    assert_eq!(
        [&body["commonLabels"], &body["commonAnnotations"]],
        [&json!({ "alertname": "Down" }), &json!({ "summary": "s" })]
    );

    // Debian's Alertmanager 0.25 returns this fingerprint for the same labels.
    assert_eq!(
        format!("{:016x}", fingerprint(&alerts[0].alert.labels)),
        "a854bc9b71abec83"
    );
}

#[test]
fn many_alerts_are_summarised_in_one_chat_message() {
    let mut notifications = Vec::from_iter(
        (0..600)
            .map(|host| build_notification("Down", &host.to_string(), &"长".repeat(300), false)),
    );
    notifications.push(build_notification("Slow", "a", "a was slow", true));

    assert_eq!(
        [DingTalk, Webhook, Alertmanager].map(|kind| split_into_messages(
            kind,
            &[],
            &notifications
        )
        .len()),
        [1, 2, 2]
    );

    let text = chat_text(WeCom, &split_into_messages(WeCom, &[], &notifications)[0]);
    assert!(
        text.len() <= text_bytes_max(WeCom) && text.contains("[FIRING:600] Down\n"),
        "{text}"
    );
    assert!(
        text.ends_with(
            "[RESOLVED:1] Slow\n- a was slow (host=a)\n596 more: run `diwan metrics alerts`"
        ),
        "{text}"
    );
}

#[test]
fn a_chat_message_shows_the_last_state_of_a_flapping_alert() {
    let [resolved, firing] =
        [true, false].map(|is_resolved| build_notification("A", "a", "s", is_resolved));
    assert!(!chat_text(WeCom, &[&resolved, &firing]).contains("RESOLVED"));
    assert!(chat_text(WeCom, &[&firing, &resolved]).ends_with("[RESOLVED:1] A\n- s (host=a)"));
}

#[test]
fn chat_text_neutralises_mentions_links_and_line_breaks() {
    let summary = "<at user_id=\"all\">x</at> <@u> [a](http://b)\n[FIRING:1] 1 < 2";
    let expected = "- ＜at user_id=\"all\">x＜/at> ＜@u> [a] (http://b) [FIRING:1] 1 < 2 (host=＜b>) since 2023-11-14 22:12 UTC";
    assert_eq!(
        chat_text(WeCom, &[&build_notification("A", "<b>", summary, false)])
            .lines()
            .last(),
        Some(expected)
    );
}

#[test]
fn errors_in_a_response_are_classified_and_have_no_credentials() {
    let rejected = |reason: &str| Err(DeliveryError::Rejected(reason.to_owned()));
    let unavailable = |reason: &str| Err(DeliveryError::Unavailable(reason.to_owned()));

    for (kind, status, body, expected) in [
        (DingTalk, 200, r#"{"errcode":0,"errmsg":"ok"}"#, Ok(())),
        (
            DingTalk,
            200,
            r#"{"errcode":130101,"errmsg":"send too fast"}"#,
            unavailable("error 130101: send too fast"),
        ),
        (
            DingTalk,
            200,
            r#"{"errcode":310000,"errmsg":"token-123 SECsecret"}"#,
            rejected("error 310000: *** ***"),
        ),
        (
            WeCom,
            200,
            r#"{"errcode":45009,"errmsg":"limit"}"#,
            unavailable("error 45009: limit"),
        ),
        (
            WeCom,
            200,
            "<html>",
            rejected("the response has no result code: check the URL"),
        ),
        (Feishu, 200, r#"{"StatusCode":0}"#, Ok(())),
        (
            Feishu,
            400,
            r#"{"code":19021,"msg":"sign match fail"}"#,
            rejected("error 19021: sign match fail"),
        ),
        (Webhook, 204, "", Ok(())),
        (Webhook, 302, "", rejected("HTTP status 302 Found")),
        (
            Webhook,
            429,
            "",
            unavailable("HTTP status 429 Too Many Requests"),
        ),
        (
            Alertmanager,
            503,
            "token-123",
            unavailable("HTTP status 503 Service Unavailable"),
        ),
    ] {
        assert_eq!(
            build_receiver(kind, "/?key=token-123")
                .interpret_response(StatusCode::from_u16(status).unwrap(), body.as_bytes()),
            expected
        );
    }
}

#[test]
fn invalid_settings_are_rejected_without_being_quoted() {
    let valid = || receiver_settings(Webhook, "/");

    for invalid in [
        ReceiverSettings {
            url: "ftp://127.0.0.1/token-123".to_owned(),
            ..valid()
        },
        ReceiverSettings {
            url: "token-123".to_owned(),
            ..valid()
        },
        ReceiverSettings {
            url: "http://a:token-123@127.0.0.1/".to_owned(),
            ..valid()
        },
        ReceiverSettings {
            headers: Some("token-123".to_owned()),
            ..valid()
        },
        ReceiverSettings {
            secret: Some("token-123".to_owned()),
            ..valid()
        },
        ReceiverSettings {
            selector: Some("a=\"b\"} or b{".to_owned()),
            ..valid()
        },
        ReceiverSettings {
            repeat_ms: Some(1),
            ..valid()
        },
    ] {
        assert!(
            !Receiver::new("ops", invalid, Default::default())
                .err()
                .unwrap()
                .to_string()
                .contains("token-123")
        );
    }
}

#[test]
fn a_receiver_selects_alerts_by_labels_and_state() {
    for (selector, skip_resolved, expected) in [
        ("{host!=\"b\"}", false, [true, true, false]),
        ("host=~\"a|b\"", true, [true, false, true]),
    ] {
        let settings = ReceiverSettings {
            selector: Some(selector.to_owned()),
            skip_resolved,
            ..receiver_settings(Webhook, "/")
        };
        let receiver = Receiver::new("ops", settings, Default::default()).unwrap();

        let cases = [("a", false), ("a", true), ("b", false)];
        assert_eq!(
            cases.map(|(host, is_resolved)| receiver.accepts(
                &build_notification("A", host, "", is_resolved),
                &StringPairs::new()
            )),
            expected
        );
    }
}

#[test]
fn a_message_shows_its_times_in_the_zone_of_the_cluster() {
    for (zone, start) in [
        ("Asia/Shanghai", "2023-11-15 06:12 UTC+08:00"),
        ("America/New_York", "2023-11-14 17:12 UTC-05:00"),
        ("UTC", "2023-11-14 22:12 UTC"),
    ] {
        let notification = Notification {
            time_zone: jiff::tz::TimeZone::get(zone).ok(),
            ..build_notification("Down", "a", "a is down", false)
        };
        let text = chat_text(WeCom, &[&notification]);
        assert!(text.ends_with(&format!(" since {start}")), "{text}");
    }
}

#[test]
fn chats_and_emails_have_the_description_and_the_links() {
    let mut notification = build_notification("Down", "a", "a is down", false);
    notification.chart_url = "https://diwan/#/metrics?query=up".to_owned();
    Arc::make_mut(&mut notification.alert)
        .annotations
        .extend(to_pairs(&[
            ("description", "run:\r\nmysql <fix.sql"),
            ("runbook_url", "https://wiki/down"),
        ]));

    let alert = "[FIRING:1] Down\n- a is down (host=a) since 2023-11-14 22:12 UTC\n";
    let links = "Runbook: https://wiki/down\nChart: https://diwan/#/metrics?query=up";
    assert_eq!(
        chat_text(WeCom, &[&notification]),
        format!("Diwan alerts\n{alert}  run:  mysql ＜fix.sql\n{links}")
    );

    // An email keeps the lines and the characters of the description.
    assert_eq!(
        email_content(&[&notification]),
        (
            "[FIRING:1] Down".to_owned(),
            format!("{alert}  run:\n  mysql <fix.sql\n\n{links}\n")
        )
    );
}

#[test]
fn a_full_message_has_the_new_alert_first() {
    let mut notifications = Vec::from_iter((0..200).map(|host| Notification {
        novelty: Novelty::Known,
        ..build_notification(
            ["A", "B"][host % 2],
            &host.to_string(),
            &"长".repeat(100),
            false,
        )
    }));
    notifications[151].novelty = Novelty::New;
    let notifications = Vec::from_iter(&notifications);

    for text in [
        chat_text(WeCom, &notifications),
        email_content(&notifications).1,
    ] {
        let first_alert = text.lines().find(|line| line.starts_with("- "));
        assert!(first_alert.unwrap().contains("host=151"), "{text}");
    }
}

#[test]
fn only_a_new_alert_mentions_people_and_a_label_cannot_mention_all() {
    let mut alert = build_notification("Down", "ann, 13800000000,all,\"><at", "s", false);
    let body = |kind, alert: &Notification| {
        let paging = Paging {
            mention: vec!["bob".to_owned()],
            mention_label: Some("host".to_owned()),
            ..Paging::default()
        };
        let settings = ReceiverSettings {
            paging,
            ..receiver_settings(kind, "/")
        };
        let receiver = Receiver::new("ops", settings, Default::default()).unwrap();
        receiver.build_request(&[alert], NOW_MS).1
    };

    let expected =
        json!({ "atMobiles": ["13800000000"], "atUserIds": ["ann", "bob"], "isAtAll": false });
    assert_eq!(body(DingTalk, &alert)["at"], expected);
    assert_eq!(
        body(WeCom, &alert)["text"]["mentioned_list"],
        json!(["ann", "bob"])
    );
    let text = body(Feishu, &alert)["content"]["text"].to_string();
    assert_eq!(text.matches("<at ").count(), 3, "{text}");

    alert.novelty = Novelty::Known;
    assert_eq!(body(DingTalk, &alert).get("at"), None);
}

#[tokio::test]
async fn a_webhook_may_take_half_a_minute_to_respond() {
    let skip_half_a_minute = async || {
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(30)).await;
        tokio::time::resume();
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let settings = ReceiverSettings {
        url: format!("http://{}/", listener.local_addr().unwrap()),
        ..receiver_settings(Webhook, "")
    };
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        skip_half_a_minute().await;
        let response = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
        stream.write_all(response).await.unwrap();
        stream.read_to_end(&mut Vec::new()).await
    });

    let receiver = Receiver::new("ops", settings, Default::default()).unwrap();
    let notifications = [build_notification("A", "a", "", false)];
    assert_eq!(receiver.send("", &notifications).await, Ok(()));
}
