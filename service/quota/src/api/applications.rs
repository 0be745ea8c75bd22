//! Registered Sentinel applications: pushing their rules and failing them over.
//!
//! A Sentinel client is configured with a single token server. When that node fails, the leader
//! redirects the client to a live node.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;
use std::time::Duration;

use diwan_http::client::{Client, Limits, Origin};
use diwan_http::{Request, StatusCode, Version, header, request};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use super::nodes::Message;
use super::{Quota, lock, now_ms};

/// Time after its last heartbeat at which an application is removed, in milliseconds. Sentinel's
/// dashboard uses the same value, and applications send a heartbeat every 10 s.
const SILENT_MS: u64 = 60_000;
const APPLICATIONS_MAX: usize = 100_000;
/// Timeout for a command sent to an application.
const COMMAND: Duration = Duration::from_secs(1);
/// Maximum size of an application's response, in bytes. It fits the metrics of tens of thousands of
/// resources.
const RESPONSE_BYTES_MAX: usize = 2 << 20;
/// Minimum interval between queries for an application's token server, in milliseconds.
const AGAIN_MS: u64 = 300;
/// Minimum interval between attempts to push rules to an application, in milliseconds.
const GIVE_MS: u64 = 2_000;

/// A process that runs Sentinel's client and has registered by heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Application {
    pub(super) app: String,
    /// IP address of the application's command centre.
    pub(super) ip: IpAddr,
    pub(super) port: u16,
    pub(super) version: String,
}

struct ApplicationState {
    application: Application,
    seen_ms: u64,
    /// Time of the last query for the application's token server, in milliseconds.
    asked_ms: u64,
    /// Revision of the rules that the application last accepted, and the time of the last push
    /// attempt.
    given: (u64, u64),
}

#[derive(Default)]
pub(super) struct Applications(Mutex<HashMap<SocketAddr, ApplicationState>>);

impl Applications {
    pub(super) fn add(&self, application: Application, now_ms: u64) {
        let mut all = lock(&self.0);
        let at = SocketAddr::new(application.ip, application.port);
        if all.len() >= APPLICATIONS_MAX && !all.contains_key(&at) {
            all.retain(|_, seen| now_ms < seen.seen_ms + SILENT_MS);
            if all.len() >= APPLICATIONS_MAX {
                return;
            }
        }
        let (asked_ms, given) = all
            .get(&at)
            .map_or((0, (0, 0)), |seen| (seen.asked_ms, seen.given));
        let seen = ApplicationState {
            application,
            seen_ms: now_ms,
            asked_ms,
            given,
        };
        all.insert(at, seen);
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }

    pub(super) fn all(&self) -> Vec<(Application, u64)> {
        let all = lock(&self.0);
        all.values()
            .map(|seen| (seen.application.clone(), seen.seen_ms))
            .collect()
    }

    /// Removes expired applications, and returns those whose token server is due to be queried.
    fn due(&self, now_ms: u64) -> Vec<SocketAddr> {
        let mut all = lock(&self.0);
        all.retain(|_, seen| now_ms < seen.seen_ms + SILENT_MS);
        let due = all
            .iter_mut()
            .filter(|(_, seen)| now_ms >= seen.asked_ms + AGAIN_MS);
        due.map(|(at, seen)| {
            seen.asked_ms = now_ms;
            *at
        })
        .collect()
    }
}

impl Applications {
    /// Returns the applications that lack their newest rules and are due for a push attempt.
    /// `revision` returns the newest revision for an application name.
    fn without_rules(
        &self,
        revision: impl Fn(&str) -> Option<u64>,
        now_ms: u64,
    ) -> Vec<Application> {
        let mut all = lock(&self.0);
        let lacking = all.values_mut().filter(|seen| {
            let newest = revision(&seen.application.app);
            newest.is_some_and(|newest| newest != seen.given.0) && now_ms >= seen.given.1 + GIVE_MS
        });
        lacking
            .map(|seen| {
                seen.given.1 = now_ms;
                seen.application.clone()
            })
            .collect()
    }

    fn given(&self, at: SocketAddr, revision: u64) {
        if let Some(seen) = lock(&self.0).get_mut(&at) {
            seen.given.0 = revision;
        }
    }
}

/// A Sentinel client's token server settings, in the format of
/// `cluster/client/{fetch,modify}Config`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClientConfig {
    server_host: Option<String>,
    server_port: Option<u16>,
    request_timeout: Option<u32>,
}

