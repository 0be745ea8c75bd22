//! The job API of XXL-JOB 3.5, which applications call with their access token.
//!
//! Its requests are the forms of `/jobinfo` in JSON, so the same functions execute them.
//!
//! Sources: xuxueli/xxl-job:xxl-job-core/src/main/java/com/xxl/job/core/openapi/admin/AdminJobBiz.java,
//! and `AdminJobBizImpl.java` in
//! xuxueli/xxl-job:xxl-job-admin/src/main/java/com/xxl/job/admin/business/scheduler/openapi/impl

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::request::Parts;
use axum::routing::post;
use axum::{Json, Router};
use bytes::Bytes;
use diwan_core_auth::{AuthError, Principal};
use diwan_wire_admin::{ApiError, ErrorCode};
use serde_json::{Value, json};

use super::form::Form;
use super::{CONTEXT_PATH, REJECT_BROWSER_PAGES, WebCall, XxlWebApi, jobs, without_context};
use crate::api::SUBMIT_TIMEOUT;
use crate::api::access::SHARED_TOKEN_DENIED;

const ROUTES: [&str; 6] = [
    "/api/addJob",
    "/api/updateJob",
    "/api/removeJob",
    "/api/startJob",
    "/api/stopJob",
    "/api/triggerJob",
];
/// The fields of the requests. XXL-JOB ignores all others, including `childJobId`.
const FIELDS: [&str; 17] = [
    "id",
    "jobGroup",
    "name",
    "author",
    "alarmEmail",
    "scheduleType",
    "scheduleConf",
    "misfireStrategy",
    "executorRouteStrategy",
    "executorHandler",
    "executorParam",
    "executorBlockStrategy",
    "executorTimeout",
    "executorFailRetryCount",
    "glueType",
    "glueSource",
    "addressList",
];

/// Returns whether a path is a route of this API.
pub(crate) fn is_route(path: &str) -> bool {
    ROUTES.contains(&without_context(path))
}

/// Returns the routes, with and without XXL-JOB's context path.
pub(super) fn routes() -> Router<Arc<XxlWebApi>> {
    let paths = ROUTES
        .iter()
        .flat_map(|path| [(*path).to_owned(), format!("{CONTEXT_PATH}{path}")]);
    paths.fold(Router::new(), |router, path| {
        router.route(&path, post(handle_request))
    })
}

/// Responds with the HTTP status 200 even to an error, because the client throws on any other.
async fn handle_request(
    State(web): State<Arc<XxlWebApi>>,
    head: Parts,
    body: Bytes,
) -> Json<Value> {
    Json(match authenticate_and_execute(&web, head, &body).await {
        Ok(data) => json!({ "code": 200, "msg": "Success", "data": data, "success": true }),
        Err(error) => {
            web.jobs.rejected_forms.fetch_add(1, Relaxed);
            json!({ "code": 500, "msg": error.to_string(), "data": null, "success": false })
        }
    })
}

async fn authenticate_and_execute(
    web: &Arc<XxlWebApi>,
    head: Parts,
    body: &[u8],
) -> Result<Value, ApiError> {
    authenticate(web, &head)?;
    // Another node may just have created the job, or revoked the token.
    web.jobs.host.read_barrier(SUBMIT_TIMEOUT).await;
    let caller = authenticate(web, &head)?;

    let call = WebCall {
        form: Form::from_json(body, &FIELDS)?,
        zone: web.zone(),
        web: web.clone(),
        caller,
        expects_new_lists: true,
        releases: web.release.configured_range(),
    };

    let route = without_context(head.uri.path());
    let result = match route {
        "/api/addJob" => jobs::add_job(&call).await,
        "/api/updateJob" => jobs::update_job_in_its_group(&call).await,
        "/api/removeJob" => jobs::remove_job(&call).await,
        "/api/startJob" => jobs::start_job(&call).await,
        "/api/stopJob" => jobs::stop_job(&call).await,
        // Triggering a run is an application's call, and is not audited.
        _ => return jobs::trigger_job(&call).await.map(|_| Value::Null),
    };

    if let Some(ConnectInfo(from)) = head.extensions.get::<ConnectInfo<SocketAddr>>() {
        let key = if route == "/api/addJob" {
            "jobGroup"
        } else {
            "id"
        };
        let id = call.form.required::<i32>(key).unwrap_or_default();
        (web.audit)(
            *from,
            call.caller.name(),
            &format!("{route}?{key}={id}"),
            result.is_ok(),
        );
    }
    result.map(|mut envelope| envelope["data"].take())
}

/// Returns the caller. The token identifies the application, so `XXL-JOB-APPNAME` is not needed.
fn authenticate(web: &XxlWebApi, head: &Parts) -> Result<Principal, ApiError> {
    let forbidden = |message: &str| ApiError::new(ErrorCode::Forbidden, message);

    match web.access.token_holder(&head.headers) {
        Some(holder) => web
            .access
            .token_principal(&holder)
            .ok_or_else(|| forbidden(SHARED_TOKEN_DENIED)),
        None if web.access.is_open() => {
            let checked = REJECT_BROWSER_PAGES.check(&Request::from_parts(head.clone(), ()));
            checked.map_err(|error| forbidden(&error.to_string()))?;
            Ok(Principal::unrestricted())
        }
        None => {
            AuthError::InvalidToken.counted();
            Err(forbidden(
                "invalid request, accessToken or appname invalid.",
            ))
        }
    }
}
