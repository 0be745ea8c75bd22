//! The `job` role: the scheduler's settings, port and replicated log.

mod metrics;
mod spans;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use axum::Router;
use axum::http::request::Parts;
use diwan_core_auth::Login;
use diwan_core_http::server::Syntax;
use diwan_core_metrics::Readings;
use diwan_core_net::ClientTls;
use diwan_service_role::settings::ConfigError;
use diwan_service_role::{
    ConnectionQuery, Node, PortKind, Prepared, Role, RoleDescriptor, RoleError, Running, Storage,
    Task, TimedWork, TlsSupport, WithoutMajority, role_section,
};
use diwan_storage_archive::Status;
use diwan_storage_service_host::{Options, Service as _};
use diwan_wire_admin::instances::InstanceConnection;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::api::{
    self, AccessTokens, JobAccess, Jobs, MailSettings, Mailer, SmtpTls, XxlRelease, xxl_web,
};
use crate::state::{Command, Scheduler};

/// Name of the replicated log that holds jobs and runs.
const GROUP: &str = "job";
/// Default address. XXL-JOB and Apollo both use port 8080, so requests are routed by path.
const LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8080);
const PATHS: [&str; 17] = [
    "/job/v1/",
    "/xxl-job-admin/",
    // XXL-JOB has no context path since 3.4.1.
    "/api/registry",
    "/api/callback",
    "/api/addJob",
    "/api/updateJob",
    "/api/removeJob",
    "/api/startJob",
    "/api/stopJob",
    "/api/triggerJob",
    "/login",
    "/logout",
    "/auth/",
    "/jobinfo/",
    "/jobcode/",
    "/jobgroup/",
    "/joblog/",
];

/// The entry for the node's table of roles.
pub static ROLE: RoleDescriptor = RoleDescriptor {
    title: "scheduler",
    off: ("no-job", "Disable the job scheduler"),
    logs: &[GROUP],
    secrets: &["access_token", "accepted_access_token", "smtp_password"],
    strict_defaults: &[("login", true), ("token_manages_jobs", false)],
    shared_logins: &["login"],
    ports: &[
        PortKind::new("job.listen", TlsSupport::Full, &[&["job.access_token"]])
            .without_majority(WithoutMajority::Close)
            .on_loopback_unless(&["access_token"]),
    ],
    body_rules,
    after_restore: Some(|wall_ms| Scheduler::encode(&[Command::Restored { wall_ms }])),
    is_audited,
    admin_body_bytes_max: api::ADMIN_BODY_BYTES_MAX,
    shared: &[
        "login",
        "access_token",
        "accepted_access_token",
        "token_manages_jobs",
        "zone",
    ],
    ..RoleDescriptor::new("job", Config::KEYS, parse_role_config)
};

/// Returns the body limit of the routes that do not use the default.
fn body_rules(head: &Parts) -> Option<(usize, Syntax)> {
    match head.uri.path() {
        "/xxl-job-admin/api/callback" | "/api/callback" => {
            Some((api::CALLBACK_BYTES_MAX, Syntax::CheckedByRoute))
        }
        "/job/v1/import" => Some((api::ADMIN_BODY_BYTES_MAX, Syntax::Json)),
        path if xxl_web::job_api::is_route(path) => Some((api::ADMIN_BODY_BYTES_MAX, Syntax::Json)),
        // A form can triple the size of a script.
        path if xxl_web::is_change(path) => Some((api::ADMIN_BODY_BYTES_MAX, Syntax::Detect)),
        _ => None,
    }
}

fn is_audited(method: &axum::http::Method, path: &str) -> bool {
    // Triggering a run is an application's call, and is not audited.
    let is_object = path.starts_with("/job/v1/") && path != "/job/v1/dump";
    !method.is_safe() && is_object && !path.ends_with("/trigger") || xxl_web::is_change(path)
}

