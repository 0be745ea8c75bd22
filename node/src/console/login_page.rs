//! The login form of `console.listen`, in English and Simplified Chinese.

use axum::body::Body;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};

use super::assets::{CONTENT_SECURITY_POLICY, weighted_values};
use crate::access::oidc::Oidc;

/// The message above the form.
pub(crate) enum Alert {
    None,
    WrongPassword,
    /// Single sign-on has failed for this reason.
    Failed(String),
}

/// The English and Chinese text for each placeholder of `login.html`.
const TEXTS: [(&str, [&str; 2]); 4] = [
    ("{language}", ["en", "zh-CN"]),
    ("{name}", ["Name", "用户名"]),
    ("{password}", ["Password", "密码"]),
    ("{log_in}", ["Log in", "登录"]),
];
const WRONG_PASSWORD: [&str; 2] = [
    "Wrong username or password, or this user has no role.",
    "用户名或密码错误，或该用户没有角色。",
];
const FAILED: [&str; 2] = ["Login failed: ", "登录失败："];
const SINGLE_SIGN_ON: [&str; 2] = ["Log in with SSO", "使用单点登录"];

/// Returns whether the browser prefers Chinese to English.
fn prefers_chinese(headers: &HeaderMap) -> bool {
    let mut best = (false, 0.0);
    for (tag, weight) in weighted_values(headers, header::ACCEPT_LANGUAGE) {
        let language = tag.split('-').next().unwrap_or(tag).to_ascii_lowercase();
        if matches!(&*language, "en" | "zh") && weight > best.1 {
            best = (language == "zh", weight);
        }
    }
    best.0
}

fn escape_html(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('"', "&quot;");
    text.replace('<', "&lt;").replace('>', "&gt;")
}

pub(crate) fn render_login_page(
    request: &HeaderMap,
    alert: Alert,
    oidc: Option<&Oidc>,
) -> Response {
    let language = usize::from(prefers_chinese(request));
    let alert = match alert {
        Alert::None => None,
        Alert::WrongPassword => Some(WRONG_PASSWORD[language].to_owned()),
        Alert::Failed(reason) => Some(format!("{}{reason}.", FAILED[language])),
    };
    let alert = alert.map(|alert| format!("<p role=\"alert\">{}</p>", escape_html(&alert)));

    let link = oidc.map(|oidc| {
        format!(
            "<p><a href=\"{}\">{}</a></p>",
            escape_html(&oidc.start_url()),
            SINGLE_SIGN_ON[language]
        )
    });

    let mut text = include_str!("login.html").to_owned();
    for (placeholder, texts) in TEXTS {
        text = text.replace(placeholder, texts[language]);
    }
    let text = text.replace("<!-- sso -->", &link.unwrap_or_default());
    html_response(text.replace("<!-- alert -->", &alert.unwrap_or_default()))
}

pub(crate) fn html_response(text: String) -> Response {
    let policy = CONTENT_SECURITY_POLICY.replace("form-action 'none'", "form-action 'self'");
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8".to_owned()),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    (headers, Body::from(text)).into_response()
}
