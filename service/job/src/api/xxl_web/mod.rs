//! The API behind XXL-JOB's web pages, which teams call from scripts.
//!
//! One set of routes serves the releases 2.1 to 3.4. The keys of a response follow the caller's
//! release, and the shape of a list follows the request's paging fields.
//!
//! Source: xuxueli/xxl-job:xxl-job-admin/src/main/java/com/xxl/job/admin/business/controller

pub(crate) mod form;
mod groups;
pub(crate) mod job_api;
mod jobs;
mod release;
mod runs;
mod session;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use bytes::Bytes;
use diwan_core_auth::{AuthError, BrowserPolicy, Principal, Scope, json_rejection};
use diwan_service_role::{AuditHook, ChangeFailed};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::job::ExecutorGroup;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use self::form::Form;
use self::release::ReleaseRange;
pub use self::release::XxlRelease;
use self::session::{NEW_COOKIE, OLD_COOKIE};
use super::admin::{all_groups, require_upgrade};
use super::xxl_admin::CONTEXT_PATH;
use super::{ADMIN_BODY_BYTES_MAX, JobAccess, Jobs, SUBMIT_TIMEOUT};
use crate::state::{Command, Job, Scheduler};

/// The routes that change definitions or runs. They belong in the audit log.
const CHANGE_ROUTES: [&str; 15] = [
    "/jobinfo/add",
    "/jobinfo/insert",
    "/jobinfo/update",
    "/jobinfo/remove",
    "/jobinfo/delete",
    "/jobinfo/start",
    "/jobinfo/stop",
    "/jobcode/save",
    "/jobgroup/save",
    "/jobgroup/insert",
    "/jobgroup/update",
    "/jobgroup/remove",
    "/jobgroup/delete",
    "/joblog/logKill",
    "/joblog/clearLog",
];
const OTHER_ROUTES: [&str; 12] = [
    "/login",
    "/logout",
    "/auth/doLogin",
    "/auth/logout",
    "/jobinfo/pageList",
    "/jobinfo/trigger",
    "/jobinfo/nextTriggerTime",
    "/jobgroup/pageList",
    "/jobgroup/loadById",
    "/joblog/pageList",
    "/joblog/getJobsByGroup",
    "/joblog/logDetailCat",
];
/// Maximum length of a page. Scripts often request more in order to get everything.
const PAGE_MAX: usize = 100_000;
/// GET requests change jobs here, so a port without a login must reject every browser's page.
const REJECT_BROWSER_PAGES: BrowserPolicy = BrowserPolicy {
    serves_pages: false,
    loopback_only: true,
};
const TIME_FORMAT: &str = "%Y-%m-%d %H:%M:%S";

fn without_context(path: &str) -> &str {
    path.strip_prefix(CONTEXT_PATH).unwrap_or(path)
}

/// Returns whether a path is a route of this API that changes something.
pub(crate) fn is_change(path: &str) -> bool {
    CHANGE_ROUTES.contains(&without_context(path))
}

struct XxlWebApi {
    jobs: Jobs,
    access: JobAccess,
    /// The zone that applies while the cluster has none.
    host_zone: TimeZone,
    release: XxlRelease,
    /// Records the changes of the job API, whose objects are named in a JSON body.
    audit: AuditHook,
}

impl XxlWebApi {
    /// Returns the zone of new cron schedules and of all dates without an offset.
    fn zone(&self) -> TimeZone {
        let zone = self.jobs.cluster_zone().map(|name| TimeZone::get(&name));
        zone.and_then(Result::ok)
            .unwrap_or_else(|| self.host_zone.clone())
    }

    /// Returns the releases whose keys the response to a request has.
    fn releases(&self, route: &str, headers: &HeaderMap, form: &Form) -> ReleaseRange {
        // Release cb9f411f always sent all keys, so its clients may read any of them.
        if self.jobs.with_state(Scheduler::has_served_version_3) {
            return self.release.configured_range();
        }
        self.release.infer_from_request(route, headers, form)
    }

