//! The stages of a role: configured, prepared and running.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::{fmt, io};

use axum::Router;
use diwan_core_metrics::Readings;
use diwan_storage_archive::Status;
use diwan_storage_log::StateMachine;
use diwan_wire_admin::instances::InstanceConnection;

use crate::settings::ConfigError;
use crate::{ConnectionQuery, Node, Storage, TimedWork};

pub type Task<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A role with validated settings.
pub trait Role: fmt::Debug + Send {
    fn is_enabled(&self) -> bool;

    /// Returns the ports that the role cannot work without, each with its setting. If one of them
    /// has its default address and is in use, the role stays off.
    fn required_ports(&self) -> Vec<(&'static str, SocketAddr)> {
        Vec::new()
    }

    /// Creates the role's state machines. The node calls this before it opens its logs.
    fn prepare(self: Box<Self>, storage: &Storage) -> Result<Prepared, RoleError>;
}

/// Error from starting a role.
#[derive(Debug, thiserror::Error)]
pub enum RoleError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("{0}: {1}")]
    Io(String, io::Error),
}

impl RoleError {
    /// Returns a function that attributes an I/O error to `what`.
    pub fn io(what: impl ToString) -> impl FnOnce(io::Error) -> Self {
        let what = what.to_string();
        move |error| Self::Io(what, error)
    }
}

/// A replicated log that a role needs.
pub struct LogSpec {
    pub name: &'static str,
    /// Creates the state machine on the log's thread.
    pub machine: Box<dyn FnOnce() -> Box<dyn StateMachine> + Send>,
}

impl LogSpec {
    pub fn new(
        name: &'static str,
        machine: impl FnOnce() -> Box<dyn StateMachine> + Send + 'static,
    ) -> Self {
        let machine = Box::new(machine);
        Self { name, machine }
    }
}

/// Starts a role after the node has opened its logs.
pub type Start = Box<dyn FnOnce(Node) -> Task<'static, Result<Box<dyn Running>, RoleError>> + Send>;

/// A role whose state machines exist.
pub struct Prepared {
    pub logs: Vec<LogSpec>,
    /// The logs that must be current before an admin route responds to a GET.
    pub reads: Vec<&'static str>,
    pub start: Start,
}

impl Prepared {
    /// Returns a role that reads all of its `logs`.
    pub fn new<R, F>(logs: Vec<LogSpec>, start: impl FnOnce(Node) -> F + Send + 'static) -> Self
    where
        R: Running + 'static,
        F: Future<Output = Result<R, RoleError>> + Send,
    {
        Self {
            reads: logs.iter().map(|log| log.name).collect(),
            logs,
            start: Box::new(|node| {
                Box::pin(async { Ok(Box::new(start(node).await?) as Box<dyn Running>) })
            }),
        }
    }
}

/// A role that has started.
pub trait Running: Send + Sync {
    /// Returns the admin routes under `/NAME/v1/`.
    fn routes(&self) -> Router;

    /// Adds the role's metrics to `readings`.
    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()>;

    /// Describes each reason for which the role rejects its clients' requests although its logs
    /// work. The cluster's status lists them.
    fn problems(&self) -> Task<'_, Vec<String>> {
        Box::pin(async { Vec::new() })
    }

    /// Describes each credential of the role that allows more than its holders may need, and the
    /// remedy. `diwan security check` prints them.
    fn security_notes(&self) -> Task<'_, Vec<String>> {
        Box::pin(async { Vec::new() })
    }

    /// Returns the status of each log's archive.
    fn archives(&self) -> Vec<(&'static str, Status)> {
        Vec::new()
    }

    /// Returns the role's clients on this node. Their `node` is left empty, and their `socket` must
    /// be unique among the role's connections since the node started.
    fn connections<'a>(&'a self, _: &'a ConnectionQuery) -> Task<'a, Vec<InstanceConnection>> {
        Box::pin(async { Vec::new() })
    }

    /// Returns the recent sockets that the role has closed, because it moved a client or a drained
    /// one was silent.
    fn silent_sockets(&self) -> Task<'_, Vec<String>> {
        Box::pin(async { Vec::new() })
    }

    /// Returns the number of client connections, if any node of the cluster could serve them.
    fn movable_client_count(&self) -> Option<usize> {
        None
    }

    /// Makes some clients reconnect, and returns their number.
    fn move_clients(&self, _: crate::MoveOrder) -> Task<'_, usize> {
        Box::pin(async { 0 })
    }

    /// Returns the role's timers and schedules, with one item for each log.
    fn timed_work(&self) -> Vec<&dyn TimedWork> {
        Vec::new()
    }

    fn stop(&self) -> Task<'_, ()> {
        Box::pin(async {})
    }
}
