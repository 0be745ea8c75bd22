//! Attaches logs in an external log store to a node, in place of Raft groups.

use std::rc::Rc;
use std::time::Duration;

use diwan_external_protocol::Failure;
use diwan_runtime::{GroupOptions, NodeHandle};
use tokio::sync::{mpsc, oneshot};

use crate::address::Address;
use crate::client::Client;
use crate::host::{Host, LogOptions, LogStatus, Options};

type Task = Box<dyn FnOnce(&Rc<Host>) + Send>;

/// Thread-safe handle to a node's external logs.
#[derive(Clone)]
pub struct Logs {
    /// Address of the store, without passwords.
    pub engine: String,
    tasks: mpsc::UnboundedSender<Task>,
}

impl Logs {
    /// Starts running the logs of `groups` in the store, on the node's thread.
    ///
    /// Only the name, the state machine and the `plain` flag of each group's options apply. A
    /// request without a response within `timeout` fails with an unknown outcome.
    ///
    /// # Errors
    ///
    /// Fails if the store is unreachable or its configuration is unsuitable for logs.
    pub async fn start(
        node: &NodeHandle,
        address: Address,
        timeout: Duration,
        options: Options,
        groups: Vec<GroupOptions>,
    ) -> Result<Self, Failure> {
        let engine = address.to_string();
        tracing::info!(engine, "using an external log store");
        let (tasks, mut todo) = mpsc::unbounded_channel::<Task>();
        let (tell, told) = oneshot::channel();
        node.run(move |node| {
            // Use weak references so that this task does not keep the node alive.
            let (node, failing) = (Rc::downgrade(node), Rc::downgrade(node));
            tokio::task::spawn_local(async move {
                let logs = groups.into_iter().map(|group| LogOptions {
                    name: group.name,
                    plain: group.plain,
                    machine: group.machine,
                });
                let started = async {
                    let client = Client::connect(&address, timeout).await?;
                    let failed = move |why| {
                        if let Some(node) = failing.upgrade() {
                            node.fail(why);
                        }
                    };
                    Host::start(client, options, logs.collect(), failed).await
                };
                let host = match started.await {
                    Ok(host) => Rc::new(host),
                    Err(failure) => {
                        let _ = tell.send(Err(failure));
                        return;
                    }
                };
                if let Some(node) = node.upgrade() {
                    host.set_clock(node.clock());
                    host.logs().for_each(|(name, log)| node.host(name, log));
                }
                let _ = tell.send(Ok(()));
                while let Some(task) = todo.recv().await {
                    task(&host);
                }
            });
        });
        let started = told.await;
        started.unwrap_or_else(|_| Err(Failure::Unknown("the node has stopped".into())))?;
        Ok(Self { engine, tasks })
    }

    /// Returns the status of each log, or `None` if the node has stopped.
    pub async fn status(&self) -> Option<Vec<LogStatus>> {
        let (tell, told) = oneshot::channel();
        self.run(move |host| drop(tell.send(host.status())));
        told.await.ok()
    }

    /// Waits until this node has caught up with all logs, so that no client is served from an empty
    /// state.
    pub async fn until_read(&self) {
        while !self.read().await {
            tracing::info!("waiting to catch up with the external logs");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn read(&self) -> bool {
        let (tell, mut told) = mpsc::unbounded_channel();
        self.run(move |host| {
            for (_, log) in host.logs() {
                let tell = tell.clone();
                log.read(Box::new(move |result| {
                    let _ = tell.send(result.is_ok());
                }));
            }
        });
        let mut all = true;
        while let Some(one) = told.recv().await {
            all &= one;
        }
        all
    }

    /// Requests a snapshot of a log, which is taken only if this node owns it. Returns whether the
    /// log exists.
    pub async fn snapshot(&self, name: String) -> bool {
        let (tell, told) = oneshot::channel();
        self.run(move |host| {
            let _ = tell.send(host.snapshot(&name));
        });
        told.await.unwrap_or(false)
    }

    /// Gives up all logs so that other nodes can take over. Waits at most `within`.
    pub async fn stop(&self, within: Duration) {
        let (tell, told) = oneshot::channel();
        self.run(move |host| {
            let host = host.clone();
            tokio::task::spawn_local(async move {
                host.stop(within).await;
                let _ = tell.send(());
            });
        });
        let _ = told.await;
    }

    pub(crate) fn run(&self, task: impl FnOnce(&Rc<Host>) + Send + 'static) {
        // The node's thread exits only when the process shuts down.
        let _ = self.tasks.send(Box::new(task));
    }
}