    /// Handles a login or logout route, and sets the cookie that belongs to the route's release.
    async fn log_in_or_out(
        &self,
        route: &str,
        head: &Parts,
        form: Result<Form, ApiError>,
    ) -> Response {
        if head.method != Method::POST {
            return StatusCode::METHOD_NOT_ALLOWED.into_response();
        }

        let cookie_name = if route.starts_with("/auth/") {
            NEW_COOKIE
        } else {
            OLD_COOKIE
        };
        let cookie = match form {
            _ if route.ends_with("logout") => self.access.log_out(cookie_name, &head.headers).await,
            Ok(form) => self.access.log_in(&self.jobs, cookie_name, &form).await,
            Err(error) => Err(error),
        };

        let releases = self.releases(route, &head.headers, &Form::default());
        match cookie {
            Ok(cookie) => (
                [(header::SET_COOKIE, cookie)],
                Json(releases.trim_envelope(success_envelope(()))),
            )
                .into_response(),
            Err(error) => failure_response(&self.jobs, releases, &error),
        }
    }
}

/// An authenticated request.
struct WebCall {
    web: Arc<XxlWebApi>,
    caller: Principal,
    form: Form,
    zone: TimeZone,
    /// Whether the caller expects the lists of 3.3 and later.
    expects_new_lists: bool,
    releases: ReleaseRange,
}

/// Returns the routes, with and without XXL-JOB's context path.
pub(crate) fn web_api_router(
    access: JobAccess,
    host_zone: TimeZone,
    release: XxlRelease,
    audit: AuditHook,
) -> Router {
    let paths = CHANGE_ROUTES
        .iter()
        .chain(&OTHER_ROUTES)
        .flat_map(|path| [(*path).to_owned(), format!("{CONTEXT_PATH}{path}")]);
    let handler = get(handle_web_request).post(handle_web_request);
    let router = paths.fold(Router::new(), |router, path| {
        router.route(&path, handler.clone())
    });

    router
        .merge(job_api::routes())
        .layer(DefaultBodyLimit::max(ADMIN_BODY_BYTES_MAX))
        .with_state(Arc::new(XxlWebApi {
            jobs: access.jobs.clone(),
            access,
            host_zone,
            release,
            audit,
        }))
}

/// Returns XXL-JOB's envelope. Release 3.3 renamed `content` to `data`.
fn build_envelope(code: u16, message: Option<String>, content: &Value) -> Value {
    json!({ "code": code, "msg": message, "content": content, "data": content, "success": code == 200 })
}

fn success_envelope(content: impl Into<Value>) -> Value {
    build_envelope(200, None, &content.into())
}

