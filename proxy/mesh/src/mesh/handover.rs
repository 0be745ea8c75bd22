//! Moves the sockets and the pending calls between two processes during a hot upgrade.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::pin::pin;
use std::sync::mpsc::{RecvTimeoutError, Sender};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use diwan_net::{Address, LateAnswers, Listening};
use tokio::sync::mpsc;

use super::{Inner, Port};
use crate::rpc::Callers;
use crate::upgrade::{self, Channel, Moved, Moving};
use crate::worker::Worker;

/// The file in `uds_dir` that holds the identity of the proxy that uses the directory.
const IDENTITY_FILE: &str = "diwan-mesh.identity";

type Sockets = BTreeMap<Address, Listening>;

/// Asks the running process, if there is one, for its sockets.
///
/// A managed proxy of another group would end that group's service, and one with another state
/// directory could bring back an old file.
pub(super) fn request_sockets(
    folder: &str,
    identity: &str,
) -> io::Result<Option<(Channel, Sockets)>> {
    diwan_directories::create_durably(Path::new(folder))?;
    let handed_over = upgrade::inherit(folder)?;

    let identity_file = Path::new(folder).join(IDENTITY_FILE);
    let running = std::fs::read_to_string(&identity_file).unwrap_or_default();
    if running == identity {
        return Ok(handed_over);
    }
    if handed_over.is_some() && !running.is_empty() && !identity.is_empty() {
        return Err(io::Error::other(format!(
            "is used by a proxy with {running}: use the same options to replace it, or another uds_dir"
        )));
    }

    std::fs::write(identity_file, identity)?;
    Ok(handed_over)
}

