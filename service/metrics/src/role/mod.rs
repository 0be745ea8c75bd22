//! The `metrics` role: its settings, its port and its start.

mod access;
mod metrics;
mod settings;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::Router;
use axum::http::request::Parts;
use diwan_core_http::server::{DECOMPRESSED_BYTES_MAX, Syntax};
use diwan_core_metrics::Readings;
use diwan_service_role::settings::ConfigError;
use diwan_service_role::{
    Node, PortKind, Prepared, Role, RoleDescriptor, RoleError, Running, Storage, Task, TlsSupport,
};

use crate::api::{OTLP_PATH, WRITE_PATH};
use crate::rules::{self, NotificationContext, RuleIntervals, UnopenedLog};
use crate::scrape::ScrapeOptions;
use crate::{Metrics, Peers};
use settings::Config;

const LISTEN_KEY: &str = "metrics.listen";
/// The class of the requests between nodes.
const PEERS_CLASS: &str = "diwan.metrics";
/// Timeout of a request to another node. After it, the result is marked as incomplete.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of a request that rewrites blocks.
const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(600);

/// The entry for the node's table of roles.
pub static ROLE: RoleDescriptor = RoleDescriptor {
    title: "metrics store",
    off: ("no-metrics", "Disable the metrics store"),
    strict_defaults: &[("login", true)],
    shared_logins: &["login"],
    ports: &[PortKind::new(
        LISTEN_KEY,
        TlsSupport::Full,
        &[&["metrics.write_token_file"], &["metrics.login"]],
    )],
    body_rules,
    logs: &[rules::LOG_NAME],
    admin_body_bytes_max: rules::BODY_BYTES_MAX,
    shared: &["login", "write_token_file"],
    ..RoleDescriptor::new("metrics", Config::KEYS, read_role)
};

fn body_rules(head: &Parts) -> Option<(usize, Syntax)> {
    match head.uri.path() {
        WRITE_PATH => Some((DECOMPRESSED_BYTES_MAX, Syntax::CheckedByRoute)),
        OTLP_PATH => Some((DECOMPRESSED_BYTES_MAX, Syntax::Otlp)),
        _ => None,
    }
}

fn read_role(text: &str) -> Result<Box<dyn Role>, ConfigError> {
    Ok(Box::new(Config::read_and_validate(text)?))
}

impl Role for Config {
    fn is_enabled(&self) -> bool {
        self.enabled
    }

    fn prepare(self: Box<Self>, storage: &Storage) -> Result<Prepared, RoleError> {
        storage.metrics.is_enabled.store(true, Relaxed);
        let (spec, log) = UnopenedLog::new();
        let prepared = Prepared::new(vec![spec], move |node| self.start(node, log));
        // Queries must not wait for a leader. The routes of the rules wait for it themselves.
        Ok(Prepared {
            reads: Vec::new(),
            ..prepared
        })
    }
}

impl Config {
    /// Opens the store, starts the rules and the scrapes, and serves Prometheus' API.
    async fn start(self, node: Node, log: UnopenedLog) -> Result<Metrics, RoleError> {
        let directory = node.data.join("metrics");
        let description = format!("metrics store in {}", directory.display());
        let peers = Peers {
            own_name: node.name.clone(),
            others: node.watch_other_nodes(),
            voters: node.watch_voters(rules::LOG_NAME).await,
            caller: node.cluster.caller(PEERS_CLASS, CALL_TIMEOUT),
            maintenance_caller: node.cluster.caller(PEERS_CLASS, MAINTENANCE_TIMEOUT),
        };
        let metrics = Metrics::open(self.options(directory)?, peers)
            .await
            .map_err(RoleError::io(description))?;

        let peer_handler = metrics.clone();
        node.serve_nodes(PEERS_CLASS, move |request| {
            let peer_handler = peer_handler.clone();
            async move { peer_handler.handle_peer(&request).await }
        });

        // The other roles store their samples and send their alarms through these.
        let _ = node.metrics.service.set(Arc::new(metrics.clone()));
        let _ = node.metrics.notifier.set(Arc::new(metrics.clone()));

        let scrape = self.scrape_options()?;
        let intervals = RuleIntervals {
            evaluation_ms: self.evaluation_interval_ms as i64,
            probe: scrape.interval,
        };
        let console_url = self.external_url.as_ref().unwrap_or(&node.console_url);
        let context = NotificationContext {
            console_url: format!("{}/", console_url.trim_end_matches('/')),
            mailer: node.metrics.mailer.get().cloned(),
            chat_proxy: self.parse_chat_proxy()?,
            config: node.config.clone(),
            time_zone: node.metrics.time_zone.clone(),
        };
        diwan_core_cold::spawn(log.run(metrics.clone(), node.clone(), intervals, context));

        diwan_core_cold::spawn(metrics.clone().watch_for_lost_stores());
        diwan_core_cold::spawn(scrape_when_resumed(metrics.clone(), scrape, node.clone()));

        // A node that existed before this role must not take the port from a Prometheus on its host.
        if !node.is_upgraded || node.ports.is_configured(LISTEN_KEY) {
            let routes = access::guarded_routes(&metrics, &self, &node)?;
            let result = node.serve_http(LISTEN_KEY, self.listen, routes).await;
            node.ports
                .served("metrics store", (LISTEN_KEY, self.listen), result)?;
            if !node.ports.is_in_use(LISTEN_KEY) {
                tracing::info!(listen = %self.listen, "metrics store listening");
            }
        } else {
            node.ports.leave_closed(LISTEN_KEY);
            tracing::info!(
                "Prometheus' API is not served, because the data directory comes from a backup or from a release without the metrics store; set {LISTEN_KEY} to serve it"
            );
        }

        Ok(metrics)
    }
}

/// Runs the scrapes. A paused node scrapes only itself, and only if it forwards no samples.
async fn scrape_when_resumed(metrics: Metrics, options: ScrapeOptions, node: Node) {
    if metrics.forwarder.is_some() {
        node.view.until_resumed().await;
    }
    metrics.scrape_self(node.metrics.clone(), options.interval);

    // An empty node learns only later that the cluster which adds it is paused.
    let until_paused = async || {
        while !node.view.is_paused() {
            tokio::time::sleep(PAUSE_CHECK_INTERVAL).await;
        }
    };
    loop {
        node.view.until_resumed().await;
        tokio::select! {
            () = metrics.clone().run_scraping(options.clone(), node.registry.clone()) => return,
            () = until_paused() => {}
        }
    }
}

impl Running for Metrics {
    fn routes(&self) -> Router {
        self.admin_routes()
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        Box::pin(metrics::collect_readings(self, readings))
    }

    fn stop(&self) -> Task<'_, ()> {
        Box::pin(self.close())
    }
}
