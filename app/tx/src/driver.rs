//! The task that drives the client state machine with a clock and connections. It runs on a shared
//! network worker.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_net::Workers;
use diwan_wire_seata::{BranchEndRequest, BranchEndResponse, Message};
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout};

use crate::connection::{self, FrameContent};
use crate::counters::{Count, Tally};
use crate::state::{
    ClientStateMachine, Config, Connection, Event, Failure, OrderId, Output, Ticket,
};

/// Executes a branch commit (true) or rollback (false). It always produces a result.
pub(crate) type BranchExecutor = Arc<
    dyn Fn(bool, BranchEndRequest) -> Pin<Box<dyn Future<Output = BranchEndResponse> + Send>>
        + Send
        + Sync,
>;

type ResultSender = oneshot::Sender<Result<Message, Failure>>;

enum Input {
    Request {
        message: Message,
        repeatable: bool,
        result_sender: ResultSender,
    },
    Resource(String),
    Connected(Connection),
    Received(Connection, FrameContent),
    Ended(Connection, String),
    OrderFinished(OrderId, BranchEndResponse),
    /// The handle was dropped.
    Abandoned,
}

/// Handle for sending requests and resources to the driver. Dropping it closes the connections.
pub(crate) struct DriverHandle {
    inputs: mpsc::UnboundedSender<Input>,
}

impl Drop for DriverHandle {
    fn drop(&mut self) {
        let _ = self.inputs.send(Input::Abandoned);
    }
}

impl DriverHandle {
    /// Spawns the driver, which starts connecting.
    pub(crate) fn start(
        config: Config,
        branches: BranchExecutor,
        tally: Arc<Tally>,
    ) -> std::io::Result<Self> {
        let (inputs, input_receiver) = mpsc::unbounded_channel();
        let driver_inputs = inputs.clone();
        Workers::shared()?.spawn(0, move || {
            Driver::new(config, branches, driver_inputs, tally).run(input_receiver)
        });
        Ok(Self { inputs })
    }

    /// Sends a request and waits for the result. Returns `None` if the driver has stopped.
    pub(crate) async fn request(
        &self,
        message: Message,
        repeatable: bool,
    ) -> Option<Result<Message, Failure>> {
        let (result_sender, result_receiver) = oneshot::channel();
        let input = Input::Request {
            message,
            repeatable,
            result_sender,
        };

        self.inputs.send(input).ok()?;
        result_receiver.await.ok()
    }

    /// Sends a request without waiting for the response.
    pub(crate) fn send(&self, message: Message) {
        let (result_sender, _) = oneshot::channel();
        let _ = self.inputs.send(Input::Request {
            message,
            repeatable: true,
            result_sender,
        });
    }

    pub(crate) fn add_resource(&self, name: String) {
        let _ = self.inputs.send(Input::Resource(name));
    }
}

/// Handle to a connection's task.
struct Link {
    number: u64,
    frames: mpsc::UnboundedSender<FrameContent>,
    task: AbortHandle,
}

struct Driver {
    state: ClientStateMachine,
    servers: Vec<String>,
    role: &'static str,
    branches: BranchExecutor,
    tally: Arc<Tally>,
    inputs: mpsc::UnboundedSender<Input>,
    links: BTreeMap<usize, Link>,
    waiting: BTreeMap<Ticket, ResultSender>,
    started_at: Instant,
    abandoned: bool,
}

impl Driver {
    fn new(
        config: Config,
        branches: BranchExecutor,
        inputs: mpsc::UnboundedSender<Input>,
        tally: Arc<Tally>,
    ) -> Self {
        Self {
            servers: config.servers.clone(),
            role: config.role.name(),
            state: ClientStateMachine::new(config, diwan_core_random::random()),
            branches,
            tally,
            inputs,
            links: BTreeMap::new(),
            waiting: BTreeMap::new(),
            started_at: Instant::now(),
            abandoned: false,
        }
    }

    async fn run(mut self, mut inputs: mpsc::UnboundedReceiver<Input>) {
        loop {
            self.state.advance(self.started_at.elapsed());
            for output in self.state.take_outputs() {
                self.perform_output(output);
            }

            if self.abandoned && self.waiting.is_empty() {
                for link in self.links.into_values() {
                    link.task.abort();
                }
                return;
            }

            let next = self.state.next_deadline();
            let wait = next.map_or(Duration::from_secs(3600), |deadline| {
                deadline.saturating_sub(self.started_at.elapsed())
            });
            if let Ok(Some(input)) = timeout(wait, inputs.recv()).await {
                self.handle_input(input);
                while let Ok(input) = inputs.try_recv() {
                    self.handle_input(input);
                }
            }
        }
    }