impl Inner {
    /// Receives the open connections of the previous process, and the responses to its in-flight
    /// requests.
    pub(super) fn adopt_connections(&self, mut channel: Channel) {
        let mut count = 0;
        let mut later = Callers::new();
        loop {
            match channel.receive_moving() {
                Ok(Some(moving)) => {
                    let is_connection = matches!(moving, Moving::Connection(_));
                    count += u32::from(is_connection);
                    self.adopt(moving, &mut later);
                    if is_connection && channel.taken().is_err() {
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
    fn adopt(&self, moving: Moving, later: &mut Callers) {
        match moving {
            Moving::Connection(Moved {
                address,
                number,
                mut connection,
            }) => {
                if number > 0 {
                    let (responses, to_write) = mpsc::unbounded_channel();
                    connection.answers = Some(LateAnswers { number, to_write });
                    later.insert(number, responses);
                }
                let state = self.lock();
                let mut ports = state.ports.values();
                // Close the connection if its listener no longer exists. Adoption may fail if the
                // caller has disconnected.
                if let Some(port) = ports.find(|port| port.listener.address == address) {
                    let _ = port.server.adopt(connection);
                }
            }
            Moving::Answer(number, answer) => {
                if let Some(responses) = later.get(&number) {
                    let _ = responses.send(answer);
                }
            }
            Moving::Answered(number) => drop(later.remove(&number)),
            Moving::Answers(due) => {
                let calls = due.calls.iter();
                let callers =
                    calls.filter_map(|call| Some((call.caller, later.get(&call.caller)?.clone())));
                let callers = callers.collect();
                self.workers.spawn(0, move || due.pass_on(callers));
            }
        }
    }

    /// Hands over the listening sockets and connections to a new process.
    ///
    /// # Errors
    ///
    /// Fails if the new process does not accept them. This process then continues to serve.
    fn hand_over(self: &Arc<Self>, mut channel: Channel) -> io::Result<()> {
        let sockets = {
            let state = self.lock();
            let ports = state
                .ports
                .values()
                .map(|port| (port.listener.address.clone(), &port.socket));
            let pages = state
                .pages
                .iter()
                .map(|(address, pages)| (Address::Tcp(*address), &pages.socket));
            let sockets = ports
                .chain(pages)
                .map(|(address, socket)| Ok((address, socket.try_clone()?)));
            sockets.collect::<io::Result<BTreeMap<_, _>>>()?
        };
        channel.offer_listeners(&sockets)?;

        let (ports, snapshot) = {
            let mut state = self.lock();
            state.pages.clear();
            (std::mem::take(&mut state.ports), state.snapshot.clone())
        };
        let (to, moving) = std::sync::mpsc::channel();
        let within = snapshot.graceful_timeout;
        for port in ports.into_values() {
            let to = to.clone();
            self.admin.spawn(0, move || release_port(port, within, to));
        }
        drop(to);
        let mut until = Some(Instant::now() + within);
        let mut failure = None;
        let mut later = Callers::new();
        let mut due = Vec::new();
        loop {
            let left = |until: Instant| until.saturating_duration_since(Instant::now());
            let next = match (due.pop(), &failure) {
                (Some(next), _) => Ok(next),
                (None, Some(_)) => moving.recv().map_err(|_| RecvTimeoutError::Disconnected),
                (None, None) => moving.recv_timeout(until.map_or(LAST_ANSWERS, left)),
            };
            let next = match next {
                Ok(next) => next,
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) if until.take().is_some() => {
                    due = self.take_calls();
                    continue;
                }
                Err(RecvTimeoutError::Timeout) => break,
            };
            if failure.is_none() {
                let sent = match &next {
                    Moving::Connection(moved) => channel.send_connection(moved),
                    Moving::Answer(number, answer) => channel.send_answer(*number, Some(answer)),
                    Moving::Answered(number) => channel.send_answer(*number, None),
                    Moving::Answers(due) => channel.send_due(due),
                };
                let Err(error) = sent else { continue };
                // The new process has failed, so resume serving on the same sockets.
                failure = Some(error);
                let again = sockets
                    .iter()
                    .filter_map(|(a, socket)| Some((a.clone(), socket.try_clone().ok()?)));
                self.lock().inherited = again.collect();
                for problem in self.take_over(snapshot.clone()).err().unwrap_or_default() {
                    tracing::error!("{problem}");
                }
            }
            self.adopt(next, &mut later);
        }
        match failure {
            Some(error) => Err(error),
            None => channel.done(),
        }
    }

    /// Collects the upstream connections that still have pending responses.
    fn take_calls(&self) -> Vec<Moving> {
        let (to, due) = std::sync::mpsc::channel();
        for index in 0..self.workers.len() {
            let to = to.clone();
            self.workers.spawn(
                index,
                move || async move { Worker::current().move_calls(&to) },
            );
        }
        drop(to);
        // The timeout keeps a host that has stopped reading from blocking the handover.
        std::iter::from_fn(|| due.recv_timeout(LAST_ANSWERS).ok()).collect()
    }
}

/// Time to wait for the final responses at the end of a handover.
const LAST_ANSWERS: Duration = Duration::from_secs(1);

/// Releases a port's connections, and their pending responses, to the handover channel.
async fn release_port(port: Port, within: Duration, to: Sender<Moving>) {
    let (one, mut released) = mpsc::unbounded_channel();
    let address = port.listener.address.clone();
    drop(port.socket);
    // Sending cannot fail, because the receiver reads until all senders are dropped.
    let send = |mut connection: diwan_net::Released| {
        let responses = connection.answers.take();
        let number = responses.as_ref().map_or(0, |responses| responses.number);
        let moved = Moved {
            address: address.clone(),
            number,
            connection,
        };
        let _ = to.send(Moving::Connection(moved));
        if let Some(mut responses) = responses {
            let to = to.clone();
            tokio::task::spawn_local(async move {
                while let Some(answer) = responses.to_write.recv().await {
                    let _ = to.send(Moving::Answer(number, answer));
                }
                let _ = to.send(Moving::Answered(number));
            });
        }
    };
    let mut releasing = pin!(port.server.release(one, within));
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
pub(super) fn offer_upgrade(inner: &Weak<Inner>, listener: &UnixListener) {
    for stream in listener.incoming() {
        let Some(inner) = inner.upgrade() else { return };
        let Ok(stream) = stream else { continue };
        tracing::info!("hot upgrade: a new process requested a handover");
        inner.lock().is_handing_over = true;
        match inner.hand_over(Channel::new(stream)) {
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
