//! The messages that a registry client's driver task receives.

use std::net::SocketAddr;

use diwan_core_net::bolt::ClientEvent;
use diwan_wire_registry::{ReceivedData, RegisterResponse};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use super::servers::ServerListError;
use super::state::{Purpose, RegistId, Ticket};
use crate::client::Provider;

/// A message to the driver task.
pub(super) enum Input {
    Register {
        id: RegistId,
        service: String,
        purpose: Purpose,
    },
    Unregister {
        id: RegistId,
        done_sender: Option<oneshot::Sender<bool>>,
    },
    Servers(Result<Vec<SocketAddr>, ServerListError>),
    /// Result of connecting to a ZooKeeper server.
    Dialed(SocketAddr, Result<TcpStream, String>),
    /// An event of the connection with the given number.
    Connection(u64, ClientEvent),
    Pushed(u64, ReceivedData),
    PushRefused(String),
    Response(Ticket, Result<RegisterResponse, String>),
    /// Result of resolving a list: the service, the list's number, the valid providers, and errors
    /// for the invalid entries.
    ListResolved(String, u64, Vec<Provider>, Vec<String>),
    SnapshotWritten(Result<(), String>),
    /// The last client handle was dropped.
    Abandoned,
}
