use std::sync::{Arc, Weak};
use std::time::Duration;

use diwan_net::Address;
use http_body_util::Empty;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use super::{Cluster, Host};
use crate::config::Section;
use crate::rpc::{self, Codec};

/// The `health_check` settings of a cluster.
#[derive(Debug)]
pub(crate) struct HealthCheck {
    question: Probe,
    timeout: Duration,
    interval: Duration,
    jitter: Duration,
    initial_delay: Duration,
    healthy_threshold: u32,
    unhealthy_threshold: u32,
}

#[derive(Debug)]
enum Probe {
    /// Checks that the host accepts a connection.
    Connect,
    /// Checks that the host responds to a heartbeat.
    Heartbeat(&'static dyn Codec),
    Http {
        method: String,
        path: String,
        domain: Option<String>,
        port: Option<u16>,
        /// Inclusive ranges of status codes that count as healthy.
        codes: Vec<(u16, u16)>,
    },
}

impl HealthCheck {
    pub(crate) fn read(section: &Section<'_>) -> Option<Self> {
        section.not_needed(&["service_name"]);
        let protocol = section.text("protocol").unwrap_or_default();
        let config = section.section("check_config");
        let http = config
            .as_ref()
            .and_then(|config| config.section("http_check_config"));
        let mut own_timeout = None;
        let question = match protocol.to_ascii_lowercase().as_str() {
            "http1" => {
                let text = |key| http.as_ref().and_then(|http| http.text(key));
                let codes = http
                    .as_ref()
                    .map(|http| http.sections("codes"))
                    .unwrap_or_default();
                let codes = codes.iter().map(|range| {
                    let first = range.number("start").unwrap_or(200);
                    (first, range.number("end").unwrap_or(first))
                });
                let mut codes: Vec<_> = codes.collect();
                if codes.is_empty() {
                    codes.push((200, 200));
                }
                if let Some(http) = &http {
                    http.not_needed(&["scheme"]);
                    own_timeout = http.duration("timeout");
                }
                Probe::Http {
                    method: text("method").unwrap_or("GET").to_owned(),
                    path: text("path").unwrap_or("/").to_owned(),
                    domain: text("domain").map(str::to_owned),
                    port: http
                        .as_ref()
                        .and_then(|http| http.number("port"))
                        .filter(|&port| port > 0),
                    codes,
                }
            }
            other => match rpc::codec(other) {
                Some(codec) => Probe::Heartbeat(codec),
                None => Probe::Connect,
            },
        };
        let interval = section.duration("interval");
        let has_any = interval.is_some() || !protocol.is_empty() || section.has("timeout");
        has_any.then(|| Self {
            question,
            timeout: own_timeout
                .or(section.duration("timeout"))
                .unwrap_or(Duration::from_secs(1)),
            interval: interval.unwrap_or(Duration::from_secs(15)),
            jitter: section.duration("interval_jitter").unwrap_or_default(),
            initial_delay: section
                .duration("initial_delay_seconds")
                .unwrap_or_default(),
            healthy_threshold: section.number("healthy_threshold").unwrap_or(1).max(1),
            unhealthy_threshold: section.number("unhealthy_threshold").unwrap_or(1).max(1),
        })
    }

    async fn is_good(&self, host: &Host) -> bool {
        let asking = async {
            match &self.question {
                Probe::Connect => self.connect(host, None).await.map(drop),
                Probe::Heartbeat(codec) => {
                    let mut socket = self.connect(host, None).await?;
                    let mut frame = Vec::new();
                    codec.write_heartbeat(&mut frame, 1);
                    socket.write_all(&frame).await.ok()?;
                    // Any response counts, because a server that cannot parse the heartbeat closes
                    // the connection.
                    (socket.read(&mut [0; 64]).await.ok()? > 0).then_some(())
                }
                Probe::Http {
                    method,
                    path,
                    domain,
                    port,
                    codes,
                } => {
                    let socket = TokioIo::new(self.connect(host, *port).await?);
                    let (mut sender, connection) =
                        hyper::client::conn::http1::handshake(socket).await.ok()?;
                    let request = hyper::Request::builder()
                        .method(method.as_str())
                        .uri(path)
                        .header("host", domain.as_ref().unwrap_or(&host.address))
                        .body(Empty::<bytes::Bytes>::new())
                        .ok()?;
                    let answer = tokio::select! {
                        answer = sender.send_request(request) => answer.ok()?,
                        _ = connection => return None,
                    };
                    let code = answer.status().as_u16();
                    let good = codes
                        .iter()
                        .any(|&(first, last)| (first..=last).contains(&code));
                    good.then_some(())
                }
            }
        };
        matches!(timeout(self.timeout, asking).await, Ok(Some(())))
    }

    async fn connect(&self, host: &Host, port: Option<u16>) -> Option<diwan_net::Socket> {
        let mut addr = host.addr.clone()?;
        if let (Some(port), Address::Tcp(addr)) = (port, &mut addr) {
            addr.set_port(port);
        }
        let connecting = host.dialer.connect(addr, host.client_tls(), self.timeout);
        connecting.await.ok()
    }
}

/// Checks a host periodically while it is in the cluster and the configuration is `current`.
pub(crate) async fn check_health(current: Weak<()>, cluster: Arc<Cluster>, host: Arc<Host>) {
    let Some(check) = &cluster.health_check else {
        return;
    };
    sleep(check.initial_delay).await;
    let mut changes = 0;
    while current.strong_count() > 0 && !host.has_left() {
        let good = check.is_good(&host).await;
        host.checked(good);
        if good == host.is_healthy() {
            changes = 0;
        } else {
            changes += 1;
        }
        let threshold = if good {
            check.healthy_threshold
        } else {
            check.unhealthy_threshold
        };
        if changes >= threshold && host.set_healthy(good) {
            changes = 0;
            let (cluster, host) = (&cluster.name, &host.address);
            if good {
                tracing::info!(cluster, host, "host is healthy again");
            } else {
                tracing::warn!(
                    cluster,
                    host,
                    "host failed its health checks and receives no requests"
                );
            }
        }
        // Add jitter so that the hosts are not all checked at the same time.
        let jitter = check.jitter.mul_f64((host.id % 16) as f64 / 16.0);
        sleep(check.interval + jitter).await;
    }
}