/// Handles every route of XXL-JOB's web API: logs a caller in or out, or authenticates the caller
/// and executes the route.
async fn handle_web_request(
    State(web): State<Arc<XxlWebApi>>,
    head: Parts,
    body: Bytes,
) -> Response {
    if web.access.is_open()
        && let Err(error) = REJECT_BROWSER_PAGES.check(&Request::from_parts(head.clone(), ()))
    {
        return json_rejection(StatusCode::FORBIDDEN, &error.to_string());
    }

    let route = without_context(head.uri.path());
    // The form is parsed only when this future is awaited, which is after authentication.
    let content_type = head
        .headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let form = Form::read(
        head.uri.query().unwrap_or_default(),
        content_type.unwrap_or_default(),
        body,
    );

    if let "/login" | "/logout" | "/auth/doLogin" | "/auth/logout" = route {
        return web.log_in_or_out(route, &head, form.await).await;
    }

    let caller = match web.access.authenticate_caller(&head.headers).await {
        Ok(caller) => caller,
        Err(error @ AuthError::Unavailable) => {
            return json_rejection(StatusCode::SERVICE_UNAVAILABLE, &error.to_string());
        }
        // Scripts recognise an expired login by this redirect.
        Err(error) => {
            let location = format!("{CONTEXT_PATH}/toLogin");
            let body = build_envelope(401, Some(error.to_string()), &Value::Null);
            return (
                StatusCode::FOUND,
                [(header::LOCATION, location)],
                Json(web.release.configured_range().trim_envelope(body)),
            )
                .into_response();
        }
    };

    // A script reads what it has just written, possibly through another node.
    let jobs = web.jobs.clone();
    jobs.host.read_barrier(SUBMIT_TIMEOUT).await;
    let form = form.await;
    let releases = web.releases(
        route,
        &head.headers,
        form.as_ref().unwrap_or(&Form::default()),
    );

    let result = match form {
        Ok(form) => {
            let call = WebCall {
                zone: web.zone(),
                web,
                caller: caller.clone(),
                expects_new_lists: expects_new_lists(&form, &head.headers, releases),
                form,
                releases,
            };
            call.execute(route).await
        }
        Err(error) => Err(error),
    };

    let response = match result {
        Ok(body) => Json(releases.trim_envelope(body)).into_response(),
        Err(error) => failure_response(&jobs, releases, &error),
    };
    (Extension(caller), response).into_response()
}

/// Returns whether the caller expects the lists of 3.3 and later. The names of the paging
/// parameters decide, then the caller's releases, and finally the name of its cookie.
fn expects_new_lists(form: &Form, headers: &HeaderMap, releases: ReleaseRange) -> bool {
    let has_any_field = |names: [&str; 2]| names.iter().any(|name| form.get(name).is_some());
    let has_new_cookie = session::find_cookie(headers, NEW_COOKIE).is_some();

    has_any_field(["offset", "pagesize"])
        || !has_any_field(["start", "length"]) && releases.has_new_lists().unwrap_or(has_new_cookie)
}

/// Counts a failed request, and returns XXL-JOB's response to it: HTTP 200 with the code 500.
fn failure_response(jobs: &Jobs, releases: ReleaseRange, error: &ApiError) -> Response {
    jobs.rejected_forms.fetch_add(1, Relaxed);
    (
        Extension(ChangeFailed),
        Json(releases.trim_envelope(build_envelope(500, Some(error.to_string()), &Value::Null))),
    )
        .into_response()
}

impl WebCall {
    async fn execute(self, route: &str) -> Result<Value, ApiError> {
        match route {
            "/jobinfo/pageList" => jobs::list_jobs(self).await,
            "/jobinfo/add" | "/jobinfo/insert" => jobs::add_job(&self).await,
            "/jobinfo/update" => jobs::update_job(&self).await,
            "/jobinfo/remove" | "/jobinfo/delete" => jobs::remove_job(&self).await,
            "/jobinfo/start" => jobs::start_job(&self).await,
            "/jobinfo/stop" => jobs::stop_job(&self).await,
            "/jobinfo/trigger" => jobs::trigger_job(&self).await,
            "/jobinfo/nextTriggerTime" => jobs::get_next_trigger_times(&self),
            "/jobcode/save" => jobs::save_script(&self).await,
            "/jobgroup/pageList" => groups::list_groups(&self).await,
            "/jobgroup/loadById" => groups::get_group(&self).await,
            "/jobgroup/save" | "/jobgroup/insert" => groups::add_group(&self).await,
            "/jobgroup/update" => groups::update_group(&self).await,
            "/jobgroup/remove" | "/jobgroup/delete" => groups::remove_group(&self).await,
            "/joblog/getJobsByGroup" => jobs::list_jobs_of_group(self).await,
            "/joblog/pageList" => runs::list_runs(self).await,
            "/joblog/logDetailCat" => runs::get_run_log(&self).await,
            "/joblog/logKill" => runs::kill_requested_run(&self).await,
            "/joblog/clearLog" => runs::clear_runs(self).await,
            _ => Err(ApiError::not_found("unknown route")),
        }
    }

