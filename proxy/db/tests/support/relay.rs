//! A TCP relay between a proxy and a database that can cut the connections when it sees a given
//! string.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use parking_lot::Mutex;

/// A trigger that a relay waits for.
pub struct Trigger {
    /// String to find in the data that the proxy sends.
    pub word: String,
    /// Whether to close all connections before forwarding the string, and to reject new ones.
    pub cuts: bool,
}

#[derive(Default)]
struct RelayState {
    watch: Option<(Trigger, Sender<()>)>,
    is_cut: bool,
    /// The server for new connections, if it has been changed.
    target: Option<SocketAddr>,
    connections: Vec<TcpStream>,
}

pub struct Relay {
    pub address: SocketAddr,
    state: Arc<Mutex<RelayState>>,
}

impl Relay {
    pub fn start(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(Mutex::new(RelayState::default()));

        let shared = state.clone();
        thread::spawn(move || {
            for client in listener.incoming() {
                let client = client.unwrap();
                let mut state = shared.lock();
                if state.is_cut {
                    continue;
                }
                let Ok(server) = TcpStream::connect(state.target.unwrap_or(server)) else {
                    continue;
                };

                client.set_nodelay(true).unwrap();
                server.set_nodelay(true).unwrap();
                state.connections.push(client.try_clone().unwrap());
                let from_client = client.try_clone().unwrap();
                let to_server = server.try_clone().unwrap();

                let thread_state = shared.clone();
                thread::spawn(move || forward(from_client, to_server, Some(&thread_state)));
                thread::spawn(move || forward(server, client, None));
            }
        });

        Self { address, state }
    }

    /// Sets a trigger. The receiver is notified once when it fires.
    pub fn set_trigger(&self, trigger: Trigger) -> Receiver<()> {
        let (sender, receiver) = channel();
        self.state.lock().watch = Some((trigger, sender));
        receiver
    }

    /// Closes all connections, but keeps accepting new ones.
    pub fn drop_connections(&self) {
        for connection in self.state.lock().connections.drain(..) {
            let _ = connection.shutdown(Shutdown::Both);
        }
    }

    /// Sends new connections to another server, as a change in DNS would.
    pub fn redirect(&self, server: SocketAddr) {
        self.state.lock().target = Some(server);
    }

    /// Makes the database reachable again.
    pub fn restore(&self) {
        self.state.lock().is_cut = false;
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, state: Option<&Mutex<RelayState>>) {
    let mut buffer = [0; 16 << 10];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        let bytes = &buffer[..count];
        if let Some(state) = state {
            let mut state = state.lock();
            let is_triggered = |(trigger, _): &(Trigger, _)| {
                let word = trigger.word.as_bytes();
                bytes.windows(word.len()).any(|part| part == word)
            };
            if state.watch.as_ref().is_some_and(is_triggered)
                && let Some((trigger, sender)) = state.watch.take()
            {
                if trigger.cuts {
                    state.is_cut = true;
                    for connection in state.connections.drain(..) {
                        let _ = connection.shutdown(Shutdown::Both);
                    }
                }
                let _ = sender.send(());
                if trigger.cuts {
                    break;
                }
            }
        }

        if to.write_all(bytes).is_err() {
            break;
        }
    }

    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}
