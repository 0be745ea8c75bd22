//! Starts and stops an executor.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_http::client::{Origin, UrlError};
use diwan_core_net::admission::CLIENT_CONNECTIONS;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::queues::{CANCEL_GRACE, Queues};
use crate::scheduler::Scheduler;
use crate::{Cancelled, Handler, routes};

/// Maximum number of results that wait for the scheduler. Further runs then wait too.
const REPORTS_MAX: usize = 10_000;
/// The time for which a stopping executor tries to deliver its last results.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The reason why an executor did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The URL of a scheduler or of the executor is invalid.
    #[error(transparent)]
    Url(#[from] UrlError),
    /// The port cannot be bound.
    #[error("the executor cannot listen on {0}: {1}")]
    Listen(String, std::io::Error),
    /// Two handlers have this name.
    #[error("two handlers have the name {0:?}")]
    DuplicateHandler(String),
    /// The executor listens on all addresses, so its URL is unknown.
    #[error("the executor listens on {0}; call `advertise` with the URL that schedulers can reach")]
    NoAddress(SocketAddr),
    /// The executor listens outside loopback without a token.
    #[error("any client could start jobs on {0}; call `token` with the value of job.access_token")]
    NoToken(SocketAddr),
}

/// The settings and handlers of an [`Executor`].
#[must_use]
pub struct Builder {
    app: String,
    schedulers: String,
    listen: String,
    advertise: Option<String>,
    token: String,
    handlers: Vec<Handler>,
}

impl Builder {
    /// Sets the URLs of the scheduler's nodes, separated by commas. The default is
    /// `http://127.0.0.1:8080/xxl-job-admin`.
    pub fn scheduler(self, urls: impl Into<String>) -> Self {
        Self {
            schedulers: urls.into(),
            ..self
        }
    }

    /// Sets the address on which the executor accepts runs. The default is a free port on loopback.
    pub fn listen(self, address: impl Into<String>) -> Self {
        Self {
            listen: address.into(),
            ..self
        }
    }

    /// Sets the URL that the executor registers. The default is that of its listening address.
    pub fn advertise(self, url: impl Into<String>) -> Self {
        Self {
            advertise: Some(url.into()),
            ..self
        }
    }

    /// Sets the access token, which is checked in both directions.
    pub fn token(self, token: impl Into<String>) -> Self {
        Self {
            token: token.into(),
            ..self
        }
    }

    /// Adds a handler.
    pub fn handler(mut self, handler: Handler) -> Self {
        self.handlers.push(handler);
        self
    }

    /// Starts the executor on the current Tokio runtime. It keeps trying to register in the
    /// background, so the scheduler need not be running.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(self) -> Result<Executor, StartError> {
        let nodes = self
            .schedulers
            .split(',')
            .map(|url| Origin::parse(url.trim()));
        let nodes = nodes.collect::<Result<_, _>>()?;

        let mut handlers = HashMap::new();
        for handler in self.handlers {
            if let Some(Handler { name, .. }) = handlers.insert(handler.name.clone(), handler) {
                return Err(StartError::DuplicateHandler(name));
            }
        }

        let listen_error = |error| StartError::Listen(self.listen.clone(), error);
        let listener = TcpListener::bind(&self.listen)
            .await
            .map_err(listen_error)?;
        let address = listener.local_addr().map_err(listen_error)?;
        // Without a token, any host that reaches the port could run jobs.
        if !address.ip().is_loopback() && self.token.is_empty() {
            return Err(StartError::NoToken(address));
        }

        // The scheduler sends runs to this URL, so it cannot be a wildcard address.
        let url = match self.advertise {
            Some(url) => Origin::parse(&url).map(|_| url)?,
            None if address.ip().is_unspecified() => return Err(StartError::NoAddress(address)),
            None => format!("http://{address}/"),
        };

        let (reports, undelivered) = mpsc::channel(REPORTS_MAX);
        let (stop_delivery, stopped) = oneshot::channel();
        let queues = Queues::new(handlers, reports);
        let router = routes::router(queues.clone(), &self.token);
        let mut executor = Executor {
            registration: json!({ "registryGroup": "EXECUTOR", "registryKey": self.app, "registryValue": url }),
            url,
            queues,
            scheduler: Scheduler::new(nodes, self.token),
            server: JoinSet::new(),
            heartbeat: JoinSet::new(),
            delivery: JoinSet::new(),
            stop_delivery,
        };

        // Three tasks serve the scheduler's requests, renew the registration and report results.
        let scheduler = &executor.scheduler;
        executor
            .server
            .spawn(diwan_core_http::server::serve_with_pool(
                &CLIENT_CONNECTIONS,
                listener,
                router,
            ));
        executor.heartbeat.spawn(
            scheduler
                .clone()
                .keep_registered(executor.registration.clone()),
        );
        executor
            .delivery
            .spawn(scheduler.clone().deliver_reports(undelivered, stopped));

        Ok(executor)
    }
}

/// A running executor. Dropping it closes its port and loses undelivered results, so call
/// [`stop`](Self::stop) instead.
#[must_use = "the executor stops when it is dropped"]
pub struct Executor {
    url: String,
    registration: Value,
    queues: Arc<Queues>,
    scheduler: Arc<Scheduler>,
    // Each set has one task, and aborts it when it is dropped.
    server: JoinSet<()>,
    heartbeat: JoinSet<()>,
    delivery: JoinSet<()>,
    stop_delivery: oneshot::Sender<()>,
}

impl Executor {
    /// Starts to configure an executor for the jobs of the application `app`.
    pub fn builder(app: impl Into<String>) -> Builder {
        Builder {
            app: app.into(),
            schedulers: "http://127.0.0.1:8080/xxl-job-admin".to_owned(),
            listen: "127.0.0.1:0".to_owned(),
            advertise: None,
            token: String::new(),
            handlers: Vec::new(),
        }
    }

    /// Returns the URL that the executor registers.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Deregisters the executor and waits up to `grace` for its runs. It then cancels the remaining
    /// runs, and delivers all results.
    pub async fn stop(mut self, grace: Duration) {
        self.heartbeat.shutdown().await;
        self.scheduler
            .call("registryRemove", &self.registration)
            .await;

        let wait_until_idle = async || {
            while !self.queues.close() {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(grace, wait_until_idle()).await.is_err() {
            self.queues.cancel(None, Cancelled::ShuttingDown);
            let _ = timeout(CANCEL_GRACE * 2, wait_until_idle()).await;
        }

        let _ = self.stop_delivery.send(());
        if timeout(DELIVERY_TIMEOUT, self.delivery.join_next())
            .await
            .is_err()
        {
            tracing::warn!("the executor has stopped with undelivered results");
        }
    }
}
