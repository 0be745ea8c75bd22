//! Applications that have registered. Sentinel's client knows one token server: when that is dead, the leader sends it to a living one.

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

/// The dashboard's: an application registers every 10 s.
const SILENT_MS: u64 = 60_000;
const APPLICATIONS_MAX: usize = 100_000;
/// How long an application has to answer a command.
const COMMAND: Duration = Duration::from_secs(1);
/// The figures of some ten thousand resources.
const RESPONSE_BYTES_MAX: usize = 2 << 20;
/// How long to wait before an application is asked again where it asks for tokens.
const AGAIN_MS: u64 = 300;
/// How long to wait before rules are given again to one that did not take them.
const GIVE_MS: u64 = 2_000;

/// A program with Sentinel's client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Application {
    pub(super) app: String,
    /// Where it takes commands.
    pub(super) ip: IpAddr,
    pub(super) port: u16,
    pub(super) version: String,
}

struct ApplicationState {
    application: Application,
    seen_ms: u64,
    /// When it was last asked where it gets its tokens.
    asked_ms: u64,
    /// The revision of its rules that it was given last, and when it was tried.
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

    /// Those that are to be asked now.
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
    /// Those that do not have the newest rules, of which `revision` tells the number; each is tried once a while.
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

/// Where a client gets its tokens, in the form of `cluster/client/{fetch,modify}Config`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClientConfig {
    server_host: Option<String>,
    server_port: Option<u16>,
    request_timeout: Option<u32>,
}

impl Quota {
    /// An application has registered here: all nodes are told.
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

    /// Gives applications their newest rules.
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

    /// Sends the applications of dead nodes to living ones, and gives all of them their rules.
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
                    tracing::info!(application = %at, %to, "sent to a living token server");
                }
            });
        }
    }
}

/// Moves an application if its token server is one of `dead`; whether it was.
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
    // It is decoded twice there.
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
