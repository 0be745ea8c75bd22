//! Attaches logs in an external log store to a node, in place of Raft groups.

use std::rc::Rc;
use std::time::Duration;

use diwan_storage_external_protocol::Failure;
use diwan_storage_runtime::{GroupOptions, NodeHandle};
use tokio::sync::{mpsc, oneshot};

use crate::address::Address;
use crate::client::Client;
use crate::host::{Host, LogOptions, LogStatus, Options};

type HostTask = Box<dyn FnOnce(&Rc<Host>) + Send>;

/// Thread-safe handle to a node's external logs.
#[derive(Clone)]
pub struct Logs {
    /// Address of the store, without passwords.
    pub engine: String,
    tasks: mpsc::UnboundedSender<HostTask>,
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

        let (tasks, mut task_receiver) = mpsc::unbounded_channel::<HostTask>();
        let (started_sender, started_receiver) = oneshot::channel();

        node.run(move |node| {
            // Use weak references so that this task does not keep the node alive.
            let node_to_fail = Rc::downgrade(node);
            let node = Rc::downgrade(node);
            tokio::task::spawn_local(async move {
                let logs = groups.into_iter().map(|group| LogOptions {
                    name: group.name,
                    plain: group.plain,
                    machine: group.machine,
                });

                let started = async {
                    let client = Client::connect(&address, timeout).await?;
                    let fail_node = move |reason| {
                        if let Some(node) = node_to_fail.upgrade() {
                            node.fail(reason);
                        }
                    };
                    Host::start(client, options, logs.collect(), fail_node).await
                };

                let host = match started.await {
                    Ok(host) => Rc::new(host),
                    Err(failure) => {
                        let _ = started_sender.send(Err(failure));
                        return;
                    }
                };

                if let Some(node) = node.upgrade() {
                    host.set_clock(node.clock());
                    host.logs().for_each(|(name, log)| node.host(name, log));
                }
                let _ = started_sender.send(Ok(()));

                // The host stays on this thread, so the returned handle sends it tasks.
                while let Some(task) = task_receiver.recv().await {
                    task(&host);
                }
            });
        });

        let started = started_receiver.await;
        started.unwrap_or_else(|_| Err(Failure::Unknown("the node has stopped".into())))?;
        Ok(Self { engine, tasks })
    }

    /// Returns the status of each log, or `None` if the node has stopped.
    pub async fn status(&self) -> Option<Vec<LogStatus>> {
        let (sender, receiver) = oneshot::channel();
        self.run_on_host(move |host| drop(sender.send(host.status())));
        receiver.await.ok()
    }

    /// Waits until this node has caught up with all logs, so that no client is served from an empty
    /// state.
    pub async fn until_read(&self) {
        while !self.is_caught_up().await {
            tracing::info!("waiting to catch up with the external logs");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn is_caught_up(&self) -> bool {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        self.run_on_host(move |host| {
            for (_, log) in host.logs() {
                let sender = sender.clone();
                log.read(Box::new(move |result| {
                    let _ = sender.send(result.is_ok());
                }));
            }
        });

        let mut all_confirmed = true;
        while let Some(is_confirmed) = receiver.recv().await {
            all_confirmed &= is_confirmed;
        }
        all_confirmed
    }

    /// Requests a snapshot of a log, which is taken only if this node owns it. Returns whether the
    /// log exists.
    pub async fn snapshot(&self, name: String) -> bool {
        let (sender, receiver) = oneshot::channel();
        self.run_on_host(move |host| {
            let _ = sender.send(host.snapshot(&name));
        });
        receiver.await.unwrap_or(false)
    }

    /// Gives up all logs so that other nodes can take over. Waits at most `timeout`.
    pub async fn stop(&self, timeout: Duration) {
        let (sender, receiver) = oneshot::channel();
        self.run_on_host(move |host| {
            let host = host.clone();
            tokio::task::spawn_local(async move {
                host.stop(timeout).await;
                let _ = sender.send(());
            });
        });
        let _ = receiver.await;
    }

    pub(crate) fn run_on_host(&self, task: impl FnOnce(&Rc<Host>) + Send + 'static) {
        // The node's thread exits only when the process shuts down.
        let _ = self.tasks.send(Box::new(task));
    }
}
