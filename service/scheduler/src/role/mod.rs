//! The role of a scheduler of jobs: its port, and the group whose log holds jobs and runs.

mod access;
mod metrics;
mod spans;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use axum::Router;
use diwan_archive::Status;
use diwan_metrics::Readings;
use diwan_net::ClientTls;
use diwan_scheduler::api::{self, Jobs};
use diwan_scheduler::state::Scheduler;
use diwan_service_host::Options;
use serde::Deserialize;

use super::role::{Node, Prepared, Role, RoleConfig, Running, Task};
use super::settings::{ConfigError, role_section};
use super::{ServeError, io};

/// The group whose log holds jobs and runs.
pub(crate) const GROUP: &str = "job";
/// XXL-JOB's, which Apollo's clients have, too: the path tells them apart.
const LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8080);
const PATHS: [&str; 2] = ["/xxl-job-admin/", "/job/v1/"];

pub(crate) const ROLE: Role = Role {
    name: "job",
    title: "a scheduler of jobs",
    off: ("no-job", "Schedule no jobs"),
    keys: Config::KEYS,
    logs: &[GROUP],
    came_later: true,
    routes: "\
GET  /job/v1/jobs           scheduled jobs, if this node has them; /{name}; PUT creates or replaces one, DELETE removes it
POST /job/v1/jobs/{name}/{action}     pause, resume, trigger, kill
GET  /job/v1/jobs/{name}/why      ?time=MS: why it ran then, or did not
GET  /job/v1/jobs/{name}/scripts    its last ten scripts
GET  /job/v1/runs           ?job=&state=&after=&limit=&newest=true; /{id}, /{id}/log?from=1
GET  /job/v1/executors
",
    read,
};

role_section! { job: Config {
    enabled: bool = true,
    listen: SocketAddr = LISTEN,
    access_token: String = String::new(),
    token_manages_jobs: bool = true,
    login: bool = false,
    ca_file: Option<PathBuf> = None,
} }

fn read(text: &str) -> Result<Box<dyn RoleConfig>, ConfigError> {
    let table = Config::read(text)?;
    let listen = table.listen;
    if !listen.ip().is_loopback() && table.access_token.is_empty() {
        return Err(ConfigError(format!(
            "job.listen = {listen}: whoever reaches it is given runs and reports results; set job.access_token, and the same at the executors"
        )));
    }
    let is_plain = |byte: u8| byte.is_ascii_graphic();
    if !table.access_token.bytes().all(is_plain) {
        return Err(ConfigError(
            "job.access_token: only visible ASCII characters go into a header".to_owned(),
        ));
    }
    Ok(Box::new(table))
}

impl RoleConfig for Config {
    fn is_enabled(&self) -> bool {
        self.enabled
    }

    fn prepare(self: Box<Self>, node: &Node) -> Result<Prepared, ServeError> {
        node.host(GROUP, Scheduler::default(), move |own, options| {
            self.start(own, options)
        })
    }
}

impl Config {
    async fn start(self, own: Node, options: Options<Scheduler>) -> Result<Jobs, ServeError> {
        let addr = self.listen;
        let trust = self.ca_file.as_deref();
        let trust = trust.map(|file| ClientTls::from_files(file, "localhost", None));
        let trust = trust.transpose();
        let trust =
            trust.map_err(|why| ServeError::Config(ConfigError(format!("job.ca_file: {why}"))))?;
        let jobs = Jobs::start(spans::traced(options), &self.access_token, trust);
        let jobs = jobs.map_err(io("the scheduler's thread"))?;
        let api = access::guard(jobs.clone().operator(), &self, &own.users);
        let router = api::admin(jobs.clone()).merge(api);
        let listens = own
            .http
            .serve_under("job.listen", addr, &PATHS, router)
            .await;
        let listens = listens.map(drop);
        own.ports
            .served("executors", ("job.listen", addr), listens)?;
        tracing::info!(%addr, "scheduled jobs");
        Ok(jobs)
    }
}

impl Running for Jobs {
    fn routes(&self) -> Router {
        self.clone().operator()
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        Box::pin(async { metrics::read(self, readings) })
    }

    fn archives(&self) -> Vec<(&'static str, Status)> {
        let archive = self.archive().map(|one| (GROUP, one.status()));
        archive.into_iter().collect()
    }
}
