//! MOSN's administration over HTTP, and its page for Prometheus. All answers are text, also those that are JSON.

mod dump;
mod stats;
mod switches;

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use diwan_net::Listening;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;

use crate::mesh::Inner;

const APIS: [&str; 12] = [
    "version",
    "config_dump",
    "stats",
    "update_loglevel",
    "enable_log",
    "disable_log",
    "stats_glob",
    "get_loglevel",
    "states",
    "features",
    "env",
    "plugin",
];

const BODY_BYTES_MAX: usize = 4096;

/// Which pages a port has.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Pages {
    Admin,
    /// Only the metrics, at that path.
    Prometheus(String),
}

/// Answers on a port until the configuration has another one.
pub(crate) async fn serve(mesh: Arc<Inner>, pages: Pages, listener: Listening) {
    let Listening::Tcp(listener) = listener else {
        return;
    };
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, "the administration cannot listen"),
    };
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            continue;
        };
        let (mesh, pages) = (mesh.clone(), pages.clone());
        let service = service_fn(move |request| {
            let (mesh, pages) = (mesh.clone(), pages.clone());
            async move { Ok::<_, Infallible>(answer(&mesh, &pages, request).await) }
        });
        tokio::task::spawn_local(async move {
            let mut http = hyper::server::conn::http1::Builder::new();
            let served = http
                .timer(TokioTimer::new())
                .serve_connection(TokioIo::new(stream), service);
            // Who breaks off has no answer to wait for.
            let _ = served.await;
        });
    }
}

async fn answer(
    mesh: &Arc<Inner>,
    pages: &Pages,
    request: Request<Incoming>,
) -> Response<Full<Bytes>> {
    let (status, text) = match pages {
        Pages::Prometheus(path) if request.uri().path() == path => (200, stats::prometheus(mesh)),
        Pages::Prometheus(_) => (404, String::new()),
        Pages::Admin => admin(mesh, request).await,
    };
    let mut answer = Response::new(Full::from(text));
    *answer.status_mut() = StatusCode::from_u16(status).unwrap_or_default();
    let plain = HeaderValue::from_static("text/plain; charset=utf-8");
    answer.headers_mut().insert(CONTENT_TYPE, plain);
    answer
}

async fn admin(mesh: &Arc<Inner>, request: Request<Incoming>) -> (u16, String) {
    let (request, body) = request.into_parts();
    let uri = &request.uri;
    let query: Vec<(&str, &str)> = uri
        .query()
        .unwrap_or_default()
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
        .collect();
    let page = uri.path().strip_prefix("/api/v1/").unwrap_or(uri.path());
    let is_post = request.method == Method::POST;
    match page {
        "reload" if is_post => match mesh.reload() {
            Ok(problems) => (200, lines(&problems) + "the configuration was taken over\n"),
            Err(problems) => (400, lines(&problems) + "nothing was changed\n"),
        },
        "update_loglevel" | "enable_log" | "disable_log" if is_post => {
            match Limited::new(body, BODY_BYTES_MAX).collect().await {
                Ok(body) => switches::log(mesh, page, &body.to_bytes()),
                Err(_) => (400, "{ \"error\": \"read body error\" }".to_owned()),
            }
        }
        "reload" | "update_loglevel" | "enable_log" | "disable_log" => (405, String::new()),
        _ if request.method != Method::GET => (405, String::new()),
        "version" => (
            200,
            concat!("mosn version: diwan-", env!("CARGO_PKG_VERSION")).to_owned(),
        ),
        // 6: running (`mosn/mosn:pkg/stagemanager/stage_manager.go`).
        "states" => (200, format!("pid={}&state=6", std::process::id())),
        "get_loglevel" => {
            let level = mesh.log.borrow().level;
            let levels = switches::LOGS.map(|log| format!("\"{log}\":\"{level}\""));
            (200, format!("{{{}}}", levels.join(",")))
        }
        "features" => {
            let features = [
                "MultiTenantMode",
                "PayLoadLimitEnable",
                "XdsMtlsEnable",
                "auto_config",
            ];
            let features = features.map(|name| format!("\"{name}\": false"));
            (200, format!("{{ {} }}", features.join(", ")))
        }
        "env" => (200, dump::environment(&query)),
        "plugin" => switches::plugin(mesh, &query),
        "config_dump" => match dump::config(&mesh.snapshot(), &query) {
            Some(text) => (200, text),
            None => (500, "{ \"error\": \"internal error\" }".to_owned()),
        },
        "stats" => (200, stats::json(mesh, &query)),
        "stats_glob" => (200, stats::glob(mesh)),
        "/metrics" => (200, stats::prometheus(mesh)),
        _ => {
            let apis = APIS.map(|name| format!("/api/v1/{name}"));
            (200, format!("supported APIs: {}\n", apis.join(" ")))
        }
    }
}

fn lines(problems: &[crate::Diagnostic]) -> String {
    problems
        .iter()
        .map(|problem| format!("{problem}\n"))
        .collect()
}
