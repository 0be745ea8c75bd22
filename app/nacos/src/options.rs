use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use crate::NacosError;

const PORT_DEFAULT: u16 = 8848;
/// The gRPC port of a server is its HTTP port plus this offset.
const GRPC_OFFSET: u16 = 1000;
const PASSWORD_FILE_BYTES_MAX: u64 = 64 << 10;

/// Options of a [`NacosClient`](crate::NacosClient). They parse from a string such as
/// `nacos://10.0.0.1:8848,10.0.0.2:8848?namespace=prod`, in which only one host is required.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NacosOptions {
    /// The host and HTTP port of each server.
    pub servers: Vec<(String, u16)>,
    /// The namespace. It is empty for the default namespace.
    pub namespace: String,
    /// The user name and password, if the server requires a login.
    pub login: Option<(String, String)>,
    /// The file from which the password is read again before each login.
    password_file: Option<PathBuf>,
    /// Name of this application, which the server shows for the connection.
    pub application: String,
    /// Labels of the connection, by which a gray release can select this client.
    pub labels: BTreeMap<String, String>,
    /// Maximum time for a request, including the wait for a connection. The default is 5 s.
    pub timeout: Duration,
}

impl NacosOptions {
    /// Sets a login whose password is the first line of a file. Each login reads the file again, so
    /// the password can change while the client runs.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read or is not UTF-8.
    pub fn set_login_file(&mut self, user: &str, file: impl Into<PathBuf>) -> io::Result<()> {
        let file = file.into();
        self.login = Some((user.to_owned(), read_password(&file)?));
        // A pipe can be read only once.
        self.password_file = Some(file).filter(|file| file.is_file());
        Ok(())
    }

    pub(crate) fn current_login(&self) -> Option<(String, String)> {
        let (user, password) = self.login.clone()?;
        let current = self
            .password_file
            .as_deref()
            .and_then(|file| read_password(file).ok());
        Some((user, current.unwrap_or(password)))
    }

    pub(crate) fn grpc_uri((host, port): &(String, u16)) -> String {
        format!("http://{host}:{}", port.saturating_add(GRPC_OFFSET))
    }
}

fn read_password(file: &Path) -> io::Result<String> {
    let text = io::read_to_string(File::open(file)?.take(PASSWORD_FILE_BYTES_MAX))?;
    let line = text.trim_start_matches('\u{feff}').lines().next();
    Ok(line.unwrap_or_default().to_owned())
}

impl FromStr for NacosOptions {
    type Err = NacosError;

    /// Parses `[nacos://]HOST[:PORT][,HOST[:PORT]...][?namespace=NAME]`.
    fn from_str(url: &str) -> Result<Self, NacosError> {
        let rest = url.strip_prefix("nacos://").unwrap_or(url);
        // The other errors quote the URL, which must not reveal a password.
        if rest.contains('@') {
            return Err(NacosError::Setup(
                "the address must not contain a login".into(),
            ));
        }

        let invalid = |reason: &str| NacosError::Setup(format!("{url:?}: {reason}"));
        let (hosts, query) = rest.split_once('?').unwrap_or((rest, ""));
        let namespace = match query.strip_prefix("namespace=") {
            Some(namespace) if !namespace.contains('&') => namespace,
            None if query.is_empty() => "",
            _ => return Err(invalid("the only parameter is `namespace`")),
        };

        let parse_server = |server: &str| {
            // A colon inside a bracketed IPv6 address does not start a port.
            let (host, port) = match server
                .trim()
                .rsplit_once(':')
                .filter(|(_, port)| !port.ends_with(']'))
            {
                Some((host, port)) => (host, port.parse().ok()?),
                None => (server.trim(), PORT_DEFAULT),
            };
            (!host.is_empty() && !host.contains('/')).then(|| (host.to_owned(), port))
        };
        let servers = hosts
            .trim_end_matches('/')
            .split(',')
            .map(parse_server)
            .collect::<Option<_>>();

        Ok(Self {
            servers: servers.ok_or_else(|| invalid("expected nacos://HOST:PORT"))?,
            namespace: namespace.to_owned(),
            login: None,
            password_file: None,
            application: String::new(),
            labels: BTreeMap::new(),
            timeout: Duration::from_secs(5),
        })
    }
}

impl fmt::Debug for NacosOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NacosOptions")
            .field("servers", &self.servers)
            .field("namespace", &self.namespace)
            .field("user", &self.login.as_ref().map(|(user, _)| user))
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed_or_rejected() {
        let options: NacosOptions = "nacos://a, [::1]:9?namespace=prod".parse().unwrap();
        assert_eq!(options.servers, [("a".into(), 8848), ("[::1]".into(), 9)]);
        assert_eq!(options.namespace, "prod");
        for url in ["", "http://a:1", "a:x", "a?group=g", "user:secret@a"] {
            let error = url.parse::<NacosOptions>().unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