impl Quota {
    /// Records an application's heartbeat and forwards it to all other nodes.
    pub(super) fn registered(&self, application: Application) {
        let all = self.inner.all.borrow().clone();
        for node in all.into_iter().filter(|node| *node != self.inner.node) {
            let (quota, told) = (self.clone(), Message::Application(application.clone()));
            self.inner
                .runtime
                .spawn(async move { drop(quota.send(&node, &told).await) });
        }
        self.inner.applications.add(application, now_ms());
    }

    /// Pushes the newest rules to the applications that lack them.
    fn give_all_rules(&self, now_ms: u64) {
        let revisions = self.look(|quotas| {
            let all = quotas.namespaces().keys();
            let all = all.filter_map(|name| Some((name.clone(), quotas.local(name)?.0)));
            all.collect::<HashMap<_, _>>()
        });
        if revisions.is_empty() {
            return;
        }
        let newest = |app: &str| revisions.get(app).copied();
        for application in self.inner.applications.without_rules(newest, now_ms) {
            let quota = self.clone();
            tokio::spawn(async move {
                if let Some(revision) = quota.give_rules(&application).await {
                    let at = SocketAddr::new(application.ip, application.port);
                    quota.inner.applications.given(at, revision);
                }
            });
        }
    }

    /// Pushes rules to applications, and redirects the clients of failed nodes to live ones.
    pub(super) fn look_after_applications(&self) {
        let now_ms = now_ms();
        if self.inner.applications.is_empty() {
            return;
        }
        self.give_all_rules(now_ms);
        let (mut dead, mut living) = (Vec::new(), vec![self.inner.advertise.clone()]);
        for peer in lock(&self.inner.peers).values() {
            if peer.lives(now_ms) {
                living.push(peer.tokens_at.clone())
            } else {
                dead.push(peer.tokens_at.clone())
            }
        }
        if dead.is_empty() {
            return;
        }
        living.sort_unstable();
        for (place, at) in self.inner.applications.due(now_ms).into_iter().enumerate() {
            let (quota, dead) = (self.clone(), dead.clone());
            let to = living[place % living.len()].clone();
            tokio::spawn(async move {
                if move_client(at, &dead, &to).await == Some(true) {
                    lock(&quota.inner.totals).moved += 1;
                    tracing::info!(application = %at, %to, "redirected a Sentinel client to a live token server");
                }
            });
        }
    }
}

/// Redirects an application to `to` if its token server is in `dead`. Returns whether it was
/// redirected, or `None` on error.
async fn move_client(at: SocketAddr, dead: &[String], to: &str) -> Option<bool> {
    let config = command(at, "cluster/client/fetchConfig").await?;
    let mut config: ClientConfig = serde_json::from_str(&config).ok()?;
    let server = format!("{}:{}", config.server_host?, config.server_port?);
    if !dead.contains(&server) {
        return Some(false);
    }
    let (host, port) = to.rsplit_once(':')?;
    config.server_host = Some(host.trim_matches(['[', ']']).to_owned());
    config.server_port = Some(port.parse().ok()?);
    let data = serde_json::to_string(&config).ok()?;
    // Encode twice, because Sentinel decodes the parameter twice.
    let data = utf8_percent_encode(&data, NON_ALPHANUMERIC).to_string();
    let data = utf8_percent_encode(&data, NON_ALPHANUMERIC);
    let answer = command(at, &format!("cluster/client/modifyConfig?data={data}")).await?;
    Some(answer.trim() == "success")
}

/// Sends a command to an application's command centre.
pub(super) async fn command(at: SocketAddr, command: &str) -> Option<String> {
    send(at, Request::get(format!("/{command}")), String::new()).await
}

/// Sends a command with a form, which can be longer than a query.
pub(super) async fn post(at: SocketAddr, command: &str, form: &str) -> Option<String> {
    let request = Request::post(format!("/{command}"))
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    send(at, request, form.to_owned()).await
}

async fn send(at: SocketAddr, request: request::Builder, body: String) -> Option<String> {
    // Sentinel's simple command centre implements only HTTP/1.0.
    let request = request.version(Version::HTTP_10);
    let (client, origin) = (
        Client::default().with_title_case_headers(),
        Origin::plain(at),
    );
    let limits = Limits::new(COMMAND, RESPONSE_BYTES_MAX);
    let response = client.send(&origin, request, body.into(), limits).await;
    let response = response.ok().filter(|it| it.status() == StatusCode::OK)?;
    String::from_utf8(response.into_body().into()).ok()
}
