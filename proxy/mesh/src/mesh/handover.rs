//! Moves the sockets and the pending calls between two processes during a hot upgrade.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::pin::pin;
use std::sync::mpsc::{RecvTimeoutError, Sender};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use diwan_core_net::{Address, LateAnswers, Listening};
use tokio::sync::mpsc;

use super::{MeshInner, Port};
use crate::rpc::CallerChannels;
use crate::upgrade::{self, HandoverChannel, HandoverItem, MovedConnection};
use crate::worker::Worker;

/// The file in `uds_dir` that holds the identity of the proxy that uses the directory.
const IDENTITY_FILE: &str = "diwan-mesh.identity";

type ListeningSockets = BTreeMap<Address, Listening>;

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

        tracing::info!(
            connections = count,
            "hot upgrade: took over from the previous process"
        );
    }

    /// Adopts a connection, or forwards a response that was pending when its connection was handed
    /// over.
    fn adopt(&self, moving: HandoverItem, pending_callers: &mut CallerChannels) {
        match moving {
            HandoverItem::Connection(MovedConnection {
                address,
                handover_id: number,
                mut connection,
            }) => {
                if number > 0 {
                    let (responses, to_write) = mpsc::unbounded_channel();
                    connection.answers = Some(LateAnswers { number, to_write });
                    pending_callers.insert(number, responses);
                }

                let state = self.lock();
                let mut ports = state.ports.values();
                // Close the connection if its listener no longer exists. Adoption may fail if the
                // caller has disconnected.
                if let Some(port) = ports.find(|port| port.listener.address == address) {
                    let _ = port.server.adopt(connection);
                }
            }

            HandoverItem::Answer(number, response) => {
                if let Some(responses) = pending_callers.get(&number) {
                    let _ = responses.send(response);
                }
            }
            HandoverItem::Answered(number) => drop(pending_callers.remove(&number)),

            HandoverItem::Answers(pending) => {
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
        let sockets = {
            let state = self.lock();
            let ports = state
                .ports
                .values()
                .map(|port| (port.listener.address.clone(), &port.socket));
            let admin_ports = state
                .admin_ports
                .iter()
                .map(|(address, admin_ports)| (Address::Tcp(*address), &admin_ports.socket));
            let sockets = ports
                .chain(admin_ports)
                .map(|(address, socket)| Ok((address, socket.try_clone()?)));
            sockets.collect::<io::Result<BTreeMap<_, _>>>()?
        };
        channel.offer_listeners(&sockets)?;

        let (ports, snapshot) = {
            let mut state = self.lock();
            state.admin_ports.clear();
            (std::mem::take(&mut state.ports), state.snapshot.clone())
        };

        let (moving_sender, moving) = std::sync::mpsc::channel();
        let graceful_timeout = snapshot.graceful_timeout;
        for port in ports.into_values() {
            let moving_sender = moving_sender.clone();
            self.admin.spawn(0, move || {
                release_port(port, graceful_timeout, moving_sender)
            });
        }
        drop(moving_sender);

        let mut deadline = Some(Instant::now() + graceful_timeout);
        let mut failure = None;
        let mut pending_callers = CallerChannels::new();
        let mut pending_calls = Vec::new();
        loop {
            let time_left = |deadline: Instant| deadline.saturating_duration_since(Instant::now());
            let next = match (pending_calls.pop(), &failure) {
                (Some(next), _) => Ok(next),
                (None, Some(_)) => moving.recv().map_err(|_| RecvTimeoutError::Disconnected),
                (None, None) => {
                    moving.recv_timeout(deadline.map_or(FINAL_RESPONSES_TIMEOUT, time_left))
                }
            };

            // When the graceful timeout expires, the calls that are still pending move to the new
            // process too.
            let next = match next {
                Ok(next) => next,
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) if deadline.take().is_some() => {
                    pending_calls = self.take_pending_calls();
                    continue;
                }
                Err(RecvTimeoutError::Timeout) => break,
            };

            if failure.is_none() {
                let sent = match &next {
                    HandoverItem::Connection(moved) => channel.send_connection(moved),
                    HandoverItem::Answer(number, response) => {
                        channel.send_response(*number, Some(response))
                    }
                    HandoverItem::Answered(number) => channel.send_response(*number, None),
                    HandoverItem::Answers(pending_calls) => {
                        channel.send_pending_responses(pending_calls)
                    }
                };
                let Err(error) = sent else { continue };
                // The new process has failed, so resume serving on the same sockets.
                failure = Some(error);
                let cloned_sockets = sockets.iter().filter_map(|(address, socket)| {
                    Some((address.clone(), socket.try_clone().ok()?))
                });
                self.lock().inherited = cloned_sockets.collect();
                for diagnostic in self
                    .apply_snapshot(snapshot.clone())
                    .err()
                    .unwrap_or_default()
                {
                    tracing::error!("{diagnostic}");
                }
            }
            self.adopt(next, &mut pending_callers);
        }

        match failure {
            Some(error) => Err(error),
            None => channel.send_done(),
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
                    let _ = moving_sender.send(HandoverItem::Answer(number, response));
                }
                let _ = moving_sender.send(HandoverItem::Answered(number));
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