role_section! { job: Config {
    /// run the job scheduler
    enabled: bool = true,
    /// XXL-JOB API for executors
    listen: SocketAddr = LISTEN,
    /// shared secret that must match the executors' accessToken, unless their application has its
    /// own token
    access_token: String = String::new(),
    /// second token that executors may use while the access token is rotated
    accepted_access_token: String = String::new(),
    /// whether the access token may also be used to create, change and run jobs
    token_manages_jobs: bool = true,
    /// let the users of `diwan user` manage jobs on the executor port; other callers need the
    /// access token
    login: bool = false,
    /// PEM file of certificate authorities to trust for https:// executors, alarm webhooks and
    /// the mail server, instead of the system's
    ca_file: Option<PathBuf> = None,
    /// time zone of new cron schedules and of the dates in XXL-JOB's web API, such as
    /// Asia/Shanghai; it overrides the zone that an import or `diwan job zone set` has stored
    zone: String = String::new(),
    /// release of XXL-JOB whose keys the responses have, such as 2.5.0; auto infers it from each
    /// request, and all sends the keys of every release
    xxl_release: String = "auto".to_owned(),
    /// mail server for alarms, as HOST or HOST:PORT
    smtp_server: String = String::new(),
    /// encryption of the connection to the mail server: starttls, tls or none
    smtp_tls: SmtpTls = SmtpTls::Starttls,
    /// user name for the mail server
    smtp_user: String = String::new(),
    /// password for the mail server
    smtp_password: String = String::new(),
    /// sender of alarm emails; the default is smtp_user
    smtp_from: String = String::new(),
} }

fn parse_role_config(text: &str) -> Result<Box<dyn Role>, ConfigError> {
    let table = Config::read(text)?;
    let listen = table.listen;
    if !listen.ip().is_loopback() && table.access_token.is_empty() {
        return Err(ConfigError(format!(
            "job.listen = {listen}: without a token, any client that can connect could \
             receive runs and report results; set job.access_token here and on the executors"
        )));
    }

    table.check_tokens()?;
    table.time_zone()?;
    table.release()?;
    table.mailer()?;
    Ok(Box::new(table))
}

/// Returns the host's time zone. A job stores the name of its zone, so the binary's database must
/// have that name.
fn host_zone() -> TimeZone {
    named_zone(&TimeZone::system(), Timestamp::now()).unwrap_or_else(|| {
        tracing::warn!(
            "the host's time zone has no name, so XXL-JOB's API uses UTC until you run \
             `diwan job zone set`"
        );
        TimeZone::UTC
    })
}

/// Returns a zone of the database with the same times. A copied /etc/localtime has no name.
fn named_zone(zone: &TimeZone, now: Timestamp) -> Option<TimeZone> {
    if let Some(named) = zone.iana_name().and_then(|name| TimeZone::get(name).ok()) {
        return Some(named);
    }

    let offset_s = zone.to_offset(now).seconds();
    let is_fixed = zone.following(now).next().is_none();
    let name = match offset_s / 3_600 {
        0 => "UTC".to_owned(),
        // These names have the opposite sign.
        hours => format!("Etc/GMT{:+}", -hours),
    };
    TimeZone::get(&name)
        .ok()
        .filter(|_| is_fixed && offset_s % 3_600 == 0)
}

impl Role for Config {
    fn is_enabled(&self) -> bool {
        self.enabled
    }

    fn prepare(self: Box<Self>, storage: &Storage) -> Result<Prepared, RoleError> {
        let mailer = self.mailer()?;
        if mailer.has_server() {
            let _ = storage.metrics.mailer.set(std::sync::Arc::new(mailer));
        }

        storage.host(GROUP, Scheduler::default(), move |node, options| {
            self.start(node, options)
        })
    }
}

impl Config {
    fn check_tokens(&self) -> Result<(), ConfigError> {
        for (key, token) in [
            ("job.access_token", &self.access_token),
            ("job.accepted_access_token", &self.accepted_access_token),
        ] {
            if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(ConfigError(format!(
                    "{key}: must contain only visible ASCII characters, because it is sent in an \
                     HTTP header"
                )));
            }
        }

