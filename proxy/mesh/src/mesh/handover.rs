//! Moves the sockets and the pending calls between two processes during a hot upgrade.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::pin::pin;
use std::sync::mpsc::{RecvTimeoutError, Sender};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use diwan_core_net::{Address, LateResponses, Listening, Workers};
use tokio::sync::mpsc;

use super::{MeshInner, Port};
use crate::config::Snapshot;
use crate::rpc::CallerChannels;
use crate::upgrade::{self, HandoverChannel, HandoverItem, MovedConnection};
use crate::worker::Worker;

/// The file in `uds_dir` that holds the identity of the proxy that uses the directory.
const IDENTITY_FILE: &str = "diwan-mesh.identity";

const HOSTS_TIMEOUT: Duration = Duration::from_secs(3);
/// The time after `graceful_timeout` in which a replaced process passes on what it has left.
pub(super) const END_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const ADOPTION_POLL_INTERVAL: Duration = Duration::from_millis(10);

type ListeningSockets = BTreeMap<Address, Listening>;

fn send_item(channel: &mut HandoverChannel, item: &HandoverItem) -> io::Result<()> {
    match item {
        HandoverItem::Connection(moved) => channel.send_connection(moved),
        HandoverItem::Response(number, response) => channel.send_response(*number, Some(response)),
        HandoverItem::ResponsesDone(number) => channel.send_response(*number, None),
        HandoverItem::PendingResponses(pending_calls) => {
            channel.send_pending_responses(pending_calls)
        }
    }
}

/// Waits for the lists of the registry, or for the saved ones, and checks each host once. No
/// request of the running process then waits for a list, or goes to a host that it was avoiding.
pub(super) fn prepare_hosts(snapshot: &Snapshot, workers: &Workers) {
    let token = Arc::default();
    for cluster in snapshot
        .all_clusters()
        .into_iter()
        .filter(|it| !it.has_host_list())
    {
        let current = Arc::downgrade(&token);
        workers.spawn(0, move || cluster.run_discovery(current));
    }

    let deadline = Instant::now() + HOSTS_TIMEOUT;
    while Instant::now() < deadline && !snapshot.clusters.values().all(|it| it.has_host_list()) {
        std::thread::sleep(Duration::from_millis(10));
    }

    let (pending, checked) = std::sync::mpsc::channel::<()>();
    for cluster in snapshot.all_clusters() {
        for host in cluster.members().hosts.clone() {
            let cluster = cluster.clone();
            let pending = pending.clone();
            workers.spawn(0, move || async move {
                cluster.check_health_once(&host).await;
                drop(pending);
            });
        }
    }
    drop(pending);
    let _ = checked.recv_timeout(HOSTS_TIMEOUT);
}

/// Asks the running process, if there is one, for its sockets.
///
/// A managed proxy of another group would end that group's service, and one with another state
/// directory could bring back an old file.
pub(super) fn request_sockets(
    directory: &str,
    identity: &str,
) -> io::Result<Option<(HandoverChannel, ListeningSockets)>> {
    diwan_core_directories::create_durably(Path::new(directory))?;
    let handed_over = upgrade::inherit_listeners(directory)?;

    let identity_file = Path::new(directory).join(IDENTITY_FILE);
    let running_identity = std::fs::read_to_string(&identity_file).unwrap_or_default();
    if running_identity == identity {
        return Ok(handed_over);
    }
    if handed_over.is_some() && !running_identity.is_empty() && !identity.is_empty() {
        return Err(io::Error::other(format!(
            "is used by a proxy with {running_identity}: use the same options to replace it, or another uds_dir"
        )));
    }

    std::fs::write(identity_file, identity)?;
    Ok(handed_over)
}

impl MeshInner {
    /// Returns whether the previous process is still passing on its connections. If this process
    /// ended meanwhile, that one would assume a crash, and serve its old configuration again.
    pub(super) fn is_adopting(&self) -> bool {
        let deadline = self.lock().adoption_deadline;
        deadline.is_some_and(|deadline| Instant::now() < deadline)
    }