    fn handle_input(&mut self, input: Input) {
        let now = self.started_at.elapsed();

        match input {
            Input::Request {
                message,
                repeatable,
                result_sender,
            } => {
                let ticket = self.state.request(message, repeatable, now);
                self.waiting.insert(ticket, result_sender);
            }
            Input::Resource(name) => self.state.add_resource(name, now),
            Input::Connected(connection) => self.state.on_connected(connection, now),
            Input::Received(connection, (kind, id, message)) => {
                self.state.on_frame(connection, kind, id, message, now);
            }
            Input::Ended(connection, reason) => {
                self.drop_link(connection);
                self.state.on_connection_ended(connection, &reason, now);
            }
            Input::OrderFinished(order, ended) => {
                self.tally.add_branch(ended.status);
                self.state.on_order_finished(order, &ended, now);
            }
            Input::Abandoned => self.abandoned = true,
        }
    }

    fn perform_output(&mut self, output: Output) {
        match output {
            Output::Dial(connection) => self.dial(connection),
            Output::Send {
                connection,
                kind,
                id,
                message,
            } => {
                if let Some(link) = self.links.get(&connection.server)
                    && link.number == connection.number
                {
                    // If the connection has just closed, the state machine is notified separately.
                    let _ = link.frames.send((kind, id, message));
                }
            }
            Output::Close(connection) => self.drop_link(connection),
            Output::Respond(ticket, result) => {
                if let Some(result_sender) = self.waiting.remove(&ticket) {
                    // The caller may have stopped waiting.
                    let _ = result_sender.send(result);
                }
            }
            Output::Order { order, commit, end } => {
                let work = (self.branches)(commit, end);
                let inputs = self.inputs.clone();
                tokio::task::spawn_local(async move {
                    let _ = inputs.send(Input::OrderFinished(order, work.await));
                });
            }
            Output::Event(event) => self.log_and_count(&event),
        }
    }

    fn dial(&mut self, connection: Connection) {
        let (frames, to_send) = mpsc::unbounded_channel();
        let addr = self.servers[connection.server].clone();
        let [connected_inputs, received_inputs, ended_inputs] = [
            self.inputs.clone(),
            self.inputs.clone(),
            self.inputs.clone(),
        ];

        let task = tokio::task::spawn_local(async move {
            let connected = move || {
                let _ = connected_inputs.send(Input::Connected(connection));
            };
            let received = move |framed| {
                let _ = received_inputs.send(Input::Received(connection, framed));
            };
            let reason = connection::run_connection(addr, connected, to_send, received).await;
            let _ = ended_inputs.send(Input::Ended(connection, reason));
        });

        let link = Link {
            number: connection.number,
            frames,
            task: task.abort_handle(),
        };
        if let Some(older) = self.links.insert(connection.server, link) {
            older.task.abort();
        }
    }

    fn drop_link(&mut self, connection: Connection) {
        if let Some(link) = self.links.get(&connection.server)
            && link.number == connection.number
        {
            link.task.abort();
            self.links.remove(&connection.server);
        }
    }

    /// Logs an event of the connection state, and increments its counter.
    fn log_and_count(&self, event: &Event) {
        let role = self.role;
        let count = match event {
            Event::Registered { server, version } => {
                tracing::info!(role, server, version, "registered with a coordinator");
                Count::Connected
            }
            Event::NotConnected { server, reason } => {
                tracing::warn!(role, server, reason, "no connection to a coordinator");
                Count::NotConnected
            }
            Event::Late { server, id } => {
                tracing::debug!(
                    role,
                    server,
                    id,
                    "ignored a late response from a coordinator"
                );
                Count::Unexpected
            }
            Event::Held { server, end } => {
                tracing::warn!(
                    role,
                    server,
                    xid = end.xid,
                    branch = end.branch_id,
                    "did not start a branch commit or rollback: it is already in progress, or too many are"
                );
                Count::InVain
            }
            Event::Unexpected { server, message } => {
                tracing::warn!(
                    role,
                    server,
                    ?message,
                    "unexpected message from a coordinator"
                );
                Count::Unexpected
            }
        };

        self.tally.increment(count);
    }
}
