//! The address of an admin API.

use std::fmt;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;

use diwan_core_http::client::{Origin, UrlError};
use diwan_core_net::TlsError;
use tokio::net::{TcpStream, lookup_host};

use crate::Error;
use crate::login::Login;

/// The reason why an address is invalid.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error("expected HOST, HOST:PORT, http://HOST:PORT or https://HOST:PORT")]
    Syntax,
    #[error(
        "https:// is the console's port, which needs a login: set DIWAN_USER and DIWAN_PASSWORD. \
         The admin API on the node's loopback interface is plain http://"
    )]
    NoCredentials,
    #[error("DIWAN_CA_FILE: {0}")]
    Authority(TlsError),
}

/// The host and port of an admin API.
#[derive(Clone, Debug)]
pub struct Address {
    authority: String,
    /// The login for a console's port, or `None` for the loopback port.
    pub(crate) login: Option<Arc<Login>>,
}

impl Address {
    /// Parses `HOST`, `HOST:PORT` or a URL such as the one in the node's start banner.
    ///
    /// An `https://` URL is a console's port. Its login is read from the variables `DIWAN_USER`,
    /// `DIWAN_PASSWORD` and, for a private certificate authority, `DIWAN_CA_FILE`.
    pub fn parse(text: &str, default_port: u16) -> Result<Self, AddressError> {
        let loopback_port = |authority| Self {
            authority,
            login: None,
        };
        if let Ok(ip) = text.parse::<Ipv6Addr>() {
            return Ok(loopback_port(format!("[{ip}]:{default_port}")));
        }

        let (origin, path) = Origin::parse(text)?;
        let authority = text
            .split_once("://")
            .map_or(text, |(_, rest)| rest)
            .split(['/', '#'])
            .next()
            .unwrap_or_default();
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
            _ if origin.is_tls() => Ok(Self {
                authority: origin.address().to_owned(),
                login: Some(Arc::new(Login::from_environment(origin)?)),
            }),
            Some(Ok(_)) => Ok(loopback_port(authority.to_owned())),
            None => Ok(loopback_port(format!("{authority}:{default_port}"))),
        }
    }

    /// Returns a string that [`Self::parse`] turns into this address.
    pub fn to_argument(&self) -> String {
        let scheme = if self.login.is_some() { "https://" } else { "" };
        format!("{scheme}{}", self.authority)
    }

    /// Returns the server to connect to.
    ///
    /// The node rejects a `Host` header with an unknown name, as a defence against DNS rebinding.
    /// The name is therefore resolved here, and the request names the IP address.
    pub(crate) async fn resolve(&self) -> Result<Origin, Error> {
        let addresses = lookup_host(&self.authority).await;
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
        f.write_str(&self.authority)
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
            "https://localhost/raft",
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