    /// Receives the open connections of the previous process, and the responses to its in-flight
    /// requests.
    pub(super) fn adopt_connections(&self, mut channel: HandoverChannel) {
        let mut count = 0;
        let mut pending_callers = CallerChannels::new();

        loop {
            match channel.receive_item() {
                Ok(Some(moving)) => {
                    let is_connection = matches!(moving, HandoverItem::Connection(_));
                    count += u32::from(is_connection);
                    self.adopt(moving, &mut pending_callers);
                    if is_connection && channel.acknowledge_connection().is_err() {
                        break;
                    }
                }
                Ok(None) => break,
                Err(error) => {
                    tracing::warn!(%error, "hot upgrade: the previous process did not hand over all connections");
                    break;
                }
            }
        }

        self.lock().adoption_deadline = None;
        tracing::info!(
            connections = count,
            "hot upgrade: took over from the previous process"
        );
    }

    /// Adopts a connection, or forwards a response that was pending when its connection was handed
    /// over.
    fn adopt(&self, item: HandoverItem, pending_callers: &mut CallerChannels) {
        match item {
            HandoverItem::Connection(MovedConnection {
                address,
                handover_id,
                mut connection,
            }) => {
                // A nonzero ID announces responses that will follow for this connection.
                if handover_id > 0 {
                    let (responses, to_write) = mpsc::unbounded_channel();
                    connection.answers = Some(LateResponses {
                        number: handover_id,
                        to_write,
                    });
                    pending_callers.insert(handover_id, responses);
                }

                let state = self.lock();
                let mut ports = state.ports.values();
                // Close the connection if its listener no longer exists. Adoption may fail if the
                // caller has disconnected.
                if let Some(port) = ports.find(|port| port.listener.address == address) {
                    let _ = port.server.adopt(connection);
                }
            }

            HandoverItem::Response(handover_id, response) => {
                if let Some(responses) = pending_callers.get(&handover_id) {
                    let _ = responses.send(response);
                }
            }
            HandoverItem::ResponsesDone(handover_id) => drop(pending_callers.remove(&handover_id)),

            // An upstream connection with pending calls. Its responses go to the adopted callers.
            HandoverItem::PendingResponses(pending) => {
                let calls = pending.calls.iter();
                let callers = calls.filter_map(|call| {
                    Some((call.caller, pending_callers.get(&call.caller)?.clone()))
                });
                let callers = callers.collect();
                self.workers
                    .spawn(0, move || pending.forward_responses(callers));
            }
        }
    }

    /// Hands over the listening sockets and connections to a new process.
    ///
    /// # Errors
    ///
    /// Fails if the new process does not accept them. This process then continues to serve.
    fn hand_over(self: &Arc<Self>, mut channel: HandoverChannel) -> io::Result<()> {
        let sockets = self.clone_listening_sockets()?;
        channel.offer_listeners(&sockets)?;

        // Stop serving. Each port releases its connections into the channel.
        let (ports, snapshot) = {
            let mut state = self.lock();
            state.admin_ports.clear();
            (std::mem::take(&mut state.ports), state.snapshot.clone())
        };

        let (item_sender, released_items) = std::sync::mpsc::channel();
        let graceful_timeout = snapshot.graceful_timeout;
        for port in ports.into_values() {
            let item_sender = item_sender.clone();
            self.admin
                .spawn(0, move || release_port(port, graceful_timeout, item_sender));
        }
        drop(item_sender);

        // Pass each item to the new process. After a failure, this process adopts the remaining
        // items again, without a deadline.
        let mut deadline = Some(Instant::now() + graceful_timeout);
        let mut failure = None;
        let mut pending_callers = CallerChannels::new();
        let mut pending_calls = Vec::new();
        loop {
            let time_left = |deadline: Instant| deadline.saturating_duration_since(Instant::now());
            let item = match (pending_calls.pop(), &failure) {
                (Some(item), _) => Ok(item),
                (None, Some(_)) => released_items
                    .recv()
                    .map_err(|_| RecvTimeoutError::Disconnected),
                (None, None) => {
                    released_items.recv_timeout(deadline.map_or(FINAL_RESPONSES_TIMEOUT, time_left))
                }
            };

            // When the graceful timeout expires, the calls that are still pending move to the new
            // process too.
            let item = match item {
                Ok(item) => item,
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) if deadline.take().is_some() => {
                    pending_calls = self.take_pending_calls();
                    continue;
                }
                Err(RecvTimeoutError::Timeout) => break,
            };

            if failure.is_none() {
                let Err(error) = send_item(&mut channel, &item) else {
                    continue;
                };
                failure = Some(error);
                self.resume_serving(&sockets, snapshot.clone());
            }
            self.adopt(item, &mut pending_callers);
        }

