//! The protection of a node's ports, below `/security/v1`.

use std::fmt;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The security assessment of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum PortStatus {
    /// Only processes on the node's host can connect.
    Loopback,
    /// The port is authenticated and accepts only TLS.
    Protected,
    /// An allow list limits the port's clients.
    Restricted,
    /// The port is authenticated, but credentials and data can cross the network in plaintext.
    Unencrypted,
    /// The port has neither authentication nor an allow list. Strict mode refuses to start.
    Open,
}

impl PortStatus {
    /// Returns true if the operator should change the port's settings.
    pub fn is_exposed(self) -> bool {
        matches!(self, Self::Unencrypted | Self::Open)
    }
}

impl fmt::Display for PortStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Loopback => "loopback",
            Self::Protected => "protected",
            Self::Restricted => "restricted",
            Self::Unencrypted => "UNENCRYPTED",
            Self::Open => "OPEN",
        })
    }
}

/// The use of TLS on a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Tls {
    /// The port does not use the operator's certificate.
    Off,
    /// The port accepts TLS and plaintext.
    Optional,
    /// The port accepts only TLS.
    Required,
}

/// The response of `GET /security/v1/ports`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SecurityReport {
    pub strict: bool,
    pub ports: Vec<PortReport>,
    /// The credentials that allow more than their holders may need, each with its remedy.
    #[serde(default)]
    pub notes: Vec<String>,
    #[serde(default)]
    pub more: bool,
    pub total: Option<usize>,
}

/// The protection of one listening socket.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PortReport {
    /// The setting that contains the address.
    pub key: String,
    pub address: SocketAddr,
    /// The settings that make clients authenticate. It is empty if some requests need no credential.
    pub authentication: Vec<String>,
    pub tls: Tls,
    pub allow: Vec<String>,
    pub status: PortStatus,
    /// The change that protects an exposed port.
    pub fix: Option<String>,
}
