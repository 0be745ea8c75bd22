//! The address of an admin API.

use std::fmt;
use std::net::{Ipv6Addr, SocketAddr};

use diwan_core_http::client::{Origin, UrlError};
use tokio::net::{TcpStream, lookup_host};

use crate::Error;

/// The reason why an address is invalid.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error("expected HOST, HOST:PORT or http://HOST:PORT")]
    Syntax,
    #[error(
        "the admin API is plain HTTP on the node's loopback interface; use http://, through an \
         SSH tunnel if the node is on another host"
    )]
    Tls,
}

/// The host and port of an admin API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address(String);

impl Address {
    /// Parses `HOST`, `HOST:PORT` or a URL such as the one in the node's start banner.
    pub fn parse(text: &str, default_port: u16) -> Result<Self, AddressError> {
        if let Ok(ip) = text.parse::<Ipv6Addr>() {
            return Ok(Self(format!("[{ip}]:{default_port}")));
        }

        let (origin, path) = Origin::parse(text)?;
        if origin.is_tls() {
            return Err(AddressError::Tls);
        }

        let authority = text.split_once("://").map_or(text, |(_, rest)| rest);
        let authority = authority.split(['/', '#']).next().unwrap_or_default();
        let after_host = authority
            .rsplit_once(']')
            .map_or(authority, |(_, rest)| rest);

        match after_host
            .split_once(':')
            .map(|(_, port)| port.parse::<u16>())
        {
            _ if !matches!(&*path, "" | "/") || authority.contains('@') => {
                Err(AddressError::Syntax)
            }
            Some(Err(_)) => Err(AddressError::Syntax),
            Some(Ok(_)) => Ok(Self(authority.to_owned())),
            None => Ok(Self(format!("{authority}:{default_port}"))),
        }
    }

    /// Returns the server to connect to.
    ///
    /// The node rejects a `Host` header with an unknown name, as a defence against DNS rebinding.
    /// The name is therefore resolved here, and the request names the IP address.
    pub(crate) async fn resolve(&self) -> Result<Origin, Error> {
        let addresses = lookup_host(&self.0).await;
        let addresses: Vec<SocketAddr> = addresses
            .map_err(|error| self.unreachable_error(error))?
            .collect();
        let Some((last, others)) = addresses.split_last() else {
            return Err(self.unreachable_error("the host name has no address"));
        };

        // `localhost` often has an IPv6 address on which the node does not listen.
        for address in others.iter().filter(|address| address.ip().is_loopback()) {
            if TcpStream::connect(address).await.is_ok() {
                return Ok(Origin::plain(address));
            }
        }
        Ok(Origin::plain(last))
    }

    pub(crate) fn unreachable_error(&self, reason: impl ToString) -> Error {
        Error::Unreachable(self.clone(), reason.to_string())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_and_urls_are_accepted() {
        for (text, expected) in [
            ("127.0.0.1:1", "127.0.0.1:1"),
            ("localhost", "localhost:8790"),
            ("http://localhost:80/", "localhost:80"),
            ("HTTP://127.0.0.2/#/jobs", "127.0.0.2:8790"),
            ("[::1]:1", "[::1]:1"),
            ("[::1]", "[::1]:8790"),
            ("::1", "[::1]:8790"),
        ] {
            assert_eq!(Address::parse(text, 8790).unwrap().to_string(), expected);
        }

        for text in [
            "",
            "https://localhost",
            "ftp://x",
            "x:99999",
            "x:",
            "x/raft",
            "a@x",
            "a b",
        ] {
            assert!(Address::parse(text, 8790).is_err(), "{text}");
        }
    }
}
