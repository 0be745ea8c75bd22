//! The route of a topic across all broker groups, for assignments and for gRPC clients.
//!
//! A remoting client gets its routes from a name server. A consumer that lets the broker assign its
//! queues, and every gRPC client, relies on the broker instead. The broker must therefore also know
//! the groups that have registered only with the external name servers.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/topic/TopicRouteInfoManager.java

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use diwan_wire_rocketmq::{Route, check_topic};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::Federation;
use super::connection::{NameServerConnection, NameServerError};
use crate::api::MessageLog;

/// Maximum age of a cached route.
const CACHE_TIME: Duration = Duration::from_secs(5);
/// Maximum number of cached routes.
const ROUTES_MAX: usize = 20_000;
/// Maximum wait for a name server. Clients wait 3 s for the response that needs the route.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of topics that are looked up concurrently.
const LOOKUPS_MAX: usize = 64;
/// Maximum number of queues that another group may list for a topic. Responses have an entry for
/// each queue.
const QUEUES_MAX: u32 = 65_536;

/// The routes that the external name servers have returned recently.
pub(super) struct RouteCache {
    generation: Mutex<CacheGeneration>,
    lookups: Semaphore,
}

/// Cached routes that expire together.
struct CacheGeneration {
    started: Instant,
    routes: HashMap<String, Arc<OnceCell<Route>>>,
}

impl CacheGeneration {
    fn new() -> Self {
        Self {
            started: Instant::now(),
            routes: HashMap::new(),
        }
    }
}

impl Default for RouteCache {
    fn default() -> Self {
        Self {
            generation: Mutex::new(CacheGeneration::new()),
            lookups: Semaphore::new(LOOKUPS_MAX),
        }
    }
}

impl RouteCache {
    /// Returns the entry of a topic. Concurrent requests share it, so they cause one lookup.
    fn entry(&self, topic: &str) -> Arc<OnceCell<Route>> {
        let mut generation = self.generation.lock();
        if generation.started.elapsed() >= CACHE_TIME || generation.routes.len() >= ROUTES_MAX {
            *generation = CacheGeneration::new();
        }
        generation
            .routes
            .entry(topic.to_owned())
            .or_default()
            .clone()
    }
}

impl Federation {
    /// Merges the routes of the external name servers. One that does not respond is left out.
    async fn query_name_servers(&self, topic: &str) -> Route {
        // The semaphore is never closed.
        let _permit = self.shared.routes.lookups.acquire().await;

        let mut lookups = JoinSet::new();
        for name_server in &self.register_with {
            let query = query_route(
                name_server.clone(),
                self.access_key.clone(),
                topic.to_owned(),
            );
            lookups.spawn(timeout(LOOKUP_TIMEOUT, query));
        }

        let mut merged = Route::default();
        for result in lookups.join_all().await {
            match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(mut route) => {
                    route
                        .queues
                        .retain(|(_, read, write, _)| *read.max(write) <= QUEUES_MAX);
                    merged.merge(&route);
                }
                Err(error) => tracing::debug!(topic, %error, "cannot look up a route"),
            }
        }
        merged
    }
}

async fn query_route(
    name_server: String,
    access_key: Option<(String, String)>,
    topic: String,
) -> Result<Route, NameServerError> {
    let mut connection = NameServerConnection::open(&name_server, access_key).await?;
    connection.query_route(&topic).await
}

impl MessageLog {
    /// Returns the queues of a topic in this cluster and in all other broker groups, ordered by
    /// broker name. The route is empty if no group has the topic.
    pub(in crate::api) async fn route_of_all_groups(&self, topic: &str) -> Route {
        let (local, mut external) =
            tokio::join!(self.topic_route(topic), self.external_route(topic));

        // This node's state is newer than its registrations.
        external
            .queues
            .retain(|(broker, ..)| self.is_other_group(broker));
        let mut route = local.unwrap_or_default();
        route.merge(&external);
        route.queues.sort();
        route
    }

    async fn external_route(&self, topic: &str) -> Route {
        let federation = self.federation();
        if federation.register_with.is_empty() || check_topic(topic).is_err() {
            return Route::default();
        }

        let entry = federation.shared.routes.entry(topic);
        entry
            .get_or_init(|| federation.query_name_servers(topic))
            .await
            .clone()
    }
}