    fn jobs(&self) -> &Jobs {
        &self.web.jobs
    }

    fn now_ms(&self) -> u64 {
        self.jobs().host.state().wall_ms()
    }

    async fn submit_change(&self, command: Command) -> Result<u64, ApiError> {
        require_upgrade(self.jobs()).await?;
        Ok(self.jobs().submit_change(command).await?)
    }

    /// Runs a scan over all jobs or runs on a thread for blocking work.
    async fn run_blocking<T: Send + 'static>(
        self,
        scan: impl FnOnce(&Self) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        tokio::task::spawn_blocking(move || scan(&self))
            .await
            .map_err(ApiError::internal)?
    }

    fn may_read(&self, app: &str) -> bool {
        // A workflow has no application, and XXL-JOB's API cannot describe it.
        !app.is_empty() && self.caller.may_read(&Scope::Jobs(app))
    }

    fn require_write(&self, app: &str) -> Result<(), ApiError> {
        self.caller.write(Scope::Jobs(app))?;
        Ok(())
    }

    /// Returns a job that the caller may read. Any other job appears not to exist.
    fn job(&self, id: i32) -> Result<Job, ApiError> {
        let job = self
            .jobs()
            .with_state(|scheduler| scheduler.job_by_id(id).cloned());
        job.filter(|job| self.may_read(job.app()))
            .ok_or_else(|| ApiError::missing("job", id))
    }

    /// Returns a job that the caller may change.
    fn writable_job(&self, id: i32) -> Result<Job, ApiError> {
        let job = self.job(id)?;
        self.require_write(job.app()).map(|()| job)
    }

    /// Returns a group that the caller may read.
    async fn group(&self, id: i32) -> Result<ExecutorGroup, ApiError> {
        let stored = self.jobs().with_state(|scheduler| {
            scheduler
                .groups()
                .iter()
                .find(|group| group.id == id)
                .cloned()
        });
        let group = match stored {
            None => all_groups(self.jobs())
                .await?
                .into_iter()
                .find(|group| group.id == id),
            stored => stored,
        };

        group
            .filter(|group| self.may_read(&group.app))
            .ok_or_else(|| ApiError::missing("jobGroup", id))
    }

    /// Returns the offset and the length of the requested page.
    fn page_window(&self) -> Result<(usize, usize), ApiError> {
        let (offset, length) = if self.expects_new_lists {
            ("offset", "pagesize")
        } else {
            ("start", "length")
        };
        let length = self.form.number(length)?.unwrap_or(10_usize).min(PAGE_MAX);
        Ok((self.form.number(offset)?.unwrap_or(0), length))
    }

    fn page_response(&self, rows: Vec<Value>, total: usize) -> Value {
        if self.expects_new_lists {
            let (offset, length) = self.page_window().unwrap_or_default();
            let page =
                json!({ "data": rows, "total": total, "offset": offset, "pagesize": length });
            json!({ "code": 200, "msg": null, "success": true, "data": page })
        } else {
            json!({ "recordsTotal": total, "recordsFiltered": total, "data": rows })
        }
    }

    /// Returns whether a column passes a filter. MySQL's `LIKE` ignores the letter case.
    fn matches(filter: &str, text: &str) -> bool {
        filter.is_empty() || text.to_lowercase().contains(&filter.to_lowercase())
    }

    fn local_time(&self, ms: u64) -> String {
        let time = Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default();
        self.zone
            .to_datetime(time)
            .strftime(TIME_FORMAT)
            .to_string()
    }

    /// Formats a date as the caller's release of XXL-JOB does.
    fn format_date(&self, ms: u64) -> String {
        if self.expects_new_lists && self.releases.may_have_local_dates() {
            return self.local_time(ms);
        }
        let time = Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default();
        time.strftime("%Y-%m-%dT%H:%M:%S%.3f+00:00").to_string()
    }
}