        match failure {
            Some(error) => Err(error),
            None => channel
                .send_done()
                .inspect_err(|_| self.resume_serving(&sockets, snapshot)),
        }
    }

    /// Returns duplicates of all listening sockets, including those of the admin ports.
    fn clone_listening_sockets(&self) -> io::Result<ListeningSockets> {
        let state = self.lock();
        let ports = state
            .ports
            .values()
            .map(|port| (port.listener.address.clone(), &port.socket));
        let admin_ports = state
            .admin_ports
            .iter()
            .map(|(address, admin_ports)| (Address::Tcp(*address), &admin_ports.socket));
        ports
            .chain(admin_ports)
            .map(|(address, socket)| Ok((address, socket.try_clone()?)))
            .collect()
    }

    /// Serves `snapshot` on the same sockets again, after the new process has failed.
    fn resume_serving(self: &Arc<Self>, sockets: &ListeningSockets, snapshot: Arc<Snapshot>) {
        let cloned_sockets = sockets
            .iter()
            .filter_map(|(address, socket)| Some((address.clone(), socket.try_clone().ok()?)));
        let mut state = self.lock();
        state.inherited = cloned_sockets.collect();
        for diagnostic in self
            .serve_snapshot(state, snapshot)
            .err()
            .unwrap_or_default()
        {
            tracing::error!("{diagnostic}");
        }
    }

    /// Collects the upstream connections that still have pending responses.
    fn take_pending_calls(&self) -> Vec<HandoverItem> {
        let (moving_sender, receiver) = std::sync::mpsc::channel();
        for index in 0..self.workers.len() {
            let moving_sender = moving_sender.clone();
            self.workers.spawn(index, move || async move {
                Worker::current().hand_over_calls(&moving_sender)
            });
        }
        drop(moving_sender);
        // The timeout keeps a host that has stopped reading from blocking the handover.
        std::iter::from_fn(|| receiver.recv_timeout(FINAL_RESPONSES_TIMEOUT).ok()).collect()
    }
}

/// Time to wait for the final responses at the end of a handover.
const FINAL_RESPONSES_TIMEOUT: Duration = Duration::from_secs(1);

/// Releases a port's connections, and their pending responses, to the handover channel.
async fn release_port(port: Port, graceful_timeout: Duration, moving_sender: Sender<HandoverItem>) {
    let (released_sender, mut released) = mpsc::unbounded_channel();
    let address = port.listener.address.clone();
    drop(port.socket);

    // Sending cannot fail, because the receiver reads until all senders are dropped.
    let send = |mut connection: diwan_core_net::Released| {
        let responses = connection.answers.take();
        let number = responses.as_ref().map_or(0, |responses| responses.number);
        let moved = MovedConnection {
            address: address.clone(),
            handover_id: number,
            connection,
        };
        let _ = moving_sender.send(HandoverItem::Connection(moved));

        if let Some(mut responses) = responses {
            let moving_sender = moving_sender.clone();
            tokio::task::spawn_local(async move {
                while let Some(response) = responses.to_write.recv().await {
                    let _ = moving_sender.send(HandoverItem::Response(number, response));
                }
                let _ = moving_sender.send(HandoverItem::ResponsesDone(number));
            });
        }
    };

    let mut releasing = pin!(port.server.release(released_sender, graceful_timeout));
    loop {
        tokio::select! {
            () = releasing.as_mut() => break,
            Some(connection) = released.recv() => send(connection),
        }
    }

    while let Ok(connection) = released.try_recv() {
        send(connection);
    }
}

/// Waits for a new process and returns after a successful handover.
pub(super) fn offer_upgrade(inner: &Weak<MeshInner>, listener: &UnixListener) {
    for stream in listener.incoming() {
        let Some(inner) = inner.upgrade() else { return };
        let Ok(stream) = stream else { continue };
        tracing::info!("hot upgrade: a new process requested a handover");
        while inner.is_adopting() {
            std::thread::sleep(ADOPTION_POLL_INTERVAL);
        }

        inner.lock().is_handing_over = true;
        match inner.hand_over(HandoverChannel::new(stream)) {
            Ok(()) => {
                inner.replaced.send_replace(true);
                return;
            }
            Err(error) => {
                inner.lock().is_handing_over = false;
                tracing::error!(%error, "hot upgrade failed; this process continues to serve")
            }
        }
    }
}