        if self.access_token.is_empty() && !self.accepted_access_token.is_empty() {
            let message = "job.accepted_access_token requires job.access_token";
            return Err(ConfigError(message.to_owned()));
        }
        Ok(())
    }

    fn time_zone(&self) -> Result<Option<TimeZone>, ConfigError> {
        let name = Some(&*self.zone).filter(|name| !name.is_empty());
        let zone = name.map(diwan_wire_xxl::find_zone).transpose();
        zone.map_err(|error| ConfigError(format!("job.zone: {error}")))
    }

    fn release(&self) -> Result<XxlRelease, ConfigError> {
        XxlRelease::parse(&self.xxl_release).ok_or_else(|| {
            ConfigError(format!(
                "job.xxl_release: {:?} is not auto, all, or a release from 2.1.0 to 3.4.x",
                self.xxl_release
            ))
        })
    }

    fn mailer(&self) -> Result<Mailer, ConfigError> {
        let settings = MailSettings {
            server: &self.smtp_server,
            tls: self.smtp_tls,
            user: &self.smtp_user,
            password: &self.smtp_password,
            from: &self.smtp_from,
            ca_file: self.ca_file.as_deref(),
        };
        Mailer::new(&settings).map_err(|error| ConfigError(error.to_string()))
    }

    /// Starts the scheduler, and serves the executor API, XXL-JOB's web API and the admin API on
    /// one port.
    async fn start(self, node: Node, options: Options<Scheduler>) -> Result<Jobs, RoleError> {
        let addr = self.listen;
        let trust = self
            .ca_file
            .as_deref()
            .map(|file| ClientTls::from_files(file, "localhost", None))
            .transpose()
            .map_err(|error| RoleError::Config(ConfigError(format!("job.ca_file: {error}"))))?;

        node.until_routing_loaded().await;
        let jobs = Jobs::start(
            spans::with_run_tracing(options, node.traces.clone()),
            AccessTokens::new(&self.access_token, &self.accepted_access_token),
            trust,
            node.metrics.clone(),
            self.mailer().map_err(RoleError::Config)?,
            node.routing.clone(),
        );
        let zone = self.time_zone().map_err(RoleError::Config)?;
        let jobs = jobs
            .map_err(RoleError::io("the scheduler's thread"))?
            .with_settings(zone.as_ref(), self.token_manages_jobs);

        let scheduler = jobs.clone();
        let cluster_zone = Box::new(move || scheduler.cluster_zone());
        let _ = node.metrics.time_zone.set(cluster_zone);

        let access = JobAccess {
            users: node.users.clone(),
            login: Login::for_cluster_users(&node.users, self.login),
            jobs: jobs.clone(),
        };

        let release = self.release().map_err(RoleError::Config)?;
        let web = xxl_web::web_api_router(
            access.clone(),
            host_zone(),
            release,
            node.ports.audit(addr, "POST"),
        );
        let router = api::executor_api_router(jobs.clone(), release)
            .merge(web)
            .merge(access.protect_routes(jobs.clone().admin_router()));

        let served = node
            .ports
            .serve_under("job.listen", addr, &PATHS, router)
            .await;
        let served = served.map(drop);
        node.ports
            .served("job scheduler", ("job.listen", addr), served)?;

        tracing::info!(%addr, "job scheduler listening");
        Ok(jobs)
    }
}

impl Running for Jobs {
    fn routes(&self) -> Router {
        self.clone().admin_router()
    }

    fn connections<'a>(&'a self, query: &'a ConnectionQuery) -> Task<'a, Vec<InstanceConnection>> {
        Box::pin(async { self.executor_connections(query) })
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        Box::pin(async { metrics::record_metrics(self, readings) })
    }

    fn timed_work(&self) -> Vec<&dyn TimedWork> {
        vec![self]
    }

    fn security_notes(&self) -> Task<'_, Vec<String>> {
        Box::pin(self.describe_shared_token())
    }

    fn archives(&self) -> Vec<(&'static str, Status)> {
        let archive = self.archive().map(|archive| (GROUP, archive.status()));
        archive.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_without_a_name_gets_one_if_its_offset_is_fixed() {
        for (rule, expected) in [
            ("CST-8", Some("Etc/GMT-8")),
            ("UTC0", Some("UTC")),
            ("IST-5:30", None),
            ("EST5EDT,M3.2.0,M11.1.0", None),
        ] {
            let zone = named_zone(&TimeZone::posix(rule).unwrap(), Timestamp::now());
            assert_eq!(
                zone.as_ref().and_then(TimeZone::iana_name),
                expected,
                "{rule}"
            );
        }
    }
}
